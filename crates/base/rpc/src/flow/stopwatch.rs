//! Separates the time that a drive takes from the time that a saturated link takes.

use super::window::Window;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::futures::TaskLocalFuture;
use tokio::time::Instant;

tokio::task_local! {
    static CURRENT: Stopwatch;
}

/// Times the shard calls that run in its [scope](Self::scope), one after the other. It is paused while a call waits for
/// a window and while its bytes are in transit. Clones share the time.
#[derive(Clone)]
pub struct Stopwatch(Arc<Mutex<Times>>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    Queued,
    InTransit,
}

struct Times {
    started: Instant,
    phase: Phase,
    phase_began: Instant,
    /// Of the phases that have ended.
    paused: Duration,
    queued: Duration,
    progressed: Instant,
    link: Option<(Arc<Window>, NodeId)>,
}

impl Times {
    fn current_pause(&self, now: Instant) -> Duration {
        match self.phase {
            Phase::Running => Duration::ZERO,
            Phase::Queued | Phase::InTransit => now - self.phase_began.max(self.started),
        }
    }
}

impl Stopwatch {
    pub fn start() -> Self {
        let now = Instant::now();
        Self(Arc::new(Mutex::new(Times {
            started: now,
            phase: Phase::Running,
            phase_began: now,
            paused: Duration::ZERO,
            queued: Duration::ZERO,
            progressed: now,
            link: None,
        })))
    }

    /// The stopwatch of the enclosing scope, or a new one.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_else(|_| Self::start())
    }

    pub fn scope<F: Future>(&self, work: F) -> TaskLocalFuture<Self, F> {
        CURRENT.scope(self.clone(), work)
    }

    pub fn restart(&self) {
        let mut times = self.0.lock();
        times.started = Instant::now();
        (times.paused, times.queued) = (Duration::ZERO, Duration::ZERO);
    }

    /// The time since the start, without the pauses. They do count if the peer is far slower than the other peers,
    /// because bypassing it helps then.
    pub fn elapsed(&self) -> Duration {
        let now = Instant::now();
        // A window locks stopwatches, so this lock is released before the window's is taken.
        let (total, paused, link) = {
            let times = self.0.lock();
            (now - times.started, times.paused + times.current_pause(now), times.link.clone())
        };
        match link {
            Some((window, peer)) if !window.is_outlier(peer, self.in_transit(now)) => {
                total.saturating_sub(paused)
            }
            _ => total,
        }
    }

    /// How long finished calls have waited for a window.
    pub fn queued(&self) -> Duration {
        self.0.lock().queued
    }

    /// Bytes are crossing the link.
    pub(crate) fn progress(&self) {
        self.enter(Phase::InTransit);
    }

    /// The call no longer waits for the link.
    pub(crate) fn resume(&self) {
        self.enter(Phase::Running);
    }

    pub(crate) fn progressed(&self) -> Instant {
        self.0.lock().progressed
    }

    pub(crate) fn attach(&self, window: &Arc<Window>, peer: NodeId) {
        self.0.lock().link = Some((Arc::clone(window), peer));
    }

    pub(super) fn is_running(&self) -> bool {
        self.0.lock().phase == Phase::Running
    }

    pub(super) fn in_transit(&self, now: Instant) -> Duration {
        let times = self.0.lock();
        if times.phase == Phase::InTransit { now - times.phase_began } else { Duration::ZERO }
    }

    pub(super) fn enter(&self, phase: Phase) {
        let mut times = self.0.lock();
        let now = Instant::now();
        times.progressed = now;
        if times.phase == phase {
            return;
        }
        let pause = times.current_pause(now);
        times.paused += pause;
        if times.phase == Phase::Queued {
            times.queued += pause;
        }
        (times.phase, times.phase_began) = (phase, now);
    }
}
