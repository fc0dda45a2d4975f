//! What a caller learns of a node that is not there any more.

use crate::support::{LONG, Line, THERE, authority, caller, echo, fetch, process, until_heard};
use lakeport_rpc::{Destination, Error, Frame, Outflow};
use lakeport_types::DriveId;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::time::timeout;
use uuid::Uuid;

const ANYWHERE: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

#[tokio::test]
async fn a_process_that_has_ended_is_gone_at_once() {
    let authority = authority();
    let (running, address) = process(&authority, ANYWHERE).await;
    let peers = caller(&authority, address);
    echo(&peers).await.unwrap();
    assert!(!peers.is_away(THERE).await);

    let gone = peers.until_gone(THERE);
    drop(running);
    tokio::time::timeout(LONG, gone).await.unwrap();
    assert!(peers.is_away(THERE).await);
    let error = echo(&peers).await.unwrap_err();
    assert!(error.is_undone(), "{error}");

    let (_running, _) = process(&authority, address).await;
    until_heard(&peers).await;
    assert!(!peers.is_away(THERE).await);
}

#[tokio::test]
async fn shards_do_not_wait_for_a_process_that_has_ended() {
    let authority = authority();
    let (running, address) = process(&authority, ANYWHERE).await;
    let peers = caller(&authority, address);
    drop(running);
    timeout(LONG, peers.until_gone(THERE)).await.unwrap();

    let read = peers.fetch(fetch("any", Frame::default(), 2 * LONG));
    let drive = DriveId(Uuid::from_u128(1));
    let to = Destination { node: THERE, drive, service: "echo", method: "any" };
    let write = Outflow::connect(Arc::clone(&peers), to, 0, 2 * LONG);
    for error in
        [timeout(LONG, read).await.unwrap().err(), timeout(LONG, write).await.unwrap().err()]
    {
        let error = error.unwrap();
        assert!(error.is_undone() && error.to_string().contains("refused"), "{error}");
    }
}

/// Who had asked a node that lost its power waited for as long as the call was allowed to take: ten seconds for
/// a write.
#[tokio::test]
async fn nobody_waits_for_a_node_that_fell_silent() {
    let authority = authority();
    let (_running, there) = process(&authority, ANYWHERE).await;
    let line = Line::to(there).await;
    let peers = caller(&authority, line.address);
    echo(&peers).await.unwrap();

    line.cut();
    let error = echo(&peers).await.unwrap_err();
    assert!(matches!(error, Error::Lost { .. }), "it may have acted: {error}");
    assert!(peers.is_away(THERE).await);
    let error = echo(&peers).await.unwrap_err();
    assert!(error.is_undone(), "it was asked again: {error}");

    // Silence is no proof of an end.
    let gone = tokio::time::timeout(std::time::Duration::from_millis(300), peers.until_gone(THERE));
    assert!(gone.await.is_err());

    line.repair();
    until_heard(&peers).await;
    assert!(!peers.is_away(THERE).await);
}
