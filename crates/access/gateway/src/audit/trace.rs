//! Follows a request from dispatch until its response body is dropped, and then submits its event.

use super::AuditLog;
use super::event::{Api, Event, Kind};
use super::tables::TableRead;
use crate::gateway::Gateway;
use crate::http::request::RequestInfo;
use crate::http::share_metrics;
use axum::body::Body;
use bytes::Bytes;
use http::header::USER_AGENT;
use http::{Method, Request, Response};
use http_body::{Body as _, Frame, SizeHint};
use lakeport_types::TimestampMs;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// Longer paths and user agents are cut, which bounds the size of an event. An encoded S3 key has at most 3 KiB.
const PATH_BYTES_MAX: usize = 3_200;
const USER_AGENT_BYTES_MAX: usize = 256;

tokio::task_local! {
    pub(super) static CURRENT: Arc<Trace>;
}

/// Changes the event of the current request, if there is one.
pub(super) fn note(change: impl FnOnce(&mut Event)) {
    let _ = CURRENT.try_with(|trace| trace.event.lock().as_mut().map(change));
}

pub(crate) struct Trace {
    log: Arc<dyn AuditLog>,
    began: Instant,
    /// `None` once it is submitted.
    event: Mutex<Option<Event>>,
    n_parts: AtomicU32,
}

impl Trace {
    pub(crate) fn begin<B>(
        log: &Arc<dyn AuditLog>,
        request: &Request<B>,
        api: Api,
        host_bucket: Option<String>,
        now: TimestampMs,
    ) -> Arc<Self> {
        let info = request.extensions().get::<RequestInfo>();
        let path = request.uri().path();
        let agent = request.headers().get(USER_AGENT);
        let agent = agent.map_or(&[][..], |agent| agent.as_bytes());
        let agent = &agent[..agent.len().min(USER_AGENT_BYTES_MAX)];
        let event = Event {
            request_id: info.map_or(0, |info| info.id.0),
            address: info.map(|info| info.remote),
            api,
            method: request.method().clone(),
            // Copied, because a clone of the URI would keep the connection's read buffer alive.
            path: path[..path.floor_char_boundary(PATH_BYTES_MAX)].to_owned(),
            host_bucket,
            user_agent: String::from_utf8_lossy(agent).into_owned(),
            time_ms: now.0,
            ..Event::default()
        };
        Self::new(log, event)
    }

    fn new(log: &Arc<dyn AuditLog>, event: Event) -> Arc<Self> {
        Arc::new(Self {
            log: Arc::clone(log),
            began: Instant::now(),
            event: Mutex::new(Some(event)),
            n_parts: AtomicU32::new(0),
        })
    }

    /// The trace of one change of this request; `None` unless it is an admin change.
    pub(super) fn part(&self) -> Option<Arc<Self>> {
        let request = self.event.lock().clone().filter(Event::is_change)?;
        let event = Event {
            part: self.n_parts.fetch_add(1, Relaxed) + 1,
            share: None,
            detail: String::new(),
            changes: Vec::new(),
            ..request
        };
        Some(Self::new(&self.log, event))
    }

    /// Returns whether the read will be recorded.
    pub(super) fn note_read(&self, read: TableRead) -> bool {
        self.event.lock().as_mut().is_some_and(|event| {
            event.table = Some(read);
            self.log.is_new_read(event)
        })
    }

    pub(super) async fn end_part(&self, status: u16) {
        let Some(mut event) = self.event.lock().take() else {
            return;
        };
        (event.status, event.is_complete) = (Some(status), true);
        event.latency = self.began.elapsed();
        self.log.end_change(event).await;
    }

    /// Runs the handler. The response to an admin change waits until its record is durable.
    pub(crate) async fn follow(
        self: Arc<Self>,
        gateway: Arc<Gateway>,
        handler: impl Future<Output = Response<Body>>,
    ) -> Response<Body> {
        let response = CURRENT.scope(Arc::clone(&self), handler).await;
        let Some(mut event) = self.event.lock().take() else {
            return response;
        };
        event.status = Some(response.status().as_u16());
        let Some(kind) = event.kind() else {
            return response;
        };
        event.first_byte = Some(self.began.elapsed());
        if event.api == Api::Sharing {
            event.version = number(&response, "delta-table-version").or(event.version);
        }
        let has_no_body = event.method == Method::HEAD || matches!(event.status, Some(204 | 304));
        let length = if has_no_body {
            Some(0)
        } else {
            number(&response, "content-length").or(response.body().size_hint().exact())
        };
        // The record of a user's read stands for many requests, so its body is not followed.
        if matches!(kind, Kind::Admin | Kind::Table) {
            event.bytes = length.unwrap_or(0);
            event.is_complete = true;
            event.latency = self.began.elapsed();
            if kind == Kind::Admin {
                self.log.end_change(event).await;
            } else {
                self.log.record(kind, event);
            }
            return response;
        }
        event.is_complete = length == Some(0);
        // The list of shares is authorised for each of them, and is a request to none.
        let has_parameter = event.route.as_ref().is_some_and(|route| route.contains('{'));
        let named = event.share_id.filter(|_| has_parameter);
        let share = match event.grant.map(|grant| grant.share_id).or(named) {
            Some(id) => gateway.share_label(id).await,
            None => None,
        };
        response.map(|body| Body::new(Counted { body, length, kind, event, share, trace: self }))
    }

    pub(super) async fn begin_change(&self) {
        let change = self.event.lock().as_ref().filter(|e| e.is_change()).cloned();
        if let Some(event) = change {
            self.log.begin_change(event).await;
        }
    }
}

fn number(response: &Response<Body>, header: &str) -> Option<u64> {
    response.headers().get(header)?.to_str().ok()?.parse().ok()
}

/// The client left before there was a response.
impl Drop for Trace {
    fn drop(&mut self) {
        let Some(mut event) = self.event.get_mut().take() else {
            return;
        };
        event.latency = self.began.elapsed();
        match event.kind() {
            Some(Kind::Admin) => drop(self.log.end_change(event)),
            Some(kind) => self.log.record(kind, event),
            None => {}
        }
    }
}

/// A response body that counts the bytes that the connection takes from it.
struct Counted {
    body: Body,
    /// hyper drops a body of known length after its last byte, without polling for the end.
    length: Option<u64>,
    kind: Kind,
    event: Event,
    /// Its label in metrics.
    share: Option<Arc<str>>,
    trace: Arc<Trace>,
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                this.event.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
                this.event.is_complete =
                    this.length == Some(this.event.bytes) || this.body.is_end_stream();
            }
            Some(Err(_)) => {}
            None => this.event.is_complete = this.length.is_none_or(|n| n == this.event.bytes),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut event = std::mem::take(&mut self.event);
        event.latency = self.trace.began.elapsed();
        if let Some(at) = event.file_url_at.filter(|_| event.status < Some(300)) {
            metrics::counter!("lakeport_sharing_bytes_sent_total", "at" => at)
                .increment(event.bytes);
        }
        if let Some(share) = &self.share {
            share_metrics::count(share, self.kind, &event);
        }
        self.trace.log.record(self.kind, event);
    }
}
