//! Checks whether all data stays readable and writable if a node or a zone is stopped.

use super::group_status::Behind;
use super::redundancy::{Redundancy, is_up, majority};
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::index::{ListDegraded, Striped, answer, query};
use lakeport_types::{DriveId, IndexGroupId, NodeId, PlacementGroupId, Zone};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The page size for listing degraded writes.
const BACKLOG_PAGE: u32 = 1_000;
/// The most degraded writes that are checked in one index group. A larger backlog, as a long outage
/// leaves, blocks the stop: checking all of it would keep the caller waiting too long.
const BACKLOG_MAX: usize = 20_000;

/// Returns the reasons not to stop `node`, worded for operators, or none if it is safe to stop. A
/// check that cannot be completed is also a reason.
///
/// `usable` holds the drives that respond, and `behind` the voters that lag behind their leader.
pub async fn against_stopping(
    node: NodeId,
    metadata: &dyn MetadataClient,
    control_voters: &[NodeId],
    behind: Behind,
    usable: BTreeSet<DriveId>,
) -> Vec<String> {
    stop_blockers(StopTarget::Node(node), metadata, control_voters, behind, usable).await
}

/// Like [`against_stopping`], for stopping all nodes of a zone at once.
pub async fn against_stopping_zone(
    zone: Zone,
    metadata: &dyn MetadataClient,
    control_voters: &[NodeId],
    behind: Behind,
    usable: BTreeSet<DriveId>,
) -> Vec<String> {
    stop_blockers(StopTarget::Zone(zone), metadata, control_voters, behind, usable).await
}

#[derive(Clone, Copy)]
enum StopTarget {
    Node(NodeId),
    Zone(Zone),
}

impl StopTarget {
    fn includes(self, node: NodeId, map: &ClusterMap) -> bool {
        match self {
            Self::Node(target) => node == target,
            Self::Zone(zone) => map.zone_of(node) == zone,
        }
    }

    fn name(self) -> String {
        match self {
            Self::Node(_) => "this node".to_owned(),
            Self::Zone(zone) => format!("zone {zone}"),
        }
    }
}

async fn stop_blockers(
    target: StopTarget,
    metadata: &dyn MetadataClient,
    control_voters: &[NodeId],
    behind: Behind,
    usable: BTreeSet<DriveId>,
) -> Vec<String> {
    let map = match newest_map(metadata).await {
        Ok(Some(map)) => map,
        Ok(None) => return vec!["the store is not bootstrapped yet".to_owned()],
        Err(error) => return vec![error.to_string()],
    };
    let name = target.name();
    if matches!(target, StopTarget::Zone(_)) && map.zones().contains_key(&Zone::NONE) {
        return vec![format!("some nodes have no zone, and may be in {name}")];
    }
    let others = map.nodes.keys().filter(|other| !target.includes(**other, &map));
    if !others.into_iter().any(|other| is_up(*other, &map)) {
        return vec!["no other node is up".to_owned()];
    }
    let own = map.drives.values().filter(|drive| target.includes(drive.node, &map));
    let own: BTreeSet<DriveId> = own.map(|drive| drive.id).collect();
    let left = Redundancy { map: &map, control_voters, behind, usable };
    let left = left.without(&own);
    let mut reasons = quorum_blockers(target, &left);
    let unreadable = left.unreadable_groups();
    if unreadable > 0 {
        reasons.push(format!(
            "without {name} too few drives would answer in {unreadable} placement groups to read \
             from them{}",
            left.closed_layouts_note()
        ));
    }
    if !left.takes_writes() {
        reasons.push(format!("without {name} too few drives would answer for writes"));
    }
    if reasons.is_empty() {
        reasons.extend(backlog_blocker(&name, metadata, &left).await);
    }
    reasons
}

async fn newest_map(
    metadata: &dyn MetadataClient,
) -> Result<Option<Arc<ClusterMap>>, MetadataError> {
    let view = metadata.control(Freshness::Linearizable).await?;
    Ok(view.map()?)
}

/// Returns reasons that name the metadata groups that would lose their quorum.
fn quorum_blockers(target: StopTarget, store: &Redundancy<'_>) -> Vec<String> {
    let loses = |group: Plane, voters: &[NodeId]| {
        let left = voters.iter().filter(|voter| !target.includes(**voter, store.map));
        let left = left.filter(|voter| store.counts_for_quorum(group, **voter));
        left.count() < majority(voters)
    };
    let mut reasons = Vec::new();
    if loses(Plane::Control, store.control_voters) {
        reasons.push("the control plane would have no majority".to_owned());
    }
    let groups = store.map.index_groups.values();
    let groups = groups.filter(|group| loses(Plane::Index(group.id), &group.voters));
    let groups: Vec<String> = groups.map(|group| group.id.to_string()).collect();
    if !groups.is_empty() {
        let groups = groups.join(", ");
        reasons.push(format!("index groups {groups} would have no majority"));
    }
    reasons
}

/// Checks the degraded writes, which have fewer shards to spare than the map suggests.
async fn backlog_blocker(
    name: &str,
    metadata: &dyn MetadataClient,
    left: &Redundancy<'_>,
) -> Option<String> {
    for group in left.map.index_groups.keys() {
        match is_backlog_readable(*group, metadata, left).await {
            Ok(true) => {}
            Ok(false) => {
                return Some(format!(
                    "some writes lack shards and are not healed yet: without {name} they could not be read"
                ));
            }
            Err(error) => return Some(error.to_string()),
        }
    }
    None
}

async fn is_backlog_readable(
    group: IndexGroupId,
    metadata: &dyn MetadataClient,
    left: &Redundancy<'_>,
) -> Result<bool, MetadataError> {
    let mut last = Striped::default();
    let mut n_seen = 0;
    while n_seen < BACKLOG_MAX {
        let ask = query::Kind::ListDegraded(ListDegraded {
            after_placement_group: last.placement_group,
            after_write_id: last.write_id,
            max: BACKLOG_PAGE,
        });
        let answer::Kind::References(page) = metadata.query_index(group, ask).await? else {
            return Ok(false);
        };
        let writes = page.items.into_iter().filter_map(|item| item.write);
        let writes: Vec<Striped> = writes.collect();
        if !writes.iter().all(|write| is_readable(write, left)) {
            return Ok(false);
        }
        n_seen += writes.len();
        match writes.into_iter().next_back().filter(|_| page.truncated) {
            Some(write) => last = write,
            None => return Ok(true),
        }
    }
    Ok(false)
}

/// Whether at least k of the write's flushed shards are on the remaining drives.
fn is_readable(write: &Striped, left: &Redundancy<'_>) -> bool {
    let group = PlacementGroupId(write.placement_group);
    let Some(group) = left.map.group_or_retired(group) else {
        return false;
    };
    if write.flushed.count_ones() < write.data {
        // The write is lost already, and must not block every restart until it is deleted.
        return true;
    }
    let shards = group.positions.iter().enumerate();
    let shards = shards.filter(|(shard, _)| write.flushed & (1 << shard) != 0);
    let sources = shards.filter_map(|(_, position)| left.map.source(position));
    let reachable = sources.filter(|drive| left.usable.contains(&drive.id));
    reachable.count() >= group.geometry.k()
}
