//! The listing of a Delta log.

use crate::mirror::folder::{Listing, Side};
use crate::mirror::rounds::waiting;
use lakeport_client::ClientError;
use lakeport_table_read::{ObjectFacts, commit_path};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const LOG: &str = "_delta_log/";
pub(super) const SIDECARS: &str = "_delta_log/_sidecars/";
const VERSION_DIGITS: usize = 20;

/// The files of a log from some version on.
#[derive(Default)]
pub(super) struct Log {
    /// The version at which the listing begins.
    pub(super) start: u64,
    pub(super) commits: BTreeMap<u64, ObjectFacts>,
    /// The paths of the files of complete checkpoints.
    pub(super) checkpoints: BTreeMap<u64, Vec<String>>,
    pub(super) sidecars: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogFile {
    Commit(u64),
    Checkpoint { version: u64, n_parts: usize },
}

impl LogFile {
    /// Checksums and compacted commits are not recognised. They are optional, and may contradict the copy's commits.
    pub(super) fn of(path: &str) -> Option<Self> {
        let (digits, rest) = path.strip_prefix(LOG)?.split_once('.')?;
        let is_version =
            digits.len() == VERSION_DIGITS && digits.bytes().all(|b| b.is_ascii_digit());
        let version = digits.parse().ok().filter(|_| is_version)?;
        let n_parts = match rest.split('.').collect::<Vec<_>>()[..] {
            ["json"] => return Some(Self::Commit(version)),
            ["checkpoint", "parquet"] => 1,
            ["checkpoint", id, "json" | "parquet"] if uuid::Uuid::try_parse(id).is_ok() => 1,
            ["checkpoint", _, n_parts, "parquet"] => n_parts.parse().ok()?,
            _ => return None,
        };
        Some(Self::Checkpoint { version, n_parts })
    }
}

impl Log {
    pub(super) async fn list(side: &Side, start: u64) -> Result<Self, ClientError> {
        Ok(Self::of(start, side.list(LOG, &format!("{LOG}{start:020}")).await?))
    }

    fn of(start: u64, listing: Listing) -> Self {
        let mut log = Self { start, ..Self::default() };
        let mut parts: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for (path, facts) in listing {
            match LogFile::of(&path) {
                Some(LogFile::Commit(version)) => drop(log.commits.insert(version, facts)),
                // Readers ignore an empty part.
                Some(LogFile::Checkpoint { version, n_parts }) if facts.size > 0 => {
                    parts.entry((version, n_parts)).or_default().push(path);
                }
                None if path.starts_with(SIDECARS) => drop(log.sidecars.insert(path)),
                _ => {}
            }
        }
        for ((version, n_parts), paths) in parts {
            if paths.len() >= n_parts {
                log.checkpoints.entry(version).or_default().extend(paths);
            }
        }
        log
    }

    pub(super) fn latest(&self) -> Option<u64> {
        self.commits.keys().next_back().copied()
    }

    pub(super) fn has(&self, version: u64) -> bool {
        self.commits.contains_key(&version)
    }

    pub(super) fn identity(&self, version: u64) -> Option<u64> {
        self.commits.get(&version).map(|commit| commit.identity)
    }

    pub(super) fn can_be_opened(&self) -> bool {
        self.has(0) || !self.checkpoints.is_empty()
    }

    /// The consecutive versions that have commits, from `first` on.
    pub(super) fn run_from(&self, first: u64) -> impl Iterator<Item = u64> {
        (first..).take_while(|version| self.has(*version))
    }

    /// Whether commits have come or gone, among the versions that both listings cover.
    pub(super) fn has_changed_since(&self, earlier: &Self) -> bool {
        let common = self.start.max(earlier.start)..;
        !self.commits.range(common.clone()).eq(earlier.commits.range(common))
    }
}

pub(super) fn late_commit(version: u64) -> ClientError {
    waiting(&format!("the source lacks {}, and has no checkpoint after it", commit_path(version)))
}

pub(super) fn is_late(error: &ClientError) -> bool {
    error.code() == waiting("").code()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::TimestampMs;

    #[test]
    fn only_complete_checkpoints_count() {
        let names = [
            (1, "json"),
            (1, "crc"),
            (1, "00000000000000000002.compacted.json"),
            (2, "checkpoint.0000000001.0000000002.parquet"),
            (3, "checkpoint.0000000001.0000000002.parquet"),
            (3, "checkpoint.0000000002.0000000002.parquet"),
            (4, "checkpoint.80a083e8-7026-4e79-81be-64bd76c43a11.json"),
            (5, "checkpoint.old.parquet"),
            (6, "json.tmp"),
        ];
        let facts =
            ObjectFacts { key: String::new(), size: 1, modified: TimestampMs(0), identity: 0 };
        let listing =
            names.map(|(version, rest)| (format!("{LOG}{version:020}.{rest}"), facts.clone()));
        let log = Log::of(0, listing.into());
        assert_eq!(Vec::from_iter(log.commits.into_keys()), [1]);
        assert_eq!(Vec::from_iter(log.checkpoints.into_keys()), [3, 4]);
    }
}
