use crate::ApplyError;
use crate::index::keys::{self, BUCKET_HEAD_LEN, prefix_end};
use crate::index::limits::STEPS_BEFORE_SEEK;
use crate::index::rows::scan_from;
use bytes::Bytes;
use lakeport_kv::{RowIter, Rows};

/// Walks the rows of one table of a bucket in order, with one row of look-ahead, and seeks.
pub(super) struct Cursor<'r> {
    rows: &'r dyn Rows,
    /// Table and bucket.
    head: Vec<u8>,
    /// All rows walked begin with this: the head, and the listing's prefix.
    within: Vec<u8>,
    iter: RowIter<'r>,
    ahead: Option<(Bytes, Bytes)>,
}

impl<'r> Cursor<'r> {
    /// Stands at the first row of keys that begin with `prefix` and are not before `from`.
    pub(super) fn open(
        rows: &'r dyn Rows,
        table: u8,
        bucket_id: u64,
        prefix: &[u8],
        from: &[u8],
    ) -> Result<Self, ApplyError> {
        let head = keys::of_bucket(table, bucket_id);
        let within = [&head, prefix].concat();
        let mut cursor =
            Self { rows, head, within, iter: Box::new(std::iter::empty()), ahead: None };
        cursor.seek(from)?;
        Ok(cursor)
    }

    /// Goes to the first row not before `from`, which is what follows the head in a row's key.
    pub(super) fn seek(&mut self, from: &[u8]) -> Result<(), ApplyError> {
        let start = [&self.head, from].concat().max(self.within.clone());
        self.iter = scan_from(self.rows, &start, &self.within);
        self.ahead = self.iter.next().transpose()?;
        Ok(())
    }

    /// The row it stands at: what follows the head in its key, and its value.
    pub(super) fn peek(&self) -> Option<(&[u8], &Bytes)> {
        let (key, value) = self.ahead.as_ref()?;
        Some((key.get(BUCKET_HEAD_LEN..)?, value))
    }

    /// Takes the row and goes on: the whole key, what follows the head, and the value.
    pub(super) fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, ApplyError> {
        let following = self.iter.next().transpose()?;
        let row = std::mem::replace(&mut self.ahead, following);
        Ok(row.map(|(key, value)| (key.slice(BUCKET_HEAD_LEN.min(key.len())..), value)))
    }

    /// Goes past all keys that begin with `prefix`: a few steps, then a seek.
    pub(super) fn skip_prefix(&mut self, prefix: &[u8]) -> Result<(), ApplyError> {
        for _ in 0..STEPS_BEFORE_SEEK {
            match self.peek() {
                Some((key, _)) if key.starts_with(prefix) => {}
                _ => return Ok(()),
            }
            self.ahead = self.iter.next().transpose()?;
        }
        match prefix_end(prefix) {
            Some(end) => self.seek(&end),
            None => {
                self.ahead = None;
                Ok(())
            }
        }
    }
}
