//! One node's account of the cluster time.

use super::{ClockPaused, STEP_MAX, STEP_MAX_MS, retention_time};
use lakeport_env::Clock;
use lakeport_proto::control::{ClockGap, ClockRow};
use lakeport_proto::index::{ClusterTime, ObjectLock, RetentionDelay};
use lakeport_types::TimestampMs;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// A wall clock that stays ahead for so long dates new writes. If it is right, older dates would make them expire early;
/// if it is wrong, their dates can be repaired.
const STAMPS_FOLLOW_AFTER: Duration = Duration::from_secs(60);

/// A change of the wall clock's offset by more than this is a new jump.
const JITTER_MS: u64 = 5_000;

/// A restart during a pause adds its downtime to the offset. Up to this much, it is still the same jump.
const RESTART_MAX_MS: u64 = 24 * 3_600_000;

/// Keeps the cluster time on one node.
pub struct ClockGuard {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockStatus {
    pub wall: TimestampMs,
    /// The cluster time. It keeps running during a pause.
    pub trusted: TimestampMs,
    pub paused: Option<ClockPaused>,
    /// Whether the control plane has recorded the cluster time, which its leader does soon after a bootstrap or an upgrade.
    pub is_recorded: bool,
    /// How much later than their date compliance retentions from before a jump or a downtime end, at most.
    pub compliance_delay: Duration,
}

/// What a leader's stamps must respect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StampBounds {
    /// No stamp is earlier.
    pub min: TimestampMs,
    /// Whether stamps that lie in the future return to `min`.
    pub may_rewind: bool,
}

struct State {
    /// The cluster time, since the Unix epoch.
    trusted: Duration,
    /// The monotonic and the wall clock at the last reading.
    at: Duration,
    wall_ms: u64,
    /// The newest record. Its sequence is 0 until there is one.
    row: ClockRow,
    /// Whether control state has been seen.
    is_synced: bool,
    /// The process has started, and it is not settled yet how long the store was off.
    is_resuming: bool,
    disputed: Option<Duration>,
    jump: Jump,
}

/// The last change of the wall clock's offset.
#[derive(Clone, Copy)]
struct Jump {
    offset_ms: i64,
    wall_ms: u64,
    at: Duration,
}

impl ClockGuard {
    /// The guard of a process that starts. `last_stamp` is the newest stamp in its logs, or 0 in a new store; it stands
    /// for the record until there is one.
    pub fn new(clock: Arc<dyn Clock>, last_stamp: TimestampMs) -> Arc<Self> {
        let wall_ms = clock.wall().0;
        let at = clock.monotonic();
        let trusted_ms = Some(last_stamp.0).filter(|ms| *ms > 0).unwrap_or(wall_ms);
        let state = State {
            trusted: Duration::from_millis(trusted_ms),
            at,
            wall_ms,
            row: ClockRow::default(),
            is_synced: false,
            is_resuming: true,
            disputed: None,
            jump: Jump { offset_ms: difference(wall_ms, trusted_ms), wall_ms, at },
        };
        let state = Mutex::new(state);
        Arc::new(Self { clock, state })
    }

    /// The time for an irreversible action.
    pub fn now(&self) -> Result<TimestampMs, ClockPaused> {
        self.read(|state| state.now())
    }

    /// As [`Self::now`], for an action that only needs something to be at least `age` old by its stamp. A clock that is
    /// ahead measures that too, once it has run evenly for so long.
    pub fn now_for_age(&self, age: Duration) -> Result<TimestampMs, ClockPaused> {
        let needed = age.saturating_add(STAMPS_FOLLOW_AFTER);
        self.read(|state| match state.now() {
            Err(ClockPaused::Ahead(_)) if state.stamps_follow() && state.steady() >= needed => {
                Ok(TimestampMs(state.wall_ms))
            }
            now => now,
        })
    }

    /// The time for a schedule that goes on during a pause.
    pub fn running_time(&self) -> TimestampMs {
        self.read(|state| state.now().unwrap_or(TimestampMs(state.trusted_ms())))
    }

    /// Whether Object Lock keeps a version from being deleted. The index decides by the same rule.
    pub fn is_locked(&self, lock: &ObjectLock, modified_ms: u64) -> bool {
        lock.is_active(retention_time(&self.command_time(), lock, modified_ms))
    }

    /// The time that an index command carries.
    pub fn command_time(&self) -> ClusterTime {
        self.read(|state| {
            let gaps = [state.row.confirmed, state.row.downtime];
            let delays = gaps.into_iter().flatten().map(|gap| RetentionDelay {
                before_ms: gap.before_ms,
                delay_ms: state.left_of(Some(gap)),
            });
            ClusterTime {
                now_ms: state.earliest_ms(),
                paused: state.now().is_err(),
                delays: delays.filter(|delay| delay.delay_ms > 0).collect(),
            }
        })
    }

    pub fn status(&self) -> ClockStatus {
        self.read(|state| ClockStatus {
            wall: TimestampMs(state.wall_ms),
            trusted: TimestampMs(state.trusted_ms()),
            paused: state.now().err(),
            is_recorded: state.is_recorded(),
            compliance_delay: Duration::from_millis(state.delay_ms()),
        })
    }

    /// `None` until control state has been seen.
    pub fn stamp_bounds(&self) -> Option<StampBounds> {
        self.read(|state| {
            let now = state.now();
            let min = match now {
                Ok(now) => now,
                Err(ClockPaused::Ahead(_)) if state.stamps_follow() => TimestampMs(state.wall_ms),
                Err(_) => TimestampMs(state.trusted_ms()),
            };
            let may_rewind = now.is_ok() && state.is_recorded();
            state.is_synced.then_some(StampBounds { min, may_rewind })
        })
    }

    /// Takes note of the record in confirmed control state.
    pub fn observe(&self, row: Option<ClockRow>) {
        self.read(|state| {
            state.is_synced = true;
            if let Some(row) = row.filter(|row| row.sequence > state.row.sequence) {
                state.adopt(row);
            }
        });
    }

    /// Takes note of by how much this node's clock differs from those of most voters.
    pub fn set_disputed(&self, by: Option<Duration>) {
        self.state.lock().disputed = by;
    }

    /// The record of the time as it is now.
    pub fn checkpoint(&self) -> ClockRow {
        self.read(|state| state.checkpoint())
    }

    /// The record that ends a pause without an operator, if the clock is plausible: the store was off for at most
    /// `max_downtime`, or the clock has taken back what recently passed for a downtime.
    pub fn settlement(&self, max_downtime: Duration) -> Option<ClockRow> {
        self.read(|state| {
            let left_ms = state.left_of(state.row.downtime);
            let wall_ms = state.wall_ms;
            let (before_ms, delay_ms) = match state.now().err()? {
                ClockPaused::Ahead(by) if state.is_resuming && by <= max_downtime => {
                    // A restart does not make a jump plausible that was seen before it.
                    let seen_ms = u64::try_from(state.row.offset_ms).unwrap_or(0);
                    if seen_ms > STEP_MAX_MS && millis(by) + STEP_MAX_MS >= seen_ms {
                        return None;
                    }
                    (state.jump.wall_ms, left_ms.max(millis(by)))
                }
                ClockPaused::Behind(by) if left_ms > 0 => {
                    let gap = state.row.downtime?;
                    if millis(by) > gap.until_ms.saturating_sub(gap.before_ms) + STEP_MAX_MS {
                        return None;
                    }
                    (wall_ms, left_ms.saturating_sub(millis(by)))
                }
                _ => return None,
            };
            Some(ClockRow { downtime: gap(before_ms, wall_ms, delay_ms), ..state.decision() })
        })
    }

    /// The record by which an operator accepts the wall clock; `None` if it agrees with the cluster time.
    pub fn confirmation(&self) -> Option<ClockRow> {
        self.read(|state| {
            let proven_ms = state.trusted_ms().saturating_sub(state.delay_ms());
            let delay_ms = state.wall_ms.saturating_sub(proven_ms);
            let before_ms = if state.offset_ms() > 0 { state.jump.wall_ms } else { state.wall_ms };
            (!state.agrees()).then(|| ClockRow {
                confirmed: gap(before_ms, state.wall_ms, delay_ms),
                downtime: None,
                ..state.decision()
            })
        })
    }

    /// Applies a decision on this node alone, where the control plane can't record it.
    pub fn assume(&self, row: ClockRow) {
        self.read(|state| {
            let sequence = state.row.sequence;
            state.adopt(ClockRow { sequence, ..row });
        });
    }

    fn read<T>(&self, read: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        state.advance(self.clock.monotonic(), self.clock.wall().0);
        read(&mut state)
    }
}

impl State {
    fn advance(&mut self, at: Duration, wall_ms: u64) {
        let before = self.trusted;
        let elapsed = at.saturating_sub(self.at);
        (self.at, self.wall_ms) = (at, wall_ms);
        self.trusted = before.saturating_add(elapsed);
        if self.agrees() {
            let fastest = self.trusted.saturating_add(elapsed);
            self.trusted = Duration::from_millis(wall_ms).clamp(before, fastest);
            if self.is_resuming && self.is_synced {
                self.resume();
            }
        }
        self.note_jump();
    }

    fn resume(&mut self) {
        self.trusted = Duration::from_millis(self.wall_ms);
        self.is_resuming = false;
    }

    fn note_jump(&mut self) {
        let offset_ms = self.offset_ms();
        if offset_ms.abs_diff(self.jump.offset_ms) > JITTER_MS {
            self.jump = Jump { offset_ms, wall_ms: self.wall_ms, at: self.at };
        }
    }

    /// A checkpoint is a lower bound that may be old, so it only helps a node that has fallen behind. A decision
    /// replaces this node's account.
    fn adopt(&mut self, row: ClockRow) {
        let is_first = !self.is_recorded();
        let is_decision = row.decisions != self.row.decisions;
        let was_paused = row.offset_ms.unsigned_abs() > STEP_MAX_MS;
        self.row = row;
        if !is_first && !was_paused {
            // A leader has vouched for the time while this process ran.
            self.is_resuming = false;
        }
        let is_behind = row.trusted_ms > self.trusted_ms().saturating_add(STEP_MAX_MS);
        if !(is_first || is_decision || is_behind) {
            return;
        }
        self.trusted = Duration::from_millis(row.trusted_ms);
        if self.agrees() {
            self.resume();
        }
        self.note_jump();
        let is_same_jump = self.offset_ms().abs_diff(row.offset_ms) <= RESTART_MAX_MS;
        if was_paused && row.offset_ms > 0 && is_same_jump {
            self.jump.wall_ms = self.jump.wall_ms.min(row.jumped_ms);
        }
    }

    fn checkpoint(&self) -> ClockRow {
        ClockRow {
            sequence: self.row.sequence + 1,
            trusted_ms: self.trusted_ms(),
            offset_ms: self.offset_ms(),
            jumped_ms: self.jump.wall_ms,
            ..self.row
        }
    }

    /// The record that sets the cluster time to the wall clock.
    fn decision(&self) -> ClockRow {
        ClockRow {
            decisions: self.row.decisions + 1,
            trusted_ms: self.wall_ms,
            offset_ms: 0,
            ..self.checkpoint()
        }
    }

    fn now(&self) -> Result<TimestampMs, ClockPaused> {
        let by = Duration::from_millis(self.offset_ms().unsigned_abs());
        match self.disputed {
            _ if !self.is_synced => Err(ClockPaused::Unknown),
            Some(by) => Err(ClockPaused::Disputed(by)),
            None if by <= STEP_MAX => Ok(TimestampMs(self.earliest_ms())),
            None if self.offset_ms() > 0 => Err(ClockPaused::Ahead(by)),
            None => Err(ClockPaused::Behind(by)),
        }
    }

    /// Whichever of the two is wrong, it is at least this late.
    fn earliest_ms(&self) -> u64 {
        self.trusted_ms().min(self.wall_ms)
    }

    fn stamps_follow(&self) -> bool {
        self.is_resuming || (self.is_recorded() && self.steady() >= STAMPS_FOLLOW_AFTER)
    }

    fn steady(&self) -> Duration {
        self.at.saturating_sub(self.jump.at)
    }

    fn delay_ms(&self) -> u64 {
        self.left_of(self.row.confirmed) + self.left_of(self.row.downtime)
    }

    /// How much of a gap compliance retention has yet to count.
    fn left_of(&self, gap: Option<ClockGap>) -> u64 {
        gap.map_or(0, |gap| gap.until_ms.saturating_sub(self.trusted_ms()))
    }

    fn agrees(&self) -> bool {
        self.offset_ms().unsigned_abs() <= STEP_MAX_MS
    }

    fn is_recorded(&self) -> bool {
        self.row.sequence > 0
    }

    fn offset_ms(&self) -> i64 {
        difference(self.wall_ms, self.trusted_ms())
    }

    fn trusted_ms(&self) -> u64 {
        millis(self.trusted)
    }
}

fn gap(before_ms: u64, now_ms: u64, delay_ms: u64) -> Option<ClockGap> {
    (delay_ms > 0).then_some(ClockGap { before_ms, until_ms: now_ms.saturating_add(delay_ms) })
}

fn difference(a_ms: u64, b_ms: u64) -> i64 {
    let size = i64::try_from(a_ms.abs_diff(b_ms)).unwrap_or(i64::MAX);
    if a_ms >= b_ms { size } else { -size }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
