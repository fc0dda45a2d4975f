//! Follows the changes of one bucket from now on, without a cursor.

use crate::logs::{Heads, Logs, Positions};
use crate::reader::{Page, Reader};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_types::BucketId;
use std::time::Duration;
use tokio::time::Instant;

/// How long groups go on logging all changes after a watcher has asked for it.
const LEASE_MS: u64 = 60_000;
const RENEW_AFTER: Duration = Duration::from_secs(10);

pub struct Watch {
    logs: Logs,
    bucket: (String, BucketId),
    reader: Reader,
    renewed: Instant,
}

impl Watch {
    /// Every change that is committed after this has returned will be seen, or counted as missed.
    pub async fn begin(logs: Logs, bucket: String, id: BucketId) -> Result<Self, MetadataError> {
        let at = renew(&logs).await?.positions();
        let reader = Reader::new(&logs, at, Positions::new());
        Ok(Self { logs, bucket: (bucket, id), reader, renewed: Instant::now() })
    }

    /// The next changes, which may be none. `None`: the bucket is gone, or the listener was away for longer than its lease.
    pub async fn poll(&mut self) -> Result<Option<Page>, MetadataError> {
        if self.renewed.elapsed() > Duration::from_millis(LEASE_MS) {
            return Ok(None);
        }
        if self.renewed.elapsed() > RENEW_AFTER {
            renew(&self.logs).await?;
            self.renewed = Instant::now();
        }
        if let Some(page) = self.next().await? {
            return Ok(Some(page));
        }
        let view = self.logs.0.control(Freshness::Linearizable).await?;
        let exists = view.bucket(&self.bucket.0)?.is_some_and(|bucket| bucket.id == self.bucket.1);
        let end = self.logs.heads(&view).await?.positions();
        if &end != self.reader.positions() && self.logs.is_unchanged_since(&view).await? {
            self.reader = Reader::new(&self.logs, self.reader.positions().clone(), end);
        }
        Ok(self.next().await?.or_else(|| exists.then(Page::default)))
    }

    async fn next(&mut self) -> Result<Option<Page>, MetadataError> {
        while let Some(mut page) = self.reader.next().await? {
            page.changes.retain(|change| change.bucket_id == self.bucket.1.0);
            if !page.changes.is_empty() || page.n_missed > 0 {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }
}

/// In all groups, since a range may move to any of them.
async fn renew(logs: &Logs) -> Result<Heads, MetadataError> {
    let heads = logs.heads(&logs.0.control(Freshness::Linearizable).await?).await?;
    for group in heads.0.keys() {
        logs.change(*group, Kind::WatchMs(LEASE_MS)).await?;
    }
    Ok(heads)
}
