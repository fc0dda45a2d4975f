//! Watches this node's wall clock, and records the cluster time.
//!
//! A node whose clock differs from the others' refuses valid signatures and accepts expired tokens,
//! so it reports that it is not ready and leads nothing. A clock that differs from the cluster time
//! only pauses irreversible actions.

use super::groups::Groups;
use crate::group::RaftGroup;
use lakeport_jobs::{Failure, Job};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{
    ClockPaused, Freshness, MetadataClient, MetadataError, Plane, STEP_MAX, is_future,
};
use lakeport_proto::control::{self, ClockRow, SetClock};
use lakeport_proto::index;
use lakeport_settings_core::CLOCK_MAX_DOWNTIME;
use std::mem::discriminant;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_secs(1);
/// How often the voters' clocks are compared while the cluster time is not paused.
const COMPARE_EVERY: Duration = Duration::from_secs(10);
/// How often the cluster time is recorded. This is well within the step that a starting node
/// accepts.
const RECORD_EVERY_MS: u64 = 60_000;

/// The error of this node's clock in milliseconds, or 0 if none is known.
#[derive(Default)]
pub(crate) struct ClockError(AtomicU64);

impl ClockError {
    pub(super) fn get(&self) -> Option<Duration> {
        let ms = self.0.load(Ordering::Relaxed);
        (ms > 0).then(|| Duration::from_millis(ms))
    }

    /// Stores the result of a comparison, and logs when the clock becomes wrong or correct.
    fn set(&self, wrong_by: Option<u64>) {
        let before = self.0.swap(wrong_by.unwrap_or(0), Ordering::Relaxed);
        match (before, wrong_by) {
            (0, Some(ms)) => {
                tracing::error!(wrong_by_ms = ms, "this node's clock is wrong");
            }
            (1.., None) => tracing::info!("this node's clock is correct again"),
            _ => {}
        }
    }
}

/// Runs on every node.
pub(super) async fn run(groups: Arc<Groups>, job: Job) {
    let mut compared = None::<Instant>;
    let mut reported = None;
    while let Some(control) = groups.local(Plane::Control) {
        job.round(async {
            let is_paused = groups.deps.clock_guard.now().is_err();
            if is_paused || compared.is_none_or(|at| at.elapsed() >= COMPARE_EVERY) {
                compared = Some(Instant::now());
                groups.compare_clocks(&control).await;
            }
            // Without a quorum there is nothing to decide, and other jobs report that.
            let Ok(view) = groups.control(Freshness::Confirmed).await else {
                return Ok(());
            };
            let recorded = groups.record_time(&control, &view, is_paused).await;
            groups.report_time(&mut reported);
            recorded
        })
        .await;
        job.pause(EVERY).await;
    }
}

impl Groups {
    async fn compare_clocks(&self, control: &RaftGroup) {
        let wrong_by = control.clock_wrong_by(&*self.transport).await;
        self.clock_error.set(wrong_by);
        self.deps.clock_guard.set_disputed(self.clock_error.get());
        if wrong_by.is_some() {
            self.hand_over().await;
        }
    }

    /// Ends a pause that has a plausible cause, and records the cluster time when that is due.
    /// `was_paused` means that the clocks were just compared because of the pause.
    async fn record_time(
        &self,
        control: &RaftGroup,
        view: &ControlView,
        was_paused: bool,
    ) -> Result<(), Failure> {
        let guard = &self.deps.clock_guard;
        let recorded = view.counters().clock;
        // An idle cluster of an earlier release has old timestamps, so the other nodes' clocks
        // vouch for this one instead.
        let is_vouched_for = recorded.is_none() && !control.is_alone();
        let max_downtime =
            if is_vouched_for { Duration::MAX } else { CLOCK_MAX_DOWNTIME.get(view) };
        let may_settle = was_paused || control.is_alone();
        let mut settlement = guard.settlement(max_downtime).filter(|_| may_settle);
        if let Some(row) = settlement.take_if(|_| recorded.is_none()) {
            let downtime = row.downtime.filter(|_| !is_vouched_for);
            guard.assume(ClockRow { downtime, ..row });
        }
        if !control.leads() {
            return Ok(());
        }
        let row = settlement.unwrap_or_else(|| guard.checkpoint());
        // A plausible downtime must not be recorded as a jump.
        let is_unsettled = !was_paused && guard.now().is_err() && settlement.is_none();
        let must_rewind = guard.now().is_ok_and(|now| is_future(view.committed_time().0, now));
        if is_unsettled || !(must_rewind || recorded.is_none_or(|old| needs_recording(&old, &row)))
        {
            return Ok(());
        }
        let command =
            control::command::Kind::SetClock(SetClock { row: Some(row), is_confirmation: false });
        // A refusal means that another record came first. The next round starts from that one.
        self.propose_control(command).await?;
        self.control(Freshness::Linearizable).await?;
        Ok(())
    }

    fn report_time(&self, reported: &mut Option<ClockPaused>) {
        let status = self.deps.clock_guard.status();
        metrics::gauge!("lakeport_clock_paused").set(f64::from(u8::from(status.paused.is_some())));
        let offset_ms = status.wall.0 as f64 - status.trusted.0 as f64;
        metrics::gauge!("lakeport_clock_offset_seconds").set(offset_ms / 1_000.0);
        if status.paused.as_ref().map(discriminant) == reported.as_ref().map(discriminant) {
            return;
        }
        *reported = status.paused;
        match status.paused {
            Some(why) => tracing::error!("{why}"),
            None => {
                tracing::info!("the clock agrees with the cluster time; expiry and cleanup resume")
            }
        }
    }

    /// Refuses an operator's confirmation of a clock that a majority of the voters does not share.
    pub(super) async fn check_confirmation(
        &self,
        command: &control::command::Kind,
    ) -> Option<control::outcome::Kind> {
        if !matches!(command, control::command::Kind::SetClock(set) if set.is_confirmation) {
            return None;
        }
        let group = self.local(Plane::Control)?;
        let is_shared = group.clock_is_shared(&*self.transport).await;
        (!is_shared).then(|| {
            control::outcome::Kind::Refused(control::Refused {
                reason: control::Reason::WrongState.into(),
                detail: "most nodes have a different time than this one, or do not respond: synchronise the clocks first"
                    .to_owned(),
            })
        })
    }

    /// Refuses to end or weaken a retention that is still in force by the cluster time. This is
    /// needed while the clock is in doubt and the cluster time is not recorded yet, because the
    /// index then expires retention by its own timestamps.
    pub(super) async fn check_lock(
        &self,
        group: lakeport_types::IndexGroupId,
        command: &index::command::Kind,
    ) -> Result<Option<index::outcome::Kind>, MetadataError> {
        use index::command::Kind;
        let (bucket_id, key, version_id) = match command {
            Kind::DeleteObject(c) if !c.version_id.is_empty() => {
                (c.bucket_id, &c.key, &c.version_id)
            }
            Kind::SetObjectLock(c) if c.lock.is_some_and(|lock| lock.legal_hold == 0) => {
                (c.bucket_id, &c.key, &c.version_id)
            }
            _ => return Ok(None),
        };
        let lookup = index::query::Kind::Lookup(index::Lookup {
            bucket_id,
            key: key.clone(),
            version_id: version_id.clone(),
        });
        let index::answer::Kind::Object(version) = self.query_index(group, lookup).await? else {
            return Ok(None);
        };
        let lock = version.lock.unwrap_or_default();
        let is_governance = lock.mode() == index::RetentionMode::Governance;
        let is_allowed = match command {
            Kind::DeleteObject(c) => is_governance && c.bypass_governance,
            Kind::SetObjectLock(c) => {
                let new = c.lock.unwrap_or_default();
                (is_governance && c.bypass_governance)
                    || (new.mode == lock.mode && new.retain_until_ms >= lock.retain_until_ms)
            }
            _ => true,
        };
        // Legal holds don't depend on the time.
        let retention = index::ObjectLock { legal_hold: 0, ..lock };
        let is_locked =
            !is_allowed && self.deps.clock_guard.is_locked(&retention, version.modified_ms);
        Ok(is_locked.then(|| {
            index::outcome::Kind::Refused(index::Refused {
                reason: index::Reason::ObjectLocked.into(),
                detail:
                    "its retention has not ended by the cluster time: see `lakeport admin clock status`"
                        .to_owned(),
            })
        }))
    }
}

fn needs_recording(old: &ClockRow, new: &ClockRow) -> bool {
    let step = Duration::from_millis(old.offset_ms.abs_diff(new.offset_ms));
    old.decisions != new.decisions
        || step > STEP_MAX
        || new.trusted_ms >= old.trusted_ms.saturating_add(RECORD_EVERY_MS)
}
