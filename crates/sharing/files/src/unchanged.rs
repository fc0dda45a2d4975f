//! Finds the files of a commit that it removed and added with the same shared rows, because it changed only withheld ones.
//! Listing them would stop a stream.
//!
//! The result depends on the commit alone: clients count files within a version, and ask for it in different ranges.

use crate::checks::Digest;
use crate::context::Context;
use crate::erased::{ErasedFiles, Standing};
use crate::job::Job;
use crate::located::Located;
use crate::output;
use crate::plan::Plan;
use crate::selection::Selection;
use crate::source_file::SourceFile;
use crate::tasks::Operation;
use arrow::row::{RowConverter, SortField};
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::REWRITE_DEADLINE;
use lakeport_table_read::worker::Host;
use lakeport_table_read::{Changed, Commits, Error, FileAction, FileRow, StoreError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::OnceCell;
use uuid::Uuid;

/// A commit whose files take more memory than this, some ten thousand of them, is listed whole.
const COMMIT_BYTES_MAX: usize = 8 << 20;

const BYTES_MAX: usize = 64 << 20;

/// Bytes of a file apart from its path and inline vectors.
const FILE_BYTES: usize = 600;

/// The file that a view reads for an action, if any, and whether all its rows pass the filters.
type Candidate<'a> =
    dyn Fn(u64, FileAction, &FileRow<'_>) -> Result<Option<(SourceFile, bool)>, Error> + Sync + 'a;

#[derive(Default)]
struct Commit {
    /// The files, each with whether it was added. Sorted by path.
    files: Vec<(SourceFile, bool)>,
    bytes: usize,
    has_withheld_rows: bool,
    /// Whether each file is left out.
    is_unchanged: OnceCell<Vec<bool>>,
}

/// The commits that both remove and add files.
#[derive(Default)]
pub(crate) struct Unchanged(BTreeMap<u64, Commit>);

impl Unchanged {
    pub(crate) async fn survey(
        context: &Context,
        commits: &Arc<Commits>,
        client: Uuid,
        candidate: &Candidate<'_>,
    ) -> Result<Self, Error> {
        let mut all = Self::default();
        let start = commits.first.version;
        let mut end = start;
        let mut commit = Commit::default();
        let mut bytes = 0;
        let mut changes = context.reader.changes_for(commits, client).await?;
        while let Some(change) = changes.next().await.transpose()? {
            if change.version != end {
                bytes += all.keep(end, std::mem::take(&mut commit));
                end = change.version;
            }
            if bytes > BYTES_MAX {
                return Err(Error::TooManyVersions { start, end });
            }
            if let Changed::Files(action @ (FileAction::Add | FileAction::Remove), batch) =
                change.what
            {
                for row in batch.rows() {
                    if let Some((file, all_pass)) = candidate(end, action, &row)? {
                        commit.has_withheld_rows |= !all_pass;
                        commit.add(file, action == FileAction::Add);
                    }
                }
            }
        }
        all.keep(end, commit);
        Ok(all)
    }

    /// Returns the bytes that it takes.
    fn keep(&mut self, version: u64, mut commit: Commit) -> usize {
        let has = |side| commit.files.iter().any(|(_, is_added)| *is_added == side);
        if !(commit.has_withheld_rows && has(true) && has(false)) || commit.bytes > COMMIT_BYTES_MAX
        {
            return 0;
        }
        commit.files.sort_by(|a, b| (&a.0.path, a.1).cmp(&(&b.0.path, b.1)));
        self.0.entry(version).or_insert(commit).bytes
    }

    /// Whether the files of a commit are compared, so that each depends on the others.
    pub(crate) fn compares(&self, version: u64) -> bool {
        self.0.contains_key(&version)
    }

    /// Whether a file is left out. The first call for a commit reads its files.
    pub(crate) async fn contains(
        &self,
        context: &Arc<Context>,
        plan: &Arc<Plan>,
        erased: &ErasedFiles,
        version: u64,
        action: Option<FileAction>,
        file: &SourceFile,
    ) -> Result<bool, Error> {
        let Some(commit) = self.0.get(&version) else {
            return Ok(false);
        };
        let compare = || Box::pin(commit.compare(context, plan, erased, version));
        let is_unchanged = commit.is_unchanged.get_or_try_init(compare).await?;
        let first = commit.files.partition_point(|(own, _)| own.path < file.path);
        let is_it = |(own, is_added): &(SourceFile, bool)| {
            own == file && *is_added == (action == Some(FileAction::Add))
        };
        Ok(commit.files[first..].iter().position(is_it).is_some_and(|at| is_unchanged[first + at]))
    }
}

impl Commit {
    fn add(&mut self, file: SourceFile, is_added: bool) {
        let vectors = file.deleted.iter().chain(&file.only);
        self.bytes +=
            FILE_BYTES + file.path.len() + vectors.map(|v| v.path_or_inline.len()).sum::<usize>();
        if self.bytes <= COMMIT_BYTES_MAX {
            self.files.push((file, is_added));
        }
    }

    async fn compare(
        &self,
        context: &Arc<Context>,
        plan: &Arc<Plan>,
        erased: &ErasedFiles,
        version: u64,
    ) -> Result<Vec<bool>, Error> {
        let mut digests = Vec::new();
        for (file, is_added) in &self.files {
            let action = if *is_added { FileAction::Add } else { FileAction::Remove };
            let digest = match erased.standing(context, plan, version, Some(action), file).await? {
                Standing::WithoutRows => Ok(0),
                Standing::Substitute(rows) => Box::pin(digest(context, plan, &rows)).await,
                Standing::Stored | Standing::Lost => Box::pin(digest(context, plan, file)).await,
            };
            match digest {
                Ok(digest) => digests.push((digest, *is_added)),
                // After a vacuum nothing shows what the commit did.
                Err(Error::Store(StoreError::NotFound { .. })) => {
                    return Ok(vec![false; self.files.len()]);
                }
                Err(error) => return Err(error),
            }
        }
        // Equal entries could not be told apart in the listing.
        if self.files.windows(2).any(|pair| pair[0] == pair[1]) {
            Ok(vec![false; self.files.len()])
        } else {
            Ok(cancel(&digests))
        }
    }
}

/// Marks all files as unchanged if both sides have the same rows, and otherwise equal pairs.
fn cancel(files: &[(Digest, bool)]) -> Vec<bool> {
    let sum = |side| {
        files.iter().filter(|file| file.1 == side).fold(0, |sum, file| file.0.wrapping_add(sum))
    };
    let mut is_unchanged = vec![sum(true) == sum(false); files.len()];
    let mut unpaired: HashMap<(Digest, bool), Vec<usize>> = HashMap::new();
    for (at, (digest, is_added)) in files.iter().copied().enumerate() {
        match unpaired.get_mut(&(digest, !is_added)).and_then(Vec::pop) {
            Some(other) => (is_unchanged[at], is_unchanged[other]) = (true, true),
            None => unpaired.entry((digest, is_added)).or_default().push(at),
        }
    }
    is_unchanged
}

async fn digest(
    context: &Arc<Context>,
    plan: &Arc<Plan>,
    file: &SourceFile,
) -> Result<Digest, Error> {
    let resources = &context.resources;
    let job = Job::new(context, plan, file.clone()).await?;
    let partition: Vec<_> =
        plan.listed_partitions().map(|field| file.partition_value(field)).collect();
    let key = context.hash(&[b"rows", &serde_json::to_vec(&partition).map_err(internal)?]);
    let name = format!("{}{}", job.id, &key.to_hex()[..32]);
    let read = async {
        let _permit = resources.permits.rewrite().await;
        let work = job.on_file(DigestRows { key: key.into() });
        Box::pin(work.run(REWRITE_DEADLINE)).await.map(Digest::from_le_bytes)
    };
    resources.checks.digests.get_or_insert_async(&name, read).await
}

/// Computes the [`Digest`] of the rows of a copy.
#[derive(Serialize, Deserialize)]
pub(crate) struct DigestRows {
    /// Derived for one partition's rows. It names nothing and grants nothing.
    key: [u8; 32],
}

impl Operation for DigestRows {
    const NAME: &'static str = "row digest";
    type Output = [u8; 16];

    fn run(self, source: &Located<'_>, selection: &Selection, _: &Host) -> Result<[u8; 16], Error> {
        let mut sum: Digest = 0;
        output::read(source, selection, &mut |batch| {
            let fields = batch.columns().iter().map(|c| SortField::new(c.data_type().clone()));
            let rows = RowConverter::new(fields.collect())
                .and_then(|all| all.convert_columns(batch.columns()));
            for row in &rows.map_err(internal)? {
                let hash = blake3::keyed_hash(&self.key, row.data());
                sum = sum.wrapping_add(Digest::from_le_bytes(std::array::from_fn(|at| {
                    hash.as_bytes()[at]
                })));
            }
            Ok(())
        })?;
        Ok(sum.to_le_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::cancel;

    #[test]
    fn only_equal_rows_cancel() {
        assert_eq!(cancel(&[(2, false), (3, false), (5, true)]), [true; 3]);
        assert_eq!(cancel(&[(2, false), (3, true)]), [false; 2]);
        assert_eq!(cancel(&[(2, true), (2, false), (2, true)]), [true, true, false]);
    }
}
