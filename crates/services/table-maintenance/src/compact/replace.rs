//! The commit that replaces data files, or delete files and manifests, and changes no row.
//!
//! It is built against the current table, not the surveyed one: files that were added concurrently
//! stay, and work whose input files have changed is dropped. The new files keep the sequence number
//! of the surveyed snapshot, so later equality deletes apply to new data files too.

use super::conflicts::{OldRows, old_rows_in, touched_since};
use super::folders::owned_folder;
use super::manifests::{Merge, min_count, to_merge};
use async_trait::async_trait;
use lakeport_catalog::extension::{
    CatalogApi, Error, Kind, Location, Site, Updates, on_own_thread,
};
use lakeport_iceberg_format::{
    Entry, FileContent, ListedManifest, ManifestFile, Snapshot, TableCommit, TableMetadata,
    TableUpdate,
};
use lakeport_table_read::{StoreError, TableRef};
use lakeport_table_write::{
    Converted, DeleteChanges, DeleteId, DeleteSurvey, FileIo, Folder, Rewritten, SnapshotBuilder,
    SnapshotError, SnapshotOperation, StagedSnapshot, Survey, current_manifests,
    files_with_new_deletes,
};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::Mutex;

pub(super) struct Replace<'a> {
    pub(super) api: &'a CatalogApi,
    pub(super) site: Site<'a>,
    /// The locations that the table owns.
    pub(super) locations: &'a [Location],
    /// The locations from which files may be read.
    pub(super) readable: TableRef,
    pub(super) survey: Arc<Survey>,
    pub(super) change: Change,
    /// See [`Change::inputs`].
    pub(super) inputs: Arc<HashMap<Box<str>, usize>>,
    /// The table's format version and schema id at the time of the survey.
    pub(super) format_version: u8,
    pub(super) schema_id: i32,
    pub(super) files: &'a FileIo,
    pub(super) state: Mutex<State>,
}

pub(super) enum Change {
    /// Replaces data files.
    Data(Vec<Rewritten>),
    /// Replaces delete files, drops the dangling ones, and merges small manifests.
    Deletes(Arc<DeleteSurvey>, Arc<Converted>),
}

/// The state that is kept between attempts at the commit.
#[derive(Default)]
pub(super) struct State {
    /// Inputs that a concurrent writer has changed, by their indexes in the survey.
    conflicting: HashSet<usize>,
    /// Delete manifests that were already checked for conflicts.
    seen: HashSet<String>,
    /// The same for data manifests, with what they hold.
    old_rows: HashMap<String, OldRows>,
    ready: Option<Ready>,
    last: Attempt,
}

/// The effect of one attempt on the table, if it succeeds.
#[derive(Clone, Default)]
pub(super) struct Attempt {
    /// The new files that the table then refers to. There are none if nothing is committed.
    pub(super) needed: Vec<String>,
    /// The numbers of removed and added data files.
    pub(super) n_old: u64,
    pub(super) n_new: u64,
    /// The number of removed files whose footer older readers reject.
    pub(super) n_repaired: u64,
    /// The size of the removed files.
    pub(super) bytes: u64,
    /// The size of the added files.
    pub(super) new_bytes: u64,
    /// The numbers of removed and added delete files.
    pub(super) n_delete_files: (u64, u64),
    /// The number of small manifests that were merged.
    pub(super) n_manifests: u64,
    pub(super) has_more_manifests: bool,
    /// The surveyed equality delete files that a conversion leaves in the table.
    pub(super) n_equality_files_left: u64,
}

/// Staged manifests. They stay valid while the manifests that they replace are in the table,
/// whatever else is added.
struct Ready {
    /// `None` if there is nothing to commit.
    snapshot: Option<StagedSnapshot>,
    effect: Attempt,
    /// Whether no other writer had rewritten older rows when these were staged.
    is_alone: bool,
    n_conflicting: usize,
}

/// The files that leave the table.
#[derive(Default)]
struct Removals {
    data: HashSet<Box<str>>,
    /// Delete files that applied only to `data`. Deletion vectors leave with their data file.
    idle: HashSet<Box<str>>,
    /// Its sources are crossed off as they are found in the current manifests.
    converted: DeleteChanges,
}

#[async_trait]
impl Updates for Replace<'_> {
    async fn of(&self, table: &TableMetadata) -> Result<Vec<TableUpdate>, Error> {
        let mut state = self.state.lock().await;
        state.last = Attempt::default();
        let is_same = table.format_version() == self.format_version
            && table.current_schema().id() == self.schema_id;
        let Some(later) = snapshots_after(table, self.survey.snapshot_id).filter(|_| is_same)
        else {
            // A rollback may have changed which rows are deleted, and another schema may have
            // columns that the new files lack.
            return Ok(Vec::new());
        };
        if !later.is_empty() && self.has_rows_without_ids() {
            return Ok(Vec::new());
        }
        let list = current_manifests(table, self.files).await.map_err(explain)?;
        self.find_new_deletes(&list, &mut state).await?;
        let is_alone = self.find_moved_inputs(&list, Arc::new(later), &mut state).await?;
        let n_conflicting = state.conflicting.len();
        let is_valid = |ready: &Ready| {
            (ready.is_alone, ready.n_conflicting) == (is_alone, n_conflicting)
                && ready.snapshot.as_ref().is_some_and(|snapshot| snapshot.applies_to(&list))
        };
        let ready = match state.ready.take().filter(is_valid) {
            Some(ready) => ready,
            None => Box::pin(self.stage(table, &list, &state.conflicting, is_alone)).await?,
        };
        state.last = ready.effect.clone();
        let Some(snapshot) = &ready.snapshot else {
            return Ok(Vec::new());
        };
        let commit = snapshot.apply(table, list, self.api.now(), self.files);
        let commit = commit.await.map_err(explain)?;
        // The requirements can be dropped, because the catalog calls this again for each new state
        // of the table.
        let updates = TableCommit::parse(commit.request.to_string().as_bytes())?.updates;
        state.ready = Some(ready);
        state.last.needed.extend(commit.files);
        Ok(updates)
    }
}

impl Change {
    /// Returns the data files that it replaces or gives new deletes, with their indexes in the
    /// survey.
    pub(super) fn inputs(&self, survey: &Survey) -> HashMap<Box<str>, usize> {
        let named = |at: &usize| (survey.files[*at].uri.clone(), *at);
        match self {
            Self::Data(groups) => groups.iter().flat_map(|group| &group.old).map(named).collect(),
            Self::Deletes(_, converted) => converted.new.iter().map(|(at, _)| named(at)).collect(),
        }
    }
}

impl Removals {
    fn has(&mut self, entry: &Entry<'_>) -> bool {
        let file = &entry.file;
        let is_idle = match (file.content, file.vector, file.referenced_data_file) {
            (FileContent::Data, ..) => return self.data.contains(file.path),
            (_, Some(_), Some(data)) => self.data.contains(data),
            _ => self.idle.contains(file.path),
        };
        let id = DeleteId::of(entry);
        self.converted.sources.remove(&id);
        is_idle || self.converted.removed.contains(&id)
    }
}

fn explain(error: impl Into<SnapshotError>) -> Error {
    let error = error.into();
    let kind = match &error {
        SnapshotError::Store(StoreError::NotFound { .. }) => Kind::NoSuchFile,
        SnapshotError::Store(StoreError::Unavailable { .. }) => Kind::NotNow,
        _ => return Error::invalid(error.to_string()),
    };
    Error::new(kind, error.to_string())
}

/// Returns the ids of the snapshots of `main` after `from`, or `None` if that is not among them.
fn snapshots_after(table: &TableMetadata, from: i64) -> Option<HashSet<i64>> {
    let parent = |s: &&Snapshot| table.snapshot(s.parent_id?);
    let mut later = HashSet::new();
    for snapshot in std::iter::successors(table.current_snapshot(), parent) {
        if snapshot.id == from {
            return Some(later);
        }
        // The parents in a damaged table may form a cycle.
        if !later.insert(snapshot.id) {
            break;
        }
    }
    None
}

impl Replace<'_> {
    pub(super) async fn last_attempt(&self) -> Attempt {
        std::mem::take(&mut self.state.lock().await.last)
    }

    /// Whether some rewritten rows had no row id although the table is of version 3, as happens
    /// right after an upgrade. The next snapshot assigns ids, which the new files would not carry.
    fn has_rows_without_ids(&self) -> bool {
        self.format_version >= 3
            && matches!(self.change, Change::Data(_))
            && self.inputs.values().any(|at| self.survey.files[*at].first_row_id.is_none())
    }

    fn is_surveyed(&self, manifest: &ManifestFile) -> bool {
        self.survey.manifests.contains(manifest.path.as_str())
    }

    /// Whether a data manifest was added after the survey and may hold older rows, either because
    /// manifests were merged or because another writer has rewritten files.
    fn may_have_old_rows(&self, listed: &ListedManifest) -> bool {
        !listed.manifest.has_deletes
            && !self.is_surveyed(&listed.manifest)
            && listed.min_sequence_number <= self.survey.sequence_number
    }

    /// Finds the inputs whose new deletes would not apply to the files that replace them.
    async fn find_new_deletes(
        &self,
        list: &[ListedManifest],
        state: &mut State,
    ) -> Result<(), Error> {
        for ListedManifest { manifest, .. } in list {
            let path = manifest.path.as_str();
            if !manifest.has_deletes || self.is_surveyed(manifest) || state.seen.contains(path) {
                continue;
            }
            let bytes = self.site.read_manifest(path).await?;
            let listed = manifest.clone();
            let survey = Arc::clone(&self.survey);
            let inputs = Arc::clone(&self.inputs);
            let scan = move || touched_since(&survey, &inputs, &listed, &bytes);
            let touched = on_own_thread(path, scan).await?;
            state.conflicting.extend(touched.certainly);
            if touched.has_partition_deletes
                && let Change::Data(groups) = &self.change
            {
                let moving = groups.iter().filter(|group| !group.moved.is_empty());
                state.conflicting.extend(moving.flat_map(|group| &group.old));
            }
            let unsure: Vec<_> = touched.possibly.difference(&state.conflicting).copied().collect();
            if !unsure.is_empty() {
                // A streaming writer may add such a file with every commit, for its own new rows.
                let reader = self.api.reader();
                let listed = manifest.clone();
                let all = unsure.clone();
                let named =
                    files_with_new_deletes(reader, &self.readable, &self.survey, listed, all);
                let named = named.await.unwrap_or(unsure);
                state.conflicting.extend(named);
            }
            state.seen.insert(path.to_owned());
        }
        Ok(())
    }

    /// Finds the inputs that were removed. Returns whether the survey saw all data files that its
    /// delete files can apply to.
    async fn find_moved_inputs(
        &self,
        list: &[ListedManifest],
        later: Arc<HashSet<i64>>,
        state: &mut State,
    ) -> Result<bool, Error> {
        let mut moved = HashSet::<usize>::new();
        let mut is_alone = true;
        for listed in list {
            let path = listed.manifest.path.as_str();
            if self.may_have_old_rows(listed) && !state.old_rows.contains_key(path) {
                let bytes = self.site.read_manifest(path).await?;
                let survey = Arc::clone(&self.survey);
                let inputs = Arc::clone(&self.inputs);
                let later = Arc::clone(&later);
                let manifest = listed.manifest.clone();
                let scan = move || old_rows_in(&survey, &later, &inputs, &manifest, &bytes);
                let found = on_own_thread(path, scan).await?;
                state.old_rows.insert(path.to_owned(), found);
            }
            if let Some(found) = state.old_rows.get(path) {
                moved.extend(&found.inputs);
                is_alone &= !found.has_new_files;
            }
        }
        // Manifests are immutable, so only files whose manifest is gone can be missing.
        let listed: HashSet<&str> = list.iter().map(|l| &*l.manifest.path).collect();
        let is_missing = |at: &&usize| {
            !listed.contains(&*self.survey.files[**at].manifest) && !moved.contains(*at)
        };
        state.conflicting.extend(self.inputs.values().filter(is_missing));
        Ok(is_alone)
    }

    async fn stage(
        &self,
        table: &TableMetadata,
        list: &[ListedManifest],
        conflicting: &HashSet<usize>,
        is_alone: bool,
    ) -> Result<Ready, Error> {
        let mut effect = Attempt::default();
        let builder = match &self.change {
            Change::Data(groups) => {
                // By path, because a table may list a file twice.
                let files = &self.survey.files;
                let changed: HashSet<&str> =
                    conflicting.iter().map(|at| &*files[*at].uri).collect();
                let mut groups: Vec<&Rewritten> = groups.iter().collect();
                groups
                    .retain(|group| !group.old.iter().any(|at| changed.contains(&*files[*at].uri)));
                self.replace_data(table, list, &groups, is_alone, &mut effect).await?
            }
            // The old deletes apply to the files of the other writer, which were not examined.
            Change::Deletes(..) if !is_alone && self.format_version > 1 => None,
            Change::Deletes(survey, converted) => {
                self.replace_deletes(table, list, survey, converted, conflicting, &mut effect)
                    .await?
            }
        };
        let mut snapshot = None;
        if let Some(builder) = builder.filter(SnapshotBuilder::has_effect) {
            let staged = builder.finish(SnapshotOperation::Replace, self.files).await;
            let staged = snapshot.insert(staged.map_err(explain)?);
            effect.n_delete_files = staged.n_delete_files();
            effect.n_manifests = self.merge(table, list).paths.len() as u64;
        }
        Ok(Ready { snapshot, effect, is_alone, n_conflicting: conflicting.len() })
    }

    /// Newer manifests are left out, because their writer is the most likely to replace them.
    fn merge(&self, table: &TableMetadata, list: &[ListedManifest]) -> Merge {
        let surveyed = list.iter().filter(|listed| self.is_surveyed(&listed.manifest));
        match self.change {
            Change::Data(_) => Merge::default(),
            Change::Deletes(..) => to_merge(surveyed, min_count(table)),
        }
    }

    async fn replace_data(
        &self,
        table: &TableMetadata,
        list: &[ListedManifest],
        groups: &[&Rewritten],
        is_alone: bool,
        effect: &mut Attempt,
    ) -> Result<Option<SnapshotBuilder>, Error> {
        if groups.is_empty() {
            return Ok(None);
        }
        let mut gone = HashSet::<&str>::new();
        let mut concerned = HashSet::<&str>::new();
        for at in groups.iter().flat_map(|group| &group.old) {
            let file = &self.survey.files[*at];
            gone.insert(&file.uri);
            concerned.insert(&file.manifest);
            effect.n_old += 1;
            effect.n_repaired += u64::from(file.needs_repair);
            effect.bytes += file.size;
        }
        let removals = Removals {
            idle: self.survey.idle_deletes(&gone, is_alone).into_iter().map(Into::into).collect(),
            data: gone.into_iter().map(Into::into).collect(),
            ..Removals::default()
        };
        for listed in list {
            if listed.manifest.has_deletes || self.may_have_old_rows(listed) {
                concerned.insert(&listed.manifest.path);
            }
        }
        let (mut builder, _) =
            self.rewrite(table, list, &concerned, &Merge::default(), removals).await?;
        for group in groups {
            // A group has old files, all of one partition.
            let old = &self.survey.files[group.old[0]].uri;
            builder.replace(old, &group.new, self.survey.sequence_number).map_err(explain)?;
            for (file, partition) in &group.moved {
                builder.add_moved(file, partition, self.survey.sequence_number).map_err(explain)?;
            }
            for file in group.new.iter().chain(group.moved.iter().map(|(file, _)| file)) {
                effect.n_new += 1;
                effect.new_bytes += file.size.unsigned_abs();
                effect.needed.push(file.path.clone());
            }
        }
        Ok(Some(builder))
    }

    async fn replace_deletes(
        &self,
        table: &TableMetadata,
        list: &[ListedManifest],
        survey: &Arc<DeleteSurvey>,
        converted: &Arc<Converted>,
        conflicting: &HashSet<usize>,
        effect: &mut Attempt,
    ) -> Result<Option<SnapshotBuilder>, Error> {
        let mut replaced: HashSet<usize> = self.inputs.values().copied().collect();
        replaced.retain(|at| !conflicting.contains(at));
        let survey = Arc::clone(survey);
        let results = Arc::clone(converted);
        let changes = move || Ok(survey.changes(&results, &replaced));
        let changes = on_own_thread("the list of delete files", changes).await?;
        let changes = changes.map_err(|error| Error::invalid(error.to_string()))?;
        effect.n_equality_files_left = changes.n_equality_files_left;
        let merge = self.merge(table, list);
        let mut concerned = HashSet::<&str>::new();
        if !changes.removed.is_empty() || !changes.sources.is_empty() {
            let manifests = list.iter().map(|listed| &listed.manifest);
            concerned.extend(manifests.filter(|one| one.has_deletes).map(|one| &*one.path));
        } else if merge.paths.is_empty() {
            return Ok(None);
        }
        let removals = Removals { converted: changes, ..Removals::default() };
        let (mut builder, removals) =
            self.rewrite(table, list, &concerned, &merge, removals).await?;
        if !removals.converted.sources.is_empty() {
            // Another writer has removed deletes, and the new files would bring them back.
            return Ok(None);
        }
        for (_, new) in converted.new.iter().filter(|(at, _)| !conflicting.contains(at)) {
            builder.add_deletes(new, self.survey.sequence_number).map_err(explain)?;
            effect.needed.push(new.file.path.clone());
        }
        effect.has_more_manifests = merge.has_more;
        Ok(Some(builder))
    }

    /// Begins a snapshot that lacks the removed files of the `concerned` manifests.
    async fn rewrite(
        &self,
        table: &TableMetadata,
        list: &[ListedManifest],
        concerned: &HashSet<&str>,
        merge: &Merge,
        mut removals: Removals,
    ) -> Result<(SnapshotBuilder, Removals), Error> {
        let folder = owned_folder(self.locations, table, Folder::Metadata)?;
        let random = Arc::clone(self.api.gateway().random());
        let mut builder = SnapshotBuilder::new(table, folder, random);
        for listed in list {
            let path = listed.manifest.path.as_str();
            let merges = merge.paths.contains(path);
            if merges || listed.counts.is_none() || concerned.contains(path) {
                self.files.inherit(&[path]).await.map_err(explain)?;
                let bytes = self.site.read_manifest(path).await?;
                let listed = listed.clone();
                let rewrite = move || {
                    builder.rewrite(&listed, &bytes, merges, &mut |entry| removals.has(entry))?;
                    Ok((builder, removals))
                };
                (builder, removals) = on_own_thread(path, rewrite).await?;
            }
        }
        Ok((builder, removals))
    }
}
