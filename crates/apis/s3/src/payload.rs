//! The body of a request, verified as `x-amz-content-sha256` announces.
//!
//! Data is passed on as it arrives, and a failed check ends the stream with an error. Nothing is
//! committed before the stream has ended.

use crate::auth::ChunkVerifier;
use crate::framing::Framing;
use aws_lc_rs::digest::{Context as Digest, SHA256};
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame};
use lakeport_object::BodyError;
use s3s::{S3Result, s3_error};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

/// The trailers of an `aws-chunked` body, set when it has ended; kept in the request's extensions.
#[derive(Clone, Default)]
pub(crate) struct Trailers(pub(crate) Arc<OnceLock<HeaderMap>>);

enum Check {
    None,
    Sha256(Box<Digest>, [u8; 32]),
    Chunked(Box<Framing>, Trailers),
}

/// A body that is decoded and verified as it is read.
pub(crate) struct Payload<B> {
    body: B,
    check: Check,
    ready: VecDeque<Bytes>,
    has_ended: bool,
}

impl<B> Payload<B> {
    pub(crate) fn new(
        body: B,
        headers: &HeaderMap,
        chunks: Option<ChunkVerifier>,
    ) -> S3Result<Self> {
        let chunked =
            |verifier| Check::Chunked(Box::new(Framing::new(verifier)), Trailers::default());
        let announced = headers.get("x-amz-content-sha256");
        let check = match announced.map(http::HeaderValue::as_bytes) {
            None | Some(b"UNSIGNED-PAYLOAD") => Check::None,
            Some(b"STREAMING-UNSIGNED-PAYLOAD-TRAILER") => chunked(None),
            Some(
                b"STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
                | b"STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
            ) if chunks.is_some() => chunked(chunks),
            Some(other) if other.starts_with(b"STREAMING-") => {
                return Err(s3_error!(
                    NotImplemented,
                    "Signed chunks are supported only with an AWS4-HMAC-SHA256 Authorization header."
                ));
            }
            Some(hash) => {
                let mut expected = [0; 32];
                hex::decode_to_slice(hash, &mut expected).map_err(|_| {
                    s3_error!(
                        InvalidArgument,
                        "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, a STREAMING- mode or a hexadecimal SHA-256."
                    )
                })?;
                Check::Sha256(Box::new(Digest::new(&SHA256)), expected)
            }
        };
        Ok(Self { body, check, ready: VecDeque::new(), has_ended: false })
    }

    /// Where the trailers will be, if the body is `aws-chunked`.
    pub(crate) fn trailers(&self) -> Option<Trailers> {
        match &self.check {
            Check::Chunked(_, trailers) => Some(trailers.clone()),
            Check::None | Check::Sha256(..) => None,
        }
    }

    fn feed(&mut self, piece: Bytes) -> Result<(), BodyError> {
        match &mut self.check {
            Check::None => {}
            Check::Sha256(digest, _) => digest.update(&piece),
            Check::Chunked(framing, _) => return framing.feed(piece, &mut self.ready),
        }
        self.ready.push_back(piece);
        Ok(())
    }

    fn finish(&mut self) -> Result<(), BodyError> {
        match std::mem::replace(&mut self.check, Check::None) {
            Check::None => Ok(()),
            Check::Sha256(digest, expected) => {
                if digest.finish().as_ref() == expected {
                    Ok(())
                } else {
                    Err(BodyError::NotAsSigned)
                }
            }
            Check::Chunked(framing, trailers) => {
                let found = framing.finish()?;
                trailers.0.get_or_init(|| found);
                Ok(())
            }
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Payload<B> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        loop {
            if let Some(piece) = this.ready.pop_front() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            if this.has_ended {
                return Poll::Ready(None);
            }
            let checked = match ready!(Pin::new(&mut this.body).poll_frame(cx)) {
                // HTTP trailers are skipped: S3 sends its own inside the body.
                Some(Ok(frame)) => frame.into_data().map_or(Ok(()), |piece| this.feed(piece)),
                Some(Err(_)) => Err(BodyError::ClientGone),
                None => {
                    this.has_ended = true;
                    this.finish()
                }
            };
            if let Err(error) = checked {
                this.has_ended = true;
                this.ready.clear();
                return Poll::Ready(Some(Err(error)));
            }
        }
    }
}
