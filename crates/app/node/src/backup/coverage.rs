//! What the newest backup covers, and for how long garbage collection keeps the shards that it names.

use super::Backups;
use super::state::{Config, Run, Status};
use lakeport_admin::AdminError;
use lakeport_admin_api::BackupCoverage;
use lakeport_backup::print_time;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::ControlView;
use lakeport_settings::GARBAGE_GRACE;
use lakeport_types::{TimestampMs, parse_duration};
use std::time::Duration;

/// Garbage waits for the next scheduled backup for this many intervals, so that one may fail or be slow.
const HOLD_INTERVALS: u32 = 2;
/// And at most as long as the highest `garbage.grace`.
pub(super) const HOLD_MAX: Duration = Duration::from_hours(7 * 24);
/// Garbage is stamped by another node's clock than the backup.
const CLOCK_MARGIN_MS: u64 = 60_000;

const CONTENTS: &str = "metadata and objects of up to 16 KiB; larger objects stay on the drives, and are lost with them";

/// The rules by which deleted objects lose their shards.
struct Retention {
    grace: Duration,
    /// The grace while the drives are nearly full.
    shortened: Option<Duration>,
    every: Option<Duration>,
}

impl Retention {
    fn hold(&self) -> Duration {
        let every = self.every.unwrap_or_default();
        every.saturating_mul(HOLD_INTERVALS).min(HOLD_MAX)
    }

    /// Until when all shards of the newest backup exist.
    fn shards_until(&self, run: &Run) -> TimestampMs {
        let kept = self.shortened.unwrap_or(self.grace.max(self.hold()));
        let until = TimestampMs(run.started_ms).plus(kept);
        run.shards_until_ms.map_or(until, TimestampMs)
    }

    /// The garbage from this time on is needed by the newest backup, or by one in progress.
    fn needed_since(&self, status: &Status, now: TimestampMs) -> Option<TimestampMs> {
        let runs = status.last_success.iter().chain(&status.running);
        runs.map(|run| TimestampMs(run.started_ms))
            .filter(|started| !self.hold().is_zero() && now <= started.plus(self.hold()))
            .min()
            .map(|started| TimestampMs(started.0.saturating_sub(CLOCK_MARGIN_MS)))
    }

    fn warnings(&self, newest: Option<&Run>, now: TimestampMs) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let grace = print(self.grace);
        if let Some(shortened) = self.shortened {
            warnings.push(format!(
                "the drives have less than 10 % free, so deleted objects keep their shards for only {}, whatever \
                 garbage.grace ({grace}) and backups need: free space or add drives, then run `lakeport admin backup \
                 create ALIAS`",
                print(shortened)
            ));
        }
        // Not while the next one is merely due.
        let is_overdue = |run: &&Run| {
            self.every.is_some_and(|every| {
                let due = TimestampMs(run.started_ms).plus(every.saturating_mul(HOLD_INTERVALS));
                now > due.max(self.shards_until(run))
            })
        };
        warnings.extend(newest.filter(is_overdue).map(|run| {
            format!(
                "the newest backup may lack large objects that were deleted after it, since {}: run `lakeport admin \
                 backup create ALIAS`",
                print_time(self.shards_until(run))
            )
        }));
        warnings.into_iter().map(|text| Warning::new(Advice::BackupAged, text)).collect()
    }
}

pub(super) fn notices(config: Option<&Config>, coverage: Option<BackupCoverage>) -> Vec<String> {
    let configure =
        "`lakeport admin backup configure ALIAS LOCATION --key-file backup.key --every 1h`";
    let Some((config, coverage)) = config.zip(coverage) else {
        let text = format!(
            "the metadata is not backed up: create a key with `openssl rand -hex 32 > backup.key` unless you have one, and \
             run {configure}"
        );
        return vec![Warning::new(Advice::NoBackup, text).to_string()];
    };
    let mut covers = format!("backups cover {}", coverage.contents);
    if let Some(until) = coverage.shards_until {
        covers = format!("{covers}; the newest has all its shards until {until}");
    }
    let mut notices = vec![covers];
    notices.extend(coverage.warnings.iter().map(ToString::to_string));
    if config.every.is_none() {
        let text = format!("backups have no schedule: run {configure}");
        notices.push(Warning::new(Advice::NoBackup, text).to_string());
    }
    notices
}

/// In the largest unit that divides it, and otherwise rounded up to seconds.
fn print(duration: Duration) -> String {
    let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
    let units = [(86_400, "d"), (3_600, "h"), (60, "m")];
    let fitting = units.into_iter().find(|(n, _)| seconds.is_multiple_of(*n));
    let (n, unit) = fitting.unwrap_or((1, "s"));
    format!("{}{unit}", seconds / n)
}

impl Backups {
    fn retention(
        &self,
        view: &ControlView,
        config: Option<&Config>,
    ) -> Result<Retention, AdminError> {
        let grace = GARBAGE_GRACE.try_get(view)?;
        let map = view.map()?;
        let free = map.as_ref().and_then(|map| self.engine.writable_percent(map));
        let every = config.and_then(|config| parse_duration(config.every.as_deref()?).ok());
        Ok(Retention { grace, shortened: lakeport_heal::shortened_grace(free, grace), every })
    }

    /// `None` if backups are not configured.
    pub(super) fn coverage(
        &self,
        view: &ControlView,
        config: Option<&Config>,
        status: &Status,
    ) -> Result<Option<BackupCoverage>, AdminError> {
        if config.is_none() {
            return Ok(None);
        }
        let retention = self.retention(view, config)?;
        // Until a restore is confirmed nothing is collected, and no backup is due.
        let newest = status.last_success.as_ref();
        let newest = newest.filter(|_| !view.is_restore_pending());
        Ok(Some(BackupCoverage {
            contents: CONTENTS.to_owned(),
            shards_until: newest.map(|run| print_time(retention.shards_until(run))),
            warnings: retention.warnings(newest, view.clock().running_time()),
        }))
    }

    /// The time from which garbage must be kept while there is room.
    pub(super) fn needed_since(
        &self,
        view: &ControlView,
    ) -> Result<Option<TimestampMs>, AdminError> {
        let config: Option<Config> = self.read(view)?;
        let retention = self.retention(view, config.as_ref())?;
        Ok(retention.needed_since(&self.latest_runs(view)?, view.clock().running_time()))
    }

    /// The status with the end of its newest backup's coverage, if that has just passed. It is stored, because more space
    /// or a longer grace brings no shard back.
    pub(super) fn with_lapse(&self, view: &ControlView) -> Result<Option<Status>, AdminError> {
        let config: Option<Config> = self.read(view)?;
        let mut status: Status = self.read(view)?;
        let Some(run) = status.last_success.as_mut() else {
            return Ok(None);
        };
        let until = self.retention(view, config.as_ref())?.shards_until(run);
        let has_lapsed = run.shards_until_ms.is_none() && until < view.clock().running_time();
        run.shards_until_ms = Some(until.0);
        Ok(has_lapsed.then_some(status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_backup::BackupId;
    use lakeport_types::NodeId;

    const HOUR: u64 = 3_600_000;

    fn run(started_ms: u64) -> Run {
        Run {
            id: BackupId::parse("20260301T120000.000Z-00000000-0001").unwrap(),
            started_ms,
            node: NodeId(1),
            incarnation: 1,
            error: None,
            shards_until_ms: None,
        }
    }

    fn every(hours: Option<u64>) -> Retention {
        Retention {
            grace: Duration::from_hours(1),
            shortened: None,
            every: hours.map(Duration::from_hours),
        }
    }

    #[test]
    fn garbage_is_kept_for_the_newest_scheduled_backup_for_a_bounded_time() {
        let status = Status {
            last_success: Some(run(HOUR)),
            running: Some(run(25 * HOUR)),
            last_failure: None,
        };
        let since = |hours, now| {
            let since = every(hours).needed_since(&status, TimestampMs(now * HOUR));
            since.map(|since| (since.0 + CLOCK_MARGIN_MS) / HOUR)
        };
        assert_eq!(since(Some(24), 49), Some(1));
        assert_eq!(since(Some(24), 50), Some(25));
        assert_eq!(since(Some(24), 74), None);
        assert_eq!(since(Some(1_000), 194), None);
        assert_eq!(since(None, 1), None);
    }

    #[test]
    fn coverage_is_never_longer_than_garbage_is_kept() {
        let mut retention = every(Some(24));
        let mut newest = run(0);
        assert_eq!(retention.shards_until(&newest).0, 48 * HOUR);
        retention.every = None;
        assert_eq!(retention.shards_until(&newest).0, HOUR);
        retention.shortened = Some(Duration::from_mins(5));
        assert_eq!(retention.shards_until(&newest).0, 300_000);
        newest.shards_until_ms = Some(300_000);
        assert_eq!(every(Some(24)).shards_until(&newest).0, 300_000);
    }

    #[test]
    fn warnings_name_their_remedy() {
        let at = |retention: &Retention, hours| {
            retention.warnings(Some(&run(0)), TimestampMs(hours * HOUR))
        };
        assert!(at(&every(Some(1)), 2).is_empty() && at(&every(None), 99).is_empty());
        assert!(at(&every(Some(1)), 3)[0].contains("backup create"));
        assert!(at(&every(Some(24)), 0).is_empty());
        let mut full = every(None);
        full.shortened = Some(Duration::from_mins(5));
        assert!(at(&full, 0)[0].contains("only 5m"));
    }
}
