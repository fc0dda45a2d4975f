//! Reads the files of a snapshot from its indexes.

use super::FileIndexes;
use super::chunk::{Chunk, FileIndex, Part};
use crate::error::Error;
use crate::iceberg::{Digest, digest};
use crate::kernel::FileBatch;
use crate::predicate::{ColumnBounds, Pruning};
use std::sync::Arc;

/// Identifies the files of a batch within this process. The versions of a table share most of their batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BatchId {
    chunk: u64,
    removed: Option<[u8; 32]>,
}

/// The files that have not been read yet. It holds no thread.
pub(crate) struct IndexCursor {
    cache: Arc<FileIndexes>,
    indexes: std::vec::IntoIter<Arc<FileIndex>>,
    /// The index that is being read, and its next part.
    current: Option<(Arc<FileIndex>, usize)>,
    /// The modification time of all files of an Iceberg snapshot.
    modified: Option<i64>,
    /// With the cache key of each of its columns.
    pruning: Option<(Pruning, Vec<Digest>)>,
    pub(crate) n_skipped: u64,
}

impl IndexCursor {
    pub(crate) fn new(
        cache: &Arc<FileIndexes>,
        indexes: Vec<Arc<FileIndex>>,
        modified: Option<i64>,
    ) -> Self {
        Self {
            cache: Arc::clone(cache),
            indexes: indexes.into_iter(),
            current: None,
            modified,
            pruning: None,
            n_skipped: 0,
        }
    }

    pub(crate) fn skip_unmatched(&mut self, pruning: &Pruning) {
        let keys: Vec<Digest> = pruning.columns().iter().map(digest).collect();
        self.pruning = (!keys.is_empty()).then(|| (pruning.clone(), keys));
    }

    pub(crate) async fn next(&mut self) -> Result<Option<FileBatch>, Error> {
        loop {
            // Nothing else in a long listing lets the thread's other requests run.
            tokio::task::yield_now().await;
            let Some(part) = self.next_possible_part() else {
                return Ok(None);
            };
            let mut wanted = self.candidates(&part.chunk)?;
            if let Some(removed) = &part.removed {
                for (is_wanted, is_removed) in wanted.iter_mut().zip(removed.iter()) {
                    *is_wanted &= !is_removed;
                }
            }
            let n_wanted = wanted.iter().filter(|is_wanted| **is_wanted).count();
            self.n_skipped += part.totals.n_files - n_wanted as u64;
            if n_wanted > 0 {
                let batch = part.chunk.decode(|file| wanted[file])?;
                return Ok(Some(batch.modified_at(self.modified)));
            }
        }
    }

    pub(crate) fn next_id(&mut self) -> Option<BatchId> {
        let part = self.peek().filter(|_| self.pruning.is_none())?;
        let hash = |removed: &Arc<[bool]>| {
            blake3::hash(&Vec::from_iter(removed.iter().copied().map(u8::from))).into()
        };
        Some(BatchId { chunk: part.chunk.id, removed: part.removed.as_ref().map(hash) })
    }

    pub(crate) fn skip(&mut self) {
        self.next_part();
    }

    fn next_part(&mut self) -> Option<Part> {
        let part = self.peek()?;
        self.current.as_mut()?.1 += 1;
        Some(part)
    }

    /// Passes the parts that the hints rule out as a whole, without a look at their files.
    fn next_possible_part(&mut self) -> Option<Part> {
        loop {
            let part = self.next_part()?;
            let is_ruled_out = self.pruning.as_ref().is_some_and(|(pruning, keys)| {
                let bounds = self.cached_bounds(&part.chunk, keys);
                bounds.is_some_and(|bounds| pruning.rules_out_all(&bounds))
            });
            if !is_ruled_out {
                return Some(part);
            }
            self.n_skipped += part.totals.n_files;
        }
    }

    fn cached_bounds(&self, chunk: &Chunk, keys: &[Digest]) -> Option<Vec<Arc<ColumnBounds>>> {
        keys.iter().map(|key| self.cache.bounds.get(&(chunk.id, *key))).collect()
    }

    /// Moves to the next part that has live files, and returns it.
    fn peek(&mut self) -> Option<Part> {
        loop {
            while let Some((index, next)) = &mut self.current
                && let Some(part) = index.parts.get(*next)
            {
                if part.totals.n_files > 0 {
                    return Some(part.clone());
                }
                *next += 1;
            }
            self.current = Some((self.indexes.next()?, 0));
        }
    }

    /// Which files of a chunk the hints may keep.
    fn candidates(&self, chunk: &Chunk) -> Result<Vec<bool>, Error> {
        let Some((pruning, keys)) = &self.pruning else {
            return Ok(vec![true; chunk.n_files()]);
        };
        let cache = &self.cache.bounds;
        let bounds = match self.cached_bounds(chunk, keys) {
            Some(bounds) => bounds,
            None => {
                let bounds = ColumnBounds::of(&chunk.decode(|_| true)?, pruning.columns());
                for (key, bounds) in keys.iter().zip(&bounds) {
                    cache.insert((chunk.id, *key), Arc::clone(bounds));
                }
                self.cache.report();
                bounds
            }
        };
        Ok(pruning.candidates(&bounds, chunk.n_files()))
    }
}
