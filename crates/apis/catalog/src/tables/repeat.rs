//! Recognises a commit that has been applied before, by its content.
//!
//! A client that misses a response sends the commit again, which then conflicts with itself. After
//! a refusal the client would delete the files of a committed snapshot. So each refusal is compared
//! with the table before it is sent, and a commit that succeeds pays nothing for that.

use super::commit::Commits;
use super::validated::file_of;
use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind};
use crate::files::{Loaded, Origin};
use crate::owned_locations::OwnedLocations;
use crate::table_files::{Site, fingerprint, if_readable};
use lakeport_iceberg_format::{
    Ancestry, Committed, Entry, EntryStatus, MAIN, Snapshot, TableCommit, TableMetadata,
    TableRequirement, TableUpdate,
};
use lakeport_proto::control::EntryRow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// How many earlier metadata files are searched for an expired snapshot. A repeat follows its
/// original within seconds, and each file can have megabytes.
const EARLIER_FILES_MAX: usize = 32;

/// The most files by which a rebased snapshot is recognised. Their fingerprints take about 20 MB.
const CHANGED_FILES_MAX: usize = 1_000_000;

/// What a table shows of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trace {
    /// The table has had all of the commit's snapshots, so the commit was applied.
    Snapshots,
    /// The table lacks one of the commit's snapshots, so the commit was not applied.
    Absent,
    /// The commit has no snapshot, and the table is as the commit would leave it.
    SameState,
    /// The commit has no snapshot, and would change the table.
    OtherState,
}

impl Trace {
    /// Whether these traces of its tables show that a transaction was applied. It is atomic, so the
    /// snapshots of one table also vouch for the tables that got none.
    pub(super) fn show_repeat(traces: &[Self], refusal: &Error) -> bool {
        if traces.contains(&Self::Snapshots) {
            return !traces.contains(&Self::Absent);
        }
        matches!(refusal.kind, Kind::CommitFailed | Kind::AlreadyExists)
            && traces.iter().all(|trace| *trace == Self::SameState)
    }
}

/// A table in which a commit is looked for.
pub(super) struct History<'a> {
    pub(super) api: &'a CatalogApi,
    pub(super) warehouse: &'a Warehouse,
    pub(super) row: &'a EntryRow,
    pub(super) table: &'a Arc<Loaded<TableMetadata>>,
}

impl History<'_> {
    pub(super) async fn trace(&self, commit: &Arc<TableCommit>) -> Result<Trace, Error> {
        let sent = snapshots_of(commit);
        if sent.is_empty() {
            let is_same = self.is_result_of(commit).await?;
            return Ok(if is_same { Trace::SameState } else { Trace::OtherState });
        }
        let table = &self.table.metadata;
        let mut stored = self.expired(&sent).await?;
        let retained = table.snapshots().iter().filter(|one| sent.contains_key(&one.id));
        stored.extend(retained.map(|one| (one.id, one.clone())));
        for (id, sent) in &sent {
            match stored.get(id) {
                Some(stored) if self.is_same(sent, stored).await? => {}
                _ => return Ok(Trace::Absent),
            }
        }
        let main = commit.updates.iter().rev().find_map(|update| match update {
            TableUpdate::SetSnapshotRef(name, target) if name == MAIN => Some(target.snapshot_id),
            _ => None,
        });
        // The snapshot may have been staged by another commit than this one, which publishes it.
        let is_staged = main.and_then(|id| table.snapshot(id)).is_some_and(|s| is_staged(table, s));
        Ok(if is_staged { Trace::Absent } else { Trace::Snapshots })
    }

    /// Refuses a commit that adds an expired snapshot again.
    pub(super) async fn check_not_expired(&self, commit: &TableCommit) -> Result<(), Error> {
        match self.expired(&snapshots_of(commit)).await?.keys().min() {
            None => Ok(()),
            Some(id) => {
                let message = format!(
                    "Cannot commit: the table had a snapshot {id}, which has expired. Write the snapshot with a new id"
                );
                Err(Error::new(Kind::CommitFailed, message))
            }
        }
    }

    /// Whether the updates would change nothing, and account for each requirement that fails.
    async fn is_result_of(&self, commit: &Arc<TableCommit>) -> Result<bool, Error> {
        let table = &self.table.metadata;
        let is_explained = |requirement: &TableRequirement| {
            requirement.check(table).is_ok()
                || commit.updates.iter().any(|update| invalidates(update, requirement))
        };
        if !commit.requirements.iter().all(is_explained) {
            return Ok(false);
        }
        let updates = Arc::new(TableCommit { requirements: Vec::new(), ..(**commit).clone() });
        let location = OwnedLocations::of(self.row)?.current;
        let file = Some(file_of(self.row));
        match Commits::commit(self.api, &updates, Some(self.table), file, &location).await {
            Ok(committed) => Ok(matches!(committed, Committed::Unchanged)),
            Err(error) if error.is_final() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether `sent` is the `stored` snapshot of the same id, or that snapshot rebased onto another
    /// parent. Iceberg's libraries keep the id when they rebase, and write a new manifest list.
    async fn is_same(&self, sent: &Snapshot, stored: &Snapshot) -> Result<bool, Error> {
        if sent.manifest_list() == stored.manifest_list() && sent.manifests() == stored.manifests()
        {
            return Ok(sent.parent_id == stored.parent_id && sent.operation() == stored.operation());
        }
        let locations = OwnedLocations::of(self.row)?;
        let is_inside = sent.manifest_list().is_some_and(|list| locations.inside(list).is_ok());
        if !is_inside || sent.operation() != stored.operation() {
            return Ok(false);
        }
        let bucket = self.api.bucket(self.warehouse).await?;
        let site = Site {
            engine: &self.api.engine,
            bucket: &bucket,
            location: &locations.current,
            owner: &self.warehouse.row.owner,
        };
        let parent = sent.parent_id.and_then(|id| self.table.metadata.snapshot(id));
        if if_readable(inherits_the_rest(site, sent, parent).await)? != Some(true) {
            return Ok(false);
        }
        let sent = if_readable(changed_files(site, sent).await)?;
        let stored = if_readable(changed_files(site, stored).await)?;
        Ok(sent == stored && sent.is_some_and(|files| !files.is_empty()))
    }

    /// Finds the expired snapshots that had the ids of `sent`, in the files of the metadata log. It
    /// reads them only if the table names such an id as a parent, or lacks its sequence number.
    /// Fails with [`Kind::Unknown`] if it does not find a snapshot that the table surely had.
    async fn expired(
        &self,
        sent: &HashMap<i64, &Snapshot>,
    ) -> Result<HashMap<i64, Snapshot>, Error> {
        let table = &self.table.metadata;
        let Suspects { mut ids, parents } = Suspects::of(table, sent);
        let mut found = HashMap::new();
        if ids.is_empty() {
            return Ok(found);
        }
        let bucket = self.api.bucket(self.warehouse).await?;
        let locations = OwnedLocations::of(self.row)?;
        let files = table.metadata_log().iter().rev().take(EARLIER_FILES_MAX);
        for earlier in files.filter(|earlier| locations.inside(&earlier.file).is_ok()) {
            let read = self
                .api
                .files
                .read(&bucket, &earlier.file, Origin::Committed, TableMetadata::parse)
                .await;
            let Some(earlier) = if_readable(read)? else {
                continue;
            };
            let earlier = &earlier.metadata;
            let snapshots = earlier.snapshots().iter().filter(|one| ids.remove(&one.id));
            found.extend(snapshots.map(|one| (one.id, one.clone())));
            let last = earlier.last_sequence_number();
            ids.retain(|id| parents.contains(id) || sent[id].sequence_number <= last);
            if ids.is_empty() {
                break;
            }
        }
        match ids.intersection(&parents).min() {
            None => Ok(found),
            Some(id) => {
                let message = format!(
                    "the table had a snapshot {id}, which has expired, so it is not known whether this commit added it. \
                     Check the table's rows before you write them again"
                );
                Err(Error::new(Kind::Unknown, message))
            }
        }
    }
}

/// The snapshots of a commit that a table does not have, but may have had.
struct Suspects {
    ids: HashSet<i64>,
    /// Those of the ids that a snapshot of the table names as its parent.
    parents: HashSet<i64>,
}

impl Suspects {
    fn of(table: &TableMetadata, sent: &HashMap<i64, &Snapshot>) -> Self {
        let mut new_ids: Vec<i64> = sent.keys().copied().collect();
        new_ids.sort_unstable();
        let parents = table.snapshots().iter().filter_map(|one| one.parent_id);
        let mut parents: HashSet<i64> =
            parents.filter(|id| new_ids.binary_search(id).is_ok()).collect();
        let assigned = 1..=table.last_sequence_number();
        let mut old: Vec<&Snapshot> = sent.values().copied().collect();
        old.retain(|one| assigned.contains(&one.sequence_number));
        if !old.is_empty() {
            let taken: HashSet<i64> = table.snapshots().iter().map(|s| s.sequence_number).collect();
            old.retain(|one| !taken.contains(&one.sequence_number));
        }
        let mut ids: HashSet<i64> = old.iter().map(|one| one.id).collect();
        ids.extend(&parents);
        if !ids.is_empty() {
            for retained in table.snapshots() {
                ids.remove(&retained.id);
                parents.remove(&retained.id);
            }
        }
        Self { ids, parents }
    }
}

/// Whether `parent` has all the manifests that a snapshot attributes to other snapshots. If not, the
/// snapshot may have new files that [`changed_files`] does not see.
async fn inherits_the_rest(
    site: Site<'_>,
    snapshot: &Snapshot,
    parent: Option<&Snapshot>,
) -> Result<bool, Error> {
    let mut inherited = HashSet::new();
    if let Some(parent) = parent {
        inherited.extend(site.manifests(parent).await?.into_iter().map(|manifest| manifest.path));
    }
    let manifests = site.manifests(snapshot).await?;
    let mut others = manifests.iter().filter(|one| one.added_snapshot_id != Some(snapshot.id));
    Ok(others.all(|manifest| inherited.contains(&manifest.path)))
}

/// The fingerprints of the files that a snapshot adds and removes. A snapshot that was rebased onto
/// its own first attempt lists them twice.
async fn changed_files(site: Site<'_>, snapshot: &Snapshot) -> Result<HashSet<u64>, Error> {
    let id = Some(snapshot.id);
    let digest = move |entry: &Entry<'_>| {
        let is_change = entry.status != EntryStatus::Existing && entry.snapshot_id == id;
        let path = fingerprint(entry.file.path.as_bytes());
        is_change.then_some(if entry.is_live() { path } else { !path })
    };
    let mut files = HashSet::new();
    for manifest in site.manifests(snapshot).await? {
        if manifest.added_snapshot_id == id {
            files.extend(site.pick_entries(manifest, digest).await?);
        }
        if files.len() > CHANGED_FILES_MAX {
            return Err(Error::invalid(format!("snapshot {} has too many files", snapshot.id)));
        }
    }
    Ok(files)
}

/// The snapshots that a commit adds, by id.
pub(super) fn snapshots_of(commit: &TableCommit) -> HashMap<i64, &Snapshot> {
    let snapshots = commit.updates.iter().filter_map(|update| match update {
        TableUpdate::AddSnapshot(snapshot) => Some((snapshot.id, snapshot)),
        _ => None,
    });
    snapshots.collect()
}

/// Whether the table shows that `main` has never had this snapshot. Expiry removes only the start of
/// the snapshot log, so a log that has the parent would have the snapshot too.
fn is_staged(table: &TableMetadata, snapshot: &Snapshot) -> bool {
    let log = table.snapshot_log();
    let is_logged = |id: i64| log.iter().any(|entry| entry.snapshot_id == id);
    if is_logged(snapshot.id) || !snapshot.parent_id.map_or(log.is_empty(), is_logged) {
        return false;
    }
    let ancestry = Ancestry::of(table);
    let head = table.current_snapshot_id();
    !head.is_some_and(|head| ancestry.ancestors(head).any(|one| one.id == snapshot.id))
}

/// Whether a requirement can fail because this update of its own commit was applied.
fn invalidates(update: &TableUpdate, requirement: &TableRequirement) -> bool {
    use {TableRequirement as R, TableUpdate as U};
    match (update, requirement) {
        (
            U::SetSnapshotRef(name, _) | U::RemoveSnapshotRef(name),
            R::RefSnapshotId(asserted, _),
        ) => name == asserted,
        (U::AssignUuid(_), R::Create)
        | (U::AddSchema(_), R::LastAssignedFieldId(_))
        | (U::SetCurrentSchema(_), R::CurrentSchemaId(_))
        | (U::AddPartitionSpec(_), R::LastAssignedPartitionId(_))
        | (U::SetDefaultPartitionSpec(_), R::DefaultSpecId(_))
        | (U::SetDefaultSortOrder(_), R::DefaultSortOrderId(_)) => true,
        _ => false,
    }
}
