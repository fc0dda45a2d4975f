use super::ControlView;
use crate::control::keys as key;
use crate::control::model::Bucket;
use crate::control::read_error::ReadError;
use crate::control::rows::{corrupt, rest_as_text, scan};
use lakeport_proto::control::{BucketAccessRow, BucketRow};

impl ControlView {
    /// Where a bucket name leads, in any state: see [`Bucket::is_visible`].
    ///
    /// # Errors
    /// The rows can't be read.
    pub fn bucket(&self, name: &str) -> Result<Option<Bucket>, ReadError> {
        self.get::<BucketRow, _>("bucket", &key::name(key::BUCKET, name))
    }

    /// The policy and public access block of a bucket; `None` if it has neither.
    ///
    /// # Errors
    /// The rows can't be read.
    pub fn bucket_access(&self, name: &str) -> Result<Option<BucketAccessRow>, ReadError> {
        self.get::<BucketAccessRow, _>("bucket access", &key::name(key::BUCKET_ACCESS, name))
    }

    /// Bucket names in order that begin with `prefix`, in any state, from behind `after`.
    ///
    /// # Errors
    /// The rows can't be read.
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

    /// Buckets whose creation or deletion was begun and not finished, in name order. Anybody may
    /// finish them.
    ///
    /// # Errors
    /// The rows can't be read.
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
