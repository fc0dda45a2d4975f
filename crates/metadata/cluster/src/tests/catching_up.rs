//! Followers that need a snapshot.

use super::mesh::{Cluster, Net, long_timeout_cluster_over};
use super::support::{Room, TightKv};
use crate::network::{Calls, PeerService};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use lakeport_kv::Kv;
use lakeport_rpc::{Caller, Error, Frame, Frames, Lane, Service};
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// What happens to the requests that carry snapshots.
#[derive(Default)]
pub(super) struct Script {
    /// After so many parts have arrived, all are lost.
    lost_after: Option<usize>,
    /// Parts that arrived, and requests of any kind that did not.
    parts: Vec<Bytes>,
    n_lost: usize,
}

/// Carries snapshots through the real transport and service.
pub(super) struct Wire {
    pub(super) net: Arc<Net>,
}

impl Wire {
    fn service(&self, to: NodeId) -> PeerService {
        let service = PeerService::default();
        let group = self.net.groups.lock()[&to].upgrade();
        group.into_iter().for_each(|group| service.add(group));
        service
    }
}

const CALLER: Caller = Caller::Node(NodeId(9));

fn refused(reason: impl ToString) -> Error {
    let peer = "peer".into();
    let reason = reason.to_string();
    Error::Refused { peer, reason }
}

fn lost() -> Error {
    let peer = "peer".into();
    let reason = "cut".into();
    Error::Lost { peer, reason }
}

impl Calls for Wire {
    async fn call(
        &self,
        to: NodeId,
        _: Lane,
        _: &str,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        let service = self.service(to);
        service.call(CALLER, method, request, allowed).await.map_err(refused)
    }

    async fn send(
        &self,
        to: NodeId,
        _: Lane,
        _: &str,
        method: &str,
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        let frames: Vec<Frame> = frames.collect().await;
        let loses_response = arrive(&self.net.script, &frames)?;
        let service = self.service(to);
        let frames = Frames::here(stream::iter(frames));
        let response = service.take(CALLER, method, frames, allowed).await;
        if loses_response { Err(lost()) } else { response.map_err(refused) }
    }

    async fn is_away(&self, _: NodeId) -> bool {
        false
    }

    async fn until_gone(&self, _: NodeId) {
        std::future::pending().await
    }

    fn learn(&self, _: NodeId, _: &str) {}

    fn set_addresses(&self, _: BTreeMap<NodeId, String>) {}
}

/// Counts a request, and tells whether its response is lost.
fn arrive(script: &Mutex<Script>, frames: &[Frame]) -> Result<bool, Error> {
    let mut script = script.lock();
    if script.lost_after == Some(script.parts.len()) {
        script.n_lost += 1;
        return Err(lost());
    }
    script.parts.push(frames[0].body.clone());
    Ok(script.lost_after == Some(script.parts.len()))
}

pub(super) async fn until(what: &str, is_so: impl Fn() -> bool) {
    for _ in 0..6000 {
        if is_so() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("not in time: {what}");
}

pub(super) fn purged(cluster: &Cluster, at: usize) -> u64 {
    cluster.members[at].log.ends().0.map_or(0, |id| id.index)
}

async fn write_large(cluster: &Cluster, n: usize) {
    for _ in 0..n {
        cluster.write("x".repeat(32 * 1024)).await;
    }
}

/// A group that is short of space and so cuts its logs soon, with 5 MiB of rows that the returned
/// member lacks. It is still cut off.
async fn with_a_member_behind() -> (Cluster, usize) {
    let stores = [TightKv::new(), TightKv::new(), TightKv::new()];
    stores.iter().for_each(|kv| kv.set(Room::Removals));
    let cluster = long_timeout_cluster_over(stores.map(|kv| kv as Arc<dyn Kv>)).await;
    cluster.write("first".into()).await;
    let behind = (cluster.leader().await + 1) % 3;
    cluster.cut(behind);
    write_large(&cluster, 160).await;
    let is_cut = |at| at == behind || purged(&cluster, at) > 100;
    until("the logs are cut", || (0..3).all(is_cut)).await;
    (cluster, behind)
}

/// The log was cut while a snapshot was sent, so the follower needed another; and a transfer that
/// broke off began again from its first row.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_snapshot_resumes_and_the_log_after_it_is_kept() {
    let (cluster, behind) = with_a_member_behind().await;
    let script = &cluster.net.script;
    script.lock().lost_after = Some(2);
    cluster.heal();
    until("the transfer breaks off", || script.lock().n_lost > 0).await;

    let leader = cluster.leader().await;
    let other = 3 - leader - behind;
    let snapshot = cluster.members[leader].log.ends().1.unwrap().index;
    write_large(&cluster, 40).await;
    until("a follower cuts its log", || purged(&cluster, other) > snapshot).await;
    let n_lost = script.lock().n_lost;
    until("the leader has had its turn", || script.lock().n_lost > n_lost + 1).await;
    assert!(purged(&cluster, leader) <= snapshot);

    script.lock().lost_after = None;
    cluster.settle(201).await;
    let parts = script.lock().parts.clone();
    // Only the part whose response was lost came twice.
    assert_eq!(parts.len(), 4);
    assert!(parts[0] != parts[1] && parts[1] == parts[2] && parts[2] != parts[3]);
    cluster.check_alive();
}
