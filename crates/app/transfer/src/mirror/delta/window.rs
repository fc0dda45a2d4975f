//! Reads the source's commits in parallel and in bounded memory.

use super::DeltaTable;
use super::actions::{Commit, RawCommit};
use super::log::Log;
use crate::engine::is_unavailable;
use crate::mirror::folder::Side;
use crate::mirror::rounds::waiting;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::ClientError;
use lakeport_table_read::commit_path;

/// The commits of the first window. Little is read in vain if one of them can't be copied.
const FIRST_COMMITS: usize = 16;
/// Windows double up to this length, at which waiting for their last request costs little.
const COMMITS_MAX: usize = 256;
/// A window ends once it has so many bytes. A table holds three windows at most.
const BYTES_MAX: u64 = 4 << 20;

/// Splits versions into the windows that are read at once.
pub(super) fn windows(log: &Log, versions: impl Iterator<Item = u64>) -> Vec<Vec<u64>> {
    let mut all = Vec::new();
    let mut window = Vec::new();
    let mut bytes = 0;
    let mut len = FIRST_COMMITS;
    for version in versions {
        window.push(version);
        bytes += log.commits.get(&version).map_or(0, |commit| commit.size);
        if window.len() == len || bytes >= BYTES_MAX {
            all.push(std::mem::take(&mut window));
            bytes = 0;
            len = (2 * len).min(COMMITS_MAX);
        }
    }
    all.extend((!window.is_empty()).then_some(window));
    all
}

/// Reads a commit. `None` if it is absent or archived.
async fn read_raw(side: &Side, version: u64) -> Result<Option<RawCommit>, ClientError> {
    match side.read(&commit_path(version)).await {
        Err(error) if is_unavailable(&error) => Ok(None),
        read => Ok(read?.map(|bytes| RawCommit { version, bytes })),
    }
}

/// Reads and parses a commit. `None` if it is absent or archived.
pub(super) async fn read_commit(side: &Side, version: u64) -> Result<Option<Commit>, ClientError> {
    read_raw(side, version).await?.map(RawCommit::parse).transpose()
}

impl DeltaTable<'_> {
    /// Reads the commits of a window, up to the first one that is absent or archived. They all belong to the listed log.
    pub(super) async fn read_window(
        &self,
        theirs: &Log,
        versions: &[u64],
    ) -> Result<Vec<RawCommit>, ClientError> {
        let source = &self.folder.source;
        let reads = stream::iter(versions).map(|version| Box::pin(read_raw(source, *version)));
        let found: Vec<_> = reads.buffered(self.parallel()).try_collect().await?;
        let commits: Vec<_> = found.into_iter().map_while(|commit| commit).collect();
        // A table that has replaced the listed one has another commit of this version, or none.
        if let Some(newest) = commits.iter().map(|commit| commit.version).max() {
            let path = commit_path(newest);
            let now = source.list(&path, "").await?;
            if now.get(&path).map(|commit| commit.identity) != theirs.identity(newest) {
                return Err(waiting("the source's log has changed while it was read"));
            }
        }
        Ok(commits)
    }
}
