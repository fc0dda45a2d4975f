//! Proposes a command to control state and determines its outcome.

use super::refusal::refused;
use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind, UNKNOWN};
use lakeport_env::Backoff;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    ChangeEntries, EntriesChanged, EntryChange, EntryRow, Reason, command,
};
use lakeport_types::{ErrorClass, HasClass};
use std::time::Duration;
use uuid::Uuid;

/// How long an unknown outcome is retried. This outlasts an election and stays well below the
/// timeouts of clients and load balancers.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(15);

/// The pause between attempts, which is about the time in which a new leader can appear.
const SETTLE_EVERY: Duration = Duration::from_millis(250);

pub(super) enum Proposed {
    Done(EntriesChanged),
    /// A concurrent change won the race, and nothing of this command was applied.
    Lost,
    /// The command was not applied and must not be retried unchanged.
    Refused(Error),
    /// The command may or may not have been applied.
    Unknown(Error),
}

impl CatalogApi {
    /// Proposes a command, and proposes it again while its outcome is unknown, usually after the
    /// loss of a leader. That is safe because each change names the state that it expects, so it
    /// can't be applied twice.
    pub(super) async fn propose(&self, warehouse: &Warehouse, command: ChangeEntries) -> Proposed {
        let metadata = self.gateway.metadata();
        let propose = || metadata.propose_control(command::Kind::ChangeEntries(command.clone()));
        let mut retries = Backoff::constant(SETTLE_EVERY).within(SETTLE_TIME_MAX).start();
        let mut is_unknown = false;
        loop {
            match (propose().await, is_unknown) {
                (Ok(Outcome::Entries(mut done)), _) => {
                    done.repeated_request &= !is_by(&done, &command);
                    return Proposed::Done(done);
                }
                (Ok(Outcome::Refused(why)), false) if why.reason() == Reason::PointerMoved => {
                    return Proposed::Lost;
                }
                (Ok(Outcome::Refused(why)), false) => {
                    return Proposed::Refused(refused(&why, &command));
                }
                // The retry may have been refused because the first attempt was applied.
                (Ok(Outcome::Refused(_)), true) => {
                    return self.check_if_applied(warehouse, &command).await;
                }
                (Ok(other), _) => return Proposed::Unknown(Error::unexpected(&other)),
                (Err(error), false) if is_surely_not_proposed(&error) => {
                    return Proposed::Refused(error.into());
                }
                (Err(error), _) => {
                    is_unknown = true;
                    if !is_retryable(&error) || !retries.wait().await {
                        tracing::warn!(%error, "the outcome of a change is unknown");
                        return unknown();
                    }
                }
            }
        }
    }

    /// Checks whether the catalog shows the command's result. If it does not, the outcome stays
    /// unknown, because later commits may have replaced the result.
    async fn check_if_applied(&self, warehouse: &Warehouse, command: &ChangeEntries) -> Proposed {
        let metadata = self.gateway.metadata();
        let Ok(view) = metadata.control(Freshness::Linearizable).await else {
            return unknown();
        };
        let rows = command.changes.iter();
        let rows = rows.map(|change| result_in(&view, warehouse.id, change));
        match rows.collect::<Result<Option<Vec<EntryRow>>, ReadError>>() {
            Ok(Some(entries)) => {
                Proposed::Done(EntriesChanged { entries, repeated_request: false })
            }
            Ok(None) | Err(_) => unknown(),
        }
    }
}

/// Whether `done` is the result of this very command, from an attempt whose response was lost.
/// Metadata file names are unique, so they identify the command.
fn is_by(done: &EntriesChanged, command: &ChangeEntries) -> bool {
    let files = command.changes.iter().map(|c| match &c.change {
        Some(Change::Create(create) | Change::Restore(create) | Change::Undrop(create)) => {
            create.facts.as_ref()
        }
        Some(Change::Swap(swap)) => swap.facts.as_ref(),
        _ => None,
    });
    let rows = done.entries.iter().map(|row| row.facts.as_ref());
    let mut pairs = files.zip(rows).filter(|(file, _)| file.is_some());
    pairs.all(|(file, row)| file.map(|f| &f.metadata_location) == row.map(|f| &f.metadata_location))
}

/// Returns the row of the table or view if it shows the result of `change`.
fn result_in(
    view: &ControlView,
    warehouse: Uuid,
    change: &EntryChange,
) -> Result<Option<EntryRow>, ReadError> {
    let by_id = |id: &[u8]| match Uuid::from_slice(id) {
        Ok(id) => view.entry_by_uuid(warehouse, id),
        Err(_) => Ok(None),
    };
    let file_of = |row: &EntryRow| row.facts.as_ref().map(|f| f.metadata_location.clone());
    Ok(match &change.change {
        Some(Change::Create(create) | Change::Restore(create) | Change::Undrop(create)) => {
            let file = create.facts.as_ref().map(|f| f.metadata_location.clone());
            by_id(&create.uuid)?.filter(|row| file_of(row) == file)
        }
        Some(Change::Swap(swap)) => {
            let file = swap.facts.as_ref().map(|f| f.metadata_location.clone());
            by_id(&swap.uuid)?.filter(|row| file_of(row) == file)
        }
        Some(Change::Recover(recover)) => {
            let was = recover.entry.clone().unwrap_or_default();
            by_id(&was.uuid)?.filter(|row| file_of(row) == file_of(&was))
        }
        Some(Change::Rename(rename)) => by_id(&rename.uuid)?
            .filter(|row| row.levels == rename.to_levels && row.name == rename.to_name),
        Some(Change::Locations(edit)) => by_id(&edit.uuid)?.filter(|row| {
            let has = |location: &String| row.locations.iter().any(|l| l.location == *location);
            edit.add.iter().all(|added| has(&added.location)) && !edit.remove.iter().any(has)
        }),
        Some(Change::KmsKey(set)) => by_id(&set.uuid)?.filter(|row| row.kms_key == set.kms_key),
        Some(Change::Properties(edit)) => by_id(&edit.uuid)?.filter(|row| {
            edit.set.iter().all(|property| row.properties.contains(property))
                && !row.properties.iter().any(|property| edit.unset.contains(&property.name))
        }),
        // A removal counts as done no matter who removed the entry. The row has only the fields
        // that the command knows.
        Some(Change::Remove(remove)) => match by_id(&remove.uuid)? {
            None => Some(EntryRow {
                uuid: remove.uuid.clone(),
                kind: change.kind,
                levels: change.levels.clone(),
                name: change.name.clone(),
                ..EntryRow::default()
            }),
            Some(_) => None,
        },
        Some(Change::Release(release)) => {
            let table = Uuid::from_slice(&release.uuid).unwrap_or_default();
            let is_gone = view.retained_table(warehouse, table)?.is_none();
            (is_gone && by_id(&release.uuid)?.is_none()).then(EntryRow::default)
        }
        None => None,
    })
}

fn unknown() -> Proposed {
    Proposed::Unknown(Error::new(Kind::Unknown, UNKNOWN))
}

fn is_surely_not_proposed(error: &MetadataError) -> bool {
    matches!(
        error,
        MetadataError::Unavailable { .. }
            | MetadataError::OutOfSpace { .. }
            | MetadataError::TooLarge { .. }
            | MetadataError::ReadOnly
    )
}

fn is_retryable(error: &MetadataError) -> bool {
    let class = error.class();
    matches!(class, ErrorClass::OutcomeUnknown | ErrorClass::Unavailable)
}
