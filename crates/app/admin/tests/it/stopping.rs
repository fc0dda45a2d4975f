//! Whether a node may be stopped.

use crate::world::World;
use lakeport_admin::{
    Behind, GroupStatuses, HealBacklog, HealthSummary, Redundancy, against_stopping,
};
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{MetadataClient, Plane};
use lakeport_proto::control::{NodeState, SetNodeState, command};
use lakeport_proto::index::{
    Body, CommitVersion, CreateBucket, DamagedWrite, ListDegraded, MarkDamaged, ObjectVersion,
    OpenIncarnation, Striped, answer, body, command::Kind as Index, outcome, query::Kind as Query,
};
use lakeport_types::{DriveId, IndexGroupId, NodeId, PlacementGroupId, WriteId};
use std::collections::BTreeSet;

const HOME: IndexGroupId = IndexGroupId(1);

/// Drives of the nodes that are up.
fn usable(map: &ClusterMap) -> BTreeSet<DriveId> {
    let drives = map.drives.keys().copied();
    drives.filter(|drive| !map.is_known_down(*drive)).collect()
}

/// Asks for a node, and expects reasons that hold these words.
async fn check(world: &World, node: u64, expected: &[&str]) {
    let usable = usable(&*world.map().await);
    let voters = [1, 2, 3].map(NodeId);
    let metadata = world.metadata.as_ref();
    let behind = Behind::default();
    let reasons = against_stopping(NodeId(node), metadata, &voters, behind, usable).await;
    assert_eq!(reasons.len(), expected.len(), "node {node}: {reasons:?}");
    for (reason, words) in reasons.iter().zip(expected) {
        assert!(reason.contains(words), "node {node}: {reason}, not {words}");
    }
}

async fn set_down(world: &World, node_id: u64) {
    let down = SetNodeState { node_id, state: NodeState::NodeDown.into(), based_on: None };
    world.command(command::Kind::SetNodeState(down)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_at_a_time() {
    let world = World::of(5, 2).await;
    for node in 1..=5 {
        check(&world, node, &[]).await;
    }
    set_down(&world, 2).await;
    check(&world, 5, &[]).await;
    let votes = ["control plane", "index groups 1 "];
    check(&world, 1, &votes).await;
    set_down(&world, 4).await;
    check(&world, 5, &["read from them", "for writes"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_alone_is_missed() {
    check(&World::new().await, 1, &["no other node"]).await;
}

/// An object of which only the first two shards of four were flushed.
async fn commit_degraded(world: &World, group: PlacementGroupId) {
    let write = WriteId { group: HOME, epoch: 1, incarnation: 1, counter: 1 };
    let striped = Striped {
        write_id: write.to_bytes().to_vec().into(),
        placement_group: group.0,
        group_epoch: 1,
        data: 2,
        parity: 2,
        cell_bytes: 65_536,
        size: 10,
        flushed: 0b0011,
        roots_hash: vec![9; 32].into(),
    };
    let object = ObjectVersion {
        size: 10,
        etag: "e".to_owned(),
        body: Some(Body { kind: Some(body::Kind::Striped(striped)) }),
        ..ObjectVersion::default()
    };
    let commands = [
        Index::OpenIncarnation(OpenIncarnation { node: 1, incarnation: 1 }),
        Index::CreateBucket(CreateBucket {
            bucket_id: 1,
            name: "lake".to_owned(),
            ..CreateBucket::default()
        }),
        Index::CommitVersion(CommitVersion {
            bucket_id: 1,
            range_epoch: 1,
            key: "k".to_owned(),
            object: Some(object),
            ..CommitVersion::default()
        }),
    ];
    for command in commands {
        let outcome = world.metadata.propose_index(HOME, command).await.unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
    }
}

/// What was written while a node was away may lie on the very node that is stopped next.
#[tokio::test(flavor = "multi_thread")]
async fn the_backlog_is_healed_first() {
    let world = World::of(5, 2).await;
    let map = world.map().await;
    let group = &map.placement_groups[&PlacementGroupId(0)];
    commit_degraded(&world, group.id).await;
    let nodes = group.positions.iter().map(|p| map.drives[&p.drive].node.0);
    let nodes: Vec<u64> = nodes.collect();
    for node in 1..=5 {
        let expected: &[&str] = if nodes[..2].contains(&node) { &["not healed yet"] } else { &[] };
        check(&world, node, expected).await;
    }
}

/// What the health of a node promises holds for these writes too.
#[tokio::test(flavor = "multi_thread")]
async fn backlog_lower_what_may_be_lost() {
    let world = World::of(5, 2).await;
    let map = world.map().await;
    let voters = [1, 2, 3].map(NodeId);
    let redundancy = Redundancy {
        map: &map,
        control_voters: &voters,
        behind: Behind::default(),
        usable: usable(&map),
    };
    let metadata = world.metadata.as_ref();
    let none = HealBacklog::ask(metadata, &map).await.unwrap();
    assert!(none.is_empty());
    assert_eq!(redundancy.tolerance_with(&none), redundancy.tolerance());
    assert_eq!(redundancy.tolerance().map(|left| left.drives), Some(2));

    commit_degraded(&world, PlacementGroupId(0)).await;
    let backlog = HealBacklog::ask(metadata, &map).await.unwrap();
    assert!(!backlog.is_empty());
    let left = redundancy.tolerance_with(&backlog);
    assert_eq!(left.map(|left| (left.drives, left.nodes)), Some((0, 0)));

    // A write that is lost for good is reported, but is no outage.
    let listed = Query::ListDegraded(ListDegraded { max: 1, ..ListDegraded::default() });
    let Ok(answer::Kind::References(page)) = metadata.query_index(HOME, listed).await else {
        panic!("the backlog can't be listed");
    };
    let writes = vec![DamagedWrite {
        write_id: page.items[0].write.clone().unwrap().write_id,
        shards: u32::MAX,
    }];
    let mark = Index::MarkDamaged(MarkDamaged { writes });
    metadata.propose_index(HOME, mark).await.unwrap();
    let backlog = HealBacklog::ask(metadata, &map).await.unwrap();
    let summary = HealthSummary::of(&redundancy, Some(&backlog));
    assert_eq!(summary.left.map(|left| left.drives), Some(0));
    let mut reasons = summary.problems.iter();
    assert!(reasons.any(|reason| reason.contains("lost more shards")));
}

#[tokio::test(flavor = "multi_thread")]
async fn unchecked_drives_and_shared_disks_lower_what_may_be_lost() {
    let world = World::of(5, 2).await;
    let map = world.map().await;
    let voters = [1, 2, 3].map(NodeId);
    let redundancy = Redundancy::by_map(&map, &voters);
    let drive = map.placement_groups[&PlacementGroupId(0)].positions[0].drive;
    let backlog = HealBacklog::default().with_unchecked([drive].into());
    let summary = HealthSummary::of(&redundancy, Some(&backlog));
    assert_eq!(summary.left.map(|left| left.drives), Some(1));
    assert!(summary.problems[0].contains("may have lost shards"));

    let positions = &map.placement_groups[&PlacementGroupId(0)].positions;
    let all = HealBacklog::default().with_unchecked(positions.iter().map(|p| p.drive).collect());
    assert_eq!(redundancy.tolerance_with(&all), None);

    let on = |disk: &dyn Fn(DriveId, NodeId) -> String| {
        let drives = map.drives.values();
        let disks = lakeport_admin::Disks {
            of_drives: drives.map(|d| (d.id, vec![disk(d.id, d.node)])).collect(),
            ..Default::default()
        };
        disks.tolerated(&redundancy, &HealBacklog::default(), 2)
    };
    assert_eq!(on(&|drive, _| drive.to_string()), Some(2));
    assert_eq!(on(&|_, node| node.to_string()), Some(1), "two of three voters");
    assert_eq!(on(&|_, _| "one".to_owned()), Some(0));
}

/// How many drives or nodes may still be lost, by committed state.
fn left(map: &ClusterMap, behind: Behind) -> Option<(u8, u8)> {
    let voters = [1, 2, 3].map(NodeId);
    let redundancy = Redundancy { behind, ..Redundancy::by_map(map, &voters) };
    let left = redundancy.tolerance();
    left.map(|left| (left.drives, left.nodes))
}

/// A cluster must not be reported as healthy while index groups have no majority.
#[tokio::test(flavor = "multi_thread")]
async fn groups_without_a_majority_are_no_health() {
    // The index group votes on nodes 1 to 3, and so does the control plane.
    let world = World::of(6, 2).await;
    assert_eq!(left(&*world.map().await, Behind::default()), Some((2, 1)));
    let index = (Plane::Index(HOME), NodeId(3));
    let behind = Behind::from([index]);
    // Its copy is being filled: another voter can't be spared.
    assert_eq!(left(&*world.map().await, behind.clone()), Some((1, 0)));
    let metadata = world.metadata.as_ref();
    let usable = usable(&*world.map().await);
    let voters = [1, 2, 3].map(NodeId);
    let reasons = against_stopping(NodeId(1), metadata, &voters, behind, usable).await;
    assert_eq!(reasons, ["index groups 1 would have no majority"]);

    set_down(&world, 1).await;
    assert_eq!(left(&*world.map().await, Behind::default()), Some((1, 0)));
    set_down(&world, 2).await;
    let map = world.map().await;
    assert_eq!(left(&map, Behind::default()), None);
    let summary =
        HealthSummary::of(&Redundancy::by_map(&map, &voters), Some(&HealBacklog::default()));
    assert_eq!((summary.left, summary.is_available), (None, false));
    let expected = "most voters of index-1, control are down";
    let problems = &summary.problems;
    assert!(problems.iter().any(|c| c.starts_with(expected)), "{problems:?}");
}

/// If every node reported itself as not ready when some data is unreachable, load balancers would
/// have no node left to serve the rest.
#[tokio::test(flavor = "multi_thread")]
async fn what_all_have_lost_is_no_fault_of_one() {
    let world = World::of(6, 2).await;
    let voters = [1, 2, 3].map(NodeId);
    let map = world.map().await;
    let summary = |store: &Redundancy<'_>| HealthSummary::of(store, Some(&HealBacklog::default()));
    let mut here = Redundancy::by_map(&map, &voters);
    let well = summary(&here);
    assert!(well.is_available && !well.is_cut_off && well.problems.is_empty());
    here.usable.retain(|id| map.drives[id].node.0 <= 2);
    let alone = summary(&here);
    assert!(alone.is_cut_off && !alone.is_available, "{alone:?}");
    for node in 3..=6 {
        set_down(&world, node).await;
    }
    let map = world.map().await;
    let together = summary(&Redundancy::by_map(&map, &voters));
    assert!(!together.is_cut_off && !together.is_available, "{together:?}");
}

/// Who asked a busy leader got no answer, and took all copies for complete.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_says_nothing_is_no_good_news() {
    let world = World::of(5, 2).await;
    let voters = [1, 2, 3].map(NodeId);
    let map = world.map().await;
    let unknown = GroupStatuses::default().unknown(&map, &voters);
    assert_eq!(unknown, [Plane::Index(HOME), Plane::Control]);
}
