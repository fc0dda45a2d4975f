//! Runs a request for its party, so that the fair queues on its path know who asks.

use crate::authn::principal::Principal;
use axum::body::Body;
use bytes::Bytes;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use lakeport_fair_queue::{Party, Permit};
use std::pin::Pin;
use std::task::{Context, Poll};

impl Principal {
    /// Returns whose share of the node its requests use. Vended credentials name only their token, and
    /// [`crate::Gateway::limit_file_read`] finds the recipient.
    pub fn party(&self) -> Party {
        match self {
            Self::Recipient(recipient) => Party::recipient(recipient.recipient_id),
            other => Party::user(&other.name()),
        }
    }
}

/// Makes a response produce its body for `party`, and keep `memory` until that is done.
pub(crate) fn respond_for(
    party: Party,
    memory: Option<Permit>,
    response: Response<Body>,
) -> Response<Body> {
    if response.body().is_end_stream() {
        return response;
    }
    response.map(|body| Body::new(PartyBody { body, party, _memory: memory }))
}

struct PartyBody {
    body: Body,
    party: Party,
    _memory: Option<Permit>,
}

impl http_body::Body for PartyBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.party.clone().enter(|| Pin::new(&mut self.body).poll_frame(cx))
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
    use super::*;
    use futures::{FutureExt, stream};
    use http_body_util::BodyExt;

    #[test]
    fn a_body_is_produced_for_its_party() {
        let piece = async { Ok::<_, axum::Error>(format!("{:?}", Party::current())) };
        let party = Party::user("ann");
        let response = Response::new(Body::from_stream(stream::once(piece)));
        let body = respond_for(party.clone(), None, response).into_body();
        let sent = body.collect().now_or_never().unwrap().unwrap().to_bytes();
        assert_eq!(sent, format!("{party:?}"));
    }
}
