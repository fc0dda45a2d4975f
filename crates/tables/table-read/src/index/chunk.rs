//! What an index consists of. Chunks never change, and the indexes of successive versions share them.

use crate::error::Error;
use crate::kernel::{FileBatch, FileRow};
use crate::overwritten::has_uuid_in_name;
use crate::totals::Totals;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, OnceLock};
use tokio::sync::OwnedSemaphorePermit;

/// The live files of a Delta snapshot, or of Iceberg manifests.
pub(crate) struct FileIndex {
    pub(super) parts: Vec<Part>,
    /// The Delta checkpoint that the scan started from. A scan from another one has another order.
    pub(crate) checkpoint: Option<u64>,
}

/// A chunk at one version.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) chunk: Arc<Chunk>,
    /// Which of its files commits have removed, if any.
    pub(super) removed: Option<Arc<[bool]>>,
    /// Of its live files.
    pub(super) totals: Totals,
    pub(super) has_vectors: bool,
}

/// Consecutive files of a scan.
pub(super) struct Chunk {
    /// Unique in the process.
    pub(super) id: u64,
    /// For each file a length and a record, compressed together.
    pub(super) compressed: Box<[u8]>,
    pub(super) plain_len: usize,
    /// One [`path_hash`] for each file, sorted.
    pub(super) hashes: Box<[u32]>,
    /// Whether each file has a UUID in its name, once that was asked.
    pub(super) has_unique_names: OnceLock<bool>,
    pub(super) memory: OwnedSemaphorePermit,
}

/// A checkpoint may encode a path differently than its commit did.
pub(super) fn decoded_path<'a>(row: &FileRow<'a>) -> Cow<'a, [u8]> {
    percent_decode_str(row.path()).into()
}

pub(super) fn path_hash(decoded: &[u8]) -> u32 {
    let mut hasher = DefaultHasher::new();
    hasher.write(decoded);
    (hasher.finish() >> u32::BITS) as u32
}

impl FileIndex {
    pub(super) fn memory(&self) -> u64 {
        self.parts.iter().map(Part::memory).sum::<u64>() + 128
    }

    pub(super) fn n_files(&self) -> u64 {
        self.parts.iter().map(|part| part.totals.n_files).sum()
    }

    /// Whether all files are known to have a UUID in their names. Each chunk is decoded for that once, for all versions. Blocks.
    pub(crate) fn has_unique_names(&self) -> bool {
        self.parts.iter().all(|part| part.chunk.has_unique_names())
    }

    /// The memory of indexes that may share chunks.
    pub(super) fn memory_of_all<'a>(indexes: impl Iterator<Item = &'a Self>) -> u64 {
        let mut chunks = HashSet::new();
        let mut bytes = 0;
        for index in indexes {
            let counted = index.parts.iter().filter(|part| !chunks.insert(part.chunk.id));
            bytes += index.memory() - counted.map(|part| part.chunk.memory()).sum::<u64>();
        }
        bytes
    }

    /// Hands the live files to `give`, chunk after chunk, until it returns `false`. Blocks.
    pub(crate) fn scan(&self, mut give: impl FnMut(FileBatch) -> bool) -> Result<(), Error> {
        for part in self.parts.iter().filter(|part| part.totals.n_files > 0) {
            if !give(part.chunk.decode(|file| part.is_live(file))?) {
                break;
            }
        }
        Ok(())
    }
}

impl Part {
    pub(super) fn memory(&self) -> u64 {
        let removed = self.removed.as_ref().map_or(0, |removed| removed.len());
        self.chunk.memory() + (removed + size_of::<Self>()) as u64
    }

    pub(super) fn is_live(&self, file: usize) -> bool {
        self.removed.as_ref().is_none_or(|removed| !removed[file])
    }
}

impl Chunk {
    fn memory(&self) -> u64 {
        self.memory.num_permits() as u64 * 1024
    }

    pub(super) fn n_files(&self) -> usize {
        self.hashes.len()
    }

    fn has_unique_names(&self) -> bool {
        let is_unique =
            |row: FileRow<'_>| has_uuid_in_name(&String::from_utf8_lossy(&decoded_path(&row)));
        let find = || self.decode(|_| true).is_ok_and(|files| files.rows().all(is_unique));
        *self.has_unique_names.get_or_init(find)
    }

    /// Whether it may have a file with one of these sorted hashes.
    pub(super) fn may_have(&self, hashes: &[u32]) -> bool {
        let (few, many) = if hashes.len() < self.hashes.len() {
            (hashes, &*self.hashes)
        } else {
            (&*self.hashes, hashes)
        };
        few.iter().any(|hash| many.binary_search(hash).is_ok())
    }

    /// The wanted files, which are named by their number in the chunk.
    pub(super) fn decode(&self, is_wanted: impl Fn(usize) -> bool) -> Result<FileBatch, Error> {
        let plain = zstd::bulk::decompress(&self.compressed, self.plain_len);
        let plain = plain.map_err(|error| Error::Internal {
            what: format!("the file index can't be read: {error}"),
        })?;
        let mut rest = &plain[..];
        let records = std::iter::from_fn(|| {
            let (len, tail) = rest.split_first_chunk()?;
            let (record, tail) = tail.split_at_checked(usize::from_le_bytes(*len))?;
            rest = tail;
            Some(record)
        });
        let wanted = records.enumerate().filter(|(file, _)| is_wanted(*file));
        FileBatch::of_records(wanted.map(|(_, record)| record))
    }
}
