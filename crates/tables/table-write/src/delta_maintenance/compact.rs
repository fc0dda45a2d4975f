//! Puts small files together.

use super::merge::Layout;
use super::plan::{CompactionPlan, FILES_MAX, Group, Planner};
use super::refusals::check_rewritable;
use super::rewrite::{Left, Rewrite};
use super::{DeltaMaintenance, MaintenanceError, STEP_DEADLINE, new_id};
use crate::delta_commit::{
    AddFile, Change, Committed, Committer, OldFile, Operation, Partition, owned,
};
use crate::delta_encryption::{of_files, of_last_commit};
use crate::footer_repair::Candidate;
use crate::{FooterCheck, data_file_name};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_env::Priority;
use lakeport_table_read::low_level::Cancel;
use lakeport_table_read::{At, Content, Error, SourceEncryption, TableSnapshot, commit_path};
use std::sync::Arc;

/// Old files that go by one entry of the log, which is held in memory with half a kilobyte for each.
const FILES_OF_ENTRY: usize = 20_000;
/// Bytes of them: what has to be done again when something goes wrong.
const BYTES_OF_ENTRY: u64 = 32 << 30;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// The last version that was made; `None` if none was.
    pub version: Option<u64>,
    /// Files that the table no longer has.
    pub n_removed: u64,
    pub removed_bytes: u64,
    /// Those of them whose footer older readers reject.
    pub n_repaired: u64,
    /// Files in their place.
    pub n_added: u64,
    pub added_bytes: u64,
    /// Files that stay as they are, since others have changed some of them meanwhile.
    pub n_left: u64,
    /// Files that stay as they are: first those that no worker can decode, then those of which a rewrite would lose values.
    pub skipped: Vec<SkippedFile>,
    /// Files that are missing or invalid. See [`Self::check`].
    pub damaged: Vec<SkippedFile>,
}

/// A file that can't be rewritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedFile {
    /// As the log has it.
    pub path: String,
    /// The cause, and the remedy.
    pub reason: String,
}

impl DeltaMaintenance {
    /// Whether a file of the latest version has deleted rows.
    pub async fn has_deletion_vectors(&self) -> Result<bool, MaintenanceError> {
        let snapshot = self.reader.open(&self.table, At::Latest).await?;
        let mut files = self.reader.files(&snapshot).await?;
        while let Some(batch) = files.next().await {
            if batch?.rows().any(|row| row.deletion_vector().is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Looks for files to merge up to this size, files with deleted rows, and files whose footer needs repair. Writes
    /// nothing. Fails with [`MaintenanceError::Refused`] for a table that a rewrite would not preserve.
    pub async fn plan_compaction(
        &self,
        target_bytes: u64,
    ) -> Result<CompactionPlan, MaintenanceError> {
        let footers = FooterCheck::load(&*self.store, &self.table).await?;
        self.plan(target_bytes, Some(Arc::new(footers))).await
    }

    /// As [`Self::plan_compaction`], but looks only for files with deleted rows.
    pub async fn plan_erasure(&self) -> Result<CompactionPlan, MaintenanceError> {
        self.plan(0, None).await
    }

    async fn plan(
        &self,
        target_bytes: u64,
        footers: Option<Arc<FooterCheck>>,
    ) -> Result<CompactionPlan, MaintenanceError> {
        let snapshot = self.reader.open(&self.table, At::Latest).await?;
        check_rewritable(&snapshot)?;
        let layout = Layout::of(&snapshot)?;
        layout.columns().map_err(|error| match error {
            Error::Unsupported { what } => MaintenanceError::refused(what),
            other => other.into(),
        })?;
        let mut planner = Planner::new(target_bytes);
        let mut unchecked = Vec::new();
        let mut files = self.reader.files(&snapshot).await?;
        while planner.n_files < FILES_MAX
            && let Some(batch) = files.next().await
        {
            for row in batch?.rows() {
                let partition =
                    row.partition_values().map(|(name, value)| owned(name, value)).collect();
                if footers.as_ref().is_some_and(|footers| footers.admit(row.path())) {
                    unchecked.push((partition, OldFile::of(&row)));
                } else {
                    planner.add(partition, OldFile::of(&row));
                }
            }
        }
        drop(files);
        let mut is_partial = planner.n_files >= FILES_MAX;
        if let Some(footers) = &footers {
            is_partial |= footers.has_more();
            self.add_checked(footers, unchecked, &mut planner).await?;
        }
        let groups = planner.groups();
        Ok(CompactionPlan { snapshot, layout, target_bytes, groups, footers, is_partial })
    }

    /// Reads the footers of files, and then adds the files to the plan.
    async fn add_checked(
        &self,
        footers: &Arc<FooterCheck>,
        mut unchecked: Vec<(Partition, OldFile)>,
        planner: &mut Planner,
    ) -> Result<(), MaintenanceError> {
        let mut candidates = Vec::new();
        // A file outside the table's folder can't be rewritten.
        unchecked.retain(|(_, file)| {
            let key = self.table.resolve(&file.path);
            key.map(|key| candidates.push(Candidate { key, size: file.size })).is_ok()
        });
        let files = self.reader.files_in(self.table.clone());
        let footers = Arc::clone(footers);
        let read = move |cancel: &Cancel| footers.read(&files.until(cancel), &candidates);
        let verdicts = self.reader.run_blocking(STEP_DEADLINE, read).await?;
        for ((partition, file), needs_repair) in unchecked.into_iter().zip(verdicts) {
            planner.add(partition, OldFile { needs_repair, ..file });
        }
        Ok(())
    }

    /// Does what was planned. The table has the same rows after each entry, and the files that were
    /// done stay so when a later one fails. `seen` is told the bytes of old files, as they are
    /// done. Fails with [`MaintenanceError::Unknown`] if an entry may have been written, and with
    /// [`MaintenanceError::Overtaken`] if others changed more than rows.
    pub async fn compact(
        &self,
        plan: CompactionPlan,
        seen: impl Fn(u64),
    ) -> Result<Compacted, MaintenanceError> {
        if let Some(footers) = &plan.footers {
            footers.save(&*self.store, &self.table).await;
        }
        let mut committer =
            Committer::new(&*self.store, &*self.clock, &self.reader, &plan.snapshot);
        let target_bytes = plan.target_bytes;
        let operation = Operation::Optimize { target_bytes };
        let mut layout = plan.layout;
        layout.clustering = self.clustering_columns(&plan.snapshot).await?;
        // An invalid property is reported even if there is nothing to write.
        layout.write_spec()?;
        let layout = Arc::new(layout);
        let mut left = Left::default();
        let mut all = Compacted::default();
        let mut groups = plan.groups.into_iter().peekable();
        while groups.peek().is_some() {
            let part = part_of(&mut groups);
            let (sources, of_entry) = self.sources(&plan.snapshot, &part).await?;
            committer.source = of_entry;
            let files = part.into_iter().zip(sources).map(|(group, source)| {
                let bytes = group.bytes();
                let done = self.replace(group, source, Arc::clone(&layout));
                async move { Ok::<_, MaintenanceError>((done.await?, bytes)) }
            });
            let files = stream::iter(files).buffer_unordered(self.files_at_once);
            let files = files.inspect_ok(|(_, bytes)| seen(*bytes));
            let files: Vec<_> = files.map_ok(|(done, _)| done).try_collect().await?;
            let (mut changes, of_groups): (Vec<Change>, Vec<Left>) = files.into_iter().unzip();
            of_groups.into_iter().for_each(|more| left.extend(more));
            changes.retain(|change| !change.removed.is_empty());
            // The retention of the removed files counts from the date of the commit.
            self.guarded_time()?;
            all.add(&committer.commit(&operation, changes).await?);
        }
        all.skipped = [left.undecodable, left.blocked].concat();
        all.damaged = left.damaged;
        Ok(all)
    }

    async fn clustering_columns(&self, table: &TableSnapshot) -> Result<Vec<Vec<String>>, Error> {
        let log = table.log()?.clone();
        self.reader.run_blocking(STEP_DEADLINE, move |_| log.clustering_columns()).await
    }

    /// How the inputs of each group are encrypted, and those of their log entry. Nothing is rewritten unless all of them can
    /// be written.
    async fn sources(
        &self,
        snapshot: &TableSnapshot,
        groups: &[Group],
    ) -> Result<(Vec<SourceEncryption>, SourceEncryption), MaintenanceError> {
        let store = &*self.store;
        let table = &self.table;
        let mut of_entry = SourceEncryption::default();
        let mut sources = Vec::with_capacity(groups.len());
        for group in groups {
            let source = of_files(store, table, &group.files).await?;
            let key = table.resolve(&sibling_path(group, "part-00000.parquet"))?;
            store.check_write(&table.bucket, &key, &source).await?;
            of_entry.merge(source.clone());
            sources.push(source);
        }
        let mut all = of_last_commit(store, snapshot).await?;
        all.merge(of_entry.clone());
        let key = table.key(&commit_path(snapshot.version + 1));
        store.check_write(&table.bucket, &key, &all).await?;
        Ok((sources, of_entry))
    }

    /// Writes the rows of a group into a new file of the table, which no version has yet.
    async fn replace(
        &self,
        mut group: Group,
        source: SourceEncryption,
        layout: Arc<Layout>,
    ) -> Result<(Change, Left), MaintenanceError> {
        let files = self.reader.files_in(self.table.clone());
        let scratch = self.scratch.clone();
        let old = std::mem::take(&mut group.files);
        let run = move |cancel: &Cancel| {
            let rewrite = Rewrite { files: files.until(cancel), layout, scratch };
            Ok(Priority::Background.sync_scope(|| rewrite.run(old)))
        };
        let outcome = self.reader.run_blocking(STEP_DEADLINE, run).await??;
        group.files = outcome.rewritten;
        let mut added = Vec::new();
        if let Some((local, stats)) = outcome.new {
            let size = local.size();
            let path = sibling_path(&group, &data_file_name(format!("part-00000-{}", new_id())));
            let content = Content::of_local(local);
            let files = [(content, self.table.resolve(&path)?)];
            self.store.upload(&self.table.bucket, &files, &source, &|_| ()).await?;
            added.push(AddFile { path, size, partition_values: group.partition.clone(), stats });
        }
        let change = Change { partition: group.partition, removed: group.files, added };
        Ok((change, outcome.left))
    }
}

impl Compacted {
    /// Fails if the table has a damaged file, although its other files are compacted.
    pub fn check(&self) -> Result<(), MaintenanceError> {
        let Some(SkippedFile { path, reason }) = self.damaged.first() else {
            return Ok(());
        };
        let what = match self.damaged.len() - 1 {
            0 => reason.clone(),
            n => format!("{reason} (and {n} more files are damaged)"),
        };
        Err(MaintenanceError::File { path: path.clone(), what })
    }

    fn add(&mut self, done: &Committed) {
        self.version = done.version.or(self.version);
        for Change { removed, added, .. } in &done.applied {
            self.n_removed += removed.len() as u64;
            self.removed_bytes += removed.iter().map(|file| file.size).sum::<u64>();
            self.n_repaired += removed.iter().filter(|file| file.needs_repair).count() as u64;
            self.n_added += added.len() as u64;
            self.added_bytes += added.iter().map(|file| file.size).sum::<u64>();
        }
        for change in &done.conflicting {
            self.n_left += change.removed.len() as u64;
        }
    }
}

/// As many groups as go into one entry, and one at least.
fn part_of(groups: &mut impl Iterator<Item = Group>) -> Vec<Group> {
    let mut n_files = 0;
    let mut bytes = 0;
    let mut part = Vec::new();
    while n_files < FILES_OF_ENTRY && bytes < BYTES_OF_ENTRY {
        let Some(group) = groups.next() else {
            break;
        };
        n_files += group.files.len();
        bytes += group.bytes();
        part.push(group);
    }
    part
}

/// The path of a new file in the folder where others of its partition are.
fn sibling_path(group: &Group, name: &str) -> String {
    let first = group.files.first().map(|file| file.path.as_str());
    let folder = first.and_then(|path| path.rsplit_once('/'));
    match folder {
        // Absolute ones lead into the table too, but new ones needn't be so.
        Some((folder, _)) if !folder.contains("://") => format!("{folder}/{name}"),
        _ => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(path: &str, size: u64) -> Group {
        let file = OldFile { path: path.to_owned(), size, ..OldFile::default() };
        Group { partition: Partition::new(), files: vec![file] }
    }

    #[test]
    fn new_files_lie_beside_old_ones() {
        let check = |path: &str, expected: &str| {
            assert_eq!(sibling_path(&group(path, 0), "new"), expected, "{path}");
        };
        check("a", "new");
        check("p=a%20b/q=10%3A00/a", "p=a%20b/q=10%3A00/new");
        check("p=10:00/a", "p=10:00/new");
        check("s3://lake/t/p=1/a", "new");
    }

    #[test]
    fn an_entry_has_one_group_at_least() {
        let groups = [BYTES_OF_ENTRY + 1, 1, BYTES_OF_ENTRY - 1, 1];
        let mut groups = groups.into_iter().map(|size| group("a", size));
        let mut next = || part_of(&mut groups).len();
        assert_eq!([next(), next(), next(), next()], [1, 2, 1, 0]);
    }
}
