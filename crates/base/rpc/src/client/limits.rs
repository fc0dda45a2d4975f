//! What both ends of a connection keep to.

use socket2::SockRef;
use std::time::Duration;
use tokio::net::TcpStream;

/// What a peer may send on one stream, and on all of a connection, before it is taken: a few cells, so
/// that a slow reader holds little memory and a fast one is never waited for at 25 Gbit/s and 1 ms.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Of a whole connection.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Largest HTTP/2 frame: a cell of 1 MiB is four of them, not 64.
pub(crate) const HTTP_FRAME_BYTES: u32 = 256 * 1024;
/// Bytes read from a socket at once. Without a buffer, rustls makes a system call for each record of 16 KiB, or more.
pub(crate) const READ_BUFFER_BYTES: usize = 128 * 1024;

/// How a connection on which nothing arrives is asked for a sign of life.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pings {
    /// Pause before the question.
    pub(crate) every: Duration,
    /// The same on a multiplexed connection without open calls.
    pub(crate) when_idle: Duration,
    /// How long the answer may take; then the connection is closed.
    pub(crate) timeout: Duration,
    /// Bytes that the kernel takes before it has sent any of them. By itself it takes megabytes for a peer that is
    /// slow to take them, and the question waits behind them all.
    pub(crate) unsent_bytes: u32,
}

impl Pings {
    /// Has the kernel take no more on a connection.
    pub(crate) fn keep_short(self, stream: &TcpStream) {
        let set = SockRef::from(stream).set_tcp_notsent_lowat(self.unsent_bytes);
        if let Err(error) = set {
            tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT");
        }
    }
}

/// Where nothing large travels: so often that who waits for a slow answer knows in time that the peer is there, see
/// [`SILENT_AFTER`].
pub(crate) const QUICK_PINGS: Pings = Pings {
    every: Duration::from_millis(500),
    // Health polls are more frequent, so this ping is rare.
    when_idle: Duration::from_secs(4),
    timeout: Duration::from_secs(6),
    unsent_bytes: 128 * 1024,
};
/// Raft's connection shows that the peer is alive while a call on another one waits for a slow drive. Status polls do that
/// every 500 ms, so it pings only if one is late.
pub(crate) const RAFT_PINGS: Pings = Pings { when_idle: Duration::from_millis(550), ..QUICK_PINGS };
/// Where shards travel. The question lies behind what was sent before it, for 8 s each megabyte on a line of
/// 1 Mbit/s: so it may take as long as anybody waits for a shard to be written. At 25 Gbit/s what is unsent lasts for
/// 0.2 ms, in which the next bytes come.
pub(crate) const BULK_PINGS: Pings = Pings {
    every: Duration::from_secs(2),
    when_idle: Duration::from_secs(2),
    timeout: Duration::from_secs(15),
    unsent_bytes: 512 * 1024,
};

/// A peer of which nothing arrives for so long on any connection, although it was asked, is gone without a word:
/// who waits for it is told so, and nobody else begins to wait. Eight heartbeats, and longer than a healthy
/// process stands still; it is one part of the 3 s within which writes go on, see `Timing` in
/// `lakeport-cluster`.
pub(crate) const SILENT_AFTER: Duration = Duration::from_millis(1_500);

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Megabytes lay in the kernel for a node behind a slow line, and its connections were given up again and again
    /// because no answer to a ping came through.
    #[tokio::test]
    async fn little_waits_in_front_of_a_ping() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        for pings in [QUICK_PINGS, BULK_PINGS] {
            pings.keep_short(&stream);
            let unsent = SockRef::from(&stream).tcp_notsent_lowat().unwrap();
            assert_eq!(unsent, pings.unsent_bytes);
        }
    }
}
