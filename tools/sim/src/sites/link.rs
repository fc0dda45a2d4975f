//! The network between the sites. Requests reach the real route of the standby, without sockets.

use super::site::{self, Process, SiteId};
use super::world::World;
use anyhow::{Context, Result, bail, ensure};
use axum::body::{Body, to_bytes};
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_replication::SimulatedNetwork;
use std::sync::Arc;
use tower::ServiceExt;

/// Of a site's connection to the others, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LinkState {
    #[default]
    Up,
    /// Requests take long, the more so the larger they are.
    Slow,
    /// Some requests are cut short, arrive after the sender has given up, or lose their response.
    Lossy,
    Down,
}

pub(super) struct Uplink {
    pub(super) world: Arc<World>,
    pub(super) from: SiteId,
}

impl SimulatedNetwork for Uplink {
    fn client(&self) -> reqwest::Client {
        self.world.http.clone()
    }

    fn send(
        &self,
        request: reqwest::Request,
    ) -> BoxFuture<'static, std::io::Result<reqwest::Response>> {
        let sent = send(self.world.clone(), self.from, request);
        Box::pin(async move { sent.await.map(Into::into).map_err(std::io::Error::other) })
    }
}

async fn send(
    world: Arc<World>,
    from: SiteId,
    request: reqwest::Request,
) -> Result<http::Response<Bytes>> {
    let host = request.url().host_str();
    let to = site::ALL.into_iter().find(|site| Some(*site) == host).context("no such host")?;
    let states = [from, to].map(|site| world.links.lock().get(site).copied().unwrap_or_default());
    let state = states[0].max(states[1]);
    ensure!(state != LinkState::Down, "the link is down");
    let (head, body) = http::Request::<reqwest::Body>::try_from(request)?.into_parts();
    let mut body = to_bytes(Body::new(body), usize::MAX).await?;
    let is_hit = || state == LinkState::Lossy && world.one_in(12);
    let is_cut = is_hit();
    let is_late = is_hit();
    let is_response_lost = is_hit();
    if is_cut {
        body.truncate(usize::try_from(world.below(body.len() as u64))?);
    }
    let delay_ms = match state {
        _ if is_late => 5_000,
        LinkState::Slow => 200 + body.len() as u64 / 20,
        _ => 10,
    };
    // A connection does not outlive the process that accepted it, but it may outlive the sender.
    let process = world.process(to);
    let delivered = tokio::spawn(async move {
        process.metadata.world.sleep_up_to(delay_ms).await;
        process.run(serve(&process, http::Request::from_parts(head, body))).await
    });
    if is_cut || is_late || is_response_lost {
        world.count("broken connections");
        bail!("the connection was reset");
    }
    let response = delivered.await?;
    world.sleep_up_to(10).await;
    response
}

async fn serve(process: &Process, request: http::Request<Bytes>) -> Result<http::Response<Bytes>> {
    if !request.uri().path().ends_with(api::ATTACH_STANDBY.path) {
        let (head, body) =
            process.routes.clone().oneshot(request.map(Body::from)).await?.into_parts();
        return Ok(http::Response::from_parts(head, to_bytes(body, usize::MAX).await?));
    }
    let (status, body) =
        match process.replication.attach(serde_json::from_slice(request.body())?).await {
            Ok(()) => (204, String::new()),
            Err(error) => (409, serde_json::json!({ "error": error }).to_string()),
        };
    Ok(http::Response::builder().status(status).body(body.into())?)
}
