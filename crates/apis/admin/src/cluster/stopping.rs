//! Whether a node or a zone may be stopped now, with everything still readable and writable.

use super::standing::Behind;
use super::strength::{Strength, is_up, majority};
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::index::{ListDegraded, Striped, answer, query};
use lakeport_types::{DriveId, IndexGroupId, NodeId, PlacementGroupId, Zone};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Writes asked for at a time.
const BACKLOG_PAGE: u32 = 1_000;
/// Writes of one index group that are looked at. A node that was away for long leaves more, and heal
/// takes longer for them than anybody waits for this answer.
const BACKLOG_MAX: usize = 20_000;

/// Says what stands against stopping `node`, in an operator's words; nothing when it may be stopped.
/// `usable` are the drives that answer, and `behind` the votes that don't count now. What can't be found out stands
/// against it too.
pub async fn against_stopping(
    node: NodeId,
    metadata: &dyn MetadataClient,
    control_voters: &[NodeId],
    behind: Behind,
    usable: BTreeSet<DriveId>,
) -> Vec<String> {
    against(Stopped::Node(node), metadata, control_voters, behind, usable).await
}

/// The same for stopping all nodes of a zone at once.
pub async fn against_stopping_zone(
    zone: Zone,
    metadata: &dyn MetadataClient,
    control_voters: &[NodeId],
    behind: Behind,
    usable: BTreeSet<DriveId>,
) -> Vec<String> {
    against(Stopped::Zone(zone), metadata, control_voters, behind, usable).await
}

/// What is to be stopped.
#[derive(Clone, Copy)]
enum Stopped {
    Node(NodeId),
    Zone(Zone),
}

impl Stopped {
    fn includes(self, node: NodeId, map: &ClusterMap) -> bool {
        match self {
            Self::Node(stopped) => node == stopped,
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

async fn against(
    stopped: Stopped,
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
    let name = stopped.name();
    if matches!(stopped, Stopped::Zone(_)) && map.zones().contains_key(&Zone::NONE) {
        return vec![format!("some nodes have no zone, and may be in {name}")];
    }
    let others = map.nodes.keys().filter(|other| !stopped.includes(**other, &map));
    if !others.into_iter().any(|other| is_up(*other, &map)) {
        return vec!["no other node is up".to_owned()];
    }
    let own = map.drives.values().filter(|drive| stopped.includes(drive.node, &map));
    let own: BTreeSet<DriveId> = own.map(|drive| drive.id).collect();
    let left = Strength { map: &map, control_voters, behind, usable };
    let left = left.without(&own);
    let mut reasons = votes_against(stopped, &left);
    let unreadable = left.unreadable_groups();
    if unreadable > 0 {
        reasons.push(format!(
            "without {name} too few drives would answer in {unreadable} placement groups to read \
             from them"
        ));
    }
    if !left.takes_writes() {
        reasons.push(format!("without {name} too few drives would answer for writes"));
    }
    if reasons.is_empty() {
        reasons.extend(backlog_against(&name, metadata, &left).await);
    }
    reasons
}

async fn newest_map(
    metadata: &dyn MetadataClient,
) -> Result<Option<Arc<ClusterMap>>, MetadataError> {
    let view = metadata.control(Freshness::Linearizable).await?;
    Ok(view.map()?)
}

/// Groups of the metadata that would have no majority.
fn votes_against(stopped: Stopped, store: &Strength<'_>) -> Vec<String> {
    let loses = |group: Plane, voters: &[NodeId]| {
        let left = voters.iter().filter(|voter| !stopped.includes(**voter, store.map));
        let left = left.filter(|voter| store.can_decide(group, **voter));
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

/// Writes that were made while another node was away, and lack the shards of that one still.
async fn backlog_against(
    name: &str,
    metadata: &dyn MetadataClient,
    left: &Strength<'_>,
) -> Option<String> {
    for group in left.map.index_groups.keys() {
        match is_readable_throughout(*group, metadata, left).await {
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

async fn is_readable_throughout(
    group: IndexGroupId,
    metadata: &dyn MetadataClient,
    left: &Strength<'_>,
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

/// Whether enough of the shards that were flushed lie on drives that are left.
fn is_readable(write: &Striped, left: &Strength<'_>) -> bool {
    let group = PlacementGroupId(write.placement_group);
    let Some(group) = left.map.placement_groups.get(&group) else {
        return false;
    };
    if write.flushed.count_ones() < write.data {
        // It is lost already, and must not block every restart until somebody deletes it.
        return true;
    }
    let shards = group.positions.iter().enumerate();
    let shards = shards.filter(|(shard, _)| write.flushed & (1 << shard) != 0);
    let sources = shards.filter_map(|(_, position)| left.map.source(position));
    let within_reach = sources.filter(|drive| left.usable.contains(&drive.id));
    within_reach.count() >= group.geometry.k()
}
