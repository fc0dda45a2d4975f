use super::connection::LATE;
use super::lane::Lane;
use super::previous_release;
use super::pulse::Pulse;
use lakeport_types::NodeId;
use rustls::AlertDescription;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

/// A failed attempt answers for all who ask within this time: a peer that is down is not asked for a
/// connection by every request.
pub(super) const ATTEMPT_EVERY: Duration = Duration::from_millis(100);

/// A handle of a connection, which its clones share.
pub(super) trait Closable: Clone + Send + 'static {
    fn is_closed(&self) -> bool;
}

/// The connections to one peer for one purpose. They are made when they are needed.
pub(super) struct Link<C> {
    slots: Vec<Arc<Mutex<Slot<C>>>>,
    next: AtomicU64,
    /// Where the connections are worked on.
    runtime: Handle,
    up: metrics::Gauge,
}

struct Slot<C> {
    connection: Option<C>,
    failed: Option<(Instant, NoConnection)>,
}

#[derive(Clone, Debug)]
pub(super) struct NoConnection {
    pub(super) reason: String,
    /// The machine is there and says that nobody listens: the peer's process has ended.
    pub(super) is_refused: bool,
    /// The peer is running, and has refused the protocol in the TLS handshake.
    pub(super) is_unknown_protocol: bool,
}

impl NoConnection {
    pub(super) fn of(error: &io::Error) -> Self {
        let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        let refusal = rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol);
        if tls_error == Some(&refusal) {
            let reason = "it runs a release without this protocol: upgrade it";
            return Self { is_unknown_protocol: true, ..Self::because(reason) };
        }
        Self {
            is_refused: error.kind() == io::ErrorKind::ConnectionRefused,
            ..Self::because(&error.to_string())
        }
    }

    pub(super) fn because(reason: &str) -> Self {
        Self { reason: reason.to_owned(), is_refused: false, is_unknown_protocol: false }
    }

    /// How long this failure answers for later attempts.
    fn lasts(&self) -> Duration {
        if self.is_unknown_protocol { previous_release::RETRY_AFTER } else { ATTEMPT_EVERY }
    }

    fn silent() -> Self {
        Self::because(super::peers::SILENT)
    }
}

impl<C: Closable> Link<C> {
    pub(super) fn new(n_connections: usize, runtime: Handle, peer: NodeId, lane: Lane) -> Self {
        let empty = || Arc::new(Mutex::new(Slot { connection: None, failed: None }));
        let up = metrics::gauge!("lakeport_peer_up", "peer" => peer.to_string(), "lane" => lane.as_str());
        Self {
            slots: std::iter::repeat_with(empty).take(n_connections).collect(),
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
    pub(super) async fn connection(
        &self,
        key: Option<u64>,
        pulse: &Pulse,
        deadline: Instant,
        open: impl Future<Output = io::Result<C>> + Send + 'static,
    ) -> Result<C, NoConnection> {
        let connected = tokio::select! {
            // An open connection needs no timer.
            biased;
            connected = timeout_at(deadline, self.take_or_open(key, pulse, open)) => {
                connected.unwrap_or_else(|_| Err(NoConnection::because(LATE)))
            }
            () = pulse.silence() => Err(NoConnection::silent()),
        };
        let is_up = connected.as_ref().err().is_none_or(|failure| failure.is_unknown_protocol);
        self.up.set(if is_up { 1.0 } else { 0.0 });
        connected
    }

    async fn take_or_open(
        &self,
        key: Option<u64>,
        pulse: &Pulse,
        open: impl Future<Output = io::Result<C>> + Send + 'static,
    ) -> Result<C, NoConnection> {
        let n = key.unwrap_or_else(|| self.next.fetch_add(1, Ordering::Relaxed));
        let n = usize::try_from(n % self.slots.len() as u64).unwrap_or_default();
        let slot = Arc::clone(&self.slots[n]);
        let is_silent = pulse.is_silent();
        let mut slot = if is_silent {
            // Who holds it is trying.
            slot.try_lock_owned().map_err(|_| NoConnection::silent())?
        } else {
            slot.lock_owned().await
        };
        // Cloned before the check: a connection that expires when it is idle counts its handles.
        let held = slot.connection.clone();
        if let Some(connection) = held.filter(|held| !is_silent && !held.is_closed()) {
            return Ok(connection);
        }
        slot.connection = None;
        if let Some((at, failure)) = &slot.failed
            && at.elapsed() < failure.lasts()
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
