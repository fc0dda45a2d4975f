//! One command to control state, and what became of it.

use super::refusal::refused;
use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind, UNKNOWN};
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    ChangeEntries, EntriesChanged, EntryChange, EntryRow, Reason, command,
};
use lakeport_types::{ErrorClass, HasClass};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// How long it is tried to find out what became of a command: through an election, and well within the
/// time after which clients and balancers give up.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(15);

/// Between two tries: about as often as a new leader could be there.
const SETTLE_EVERY: Duration = Duration::from_millis(250);

/// What became of a command.
pub(super) enum Proposed {
    /// It was applied.
    Done(EntriesChanged),
    /// Another change came first; nothing of this one was applied.
    Lost,
    /// It was not applied, and must not be made again as it is.
    Refused(Error),
    /// Nobody knows.
    Unknown(Error),
}

impl CatalogApi {
    /// Proposes a command. When its outcome is lost, most often because a leader was, it is proposed
    /// again: each change names the state that it was made for, so that it can't be applied twice.
    pub(super) async fn propose(&self, warehouse: &Warehouse, command: ChangeEntries) -> Proposed {
        let metadata = self.gateway.metadata();
        let propose = || metadata.propose_control(command::Kind::ChangeEntries(command.clone()));
        let started = Instant::now();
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
                // The first one may be what this one was refused for.
                (Ok(Outcome::Refused(_)), true) => {
                    return self.look_whether_done(warehouse, &command).await;
                }
                (Ok(other), _) => return Proposed::Unknown(Error::unexpected(&other)),
                (Err(error), false) if is_surely_not_proposed(&error) => {
                    return Proposed::Refused(error.into());
                }
                (Err(error), _) => {
                    is_unknown = true;
                    if !is_worth_asking_again(&error) || started.elapsed() > SETTLE_TIME_MAX {
                        tracing::warn!(%error, "the outcome of a change is unknown");
                        return unknown();
                    }
                    tokio::time::sleep(SETTLE_EVERY).await;
                }
            }
        }
    }

    /// Whether the catalog shows what a command was to make. If not, that proves nothing: others may
    /// have gone on from there.
    async fn look_whether_done(&self, warehouse: &Warehouse, command: &ChangeEntries) -> Proposed {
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

/// Whether this command made the change that was answered with: the first try of it, whose outcome was
/// lost. Files have names of their own, so it is known by them.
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

/// The row of a table or view, if it is as `change` was to make it.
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
        Some(Change::Rename(rename)) => by_id(&rename.uuid)?
            .filter(|row| row.levels == rename.to_levels && row.name == rename.to_name),
        Some(Change::Locations(edit)) => by_id(&edit.uuid)?.filter(|row| {
            let has = |location: &String| row.locations.iter().any(|l| l.location == *location);
            edit.add.iter().all(|added| has(&added.location)) && !edit.remove.iter().any(has)
        }),
        Some(Change::KmsKey(set)) => by_id(&set.uuid)?.filter(|row| row.kms_key == set.kms_key),
        // Gone is gone, whoever did it. The row is told as far as it is known.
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

fn is_worth_asking_again(error: &MetadataError) -> bool {
    let class = error.class();
    matches!(class, ErrorClass::OutcomeUnknown | ErrorClass::Unavailable)
}
