//! Marks in the write-ahead log that say how far the log was known to be flushed.
//!
//! RocksDB's point-in-time recovery stops at the first record that does not fit, and can't tell a
//! tail torn by a power cut from damage to records that were acknowledged. So each batch carries,
//! as log data that reaches no table, the highest sequence number known to be flushed before it
//! was written. Before an open the log files are searched for marks, byte by byte and so also
//! behind damage; an open that recovers less than the highest mark is refused.
//!
//! Marks are authenticated with a key of the store, because values hold users' bytes. A mark cut
//! by one of the log's 32 KiB block boundaries isn't found; its neighbours are.
//!
//! | offset | size | field |
//! | ---: | ---: | --- |
//! | 0 | 16 | the magic below |
//! | 16 | 8 | sequence number, little endian |
//! | 24 | 16 | first half of the keyed BLAKE3 of bytes 0..24 |

use memchr::memmem::Finder;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(crate) const MARK_LEN: usize = 40;

const MAGIC: [u8; 16] = *b"\xf7LPkv\xc1wal\x9emark\x01\x82";
const KEY_CONTEXT: &str = "lakeport kv 2026 log mark v1";
const PIECE_BYTES: usize = 1024 * 1024;

/// Key of one store's marks.
#[derive(Clone)]
pub(crate) struct MarkKey([u8; 32]);

impl MarkKey {
    pub(crate) fn derive(secret: &[u8; 32], number: u64) -> Self {
        let material = [&secret[..], &number.to_le_bytes()].concat();
        Self(blake3::derive_key(KEY_CONTEXT, &material))
    }

    pub(crate) fn mark(&self, flushed_through: u64) -> [u8; MARK_LEN] {
        let mut mark = [0; MARK_LEN];
        mark[..16].copy_from_slice(&MAGIC);
        mark[16..24].copy_from_slice(&flushed_through.to_le_bytes());
        let tag = self.tag(&mark[..24]);
        mark[24..].copy_from_slice(&tag);
        mark
    }

    fn read(&self, mark: &[u8]) -> Option<u64> {
        let sequence: [u8; 8] = mark.get(16..24)?.try_into().ok()?;
        // Not a secret comparison: who can read timing here can read the log.
        (mark.get(24..MARK_LEN)? == self.tag(&mark[..24])).then(|| u64::from_le_bytes(sequence))
    }

    fn tag(&self, bytes: &[u8]) -> [u8; 16] {
        let hash = blake3::keyed_hash(&self.0, bytes);
        hash.as_bytes()[..16].try_into().expect("half of 32 bytes")
    }
}

/// Returns the highest mark in the log files of a database's directory.
pub(crate) fn highest_mark(database: &Path, key: &MarkKey) -> io::Result<Option<u64>> {
    let mut highest = None;
    for entry in std::fs::read_dir(database)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ext| ext == "log") {
            highest = highest.max(highest_mark_in(File::open(path)?, key)?);
        }
    }
    Ok(highest)
}

fn highest_mark_in(mut log: impl Read, key: &MarkKey) -> io::Result<Option<u64>> {
    let finder = Finder::new(&MAGIC);
    let mut buffer = vec![0; PIECE_BYTES + MARK_LEN];
    let mut filled = 0;
    let mut highest = None;
    loop {
        let n = log.read(&mut buffer[filled..])?;
        if n == 0 {
            return Ok(highest);
        }
        filled += n;
        for at in finder.find_iter(&buffer[..filled]) {
            highest = highest.max(key.read(&buffer[at..filled]));
        }
        // A mark that reaches over the end of this piece is found with the next one.
        let kept = filled.min(MARK_LEN - 1);
        buffer.copy_within(filled - kept..filled, 0);
        filled = kept;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A reader that gives what it likes, as `read` may.
    struct Dribble<'a>(&'a [u8], usize);

    impl Read for Dribble<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            let n = self.1.min(out.len()).min(self.0.len());
            out[..n].copy_from_slice(&self.0[..n]);
            self.0 = &self.0[n..];
            Ok(n)
        }
    }

    proptest! {
        #[test]
        fn finds_the_highest_wherever_it_lies(
            gaps in proptest::collection::vec((0usize..200, 0u64..1000), 0..8),
            step in 1usize..64,
        ) {
            let key = MarkKey::derive(&[7; 32], 1);
            let other = MarkKey::derive(&[7; 32], 2);
            let mut log = Vec::new();
            for (gap, sequence) in &gaps {
                log.extend(vec![0xf7; *gap]);
                log.extend(key.mark(*sequence));
                log.extend(other.mark(5000));
            }
            let found = highest_mark_in(Dribble(&log, step), &key).unwrap();
            prop_assert_eq!(found, gaps.iter().map(|g| g.1).max());
        }

        #[test]
        fn a_changed_mark_is_none(at in 0usize..MARK_LEN, bit in 0u8..8) {
            let key = MarkKey::derive(&[7; 32], 1);
            let mut mark = key.mark(77);
            mark[at] ^= 1 << bit;
            prop_assert_eq!(highest_mark_in(&mark[..], &key).unwrap(), None);
        }
    }
}
