//! Bodies that tell admission control whether the server or the client is being waited for.

use super::gate::{Gate, STEP_BYTES, TicketId};
use super::{Arrival, Ticket};
use crate::http::routes::BODY_TIME_MAX;
use axum::body::Body;
use bytes::Bytes;
use http::header::{CONNECTION, EXPECT};
use http::request::Parts;
use http::{HeaderValue, Response, Version};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep, timeout};

/// How long an upload keeps its slot after it first has to wait for its client. Otherwise a burst would be admitted
/// whole, in the round trip that follows `100 Continue`.
const UPLOAD_GRACE: Duration = Duration::from_millis(100);
/// How long a refusal waits for the end of the request body, which keeps the connection usable.
const DISCARD_BEFORE_RESPONSE: Duration = Duration::from_millis(250);
/// A refused client that pauses for this long has stopped sending.
const DISCARD_IDLE_MAX: Duration = Duration::from_secs(10);

type Polled = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

fn data_len(polled: &Polled) -> usize {
    match polled {
        Poll::Ready(Some(Ok(frame))) => frame.data_ref().map_or(0, Bytes::len),
        _ => 0,
    }
}

/// Reports the progress of one body. It locks the gate only when something has changed.
struct Meter {
    gate: Arc<Mutex<Gate>>,
    id: TicketId,
    is_running: bool,
    /// Less than a step.
    bytes: usize,
}

impl Meter {
    fn new(ticket: &Ticket) -> Self {
        Self { gate: Arc::clone(&ticket.gate), id: ticket.id, is_running: true, bytes: 0 }
    }

    fn record(&mut self, polled: &Polled, is_running: bool) {
        self.bytes += data_len(polled);
        let steps = self.bytes / STEP_BYTES;
        self.bytes %= STEP_BYTES;
        if std::mem::replace(&mut self.is_running, is_running) != is_running || steps > 0 {
            self.gate.lock().progress(self.id, steps, is_running, Instant::now());
        }
    }
}

/// The body of a request that is subject to admission control. Clones share it: the handler reads one, and the other
/// is passed to [`crate::Gateway::admit_s3`], which discards a refused body without decoding or hashing it.
#[derive(Clone)]
pub struct RequestBody(Option<Arc<Mutex<Upload>>>);

struct Upload {
    body: Body,
    is_http1: bool,
    /// The client sends nothing before `100 Continue`, which the first read triggers.
    awaits_continue: bool,
    /// Bytes that were read before the admission: an XML document, or the start of a form.
    buffered_bytes: usize,
    meter: Option<Meter>,
    grace: Option<Pin<Box<Sleep>>>,
    is_grace_over: bool,
}

impl RequestBody {
    pub fn new(parts: &Parts, body: Body) -> Self {
        Self((!body.is_end_stream()).then(|| {
            Arc::new(Mutex::new(Upload {
                body,
                is_http1: parts.version < Version::HTTP_2,
                awaits_continue: parts.headers.contains_key(EXPECT),
                buffered_bytes: 0,
                meter: None,
                grace: None,
                is_grace_over: false,
            }))
        }))
    }

    /// Describes the request to admission control, once it is authenticated.
    pub fn arrival(&self) -> Arrival {
        let buffered_bytes = self.0.as_ref().map_or(0, |upload| upload.lock().buffered_bytes);
        Arrival { buffered_bytes, ..Arrival::default() }
    }

    pub(super) fn report_to(&self, ticket: &Ticket) {
        if let Some(upload) = &self.0 {
            upload.lock().meter = Some(Meter::new(ticket));
        }
    }

    /// Reads the body of a refused request to its end. Many clients look for a response only after they have sent
    /// everything, and would see a broken pipe instead.
    pub(super) async fn discard(&self, mut refusal: Response<Body>) -> Response<Body> {
        let taken = self.0.as_ref().and_then(|upload| {
            let mut upload = upload.lock();
            (!upload.awaits_continue).then(|| (std::mem::take(&mut upload.body), upload.is_http1))
        });
        let Some((mut body, is_http1)) = taken else {
            return refusal;
        };
        let mut reading = Box::pin(async move {
            while let Ok(Some(Ok(_))) = timeout(DISCARD_IDLE_MAX, body.frame()).await {}
        });
        if timeout(DISCARD_BEFORE_RESPONSE, &mut reading).await.is_err() {
            tokio::spawn(timeout(BODY_TIME_MAX, reading));
            if is_http1 {
                refusal.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
        }
        refusal
    }
}

impl Upload {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        self.awaits_continue = false;
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        let Some(meter) = &mut self.meter else {
            self.buffered_bytes += data_len(&polled);
            return polled;
        };
        if polled.is_pending() && !self.is_grace_over {
            let grace = self.grace.get_or_insert_with(|| Box::pin(sleep(UPLOAD_GRACE)));
            if grace.as_mut().poll(cx).is_ready() {
                self.is_grace_over = true;
                // It counts as a step, so that the limit grows when many slow clients arrive.
                meter.bytes += STEP_BYTES;
            }
        }
        meter.record(&polled, polled.is_ready() || !self.is_grace_over);
        polled
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        self.0.as_ref().map_or(Poll::Ready(None), |upload| upload.lock().poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|upload| upload.lock().body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |upload| upload.lock().body.size_hint())
    }
}

/// The lines of a query keep its turn, but no slot.
pub(super) fn response(body: Body, ticket: Ticket) -> Body {
    if ticket.is_query {
        ticket.gate.lock().progress(ticket.id, 0, false, Instant::now());
    }
    let meter = (!ticket.is_query).then(|| Meter::new(&ticket));
    Body::new(Download { body, meter, _ticket: ticket })
}

struct Download {
    body: Body,
    meter: Option<Meter>,
    _ticket: Ticket,
}

impl http_body::Body for Download {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Some(meter) = &mut self.meter {
            meter.record(&polled, polled.is_pending());
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
