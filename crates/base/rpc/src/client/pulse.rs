//! Whether a node says anything.

use super::limits::SILENT_AFTER;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// How often a call that waits looks whether the node was asked something since it was last heard.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// When this process itself stood still, what has arrived meanwhile is read before anybody is found silent.
const SECOND_LOOK: Duration = Duration::from_millis(100);
/// What a node may have owed a sign of life for, as far as it is remembered. After twice that time the connections
/// are given up too; and what took longer was an outage, which says nothing of the line.
const SLOWEST_MS: u64 = 3_000;

/// What is heard of one node, on all connections to it.
///
/// Any byte counts: a node that is slow with its answers still answers pings, and takes what it is sent. So
/// one that says nothing at all although it was asked is gone without a word, or as good as gone, and
/// whoever waits for it need not wait until the time of the call is over.
///
/// On a slow line the question itself waits behind all that was sent before, whatever the connection. What lies
/// there grows with every round trip, and doubles at most, as TCP has it. So a node is given twice the time that
/// it needed lately.
///
/// What the node asks us does not count: when only the way there is broken, that still arrives.
#[derive(Debug)]
pub(crate) struct Pulse {
    origin: Instant,
    /// Milliseconds after `origin` when something arrived last.
    heard_ms: AtomicU64,
    /// And when it was asked first since then.
    requested_ms: AtomicU64,
    /// For how many milliseconds it owed a sign of life lately. Quick answers make it forgotten.
    slowest_ms: AtomicU64,
}

impl Pulse {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            origin: Instant::now(),
            heard_ms: AtomicU64::new(1),
            requested_ms: AtomicU64::new(0),
            slowest_ms: AtomicU64::new(0),
        })
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }

    /// Something arrived.
    pub(crate) fn beat(&self) {
        let now = self.now_ms();
        let requested = self.requested_ms.load(Ordering::Relaxed);
        let heard = self.heard_ms.swap(now, Ordering::Relaxed);
        let took = now.saturating_sub(requested);
        if requested > heard && took <= 2 * SLOWEST_MS {
            let before = self.slowest_ms.load(Ordering::Relaxed);
            let slowest = took.max(before - before / 8);
            self.slowest_ms.store(slowest.min(SLOWEST_MS), Ordering::Relaxed);
        }
    }

    /// The node is asked something.
    pub(crate) fn ask(&self) {
        let heard = self.heard_ms.load(Ordering::Relaxed);
        if self.requested_ms.load(Ordering::Relaxed) <= heard {
            let now = self.now_ms().max(heard + 1);
            self.requested_ms.store(now, Ordering::Relaxed);
        }
    }

    /// For how long the node has owed a sign of life; none when it owes nothing.
    pub(crate) fn owing_for(&self) -> Option<Duration> {
        let requested = self.requested_ms.load(Ordering::Relaxed);
        let owes = requested > self.heard_ms.load(Ordering::Relaxed);
        owes.then(|| Duration::from_millis(self.now_ms().saturating_sub(requested)))
    }

    /// How long the node may owe a sign of life.
    fn silence_timeout(&self) -> Duration {
        let slowest_ms = self.slowest_ms.load(Ordering::Relaxed);
        SILENT_AFTER.max(Duration::from_millis(2 * slowest_ms))
    }

    /// Whether the node was asked so long ago, and nothing has arrived since.
    pub(super) fn is_silent(&self) -> bool {
        let owing = self.owing_for();
        owing.is_some_and(|owing| owing >= self.silence_timeout())
    }

    /// Returns when the node is silent. Cancel safe.
    pub(super) async fn silence(&self) {
        loop {
            let left = match self.owing_for() {
                Some(owing) => self.silence_timeout().saturating_sub(owing),
                None => LOOK_EVERY,
            };
            if left.is_zero() {
                tokio::time::sleep(SECOND_LOOK).await;
                if self.is_silent() {
                    return;
                }
            } else {
                tokio::time::sleep(left).await;
            }
        }
    }
}

/// A connection's bytes, of which the pulse is told.
pub(super) struct Heard {
    stream: TcpStream,
    pulse: Arc<Pulse>,
}

impl Heard {
    pub(super) fn new(stream: TcpStream, pulse: Arc<Pulse>) -> Self {
        Self { stream, pulse }
    }
}

impl AsyncRead for Heard {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let this = self.get_mut();
        ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
        this.pulse.beat();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Heard {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn pass(ms: u64) {
        tokio::time::advance(Duration::from_millis(ms)).await;
    }

    fn silent_ms() -> u64 {
        u64::try_from(SILENT_AFTER.as_millis()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_who_was_asked_can_be_silent() {
        let pulse = Pulse::new();
        pass(60_000).await;
        assert!(!pulse.is_silent(), "nobody asked");
        pulse.ask();
        pass(silent_ms() - 10).await;
        assert!(!pulse.is_silent());
        // Counted from the first question.
        pulse.ask();
        pass(10).await;
        assert!(pulse.is_silent());
        pulse.beat();
        assert!(!pulse.is_silent());
        pass(60_000).await;
        assert!(!pulse.is_silent(), "nobody asked again");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_that_says_something_is_waited_for() {
        let pulse = Pulse::new();
        let waiting = pulse.silence();
        let mut waiting = std::pin::pin!(waiting);
        for _ in 0..20 {
            pulse.ask();
            let meanwhile = Duration::from_millis(silent_ms() * 3 / 4);
            let waited = tokio::time::timeout(meanwhile, &mut waiting).await;
            assert!(waited.is_err(), "it was heard a moment ago");
            pulse.beat();
        }
        pulse.ask();
        let requested = Instant::now();
        waiting.await;
        let after = requested.elapsed();
        assert!(after >= SILENT_AFTER && after < SILENT_AFTER * 2, "{after:?}");
    }

    /// On a line of 1 Mbit/s megabytes lay ahead of the pings, and the node behind it was taken for gone.
    #[tokio::test(start_paused = true)]
    async fn a_node_behind_a_slow_line_is_waited_for() {
        let pulse = Pulse::new();
        // More lies there with every round trip.
        for ms in [350, 700, 1_400, 2_700, 5_200] {
            pulse.ask();
            pass(ms).await;
            assert!(!pulse.is_silent(), "after {ms} ms");
            pulse.beat();
        }
        pulse.ask();
        pass(2 * SLOWEST_MS + 1).await;
        assert!(pulse.is_silent(), "nobody is waited for without an end");
        // The line is free again.
        for _ in 0..20 {
            pulse.beat();
            pulse.ask();
            pass(1).await;
        }
        pass(silent_ms()).await;
        assert!(pulse.is_silent());
    }
}
