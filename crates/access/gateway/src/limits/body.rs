//! A response body that is paced, and counts as a request in progress until its end.

use super::{Admitted, count_delay};
use crate::files::grant::Grant;
use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use http_body::{Body as _, Frame, SizeHint};
use lakeport_types::{ErrorClass, HasClass};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How often an open response picks up changed limits and, while it is paced, checks its grant.
const REFRESH_EVERY: Duration = Duration::from_millis(200);

/// Wraps a body. With a `grant` it ends when that is revoked: the inner body can't notice while a piece is held back here.
pub(super) fn limited(inner: Body, admitted: Admitted, grant: Option<Grant>) -> Body {
    let left = inner.size_hint().exact();
    let sender = Sender {
        inner: inner.into_data_stream(),
        rest: Bytes::new(),
        refresh_at: Instant::now() + REFRESH_EVERY,
        admitted,
        grant,
    };
    let pieces = stream::try_unfold(sender, |mut sender| async move {
        sender.admitted.waits_for_client(false);
        let piece = sender.next().await?;
        sender.admitted.waits_for_client(true);
        Ok::<_, axum::Error>(piece.map(|piece| (piece, sender)))
    });
    let pieces = Some(pieces.boxed());
    Body::new(Limited { pieces, left })
}

struct Sender {
    inner: BodyDataStream,
    /// The unsent part of the last frame.
    rest: Bytes,
    refresh_at: Instant,
    admitted: Admitted,
    grant: Option<Grant>,
}

impl Sender {
    async fn next(&mut self) -> Result<Option<Bytes>, axum::Error> {
        while self.rest.is_empty() {
            let admission = &self.admitted.gateway.limiter.admission;
            admission.give_way(&self.admitted.policy.party()).await;
            let Some(frame) = self.inner.next().await.transpose()? else {
                return Ok(None);
            };
            self.rest = frame;
        }
        self.refresh().await?;
        let policy = self.admitted.policy;
        let Some(most) = policy.piece_bytes() else {
            return Ok(Some(std::mem::take(&mut self.rest)));
        };
        let piece = self.rest.split_to(most.min(self.rest.len()));
        let now = Instant::now();
        let limiter = &self.admitted.gateway.limiter;
        let due = now + limiter.ledger.lock().reserve(&policy, piece.len(), now);
        if due > now {
            count_delay("bytes");
        }
        while Instant::now() < due && self.admitted.policy == policy {
            sleep_until(due.min(self.refresh_at)).await;
            self.refresh().await?;
        }
        Ok(Some(piece))
    }

    async fn refresh(&mut self) -> Result<(), axum::Error> {
        if Instant::now() < self.refresh_at {
            return Ok(());
        }
        let Admitted { gateway, policy, .. } = &mut self.admitted;
        if let Some(grant) = self.grant.filter(|_| policy.piece_bytes().is_some())
            && let Err(error) = gateway.check_grant(&grant).await
            && error.class() != ErrorClass::Unavailable
        {
            return Err(axum::Error::new(error));
        }
        let current = gateway.limit_policy(policy.token_id).await;
        // A removed token has no recipient any more, and the request must be released where it was counted.
        if current.recipient_id == policy.recipient_id {
            *policy = current;
        }
        self.refresh_at = Instant::now() + REFRESH_EVERY;
        Ok(())
    }
}

/// Keeps the length of the inner body, from which `Content-Length` is set.
struct Limited {
    pieces: Option<BoxStream<'static, Result<Bytes, axum::Error>>>,
    left: Option<u64>,
}

impl http_body::Body for Limited {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some(pieces) = &mut this.pieces else {
            return Poll::Ready(None);
        };
        let piece = ready!(Pin::new(pieces).poll_next(cx));
        if let (Some(Ok(piece)), Some(left)) = (&piece, &mut this.left) {
            *left = left.saturating_sub(piece.len() as u64);
        }
        // Released before the last bytes leave, so that the client's next request finds the slot free.
        if this.left == Some(0) || !matches!(piece, Some(Ok(_))) {
            this.pieces = None;
        }
        Poll::Ready(piece.map(|piece| piece.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
