//! Packs files into chunks. A method that returns `None` has run out of memory, and the index is given up.

use super::FileIndexes;
use super::chunk::{Chunk, FileIndex, Part, decoded_path, path_hash};
use crate::kernel::FileRow;
use crate::totals::Totals;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// A chunk is full at either limit. Decoding one and parsing its statistics takes about two milliseconds, which other
/// requests of the thread wait for.
const CHUNK_FILES: usize = 1_024;
const CHUNK_BYTES: usize = 256 * 1024;
/// Bytes of a chunk besides its files.
const CHUNK_OVERHEAD: usize = 128;

static NEXT_CHUNK: AtomicU64 = AtomicU64::new(0);

/// Builds the indexes of one table, one after the other.
pub(crate) struct Builder<'a> {
    indexes: &'a FileIndexes,
    parts: Vec<Part>,
    /// Of all parts so far, also those of finished indexes.
    bytes: u64,
    next: Pending,
}

/// The files of the next chunk.
#[derive(Default)]
struct Pending {
    records: Vec<u8>,
    hashes: Vec<u32>,
    totals: Totals,
    has_vectors: bool,
}

impl<'a> Builder<'a> {
    pub(crate) fn new(indexes: &'a FileIndexes) -> Self {
        Self { indexes, parts: Vec::new(), bytes: 0, next: Pending::default() }
    }

    /// Whether the table would not fit even into an empty cache.
    pub(crate) fn is_too_large(&self) -> bool {
        self.bytes > self.indexes.table_bytes_max
    }

    pub(crate) fn push(&mut self, row: &FileRow<'_>) -> Option<()> {
        let next = &mut self.next;
        let header = next.records.len();
        let start = header + size_of::<usize>();
        next.records.resize(start, 0);
        row.write_record(&mut next.records);
        let len = next.records.len() - start;
        next.records[header..start].copy_from_slice(&len.to_le_bytes());
        next.hashes.push(path_hash(&decoded_path(row)));
        next.totals.add_file(row);
        next.has_vectors |= row.deletion_vector().is_some();
        if next.hashes.len() >= CHUNK_FILES || next.records.len() >= CHUNK_BYTES {
            self.close_chunk()
        } else {
            Some(())
        }
    }

    /// Adds a part of an earlier index. It is repacked if most of it was removed, or if it fits into the open chunk.
    pub(super) fn push_part(&mut self, part: Part) -> Option<()> {
        let chunk = &part.chunk;
        let next = &self.next;
        let is_sparse = 2 * part.totals.n_files < chunk.n_files() as u64;
        let fits = !next.hashes.is_empty()
            && next.hashes.len() + chunk.n_files() <= CHUNK_FILES
            && next.records.len() + chunk.plain_len <= CHUNK_BYTES;
        if is_sparse || fits {
            let live = chunk.decode(|file| part.is_live(file)).ok()?;
            return live.rows().try_for_each(|row| self.push(&row));
        }
        self.close_chunk()?;
        self.append(part)
    }

    fn append(&mut self, part: Part) -> Option<()> {
        self.bytes += part.memory();
        self.parts.push(part);
        (!self.is_too_large()).then_some(())
    }

    fn close_chunk(&mut self) -> Option<()> {
        if self.next.hashes.is_empty() {
            return Some(());
        }
        let mut files = std::mem::take(&mut self.next);
        let compressed: Box<[u8]> = zstd::bulk::compress(&files.records, 1).ok()?[..].into();
        files.hashes.sort_unstable();
        let bytes = compressed.len() + size_of_val(&files.hashes[..]) + CHUNK_OVERHEAD;
        let kib = u32::try_from(bytes.div_ceil(1024)).ok()?;
        let memory = Arc::clone(&self.indexes.memory_kib).try_acquire_many_owned(kib);
        self.append(Part {
            chunk: Arc::new(Chunk {
                id: NEXT_CHUNK.fetch_add(1, Relaxed),
                plain_len: files.records.len(),
                hashes: files.hashes.into(),
                has_unique_names: OnceLock::new(),
                memory: memory.ok()?,
                compressed,
            }),
            removed: None,
            totals: files.totals,
            has_vectors: files.has_vectors,
        })
    }

    /// The index of everything pushed since the last call.
    pub(crate) fn finish(&mut self, checkpoint: Option<u64>) -> Option<FileIndex> {
        self.close_chunk()?;
        let parts = std::mem::take(&mut self.parts);
        Some(FileIndex { parts, checkpoint })
    }
}
