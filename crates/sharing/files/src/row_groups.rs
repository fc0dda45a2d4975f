//! Divides a patch into runs of row groups, each of which can be written again without the others.

use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::ops::Range;

/// The magic number in front of the first row group of a Parquet file.
const MAGIC_BYTES: usize = 4;

/// Smaller row groups are joined into a run, because writing a run begins with reading the source's footer.
const RUN_ROWS_MIN: u64 = 1 << 16;

/// Fewer rows make a run if they have so many bytes.
const RUN_BYTES_MIN: u64 = 1 << 20;

/// Consecutive row groups of a patch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowGroups {
    /// The positions of their rows, in the source and in the patch.
    pub(crate) rows: Range<u64>,
    /// Their place in the patch.
    pub(crate) bytes: Range<u64>,
    /// BLAKE3 of those bytes, in hexadecimal.
    pub(crate) hash: String,
}

/// Passes on a Parquet file without its magic number.
pub(crate) struct WithoutMagic<W> {
    sink: W,
    n_skipped: usize,
}

impl<W> WithoutMagic<W> {
    pub(crate) fn new(sink: W) -> Self {
        Self { sink, n_skipped: 0 }
    }
}

impl<W: Write> Write for WithoutMagic<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n_skipped = bytes.len().min(MAGIC_BYTES - self.n_skipped);
        self.n_skipped += n_skipped;
        if n_skipped > 0 { Ok(n_skipped) } else { self.sink.write(bytes) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

/// Passes on a patch, and records its runs.
pub(crate) struct Recorder<W> {
    sink: W,
    size: u64,
    /// The rows of the complete row groups, and of the whole patch.
    n_done: u64,
    n_rows: u64,
    hasher: WithoutMagic<blake3::Hasher>,
    pub(crate) runs: Vec<RowGroups>,
}

impl<W> Recorder<W> {
    pub(crate) fn new(sink: W, n_rows: u64) -> Self {
        let hasher = WithoutMagic::new(blake3::Hasher::new());
        Self { sink, size: 0, n_done: 0, n_rows, hasher, runs: Vec::new() }
    }

    /// Records that the bytes so far end with a row group of `n_rows` rows.
    pub(crate) fn end_row_group(&mut self, n_rows: usize) {
        self.n_done += n_rows as u64;
        let last = self.runs.last();
        let rows = last.map_or(0, |last| last.rows.end)..self.n_done;
        let bytes = last.map_or(MAGIC_BYTES as u64, |last| last.bytes.end)..self.size;
        if rows.end == self.n_rows
            || rows.end - rows.start >= RUN_ROWS_MIN
            || bytes.end - bytes.start >= RUN_BYTES_MIN
        {
            let hash = std::mem::take(&mut self.hasher.sink).finalize().to_hex().to_string();
            self.runs.push(RowGroups { rows, bytes, hash });
        }
    }
}

impl<W: Write> Write for Recorder<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.sink.write(bytes)?;
        self.hasher.write_all(&bytes[..len])?;
        self.size += len as u64;
        Ok(len)
    }

    /// Does not flush the sink: the patch's writer flushes after each row group, which would make small pieces.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_cover_the_row_groups_and_join_small_ones() {
        let groups = [(10, 3), (70_000, 5), (1, 1 << 20), (2, 7), (3, 9)];
        let mut file = Vec::new();
        let mut recorder = Recorder::new(&mut file, 70_016);
        recorder.write_all(b"PA").unwrap();
        recorder.write_all(b"R1").unwrap();
        for (fill, (n_rows, n_bytes)) in (0..).zip(groups) {
            recorder.write_all(&vec![fill; n_bytes]).unwrap();
            recorder.end_row_group(n_rows);
        }
        recorder.write_all(b"footer").unwrap();
        let runs = recorder.runs;
        let rows: Vec<_> = runs.iter().map(|run| run.rows.clone()).collect();
        assert_eq!(rows, [0..70_010, 70_010..70_011, 70_011..70_016]);
        let ranges = [4..12, 12..1_048_588, 1_048_588..1_048_604];
        for (run, range) in runs.iter().zip(ranges) {
            assert_eq!(run.bytes, range.start as u64..range.end as u64);
            assert_eq!(run.hash, blake3::hash(&file[range]).to_hex().as_str());
        }
    }
}
