//! The background job. The leader of a bucket's index group divides each run into partitions, and has all nodes work on
//! them. It saves the progress with the bucket, so that a restarted node or another leader continues there.
//!
//! Progress is saved only while no slice runs: saving raises the bucket's revision, which voids deletions in flight.

use crate::partition::{Partition, divide, take_node};
use crate::scan::{Cursor, Finding};
use crate::slice::{End, Slice};
use crate::{DOCUMENT, Error, Lifecycle};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_jobs::{Failure, Job, JobSet};
use lakeport_metadata::{Freshness, is_future};
use lakeport_object::{BucketHandle, BucketSettings, SettingsChange, UploadEntry, UploadExpiry};
use lakeport_s3_format::lifecycle::Rule;
use lakeport_settings::LIFECYCLE_INTERVAL;
use lakeport_types::{BucketName, IndexGroupId, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The name of the [`Status`] among a bucket's documents.
const STATUS: &str = "lifecycle-status";

/// Longest pause between two rounds over few buckets.
const PAUSE: Duration = Duration::from_secs(30);

/// With many buckets the pause is this many times as long as it takes to look at all of them.
const PAUSE_PER_ROUND: u32 = 50;

/// From this cost of a round on, its estimate at most doubles from one round to the next.
const COST_FLOOR: Duration = Duration::from_millis(20);

/// After this long a bucket's progress is saved, and the next bucket has its turn.
pub(crate) const TIME_SLICE: Duration = Duration::from_secs(10);

/// Reasons for sparing that a report lists.
const REASONS_MAX: usize = 32;

type IsMine = Arc<dyn Fn(IndexGroupId) -> bool + Send + Sync>;

/// What one run over a bucket has done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// Milliseconds since the epoch.
    pub started_ms: u64,
    /// 0 while it runs.
    pub finished_ms: u64,
    /// Versions that were evaluated.
    pub scanned: u64,
    /// Versions and delete markers that were expired or deleted.
    pub expired: u64,
    pub expired_bytes: u64,
    /// Versions that were due and stayed, by the table or lock that they stayed for.
    pub spared: BTreeMap<String, u64>,
}

impl Report {
    /// Counts a finding as done, or as spared.
    pub fn add(&mut self, finding: &Finding) {
        match &finding.spared_for {
            None => {
                self.expired += 1;
                self.expired_bytes += finding.version.size;
            }
            Some(reason) => self.add_spared(reason, 1),
        }
    }

    fn add_spared(&mut self, reason: &str, n_versions: u64) {
        let is_listed = self.spared.len() < REASONS_MAX || self.spared.contains_key(reason);
        let reason = if is_listed { reason } else { "other tables" };
        *self.spared.entry(reason.to_owned()).or_default() += n_versions;
    }

    /// Adds the counts of a slice.
    pub(crate) fn merge(&mut self, other: Self) {
        self.scanned += other.scanned;
        self.expired += other.expired;
        self.expired_bytes += other.expired_bytes;
        for (reason, n_versions) in other.spared {
            self.add_spared(&reason, n_versions);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The last run that ended.
    pub last: Option<Report>,
    /// The run in progress.
    pub running: Option<Report>,
    /// Why that can't continue.
    pub error: Option<String>,
    /// The position before which everything is done. A run that was stored without partitions continues from here.
    cursor: Cursor,
    /// What is left of the run, in the order of their next turns.
    partitions: Vec<Partition>,
    /// A hash of the configuration. If it differs, a new run starts.
    configuration: u64,
}

impl Status {
    /// As it was last saved.
    pub fn of(settings: &BucketSettings) -> Self {
        let saved = settings.documents.get(STATUS);
        saved.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
    }

    fn set_partitions(&mut self, partitions: Vec<Partition>) {
        // A partition may stand within its last key, which is the key that the next one starts after.
        let first = partitions.iter().min_by_key(|one| (one.last_key.is_none(), &one.last_key));
        self.cursor = first.map(|first| first.cursor.clone()).unwrap_or_default();
        self.partitions = partitions;
    }
}

pub(crate) fn configuration_hash(settings: &BucketSettings) -> u64 {
    let mut hasher = DefaultHasher::new();
    settings.documents.get(DOCUMENT).hash(&mut hasher);
    hasher.finish()
}

/// The new estimate of the time to look at all buckets. A round that waited for an election says nothing about their
/// number, and must not suspend the job for minutes.
fn round_cost(estimate: Duration, measured: Duration) -> Duration {
    measured.min(estimate.max(COST_FLOOR) * 2)
}

impl Lifecycle {
    /// Starts the job that applies rules and completes usage counts in the index groups that `is_mine` at the time.
    pub fn start(self: &Arc<Self>, jobs: &mut JobSet, is_mine: IsMine) {
        jobs.spawn("lifecycle", self, move |lifecycle, job| {
            lifecycle.run(Arc::clone(&is_mine), job)
        });
    }

    async fn run(self: Arc<Self>, is_mine: IsMine, job: Job) {
        job.allow_long_rounds();
        let mut idle = Duration::ZERO;
        let mut has_work = false;
        loop {
            let interval = self.interval().await.ok().flatten().unwrap_or(PAUSE);
            if !std::mem::take(&mut has_work) {
                let shortest = interval.min(self.day).min(PAUSE);
                sleep((idle * PAUSE_PER_ROUND).clamp(shortest, Duration::from_hours(1))).await;
            }
            let started = Instant::now();
            let mut busy = Duration::ZERO;
            job.round(self.round(&*is_mine, &mut busy, &mut has_work)).await;
            idle = round_cost(idle, started.elapsed().saturating_sub(busy));
        }
    }

    pub(crate) fn enabled_rules(&self, settings: &BucketSettings) -> Vec<Rule> {
        (self.rules_of)(settings).into_iter().filter(|rule| rule.is_enabled).collect()
    }

    fn upload_expiries(&self, settings: &BucketSettings) -> Vec<UploadExpiry> {
        let expiry = |rule: Rule| {
            Some(UploadExpiry {
                age: self.day.saturating_mul(rule.upload_days?),
                prefix: rule.filter.prefix,
            })
        };
        self.enabled_rules(settings).into_iter().filter_map(expiry).collect()
    }

    /// `None` while nothing may expire.
    pub(crate) async fn interval(&self) -> Result<Option<Duration>, Error> {
        let view = self.metadata.control(Freshness::Confirmed).await?;
        Ok(LIFECYCLE_INTERVAL.try_get(&view)?.filter(|_| !view.is_maintenance_suspended()))
    }

    /// The cluster's time; `None` while it can't be trusted, and nothing may expire.
    pub(crate) async fn now(&self) -> Result<Option<TimestampMs>, Error> {
        let view = self.metadata.control(Freshness::Confirmed).await?;
        Ok(view.cluster_time().ok())
    }

    /// Gives each bucket a turn, and adds their time to `busy`. Sets `has_work` if one has more to do.
    async fn round(
        &self,
        is_mine: &(dyn Fn(IndexGroupId) -> bool + Send + Sync),
        busy: &mut Duration,
        has_work: &mut bool,
    ) -> Result<(), Failure> {
        let rules_of = |settings: &BucketSettings| self.upload_expiries(settings);
        let aborted = |bucket: &BucketHandle, upload: &UploadEntry| {
            let detail = format!("action=abort-upload startedMs={}", upload.created.0);
            (self.audit)(bucket.name.as_str(), &upload.key, detail);
        };
        let expired = self.engine.expire_uploads(is_mine, &rules_of, &aborted).await;
        let mut result = expired.map_err(Failure::from);
        let buckets =
            self.metadata.control(Freshness::Confirmed).await?.buckets("", None, usize::MAX)?;
        for bucket in
            buckets.iter().filter(|bucket| bucket.is_visible() && is_mine(bucket.index_group))
        {
            let Ok(name) = BucketName::new(&bucket.name) else {
                continue;
            };
            let Ok(handle) = self.engine.bucket(&name).await else {
                continue;
            };
            let started = Instant::now();
            match Box::pin(self.run_turn(&handle)).await {
                Ok(has_more) => *has_work |= has_more,
                Err(error) => result = Err(format!("bucket {name}: {error}").into()),
            }
            *busy += started.elapsed();
        }
        result
    }

    /// Returns whether there is more to do.
    async fn run_turn(&self, bucket: &BucketHandle) -> Result<bool, Error> {
        let until = Instant::now() + TIME_SLICE;
        let mut is_counted = bucket.settings.usage.as_ref().is_none_or(|usage| usage.is_complete);
        while !is_counted && Instant::now() < until {
            is_counted = self.engine.count_usage(bucket).await?;
        }
        if !bucket.settings.documents.contains_key(DOCUMENT) {
            return Ok(!is_counted);
        }
        let settings = self.engine.bucket_settings(bucket).await?;
        let mut status = Status::of(&settings);
        let rules = self.enabled_rules(&settings);
        let Some(interval) =
            self.interval().await?.filter(|_| rules.iter().any(Rule::expires_versions))
        else {
            return Ok(!is_counted);
        };
        let Some(now) = self.now().await? else {
            return Ok(!is_counted);
        };
        let configuration = configuration_hash(&settings);
        let is_due = status.last.as_ref().is_none_or(|last| {
            TimestampMs(last.finished_ms).plus(interval) <= now || is_future(last.finished_ms, now)
        });
        let mut report = match status.running.take() {
            Some(report) if status.configuration == configuration => report,
            None if status.configuration == configuration && !is_due => return Ok(!is_counted),
            _ => {
                status.set_partitions(Vec::new());
                status.configuration = configuration;
                Report { started_ms: now.0, ..Report::default() }
            }
        };
        let prefix = self.scan(bucket, rules).common_prefix();
        let result = self.run_partitions(bucket, &prefix, &mut status, &mut report, until).await;
        status.error = result.as_ref().err().map(ToString::to_string);
        if let Ok(true) = result {
            report.finished_ms = self.now().await?.unwrap_or(now).0;
            if report.expired > 0 {
                tracing::info!(bucket = %bucket.name, report.expired, report.expired_bytes, "applied lifecycle rules");
            }
            status.last = Some(report);
        } else {
            status.running = Some(report);
        }
        let name = STATUS.to_owned();
        let body = serde_json::to_vec(&status).ok().map(Into::into);
        self.engine.set_bucket_settings(bucket, 0, SettingsChange::Document { name, body }).await?;
        Ok(!result? || !is_counted)
    }

    /// Continues a run until the turn is over, with one partition at a time on each node. Returns whether it has reached
    /// the end. A partition that fails does not stop the others.
    async fn run_partitions(
        &self,
        bucket: &BucketHandle,
        prefix: &str,
        status: &mut Status,
        report: &mut Report,
        until: Instant,
    ) -> Result<bool, Error> {
        let ranges = self.engine.range_map(bucket).await?;
        let Some(map) = self.metadata.control(Freshness::Confirmed).await?.map()? else {
            return Ok(false);
        };
        if status.partitions.is_empty() {
            let bounds = ranges.ranges().map(|range| range.start).collect();
            status.partitions = divide(status.cursor.clone(), prefix, bounds);
        }
        // This node is first, so a bucket of one range needs no other.
        let mut idle = vec![self.worker.node().unwrap_or_default()];
        if let Some(own) = self.worker.node() {
            idle.extend(map.workers().map(|node| node.id).filter(|node| *node != own));
        }
        let mut waiting = VecDeque::from(std::mem::take(&mut status.partitions));
        let mut running = FuturesUnordered::new();
        let mut unfinished = Vec::new();
        let mut failure = None;
        let mut has_time = true;
        loop {
            while has_time && let Some(partition) = waiting.pop_front() {
                let group = ranges.group_of(prefix.max(partition.cursor.key.as_str()));
                let voters = map.index_groups.get(&group).map(|group| group.voters.as_slice());
                let Some(node) = take_node(&mut idle, voters.unwrap_or_default()) else {
                    waiting.push_front(partition);
                    break;
                };
                let slice = Slice {
                    bucket: bucket.name.to_string(),
                    bucket_id: bucket.id,
                    configuration: status.configuration,
                    partition,
                    duration: until.saturating_duration_since(Instant::now()),
                };
                running.push(async move { (node, self.run_slice_on(node, slice).await) });
            }
            let Some((node, result)) = running.next().await else {
                break;
            };
            idle.push(node);
            has_time = Instant::now() < until;
            report.merge(result.report);
            match result.end {
                End::Finished => continue,
                End::OutOfTime | End::Interrupted => {}
                End::Failed(error) => failure = Some(Error::Partition(error)),
            }
            unfinished.push(result.rest);
        }
        waiting.extend(unfinished);
        status.set_partitions(waiting.into());
        failure.map_or(Ok(status.partitions.is_empty()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_of_earlier_releases_never_passes_an_unfinished_partition() {
        let saved = r#"{"cursor":{"key":"m","version":"null","successorMs":5,"nNoncurrent":2}}"#;
        let mut status: Status = serde_json::from_str(saved).unwrap();
        let within_m = status.cursor.clone();
        let mut partitions = divide(Cursor::default(), "", vec!["m".into(), "t".into()]);
        partitions[0].cursor = within_m.clone();
        partitions.reverse();
        for expected in [within_m, Cursor::after("m"), Cursor::after("t"), Cursor::default()] {
            status.set_partitions(partitions.clone());
            assert_eq!(status.cursor, expected);
            partitions.pop();
        }
    }

    #[test]
    fn only_repeatedly_slow_rounds_lengthen_the_pause() {
        let quick = Duration::from_millis(5);
        let slow = Duration::from_secs(10);
        assert!(round_cost(quick, slow) * PAUSE_PER_ROUND < PAUSE);
        assert_eq!([slow; 10].into_iter().fold(quick, round_cost), slow);
        assert_eq!(round_cost(slow, quick), quick);
    }
}
