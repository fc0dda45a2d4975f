//! Objects and bytes of each bucket, from the counters that the index keeps with every write.
//!
//! A node reports the buckets of the index groups that it leads, and only when it is scraped.

use futures::future::join_all;
use lakeport_heal::Duties;
use lakeport_jobs::Gauges;
use lakeport_object::{BucketHandle, Engine, Error};
use lakeport_types::{BucketId, BucketName, IndexGroupId};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// The shortest time between two counts.
const FRESH_FOR: Duration = Duration::from_secs(10);
/// How long a scrape waits for a count, and how long that runs at full speed.
const WAIT: Duration = Duration::from_millis(500);
/// After that it pauses this many times as long as it works, which is a twentieth of a core.
const REST_FACTOR: u32 = 20;
/// Buckets whose counters are read at once, so that the reads share round trips.
const CONCURRENCY: usize = 32;
/// The largest buckets have a label of their own.
const LABELS_MAX: usize = 1_000;
/// A bucket's name can't have a space.
const OTHER_BUCKETS: &str = "other buckets";

#[derive(Clone, Copy, Default)]
struct Counts {
    objects: u64,
    versions: u64,
    bytes: u64,
}

#[derive(Clone)]
struct Counted {
    name: String,
    id: BucketId,
    group: IndexGroupId,
    /// The latest complete counts.
    counts: Option<Counts>,
}

pub(super) struct Usage {
    engine: Engine,
    duties: Arc<dyn Duties>,
    counting: Arc<Semaphore>,
    /// Largest first, with the time of the next count.
    last: Mutex<(Vec<Counted>, Instant)>,
}

impl Usage {
    pub(super) fn new(engine: Engine, duties: Arc<dyn Duties>) -> Arc<Self> {
        Arc::new(Self {
            engine,
            duties,
            counting: Arc::new(Semaphore::new(1)),
            last: Mutex::new((Vec::new(), Instant::now())),
        })
    }

    /// The latest counts.
    pub(super) async fn gauges(self: Arc<Self>) -> Gauges {
        let is_due = Instant::now() >= self.last.lock().1;
        if is_due && let Ok(permit) = Arc::clone(&self.counting).try_acquire_owned() {
            let usage = Arc::clone(&self);
            let count = tokio::spawn(async move {
                usage.refresh().await;
                drop(permit);
            });
            let _ = timeout(WAIT, count).await;
        }
        let last = self.last.lock();
        let own = last.0.iter().filter(|bucket| self.duties.tends(bucket.group));
        let mut own = own.filter_map(|bucket| Some((bucket.name.as_str(), bucket.counts?)));
        let mut rows: Vec<_> = own.by_ref().take(LABELS_MAX).collect();
        let others = own.map(|(_, counts)| counts).reduce(|a, b| Counts {
            objects: a.objects + b.objects,
            versions: a.versions + b.versions,
            bytes: a.bytes + b.bytes,
        });
        rows.extend(others.map(|counts| (OTHER_BUCKETS, counts)));
        let mut gauges = Gauges::default();
        for (bucket, counts) in rows {
            let labels = [("bucket", bucket)];
            gauges.set("lakeport_bucket_objects", &labels, counts.objects as f64);
            gauges.set("lakeport_bucket_versions", &labels, counts.versions as f64);
            gauges.set("lakeport_bucket_size_bytes", &labels, counts.bytes as f64);
        }
        gauges
    }

    async fn refresh(&self) {
        let began = Instant::now();
        let counted = self.count_all(began).await;
        let mut last = self.last.lock();
        last.1 = Instant::now() + FRESH_FOR;
        match counted {
            Ok(buckets) => last.0 = buckets,
            Err(error) => tracing::debug!(%error, "failed to count the objects of buckets"),
        }
    }

    async fn count_all(&self, began: Instant) -> Result<Vec<Counted>, Error> {
        let buckets = self.engine.list_buckets("", None, usize::MAX, |_| true).await?.buckets;
        let mut previous: HashMap<String, Counted> =
            self.last.lock().0.iter().map(|bucket| (bucket.name.clone(), bucket.clone())).collect();
        let mut counted = Vec::new();
        for chunk in buckets.chunks(CONCURRENCY) {
            let requested = Instant::now();
            let mut reads = Vec::new();
            for entry in chunk {
                reads.push(self.count(&entry.name, previous.remove(&entry.name)));
            }
            counted.extend(join_all(reads).await.into_iter().flatten());
            rest(began, requested).await;
        }
        counted.sort_by_key(|bucket| Reverse(bucket.counts.map(|counts| counts.bytes)));
        Ok(counted)
    }

    /// `None` if this node does not report the bucket. One that can't be counted now keeps its `previous` counts.
    async fn count(&self, name: &str, previous: Option<Counted>) -> Option<Counted> {
        // The store's own buckets have names that users can't give.
        let name = BucketName::new(name).ok()?;
        let Ok(bucket) = self.engine.bucket(&name).await else {
            return previous;
        };
        if !self.duties.tends(bucket.group) {
            return None;
        }
        let mut counted = previous.filter(|old| old.id == bucket.id).unwrap_or_else(|| Counted {
            name: name.to_string(),
            id: bucket.id,
            group: bucket.group,
            counts: None,
        });
        match self.read_counters(&bucket).await {
            Ok(counts) => counted.counts = counts.or(counted.counts),
            Err(error) => {
                tracing::debug!(bucket = %name, %error, "failed to read a bucket's usage")
            }
        }
        Some(counted)
    }

    /// `None` until the job `bucket-usage` has counted a bucket of an earlier release.
    async fn read_counters(&self, bucket: &BucketHandle) -> Result<Option<Counts>, Error> {
        let usage = self.engine.bucket_usage(bucket).await?;
        let counts =
            Counts { objects: usage.objects, versions: usage.versions, bytes: usage.bytes };
        Ok(usage.is_complete.then_some(counts))
    }
}

/// Slows down a count that `began` long ago, in proportion to the work since `requested`.
async fn rest(began: Instant, requested: Instant) {
    if began.elapsed() > WAIT {
        sleep((requested.elapsed() * REST_FACTOR).min(FRESH_FOR)).await;
    }
}
