use super::ControlView;
use crate::control::keys as key;
use crate::control::model::Bucket;
use crate::control::read_error::ReadError;
use crate::control::rows::{corrupt, rest_as_text, scan};
use crate::ranges::RangeMap;
use lakeport_proto::control::{BucketAccessRow, BucketRangesRow, BucketRow, ErasureRow};
use lakeport_types::BucketName;

impl ControlView {
    /// Where a bucket name leads, in any state: see [`Bucket::is_visible`].
    pub fn bucket(&self, name: &str) -> Result<Option<Bucket>, ReadError> {
        self.get::<BucketRow, _>("bucket", &key::name(key::BUCKET, name))
    }

    /// Which index groups have the keys of a bucket of this view.
    pub fn range_map(&self, bucket: &Bucket) -> Result<RangeMap, ReadError> {
        if bucket.range_epoch == 0 {
            return Ok(RangeMap::single(&bucket.name, bucket.id, bucket.index_group));
        }
        let row_key = key::name(key::BUCKET_RANGES, &bucket.name);
        let map = self.get::<BucketRangesRow, RangeMap>("bucket ranges", &row_key)?;
        map.filter(|map| map.bucket_id == bucket.id)
            .ok_or_else(|| corrupt("bucket ranges", &row_key))
    }

    /// The range maps of all buckets that ever had a move, in name order.
    pub fn ranged_buckets(&self) -> Result<Vec<RangeMap>, ReadError> {
        let prefix = key::single(key::BUCKET_RANGES);
        self.list::<BucketRangesRow, _>("bucket ranges", &prefix, None, usize::MAX)
    }

    /// The policy and public access block of a bucket; `None` if it has neither.
    pub fn bucket_access(&self, name: &str) -> Result<Option<BucketAccessRow>, ReadError> {
        self.get::<BucketAccessRow, _>("bucket access", &key::name(key::BUCKET_ACCESS, name))
    }

    /// Bucket names in order that begin with `prefix`, in any state, from behind `after`.
    pub fn buckets(
        &self,
        prefix: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<Bucket>, ReadError> {
        // `after` may lie before, behind or inside the prefix; only inside it moves the start.
        let inside = match after {
            None => None,
            Some(after) => match after.strip_prefix(prefix) {
                Some(rest) => Some(rest.as_bytes()),
                None if after > prefix => return Ok(Vec::new()),
                None => None,
            },
        };
        self.list::<BucketRow, _>("bucket", &key::name(key::BUCKET, prefix), inside, max)
    }

    /// The deleted buckets that stay for their recovery windows.
    pub fn deleted_buckets(&self) -> Result<Vec<Bucket>, ReadError> {
        self.buckets(BucketName::DELETED_PREFIX, None, usize::MAX)
    }

    /// The erasures with a higher id than `after`, in order.
    pub fn erasures(&self, after: u64) -> Result<Vec<ErasureRow>, ReadError> {
        let after = after.to_be_bytes();
        self.list::<ErasureRow, _>("erasure", &[key::ERASURE], Some(&after[..]), usize::MAX)
    }

    /// Buckets whose creation or deletion was begun and not finished, in name order. Anybody may
    /// finish them.
    pub fn pending_buckets(&self, max: usize) -> Result<Vec<Bucket>, ReadError> {
        let prefix = key::single(key::PENDING_BUCKET);
        let mut pending = Vec::new();
        for (pending_key, _) in scan(self.rows(), &prefix, None, max)? {
            let name = rest_as_text("pending bucket", &prefix, &pending_key)?;
            let bucket = self.bucket(&name)?;
            pending.push(bucket.ok_or_else(|| corrupt("pending bucket", &pending_key))?);
        }
        Ok(pending)
    }
}
