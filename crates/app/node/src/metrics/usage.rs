//! Objects and bytes of each bucket, counted by listing it.
//!
//! A node counts the buckets of the index groups that it leads, and only when it is scraped. The series are rendered
//! here and not by the recorder, because they must disappear with their bucket.

use lakeport_heal::Duties;
use lakeport_object::{BucketHandle, Engine, Error, ListVersions};
use lakeport_types::{BucketName, IndexGroupId};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::fmt::Write;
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

struct Counted {
    name: String,
    group: IndexGroupId,
    counts: Counts,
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

    /// The latest counts in the text format.
    pub(super) async fn render(self: Arc<Self>) -> String {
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
        let mut own = last.0.iter().filter(|bucket| self.duties.tends(bucket.group));
        let mut rows: Vec<_> = own
            .by_ref()
            .take(LABELS_MAX)
            .map(|bucket| (bucket.name.as_str(), bucket.counts))
            .collect();
        let others = own.map(|bucket| bucket.counts).reduce(|a, b| Counts {
            objects: a.objects + b.objects,
            versions: a.versions + b.versions,
            bytes: a.bytes + b.bytes,
        });
        rows.extend(others.map(|counts| (OTHER_BUCKETS, counts)));
        let mut text = String::new();
        let mut family = |name: &str, value: fn(&Counts) -> u64| {
            let _ = writeln!(text, "# TYPE {name} gauge");
            for (bucket, counts) in &rows {
                let _ = writeln!(text, "{name}{{bucket=\"{bucket}\"}} {}", value(counts));
            }
        };
        family("lakeport_bucket_objects", |counts| counts.objects);
        family("lakeport_bucket_versions", |counts| counts.versions);
        family("lakeport_bucket_size_bytes", |counts| counts.bytes);
        text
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
        let mut counted = Vec::new();
        for entry in self.engine.list_buckets("", None, usize::MAX, |_| true).await?.buckets {
            // The store's own buckets have names that users can't give.
            let Ok(name) = BucketName::new(&entry.name) else {
                continue;
            };
            let bucket = self.engine.bucket(&name).await?;
            if self.duties.tends(bucket.group) {
                let counts = self.count(&bucket, began).await?;
                counted.push(Counted { name: entry.name, group: bucket.group, counts });
            }
        }
        counted.sort_by_key(|bucket| Reverse(bucket.counts.bytes));
        Ok(counted)
    }

    async fn count(&self, bucket: &BucketHandle, began: Instant) -> Result<Counts, Error> {
        let (mut counts, mut next) = (Counts::default(), Some(Default::default()));
        while let Some((key_marker, version_marker)) = next {
            let requested = Instant::now();
            let request = ListVersions {
                bucket,
                prefix: String::new(),
                delimiter: String::new(),
                key_marker,
                version_marker,
                max_keys: 1_000,
            };
            let page = self.engine.list_versions(&request).await?;
            for version in page.versions.iter().filter(|version| !version.delete_marker) {
                counts.objects += u64::from(version.is_latest);
                counts.versions += 1;
                counts.bytes += version.size;
            }
            next = page.next;
            if began.elapsed() > WAIT {
                sleep((requested.elapsed() * REST_FACTOR).min(FRESH_FOR)).await;
            }
        }
        Ok(counts)
    }
}
