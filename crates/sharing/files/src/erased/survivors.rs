//! Finds the rows of erased files in live files, by their hashes.

use super::row_sums::{HashRows, ROW_BYTES};
use crate::job::Job;
use crate::source_file::SourceFile;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Cancel, REWRITE_DEADLINE};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The rows that are looked for at once, with 16 bytes each.
const ROWS_MAX: usize = 8 << 20;

/// The ranges of one substitute. Each cached copy of it repeats them.
const RANGES_MAX: usize = 4_096;

/// The rows of a live file that an erased file had too.
pub(super) struct Survivors {
    pub(super) file: SourceFile,
    pub(super) ranges: Vec<Range<u64>>,
}

/// The equal rows of one erased file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Wanted {
    hash: u64,
    file: u32,
    /// How many of them the live file that is being read has not had yet.
    n_left: u32,
}

/// The rows that one live file has of each erased file.
#[derive(Default)]
struct Matches {
    /// By the number of the erased file. A list that has grown beyond [`RANGES_MAX`] is incomplete.
    ranges: BTreeMap<u32, Vec<Range<u64>>>,
    /// The position of a [`Wanted`] for each match.
    taken: Vec<u32>,
}

/// The rows of some erased files. Its hashes are short, so whoever uses a match must compare the digests of both sides.
#[derive(Default)]
struct Index {
    rows: Vec<Wanted>,
    matches: Matches,
}

impl Index {
    fn sort(&mut self) {
        self.rows.sort_unstable();
        self.rows.dedup_by(|next, kept| {
            let is_equal = next.hash == kept.hash && next.file == kept.file;
            kept.n_left += u32::from(is_equal);
            is_equal
        });
    }

    fn look_up(&mut self, position: u64, hash: u64) {
        let first = self.rows.partition_point(|row| row.hash < hash);
        let equal = self.rows[first..].iter_mut().take_while(|row| row.hash == hash);
        for (at, row) in (first..).zip(equal).filter(|(_, row)| row.n_left > 0) {
            row.n_left -= 1;
            self.matches.taken.extend(u32::try_from(at));
            let ranges = self.matches.ranges.entry(row.file).or_default();
            if let Some(last) = ranges.last_mut().filter(|last| last.end == position) {
                last.end += 1;
            } else if ranges.len() <= RANGES_MAX {
                ranges.push(position..position + 1);
            }
        }
    }

    /// Ends one live file, and returns its rows by the number of the erased file that had them.
    fn take_matches(&mut self) -> BTreeMap<u32, Vec<Range<u64>>> {
        let Matches { mut ranges, taken } = std::mem::take(&mut self.matches);
        for at in taken {
            self.rows[at as usize].n_left += 1;
        }
        ranges.retain(|_, ranges| ranges.len() <= RANGES_MAX);
        ranges
    }
}

/// Collects the rows of erased files, and then looks for them in one live file after the other.
pub(super) struct Finder {
    key: [u8; 32],
    index: Arc<Mutex<Index>>,
}

impl Finder {
    pub(super) fn new(key: [u8; 32]) -> Self {
        Self { key, index: Arc::default() }
    }

    /// Whether it should get no further file, because that might not fit.
    pub(super) fn is_full(&self) -> bool {
        self.index.lock().rows.len() >= ROWS_MAX / 4
    }

    /// Passes the position and the hash of each of a job's rows to `each`.
    async fn read(
        &self,
        job: &Job,
        each: impl Fn(&mut Index, u64, u64) + Send + 'static,
    ) -> Result<(), Error> {
        let work = job.on_file(HashRows { key: self.key });
        let index = Arc::clone(&self.index);
        let read = move |cancel: &Cancel| {
            let mut pending = Vec::new();
            work.serve(cancel, |piece| {
                pending.extend_from_slice(&piece.body);
                let (rows, rest) = pending.as_chunks::<ROW_BYTES>();
                let n_used = pending.len() - rest.len();
                let mut index = index.lock();
                for row in rows {
                    let half =
                        |from: usize| u64::from_le_bytes(std::array::from_fn(|at| row[from + at]));
                    each(&mut index, half(0), half(ROW_BYTES / 2));
                }
                pending.drain(..n_used);
                Ok(())
            })
        };
        let _permit = job.context.resources.permits.rewrite().await;
        job.context.reader.run_blocking(REWRITE_DEADLINE, read).await
    }

    /// Adds the rows of an erased file under a number, as far as there is room.
    pub(super) async fn add(&self, file: u32, job: &Job) -> Result<(), Error> {
        let add = move |index: &mut Index, _: u64, hash: u64| {
            if index.rows.len() < ROWS_MAX {
                index.rows.push(Wanted { hash, file, n_left: 1 });
            }
        };
        self.read(job, add).await
    }

    /// Ends the collection. It blocks for up to a second.
    pub(super) fn sorter(&self) -> impl FnOnce(&Cancel) -> Result<(), Error> + Send + use<> {
        let index = Arc::clone(&self.index);
        move |_: &Cancel| {
            index.lock().sort();
            Ok(())
        }
    }

    /// Returns the rows of a live file by the number of the erased file that had them.
    pub(super) async fn find_in(&self, job: &Job) -> Result<BTreeMap<u32, Vec<Range<u64>>>, Error> {
        let read = self.read(job, Index::look_up).await;
        let matches = self.index.lock().take_matches();
        read.map(|()| matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index_of(files: &[&[u64]]) -> Index {
        let mut index = Index::default();
        for (file, hashes) in (0..).zip(files) {
            index.rows.extend(hashes.iter().map(|&hash| Wanted { hash, file, n_left: 1 }));
        }
        index.sort();
        index
    }

    fn find(index: &mut Index, live: &[u64]) -> Vec<(u32, Vec<(u64, u64)>)> {
        (0..).zip(live).for_each(|(position, hash)| index.look_up(position, *hash));
        let bounds = |ranges: Vec<Range<u64>>| ranges.iter().map(|r| (r.start, r.end)).collect();
        index.take_matches().into_iter().map(|(file, ranges)| (file, bounds(ranges))).collect()
    }

    #[test]
    fn a_row_is_matched_as_often_as_its_erased_file_had_it() {
        let mut index = index_of(&[&[5, 5, 6, 9], &[5, 7]]);
        let expected = [(0, vec![(0, 2), (4, 5)]), (1, vec![(0, 1), (3, 4)])];
        assert_eq!(find(&mut index, &[5, 5, 5, 7, 6]), expected);
        assert_eq!(find(&mut index, &[5, 5, 5, 7, 6]), expected, "each live file starts anew");
    }

    #[test]
    fn rows_that_are_too_scattered_are_not_matched() {
        let erased: Vec<u64> = (0..=RANGES_MAX as u64).map(|n| 2 * n).collect();
        let live: Vec<u64> = (0..=2 * RANGES_MAX as u64).collect();
        let mut index = index_of(&[&erased]);
        assert_eq!(find(&mut index, &live), []);
        assert_eq!(find(&mut index, &live[1..])[0].1.len(), RANGES_MAX);
    }
}
