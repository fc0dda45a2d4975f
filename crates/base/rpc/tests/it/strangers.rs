//! Who is no node of the cluster gets nothing from one.

use crate::support::{LONG, THERE, authority, node};
use async_trait::async_trait;
use lakeport_env::{Clock, SystemClock};
use lakeport_rpc::{
    Admit, Caller, Error, Frame, JoinSecret, Lane, Method, Peers, Refusal, Router, Server,
    ServerSettings, Service, Services, Tls,
};
use lakeport_types::{ClusterId, NodeId};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const SECRET: &str = "3f1c9a0d5b7e2468ace013579bdf8642";
const OTHER_SECRET: &str = "a0d5b7e2468ace013579bdf86423f1c9";
const WHO: (&str, &str) = ("who", "am-i");
const NEXT: Method<Option<u64>, (NodeId, u64)> = Method::new("typed", "next");
const DAY_MS: u64 = 24 * 3_600 * 1_000;

/// Tells callers who they are.
struct Who;

#[async_trait]
impl Service for Who {
    fn admits_joining(&self) -> bool {
        true
    }

    async fn call(&self, caller: Caller, _: &str, _: Frame, _: Duration) -> Result<Frame, Refusal> {
        Ok(Frame::of(format!("{caller:?}")))
    }
}

/// Does not look at its caller.
struct Unchecked;

#[async_trait]
impl Service for Unchecked {
    async fn call(&self, _: Caller, _: &str, _: Frame, _: Duration) -> Result<Frame, Refusal> {
        Ok(Frame::of("secret"))
    }
}

fn learn(tls: &Tls, secret: &str, days_ago: u64) {
    let secret = JoinSecret::new(secret).unwrap();
    let mut now = SystemClock::new().wall();
    now.0 -= days_ago * DAY_MS;
    tls.allow_joining(&secret, now).unwrap();
}

async fn serve(tls: Arc<Tls>, admit: Admit) -> String {
    let services = Services::default();
    services.add(WHO.0, Arc::new(Who));
    services.add("unchecked", Arc::new(Unchecked));
    Router::new(1)
        .on(NEXT, |step, caller, n| async move { Ok((caller, n.unwrap_or(0) + step)) })
        .register(&services);
    let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
    let settings = ServerSettings::default();
    let server = Server::bind(anywhere, settings, tls, services, admit);
    let server = server.await.unwrap();
    let address = server.address().unwrap();
    tokio::spawn(server.serve(std::future::pending()));
    address.to_string()
}

async fn ask(tls: Arc<Tls>, address: &str) -> Result<Frame, Error> {
    let peers = Peers::new(tls);
    peers.set_address(THERE, address);
    let call = peers.call(THERE, Lane::Calls, WHO.0, WHO.1, Frame::default(), LONG);
    call.await
}

#[tokio::test]
async fn a_node_is_who_the_authority_of_this_cluster_says() {
    let authority = authority();
    let address = serve(node(THERE, &authority), Arc::new(|node| node != NodeId(7))).await;
    let known = ask(node(NodeId(1), &authority), &address).await.unwrap();
    assert_eq!(known.head, "Node(NodeId(1))");

    let removed = ask(node(NodeId(7), &authority), &address).await;
    assert!(matches!(removed, Err(Error::Refused { .. })), "{removed:?}");

    let stranger = ask(node(NodeId(1), &crate::support::authority()), &address).await;
    assert!(stranger.is_err(), "another authority: {stranger:?}");

    let elsewhere = Tls::new();
    let now = SystemClock::new().wall();
    let cluster = ClusterId(Uuid::from_u128(2));
    elsewhere.be_node(cluster, NodeId(1), &[&authority], now).unwrap();
    let elsewhere = ask(elsewhere, &address).await;
    assert!(elsewhere.is_err(), "another cluster: {elsewhere:?}");

    let joining = Tls::new();
    learn(&joining, SECRET, 0);
    let joining = ask(joining, &address).await;
    assert!(joining.is_err(), "no certificate of a node: {joining:?}");
}

#[tokio::test]
async fn the_join_secret_reaches_no_service_by_default() {
    let there = node(THERE, &authority());
    let here = Tls::new();
    learn(&there, SECRET, 0);
    learn(&here, SECRET, 0);
    let address = serve(there, Arc::new(|_| true)).await;
    let peers = Peers::new(here);
    for (service, method) in [("unchecked", "any"), ("typed", "next")] {
        let error = peers
            .call_joining(&address, service, method, Frame::default(), LONG)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("only cluster members"), "{error}");
    }
}

#[tokio::test]
async fn a_typed_method_speaks_the_json_of_earlier_releases() {
    let authority = authority();
    let peers = Peers::new(node(NodeId(1), &authority));
    peers.set_address(THERE, &serve(node(THERE, &authority), Arc::new(|_| true)).await);
    assert_eq!(NEXT.call(&peers, THERE, &Some(6), LONG).await, Ok((NodeId(1), 7)));

    let untyped =
        |method, json| peers.call(THERE, Lane::Calls, "typed", method, Frame::of(json), LONG);
    assert_eq!(untyped("next", "6").await.unwrap().head, "[1,7]");
    assert_eq!(untyped("next", "null").await.unwrap().head, "[1,1]");
    assert!(untyped("other", "6").await.unwrap_err().is_undone());
    let malformed = untyped("next", r#""hunter2""#).await.unwrap_err();
    assert!(malformed.is_undone() && !malformed.to_string().contains("hunter2"), "{malformed}");

    let mismatched: Method<u64, bool> = Method::new("typed", "next");
    assert!(!mismatched.call(&peers, THERE, &6, LONG).await.unwrap_err().is_undone());
}

#[tokio::test]
async fn who_can_not_join_is_told_why() {
    let _ = authority();
    let there = Tls::new();
    learn(&there, SECRET, 0);
    let address = serve(Arc::clone(&there), Arc::new(|_| true)).await;
    let join = async |secret, days_ago| {
        let tls = Tls::new();
        learn(&tls, secret, days_ago);
        let peers = Peers::new(tls);
        let call = peers.call_joining(&address, WHO.0, WHO.1, Frame::default(), LONG);
        call.await.map_err(|error| error.to_string())
    };
    assert_eq!(join(SECRET, 0).await.unwrap().head, "Joining");
    let error = join(OTHER_SECRET, 0).await.unwrap_err();
    assert!(error.contains("another join secret"), "{error}");

    // The one there was made two years ago.
    learn(&there, SECRET, 730);
    let error = join(SECRET, 0).await.unwrap_err();
    assert!(error.contains("clock"), "{error}");
    // It is renewed while the listener runs.
    learn(&there, SECRET, 0);
    join(SECRET, 0).await.unwrap();
}
