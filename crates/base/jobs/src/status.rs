//! The history of one job, and the state that follows from it.

use crate::job::{Failure, Round};
use std::time::Duration;
use tokio::time::Instant;

/// A job is failing when its rounds have failed for this long: longer than an election, or the restart of a node.
const FAILING_AFTER: Duration = Duration::from_mins(5);
/// A round is stalled after this long, which is far above the timeout of any call that it makes.
const STALLED_AFTER: Duration = Duration::from_mins(30);
/// The failures of a job are logged this often at most.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It does, or has none.
    Ok,
    /// It panicked or ended, and has not completed a round since.
    Restarting,
    /// Its rounds keep failing.
    Failing,
    /// Its current round does not end.
    Stalled,
}

impl State {
    /// Its name in the admin API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Restarting => "restarting",
            Self::Failing => "failing",
            Self::Stalled => "stalled",
        }
    }
}

/// A job at one moment. It has no error text, because health is served without authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub name: String,
    pub state: State,
    /// Time since it completed a round or found nothing to do; `None` before that.
    pub since_success: Option<Duration>,
    /// Rounds that failed or panicked.
    pub failures: u64,
    pub restarts: u64,
}

/// The first and the latest of consecutive failures.
type Streak = Option<(Instant, Instant)>;

#[derive(Default)]
pub(crate) struct History {
    pub(crate) round_started: Option<Instant>,
    pub(crate) has_long_rounds: bool,
    pub(crate) injected_panics: usize,
    pub(crate) restarts: u64,
    failures: u64,
    has_crashed: bool,
    last_success: Option<Instant>,
    streak: Streak,
    /// The part of it that is [`Round::Failed`].
    work_streak: Streak,
    informed_at: Option<Instant>,
    warned_at: Option<Instant>,
}

impl History {
    pub(crate) fn new(injected_panics: usize) -> Self {
        Self { injected_panics, ..Self::default() }
    }

    pub(crate) fn record(&mut self, job: &str, outcome: Result<Round, Failure>) {
        let now = Instant::now();
        let extend = |streak: Streak| Some((streak.map_or(now, |(first, _)| first), now));
        (self.round_started, self.has_crashed) = (None, false);
        if let Ok(Round::Failed(_)) = outcome {
            self.work_streak = extend(self.work_streak);
        }
        match outcome {
            Ok(Round::Pending) if self.work_streak.is_some() => self.streak = self.work_streak,
            Ok(Round::Pending | Round::Done) => {
                (self.last_success, self.work_streak) = (Some(now), None);
                let streak = self.streak.take();
                if streak.is_some_and(|(first, _)| self.warned_at >= Some(first)) {
                    tracing::info!(job, "a background job works again");
                }
            }
            Ok(Round::Failed(Failure(error))) | Err(Failure(error)) => {
                self.failures += 1;
                // A single failure is usually an election, or a node that restarts.
                if self.streak.is_none() && is_log_due(&mut self.informed_at) {
                    tracing::info!(job, error, "a background job failed; will retry");
                } else if self.streak.is_some() && is_log_due(&mut self.warned_at) {
                    tracing::warn!(job, error, "a background job failed again; will retry");
                }
                self.streak = extend(self.streak);
            }
        }
    }

    pub(crate) fn record_crash(&mut self) {
        (self.round_started, self.has_crashed) = (None, true);
        self.failures += 1;
    }

    pub(crate) fn status(&self, name: &str) -> Status {
        let running_for = self.round_started.map(|at| at.elapsed());
        let failed_for = self.streak.map(|(first, latest)| latest - first);
        let state = if self.has_crashed {
            State::Restarting
        } else if !self.has_long_rounds && running_for >= Some(STALLED_AFTER) {
            State::Stalled
        } else if failed_for >= Some(FAILING_AFTER) {
            State::Failing
        } else {
            State::Ok
        };
        Status {
            name: name.to_owned(),
            state,
            since_success: self.last_success.map(|at| at.elapsed()),
            failures: self.failures,
            restarts: self.restarts,
        }
    }
}

fn is_log_due(logged_at: &mut Option<Instant>) -> bool {
    let is_due = logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
    if is_due {
        *logged_at = Some(Instant::now());
    }
    is_due
}
