//! Bodies of frames on their way past tonic.
//!
//! tonic gathers each message in a buffer of its own, once to send it and once to read it. For a cell of a megabyte
//! these are two copies and two buffers of new memory, which was more work than encrypting it. So on connections that
//! carry shards tonic sees only heads: what leaves has its body put behind it here, as it is, and of what arrives the
//! body goes straight into the buffer that a drive takes. On the wire a message is the same, whoever made it.

use crate::flow::Stopwatch;
use crate::service::message_bytes_max;
use bytes::{Bytes, BytesMut};
use hyper::body::{Body as HttpBody, Frame as Chunk};
use lakeport_env::AlignedBuf;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

/// Bytes in front of each message of gRPC: whether it is compressed, and its length.
const GRPC_LEN: usize = 5;
/// Where the length stands in them.
const LEN_AT: usize = 1;
/// Bytes of each number of both.
const NUMBER_LEN: usize = 4;

/// The body of the message that tonic is at, in each direction of a call.
#[derive(Clone, Default)]
pub(crate) struct ZeroCopyBody(Arc<Bodies>);

#[derive(Default)]
struct Bodies {
    leaving: Mutex<Option<Bytes>>,
    arrived: Mutex<Option<AlignedBuf>>,
}

impl ZeroCopyBody {
    /// Takes the body of a message that is encoded without it.
    pub(crate) fn put_leaving(&self, body: Bytes) {
        *self.0.leaving.lock() = Some(body).filter(|body| !body.is_empty());
    }

    fn take_leaving(&self) -> Option<Bytes> {
        self.0.leaving.lock().take()
    }

    fn put_arrived(&self, body: Option<AlignedBuf>) {
        *self.0.arrived.lock() = body;
    }

    /// The body of the message that is decoded; an empty one if it has none.
    pub(crate) fn take_arrived(&self) -> AlignedBuf {
        let body = self.0.arrived.lock().take();
        body.unwrap_or_else(|| AlignedBuf::zeroed(0))
    }
}

/// What one end of a call sends: tonic's messages, with the bodies that belong to them.
pub(crate) struct Leaving {
    messages: Body,
    zero_copy_body: ZeroCopyBody,
    /// The body of the message that was sent last.
    next: Option<Bytes>,
}

impl Leaving {
    /// Without a `zero_copy_body` the bodies are in the messages.
    pub(crate) fn over(messages: Body, zero_copy_body: Option<&ZeroCopyBody>) -> Body {
        match zero_copy_body {
            None => messages,
            Some(zero_copy_body) => {
                Body::new(Self { messages, zero_copy_body: zero_copy_body.clone(), next: None })
            }
        }
    }
}

impl HttpBody for Leaving {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Chunk<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(body) = this.next.take() {
            return Poll::Ready(Some(Ok(Chunk::data(body))));
        }
        let chunk = match ready!(Pin::new(&mut this.messages).poll_frame(cx)) {
            Some(Ok(chunk)) => chunk,
            end => return Poll::Ready(end),
        };
        // A chunk is one message: tonic hands each over as soon as it is encoded, see `FrameCodec`.
        let chunk = match chunk.into_data() {
            Ok(message) => {
                this.next = this.zero_copy_body.take_leaving();
                Chunk::data(match &this.next {
                    Some(body) => lengthened(&message, body.len()),
                    None => message,
                })
            }
            Err(trailers) => trailers,
        };
        Poll::Ready(Some(Ok(chunk)))
    }

    fn is_end_stream(&self) -> bool {
        self.next.is_none() && self.messages.is_end_stream()
    }
}

/// A message that says how long it is with the body that follows.
fn lengthened(message: &[u8], body_len: usize) -> Bytes {
    let mut longer = BytesMut::from(message);
    set_len(&mut longer, message.len().saturating_sub(GRPC_LEN) + body_len);
    longer.freeze()
}

fn set_len(message: &mut [u8], len: usize) {
    // Both ends refuse a message long before it has 4 GiB.
    let len = u32::try_from(len).unwrap_or(u32::MAX);
    if let Some(place) = message.get_mut(LEN_AT..GRPC_LEN) {
        place.copy_from_slice(&len.to_be_bytes());
    }
}

fn number_at(bytes: &[u8], at: usize) -> Option<usize> {
    let number = bytes.get(at..at + NUMBER_LEN)?;
    Some(u32::from_be_bytes(number.try_into().ok()?) as usize)
}

/// What one end of a call receives: tonic is given the messages without their bodies.
pub(crate) struct Arriving<B> {
    chunks: B,
    /// None when tonic takes the bodies too.
    parting: Option<Parting>,
    progress: Option<Stopwatch>,
}

impl<B> Arriving<B> {
    pub(crate) fn over(chunks: B, zero_copy_body: Option<&ZeroCopyBody>) -> Self {
        Self {
            chunks,
            parting: zero_copy_body.map(|zero_copy_body| Parting::new(zero_copy_body.clone())),
            progress: None,
        }
    }

    pub(crate) fn reporting_to(self, progress: Option<Stopwatch>) -> Self {
        Self { progress, ..self }
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for Arriving<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Chunk<Bytes>, B::Error>>> {
        let Self { chunks, parting, progress } = self.get_mut();
        let Some(parting) = parting else {
            return Pin::new(chunks).poll_frame(cx);
        };
        loop {
            if let Some(message) = parting.next() {
                return Poll::Ready(Some(Ok(Chunk::data(message))));
            }
            let chunk = match ready!(Pin::new(&mut *chunks).poll_frame(cx)) {
                Some(Ok(chunk)) => chunk,
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                // A message that breaks off is for tonic to find.
                None => {
                    let part = parting.rest();
                    return Poll::Ready(part.map(|part| Ok(Chunk::data(part))));
                }
            };
            progress.iter().for_each(Stopwatch::progress);
            match chunk.into_data() {
                Ok(data) => parting.chunk = data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
    }
}

/// Parts messages from their bodies.
struct Parting {
    zero_copy_body: ZeroCopyBody,
    /// What has arrived and was not looked at yet.
    chunk: Bytes,
    /// The present message up to its body.
    front: BytesMut,
    /// Its body, and how much of it is there.
    body: Option<(AlignedBuf, usize)>,
}

impl Parting {
    fn new(zero_copy_body: ZeroCopyBody) -> Self {
        Self { zero_copy_body, chunk: Bytes::new(), front: BytesMut::new(), body: None }
    }

    /// The next message without its body, which is stored in the [`ZeroCopyBody`].
    /// `None` when more has to arrive first.
    fn next(&mut self) -> Option<Bytes> {
        loop {
            let missing = self.front_len().saturating_sub(self.front.len());
            if missing == 0 {
                break;
            }
            if self.chunk.is_empty() {
                return None;
            }
            self.front.reserve(missing);
            let some = self.chunk.split_to(missing.min(self.chunk.len()));
            self.front.extend_from_slice(&some);
        }
        let len = number_at(&self.front, LEN_AT)?;
        if len <= message_bytes_max() {
            let front_len = self.front.len() - GRPC_LEN;
            if !self.fill(len.saturating_sub(front_len)) {
                return None;
            }
            let body = self.body.take().map(|(body, _)| body);
            self.zero_copy_body.put_arrived(body);
            set_len(&mut self.front, front_len);
        }
        Some(self.front.split().freeze())
    }

    /// Bytes of the message up to its body, as far as that is known yet. Of one that is too long tonic needs no more
    /// than the length to refuse it.
    fn front_len(&self) -> usize {
        let len = match number_at(&self.front, LEN_AT) {
            Some(len) if len <= message_bytes_max() => len,
            _ => return GRPC_LEN,
        };
        // A frame begins with the length of its head.
        let head_len = number_at(&self.front, GRPC_LEN).unwrap_or_default();
        GRPC_LEN + len.min(NUMBER_LEN + head_len)
    }

    /// Takes what has arrived of the body. Whether that is all of it.
    fn fill(&mut self, len: usize) -> bool {
        if len == 0 {
            return true;
        }
        let new = || (AlignedBuf::unfilled(len), 0);
        let (body, filled) = self.body.get_or_insert_with(new);
        let some = self.chunk.split_to((len - *filled).min(self.chunk.len()));
        body[*filled..*filled + some.len()].copy_from_slice(&some);
        *filled += some.len();
        *filled == len
    }

    /// What there is of a message that did not arrive as a whole: never all of the bytes that say how long it is. After
    /// these tonic would take the end of the stream for a good one.
    fn rest(&mut self) -> Option<Bytes> {
        self.body = None;
        self.front.truncate(GRPC_LEN - 1);
        let front = self.front.split().freeze();
        Some(front).filter(|front| !front.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{AlignedFrame, FRAME_BYTES_MAX, Frame, FrameCodec};
    use futures::stream;
    use proptest::prelude::*;
    use std::collections::VecDeque;
    use std::convert::Infallible;
    use std::future::poll_fn;
    use tonic::Code;
    use tonic::codec::{Codec, EncodeBody, Streaming};

    /// Bytes as a connection gives them, cut anywhere.
    struct Chunks(VecDeque<Bytes>);

    impl Chunks {
        fn of(bytes: &Bytes, cut: usize) -> Self {
            Self(bytes.chunks(cut).map(Bytes::copy_from_slice).collect())
        }
    }

    impl HttpBody for Chunks {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Chunk<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(|bytes| Ok(Chunk::data(bytes))))
        }
    }

    /// What is sent for these frames.
    async fn sent(frames: &[Frame], zero_copy_body: Option<ZeroCopyBody>) -> Bytes {
        let frames: Vec<Result<Frame, Status>> = frames.iter().cloned().map(Ok).collect();
        let encoder = FrameCodec::new(zero_copy_body.clone()).encoder();
        let max = Some(message_bytes_max());
        let messages = EncodeBody::new_client(encoder, stream::iter(frames), None, max);
        let mut body = Leaving::over(Body::new(messages), zero_copy_body.as_ref());
        let mut bytes = BytesMut::new();
        while let Some(chunk) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            bytes.extend_from_slice(&chunk.unwrap().into_data().unwrap());
        }
        bytes.freeze()
    }

    async fn received(bytes: &Bytes, cut: usize) -> Result<Vec<AlignedFrame>, Status> {
        let zero_copy_body = ZeroCopyBody::default();
        let chunks = Arriving::over(Chunks::of(bytes, cut), Some(&zero_copy_body));
        let decoder = FrameCodec::new(Some(zero_copy_body)).decoder();
        let max = Some(message_bytes_max());
        let mut messages = Streaming::new_request(decoder, chunks, None, max);
        let mut frames = Vec::new();
        while let Some(frame) = messages.message().await? {
            frames.push(frame.into());
        }
        Ok(frames)
    }

    fn frame(head: usize, body: usize) -> Frame {
        let bytes = |len: usize| Bytes::from_iter((0..=250).cycle().take(len));
        Frame { head: bytes(head), body: bytes(body) }
    }

    fn run<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(test)
    }

    proptest! {
        /// Nodes whose version knows nothing of this see no difference, and nothing is lost wherever the
        /// connection cuts.
        #[test]
        fn frames_arrive_as_they_left(
            sizes in proptest::collection::vec((0..600usize, 0..200_000usize), 0..4),
            cut in 1..100_000usize,
        ) {
            run(async {
                let frames: Vec<Frame> = sizes.iter().map(|(head, body)| frame(*head, *body)).collect();
                let bytes = sent(&frames, Some(ZeroCopyBody::default())).await;
                assert_eq!(bytes, sent(&frames, None).await);
                let received = received(&bytes, cut).await.unwrap();
                assert_eq!(received.len(), frames.len());
                for (received, frame) in received.into_iter().zip(frames) {
                    assert_eq!(Frame::from(received), frame);
                }
            });
        }
    }

    #[tokio::test]
    async fn what_breaks_off_is_no_frame() {
        let bytes = sent(&[frame(10, 1_000)], Some(ZeroCopyBody::default())).await;
        for len in [1, 5, 8, 12, 20, 500, bytes.len() - 1] {
            let error = received(&bytes.slice(..len), 64).await.unwrap_err();
            assert_eq!(error.code(), Code::Internal, "{len}: {error}");
        }
    }

    #[tokio::test]
    async fn lengths_that_make_no_sense_are_refused() {
        let message = |len: usize, rest: &[u8]| {
            let len = u32::try_from(len).unwrap().to_be_bytes();
            Bytes::from([&[0][..], &len[..], rest].concat())
        };
        // Shorter than any frame, and a head that is longer than all of it.
        for bytes in [message(2, &[0, 0]), message(6, &[0, 0, 0, 9, 1, 2])] {
            assert!(received(&bytes, 3).await.is_err());
        }
        let error = received(&message(2 * FRAME_BYTES_MAX, &[0; 64]), 7).await;
        assert_eq!(error.unwrap_err().code(), Code::OutOfRange);
    }
}
