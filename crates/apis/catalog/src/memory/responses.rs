//! Charges for responses, which last until the client has received them.

use super::flights::Shared;
use super::{Charges, Memory, SMALL_BYTES, release, with_account};
use crate::error::{Error, Kind};
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use lakeport_fair_queue::{Party, Permit};
use std::any::{Any, TypeId};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// How long a response waits for earlier ones to be received. Its request holds its metadata meanwhile.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Compression and TLS copy a whole piece of a response at once.
const PIECE_BYTES: usize = 256 * 1024;

/// Metadata as concurrent responses share it.
pub(super) struct Text {
    json: Bytes,
    /// What else the responses need from the rendering.
    details: Box<dyn Any + Send + Sync>,
    _permit: Option<Permit>,
}

impl AsRef<[u8]> for Shared<Text> {
    fn as_ref(&self) -> &[u8] {
        &self.get().json
    }
}

/// Marks a response whose text is charged already.
#[derive(Clone)]
struct Charged;

impl Memory {
    /// Runs a handler with an account for its metadata, and charges its response.
    pub(crate) async fn serve(
        &self,
        is_change: bool,
        handler: impl Future<Output = Result<Response, Error>>,
    ) -> Result<Response, Error> {
        with_account(async {
            let response = handler.await?;
            let bytes = usize::try_from(response.body().size_hint().lower()).unwrap_or(usize::MAX);
            if bytes < SMALL_BYTES || response.extensions().get::<Charged>().is_some() {
                return Ok(response);
            }
            if !is_change {
                return Ok(holding(response, self.charge_response(bytes).await?));
            }
            // A change that is made can't be refused, so its response keeps the request's charges if it gets no own.
            Ok(match self.responses.try_acquire(&Party::current(), bytes) {
                Some(permit) => holding(response, permit),
                None => holding(response, Charges::current().await),
            })
        })
        .await
    }

    /// Responds with a [`Self::shared_text`].
    pub(crate) async fn respond_with_shared<D: Any + Clone + Send + Sync>(
        &self,
        key: String,
        render: impl Future<Output = Result<(Bytes, D), Error>>,
        respond: impl FnOnce(&Bytes, D) -> Response,
    ) -> Result<Response, Error> {
        let (json, details) = self.shared_text(key, render).await?;
        let mut response = respond(&json, details);
        response.extensions_mut().insert(Charged);
        Ok(response)
    }

    /// Returns the metadata that `key` identifies, which is charged until it is dropped. All requests that arrive
    /// until then share one run of `render` and one copy of the text. The request must hold no other metadata.
    pub(crate) async fn shared_text<D: Any + Clone + Send + Sync>(
        &self,
        key: String,
        render: impl Future<Output = Result<(Bytes, D), Error>>,
    ) -> Result<(Bytes, D), Error> {
        let make = with_account(async {
            let (json, details) = render.await?;
            let permit = match json.len() {
                ..SMALL_BYTES => None,
                bytes => Some(self.charge_response(bytes).await?),
            };
            Ok(Text { json, details: Box::new(details), _permit: permit })
        });
        let text = self.texts.join((TypeId::of::<D>(), key), make).await;
        release().await;
        let text = text?;
        let details = text.get().details.downcast_ref::<D>().expect("the key has the type").clone();
        Ok((Bytes::from_owner(text), details))
    }

    async fn charge_response(&self, bytes: usize) -> Result<Permit, Error> {
        let party = Party::current();
        let permit = self.responses.acquire(&party, bytes);
        tokio::time::timeout(RESPONSE_WAIT_MAX, permit).await.map_err(|_| {
            let message = "too many large responses are still being sent, try again";
            Error::new(Kind::NotNow, message)
        })
    }
}

/// Joins `parts` to a body. Long ones are not copied.
pub(crate) fn in_pieces(parts: [Bytes; 3]) -> Body {
    if parts.iter().all(|part| part.len() <= PIECE_BYTES) {
        return Body::from(parts.concat());
    }
    Body::new(Pieces(parts.into_iter().filter(|part| !part.is_empty()).collect()))
}

struct Pieces(VecDeque<Bytes>);

impl HttpBody for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let piece = match self.0.front_mut() {
            Some(part) if part.len() > PIECE_BYTES => Some(part.split_to(PIECE_BYTES)),
            _ => self.0.pop_front(),
        };
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|part| part.len() as u64).sum())
    }
}

fn holding<T: Send + Unpin + 'static>(response: Response, charge: T) -> Response {
    response.map(|body| Body::new(Holding { body, _charge: charge }))
}

/// A body that keeps a charge until it is sent or dropped.
struct Holding<T> {
    body: Body,
    _charge: T,
}

impl<T: Unpin> HttpBody for Holding<T> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::super::MIB;
    use super::*;

    fn respond(json: &Bytes) -> Response {
        Response::new(in_pieces(["[".into(), json.clone(), "]".into()]))
    }

    #[tokio::test]
    async fn a_text_is_rendered_and_charged_once_while_clients_receive_it() {
        let memory = Memory::new(32 * MIB);
        let text = Bytes::from_iter((0..MIB + 7).map(|n| b"0123456"[n % 7]));
        let mut responses = Vec::new();
        for n in 0..16 {
            let render = async { Ok((text.clone(), n)) };
            let handler = memory.respond_with_shared("t".into(), render, |json, rendered_by| {
                assert_eq!(rendered_by, 0);
                respond(json)
            });
            responses.push(memory.serve(false, handler).await.unwrap());
        }
        assert_eq!(memory.responses.in_use(), text.len());
        for response in responses {
            assert_eq!(response.body().size_hint().exact(), Some(text.len() as u64 + 2));
            let body = axum::body::to_bytes(response.into_body(), 2 * MIB).await.unwrap();
            assert!(body == [b"[", &text[..], b"]"].concat());
        }
        assert_eq!(memory.responses.in_use(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_client_delays_only_its_own_reads() {
        let memory = Memory::new(32 * MIB);
        let text = Bytes::from(vec![0; 60 * MIB]);
        let request = |name: &str, is_change: bool| {
            Party::user(name).scope(memory.serve(is_change, async { Ok(respond(&text)) }))
        };
        let stalled = [request("a", false).await, request("a", false).await];
        assert!(stalled.iter().all(Result::is_ok));
        assert_eq!(request("a", false).await.unwrap_err().kind, Kind::NotNow);
        assert!(request("a", true).await.is_ok());
        assert!(request("b", false).await.is_ok());
    }
}
