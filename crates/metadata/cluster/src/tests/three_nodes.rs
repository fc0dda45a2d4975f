//! That our log, state and snapshots do what openraft asks of them when leaders change and followers fall behind.

use super::catching_up::{purged, until};
use super::mesh::{
    Cluster, Mesh, Net, QUICK, cluster, cluster_over, long_timeout_cluster,
    long_timeout_cluster_without_last, member,
};
use super::support::{PLANE, Room, TightKv};
use crate::LedGroup;
use crate::recovery::go_on_alone;
use crate::types::{Membership, Payload, PeerNode};
use bytes::Bytes;
use lakeport_kv::{Kv, MemKv};
use lakeport_metadata::MetadataError;
use lakeport_types::{NodeId, TimestampMs};
use openraft::raft::AppendEntriesRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_come_and_go_and_nothing_acknowledged_is_lost() {
    let cluster = cluster().await;
    let mut acknowledged = Vec::new();
    for round in 0..5 {
        for i in 0..20 {
            let command = format!("{round}-{i}");
            cluster.write(command.clone()).await;
            acknowledged.push(command);
        }
        let leader = cluster.leader().await;
        cluster.cut(leader);
        // Proposed to a leader that nobody hears: appended there, and thrown away later.
        let lost = Bytes::from(format!("lost-{round}"));
        let _ = cluster.members[leader].group.propose(lost).await;
        cluster.write(format!("{round}-after")).await;
        acknowledged.push(format!("{round}-after"));
        cluster.heal();
    }
    cluster.settle(acknowledged.len()).await;
    let values: Vec<_> = cluster.rows(0).into_iter().map(|(_, v)| v).collect();
    for command in &acknowledged {
        assert!(values.iter().any(|v| v == command), "{command} is lost");
    }
    // In the order in which they were acknowledged.
    let order = values.iter().filter(|v| acknowledged.iter().any(|a| *v == a));
    assert!(order.eq(acknowledged.iter()));
    cluster.check_alive();
}

/// Writes must not wait two seconds for a killed node whose machine reports at once that it is
/// gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_gone_is_not_waited_for() {
    let cluster = long_timeout_cluster().await;
    cluster.write("before".into()).await;
    cluster.cut(0);
    cluster.take_for_gone(&[1, 2], 0);
    cluster.write("after".into()).await;
    assert_ne!(cluster.leader().await, 0);
    cluster.check_alive();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_has_only_had_a_heartbeat_does_not_wait_for_a_leader_that_is_gone() {
    let cluster = long_timeout_cluster_without_last().await;
    cluster.write("before".into()).await;
    let vote = cluster.members[0].log.vote().unwrap();
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    cluster.members[2].group.raft().append_entries(heartbeat).await.unwrap().unwrap();
    cluster.cut(0);
    cluster.reconnect(2);
    cluster.take_for_gone(&[1, 2], 0);
    cluster.write("after".into()).await;
    assert_eq!(cluster.leader().await, 1);
    cluster.check_alive();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_broken_line_deposes_nobody() {
    let cluster = long_timeout_cluster().await;
    cluster.write("before".into()).await;
    let term = cluster.members[0].log.vote();
    cluster.take_for_gone(&[1], 0);
    let requested = &cluster.net.n_pre_votes;
    while requested.load(Ordering::Relaxed) < 10 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(cluster.members[0].log.vote(), term);
    assert!(cluster.members[0].group.leads());
    cluster.check_alive();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_behind_the_log_gets_a_snapshot() {
    let cluster = cluster().await;
    cluster.write("first".into()).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    cluster.cut(behind);
    for i in 0..200 {
        cluster.write(format!("missed-{i}")).await;
    }
    for (at, member) in cluster.members.iter().enumerate() {
        if at == behind {
            continue;
        }
        let raft = member.group.raft();
        let (_, last) = member.log.ends();
        let upto = last.unwrap().index - 5;
        raft.trigger().snapshot().await.unwrap();
        loop {
            raft.trigger().purge_log(upto).await.unwrap();
            if member.log.ends().0.is_some_and(|id| id.index >= upto) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    cluster.heal();
    cluster.settle(201).await;
    // The log is purged after the snapshot's rows are installed.
    until("a snapshot replaces the follower's log", || purged(&cluster, behind) > 0).await;
    cluster.write("after".into()).await;
    cluster.settle(202).await;
    cluster.check_alive();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_cut_off_answers_no_read() {
    let cluster = cluster().await;
    cluster.write("old".into()).await;
    let old = cluster.leader().await;
    cluster.cut(old);
    cluster.write("new".into()).await;
    let reading = cluster.members[old].group.confirm(Duration::from_millis(800));
    assert!(reading.await.is_err(), "a stale read");
    cluster.heal();
    // The old leader may go on believing in itself for a moment, but it can't confirm it.
    let mut confirmed = None;
    while confirmed.is_none() {
        let leader = cluster.leader().await;
        let reading = cluster.members[leader].group.confirm(Duration::from_millis(500));
        confirmed = reading.await.ok().map(|()| leader);
    }
    let rows = cluster.rows(confirmed.unwrap());
    assert!(rows.iter().any(|(_, v)| v == "new"));
    cluster.check_alive();
}

/// A drive of the leader took half a second for each write. It had to apply what was committed before it told
/// anybody how far that is, and so all nodes waited for it with their reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_that_can_not_write_holds_up_no_read_of_others() {
    let stores = [TightKv::new(), TightKv::new(), TightKv::new()];
    let cluster = cluster_over(stores.clone().map(|kv| kv as Arc<dyn Kv>)).await;
    cluster.write("before".into()).await;
    cluster.settle(1).await;
    let leader = cluster.leader().await;
    stores[leader].set(Room::Nothing);
    let write = cluster.members[leader].group.propose("committed".into());
    let read = async {
        let other = (leader + 1) % 3;
        while cluster.rows(other).len() < 2 {
            tokio::task::yield_now().await;
        }
        let group = &cluster.members[other].group;
        group.confirm(Duration::from_secs(10)).await
    };
    tokio::select! {
        confirmed = read => confirmed.unwrap(),
        outcome = write => panic!("the write ended first: {outcome:?}"),
    }
    stores[leader].set(Room::Everything);
    cluster.settle(2).await;
    cluster.check_alive();
}

/// Leadership was handed over, and readers went on asking the old leader: it waited to lead again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_asks_a_node_that_does_not_lead_is_told_at_once() {
    let cluster = cluster().await;
    let other = (cluster.leader().await + 1) % 3;
    let requested = cluster.members[other].group.read_index(Duration::MAX / 4);
    let error = requested.await.expect_err("it does not lead");
    let expected = "no_leader";
    assert!(
        matches!(error, MetadataError::Unavailable { reason, .. } if reason == expected),
        "{error}"
    );
}

/// Leadership was handed to a node with a slow drive, whose election took half a second.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_voter_that_can_not_write_is_not_quick() {
    let stores = [TightKv::new(), TightKv::new(), TightKv::new()];
    let cluster = cluster_over(stores.clone().map(|kv| kv as Arc<dyn Kv>)).await;
    cluster.write("before".into()).await;
    cluster.settle(1).await;
    let leader = cluster.leader().await;
    let slow = (leader + 1) % 3;
    let well = (leader + 2) % 3;
    stores[slow].set(Room::Nothing);
    let node = |at: usize| NodeId(at as u64 + 1);
    let group = &cluster.members[leader].group;
    assert!(!group.is_quick(node(slow)).await);
    // A busy machine may make any node wait.
    while group.faster_voter(Duration::from_secs(1)).await != Some(node(well)) {}
    stores[slow].set(Room::Everything);
    cluster.write("after".into()).await;
    cluster.settle(2).await;
    cluster.check_alive();
}

/// Who looked twice at once at what openraft says of a group, and had it change in between, stopped the node for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_group_goes_on_while_it_is_looked_at() {
    let cluster = Arc::new(cluster().await);
    let looked_at = Arc::clone(&cluster);
    let leader = cluster.leader().await;
    let is_over = Arc::new(AtomicBool::new(false));
    let ends = Arc::clone(&is_over);
    let looking = std::thread::spawn(move || {
        while !ends.load(Ordering::Relaxed) {
            LedGroup::of(&looked_at.members[leader].group, Vec::new());
        }
    });
    for i in 0..500 {
        cluster.write(i.to_string()).await;
    }
    is_over.store(true, Ordering::Relaxed);
    looking.join().unwrap();
    cluster.check_alive();
}

/// A node gave its copy of a group up while clients read: they were told of an internal error, though two
/// other nodes could answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_is_given_up_sends_readers_elsewhere() {
    let cluster = cluster().await;
    cluster.write("kept".into()).await;
    let group = &cluster.members[0].group;
    group.shutdown().await;
    let confirmed = group.confirm(Duration::from_secs(5)).await;
    for answer in [confirmed, group.view_now().map(drop)] {
        let error = answer.expect_err("an answer of a copy without rows");
        assert!(matches!(error, MetadataError::Unavailable { .. }), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stamps_rise_over_leaders_whose_clocks_differ() {
    let cluster = cluster().await;
    let minute = 60_000;
    for (member, offset) in cluster.members.iter().zip([0, 4 * minute, 2 * minute]) {
        member.clock.set_wall(TimestampMs(1_700_000_000_000 + offset));
    }
    let mut last = 0u64;
    for round in 0..4 {
        for i in 0..10 {
            let outcome = cluster.write(format!("{round}-{i}")).await;
            let outcome = String::from_utf8(outcome).unwrap();
            let stamp = outcome.split(' ').nth(1).unwrap().parse().unwrap();
            assert!(stamp >= last, "{stamp} after {last}");
            last = stamp;
        }
        let leader = cluster.leader().await;
        cluster.cut(leader);
        cluster.write(format!("{round}-other")).await;
        cluster.heal();
    }
    cluster.check_alive();
}

/// Stamps never go back: one leader with a clock from next year would have ended every token for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_from_next_year_never_stamps() {
    let cluster = cluster().await;
    cluster.write("before".into()).await;
    let now = 1_700_000_000_000;
    let year = 365 * 24 * 3_600_000;
    let wrong = (cluster.leader().await + 1) % 3;
    let member = &cluster.members[wrong];
    member.clock.set_wall(TimestampMs(now + year));
    let leader = &cluster.members[cluster.leader().await];
    let trigger = leader.group.raft().trigger();
    trigger.transfer_leader(wrong as u64 + 1).await.unwrap();
    for i in 0..5 {
        let outcome = cluster.write(format!("after-{i}")).await;
        let outcome = String::from_utf8(outcome).unwrap();
        let stamp: u64 = outcome.split(' ').nth(1).unwrap().parse().unwrap();
        assert!(stamp < now + year / 2, "{outcome}");
    }
    cluster.check_alive();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_learns_that_its_clock_is_wrong() {
    let cluster = cluster().await;
    cluster.write("elected".into()).await;
    let hour = 3_600_000;
    let clock = &cluster.members[1].clock;
    clock.set_wall(TimestampMs(1_700_000_000_000 + hour));
    for (at, expected) in [(0, None), (1, Some(hour)), (2, None)] {
        let from = NodeId(at as u64 + 1);
        let net = cluster.net.clone();
        let mesh = Mesh { from, net };
        let group = &cluster.members[at].group;
        let found = group.clock_wrong_by(&mesh).await;
        assert_eq!(found, expected, "node {from}");
    }
}

/// The leader died between the two entries of such a change: both majorities had to agree from then on, for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_votes_that_was_cut_off_is_ended() {
    let cluster = long_timeout_cluster().await;
    cluster.write("before".into()).await;
    let group = &cluster.members[0].group;
    let voters = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2])];
    let nodes: BTreeMap<u64, PeerNode> = (1..=3).map(|id| (id, PeerNode::default())).collect();
    let half = Membership::new(voters.to_vec(), nodes).unwrap();
    let raft = group.raft();
    let appended = raft.append_membership(half, Payload::Blank, []).await;
    appended.unwrap();
    assert!(!group.votes_are_settled().await);
    group.settle_votes().await.unwrap();
    assert!(group.votes_are_settled().await);
    while group.voters() != [NodeId(1), NodeId(2)] {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.write("after".into()).await;
    cluster.check_alive();
}

/// Two of three voters are gone for good. The third one goes on alone, and takes in whom it finds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_majority_is_given_up() {
    let cluster = cluster().await;
    for i in 0..10 {
        cluster.write(format!("before-{i}")).await;
    }
    cluster.settle(10).await;
    for member in &cluster.members {
        member.group.shutdown().await;
    }
    let kv = cluster.members[2].kv.clone();
    let survivors = BTreeSet::from([3]);
    assert!(go_on_alone(PLANE, NodeId(3), &survivors, &kv).unwrap());
    assert!(!go_on_alone(PLANE, NodeId(3), &survivors, &kv).unwrap());

    let net = Arc::new(Net::default());
    let mut members = vec![member(3, &net, kv).await];
    let mut cluster = Cluster { net, members };
    // `leader` and `cut` count from node 1: nobody is cut off here.
    cluster.write("after".into()).await;
    let rows = cluster.rows(0);
    assert_eq!(rows.len(), 11);
    assert!(rows.iter().any(|(_, value)| value == "before-9"));

    members = vec![member(4, &cluster.net, Arc::new(MemKv::new())).await];
    cluster.members.append(&mut members);
    let added = cluster.members[0].group.add_learner(NodeId(4), PeerNode::default());
    added.await.unwrap();
    cluster.settle(11).await;
    let voters = BTreeSet::from([NodeId(3), NodeId(4)]);
    cluster.members[0].group.change_voters(&voters).await.unwrap();
    cluster.write("together".into()).await;
    cluster.settle(12).await;
    cluster.check_alive();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_with_the_newest_log_is_elected_and_runs_no_jobs() {
    let cluster = long_timeout_cluster().await;
    cluster.write("first".to_owned()).await;
    cluster.settle(1).await;
    for member in &cluster.members {
        member.group.witnesses.set(BTreeSet::from([NodeId(3)]));
    }
    cluster.cut(1);
    cluster.write("second".to_owned()).await;
    let acknowledged = cluster.rows(0);
    cluster.members[0].group.shutdown().await;
    cluster.heal();
    cluster.cut(0);
    cluster.take_for_gone(&[1, 2], 0);
    assert_eq!(cluster.leader().await, 2);
    let survivor = &cluster.members[1].group;
    let witness = &cluster.members[2].group;
    assert_eq!(witness.job_runner(), None);

    witness.hand_over().await;
    let taken_over = async {
        while survivor.job_runner() != Some(NodeId(2)) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), taken_over).await.unwrap();
    assert_eq!(cluster.rows(1), acknowledged);
}

/// Any other voter campaigns within a lease and an election timeout, each `election_max_ms` at most.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_campaigns_later_than_other_voters() {
    let cluster = cluster().await;
    for member in &cluster.members {
        member.group.witnesses.set((1..=3).map(NodeId).collect());
    }
    cluster.write("elected".into()).await;
    let before_last_contact = tokio::time::Instant::now();
    cluster.write("last contact".into()).await;
    cluster.settle(2).await;
    cluster.cut(cluster.leader().await);
    cluster.leader().await;
    assert!(before_last_contact.elapsed() > Duration::from_millis(2 * QUICK.election_max_ms));
    cluster.check_alive();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_recovers_from_a_transfer_to_an_unreachable_voter() {
    let cluster = cluster().await;
    cluster.write("before".into()).await;
    let leader = cluster.leader().await;
    let target = (leader + 1) % 3;
    cluster.cut(target);
    assert!(!cluster.members[leader].group.hand_over_to(NodeId(target as u64 + 1)).await);
    let written = tokio::time::timeout(Duration::from_secs(60), cluster.write("after".into()));
    written.await.unwrap();
    cluster.check_alive();
}

/// Revocation depends on this. The leader's lease lasts for hours here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_index_at_the_heartbeat_does_not_rely_on_the_lease() {
    let cluster = long_timeout_cluster().await;
    cluster.write("before".into()).await;
    let leader = &cluster.members[0].group;
    assert_eq!(leader.read_index_at_heartbeat().await.ok(), leader.log_end());
    cluster.cut(0);
    let mut reading = Box::pin(leader.read_index_at_heartbeat());
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut reading).await.is_err());
    cluster.heal();
    reading.await.unwrap();
    cluster.check_alive();
}
