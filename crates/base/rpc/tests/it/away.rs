//! What a caller learns of a node that is not there any more.

use crate::support::{LONG, Line, THERE, authority, caller, echo, process, until_heard};
use lakeport_rpc::Error;
use std::net::SocketAddr;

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
