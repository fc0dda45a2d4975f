//! A standby, over HTTP.
//!
//! A request's body is a sequence of frames, each a length of four bytes and a sealed message: the request, and for a
//! batch its items, each followed by its bodies.

use super::{Items, SMALL_BYTES, Target, body_error};
use crate::config::ReplicaConfig;
use crate::error::{Error, Result};
use crate::node::{Replication, SimulatedNetwork};
use crate::versions::{ITEMS_AT_ONCE, Loaded};
use crate::wire::{self, Batch, Call, PROTOCOL, Request, Response};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::future::{self, BoxFuture};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use lakeport_admin_api as api;
use lakeport_gateway::{Sealer, sigv4};
use lakeport_http::{ClientBuilder, Destination, authorization};
use lakeport_object::{BodyStream, body_of};
use lakeport_types::{TimestampMs, causes};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

pub(crate) const PATH: &str = "/_lakeport/replication/v1";
/// A request fails when no byte of it was taken for this long, and there is no response.
const SILENCE_MAX: Duration = Duration::from_secs(45);
/// The same for a request that has the standby read objects.
const READING_MAX: Duration = Duration::from_hours(6);
/// The least speed at which a standby joins the pieces of a resumed body.
const REREAD_BYTES_PER_S: u64 = 5 << 20;
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Bytes of a batch that are read before the connection takes them. With more, buffers leave the processor's cache and the
/// pool, and page faults become half of the sender's work.
const READ_AHEAD_BYTES: usize = 2 << 20;
const _: () = assert!(SMALL_BYTES <= READ_AHEAD_BYTES as u64);

/// Lets a standby refuse a stranger before it reads a body.
pub(crate) fn token_of(sealer: &Sealer) -> String {
    format!("Bearer {}", hex::encode(sealer.derive("replication token").expose()))
}

pub(crate) struct Remote {
    client: reqwest::Client,
    simulated: Option<Arc<dyn SimulatedNetwork>>,
    endpoint: String,
    sealer: Arc<Sealer>,
    epoch: u64,
}

fn frame(sealer: &Sealer, purpose: &str, message: &impl prost::Message) -> BodyStream {
    let sealed = wire::seal(sealer, purpose, message);
    let length = u32::try_from(sealed.len()).unwrap_or(u32::MAX);
    body_of([&length.to_be_bytes()[..], &sealed].concat())
}

/// Waits for room, and starts to read a small item. It gets a task of its own, since nothing polls the request while the
/// standby takes no bytes.
async fn encode(
    sealer: Arc<Sealer>,
    room: Arc<Semaphore>,
    loaded: Result<Loaded>,
) -> Result<BoxFuture<'static, Result<BodyStream>>> {
    let Loaded { mut item, bodies } = loaded?;
    let bytes = frame(&sealer, "item", &item).chain(stream::iter(bodies).flatten());
    let bytes: BodyStream = Box::pin(bytes);
    let size: u64 = item.body_sizes().iter().sum();
    if size == 0 || size > SMALL_BYTES {
        return Ok(future::ok(bytes).boxed());
    }
    let size = u32::try_from(size).map_err(Error::failed)?;
    let permit = room.acquire_many_owned(size).await.map_err(Error::failed)?;
    let reading = lakeport_env::Priority::Background.scope(bytes.collect::<Vec<_>>());
    let task = AbortOnDropHandle::new(tokio::spawn(reading));
    Ok(Box::pin(async move {
        let pieces = stream::iter(task.await.map_err(Error::failed)?);
        let pieces: BodyStream = Box::pin(pieces.map(move |piece| {
            let _until_sent = &permit;
            piece
        }));
        Ok(pieces)
    }))
}

impl Remote {
    pub(crate) fn new(node: &Replication, config: &ReplicaConfig, epoch: u64) -> Result<Self> {
        let simulated = node.simulated_network.get().cloned();
        let client = match &simulated {
            Some(network) => network.client(),
            None => ClientBuilder::new(Destination::Standby)
                .ca_file(node.deps.ca_file.as_deref())
                .and_then(ClientBuilder::build)
                .map_err(Error::failed)?,
        };
        Ok(Self {
            client,
            simulated,
            endpoint: config.endpoint.clone(),
            sealer: Arc::new(node.sealer_of(&config.key)?),
            epoch,
        })
    }

    fn unreachable(&self, error: reqwest::Error) -> Error {
        let cause = causes(&error.without_url());
        let remedy = if cause.contains("certificate") {
            "start this store's nodes with --ca-file"
        } else {
            ""
        };
        Error::new("Unavailable", format!("{}: {cause}", self.endpoint), remedy)
    }

    async fn send(&self, request: reqwest::RequestBuilder) -> Result<(http::StatusCode, Bytes)> {
        let mut response = match &self.simulated {
            Some(network) => {
                let request = request.build().map_err(Error::invalid)?;
                network.send(request).await.map_err(Error::failed)?
            }
            None => request.send().await.map_err(|error| self.unreachable(error))?,
        };
        let mut body = BytesMut::new();
        while let Some(bytes) = response.chunk().await.map_err(|error| self.unreachable(error))? {
            body.extend_from_slice(&bytes);
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(Error::malformed("the standby's response"));
            }
        }
        Ok((response.status(), body.freeze()))
    }

    async fn exchange(&self, session: u64, call: Call, rest: BodyStream) -> Result<Response> {
        let idle_timeout = match &call {
            Call::Probe(probe) if probe.with_data => READING_MAX,
            Call::Apply(batch) => {
                SILENCE_MAX + Duration::from_secs(batch.reread_bytes / REREAD_BYTES_PER_S)
            }
            _ => SILENCE_MAX,
        };
        let request = Request { protocol: PROTOCOL, epoch: self.epoch, session, call: Some(call) };
        let heard = Arc::new(Mutex::new(Instant::now()));
        let taken = Arc::clone(&heard);
        let body = frame(&self.sealer, "request", &request).chain(rest).map(move |bytes| {
            *taken.lock() = Instant::now();
            bytes
        });
        let token = authorization(&token_of(&self.sealer)).map_err(Error::invalid)?;
        let request =
            self.client.post(format!("{}{PATH}", self.endpoint)).header(AUTHORIZATION, token);
        // The connection's task reads the objects, and does not inherit the priority.
        let mut body = Box::pin(body);
        let body = stream::poll_fn(move |cx| {
            lakeport_env::Priority::Background.sync_scope(|| body.poll_next_unpin(cx))
        });
        let mut sent = Box::pin(self.send(request.body(reqwest::Body::wrap_stream(body))));
        let (status, body) = loop {
            let deadline = *heard.lock() + idle_timeout;
            if deadline <= Instant::now() {
                return Err(Error::failed(format!("{} does not respond", self.endpoint)));
            }
            if let Ok(result) = tokio::time::timeout_at(deadline, &mut sent).await {
                break result?;
            }
        };
        if status.is_success() {
            let response: Response = wire::open(&self.sealer, "response", &body)?;
            // A standby that has these calls and is below the oldest level refuses the first rows instead.
            if response.capabilities < wire::CAPABILITIES {
                return Err(Error::partner_too_old("standby").about(&self.endpoint));
            }
            return Ok(response);
        }
        // Sealed, because it can fence this store.
        let error = self
            .sealer
            .open("error", &body)
            .ok()
            .and_then(|plain| serde_json::from_slice::<Error>(plain.expose()).ok());
        Err(match (error, status) {
            (Some(error), _) => error.about(&self.endpoint),
            (None, http::StatusCode::UNAUTHORIZED) => Error::conflict(
                format!("{} is not a standby of this store any more", self.endpoint),
                "remove the replica, and add it again",
            ),
            (None, _) => Error::failed(format!("{} responded {status}", self.endpoint)),
        })
    }

    /// Makes the store a standby, through its admin API.
    pub(crate) async fn attach(
        &self,
        address: &api::ReplicaAddress,
        spec: &api::StandbySpec,
        now: TimestampMs,
    ) -> Result<()> {
        let path = format!("{}{}", api::BASE, api::ATTACH_STANDBY.path);
        let body = serde_json::to_vec(spec).map_err(Error::invalid)?;
        let date = sigv4::verify::amz_date(now).chars().take("YYYYMMDD".len()).collect();
        let scope = sigv4::Scope { date, region: "us-east-1".to_owned(), service: "s3".to_owned() };
        let key = sigv4::keys::derive(&address.secret_key, &scope);
        let host = self.endpoint.split_once("://").unwrap_or_default().1;
        let signed = sigv4::sign_headers(
            &key,
            &address.access_key,
            &scope,
            now,
            "POST",
            host,
            &path,
            &[],
            &body,
        );
        let request = self
            .client
            .post(format!("{}{path}", self.endpoint))
            .header(CONTENT_TYPE, "application/json")
            .header(AUTHORIZATION, signed.authorization)
            .header("x-amz-date", signed.amz_date)
            .header("x-amz-content-sha256", signed.content_sha256);
        let (status, body) = self.send(request.timeout(SILENCE_MAX).body(body)).await?;
        let error = match serde_json::from_slice::<api::ErrorResponse>(&body) {
            _ if status == http::StatusCode::NO_CONTENT => {
                return self.call(0, Call::Ping(())).await.map(drop);
            }
            Ok(api::ErrorResponse { error }) if matches!(status.as_u16(), 401 | 403) => Error::new(
                "InvalidArgument",
                error.message,
                "use an access key of the standby that has admin:Replication",
            ),
            Ok(api::ErrorResponse { error }) if status != http::StatusCode::NOT_FOUND => {
                Error::new(&error.code, error.message, error.remedy)
            }
            _ => Error::new(
                "InvalidArgument",
                format!("this is no Lakeport store that can be a standby (it responded {status})"),
                "check the address and its version; for another S3 service, name a bucket and a key file",
            ),
        };
        Err(error.about(&self.endpoint))
    }
}

#[async_trait]
impl Target for Remote {
    async fn call(&self, session: u64, call: Call) -> Result<Response> {
        self.exchange(session, call, body_of(Bytes::new())).await
    }

    async fn apply(&self, batch: Batch, items: Items) -> Result<()> {
        self.exchange(
            batch.session,
            Call::Apply(batch),
            encode_all(Arc::clone(&self.sealer), items),
        )
        .await
        .map(drop)
    }
}

fn encode_all(sealer: Arc<Sealer>, items: Items) -> BodyStream {
    let room = Arc::new(Semaphore::new(READ_AHEAD_BYTES));
    let encoded = items.then(move |loaded| encode(Arc::clone(&sealer), Arc::clone(&room), loaded));
    Box::pin(encoded.try_buffered(ITEMS_AT_ONCE / 2).map_err(body_error).try_flatten())
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;
    use lakeport_proto::index::{Body, ObjectVersion, Striped, body};
    use lakeport_types::Secret;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[tokio::test]
    async fn read_ahead_is_bounded_and_finishes_while_the_standby_takes_nothing() {
        let n_read = Arc::new(AtomicUsize::new(0));
        let items = [(); 10].map(|()| {
            let n_read = Arc::clone(&n_read);
            let read: BodyStream = Box::pin(stream::once(async move {
                tokio::task::yield_now().await;
                n_read.fetch_add(1, Relaxed);
                Ok(Bytes::new())
            }));
            let kind = Some(body::Kind::Striped(Striped {
                size: READ_AHEAD_BYTES as u64 / 4,
                ..Striped::default()
            }));
            let object =
                Some(ObjectVersion { body: Some(Body { kind }), ..ObjectVersion::default() });
            Ok(Loaded { item: wire::Item { object, ..wire::Item::default() }, bodies: vec![read] })
        });
        let sealer = Sealer::new(&Secret::new([7; 32]), Arc::new(SeededRandom::new(1)));
        let mut request = encode_all(Arc::new(sealer), Box::pin(stream::iter(items)));
        assert!(request.next().now_or_never().is_none());
        // The runtime has one thread, so this runs all tasks.
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        assert_eq!(n_read.load(Relaxed), 4);
        assert_eq!((request.count().await, n_read.load(Relaxed)), (20, 10));
    }
}
