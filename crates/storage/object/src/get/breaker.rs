//! When one drive is so slow beside the others that nobody should wait for it.

use lakeport_env::Backoff;
use std::time::Duration;
use tokio::time::Instant;

/// Evidence that condemns a drive: four late reads in a row while the others are in time, more when late
/// reads are common.
const CONDEMNED_AT: f32 = 3.5;

/// How much more often than usual reads of a drive must be late for evidence to gather: twice as often, and
/// this on top.
const MARGIN: f32 = 0.1;

/// However common late reads are, a drive whose reads are all late stands out in the end.
const EXPECTED_MAX: f32 = 0.9;

/// How long a drive is left alone. The time doubles if the drive was also slow recently.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(60));

/// A drive that was in time for so long has its past forgiven.
const FORGIVEN_AFTER: Duration = Duration::from_secs(300);

/// Reads that a drive has to answer in time while nobody waits for them. A device that may do so many
/// requests a second answers the first few at once: a single one proves nothing.
const TRIAL_READS: u32 = 16;

/// Late reads that end a trial. One may be bad luck.
const TRIAL_LATE: u32 = 2;

/// A read of a drive that was also sought elsewhere, or came so soon that it was not.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    pub(super) began: Instant,
    /// Whether others had the bytes first, though they were asked later.
    pub(super) late: bool,
}

/// What is thought of one drive.
///
/// Trust is lost by a cumulative sum test: each late read adds to the evidence, each one in time takes away
/// what is expected of any drive. So a stall of the whole machine condemns nobody, and a drive that has
/// become slow is found out by a few reads.
#[derive(Debug)]
pub(super) struct Breaker {
    state: State,
    n_relapses: u32,
    /// When it was trusted again.
    trusted_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// Asked first.
    Trusted {
        evidence: f32,
        /// When the last late read began that was counted.
        counted: Option<Instant>,
    },
    /// Not asked while others can do without it.
    Shunned { until: Instant },
    /// Asked beside the others.
    OnTrial { in_time: u32, late: u32 },
}

impl Default for Breaker {
    fn default() -> Self {
        Self {
            state: State::Trusted { evidence: 0.0, counted: None },
            n_relapses: 0,
            trusted_since: None,
        }
    }
}

impl Breaker {
    /// Whether it is time to ask the drive beside the others, without waiting for it.
    pub(super) fn is_on_trial(&mut self, now: Instant) -> bool {
        match self.state {
            State::Trusted { .. } => return false,
            State::Shunned { until } if now < until => return false,
            State::Shunned { .. } => {
                self.state = State::OnTrial { in_time: 0, late: 0 };
            }
            State::OnTrial { .. } => {}
        }
        true
    }

    /// Whether others are asked before the drive.
    pub(super) fn is_shunned(&self) -> bool {
        !matches!(self.state, State::Trusted { .. })
    }

    /// Whether it is too early to try the drive out again.
    pub(super) fn is_left_alone(&self, now: Instant) -> bool {
        matches!(self.state, State::Shunned { until } if now < until)
    }

    /// Learns from a read. `usual` is the share of late reads among those of all drives, and `apart` how
    /// far apart two late reads have to begin to be two pieces of evidence: one hiccup delays everything
    /// that is under way.
    pub(super) fn learn(&mut self, read: Outcome, usual: f32, apart: Duration, now: Instant) {
        match &mut self.state {
            State::Trusted { evidence, counted } => {
                let expected = (2.0 * usual + MARGIN).min(EXPECTED_MAX);
                if !read.late {
                    *evidence = (*evidence - expected).max(0.0);
                } else if counted.is_none_or(|last| read.began >= last + apart) {
                    *counted = Some(read.began);
                    *evidence += 1.0 - expected;
                }
                if *evidence >= CONDEMNED_AT {
                    self.condemn(now);
                }
            }
            // It was on its way before.
            State::Shunned { .. } => {}
            State::OnTrial { in_time, late } => {
                if read.late {
                    *late += 1
                } else {
                    *in_time += 1
                }
                if *late >= TRIAL_LATE {
                    self.condemn(now);
                } else if *in_time >= TRIAL_READS {
                    let n_relapses = self.n_relapses;
                    *self = Self { n_relapses, trusted_since: Some(now), ..Self::default() };
                }
            }
        }
    }

    fn condemn(&mut self, now: Instant) {
        let is_relapse = match self.state {
            State::Trusted { .. } => self
                .trusted_since
                .is_some_and(|since| now.saturating_duration_since(since) < FORGIVEN_AFTER),
            _ => true,
        };
        self.n_relapses = if is_relapse { self.n_relapses + 1 } else { 0 };
        self.state = State::Shunned { until: now + BACKOFF.pause(self.n_relapses) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const APART: Duration = Duration::from_millis(10);
    const RARE: f32 = 0.01;

    struct Reads {
        breaker: Breaker,
        now: Instant,
    }

    impl Reads {
        fn new() -> Self {
            Self { breaker: Breaker::default(), now: Instant::now() }
        }

        /// Reads one after the other; returns after how many the drive is shunned.
        fn all(&mut self, late: bool, usual: f32, n: usize) -> Option<usize> {
            (1..=n).find(|_| {
                let began = self.now;
                self.now += APART;
                let read = Outcome { began, late };
                self.breaker.learn(read, usual, APART, self.now);
                matches!(self.breaker.state, State::Shunned { .. })
            })
        }

        /// How long the drive is left alone from now on.
        fn pause(&self) -> Duration {
            match self.breaker.state {
                State::Shunned { until } => until - self.now,
                _ => Duration::ZERO,
            }
        }
    }

    #[test]
    fn a_few_late_reads_in_a_row_are_enough_where_they_are_rare() {
        let after = |usual| Reads::new().all(true, usual, 100);
        assert_eq!(after(RARE), Some(4));
        assert_eq!(after(0.125), Some(6));
        assert!(after(0.5) > Some(30), "all drives are slow");
    }

    #[test]
    fn now_and_then_a_late_read_is_forgiven() {
        let mut reads = Reads::new();
        for _ in 0..1_000 {
            assert_eq!(reads.all(true, RARE, 2), None);
            assert_eq!(reads.all(false, RARE, 18), None);
        }
    }

    /// The machine stands still for a moment, and a hundred reads are late together.
    #[test]
    fn one_hiccup_is_one_piece_of_evidence() {
        let mut reads = Reads::new();
        let read = Outcome { began: reads.now, late: true };
        for _ in 0..100 {
            reads.breaker.learn(read, RARE, APART, reads.now);
        }
        assert!(!reads.breaker.is_shunned());
    }

    #[test]
    fn a_shunned_drive_is_tried_out_and_left_alone_for_longer_each_time() {
        let mut reads = Reads::new();
        reads.all(true, RARE, 4).unwrap();
        for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
            assert_eq!(reads.pause(), Duration::from_secs(seconds));
            assert!(!reads.breaker.is_on_trial(reads.now));
            reads.now += reads.pause();
            assert!(reads.breaker.is_on_trial(reads.now));
            // A device with so many requests a second has some to spare after a pause.
            assert_eq!(reads.all(false, RARE, 5), None);
            assert_eq!(reads.all(true, RARE, 9), Some(2));
        }
    }

    #[test]
    fn a_drive_that_is_well_again_is_trusted_and_forgiven_later() {
        let mut reads = Reads::new();
        let mut relapse_after = |well: Duration| {
            reads.all(true, RARE, 4).unwrap();
            let pause = reads.pause();
            reads.now += pause;
            assert!(reads.breaker.is_on_trial(reads.now));
            assert_eq!(reads.all(false, RARE, 16), None);
            assert!(!reads.breaker.is_shunned());
            reads.now += well;
            pause.as_secs()
        };
        assert_eq!(relapse_after(Duration::from_secs(10)), 1);
        assert_eq!(relapse_after(Duration::from_secs(10)), 2);
        assert_eq!(relapse_after(FORGIVEN_AFTER), 4);
        assert_eq!(relapse_after(FORGIVEN_AFTER), 1);
    }
}
