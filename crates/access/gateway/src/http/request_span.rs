//! The span of a request: whatever is logged below it carries the request's id.

use crate::http::{panics, stalled_streams};
use axum::body::Body;
use bytes::Bytes;
use http::Request;
use http_body::{Frame, SizeHint};
use lakeport_types::RequestId;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};
use tracing::Span;

/// The span of one request. Its id is that of the answer's `x-request-id`.
pub(crate) fn request_span<B>(request: &Request<B>, id: RequestId) -> Span {
    // At the level of errors, so that they have their id however little is logged.
    tracing::error_span!("request", %id, method = request.method().as_str())
}

/// The body of an answer, whose pieces are made within the request's span.
pub(crate) struct BodyInSpan {
    pub(crate) body: Body,
    pub(crate) span: Span,
}

impl http_body::Body for BodyInSpan {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let _entered = this.span.enter();
        let poll = AssertUnwindSafe(|| Pin::new(&mut this.body).poll_frame(cx));
        // The status is sent already: an error aborts the response, so that it can't pass for a complete one.
        let frame = catch_unwind(poll).unwrap_or_else(|panic| {
            panics::report(panic.as_ref());
            this.body = Body::empty();
            Poll::Ready(Some(Err(axum::Error::new("response body panicked"))))
        });
        stalled_streams::note_poll(frame.is_ready());
        frame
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
    use futures::stream;
    use http_body_util::BodyExt;
    use parking_lot::Mutex;
    use std::fmt::Debug;
    use std::sync::Arc;
    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Metadata, Subscriber};

    /// Notes the fields of the one span there is, and how many events came within it.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Noted>>);

    #[derive(Default)]
    struct Noted {
        fields: Vec<String>,
        depth: usize,
        events_within: usize,
    }

    impl Visit for Noted {
        fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
            self.fields.push(format!("{}={value:?}", field.name()));
        }
    }

    impl Subscriber for Log {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, span: &Attributes<'_>) -> Id {
            span.record(&mut *self.0.lock());
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}

        fn record_follows_from(&self, _: &Id, _: &Id) {}

        fn event(&self, _: &Event<'_>) {
            let mut noted = self.0.lock();
            noted.events_within += usize::from(noted.depth > 0);
        }

        fn enter(&self, _: &Id) {
            self.0.lock().depth += 1;
        }

        fn exit(&self, _: &Id) {
            self.0.lock().depth -= 1;
        }
    }

    impl Log {
        /// With a single subscriber, `tracing` asks whichever thread first reaches a log statement whether it is enabled,
        /// and caches the answer for all threads. A second one makes it ask every subscriber.
        fn install(&self) -> impl Sized + use<> {
            let second = tracing::Dispatch::new(Self::default());
            (second, tracing::subscriber::set_default(self.clone()))
        }
    }

    #[tokio::test]
    async fn what_a_body_logs_has_the_id() {
        let log = Log::default();
        let _guard = log.install();
        let request = Request::builder().method("PUT").body(()).unwrap();
        let pieces = stream::once(async {
            tracing::error!("download failed");
            Ok::<_, std::io::Error>(Bytes::from_static(b"x"))
        });
        let body = BodyInSpan {
            body: Body::from_stream(pieces),
            span: request_span(&request, RequestId(7)),
        };
        assert_eq!(body.collect().await.unwrap().to_bytes(), "x");
        let noted = log.0.lock();
        assert_eq!(noted.fields, ["id=0000000000000007", "method=\"PUT\""]);
        assert_eq!((noted.events_within, noted.depth), (1, 0));
    }

    #[tokio::test]
    async fn a_panic_in_a_body_is_logged_and_aborts_the_response() {
        let log = Log::default();
        let _guard = log.install();
        let pieces = stream::poll_fn(|_| -> Poll<Option<std::io::Result<Bytes>>> { panic!() });
        let body = BodyInSpan {
            body: Body::from_stream(pieces),
            span: request_span(&Request::new(()), RequestId(7)),
        };
        assert!(body.collect().await.is_err());
        assert_eq!(log.0.lock().events_within, 1);
    }
}
