//! Shard reads from a node of 0.3.0, which refuses this release's framed reads and serves them over gRPC.
//!
//! Only a rolling upgrade from 0.3.0 needs this module. The release after this one deletes it, with its uses.

use super::connection::Connection;
use super::lane::Lane;
use super::link::NoConnection;
use super::peers::{Call, Peers, grpc, unreachable};
use crate::error::Error;
use crate::flow::Stopwatch;
use crate::frame::{AlignedFrame, Frame, FrameCodec};
use futures::future::BoxFuture;
use http::Response;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use lakeport_types::NodeId;
use std::time::Duration;
use tokio::time::Instant;
use tonic::body::Body;
use tower::ServiceExt;

/// How long a peer that has refused a protocol is not offered it again.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(super) fn connect(
    peers: &Peers,
    node: NodeId,
    deadline: Instant,
) -> BoxFuture<'_, Result<Connection, NoConnection>> {
    Box::pin(async move { peers.connect(node, Lane::Bulk, deadline, &peers.pulse(node)).await })
}

/// Makes the call without a time limit, and tells `watch` when bytes of the response arrive.
pub(super) fn read<'a>(
    connection: Connection,
    peer: &'a str,
    call: &'a Call<'_>,
    request: Frame,
    watch: &'a Stopwatch,
) -> BoxFuture<'a, Result<AlignedFrame, Error>> {
    Box::pin(async move {
        let Connection::Http2(connection) = connection else {
            return Err(unreachable(peer.to_owned(), NoConnection::because("it refused gRPC")));
        };
        let watch = watch.clone();
        let report = move |response: Response<Incoming>| reporting(response, watch);
        let mut grpc = grpc(connection.map_response(report));
        match grpc.unary(call.request(request), call.path(), FrameCodec).await {
            Ok(response) => Ok(response.into_inner().into()),
            Err(status) => Err(Error::of_status(peer.to_owned(), &status)),
        }
    })
}

fn reporting(response: Response<Incoming>, watch: Stopwatch) -> Response<Body> {
    watch.progress();
    response.map(|body| {
        Body::new(body.map_frame(move |chunk| {
            watch.progress();
            chunk
        }))
    })
}
