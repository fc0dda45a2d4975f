use super::connection::Connection;
use super::pulse::Pulse;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A failed attempt answers for all who ask within this time: a peer that is down is not asked for a
/// connection by every request.
pub(super) const ATTEMPT_EVERY: Duration = Duration::from_millis(100);

/// The connections to one peer for one purpose. They are made when they are needed.
pub(super) struct Link {
    slots: Vec<Arc<Mutex<Slot>>>,
    next: AtomicU64,
    /// Where the connections are worked on.
    runtime: Handle,
    pub(super) up: metrics::Gauge,
}

#[derive(Default)]
struct Slot {
    connection: Option<Connection>,
    failed: Option<(Instant, NoConnection)>,
}

#[derive(Clone, Debug)]
pub(super) struct NoConnection {
    pub(super) reason: String,
    /// The machine is there and says that nobody listens: the peer's process has ended.
    pub(super) is_refused: bool,
}

impl NoConnection {
    pub(super) fn of(error: &io::Error) -> Self {
        Self {
            reason: error.to_string(),
            is_refused: error.kind() == io::ErrorKind::ConnectionRefused,
        }
    }

    pub(super) fn because(reason: &str) -> Self {
        Self { reason: reason.to_owned(), is_refused: false }
    }

    fn silent() -> Self {
        Self::because(super::peers::SILENT)
    }
}

impl Link {
    pub(super) fn new(n_connections: usize, runtime: Handle, up: metrics::Gauge) -> Self {
        Self {
            slots: (0..n_connections).map(|_| Arc::default()).collect(),
            next: AtomicU64::new(0),
            runtime,
            up,
        }
    }

    /// Makes the next calls connect again. Open calls keep their connections.
    pub(super) fn discard_connections(&self) {
        for mut slot in self.slots.iter().filter_map(|slot| slot.try_lock().ok()) {
            slot.connection = None;
        }
    }

    /// An open connection: that of the key, or all in turn. One caller has it opened, the others wait for what comes of it. It
    /// goes on when the caller's time is over: a heartbeat has less than a connection takes.
    ///
    /// Nobody waits for a peer that is silent. New connections are tried all the same, one after the other:
    /// those that are open would find the peer again much later, by the pauses that TCP makes.
    pub(super) async fn connection<F>(
        &self,
        key: Option<u64>,
        pulse: &Pulse,
        open: F,
    ) -> Result<Connection, NoConnection>
    where
        F: Future<Output = io::Result<Connection>> + Send + 'static,
    {
        let n = key.unwrap_or_else(|| self.next.fetch_add(1, Ordering::Relaxed));
        let n = usize::try_from(n % self.slots.len() as u64).unwrap_or_default();
        let slot = Arc::clone(&self.slots[n]);
        let is_silent = pulse.is_silent();
        let mut slot = match is_silent {
            false => slot.lock_owned().await,
            // Who holds it is trying.
            true => slot.try_lock_owned().map_err(|_| NoConnection::silent())?,
        };
        let usable = |c: &&Connection| !is_silent && !c.is_closed();
        if let Some(connection) = slot.connection.as_ref().filter(usable) {
            return Ok(connection.clone());
        }
        slot.connection = None;
        if let Some((at, failure)) = &slot.failed
            && at.elapsed() < ATTEMPT_EVERY
        {
            return Err(failure.clone());
        }
        let opening = self.runtime.spawn(async move {
            let opened = open.await.map_err(|error| NoConnection::of(&error));
            match &opened {
                Ok(connection) => {
                    *slot = Slot { connection: Some(connection.clone()), failed: None };
                }
                Err(failure) => slot.failed = Some((Instant::now(), failure.clone())),
            }
            opened
        });
        if is_silent {
            return Err(NoConnection::silent());
        }
        let opened = opening.await;
        opened.unwrap_or_else(|error| Err(NoConnection::because(&error.to_string())))
    }
}
