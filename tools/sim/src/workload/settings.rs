//! Registers of the control plane: its settings.

use super::client::{Client, outcome_of};
use crate::history::{Action, Outcome, Register, Value};
use lakeport_metadata::control::{basis_absent, basis_revision};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::{
    Reason, SetSetting, command::Kind as Command, outcome::Kind as Answer,
};

/// Does something to a setting. They are never unset: what replaces one names the revision that it read.
pub(super) async fn operate(client: &Client, key: &str, action: Action) -> Outcome {
    let (value, based_on) = match action {
        Action::Read | Action::Delete => return read(client, key).await,
        Action::Put(value) => (value, None),
        Action::PutNew(value) => (value, basis_absent()),
        Action::Replace(old, value) => match current(client, key, Freshness::Linearizable).await {
            Ok(Some((found, revision))) if found == old => (value, basis_revision(revision)),
            // What was read before is gone: what would have been refused is not asked for.
            _ => return Outcome::Never,
        },
    };
    let command = Command::SetSetting(SetSetting {
        key: key.to_owned(),
        value: value.to_string(),
        source: "simulation".into(),
        changed_by: client.node().to_string(),
        based_on,
        ..SetSetting::default()
    });
    match client.metadata.propose_control(command).await {
        Ok(Answer::Done(done)) => {
            let world = &client.world;
            let now = client.world.step();
            let mut history = world.history.lock();
            history.freshness.acknowledged(key, done.revision, now);
            Outcome::Done
        }
        Ok(Answer::Refused(refused))
            if matches!(refused.reason(), Reason::StaleRevision | Reason::AlreadyExists) =>
        {
            Outcome::Refused
        }
        Ok(other) => {
            client.world.violated(format!("setting {key}: {other:?}"));
            Outcome::Unknown
        }
        Err(error) => outcome_of(&error),
    }
}

async fn read(client: &Client, key: &str) -> Outcome {
    match current(client, key, Freshness::Linearizable).await {
        Ok(found) => Outcome::Found(found.map(|(value, _)| value)),
        Err(_) => Outcome::Unknown,
    }
}

/// Looks at what a yes would rest on.
pub(super) async fn check_confirmed(client: &Client, register: &Register) {
    let invoked = client.world.step();
    let found = current(client, &register.key, Freshness::Confirmed).await;
    let Ok(found) = found else { return };
    let seen = found.map_or(0, |(_, revision)| revision);
    let history = client.world.history.lock();
    let checked = history.freshness.check(&register.key, seen, invoked);
    drop(history);
    if let Err(broken) = checked {
        client.world.violated(broken);
    }
}

/// Value and revision of a setting.
async fn current(
    client: &Client,
    key: &str,
    freshness: Freshness,
) -> Result<Option<(Value, u64)>, MetadataError> {
    let view = client.metadata.control(freshness).await?;
    let setting = view.setting(key)?;
    Ok(setting.and_then(|setting| {
        let value = setting.current.value?.parse().ok()?;
        Some((value, setting.current.revision))
    }))
}
