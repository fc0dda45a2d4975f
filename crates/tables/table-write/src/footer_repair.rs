//! Finds the data files whose footers older Parquet readers reject, so that compaction replaces them.
//!
//! Releases up to 0.3.0 wrote a new column order for floats, and column indexes that readers of 2024 can't decode. Only a
//! file with a name that they generated can be affected, and [`data_file_name`] gives later files other names. A candidate
//! whose footer is sound is noted in a record in the table's location, so it is read once.

use lakeport_table_read::low_level::{Files, decode_footer, has_new_column_order};
use lakeport_table_read::worker::{Host, Task};
use lakeport_table_read::{Error, Payload, StoreError, TableRef, TableStore, WriteMode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use uuid::Uuid;
use uuid::fmt::Hyphenated;

/// The leading dot hides the record from engines and from their clean-up jobs.
const RECORD: &str = ".lakeport-footers.json";
/// Files that a record holds, with up to 21 bytes each. The footers of further files are read in every run.
const SOUND_MAX: usize = 500_000;
const RECORD_BYTES_MAX: u64 = 16 << 20;
/// Footers that one check reads: each costs a request to the store.
const FOOTERS_MAX: usize = 10_000;
/// Each of them takes a worker.
const FOOTERS_AT_ONCE: usize = 4;
/// No footer that Lakeport wrote is larger.
const FOOTER_BYTES_MAX: u64 = 32 << 20;
/// The `created_by` of the data files of all affected releases.
const AFFECTED_WRITER: &str = "parquet-rs version 60.1.0";

/// Returns the name of a new data file. Its ending tells maintenance that the footer needs no check.
pub fn data_file_name(stem: impl std::fmt::Display) -> String {
    format!("{stem}-v2.parquet")
}

/// The stored record (docs/internals/formats/maintenance.md).
#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    /// The [`fingerprint`] of each candidate that needs no repair.
    sound: BTreeSet<u64>,
}

/// One search of a table for files that need repair.
#[derive(Debug, Default)]
pub struct FooterCheck(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    record: Record,
    is_changed: bool,
    n_candidates: usize,
}

/// A file whose footer is to be read, and the task that reads it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub(crate) key: String,
    pub(crate) size: u64,
}

impl Task for Candidate {
    const NAME: &'static str = "footer check";
    /// Whether the file needs repair; `None` if it is missing or damaged.
    type Output = Option<bool>;

    fn run(self, host: &Host) -> Result<Option<bool>, Error> {
        let files = host.files();
        let footer = match files.wait(files.footer(&self.key, self.size, FOOTER_BYTES_MAX)) {
            Err(StoreError::NotFound { .. } | StoreError::Damaged { .. }) => None,
            read => read?,
        };
        Ok(footer.and_then(|(bytes, _)| decode_footer(&bytes).ok()).map(|footer| {
            let is_ours = footer.file_metadata().created_by() == Some(AFFECTED_WRITER);
            let mut chunks = footer.row_groups().iter().flat_map(|group| group.columns());
            let has_column_index = chunks.any(|chunk| chunk.column_index_offset().is_some());
            is_ours && (has_column_index || has_new_column_order(&footer))
        }))
    }
}

impl FooterCheck {
    /// Begins with the table's record. Without a valid one, all candidates are read.
    pub async fn load(store: &dyn TableStore, table: &TableRef) -> Result<Self, StoreError> {
        let key = table.key(RECORD);
        let record = match store.read_all(&table.bucket, &key, RECORD_BYTES_MAX).await {
            Err(StoreError::NotFound { .. } | StoreError::TooLarge { .. }) => Record::default(),
            read => serde_json::from_slice(&read?).unwrap_or_default(),
        };
        Ok(Self(Mutex::new(State { record, ..State::default() })))
    }

    /// Stores the record if it has grown. A failure only makes the next run read the same footers.
    pub async fn save(&self, store: &dyn TableStore, table: &TableRef) {
        let json = {
            let state = self.state();
            if !state.is_changed {
                return;
            }
            serde_json::to_vec(&state.record).expect("numbers")
        };
        let key = table.key(RECORD);
        let written = store.write(&table.bucket, &key, Payload::from(json), WriteMode::Bookkeeping);
        if let Err(error) = written.await {
            tracing::warn!(%error, %table, "failed to record which footers were checked");
        }
    }

    /// Whether the table has candidates that are left for the next check.
    pub(crate) fn has_more(&self) -> bool {
        self.state().n_candidates > FOOTERS_MAX
    }

    /// Returns whether this check is to read the footer of a data file.
    pub(crate) fn admit(&self, path: &str) -> bool {
        if !has_old_name(path) {
            return false;
        }
        let mut state = self.state();
        if state.record.sound.contains(&fingerprint(path)) {
            return false;
        }
        state.n_candidates += 1;
        state.n_candidates <= FOOTERS_MAX
    }

    /// Has workers read the footers of candidates, and returns for each whether it needs repair. Blocks.
    pub(crate) fn read(&self, files: &Files, candidates: &[Candidate]) -> Result<Vec<bool>, Error> {
        let check = |part: &[Candidate]| -> Result<Vec<bool>, Error> {
            part.iter().map(|file| self.needs_repair(files, file)).collect()
        };
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for part in candidates.chunks(candidates.len().div_ceil(FOOTERS_AT_ONCE).max(1)) {
                let builder = thread::Builder::new().name("tables-footers".to_owned());
                let spawned = builder.spawn_scoped(scope, move || check(part));
                threads.push(spawned.map_err(|_| Error::Busy)?);
            }
            let mut verdicts = Vec::with_capacity(candidates.len());
            for thread in threads {
                verdicts.extend(thread.join().unwrap_or_else(|panic| resume_unwind(panic))?);
            }
            Ok(verdicts)
        })
    }

    /// A missing or damaged file is neither repaired nor noted as sound.
    fn needs_repair(&self, files: &Files, file: &Candidate) -> Result<bool, Error> {
        match files.run(file) {
            Ok(Some(false)) => {}
            Ok(Some(true)) => return Ok(true),
            Ok(None) | Err(Error::Undecodable { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
        let mut state = self.state();
        if state.record.sound.len() < SOUND_MAX {
            state.is_changed |= state.record.sound.insert(fingerprint(&file.key));
        }
        Ok(false)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Identifies a candidate by its name, which has a random UUID.
fn fingerprint(path: &str) -> u64 {
    let hash = blake3::hash(file_name(path).as_bytes());
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// Whether a path ends like `part-NUMBER-UUID.parquet`, `UUID.parquet`, `UUID-NUMBER.parquet` or `UUID-HEX-NUMBER.parquet`.
fn has_old_name(path: &str) -> bool {
    let Some(stem) = file_name(path).strip_suffix(".parquet") else {
        return false;
    };
    // An Iceberg table with hashed paths and no partition folders has eight binary digits before the name.
    let is_hashed = |(hash, rest): &(&str, &str)| {
        hash.bytes().all(|digit| matches!(digit, b'0' | b'1')) && starts_with_uuid(rest)
    };
    let stem = match stem.strip_prefix("part-") {
        Some(rest) => rest.trim_start_matches(|c: char| c.is_ascii_digit()).trim_start_matches('-'),
        None => stem.split_once('-').filter(is_hashed).map_or(stem, |(_, rest)| rest),
    };
    let is_number = |part: &str| part.len() >= 5 && part.bytes().all(|c| c.is_ascii_hexdigit());
    starts_with_uuid(stem)
        && stem[Hyphenated::LENGTH..].split('-').skip(1).all(is_number)
        && matches!(stem.as_bytes().get(Hyphenated::LENGTH), None | Some(b'-'))
}

fn starts_with_uuid(text: &str) -> bool {
    text.get(..Hyphenated::LENGTH).is_some_and(|id| Uuid::try_parse(id).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "01100110-7a4d-4e59-9b60-0c5d1e2f3a4b";

    #[test]
    fn only_the_names_of_earlier_releases_are_candidates() {
        for stem in [
            format!("part-00012-{ID}"),
            ID.to_owned(),
            format!("{ID}-00000"),
            format!("{ID}-0123456789abcdef-00001"),
            format!("10110100-{ID}-0123456789abcdef-00001"),
        ] {
            assert!(has_old_name(&format!("s3://lake/t/day=1/{stem}.parquet")), "{stem}");
            assert!(!has_old_name(&data_file_name(&stem)), "{stem}");
        }
        for stem in [
            format!("part-00000-{ID}-c000.snappy"),
            format!("part-00000-{ID}-c000"),
            format!("part-00000-{ID}.c000.zstd"),
            format!("00000-0-{ID}-00001"),
            format!("{ID}/größe"),
        ] {
            assert!(!has_old_name(&format!("{stem}.parquet")), "{stem}");
        }
    }

    #[test]
    fn the_stored_record_is_read() {
        let stored = include_str!("../tests/golden/footers.json").trim_end();
        let record = Record { sound: [fingerprint(&format!("t/{ID}.parquet"))].into() };
        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
        let record = serde_json::from_str(stored).unwrap();
        let check = FooterCheck(Mutex::new(State { record, ..State::default() }));
        assert!(!check.admit(&format!("moved/{ID}.parquet")));
    }

    #[test]
    fn a_check_reads_a_limited_number_of_footers() {
        let check = FooterCheck::default();
        assert!((0..FOOTERS_MAX).all(|n| check.admit(&format!("{ID}-{n:05}.parquet"))));
        assert!(!check.has_more());
        assert!(!check.admit(&format!("{ID}.parquet")) && check.has_more());
    }
}
