//! The commit that replaces old data files with the rewritten ones.
//!
//! It is built against the current table, not the surveyed one: files that were added concurrently
//! stay, and a group whose input files have changed is dropped. The new files keep the sequence
//! number of the surveyed snapshot, so later equality deletes apply to them too.

use super::conflicts::{live_among, touched_since};
use super::folders::owned_folder;
use async_trait::async_trait;
use lakeport_catalog::extension::{
    CatalogApi, Error, Kind, Location, Site, Updates, on_own_thread,
};
use lakeport_iceberg_format::{
    DataFile, FileContent, ListedManifest, Snapshot, TableCommit, TableMetadata, TableUpdate,
};
use lakeport_table_read::StoreError;
use lakeport_table_write::{
    FileIo, Folder, Rewritten, SnapshotBuilder, SnapshotError, SnapshotOperation, StagedSnapshot,
    Survey, current_manifests,
};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use tokio::sync::Mutex;

pub(super) struct Replace<'a> {
    pub(super) api: &'a CatalogApi,
    pub(super) site: Site<'a>,
    /// The locations that the table owns.
    pub(super) locations: &'a [Location],
    pub(super) survey: Arc<Survey>,
    pub(super) groups: Arc<Vec<Rewritten>>,
    /// The table's format version and schema id at the time of the survey.
    pub(super) format_version: u8,
    pub(super) schema_id: i32,
    pub(super) files: &'a FileIo,
    pub(super) state: Mutex<State>,
}

/// The state that is kept between attempts at the commit.
#[derive(Default)]
pub(super) struct State {
    /// Groups that have a conflict and can no longer be committed.
    conflicting: BTreeSet<usize>,
    /// Delete manifests that were already checked for conflicts.
    seen: HashSet<String>,
    ready: Option<Ready>,
    last: Option<Attempt>,
}

/// The effect of one attempt on the table, if it succeeds.
#[derive(Default)]
pub(super) struct Attempt {
    /// The new data and metadata files that the table then refers to.
    pub(super) needed: Vec<String>,
    /// The numbers of removed and added data files.
    pub(super) n_old: u64,
    pub(super) n_new: u64,
    /// The size of the removed files.
    pub(super) bytes: u64,
    /// The size of the added files.
    pub(super) new_bytes: u64,
}

/// Staged manifests. They stay valid while the manifests that they replace are in the table,
/// whatever else is added.
struct Ready {
    snapshot: StagedSnapshot,
    /// Whether no manifest added since the survey could hold older rows when these were staged.
    is_alone: bool,
}

/// The files that leave the table.
struct Removals {
    data: HashSet<Box<str>>,
    /// Delete files that no longer apply to any data file. Deletion vectors leave with their data
    /// file.
    deletes: HashSet<Box<str>>,
}

#[async_trait]
impl Updates for Replace<'_> {
    async fn of(&self, table: &TableMetadata) -> Result<Vec<TableUpdate>, Error> {
        let mut state = self.state.lock().await;
        state.last = None;
        let base = self.survey.snapshot_id;
        let current = table.current_snapshot().filter(|_| descends(table, base));
        let is_same = table.format_version() == self.format_version
            && table.current_schema().id() == self.schema_id;
        let Some(current) = current.filter(|_| is_same) else {
            // A rollback may have changed which rows are deleted, and another schema may have
            // columns that the new files lack.
            return Ok(Vec::new());
        };
        if current.id != base && self.has_rows_without_ids() {
            return Ok(Vec::new());
        }
        let list = current_manifests(table, self.files).await.map_err(explain)?;
        self.find_conflicts(&list, &mut state).await?;
        if state.conflicting.len() == self.groups.len() {
            return Ok(Vec::new());
        }
        let is_alone = !list.iter().any(|listed| self.may_have_old_rows(listed));
        let is_valid =
            |ready: &Ready| ready.is_alone == is_alone && ready.snapshot.applies_to(&list);
        let ready = match state.ready.take().filter(is_valid) {
            Some(ready) => ready,
            None => self.stage(table, &list, &state.conflicting, is_alone).await?,
        };
        let commit = ready.snapshot.apply(table, list, self.api.now(), self.files);
        let commit = commit.await.map_err(explain)?;
        // The requirements can be dropped, because the catalog calls this again for each new state
        // of the table.
        let updates = TableCommit::parse(commit.request.to_string().as_bytes())?.updates;
        state.ready = Some(ready);
        state.last = Some(self.outcome(commit.files, &state.conflicting));
        Ok(updates)
    }
}

impl Removals {
    fn has(&self, file: &DataFile<'_>) -> bool {
        match (file.content, file.vector, file.referenced_data_file) {
            (FileContent::Data, ..) => self.data.contains(file.path),
            (_, Some(_), Some(data)) => self.data.contains(data),
            _ => self.deletes.contains(file.path),
        }
    }
}

fn explain(error: SnapshotError) -> Error {
    let kind = match &error {
        SnapshotError::Store(StoreError::NotFound { .. }) => Kind::NoSuchFile,
        SnapshotError::Store(StoreError::Unavailable { .. }) => Kind::NotNow,
        _ => return Error::invalid(error.to_string()),
    };
    Error::new(kind, error.to_string())
}

/// Whether the snapshot `from` is the head of `main` or one of its ancestors.
fn descends(table: &TableMetadata, from: i64) -> bool {
    let parent = |s: &&Snapshot| table.snapshot(s.parent_id?);
    let line = std::iter::successors(table.current_snapshot(), parent);
    // The parents in a damaged table may form a cycle.
    line.take(table.snapshots().len()).any(|s| s.id == from)
}

impl Replace<'_> {
    /// Takes the last attempt. Returns `None` if that attempt had nothing left to commit.
    pub(super) async fn last_attempt(&self) -> Option<Attempt> {
        self.state.lock().await.last.take()
    }

    /// Sums up an attempt that has written these manifests.
    fn outcome(&self, manifests: Vec<String>, conflicting: &BTreeSet<usize>) -> Attempt {
        let mut outcome = Attempt { needed: manifests, ..Attempt::default() };
        for group in self.left(conflicting) {
            for at in &group.old {
                outcome.n_old += 1;
                outcome.bytes += self.survey.files[*at].size;
            }
            for file in &group.new {
                outcome.n_new += 1;
                outcome.new_bytes += file.size.unsigned_abs();
                outcome.needed.push(file.path.clone());
            }
        }
        outcome
    }

    /// Whether some input rows had no row id although the table is of version 3, as happens right
    /// after an upgrade. The next snapshot assigns ids, which the new files would not carry.
    fn has_rows_without_ids(&self) -> bool {
        let mut old = self.groups.iter().flat_map(|group| &group.old);
        self.format_version >= 3 && old.any(|at| self.survey.files[*at].first_row_id.is_none())
    }

    /// Whether a data manifest was added after the survey and may hold older rows, either because
    /// manifests were merged or because another writer has rewritten files.
    fn may_have_old_rows(&self, listed: &ListedManifest) -> bool {
        let manifest = &listed.manifest;
        !manifest.has_deletes
            && !manifest.is_empty()
            && !self.survey.manifests.contains(manifest.path.as_str())
            && listed.min_sequence_number <= self.survey.sequence_number
    }

    /// Finds the groups whose input files were removed or have new position deletes.
    async fn find_conflicts(
        &self,
        list: &[ListedManifest],
        state: &mut State,
    ) -> Result<(), Error> {
        for listed in list {
            let manifest = &listed.manifest;
            let path = manifest.path.as_str();
            if !manifest.has_deletes
                || manifest.is_empty()
                || self.survey.manifests.contains(path)
                || !state.seen.insert(path.to_owned())
            {
                continue;
            }
            let bytes = self.site.read_manifest(path).await?;
            let (survey, groups) = (Arc::clone(&self.survey), Arc::clone(&self.groups));
            let manifest = manifest.clone();
            let scan = move || touched_since(&survey, &groups, &manifest, &bytes);
            let touched = on_own_thread(path, scan).await?;
            if !touched.is_empty() {
                state.ready = None;
            }
            state.conflicting.extend(touched);
        }
        // Manifests are immutable, so only files whose manifest is gone can be missing.
        let listed: HashSet<&str> = list.iter().map(|l| &*l.manifest.path).collect();
        let mut missing: HashSet<Box<str>> = HashSet::new();
        for file in self.groups.iter().flat_map(|group| &group.old) {
            let file = &self.survey.files[*file];
            if !listed.contains(&*file.manifest) {
                missing.insert(file.uri.clone());
            }
        }
        for listed in list {
            if missing.is_empty() {
                return Ok(());
            }
            if self.may_have_old_rows(listed) {
                let manifest = listed.manifest.clone();
                let bytes = self.site.read_manifest(&manifest.path).await?;
                let wanted = missing.clone();
                let scan = move || live_among(&wanted, &manifest, &bytes);
                for found in on_own_thread(&listed.manifest.path, scan).await? {
                    missing.remove(&found);
                }
            }
        }
        let is_missing = |at: &usize| missing.contains(&self.survey.files[*at].uri);
        let groups = self.groups.iter().enumerate();
        let conflicting = groups.filter(|(_, group)| group.old.iter().any(is_missing));
        let conflicting: Vec<usize> = conflicting.map(|(at, _)| at).collect();
        if conflicting.iter().any(|at| !state.conflicting.contains(at)) {
            state.ready = None;
        }
        state.conflicting.extend(conflicting);
        Ok(())
    }

    fn left(&self, conflicting: &BTreeSet<usize>) -> Vec<&Rewritten> {
        let left = (0..self.groups.len()).filter(|at| !conflicting.contains(at));
        left.map(|at| &self.groups[at]).collect()
    }

    async fn stage(
        &self,
        table: &TableMetadata,
        list: &[ListedManifest],
        conflicting: &BTreeSet<usize>,
        is_alone: bool,
    ) -> Result<Ready, Error> {
        let mut data = HashSet::new();
        let mut concerned: HashSet<&str> = HashSet::new();
        for group in self.left(conflicting) {
            for file in &group.old {
                let file = &self.survey.files[*file];
                data.insert(file.uri.clone());
                concerned.insert(&file.manifest);
            }
        }
        let deletes = {
            let gone = data.iter().map(|uri| &**uri).collect();
            let idle = self.survey.idle_deletes(&gone, is_alone);
            idle.into_iter().map(Into::into).collect()
        };
        let removals = Arc::new(Removals { data, deletes });

        let folder = owned_folder(self.locations, table, Folder::Metadata)?;
        let random = Arc::clone(self.api.gateway().random());
        let mut builder = SnapshotBuilder::new(table, folder, random);
        for listed in list {
            let path = &listed.manifest.path;
            let is_concerned = listed.manifest.has_deletes
                || listed.counts.is_none()
                || concerned.contains(path.as_str())
                || self.may_have_old_rows(listed);
            if is_concerned {
                let inherited = self.files.inherit(&[path.as_str()]).await;
                inherited.map_err(|error| explain(error.into()))?;
                let bytes = self.site.read_manifest(path).await?;
                let (listed, removals) = (listed.clone(), Arc::clone(&removals));
                let remove = move || {
                    builder.remove(&listed, &bytes, &|file| removals.has(file))?;
                    Ok(builder)
                };
                builder = on_own_thread(path, remove).await?;
            }
        }
        for group in self.left(conflicting) {
            // A group has old files, all of one partition.
            let old = &self.survey.files[group.old[0]].uri;
            let replaced = builder.replace(old, &group.new, self.survey.sequence_number);
            replaced.map_err(|error| explain(error.into()))?;
        }
        let snapshot = builder.finish(SnapshotOperation::Replace, self.files).await;
        let snapshot = snapshot.map_err(explain)?;
        Ok(Ready { snapshot, is_alone })
    }
}
