//! The guard through jumps, restarts and decisions.

use super::*;
use lakeport_env::{Clock, ManualClock};
use lakeport_proto::control::ClockRow;
use proptest::prelude::*;
use std::sync::Arc;

const START: u64 = 1_800_000_000_000;
const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// A node that leads the control plane.
struct Node {
    clock: Arc<ManualClock>,
    guard: Arc<ClockGuard>,
    row: ClockRow,
    true_ms: u64,
}

impl Node {
    fn new() -> Self {
        let clock = Arc::new(ManualClock::at(TimestampMs(START)));
        let guard = ClockGuard::new(clock.clone(), TimestampMs(0));
        let row = guard.checkpoint();
        guard.observe(Some(row));
        Self { clock, guard, row, true_ms: START }
    }

    fn record(&mut self, row: ClockRow) {
        assert_eq!(row.sequence, self.row.sequence + 1);
        self.row = row;
        self.guard.observe(Some(row));
    }

    /// A round of the clock watch.
    fn watch(&mut self) {
        let settlement = self.guard.settlement(Duration::from_millis(DAY));
        self.record(settlement.unwrap_or_else(|| self.guard.checkpoint()));
    }

    fn pass(&mut self, ms: u64) {
        self.true_ms += ms;
        self.clock.advance(Duration::from_millis(ms));
    }

    fn run(&mut self, ms: u64) {
        self.pass(ms);
        self.watch();
    }

    /// Sets the clock so much ahead of the true time.
    fn set(&mut self, ahead_ms: u64, behind_ms: u64) {
        self.clock.set_wall(TimestampMs(self.true_ms + ahead_ms - behind_ms));
        self.watch();
    }

    fn restart(&mut self, off_ms: u64, ahead_ms: u64) {
        self.pass(off_ms);
        self.clock.set_wall(TimestampMs(self.true_ms + ahead_ms));
        self.guard = ClockGuard::new(self.clock.clone(), self.clock.wall());
        assert_eq!(self.guard.now(), Err(ClockPaused::Unknown));
        self.guard.observe(Some(self.row));
        self.watch();
    }

    fn confirm(&mut self) {
        if let Some(row) = self.guard.confirmation() {
            self.record(row);
        }
    }

    fn is_right(&self) -> bool {
        self.guard.now() == Ok(TimestampMs(self.true_ms))
    }

    fn holds(&self, mode: RetentionMode, modified_ms: u64, retain_until_ms: u64) -> bool {
        let lock = ObjectLock { mode: mode.into(), retain_until_ms, legal_hold: 0 };
        self.guard.is_locked(&lock, modified_ms)
    }
}

#[test]
fn a_jump_pauses_until_the_clock_returns() {
    for (ahead, behind) in [(400 * DAY, 0), (6 * MINUTE, 0), (0, 400 * DAY), (0, 6 * MINUTE)] {
        let mut node = Node::new();
        node.set(ahead, behind);
        node.run(3 * DAY);
        assert!(node.guard.now().is_err());
        assert!(node.holds(RetentionMode::Governance, START, node.true_ms + 1));
        node.set(0, 0);
        assert!(node.is_right());
    }
}

#[test]
fn a_small_step_is_followed_at_twice_the_speed() {
    let mut node = Node::new();
    node.set(4 * MINUTE, 0);
    node.run(MINUTE);
    assert_eq!(node.guard.now(), Ok(TimestampMs(START + 2 * MINUTE)));
    node.run(10 * MINUTE);
    assert_eq!(node.guard.now(), Ok(node.clock.wall()));
}

#[test]
fn small_steps_add_up_to_a_pause() {
    let mut node = Node::new();
    for n in 1..=3 {
        node.set(n * 4 * MINUTE, 0);
        node.run(1_000);
    }
    assert!(matches!(node.guard.now(), Err(ClockPaused::Ahead(_))));
}

#[test]
fn only_a_long_downtime_needs_a_confirmation() {
    let mut node = Node::new();
    node.restart(20 * HOUR, 0);
    assert!(node.is_right());
    node.restart(90 * DAY, 0);
    assert_eq!(node.guard.now(), Err(ClockPaused::Ahead(Duration::from_millis(90 * DAY))));
    assert_eq!(node.guard.stamp_bounds().unwrap().min, node.clock.wall());
    node.confirm();
    assert!(node.is_right());
}

#[test]
fn a_start_with_a_wrong_clock_leaves_no_trace() {
    for ahead in [3_650 * DAY, 20 * HOUR] {
        let mut node = Node::new();
        node.restart(HOUR, ahead);
        node.run(MINUTE);
        assert!(node.holds(RetentionMode::Compliance, START, START + 2 * HOUR));
        node.set(0, 0);
        assert!(node.is_right());

        node.restart(0, ahead);
        node.restart(HOUR, 0);
        assert!(node.is_right());
    }
}

#[test]
fn a_restart_does_not_turn_a_jump_into_downtime() {
    let mut node = Node::new();
    node.set(10 * HOUR, 0);
    node.restart(MINUTE, 10 * HOUR);
    assert!(matches!(node.guard.now(), Err(ClockPaused::Ahead(_))));
}

#[test]
fn compliance_retention_counts_a_confirmed_jump_gradually() {
    let mut node = Node::new();
    node.restart(100 * DAY, 0);
    let written = node.true_ms;
    let until = START + 60 * DAY;
    node.run(HOUR);
    node.restart(HOUR, 0);
    node.confirm();
    assert!(!node.holds(RetentionMode::Governance, START, until));
    assert!(!node.holds(RetentionMode::Compliance, written, written + HOUR));
    assert!(node.holds(RetentionMode::Compliance, START + 3_650 * DAY, until));
    node.run(29 * DAY);
    assert!(node.holds(RetentionMode::Compliance, START, until));
    node.run(DAY);
    assert!(!node.holds(RetentionMode::Compliance, START, until));
    node.run(71 * DAY);
    assert_eq!(node.guard.status().compliance_delay, Duration::ZERO);
}

#[test]
fn locks_hold_in_a_store_whose_stamps_lie_in_the_future() {
    let mut node = Node::new();
    node.guard = ClockGuard::new(node.clock.clone(), TimestampMs(START + 3_650 * DAY));
    node.row = ClockRow::default();
    node.guard.observe(None);
    node.watch();
    assert!(matches!(node.guard.now(), Err(ClockPaused::Behind(_))));
    assert!(node.holds(RetentionMode::Compliance, START - DAY, START + DAY));
    node.confirm();
    assert!(node.is_right() && node.guard.stamp_bounds().unwrap().may_rewind);
    assert_eq!(node.guard.status().compliance_delay, Duration::ZERO);
}

#[test]
fn a_clock_that_runs_evenly_tells_short_ages() {
    let mut node = Node::new();
    let grace = Duration::from_millis(HOUR);
    node.restart(90 * DAY, 0);
    node.run(HOUR);
    assert!(node.guard.now_for_age(grace).is_err());
    node.run(MINUTE);
    assert_eq!(node.guard.now_for_age(grace), Ok(node.clock.wall()));
    node.set(DAY, 0);
    assert!(node.guard.now_for_age(grace).is_err());
}

#[test]
fn a_late_checkpoint_sets_no_node_back() {
    let mut node = Node::new();
    let late = node.guard.checkpoint();
    node.pass(HOUR);
    node.record(late);
    assert!(node.is_right());
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Run(u64),
    Set(u64, u64),
    Restart(u64),
    Confirm,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let offset = || prop::sample::select(vec![0, 4 * MINUTE, 2 * DAY, 400 * DAY]);
    let step = prop_oneof![
        (0..DAY).prop_map(Step::Run),
        (offset(), offset()).prop_map(|(ahead, behind)| Step::Set(ahead, behind)),
        prop::sample::select(vec![0, 2 * DAY, 400 * DAY]).prop_map(Step::Restart),
        Just(Step::Confirm),
    ];
    prop::collection::vec(step, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    /// Every start and decision may add one small step.
    #[test]
    fn only_a_confirmation_moves_the_time_far(steps in steps()) {
        let mut node = Node::new();
        for (n, step) in (1u64..).zip(steps) {
            match step {
                Step::Run(ms) => node.run(ms),
                Step::Set(ahead, behind) => node.set(ahead, behind),
                Step::Restart(ahead) => node.restart(0, ahead),
                Step::Confirm => {}
            }
            if let Ok(now) = node.guard.now() {
                prop_assert!(now.0.abs_diff(node.true_ms) <= n * STEP_MAX_MS, "{step:?}");
            }
        }
    }

    #[test]
    fn nothing_makes_compliance_retention_run_faster_than_twice_the_time(steps in steps()) {
        let mut node = Node::new();
        node.run(HOUR);
        for (n, step) in (1u64..).zip(steps) {
            match step {
                Step::Run(ms) => node.run(ms),
                Step::Set(ahead, behind) => node.set(ahead, behind),
                Step::Restart(ahead) => node.restart(0, ahead),
                Step::Confirm => node.confirm(),
            }
            let fastest = START + 2 * (node.true_ms - START) + 2 * n * STEP_MAX_MS;
            prop_assert!(node.holds(RetentionMode::Compliance, START, fastest + 1), "{step:?}");
        }
    }
}
