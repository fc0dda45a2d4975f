//! What backups and restores ask of control state.

use super::ControlView;
use crate::control::keys as key;
use crate::control::read_error::ReadError;
use crate::control::restore::RESTORE_SETTING;
use crate::control::rows::{decode, lookup, scan};
use bytes::Bytes;
use lakeport_kv::Direction;
use lakeport_proto::control::{BucketAccessRow, EntryRow};
use std::ops::Bound;

impl ControlView {
    /// Whether a restore waits for the operator's confirmation, or that can't be read. Until then no background work
    /// may delete shards or table files.
    pub fn is_restore_pending(&self) -> bool {
        !matches!(self.setting_value(RESTORE_SETTING), Ok(None))
    }

    /// The keys that begin with a prefix, with their values.
    pub fn raw_rows(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
        scan(self.rows(), prefix, None, usize::MAX)
    }

    /// The policy that a bucket of this name had when it was deleted, if that was after a time.
    pub fn former_bucket_access(
        &self,
        name: &str,
        after_ms: u64,
    ) -> Result<Option<BucketAccessRow>, ReadError> {
        let row: Option<BucketAccessRow> =
            lookup(self.rows(), "bucket access", &key::name(key::FORMER_BUCKET_ACCESS, name))?;
        Ok(row.filter(|row| row.revision >= after_ms))
    }

    /// The number of buckets, without the store's own.
    pub fn n_user_buckets(&self) -> Result<u64, ReadError> {
        let mut n_buckets = self.counters().n_buckets;
        for name in lakeport_types::BucketName::INTERNAL {
            n_buckets -= u64::from(self.bucket(name)?.is_some());
        }
        Ok(n_buckets)
    }

    /// The first table or view of any warehouse whose position is at least `from`, with its position.
    pub fn entry_from(&self, from: &[u8]) -> Result<Option<(Vec<u8>, EntryRow)>, ReadError> {
        let from = [&[key::ENTRY][..], from].concat();
        let to = [key::ENTRY + 1];
        let from = Bound::Included(&from[..]);
        let to = Bound::Excluded(&to[..]);
        let first = self.rows().scan(from, to, Direction::Forward).next().transpose()?;
        first.map(|(key, value)| Ok((key[1..].to_vec(), decode("entry", &key, value)?))).transpose()
    }
}
