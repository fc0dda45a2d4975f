//! Time-outs of requests. Apart from that of headers they count from the last progress, so a long request that keeps
//! moving is never cut off.

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{Extensions, Method, Response, StatusCode};
use http_body::{Frame, SizeHint};
use lakeport_object::progress::until_stalled;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;

/// The time-outs of a listener. It adds them to the extensions of each request.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For the TLS handshake, for the headers of a request, and between two requests of an HTTP/1 connection.
    pub header: Duration,
    /// How long a client may send nothing of the body of an S3 request.
    pub body: Duration,
    /// How long the server may make no progress with an S3 request or its response.
    pub work: Duration,
    /// How long a client may read nothing of a response.
    pub response: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            header: Duration::from_secs(30),
            body: Duration::from_secs(60),
            // Longer than the deadlines of drives and elections in one request together, whose errors say more.
            work: Duration::from_secs(120),
            // Query engines that read a file bit by bit pause for seconds, and TCP gives up on a dead peer later.
            response: Duration::from_secs(300),
        }
    }
}

impl Timeouts {
    pub fn of(extensions: &Extensions) -> Self {
        extensions.get().copied().unwrap_or_default()
    }

    /// Runs the handler of an S3 request, and ends it or its response when that makes no progress.
    pub(crate) async fn limit_work(
        self,
        method: Method,
        handler: impl Future<Output = Response<Body>>,
    ) -> Response<Body> {
        let Some(response) = until_stalled(self.work, handler).await else {
            count("work");
            tracing::warn!(timeout_s = self.work.as_secs(), "request timed out");
            return timed_out(&method);
        };
        response.map(|body| Body::new(Produced { body, limit: self.work, timer: None }))
    }
}

pub(crate) fn count(kind: &'static str) {
    metrics::counter!("lakeport_http_timeouts_total", "kind" => kind).increment(1);
}

/// S3's `RequestTimeout` is a 400, which would promise that nothing changed.
fn timed_out(method: &Method) -> Response<Body> {
    let message = if method.is_safe() {
        "The request timed out on the server. Please retry."
    } else {
        "The request timed out on the server, and its outcome is unknown: it may or may not take effect. Please retry."
    };
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
         <Error><Code>ServiceUnavailable</Code><Message>{message}</Message></Error>"
    );
    let headers = [(CONTENT_TYPE, "application/xml"), (RETRY_AFTER, "1")];
    (StatusCode::SERVICE_UNAVAILABLE, headers, body).into_response()
}

/// A response body that fails when its next part takes too long. That aborts the response.
struct Produced {
    body: Body,
    limit: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for Produced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            this.timer = None;
            return Poll::Ready(frame);
        }
        let limit = this.limit;
        let start = || Box::pin(tokio::time::sleep(limit));
        ready!(this.timer.get_or_insert_with(start).as_mut().poll(cx));
        count("work");
        tracing::warn!(timeout_s = this.limit.as_secs(), "response timed out");
        Poll::Ready(Some(Err(axum::Error::new("the response timed out"))))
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
    use futures::{StreamExt, stream};
    use http_body_util::BodyExt;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn a_write_that_hangs_has_an_unknown_outcome() {
        for (method, is_unknown) in [(Method::PUT, true), (Method::GET, false)] {
            let hanging = std::future::pending();
            let response = Timeouts::default().limit_work(method, hanging).await;
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let body = String::from_utf8_lossy(&body);
            assert!(body.contains("<Code>ServiceUnavailable</Code>"), "{body}");
            assert_eq!(body.contains("outcome is unknown"), is_unknown);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_is_aborted_only_when_it_stops() {
        let timeouts = Timeouts::default();
        let parts = stream::iter(0..10).then(move |_| async move {
            sleep(timeouts.work / 2).await;
            Ok::<_, std::io::Error>(Bytes::from_static(b"x"))
        });
        let body = Body::from_stream(parts.chain(stream::pending()));
        let started = Instant::now();
        let response = timeouts.limit_work(Method::GET, async { Response::new(body) });
        assert!(response.await.into_body().collect().await.is_err());
        assert_eq!(started.elapsed().as_secs(), 6 * timeouts.work.as_secs());
    }
}
