//! Keeps the send buffers short at the start of a large HTTP/1 response.
//!
//! [`ReadAhead`] counts a byte as taken once it has left the body. But hyper and the kernel would buffer a megabyte for a
//! client that reads nothing. So during slow start, a body is polled only after its previous frame has reached the socket, and
//! the socket accepts little that it can't send. HTTP/2 streams share their socket, and have their client's flow control.

use axum::body::Body;
use bytes::Bytes;
use futures::task::AtomicWaker;
use http::Response;
use http::header::CONTENT_LENGTH;
use http_body::{Frame, SizeHint};
use lakeport_object::ReadAhead;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Unsent bytes in the kernel during slow start. Bytes in flight don't count, so this does not limit a long link.
const UNSENT_BYTES: u32 = 64 * 1024;

/// Shared by a connection's socket and its responses.
#[derive(Default)]
pub(crate) struct SlowStart {
    /// Whether a body waits for its last frame to reach the socket.
    is_waiting: AtomicBool,
    waker: AtomicWaker,
}

impl SlowStart {
    pub(crate) fn apply(self: Arc<Self>, response: Response<Body>) -> Response<Body> {
        let length = response.headers().get(CONTENT_LENGTH);
        let length = length.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if length.is_none_or(|length| length <= ReadAhead::SLOW_START_BYTES) {
            return response;
        }
        response.map(|body| Body::new(PacedBody { body, n_sent: 0, shared: self }))
    }

    fn flushed(&self) {
        if self.is_waiting.swap(false, SeqCst) {
            self.waker.wake();
        }
    }
}

struct PacedBody {
    body: Body,
    n_sent: u64,
    shared: Arc<SlowStart>,
}

impl http_body::Body for PacedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        // One task polls the body and flushes the socket, so no flush comes between these two lines.
        if this.shared.is_waiting.load(SeqCst) {
            this.shared.waker.register(cx.waker());
            return Poll::Pending;
        }
        let next = ready!(Pin::new(&mut this.body).poll_frame(cx));
        if let Some(Ok(frame)) = &next
            && let Some(data) = frame.data_ref().filter(|data| !data.is_empty())
        {
            this.n_sent += data.len() as u64;
            this.shared.is_waiting.store(this.n_sent < ReadAhead::SLOW_START_BYTES, SeqCst);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A socket that limits its unsent bytes. Otherwise the kernel keeps megabytes for each slow reader, whose progress shows only
/// when a third of them is gone.
pub(crate) struct PacedSocket {
    stream: TcpStream,
    /// The limit outside slow start.
    unsent_max: u32,
    /// The limit that the kernel has; 0 before the first write.
    applied: u32,
    shared: Arc<SlowStart>,
}

impl PacedSocket {
    pub(crate) fn new(stream: TcpStream, unsent_max: u32, shared: Arc<SlowStart>) -> Self {
        Self { stream, unsent_max, applied: 0, shared }
    }

    fn for_write(&mut self) -> Pin<&mut TcpStream> {
        let limit =
            if self.shared.is_waiting.load(SeqCst) { UNSENT_BYTES } else { self.unsent_max };
        if std::mem::replace(&mut self.applied, limit) != limit
            && let Err(error) = socket2::SockRef::from(&self.stream).set_tcp_notsent_lowat(limit)
        {
            tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT");
        }
        Pin::new(&mut self.stream)
    }
}

impl AsyncRead for PacedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for PacedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.for_write().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.for_write().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper and rustls call this once their own buffers are empty.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shared.flushed();
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, StreamExt};

    #[test]
    fn only_the_first_frames_of_a_large_response_wait_for_the_socket() {
        for (n_frames, expected) in [(4_usize, vec![]), (16, vec![1, 2, 3])] {
            let frames = (0..n_frames).map(|_| Ok::<_, io::Error>(vec![0_u8; 256 << 10]));
            let mut response = Response::new(Body::from_stream(futures::stream::iter(frames)));
            response.headers_mut().insert(CONTENT_LENGTH, (n_frames * (256 << 10)).into());
            let shared = Arc::new(SlowStart::default());
            let mut body = Arc::clone(&shared).apply(response).into_body().into_data_stream();
            let mut waited = Vec::new();
            for n in 0..n_frames {
                if body.next().now_or_never().is_none() {
                    waited.push(n);
                    shared.flushed();
                    assert!(body.next().now_or_never().is_some());
                }
            }
            assert_eq!(waited, expected);
        }
    }
}
