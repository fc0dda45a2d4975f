use crate::engine::Engine;
use crate::error::Error;
use lakeport_metadata::control::Bucket;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::BucketState;
use lakeport_proto::index::{GetBucket, answer, query};
use lakeport_types::{BucketId, TimestampMs};

/// Names read from control state at once.
const SCAN_CHUNK: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketEntry {
    pub name: String,
    /// Identifies the bucket for its whole lifetime, and is never reused.
    pub id: BucketId,
    pub owner: String,
    pub created: TimestampMs,
}

/// A page of buckets in the order of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketPage {
    pub buckets: Vec<BucketEntry>,
    /// Where the next page begins, behind this name; `None` when there are no more.
    pub next_after: Option<String>,
}

impl Engine {
    /// Lists buckets that begin with `prefix`, behind `after`, at most `max` of those that `show`
    /// lets through. What is listed is control state, so it is read at its source. A page is never
    /// cut short.
    pub async fn list_buckets(
        &self,
        prefix: &str,
        after: Option<&str>,
        max: usize,
        show: impl Fn(&BucketEntry) -> bool,
    ) -> Result<BucketPage, Error> {
        let view = self.metadata().control(Freshness::Linearizable).await?;
        let mut page = BucketPage::default();
        let mut from = after.map(str::to_owned);
        loop {
            let chunk =
                view.buckets(prefix, from.as_deref(), SCAN_CHUNK).map_err(MetadataError::from)?;
            let is_last = chunk.len() < SCAN_CHUNK;
            for bucket in chunk {
                from = Some(bucket.name.clone());
                if !bucket.is_visible() || self.is_dropped(&bucket).await {
                    continue;
                }
                let entry = BucketEntry {
                    name: bucket.name,
                    id: bucket.id,
                    owner: bucket.owner,
                    created: bucket.created,
                };
                if !show(&entry) {
                    continue;
                }
                if page.buckets.len() == max {
                    page.next_after = page.buckets.last().map(|b| b.name.clone());
                    return Ok(page);
                }
                page.buckets.push(entry);
            }
            if is_last {
                return Ok(page);
            }
        }
    }

    /// Whether a deletion has dropped the bucket and has yet to release its name, as after a crash or a restore.
    /// If its index group does not respond, the bucket may still exist and stays in the listing.
    async fn is_dropped(&self, bucket: &Bucket) -> bool {
        if bucket.state != BucketState::BucketDeleting {
            return false;
        }
        let bucket_id = bucket.id.0;
        let ask = query::Kind::GetBucket(GetBucket { bucket_id });
        let found = self.metadata().query_index(bucket.index_group, ask).await;
        match found {
            Ok(answer::Kind::Bucket(row)) => row.is_deleted(),
            found => matches!(found, Ok(answer::Kind::Missing(_))),
        }
    }
}
