//! The commit that puts new files into the place of old ones.
//!
//! It is made for the table as it is then, not as it was read: what others have added meanwhile stays, and a group
//! whose old files are not as they were is given up. The rows of new files are as old as the snapshot that was
//! read, so that values deleted since are deleted of them too.

use super::conflicts::{live_among, touched_since};
use super::folders::owned_folder;
use async_trait::async_trait;
use lakeport_catalog::extension::{CatalogApi, Error, Kind, Place, Site, Updates, on_own_thread};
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

/// Groups of files that were written again, on their way into the table.
pub(super) struct Replace<'a> {
    pub(super) api: &'a CatalogApi,
    pub(super) site: Site<'a>,
    /// The locations that the table owns.
    pub(super) places: &'a [Place],
    pub(super) survey: Arc<Survey>,
    pub(super) groups: Arc<Vec<Rewritten>>,
    /// That of the table when it was read, and its schema.
    pub(super) format_version: u8,
    pub(super) schema_id: i32,
    pub(super) files: &'a FileIo,
    pub(super) state: Mutex<State>,
}

/// What the tries of a commit have in common.
#[derive(Default)]
pub(super) struct State {
    /// Groups that can't be committed any more.
    lost: BTreeSet<usize>,
    /// Delete manifests that were looked at for that.
    seen: HashSet<String>,
    ready: Option<Ready>,
    last: Option<Try>,
}

/// What the table has got if a try came through.
#[derive(Default)]
pub(super) struct Try {
    /// New files of all kinds that it needs then.
    pub(super) needed: Vec<String>,
    /// Data files that are gone, and new ones.
    pub(super) n_old: u64,
    pub(super) n_new: u64,
    /// Bytes of those that are gone.
    pub(super) bytes: u64,
    /// Bytes of the new ones.
    pub(super) new_bytes: u64,
}

/// New manifests. As long as the old ones are there they are right, whatever comes beside them.
struct Ready {
    snapshot: StagedSnapshot,
    /// Whether nobody had added old rows.
    is_alone: bool,
}

/// The files that leave the table.
struct Leaving {
    data: HashSet<Box<str>>,
    /// Delete files that no longer apply to any data file. Deletion vectors leave with their data file.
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
            // Somebody went back to an earlier state, where other rows are deleted, or to an earlier schema, with
            // columns that the new files lack.
            return Ok(Vec::new());
        };
        if current.id != base && self.has_nameless_rows() {
            return Ok(Vec::new());
        }
        let list = current_manifests(table, self.files).await.map_err(explain)?;
        self.find_lost(&list, &mut state).await?;
        if state.lost.len() == self.groups.len() {
            return Ok(Vec::new());
        }
        let is_alone = !list.iter().any(|listed| self.may_have_old_rows(listed));
        let is_right =
            |ready: &Ready| ready.is_alone == is_alone && ready.snapshot.applies_to(&list);
        let ready = match state.ready.take().filter(is_right) {
            Some(ready) => ready,
            None => self.make(table, &list, &state.lost, is_alone).await?,
        };
        let commit = ready.snapshot.apply(table, list, self.api.now(), self.files);
        let commit = commit.await.map_err(explain)?;
        // The requirements hold: the catalog calls this again for each state of the table.
        let updates = TableCommit::parse(commit.request.to_string().as_bytes())?.updates;
        state.ready = Some(ready);
        state.last = Some(self.outcome(commit.files, &state.lost));
        Ok(updates)
    }
}

impl Leaving {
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

/// Whether `main` goes on from a snapshot.
fn descends(table: &TableMetadata, from: i64) -> bool {
    let parent = |s: &&Snapshot| table.snapshot(s.parent_id?);
    let line = std::iter::successors(table.current_snapshot(), parent);
    // A damaged table may go round.
    line.take(table.snapshots().len()).any(|s| s.id == from)
}

impl Replace<'_> {
    /// The last try of the commit; `None` if there was nothing left to do in it.
    pub(super) async fn last_try(&self) -> Option<Try> {
        self.state.lock().await.last.take()
    }

    /// What the table gets from an attempt that has written these manifests.
    fn outcome(&self, manifests: Vec<String>, lost: &BTreeSet<usize>) -> Try {
        let mut outcome = Try { needed: manifests, ..Try::default() };
        for group in self.left(lost) {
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

    /// Whether rows had no identity yet when they were read, in a table that keeps identities: it has just been
    /// upgraded. The next snapshot gives them one, which the new files don't know.
    fn has_nameless_rows(&self) -> bool {
        let mut old = self.groups.iter().flat_map(|group| &group.old);
        self.format_version >= 3 && old.any(|at| self.survey.files[*at].first_row_id.is_none())
    }

    /// Whether a manifest came since the table was read, and may have rows from before: files that were in others,
    /// or that somebody else has written again.
    fn may_have_old_rows(&self, listed: &ListedManifest) -> bool {
        let manifest = &listed.manifest;
        !manifest.has_deletes
            && !manifest.is_empty()
            && !self.survey.manifests.contains(manifest.path.as_str())
            && listed.min_sequence_number <= self.survey.sequence_number
    }

    /// Finds groups whose old files are gone, or have lost rows.
    async fn find_lost(&self, list: &[ListedManifest], state: &mut State) -> Result<(), Error> {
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
            let look = move || touched_since(&survey, &groups, &manifest, &bytes);
            let touched = on_own_thread(path, look).await?;
            if !touched.is_empty() {
                state.ready = None;
            }
            state.lost.extend(touched);
        }
        // A manifest that is there still has the files that it had.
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
                let look = move || live_among(&wanted, &manifest, &bytes);
                for found in on_own_thread(&listed.manifest.path, look).await? {
                    missing.remove(&found);
                }
            }
        }
        let is_missing = |at: &usize| missing.contains(&self.survey.files[*at].uri);
        let groups = self.groups.iter().enumerate();
        let lost = groups.filter(|(_, group)| group.old.iter().any(is_missing));
        let lost: Vec<usize> = lost.map(|(at, _)| at).collect();
        if lost.iter().any(|at| !state.lost.contains(at)) {
            state.ready = None;
        }
        state.lost.extend(lost);
        Ok(())
    }

    /// Groups that go into the table.
    fn left(&self, lost: &BTreeSet<usize>) -> Vec<&Rewritten> {
        let left = (0..self.groups.len()).filter(|at| !lost.contains(at));
        left.map(|at| &self.groups[at]).collect()
    }

    async fn make(
        &self,
        table: &TableMetadata,
        list: &[ListedManifest],
        lost: &BTreeSet<usize>,
        is_alone: bool,
    ) -> Result<Ready, Error> {
        let mut data = HashSet::new();
        let mut concerned: HashSet<&str> = HashSet::new();
        for group in self.left(lost) {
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
        let leaving = Arc::new(Leaving { data, deletes });

        let folder = owned_folder(self.places, table, Folder::Metadata)?;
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
                let (listed, leaving) = (listed.clone(), Arc::clone(&leaving));
                let remove = move || {
                    builder.remove(&listed, &bytes, &|file| leaving.has(file))?;
                    Ok(builder)
                };
                builder = on_own_thread(path, remove).await?;
            }
        }
        for group in self.left(lost) {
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
