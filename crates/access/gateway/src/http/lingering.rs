//! A connection that is closed so that the client can still read the last answer.
//!
//! A request may be answered before its body is read: a wrong signature, a body above a limit, a
//! header that is too long. A socket closed with unread bytes in it is reset by the kernel, and the
//! reset discards the answer in the client's receive buffer: it sees "connection reset" instead of
//! the 4xx that says what to do. So the sending half is closed first, and what still comes is read
//! and thrown away until the client closes too, within limits (RFC 9112 section 9.6).
//!
//! And one that does not wait for ever: an answer holds its share of the memory for reads until
//! it is sent, so a client that stops reading is cut off.

use crate::http::drain::Traffic;
use crate::http::timeouts;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// Bytes thrown away at most: enough for a client that sends a whole part before it looks for an
/// answer; beyond it the traffic costs more than the answer is worth.
const DISCARD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A client that sends nothing for so long has nothing more to say. It is also what an idle
/// connection adds to a graceful stop.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// Read and thrown away at a time.
const CHUNK: usize = 16 * 1024;

/// A stream whose shutdown lingers, and whose writes end.
pub(crate) struct Lingering<IO> {
    io: IO,
    end: End,
    stall: Stall,
    traffic: Traffic,
}

enum End {
    Open,
    Discarding { left: usize, idle: Pin<Box<Sleep>> },
    Closed,
}

/// How long a write has been waiting for the client.
struct Stall {
    limit: Duration,
    waits: bool,
    timer: Pin<Box<Sleep>>,
}

impl Stall {
    /// Passes on what a write came to, and fails one that has waited too long.
    fn check<T>(
        &mut self,
        cx: &mut Context<'_>,
        outcome: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.waits = false;
            return outcome;
        }
        if !self.waits {
            self.waits = true;
            let deadline = Instant::now() + self.limit;
            self.timer.as_mut().reset(deadline);
        }
        ready!(self.timer.as_mut().poll(cx));
        timeouts::count("response");
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<IO> Lingering<IO> {
    /// A write fails when the client has taken nothing for `limit`.
    pub(crate) fn new(io: IO, traffic: Traffic, limit: Duration) -> Self {
        let stall = Stall { limit, waits: false, timer: Box::pin(tokio::time::sleep(limit)) };
        Self { io, end: End::Open, stall, traffic }
    }

    fn count(&self, written: &Poll<io::Result<usize>>) {
        if matches!(written, Poll::Ready(Ok(1..))) {
            self.traffic.moved();
        }
    }
}

impl<IO: AsyncRead + Unpin> Lingering<IO> {
    /// Ready when the client has closed, or a limit is reached.
    fn poll_discard(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let End::Discarding { left, idle } = &mut self.end else {
            return Poll::Ready(());
        };
        let mut chunk = [0_u8; CHUNK];
        while *left > 0 {
            let mut buffer = ReadBuf::new(&mut chunk);
            match Pin::new(&mut self.io).poll_read(cx, &mut buffer) {
                Poll::Pending => return idle.as_mut().poll(cx),
                // Closed by the client, or reset: there is no one left to wait for.
                Poll::Ready(Ok(())) if buffer.filled().is_empty() => break,
                Poll::Ready(Err(_)) => break,
                Poll::Ready(Ok(())) => {
                    *left = left.saturating_sub(buffer.filled().len());
                    idle.as_mut().reset(Instant::now() + IDLE_MAX);
                }
            }
        }
        Poll::Ready(())
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for Lingering<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let outcome = Pin::new(&mut self.io).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.traffic.moved();
        }
        outcome
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.count(&outcome);
        self.stall.check(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.count(&outcome);
        self.stall.check(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.io).poll_flush(cx);
        self.stall.check(cx, outcome)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if matches!(self.end, End::Open) {
            let outcome = Pin::new(&mut self.io).poll_shutdown(cx);
            ready!(self.stall.check(cx, outcome))?;
            self.end = End::Discarding {
                left: DISCARD_BYTES_MAX,
                idle: Box::pin(tokio::time::sleep(IDLE_MAX)),
            };
        }
        ready!(self.poll_discard(cx));
        self.end = End::Closed;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    const WRITE_STALL_MAX: Duration = Duration::from_secs(300);

    /// Without lingering the client's write fails, or its read does: both sides of the race that a
    /// client with a refused 9 MiB body lost now and then.
    #[tokio::test]
    async fn a_client_that_sends_more_than_is_read_gets_the_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let mut stream = Lingering::new(
                listener.accept().await.unwrap().0,
                Traffic::default(),
                WRITE_STALL_MAX,
            );
            stream.read_exact(&mut [0; 10]).await.unwrap();
            stream.write_all(b"no").await.unwrap();
            stream.shutdown().await.unwrap();
        });
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(&vec![7; 24 * 1024 * 1024]).await.unwrap();
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.unwrap();
        assert_eq!(answer, b"no");
        drop(client);
        server.await.unwrap();
    }

    #[tokio::test]
    async fn a_client_that_neither_sends_nor_closes_is_left() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut server = Lingering::new(server, Traffic::default(), WRITE_STALL_MAX);
        let started = Instant::now();
        server.shutdown().await.unwrap();
        assert!(started.elapsed() >= IDLE_MAX);
        assert_eq!(client.read(&mut [0; 8]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_client_that_sends_without_end_is_left() {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let sender = tokio::spawn(async move {
            let chunk = vec![1_u8; 1 << 20];
            let mut sent = 0_usize;
            while client.write_all(&chunk).await.is_ok() {
                sent += chunk.len();
            }
            sent
        });
        let mut server = Lingering::new(server, Traffic::default(), WRITE_STALL_MAX);
        server.shutdown().await.unwrap();
        drop(server);
        let sent = sender.await.unwrap();
        assert!(sent <= DISCARD_BYTES_MAX + (2 << 20), "{sent}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_is_cut_off() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut server = Lingering::new(server, Traffic::default(), WRITE_STALL_MAX);
        let sender = tokio::spawn(async move {
            let started = Instant::now();
            let error = server.write_all(&[1; 1_000]).await.unwrap_err();
            (error.kind(), started.elapsed())
        });
        // A slow one is not: each byte it takes begins the wait again.
        for _ in 0..100 {
            client.read_exact(&mut [0]).await.unwrap();
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        let (kind, took) = sender.await.unwrap();
        assert_eq!(kind, io::ErrorKind::TimedOut);
        assert!(took >= Duration::from_secs(99 * 60) + WRITE_STALL_MAX, "{took:?}");
    }
}
