//! Sends bucket keys again that either site could not unwrap or wrap when their bucket was sent.

use super::Session;
use crate::error::{Error, Result};
use crate::versions::buckets_of;
use crate::wire::{Bucket, BucketRef, Call};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Each check asks the KMS of both sites.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Buckets of one check, which delays a round.
const BUCKETS_MAX: usize = 100;
/// Beside the results of the lanes.
const RESULT_SLOT: usize = 30;

/// The buckets of which the replica is not known to have every key. At first, those are all.
#[derive(Default)]
pub(super) struct Unconfirmed(Mutex<Checks>);

#[derive(Default)]
struct Checks {
    has_started: bool,
    /// By id, with the time of the next check.
    due: BTreeMap<u64, (Instant, BucketRef)>,
    errors: BTreeMap<u64, Error>,
}

impl Session<'_> {
    /// Schedules a check that the replica has the bucket's keys.
    pub(super) fn note_keys(&self, bucket: &Bucket) {
        if !bucket.keys.is_empty() {
            self.link
                .keys
                .0
                .lock()
                .due
                .insert(bucket.row.bucket_id, (Instant::now(), bucket.into()));
        }
    }

    pub(super) async fn put_bucket(&self, bucket: Bucket) -> Result<()> {
        // An off-site backup wraps no keys, and stores the message as it is.
        let resends_keys = self.config().location.is_none();
        self.call(Call::PutBucket(Box::new(Bucket { resends_keys, ..bucket }))).await.map(drop)
    }

    pub(super) async fn resend_keys(&self) -> Result<()> {
        let checks = &self.link.keys.0;
        let now = Instant::now();
        if !checks.lock().has_started {
            let mut all = buckets_of(&self.node.view().await?)?;
            all.retain(|(bucket, _)| self.config().includes(&bucket.name));
            let mut checks = checks.lock();
            checks.due.extend(all.into_iter().map(|(bucket, _)| (bucket.id, (now, bucket))));
            checks.has_started = true;
        }
        let mut due: Vec<_> =
            checks.lock().due.values().filter(|(at, _)| *at <= now).cloned().collect();
        due.sort_by_key(|(at, _)| *at);
        for (_, bucket) in due.into_iter().take(BUCKETS_MAX) {
            let id = bucket.id;
            let result = Box::pin(self.confirm_keys(&bucket)).await?;
            let mut checks = checks.lock();
            checks.errors.remove(&id);
            match result {
                Ok(true) => checks.due.remove(&id),
                _ => checks.due.insert(id, (Instant::now() + CHECK_EVERY, bucket)),
            };
            checks.errors.extend(result.err().map(|error| (id, error)));
            // A KMS that times out must not hold up the other buckets.
            if now.elapsed() > super::ROUND_EVERY {
                break;
            }
        }
        let error = checks.lock().errors.values().next().cloned();
        self.node.note_result(self.id(), RESULT_SLOT, error.as_ref());
        Ok(())
    }

    /// Whether the replica has all keys now. The inner error is about this bucket alone.
    async fn confirm_keys(&self, name: &BucketRef) -> Result<Result<bool>> {
        let Some(bucket) = self.node.export_bucket(name).await?.filter(|own| !own.keys.is_empty())
        else {
            return Ok(Ok(true));
        };
        let mut lacking = self.link.lacking_keys(&bucket).await?;
        if lacking.iter().any(|(_, is_here)| *is_here) {
            self.put_bucket(bucket.clone()).await?;
            lacking = self.link.lacking_keys(&bucket).await?;
        }
        Ok(match lacking.iter().find(|(key, is_here)| *is_here || !key.is_forgotten) {
            None => Ok(lacking.is_empty()),
            Some((key, is_here)) => Err(Error::conflict(
                format!(
                    "the replica lacks the key of bucket {} under master key '{}'",
                    name.name, key.master_key
                ),
                format!(
                    "run `lakeport admin kms list` on the {}, and restore or forget what is missing",
                    if *is_here { "standby" } else { "primary" }
                ),
            )),
        })
    }
}
