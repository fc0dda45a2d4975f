//! Lets a listing skip the delete markers that an earlier one has read.

use super::view::Keys;
use crate::ApplyError;
use crate::index::deleted_ranges::DeletedRanges;
use crate::index::keys::{self, BUCKET_HEAD_LEN, table};
use bytes::Bytes;
use lakeport_kv::{LogPosition, Rows};
use std::cell::OnceCell;

/// After this many markers in a row a seek may pay. Tests have few keys.
const LOOKUP_EVERY: usize = if cfg!(test) { 1 } else { 16 };
/// Markers in a row that are worth caching.
const CACHED_MIN: usize = if cfg!(test) { 2 } else { 64 };

/// The consecutive delete markers that a listing of current objects has just passed.
pub(super) struct Markers<'r> {
    rows: &'r dyn Rows,
    cache: &'r DeletedRanges,
    bucket_id: u64,
    position: OnceCell<Option<LogPosition>>,
    n_read: usize,
    first: Bytes,
    last: Bytes,
    /// The row key at which the last skipped range ended.
    skipped_to: Vec<u8>,
}

impl<'r> Markers<'r> {
    pub(super) fn new(rows: &'r dyn Rows, cache: &'r DeletedRanges, bucket_id: u64) -> Self {
        let first = Bytes::new();
        let last = Bytes::new();
        let skipped_to = Vec::new();
        Self {
            rows,
            cache,
            bucket_id,
            position: OnceCell::new(),
            n_read: 0,
            first,
            last,
            skipped_to,
        }
    }

    fn position(&self) -> Option<LogPosition> {
        *self.position.get_or_init(|| self.rows.log_position())
    }

    fn row_key(&self, key: &[u8]) -> Vec<u8> {
        [&keys::of_bucket(table::CURRENT, self.bucket_id)[..], key].concat()
    }

    /// Adds the marker that the cursor has just returned, and moves it past those known to follow.
    pub(super) fn pass(&mut self, key: &Bytes, cursor: &mut Keys<'_>) -> Result<(), ApplyError> {
        if self.n_read == 0 {
            self.first = key.clone();
        }
        self.last = key.clone();
        self.n_read += 1;
        if self.n_read.is_multiple_of(LOOKUP_EVERY)
            && let Some(position) = self.position()
            && let Some(end) = self.cache.end_of(&self.row_key(key), position)
        {
            cursor.seek_current(&end[BUCKET_HEAD_LEN..])?;
            self.skipped_to = end;
        }
        Ok(())
    }

    /// Call this at each object, and at the end of the page.
    pub(super) fn end(&mut self) {
        if std::mem::take(&mut self.n_read) >= CACHED_MIN
            && let Some(position) = self.position()
        {
            let mut end = self.row_key(&self.last);
            end.push(0);
            let end = end.max(std::mem::take(&mut self.skipped_to));
            self.cache.add(self.row_key(&self.first), end, position);
        }
    }
}
