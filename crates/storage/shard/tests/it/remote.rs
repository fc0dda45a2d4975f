//! Drives of another node, over connections as nodes have them.

use lakeport_checksum::block_hashes;
use lakeport_env::{AlignedBuf, Clock, SystemClock};
use lakeport_rpc::{Authority, Peers, Server, ServerSettings, Services, Tls};
use lakeport_shard::testing::{MemShards, WriteFault};
use lakeport_shard::{
    ClusterShards, Error, Limits, LocalShards, Purpose, ShardPlacement, ShardService, ShardStore,
    ShardWrite, suite,
};
use lakeport_types::{
    ClusterId, DriveId, IndexGroupId, NodeId, PlacementGroupId, ShardId, WriteId,
};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const HERE: NodeId = NodeId(1);
const THERE: NodeId = NodeId(2);
const CELL: usize = 1024 * 1024;

fn node(node: NodeId, authority: &Authority) -> Arc<Tls> {
    let tls = Tls::new();
    let cluster = ClusterId(Uuid::from_u128(1));
    let now = SystemClock::new().wall();
    tls.be_node(cluster, node, &[authority], now).unwrap();
    tls
}

/// A node without drives, and the drives of the other one as it sees them.
async fn far(drives: &[DriveId], limits: Limits) -> (MemShards, Arc<ClusterShards>) {
    // Tests of one process share it.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let authority = Authority::new("test").unwrap();
    let there = MemShards::new(drives);
    let services = Services::default();
    services.add(ShardService::NAME, ShardService::new(Arc::new(there.clone())));
    let server = Server::bind(
        "127.0.0.1:0".parse().unwrap(),
        ServerSettings::default(),
        node(THERE, &authority),
        services,
        Arc::new(|_| true),
    );
    let server = server.await.unwrap();
    let peers = Peers::new(node(HERE, &authority));
    peers.set_address(THERE, &server.address().unwrap().to_string());
    tokio::spawn(server.serve(std::future::pending()));
    let here = Arc::new(LocalShards::new(limits.clone()));
    let store = ClusterShards::new(HERE, here, peers, limits);
    store.set_drive_nodes(drives.iter().map(|drive| (*drive, THERE)).collect());
    store.look().await;
    let watched = Arc::clone(&store);
    tokio::spawn(async move {
        loop {
            watched.look().await;
            tokio::time::sleep(watched.until_next_look()).await;
        }
    });
    (there, store)
}

#[tokio::test]
async fn drives_of_another_node_pass_the_suite() {
    let drives = [1, 2, 3].map(|n| DriveId(Uuid::from_u128(n)));
    let (_there, store) = far(&drives, Limits::default()).await;
    suite::run_far(&*store, &drives).await;
}

/// What the other node does not take stays with the upload, which is held to its share of the memory: only what the
/// connection holds is on the way.
#[tokio::test]
async fn a_node_that_takes_nothing_holds_the_writer_up() {
    let drive = DriveId(Uuid::from_u128(1));
    let limits = Limits { append_deadline: Duration::from_secs(1), ..Limits::default() };
    let (there, store) = far(&[drive], limits).await;
    there.write_fault(drive, Some(WriteFault::HangAppend));
    let write = WriteId { group: IndexGroupId(0), epoch: 1, incarnation: 1, counter: 1 };
    let place = ShardPlacement { placement_group: PlacementGroupId(1), group_epoch: 1 };
    let shard = ShardId { write, index: 0 };
    let begun = store.begin(drive, shard, place, Purpose::Client).await;
    let mut writer = begun.unwrap();
    let mut n_taken = 0u64;
    let held_up = loop {
        let cell = AlignedBuf::zeroed(CELL);
        let hashes = block_hashes(&write, 0, n_taken * 16, &cell);
        match writer.append(cell, hashes).await {
            Ok(()) => n_taken += 1,
            Err(error) => break error,
        }
        assert!(n_taken <= 10, "the connection has no end");
    };
    assert!(matches!(held_up, Error::Deadline { .. }), "{held_up}");
    drop(writer);
    let given_up = async {
        while there.open_writers() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let given_up = tokio::time::timeout(Duration::from_secs(30), given_up);
    given_up.await.expect("the other node lets go of the shard");
}

/// Appends eight cells to a shard, which stays open. `counter` selects one of the four connections.
async fn append_cells(
    store: &ClusterShards,
    drive: DriveId,
    counter: u64,
) -> (Box<dyn ShardWrite>, Result<(), Error>) {
    let write = WriteId { group: IndexGroupId(0), epoch: 1, incarnation: 1, counter };
    let place = ShardPlacement { placement_group: PlacementGroupId(1), group_epoch: 1 };
    let shard = ShardId { write, index: 0 };
    let mut writer = store.begin(drive, shard, place, Purpose::Client).await.unwrap();
    for n in 0..8 {
        let cell = AlignedBuf::zeroed(CELL);
        let hashes = block_hashes(&write, 0, n * 16, &cell);
        if let Err(error) = writer.append(cell, hashes).await {
            return (writer, Err(error));
        }
    }
    (writer, Ok(()))
}

/// The writes are the first to that node, and all of them take the same connection.
#[tokio::test]
async fn large_writes_to_a_hung_drive_time_out_and_never_block_a_healthy_one() {
    let [hung, healthy] = [1, 2].map(|n| DriveId(Uuid::from_u128(n)));
    let limits = Limits { append_deadline: Duration::from_secs(2), ..Limits::default() };
    let (there, store) = far(&[hung, healthy], limits).await;
    there.write_fault(hung, Some(WriteFault::HangAppend));
    let writes = async {
        let blocked =
            futures::future::join_all((1..=12).map(|n| append_cells(&store, hung, 4 * n)));
        let (still_open, meanwhile) = tokio::join!(blocked, append_cells(&store, healthy, 100));
        meanwhile.1.unwrap();
        for (_, result) in &still_open {
            assert!(matches!(result, Err(Error::Deadline { .. })), "{result:?}");
        }
        append_cells(&store, healthy, 104).await.1.unwrap();
    };
    let writes = tokio::time::timeout(Duration::from_secs(45), Box::pin(writes));
    writes.await.expect("pings pass the blocked writes");
}
