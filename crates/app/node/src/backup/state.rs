//! The configuration of backups and the result of the last ones, as sealed secrets in control state.

use super::Backups;
use crate::sealing::SealingKeys;
use lakeport_admin::AdminError;
use lakeport_backup::restore::latest_restore;
use lakeport_backup::{BackupId, Location};
use lakeport_env::Backoff;
use lakeport_metadata::control::{ControlView, basis_absent, basis_revision};
use lakeport_proto::control::{NodeState, PutSealedSecret, Reason, command, outcome};
use lakeport_types::{ErrorClass, NodeId, TimestampMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Attempts to replace a row that others change too, or that is being resealed.
const RETRIES: Backoff = Backoff::constant(Duration::from_millis(100)).attempts(20);

/// A backup has taken its snapshots within this time of its start, unless nodes fail meanwhile.
const FREEZE_MS: u64 = 120_000;

/// A value in control state.
pub(super) trait Stored: Default + Serialize + DeserializeOwned + Send {
    /// Name of its row, and the purpose that it is sealed for.
    const NAME: &'static str;
}

/// Where and when backups are made.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Config {
    pub(super) location: Location,
    pub(super) recipient: String,
    /// A duration; `None` without a schedule.
    pub(super) every: Option<String>,
    pub(super) keep: u32,
    pub(super) configured_ms: u64,
}

impl Stored for Option<Config> {
    const NAME: &'static str = lakeport_admin::BACKUP_CONFIG;
}

/// 0 if backups were never configured.
pub(super) fn config_revision(view: &ControlView) -> Result<u64, AdminError> {
    Ok(view.sealed_secret(lakeport_admin::BACKUP_CONFIG)?.map_or(0, |row| row.revision))
}

/// What became of the latest backups.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Status {
    pub(super) running: Option<Run>,
    pub(super) last_success: Option<Run>,
    pub(super) last_failure: Option<Run>,
}

impl Stored for Status {
    const NAME: &'static str = "backup-status";
}

/// One attempt at a backup.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Run {
    pub(super) id: BackupId,
    pub(super) started_ms: u64,
    pub(super) node: NodeId,
    pub(super) incarnation: u64,
    /// Why it failed, or why old backups were not deleted after it.
    pub(super) error: Option<String>,
    /// Set once garbage that it needs may have been collected: since when.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) shards_until_ms: Option<u64>,
}

impl Status {
    /// Counts a running backup as failed if its node has stopped.
    pub(super) fn settle(&mut self, view: &ControlView) -> Result<(), AdminError> {
        // A backup contains itself as running.
        let is_restored =
            |run: &mut Run| latest_restore(view).is_some_and(|restore| restore.backup == run.id);
        if let Some(run) = self.running.take_if(is_restored) {
            self.last_success = Some(run);
        }
        let map = view.map()?;
        let has_stopped = |run: &mut Run| {
            let node = map.as_ref().and_then(|map| map.nodes.get(&run.node));
            node.is_none_or(|node| {
                node.state != NodeState::NodeUp || node.incarnation != run.incarnation
            })
        };
        if let Some(run) = self.running.take_if(has_stopped) {
            let error = Some(format!("node {} stopped before it reported the result", run.node));
            self.last_failure = Some(Run { error, ..run });
        }
        Ok(())
    }
}

fn read<T: Stored>(keys: &SealingKeys, view: &ControlView) -> Result<T, AdminError> {
    let Some(row) = view.sealed_secret(T::NAME)? else {
        return Ok(T::default());
    };
    let plain = keys.sealer().open(T::NAME, &row.sealed_secret).ok();
    let value = plain.and_then(|plain| serde_json::from_slice(plain.expose()).ok());
    value.ok_or_else(|| internal(format!("{} can't be read from control state", T::NAME)))
}

/// Whether the running or the last backup may have a row of control state as it is now, given the revision and the time of
/// the row's last change.
pub(super) fn is_in_backup(
    keys: &SealingKeys,
    view: &ControlView,
    revision: u64,
    changed: TimestampMs,
) -> bool {
    let (Ok(row), Ok(status)) = (view.sealed_secret(Status::NAME), read::<Status>(keys, view))
    else {
        return true;
    };
    let precedes = |run: &Run, slack_ms: u64| changed.0 <= run.started_ms.saturating_add(slack_ms);
    // The status is written when a backup ends. A transaction can give a row a new revision without changing it.
    let slack_ms = if row.is_some_and(|row| revision < row.revision || changed <= row.changed) {
        FREEZE_MS
    } else {
        0
    };
    status.running.is_some_and(|run| precedes(&run, FREEZE_MS))
        || status.last_success.is_some_and(|run| precedes(&run, slack_ms))
}

impl Backups {
    pub(super) fn read<T: Stored>(&self, view: &ControlView) -> Result<T, AdminError> {
        read(&self.keys, view)
    }

    pub(super) fn latest_runs(&self, view: &ControlView) -> Result<Status, AdminError> {
        let mut status: Status = self.read(view)?;
        status.settle(view)?;
        Ok(status)
    }

    /// Replaces a value by what `change` makes of the latest control state.
    pub(super) async fn update<T: Stored>(
        &self,
        change: impl Fn(&ControlView) -> Result<T, AdminError>,
    ) -> Result<(), AdminError> {
        let mut retries = RETRIES.start();
        loop {
            let view = self.view().await?;
            let plain = serde_json::to_vec(&change(&view)?);
            let plain = plain.map_err(|error| internal(error.to_string()))?;
            let row = view.sealed_secret(T::NAME)?;
            let put = command::Kind::PutSealedSecret(PutSealedSecret {
                name: T::NAME.to_owned(),
                secret: Some(self.keys.sealer().sealed(T::NAME, &plain)),
                based_on: row.map_or_else(basis_absent, |row| basis_revision(row.revision)),
            });
            let outcome::Kind::Refused(refused) = self.node.client().propose_control(put).await?
            else {
                return Ok(());
            };
            let is_race = matches!(refused.reason(), Reason::StaleRevision | Reason::AlreadyExists);
            if !is_race || !retries.wait().await {
                let class = ErrorClass::PreconditionFailed;
                return Err(AdminError::new(class, "Conflict", refused.detail));
            }
        }
    }
}

pub(super) fn internal(message: String) -> AdminError {
    AdminError::new(ErrorClass::Internal, "BackupFailed", message)
}
