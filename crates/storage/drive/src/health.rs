use crate::error::Error;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::watch;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DriveState {
    /// The map is being brought up to date; reads answer "unknown".
    Starting,
    Ok,
    /// At work, but without space for clients. Turns back by itself.
    Full,
    /// At work, but the device owes an answer for long. Turns back by itself.
    Slow {
        waiting: Duration,
    },
    /// Closed by its owner.
    Closed,
    /// Takes nothing more until it is opened again; what is finished can still be read if the device
    /// gives it.
    Failed {
        /// What happened first.
        reason: String,
    },
}

impl DriveState {
    /// Stable name for logs and metrics.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ok => "ok",
            Self::Full => "full",
            Self::Slow { .. } => "slow",
            Self::Closed => "closed",
            Self::Failed { .. } => "failed",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    Ready,
    Closed,
}

/// The state of a drive, shared by all its parts. A failure is for the boot of the drive.
pub(crate) struct Health {
    label: String,
    phase: watch::Sender<Phase>,
    failure: Mutex<Option<String>>,
    full: AtomicBool,
    /// Writes that failed since the last that succeeded.
    pub(crate) write_errors: AtomicU32,
    /// A read failed: maintenance finds out whether that is a bad sector or a dead drive.
    pub(crate) read_failed: AtomicBool,
    slow: AtomicBool,
}

impl Health {
    pub(crate) fn starting(label: String) -> Self {
        Self {
            label,
            phase: watch::Sender::new(Phase::Starting),
            failure: Mutex::new(None),
            full: AtomicBool::new(false),
            write_errors: AtomicU32::new(0),
            read_failed: AtomicBool::new(false),
            slow: AtomicBool::new(false),
        }
    }

    pub(crate) fn state(&self) -> DriveState {
        if let Some(reason) = self.failure() {
            return DriveState::Failed { reason };
        }
        match *self.phase.borrow() {
            Phase::Starting => DriveState::Starting,
            Phase::Closed => DriveState::Closed,
            Phase::Ready if self.full.load(Ordering::Relaxed) => DriveState::Full,
            Phase::Ready => DriveState::Ok,
        }
    }

    /// As [`Health::state`], for a drive whose device has owed its oldest answer for so long.
    pub(crate) fn state_when_waiting(&self, waiting: Duration, slow_after: Duration) -> DriveState {
        let state = self.state();
        let is_slow = match state {
            DriveState::Ok => waiting >= slow_after,
            // A start may take long, but not one operation of it.
            DriveState::Starting => waiting >= Duration::from_secs(30),
            _ => false,
        };
        let state = if is_slow { DriveState::Slow { waiting } } else { state };
        if self.slow.swap(is_slow, Ordering::Relaxed) != is_slow {
            if is_slow {
                tracing::warn!(drive = %self.label, ?waiting, "drive is responding slowly")
            } else {
                tracing::info!(drive = %self.label, "drive is no longer slow")
            }
        }
        state
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// The drive takes nothing more. The first reason stays.
    pub(crate) fn fail(&self, reason: String) {
        {
            let mut failure = self.failure.lock();
            if failure.is_some() {
                return;
            }
            tracing::error!(drive = %self.label, reason, "drive failed");
            *failure = Some(reason);
        }
        // Wakes whoever waits for the start to end.
        self.phase.send_modify(|_| {});
    }

    pub(crate) fn set_ready(&self) {
        self.phase.send_modify(|phase| {
            if *phase == Phase::Starting {
                *phase = Phase::Ready;
            }
        });
    }

    pub(crate) fn set_closed(&self) {
        self.phase.send_replace(Phase::Closed);
    }

    pub(crate) fn set_full(&self, full: bool) {
        if self.full.swap(full, Ordering::Relaxed) != full {
            if full {
                tracing::warn!(drive = %self.label, "drive is full; refusing new data")
            } else {
                tracing::info!(drive = %self.label, "drive has free space again")
            }
        }
    }

    /// Waits until the start has ended, well or not.
    pub(crate) async fn started(&self) -> Result<(), Error> {
        let mut phase = self.phase.subscribe();
        loop {
            let now = phase.borrow_and_update().clone();
            if now != Phase::Starting || self.failure().is_some() {
                return self.check_writable();
            }
            if phase.changed().await.is_err() {
                return Err(Error::Closed);
            }
        }
    }

    pub(crate) fn check_writable(&self) -> Result<(), Error> {
        match self.state() {
            DriveState::Ok | DriveState::Full | DriveState::Slow { .. } => Ok(()),
            DriveState::Starting => Err(Error::NotReady),
            DriveState::Closed => Err(Error::Closed),
            DriveState::Failed { reason } => Err(Error::Failed { reason }),
        }
    }

    /// Whether the map may be asked.
    pub(crate) fn is_started(&self) -> bool {
        *self.phase.borrow() == Phase::Ready
    }
}
