//! The background job. The leader of a bucket's index group runs it, and saves its progress with the bucket, so that a
//! restarted node or another leader continues there.

use crate::scan::{Action, Cursor, Finding, Scan};
use crate::{DOCUMENT, Error, Lifecycle};
use lakeport_jobs::{Failure, Job, JobSet};
use lakeport_metadata::{Freshness, is_future};
use lakeport_object::{
    BucketHandle, BucketSettings, DeleteItem, Expiration, Precondition, SettingsChange,
    UploadEntry, UploadExpiry,
};
use lakeport_s3_format::lifecycle::Rule;
use lakeport_settings::{LIFECYCLE_INTERVAL, LIFECYCLE_RATE};
use lakeport_types::{BucketName, IndexGroupId, ObjectKey, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The name of the [`Status`] among a bucket's documents.
const STATUS: &str = "lifecycle-status";

/// Longest pause between two rounds over few buckets.
const PAUSE: Duration = Duration::from_secs(30);

/// With many buckets the pause is this many times as long as it takes to look at all of them.
const PAUSE_PER_ROUND: u32 = 50;

/// From this cost of a round on, its estimate at most doubles from one round to the next.
const COST_FLOOR: Duration = Duration::from_millis(20);

/// After this long a bucket's progress is saved, and the next bucket has its turn.
const TIME_SLICE: Duration = Duration::from_secs(10);

/// Most deletions at once.
const BATCH: usize = 100;

/// Reasons for sparing that a report lists.
const REASONS_MAX: usize = 32;

/// The owner of the delete markers that rules create.
const OWNER: &str = "lifecycle";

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
            Some(reason) => {
                let is_listed = self.spared.len() < REASONS_MAX || self.spared.contains_key(reason);
                let reason = if is_listed { reason } else { "other tables" };
                *self.spared.entry(reason.to_owned()).or_default() += 1;
            }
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
    cursor: Cursor,
    /// A hash of the configuration. If it differs, a new run starts.
    configuration: u64,
}

impl Status {
    /// As it was last saved.
    pub fn of(settings: &BucketSettings) -> Self {
        let saved = settings.documents.get(STATUS);
        saved.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
    }
}

fn configuration_hash(settings: &BucketSettings) -> u64 {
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
        let (mut idle, mut has_work) = (Duration::ZERO, false);
        loop {
            let interval = self.interval().await.ok().flatten().unwrap_or(PAUSE);
            if !std::mem::take(&mut has_work) {
                let shortest = interval.min(self.day).min(PAUSE);
                sleep((idle * PAUSE_PER_ROUND).clamp(shortest, Duration::from_hours(1))).await;
            }
            let (started, mut busy) = (Instant::now(), Duration::ZERO);
            job.round(self.round(&*is_mine, &mut busy, &mut has_work)).await;
            idle = round_cost(idle, started.elapsed().saturating_sub(busy));
        }
    }

    fn enabled_rules(&self, settings: &BucketSettings) -> Vec<Rule> {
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
    async fn interval(&self) -> Result<Option<Duration>, Error> {
        let view = self.metadata.control(Freshness::Confirmed).await?;
        Ok(LIFECYCLE_INTERVAL.try_get(&view)?.filter(|_| !view.is_maintenance_suspended()))
    }

    /// The cluster's time; `None` while it can't be trusted, and nothing may expire.
    async fn now(&self) -> Result<Option<TimestampMs>, Error> {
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
            match Box::pin(self.run_slice(&handle)).await {
                Ok(has_more) => *has_work |= has_more,
                Err(error) => result = Err(format!("bucket {name}: {error}").into()),
            }
            *busy += started.elapsed();
        }
        result
    }

    /// Returns whether there is more to do.
    async fn run_slice(&self, bucket: &BucketHandle) -> Result<bool, Error> {
        let until = Instant::now() + TIME_SLICE;
        let mut is_counted = bucket.settings.usage.as_ref().is_none_or(|usage| usage.is_complete);
        while !is_counted && Instant::now() < until {
            is_counted = self.engine.count_usage(bucket).await?;
        }
        if !bucket.settings.documents.contains_key(DOCUMENT) {
            return Ok(!is_counted);
        }
        let settings = self.engine.bucket_settings(bucket).await?;
        let (mut status, rules) = (Status::of(&settings), self.enabled_rules(&settings));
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
                (status.cursor, status.configuration) = (Cursor::default(), configuration);
                Report { started_ms: now.0, ..Report::default() }
            }
        };
        let mut scan = self.scan(bucket, rules);
        let result = self.advance(&mut scan, bucket, &mut status, &mut report, until).await;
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
        let (name, body) = (STATUS.to_owned(), serde_json::to_vec(&status).ok().map(Into::into));
        self.engine.set_bucket_settings(bucket, 0, SettingsChange::Document { name, body }).await?;
        Ok(!result? || !is_counted)
    }

    /// Continues a run until the turn is over. Returns whether it has reached the end.
    async fn advance(
        &self,
        scan: &mut Scan<'_>,
        bucket: &BucketHandle,
        status: &mut Status,
        report: &mut Report,
        until: Instant,
    ) -> Result<bool, Error> {
        loop {
            let started = Instant::now();
            let Some(now) = self.now().await? else {
                return Ok(false);
            };
            let mut page = scan.due_in_page(status.cursor.clone(), now).await?;
            let scanning = started.elapsed();
            let mut rest = &mut page.findings[..];
            while !rest.is_empty() {
                // A slow page may take minutes, so the rules, the settings and the tables are checked for each batch.
                let settings = self.engine.bucket_settings(bucket).await?;
                if configuration_hash(&settings) != status.configuration
                    || self.interval().await?.is_none()
                    || self.now().await?.is_none()
                {
                    return Ok(false);
                }
                let rate =
                    LIFECYCLE_RATE.try_get(&self.metadata.control(Freshness::Confirmed).await?)?;
                let rate = u32::try_from(rate).ok().filter(|rate| *rate > 0);
                let n = rest.len().min(rate.map_or(BATCH, |rate| BATCH.min(rate as usize)));
                let (batch, later) = std::mem::take(&mut rest).split_at_mut(n);
                let began = Instant::now();
                scan.spare(batch, now).await?;
                // Nodes below the level would ignore the facts, and delete what the others keep.
                let is_checked = self.engine.has_protection_level().await?;
                let revision = is_checked.then_some(settings.revision);
                let n_deleted = self.delete(bucket, revision, batch, report).await?;
                sleep_until(
                    began
                        + rate.map_or(Duration::ZERO, |rate| Duration::from_secs(n_deleted) / rate),
                )
                .await;
                rest = later;
            }
            report.scanned += page.n_scanned;
            let Some(next) = page.next else {
                return Ok(true);
            };
            status.cursor = next;
            // Listing takes at most half of the time.
            sleep(scanning).await;
            if Instant::now() >= until {
                return Ok(false);
            }
        }
    }

    /// Returns how many deletions were tried. With the `revision` of the bucket's settings, the index checks for each that
    /// it is still due.
    async fn delete(
        &self,
        bucket: &BucketHandle,
        revision: Option<u64>,
        findings: &[Finding],
        report: &mut Report,
    ) -> Result<u64, Error> {
        use lakeport_object::Error::{Locked, OutcomeUnknown, PreconditionFailed};
        let (spared, due): (Vec<_>, Vec<_>) =
            findings.iter().partition(|finding| finding.spared_for.is_some());
        metrics::counter!("lakeport_lifecycle_spared_total").increment(spared.len() as u64);
        spared.into_iter().for_each(|finding| report.add(finding));
        let (items, due): (Vec<_>, Vec<&Finding>) =
            due.into_iter().filter_map(|finding| Some((item(finding, revision)?, finding))).unzip();
        let (n_tried, mut failure) = (items.len() as u64, None);
        for (outcome, finding) in
            self.engine.delete_many(bucket, items, OWNER).await?.into_iter().zip(due)
        {
            let audit = |outcome: &str| {
                let (version, action) = (&finding.version, finding.action.as_str());
                let detail = format!(
                    "rule={:?} action={action} versionId={} size={}{outcome}",
                    finding.rule, version.version_id, version.size
                );
                (self.audit)(bucket.name.as_str(), &version.key, detail);
            };
            match outcome {
                Ok(_) => {
                    audit("");
                    report.add(finding);
                    metrics::counter!("lakeport_lifecycle_expired_total", "action" => finding.action.as_str()).increment(1);
                }
                // It has changed since it was listed.
                Err(PreconditionFailed | Locked { .. }) => {}
                Err(error) => {
                    if matches!(error, OutcomeUnknown { .. }) {
                        audit(" outcome=unknown");
                    }
                    failure = Some(error);
                }
            }
        }
        failure.map_or(Ok(n_tried), |error| Err(error.into()))
    }
}

fn item(finding: &Finding, revision: Option<u64>) -> Option<DeleteItem> {
    let version = &finding.version;
    Some(DeleteItem {
        key: ObjectKey::new(&version.key).ok()?,
        version_id: (finding.action != Action::Expire).then(|| version.version_id.clone()),
        precondition: Precondition {
            if_commit_order: version.commit_order,
            if_noncurrent: finding.action == Action::DeleteNoncurrent,
            if_expired: revision
                .map(|bucket_revision| Expiration { bucket_revision, ..finding.facts.clone() }),
            ..Precondition::default()
        },
        bypass_governance: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeatedly_slow_rounds_lengthen_the_pause() {
        let (quick, slow) = (Duration::from_millis(5), Duration::from_secs(10));
        assert!(round_cost(quick, slow) * PAUSE_PER_ROUND < PAUSE);
        assert_eq!([slow; 10].into_iter().fold(quick, round_cost), slow);
        assert_eq!(round_cost(slow, quick), quick);
    }
}
