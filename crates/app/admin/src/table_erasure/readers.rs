//! Tells the owner which recipients an erasure makes reload.

use crate::error::AdminError;
use lakeport_admin_api::{ErasureOutcome, ErasureReader, TableErasure};
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_sharing_pipeline::{Follower, Prospect};

fn describe(follower: Follower) -> ErasureReader {
    let Follower { share, schema, table, recipient, prospect, next_version, readable_from } =
        follower;
    let last_read = next_version.unwrap_or_default().saturating_sub(1);
    let (outcome, reason) = match prospect {
        Prospect::Continues => (
            ErasureOutcome::Continues,
            format!("it has read up to version {last_read}, and its later changes stay readable"),
        ),
        Prospect::MustReload => (
            ErasureOutcome::MustReload,
            format!(
                "it has read up to version {last_read}, and its changes of version {} need erased rows or files",
                readable_from.saturating_sub(1)
            ),
        ),
        Prospect::NoKnownPosition => (
            ErasureOutcome::Unknown,
            format!(
                "it has not asked for changes within the history window; those from version {readable_from} on stay readable"
            ),
        ),
        Prospect::NotExamined => (
            ErasureOutcome::Unknown,
            "its changes were not examined, because they can't be read or exceed an erasure's limits".to_owned(),
        ),
    };
    let table = format!("{schema}/{table}");
    ErasureReader { share, table, recipient, outcome, next_version, readable_from, reason }
}

/// Adds the recipients that the caller may see to the result, and counts the others that must reload.
pub(super) async fn report(
    caller: &Caller,
    followers: Vec<Follower>,
    done: &mut TableErasure,
) -> Result<(), AdminError> {
    for follower in followers {
        let share = Resource::NamedShare(follower.share.clone());
        let mut is_visible = caller.allows_also(Action::DeltaSharingGetShare, &share).await?;
        if let Some(name) = follower.recipient.clone().filter(|_| is_visible) {
            let recipient = Resource::NamedRecipient(name);
            is_visible = caller.allows_also(Action::DeltaSharingGetRecipient, &recipient).await?;
        }
        if is_visible {
            done.readers.push(describe(follower));
        } else {
            done.hidden_reloads += u64::from(follower.prospect == Prospect::MustReload);
        }
    }
    Ok(())
}
