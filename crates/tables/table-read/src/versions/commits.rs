//! Parses each commit of a Delta log once, for snapshots, file indexes, overwrite checks and responses.

use crate::cache::{Cached, Name, TableCache};
use crate::error::Error;
use crate::iceberg::{Digest, digest};
use crate::kernel::{
    Cancel, CommitFacts, KernelEngine, ParsedCommit, parse_commits, read_commit_files,
};
use crate::limits::SNAPSHOT_DEADLINE;
use crate::log_files::ListedCommit;
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use arrow::array::StructArray;
use std::sync::Arc;
use std::time::Duration;

/// The commits that one request parses may take this part of the cache. Of more, only the facts are kept.
const REQUEST_PART: u64 = 4;
/// The most that they may take, however large the cache is.
const REQUEST_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Reads the commits of one table, from the cache where it has them.
pub(crate) struct CommitReader {
    cache: Arc<TableCache>,
    pub(crate) engine: KernelEngine,
    /// Of the table's bucket and prefix.
    folder: Digest,
}

impl CommitReader {
    /// A standby replaces bytes without a new identity, which only the count of overwrites shows. Deletes don't matter,
    /// because a deleted commit is not listed.
    fn name(&self, commit: &ListedCommit) -> Name {
        let object = (commit.version, commit.identity, commit.modified, commit.size);
        Name::Commit(digest(&(self.folder, object, commit.revision.overwrites)))
    }

    fn cached(&self, commit: &ListedCommit) -> Option<Arc<ParsedCommit>> {
        match self.cache.get(&self.name(commit))? {
            Cached::Commit(parsed) => Some(parsed),
            _ => None,
        }
    }

    /// Returns a commit if its lines are cached.
    pub(crate) fn with_lines(&self, commit: &ListedCommit) -> Option<Arc<ParsedCommit>> {
        self.cached(commit).filter(|parsed| parsed.lines.is_some())
    }

    /// Does what [`read_commit_files`] does, with the same batches. Blocks.
    pub(crate) fn read_files(
        &self,
        commits: &[ListedCommit],
        cancel: &Cancel,
        mut take: impl FnMut(usize, &StructArray) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mut next = 0;
        let mut goes_on = true;
        while goes_on && next < commits.len() {
            if cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            if let Some(parsed) = self.with_lines(&commits[next]) {
                for lines in parsed.lines.iter().flatten() {
                    goes_on = goes_on && take(next, lines)?;
                }
                next += 1;
                continue;
            }
            let more = commits[next + 1..].iter().take_while(|one| self.with_lines(one).is_none());
            let missing = &commits[next..=next + more.count()];
            let versions: Vec<u64> = missing.iter().map(|commit| commit.version).collect();
            read_commit_files(&*self.engine, &versions, cancel, |at, lines| {
                goes_on = take(next + at, lines)?;
                Ok(goes_on)
            })?;
            next += missing.len();
        }
        Ok(())
    }
}

impl TableReader {
    pub(crate) fn commit_reader(&self, snapshot: &TableSnapshot) -> Result<CommitReader, Error> {
        Ok(CommitReader {
            cache: Arc::clone(&self.cache),
            engine: Arc::clone(&snapshot.log()?.engine),
            folder: digest(&(&snapshot.table.bucket, &snapshot.table.prefix)),
        })
    }

    /// The bytes that the lines of these commits may take in the cache. Zero if they are not expected to fit.
    fn room_for_lines(&self, commits: &[ListedCommit]) -> u64 {
        let room = (self.cache.capacity() / REQUEST_PART).min(REQUEST_BYTES_MAX);
        let sizes = commits.iter().map(|commit| commit.size + ParsedCommit::BATCH_BYTES);
        if sizes.sum::<u64>() <= room { room } else { 0 }
    }

    /// Caches the lines of these commits if they fit. It ignores errors: a commit whose facts are invalid may still have valid files.
    pub(crate) async fn cache_lines(&self, snapshot: &TableSnapshot, commits: &[ListedCommit]) {
        if self.room_for_lines(commits) > 0 {
            let _ = self.commit_facts(snapshot, commits, SNAPSHOT_DEADLINE).await;
        }
    }

    /// Returns the facts of commits of a snapshot's log, whose versions must rise. It parses and caches those that it has not seen.
    pub(crate) async fn commit_facts(
        &self,
        snapshot: &TableSnapshot,
        commits: &[ListedCommit],
        deadline: Duration,
    ) -> Result<Vec<CommitFacts>, Error> {
        let reader = self.commit_reader(snapshot)?;
        let mut facts = vec![CommitFacts::default(); commits.len()];
        let mut positions = Vec::new();
        for (at, commit) in commits.iter().enumerate() {
            match reader.cached(commit) {
                Some(parsed) => facts[at] = parsed.facts,
                None => positions.push(at),
            }
        }
        let missing: Vec<ListedCommit> = positions.iter().map(|at| commits[*at]).collect();
        let (Some(first), Some(last)) = (missing.first(), missing.last()) else {
            return Ok(facts);
        };
        let versions: Vec<u64> = missing.iter().map(|commit| commit.version).collect();
        let room = self.room_for_lines(&missing);
        let engine = Arc::clone(&reader.engine);
        let parse = move |cancel: &Cancel| parse_commits(&*engine, &versions, room, cancel);
        let parsed = self.pool.run(deadline, parse).await?;
        // The kernel reads by name, so only a second listing shows that it has read the listed objects.
        let again = self.log_of(&snapshot.table).between(first.version..=last.version).await?;
        for (at, parsed) in positions.into_iter().zip(parsed) {
            facts[at] = parsed.facts;
            if again.has(commits[at]) {
                self.cache.insert(reader.name(&commits[at]), Cached::Commit(Arc::new(parsed)));
            }
        }
        self.measure_cache();
        Ok(facts)
    }
}
