//! The route on which a standby hears from its primary. Like calls between nodes it has no principal: only the key of
//! the link opens it.

use super::Standby;
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::target::{Items, PATH, SMALL_BYTES, Target, body_error, token_of};
use crate::versions::Loaded;
use crate::wire::{self, Batch, Call, Item, PROTOCOL, Request};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::{Buf, Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{AUTHORIZATION, CONNECTION};
use http::{HeaderMap, StatusCode};
use lakeport_gateway::Sealer;
use lakeport_metadata::control::OLDEST_FEATURE_LEVEL;
use lakeport_object::{BodyStream, body_of};
use lakeport_proto::control::{SiteRole, SiteRow};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};

/// The record of an object with 10,000 parts fits.
const FRAME_BYTES_MAX: u64 = 32 << 20;
const IDLE_MAX: Duration = Duration::from_mins(2);
/// Closing a connection with unread bytes resets it, and the primary would not learn why its batch has failed.
const LINGER: Duration = Duration::from_secs(2);

impl Replication {
    /// The route for this store's primary.
    pub fn routes(self: &Arc<Self>) -> Router {
        Router::new().route(PATH, axum::routing::post(serve)).with_state(Arc::clone(self))
    }

    async fn authenticate(&self, headers: &HeaderMap) -> Result<Option<Sealer>> {
        let given = headers.get(AUTHORIZATION).map_or(&[][..], |value| value.as_bytes());
        for is_current in [false, true] {
            let view = if is_current { self.view().await? } else { self.recent_view().await? };
            for key in self.link_keys(&view)? {
                let sealer = self.sealer_of(&key)?;
                if verify_slices_are_equal(token_of(&sealer).as_bytes(), given).is_ok() {
                    return Ok(Some(sealer));
                }
            }
        }
        Ok(None)
    }

    /// In a task of its own, which keeps what has arrived when the connection drops.
    async fn apply_batch(
        self: &Arc<Self>,
        site: SiteRow,
        batch: Batch,
        frames: Frames,
    ) -> Result<()> {
        let node = Arc::clone(self);
        let (respond, response) = oneshot::channel();
        tokio::spawn(async move {
            let frames = Arc::new(Mutex::new(frames));
            let items = items(Arc::clone(&frames), batch.n_items);
            let applying = async { Standby { node: &node, site }.apply(batch, items).await };
            let result = lakeport_env::Priority::Background.scope(applying).await;
            let has_failed = result.is_err();
            if respond.send(result).is_ok() && has_failed {
                tokio::time::sleep(LINGER).await;
            }
        });
        response.await.map_err(Error::failed)?
    }

    async fn respond(self: &Arc<Self>, frames: Frames) -> Result<wire::Response> {
        let response = self.receive(frames).await?;
        Ok(wire::Response { capabilities: wire::CAPABILITIES, can_retain: true, ..response })
    }

    async fn receive(self: &Arc<Self>, mut frames: Frames) -> Result<wire::Response> {
        let request: Request = frames.message("request").await?;
        let call = request
            .call
            .filter(|_| request.protocol == PROTOCOL)
            .ok_or_else(|| Error::malformed("the request"))?;
        let sealer = Arc::clone(&frames.sealer);
        if let Some(response) =
            Box::pin(self.answer_in_any_role(&sealer, request.epoch, &call)).await?
        {
            return Ok(response);
        }
        let (site, is_witness) = {
            let view = self.view().await?;
            (view.site()?, view.map()?.is_some_and(|map| map.is_witness(self.deps.node)))
        };
        match call {
            Call::Ping(()) => Ok(wire::Response::default()),
            Call::Past(request) => Box::pin(self.serve_past(*request)).await,
            _ if site.epoch > request.epoch => Err(Error::superseded(site.epoch)),
            _ if site.role() != SiteRole::Standby
                || site.has_own_writes
                || site.epoch != request.epoch =>
            {
                Err(Error::conflict(
                    "this store is not a standby of the sender",
                    "remove the replica, and add it again",
                ))
            }
            _ if is_witness => Err(Error::conflict(
                "the endpoint leads to a witness of the standby, which receives no data",
                "take the witness out of the load balancer, or name a node with data drives in `--endpoint`",
            )),
            // Level 0 comes with no rows. A rebuild does not pass here, and takes the rows of any release.
            Call::Rows(rows) if (1..OLDEST_FEATURE_LEVEL).contains(&rows.feature_level) => {
                Err(Error::partner_too_old("primary"))
            }
            Call::Apply(batch) => {
                self.apply_batch(site, batch, frames).await?;
                Ok(wire::Response::default())
            }
            call => Standby { node: self, site }.call(request.session, call).await,
        }
    }
}

async fn serve(State(node): State<Arc<Replication>>, headers: HeaderMap, body: Body) -> Response {
    let sealer = match node.authenticate(&headers).await {
        Ok(Some(sealer)) => Arc::new(sealer),
        Ok(None) => return StatusCode::UNAUTHORIZED.into_response(),
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
    };
    let frames =
        Frames { body: body.into_data_stream(), rest: Bytes::new(), sealer: Arc::clone(&sealer) };
    match Box::pin(node.respond(frames)).await {
        Ok(response) => wire::seal(&sealer, "response", &response).into_response(),
        Err(error) => {
            tracing::info!(%error, "refused a request of the primary");
            (
                StatusCode::CONFLICT,
                // A load balancer may send the next connection to a node that accepts the request.
                [(CONNECTION, "close")],
                sealer.seal("error", &serde_json::to_vec(&error).unwrap_or_default()),
            )
                .into_response()
        }
    }
}

struct Frames {
    body: BodyDataStream,
    rest: Bytes,
    sealer: Arc<Sealer>,
}

impl Frames {
    /// At least one byte.
    async fn at_most(&mut self, max: u64) -> Result<Bytes> {
        while self.rest.is_empty() {
            let next = tokio::time::timeout(IDLE_MAX, self.body.next()).await.ok().flatten();
            self.rest = next
                .and_then(Result::ok)
                .ok_or_else(|| Error::failed("the primary stopped sending"))?;
        }
        Ok(self.rest.split_to(self.rest.len().min(usize::try_from(max).unwrap_or(usize::MAX))))
    }

    async fn exactly(&mut self, length: u64) -> Result<Bytes> {
        let capacity = usize::try_from(length).ok().filter(|_| length <= FRAME_BYTES_MAX);
        let mut all = BytesMut::with_capacity(capacity.ok_or_else(|| Error::malformed("a frame"))?);
        while (all.len() as u64) < length {
            all.extend_from_slice(&self.at_most(length - all.len() as u64).await?);
        }
        Ok(all.freeze())
    }

    async fn message<M: prost::Message + Default>(&mut self, purpose: &str) -> Result<M> {
        let length = self.exactly(4).await?.get_u32();
        let sealed = self.exactly(length.into()).await?;
        wire::open(&self.sealer, purpose, &sealed)
    }
}

fn items(frames: Arc<Mutex<Frames>>, n_items: u64) -> Items {
    Box::pin(stream::iter(0..n_items).then(move |_| next_item(Arc::clone(&frames))))
}

/// The bodies of a large item keep the frames locked until they are read, so the next item waits for them.
async fn next_item(frames: Arc<Mutex<Frames>>) -> Result<Loaded> {
    let mut frames = frames.lock_owned().await;
    let mut item: Item = frames.message("item").await?;
    let mut sizes = item.body_sizes();
    let mut bodies = Vec::new();
    let mut skipped = item.resume_at.unwrap_or(0);
    for size in &mut sizes {
        (*size, skipped) = (size.saturating_sub(skipped), skipped.saturating_sub(*size));
    }
    if sizes.iter().fold(0u64, |sum, size| sum.saturating_add(*size)) <= SMALL_BYTES {
        for size in sizes {
            bodies.push(body_of(frames.exactly(size).await?));
        }
    } else {
        let frames = Arc::new(Mutex::new(frames));
        bodies.extend(sizes.into_iter().map(|size| streamed(Arc::clone(&frames), size)));
    }
    Ok(Loaded { item, bodies })
}

fn streamed(frames: Arc<Mutex<OwnedMutexGuard<Frames>>>, size: u64) -> BodyStream {
    let pieces = stream::try_unfold((frames, size), |(frames, left)| async move {
        if left == 0 {
            return Ok(None);
        }
        let bytes = frames.lock().await.at_most(left).await?;
        let left = left - bytes.len() as u64;
        Ok(Some((bytes, (frames, left))))
    });
    Box::pin(pieces.map_err(body_error))
}
