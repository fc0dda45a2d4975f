//! MinIO's `GET /BUCKET?events=…`, which `mc watch` uses: a response with a line for each event from now on.

use crate::auth::Signer;
use crate::convert::names;
use crate::error::{from_denied, from_engine};
use crate::query::{parameter, parameters};
use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use http::Response;
use http::request::Parts;
use lakeport_change_log::{Logs, Watch, s3_event};
use lakeport_gateway::{Allowed, Gateway, RequestInfo, Resource};
use lakeport_iam::Action;
use lakeport_object::Engine;
use lakeport_proto::index::NotificationRule;
use s3s::{S3Result, s3_error};
use serde_json::json;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Each asks every index group for its changes.
const LISTENERS_MAX: usize = 32;
const POLL_EVERY: Duration = Duration::from_millis(250);
/// A line without records keeps proxies from closing the connection.
const PING_EVERY: Duration = Duration::from_secs(10);
const PING: Bytes = Bytes::from_static(b"{\"Records\":null}\n");
const HEADERS: [(&str, &str); 2] =
    [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];

pub(crate) struct Listeners {
    engine: Engine,
    gateway: Arc<Gateway>,
    region: String,
    slots: Arc<Semaphore>,
}

struct Listener {
    watch: Watch,
    rule: NotificationRule,
    region: String,
    owner: String,
    _slot: OwnedSemaphorePermit,
}

impl Listeners {
    pub(crate) fn new(engine: Engine, gateway: Arc<Gateway>, region: String) -> Self {
        Self { engine, gateway, region, slots: Arc::new(Semaphore::new(LISTENERS_MAX)) }
    }

    /// Whether a request without a key is for this API.
    pub(crate) fn takes(parts: &Parts) -> bool {
        let is_events = |pair: &str| pair.starts_with("events=");
        parts.method == http::Method::GET
            && parts.uri.query().is_some_and(|query| query.split('&').any(is_events))
    }

    pub(crate) async fn call(&self, mut parts: Parts, bucket: &str) -> S3Result<Response<Body>> {
        let signer = parts.extensions.remove::<Signer>().filter(|signer| !signer.is_v2_url);
        let principal = signer.ok_or_else(|| s3_error!(AccessDenied))?.principal;
        let query = parameters(&parts.uri);
        let text = |name| parameter(&query, name).unwrap_or_default().to_owned();
        let info = parts.extensions.get::<RequestInfo>();
        let mut context = info.map(|info| self.gateway.context(info)).unwrap_or_default();
        (context.over_s3, context.prefix) = (true, Some(text("prefix")));
        let action = Action::ListenBucketNotification;
        let resource = Resource::Bucket(bucket.to_owned());
        self.gateway
            .authorize(&principal, action, &resource, &context)
            .await
            .map_err(from_denied)?;
        // Events name keys, as a listing does.
        self.gateway
            .refuse_if_denied(&principal, Action::ListBucket, &resource, &context)
            .await
            .map_err(from_denied)?;

        let events = query.iter().filter(|(name, _)| name == "events").map(|(_, value)| &value[..]);
        let kinds =
            s3_event::parse_kinds(events).map_err(|why| s3_error!(InvalidArgument, "{why}"))?;
        let rule = NotificationRule {
            kinds,
            prefix: text("prefix"),
            suffix: text("suffix"),
            ..NotificationRule::default()
        };
        let found = self.engine.bucket(&names::bucket(bucket)?).await.map_err(from_engine)?;
        let slot = Arc::clone(&self.slots).try_acquire_owned();
        let slot = slot.map_err(|_| {
            s3_error!(SlowDown, "This node has {LISTENERS_MAX} listeners already: use a webhook.")
        })?;
        let watch =
            Watch::begin(Logs(Arc::clone(self.gateway.metadata())), bucket.to_owned(), found.id);
        let watch = watch.await.map_err(|error| from_engine(error.into()))?;
        let listener = Listener {
            watch,
            rule,
            region: self.region.clone(),
            owner: found.owner.clone(),
            _slot: slot,
        };
        let lines = futures::stream::try_unfold(listener, |listener| Box::pin(listener.next()));
        let lines = futures::StreamExt::chain(futures::stream::iter([Ok(PING)]), lines);
        let allowed = Allowed { principal, action, resource, context };
        let body = Body::from_stream(self.gateway.watch_request(lines, allowed));
        Ok((HEADERS, body).into_response())
    }
}

impl Listener {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        let began = Instant::now();
        while began.elapsed() < PING_EVERY {
            let Some(page) = self.watch.poll().await.map_err(io::Error::other)? else {
                return Ok(None);
            };
            if page.n_missed > 0 {
                metrics::counter!("lakeport_event_listeners_dropped_total").increment(1);
                return Err(io::Error::other("the listener fell behind the change log"));
            }
            let mut lines = String::new();
            let context =
                s3_event::Context { rule_id: "", region: &self.region, bucket_owner: &self.owner };
            for change in
                page.changes.iter().filter(|change| self.rule.matches(change.kind(), &change.key))
            {
                // MinIO's clients expect the prefix `s3:`, and a key that is not encoded.
                let mut record = s3_event::record(change, context);
                record["eventName"] = s3_event::name_of(change.kind()).into();
                record["s3"]["object"]["key"] = change.key.as_str().into();
                lines += &json!({ "Records": [record] }).to_string();
                lines.push('\n');
            }
            if !lines.is_empty() {
                return Ok(Some((lines.into(), self)));
            }
            if page.changes.is_empty() {
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
        Ok(Some((PING, self)))
    }
}
