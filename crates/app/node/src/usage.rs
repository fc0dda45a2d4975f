//! Counts the buckets of an earlier release, once. From then on the index keeps their usage with every write.
//! The same job reports the sum of the retained objects.

use lakeport_jobs::{Failure, Gauges, Job, JobSet};
use lakeport_lifecycle::Lifecycle;
use lakeport_metadata::Freshness;
use lakeport_object::Error;
use lakeport_types::{BucketId, BucketName};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const EVERY: Duration = Duration::from_secs(30);
/// Between two steps of a count, each of which holds up its index group for some milliseconds.
const STEP_PAUSE: Duration = Duration::from_millis(20);

/// The buckets that are counted, with the epoch of their ranges: a move may start a count again.
type Counted = BTreeSet<(BucketId, u64)>;

pub(crate) fn start(
    jobs: &mut JobSet,
    store: &Arc<Lifecycle>,
    is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
) {
    jobs.spawn(
        "bucket-usage",
        &(Arc::clone(store), is_leader),
        |(store, is_leader), job| async move {
            job.allow_long_rounds();
            let mut counted = Counted::new();
            loop {
                job.round(count(&job, &store, &is_leader, &mut counted)).await;
                tokio::time::sleep(EVERY).await;
            }
        },
    );
}

async fn count(
    job: &Job,
    store: &Lifecycle,
    is_leader: &Arc<dyn Fn() -> bool + Send + Sync>,
    counted: &mut Counted,
) -> Result<(), Failure> {
    let mut gauges = Gauges::default();
    // Only the leader reports them, so that a sum over the nodes is right.
    if !is_leader() {
        job.report(gauges);
        return Ok(());
    }
    let retained = store.engine.retained_total().await?;
    gauges.set("lakeport_retained_bytes", &[], retained.bytes as f64);
    gauges.set("lakeport_retained_objects", &[], retained.objects as f64);
    let still_leads = Arc::clone(is_leader);
    job.report_while(gauges, move || still_leads());
    let buckets =
        store.metadata.control(Freshness::Confirmed).await?.buckets("", None, usize::MAX)?;
    let before = std::mem::take(counted);
    let mut result = Ok(());
    'buckets: for bucket in buckets {
        let (mark, Ok(name)) = ((bucket.id, bucket.range_epoch), BucketName::new(bucket.name))
        else {
            continue;
        };
        while !before.contains(&mark) {
            match async { store.engine.bucket_usage(&store.engine.bucket(&name).await?).await }
                .await
            {
                Ok(usage) if usage.is_complete => break,
                Ok(_) if is_leader() => tokio::time::sleep(STEP_PAUSE).await,
                Ok(_) => return Ok(()),
                Err(Error::NoSuchBucket { .. }) => break,
                // The index keeps the position of the count for the next round.
                Err(error) => {
                    result = Err(format!("bucket {name}: {error}").into());
                    continue 'buckets;
                }
            }
        }
        counted.insert(mark);
    }
    result
}
