//! Detects that this node's drives were reset to a snapshot.
//!
//! Such a node has forgotten entries that it acknowledged, and nothing on its own drives shows it. So before it takes part
//! in Raft it asks the others what they know of it: its last incarnation, how far it had acknowledged the groups that
//! they lead, and how many batches its metadata store had flushed when it asked last. It keeps asking while it runs, which
//! also finds out a machine that is resumed with its memory. A node that is found out stops, and rejoins at its next start.

use super::links::Links;
use crate::drive_set::DriveSet;
use crate::leave::{BROKEN, leave};
use crate::setup::Store;
use anyhow::{Result, anyhow};
use arc_swap::ArcSwapOption;
use futures::future::join_all;
use lakeport_cluster::{NodeCopies, PeerService, StartRecord, check_vote_guard};
use lakeport_env::Mutant;
use lakeport_jobs::JobSet;
use lakeport_kv::{Kv, MirrorReport, MirroredKv};
use lakeport_metadata::Plane;
use lakeport_metadata::control::ClusterMap;
use lakeport_proto::control::NodeState;
use lakeport_rpc::{Method, Refusal, Router, Services};
use lakeport_types::{IndexGroupId, NodeId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const EVIDENCE: Method<Option<Position>, Evidence> = Method::new("rollback", "evidence");
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two attempts of a start to reach enough nodes.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// After this long one response is enough for a start: the voters that the node knows may have been replaced.
const MAJORITY_WAIT: Duration = Duration::from_secs(30);
const LOG_EVERY: Duration = Duration::from_secs(15);
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// A drive that takes longer to update its superblock hangs.
const MARK_LIMIT: Duration = Duration::from_secs(60);

/// How far a node's metadata store is.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Position {
    /// The mirror set. A restore creates another.
    set: String,
    /// The last batch.
    sequence: u64,
}

impl Position {
    fn of(kv: &MirroredKv) -> Self {
        let MirrorReport { set, sequence, .. } = kv.report();
        Self { set, sequence }
    }

    fn is_behind(&self, other: &Self) -> bool {
        self.set == other.set && self.sequence < other.sequence
    }
}

/// What a node knows of the one that asks.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Evidence {
    /// Its last incarnation; 0 if none is known.
    incarnation: u64,
    /// For each group led here (`None` is the control group), the last committed entry that it has acknowledged.
    acknowledged: Vec<(Option<u32>, u64)>,
    /// The furthest position that it has reported as flushed since this process started.
    flushed: Option<Position>,
    /// Whether the control group has a leader, as seen from here.
    has_leader: bool,
}

type Responses = BTreeMap<NodeId, Evidence>;

/// Responds from the moment that this node has its certificate, before its own groups run: all nodes may start at once.
pub(super) struct EvidenceService {
    raft: PeerService,
    map: Arc<ArcSwapOption<ClusterMap>>,
    flushed: Mutex<BTreeMap<NodeId, Position>>,
}

impl EvidenceService {
    pub(super) fn new(raft: &PeerService, map: &Arc<ArcSwapOption<ClusterMap>>) -> Arc<Self> {
        Arc::new(Self { raft: raft.clone(), map: Arc::clone(map), flushed: Mutex::default() })
    }

    /// Keeps the furthest position of a node, and returns it.
    fn note(&self, node: NodeId, reported: Option<Position>) -> Option<Position> {
        let mut flushed = self.flushed.lock();
        if let Some(reported) = reported
            && flushed.get(&node).is_none_or(|known| !reported.is_behind(known))
        {
            flushed.insert(node, reported);
        }
        flushed.get(&node).cloned()
    }

    pub(super) fn register(self: Arc<Self>, services: &Services) {
        Router::new(self).on(EVIDENCE, Self::evidence).register(services);
    }

    async fn evidence(
        self: Arc<Self>,
        node: NodeId,
        reported: Option<Position>,
    ) -> Result<Evidence, Refusal> {
        let map = self.map.load_full();
        let row = map.as_ref().and_then(|map| map.nodes.get(&node));
        let acknowledged = self.raft.acknowledged_by(node).into_iter();
        Ok(Evidence {
            incarnation: row.map_or(0, |row| row.incarnation),
            acknowledged: acknowledged.map(|(plane, n)| (plane.number(), n)).collect(),
            flushed: self.note(node, reported),
            has_leader: self.raft.has_leader(Plane::Control),
        })
    }
}

#[derive(Clone)]
pub(crate) struct RollbackCheck {
    pub(crate) node: NodeId,
    pub(crate) links: Arc<Links>,
    pub(crate) kv: Arc<MirroredKv>,
    pub(crate) drives: Arc<DriveSet>,
}

impl RollbackCheck {
    /// Must pass before the node's groups start. Waits for as many other nodes as the start needs anyway.
    pub(crate) async fn before_start(
        &self,
        map: Option<&ClusterMap>,
        guard_dirs: &[PathBuf],
    ) -> Result<()> {
        let kv = Arc::clone(&self.kv) as Arc<dyn Kv>;
        // A damaged log is reported by the start of its group.
        let copies = NodeCopies::read(&kv).ok().flatten();
        let copies = copies.map(|node| node.copies).unwrap_or_default();
        let copy_of = |group: Option<u32>| copies.iter().find(|copy| copy.index_group == group);
        let record = StartRecord::read(&*kv)?;
        if let Some((map, control)) = map.zip(copy_of(None)) {
            for node in map.nodes.values() {
                if node.state != NodeState::NodeRemoved {
                    self.links.peers.learn(node.id, &node.cluster_address);
                }
            }
            // A request that was repeated can have been granted twice.
            let in_map = map.nodes.get(&self.node).map_or(0, |row| row.incarnation);
            let incarnation = match record {
                StartRecord::Started(number) => Some(number.max(in_map)),
                _ => None,
            };
            let responses = self.ask_enough(&control.voters).await;
            let log_end = |group| copy_of(group).map(|copy| copy.index);
            if let Some(proof) =
                find_proof(&responses, incarnation, &Position::of(&self.kv), log_end)
            {
                // If only the metadata went back, the newest copy may just be unmounted.
                check_vote_guard(&kv, guard_dirs)?;
                return Err(self.retire(&proof).await);
            }
        }
        if record != StartRecord::Unknown {
            self.record(StartRecord::Unknown);
        }
        Ok(())
    }

    /// Records the incarnation that the node has begun, and keeps checking.
    pub(crate) fn keep_checking(jobs: &mut JobSet, links: &Arc<Links>, store: &Store) {
        let check = Self {
            node: store.node.node(),
            links: Arc::clone(links),
            kv: Arc::clone(&store.kv),
            drives: Arc::clone(&store.drives),
        };
        check.record(StartRecord::Started(store.node.incarnation()));
        jobs.every("rollback-check", CHECK_EVERY, &check, |check| async move {
            let kv = Arc::clone(&check.kv);
            let flushing = tokio::task::spawn_blocking(move || {
                let position = Position::of(&kv);
                let is_flushed = kv.flush().is_ok();
                (position, is_flushed)
            });
            let (position, is_flushed) = flushing.await?;
            let responses = check.ask(is_flushed.then_some(&position)).await;
            let log_end = |group| check.links.raft.log_end(plane_of(group));
            if let Some(proof) = find_proof(&responses, None, &position, log_end) {
                let error = check.retire(&proof).await;
                tracing::error!("{error}");
                leave(BROKEN);
            }
            Ok(())
        });
    }

    /// A node starts with full metadata drives too.
    fn record(&self, record: StartRecord) {
        if let Err(error) = record.write(&*self.kv) {
            tracing::warn!(%error, ?record, "could not write the node's start record");
        }
    }

    async fn ask_enough(&self, voters: &BTreeSet<u64>) -> Responses {
        let began = Instant::now();
        let mut logged = Instant::now();
        loop {
            let responses = self.ask(None).await;
            if is_enough(&responses, self.node, voters, began.elapsed()) {
                return responses;
            }
            if logged.elapsed() > LOG_EVERY {
                logged = Instant::now();
                tracing::info!("waiting for a majority of the control plane's voters");
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn ask(&self, flushed: Option<&Position>) -> Responses {
        let peers = &self.links.peers;
        let others = peers.nodes().into_iter().filter(|node| *node != self.node);
        let calls = others.map(|node| async move {
            let evidence =
                EVIDENCE.call(peers, node, &flushed.cloned(), CALL_TIMEOUT).await.ok()?;
            Some((node, evidence))
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Marks the drives for verification and then the metadata as unusable, and returns the error for the operator.
    async fn retire(&self, proof: &str) -> anyhow::Error {
        let layouts = self.drives.layouts();
        let marks = layouts.iter().map(|layout| async move {
            let id = self.drives.at(layout);
            let is_marked = match id.and_then(|id| self.drives.shards().drive(id)) {
                Some(drive) => matches!(timeout(MARK_LIMIT, drive.mark_unchecked()).await, Ok(Ok(()))),
                None => false,
            };
            if !is_marked {
                tracing::warn!(
                    drive = %layout.mount.display(),
                    "the drive is down and may lack shards: run `lakeport admin heal` when it is back"
                );
            }
        });
        join_all(marks).await;
        self.record(StartRecord::RolledBack);
        anyhow!(
            "E-META-002: this node's drives were reset to an earlier state, such as a snapshot: {proof}\n  fix: start \
             it again with the same command; it rejoins under a new node number, and its shards are verified"
        )
    }
}

fn plane_of(group: Option<u32>) -> Plane {
    group.map_or(Plane::Control, |group| Plane::Index(IndexGroupId(group)))
}

/// Whether a start has heard enough nodes: a majority of the voters, or a node that is in touch with one.
fn is_enough(responses: &Responses, me: NodeId, voters: &BTreeSet<u64>, waited: Duration) -> bool {
    let is_heard = |voter: &&u64| **voter == me.0 || responses.contains_key(&NodeId(**voter));
    2 * voters.iter().filter(is_heard).count() > voters.len()
        || responses.values().any(|evidence| evidence.has_leader)
        || (!responses.is_empty() && waited > MAJORITY_WAIT)
}

/// What shows that this node had got further than it is now. `incarnation` is its last one, where that is certain.
/// `log_end` is `None` for a group without entries here, which gets no vote from this node.
fn find_proof(
    responses: &Responses,
    incarnation: Option<u64>,
    position: &Position,
    log_end: impl Fn(Option<u32>) -> Option<u64>,
) -> Option<String> {
    if Mutant::SkippedGuard.is_on() {
        return None;
    }
    responses.iter().find_map(|(peer, evidence)| {
        let known = evidence.incarnation;
        if let Some(own) = incarnation.filter(|own| *own < known) {
            return Some(format!(
                "its last start was incarnation {own}, but node {peer} knows of incarnation {known}"
            ));
        }
        if let Some(flushed) = &evidence.flushed
            && position.is_behind(flushed)
        {
            return Some(format!(
                "its metadata ends at batch {}, but it had reported batch {} to node {peer}",
                position.sequence, flushed.sequence
            ));
        }
        evidence.acknowledged.iter().find_map(|(group, index)| {
            let end = log_end(*group).filter(|end| end < index)?;
            Some(format!(
                "its log of {} ends at entry {end}, but it had acknowledged entry {index} to node {peer}",
                plane_of(*group)
            ))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(set: &str, sequence: u64) -> Position {
        let set = set.to_owned();
        Position { set, sequence }
    }

    fn response(incarnation: u64, acknowledged: &[(Option<u32>, u64)]) -> Responses {
        let evidence = Evidence {
            incarnation,
            acknowledged: acknowledged.to_vec(),
            flushed: Some(at("a", 40)),
            has_leader: false,
        };
        [(NodeId(2), evidence)].into()
    }

    #[test]
    fn only_a_later_incarnation_than_a_certain_one_is_proof() {
        let is_proof =
            |known, own| find_proof(&response(known, &[]), own, &at("a", 40), |_| None).is_some();
        assert!(is_proof(8, Some(5)));
        // A restart, a peer that is behind or was recovered, and a start that was killed while it asked.
        assert!(!is_proof(5, Some(5)) && !is_proof(3, Some(5)) && !is_proof(8, None));
    }

    #[test]
    fn only_a_log_that_lacks_acknowledged_entries_is_proof() {
        let responses = response(0, &[(None, 10), (Some(3), 70)]);
        let proof = |control, index| {
            let log_end = |group: Option<u32>| if group.is_none() { control } else { index };
            find_proof(&responses, None, &at("a", 40), log_end)
        };
        assert_eq!(proof(Some(10), Some(99)), None);
        assert_eq!(proof(Some(10), None), None);
        assert!(proof(Some(9), Some(70)).unwrap().contains("entry 10"));
        assert!(proof(Some(10), Some(69)).unwrap().contains("entry 70"));
    }

    #[test]
    fn only_the_same_store_can_be_behind_what_it_reported() {
        let is_proof = |own| find_proof(&response(0, &[]), None, &own, |_| None).is_some();
        assert!(is_proof(at("a", 39)));
        assert!(!is_proof(at("a", 40)) && !is_proof(at("a", 41)) && !is_proof(at("restored", 1)));
        let service = EvidenceService::new(&PeerService::default(), &Arc::default());
        let note = |reported| service.note(NodeId(1), reported).map(|kept| kept.sequence);
        assert_eq!(note(None), None);
        for reported in [Some(at("a", 40)), Some(at("a", 39)), None] {
            assert_eq!(note(reported), Some(40));
        }
        assert_eq!(note(Some(at("restored", 1))), Some(1));
    }

    #[test]
    fn a_start_waits_for_a_majority() {
        let check = |responses: &Responses, n_voters: u64, waited| {
            is_enough(responses, NodeId(1), &(1..=n_voters).collect(), waited)
        };
        let none = Responses::new();
        let mut one = response(0, &[]);
        let soon = Duration::ZERO;
        let late = MAJORITY_WAIT * 2;
        assert!(check(&none, 1, soon) && !check(&none, 3, late));
        assert!(check(&one, 3, soon) && !check(&one, 5, soon) && check(&one, 5, late));
        one.get_mut(&NodeId(2)).unwrap().has_leader = true;
        assert!(check(&one, 5, soon));
    }
}
