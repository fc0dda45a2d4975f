use super::map::known;
use super::shape::RowShapeError;
use bytes::Bytes;
use lakeport_proto::control::{BucketRow, BucketState, DeletedBucket};
use lakeport_types::{BucketId, IndexGroupId, TimestampMs};

/// Where a bucket name leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    pub name: String,
    /// Identifies the bucket for its whole lifetime, and is never reused.
    pub id: BucketId,
    /// Its home: the index group that has its settings, and all keys that no move took elsewhere.
    pub index_group: IndexGroupId,
    /// The user who made it.
    pub owner: String,
    /// Ready, or on its way in or out.
    pub state: BucketState,
    /// When its creation began.
    pub created: TimestampMs,
    /// When it came to its state.
    pub state_since: TimestampMs,
    /// Encoded `index.v1.BucketSettings`, while it is being created.
    pub settings: Bytes,
    /// Revision of the last change.
    pub revision: u64,
    /// Epoch of its range map; 0 if `index_group` has always had all its keys.
    pub range_epoch: u64,
    /// Set if it was deleted and stays for its recovery window. Its name is then an internal one.
    pub deleted: Option<DeletedBucket>,
}

impl Bucket {
    /// Whether clients see it. One that is being deleted is seen until it is gone, since it may
    /// turn out not to be empty.
    pub fn is_visible(&self) -> bool {
        matches!(self.state, BucketState::BucketReady | BucketState::BucketDeleting)
    }
}

impl TryFrom<BucketRow> for Bucket {
    type Error = RowShapeError;

    fn try_from(row: BucketRow) -> Result<Self, RowShapeError> {
        Ok(Self {
            state: known(row.state(), BucketState::Unspecified, "bucket")?,
            name: row.name,
            id: BucketId(row.bucket_id),
            index_group: IndexGroupId(row.index_group),
            owner: row.owner,
            created: TimestampMs(row.created_ms),
            state_since: TimestampMs(row.state_since_ms),
            settings: row.settings,
            revision: row.revision,
            range_epoch: row.range_epoch,
            deleted: row.deleted,
        })
    }
}
