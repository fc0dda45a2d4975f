//! What a new store is: geometry, placement groups, keys, and the first command.

use crate::cluster::{AUTHORITY, Package, PackageDrive, authority_name};
use crate::layout::{Layout, make_dir};
use crate::sealing::SealingKeys;
use crate::secrets::made_root;
use anyhow::{Result, bail};
use bytes::Bytes;
use lakeport_cluster::n_voters;
use lakeport_env::Randomness;
use lakeport_gateway::{access_key_purpose, signing_key_purpose};
use lakeport_metadata::control::{FEATURE_LEVEL, WITNESS_POOL};
use lakeport_placement::{
    DriveLocation, build_groups, choose_geometry, first_voters, group_count, metadata_copies,
    most_per_zone, most_votes_per_zone, node_sizes, promised,
};
use lakeport_proto::control::{
    DriveRow, IndexGroupRow, IndexGroupState, Initialize, NodeRow, PlacementGroupRow,
    PlacementGroupState, PoolRow, Position, RootKey, SealedSecretRow,
};
use lakeport_rpc::Authority;
use lakeport_types::{ClusterId, DriveId, NodeId, Secret, Zone};
use prost::Message;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use uuid::Uuid;

const POOL: u32 = 1;
const JOINING_COPIES: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DriveOffer {
    pub(crate) path: PathBuf,
    pub(crate) capacity_bytes: u64,
}

/// A node of a store about to be.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewNode {
    pub(crate) cluster_address: String,
    pub(crate) api_address: String,
    pub(crate) drives: Vec<DriveOffer>,
    pub(crate) zone: Zone,
    /// Its drives get no shards.
    pub(crate) is_witness: bool,
}

/// A store about to be: what is decided before anything is written.
pub(crate) struct NewStore {
    pub(crate) cluster: ClusterId,
    sealing_key: SealingKeys,
    command: Initialize,
    /// Credentials made here, to be shown once.
    made_root: Option<(String, Secret<String>)>,
    /// Of each node, in order: the first is node 1.
    drives: Vec<Vec<PackageDrive>>,
    /// The zone and the number of data drives of each node.
    sizes: Vec<(Zone, u16)>,
}

pub(crate) fn node_at(index: usize) -> NodeId {
    NodeId(index as u64 + 1)
}

/// The drives at these paths, as they are offered. Makes directories that are not there.
pub(crate) fn offers(layouts: &[Layout]) -> Result<Vec<DriveOffer>> {
    let offers = layouts.iter().map(|layout| {
        Ok(DriveOffer { path: layout.mount.clone(), capacity_bytes: capacity(layout)? })
    });
    offers.collect()
}

/// Decides what a store over these nodes is, with so many index groups.
pub(crate) fn plan(
    nodes: &[NewNode],
    n_index_groups: u32,
    make_root: bool,
    cluster: ClusterId,
    random: &Arc<dyn Randomness>,
) -> Result<NewStore> {
    let n_with_data = nodes.iter().filter(|node| !node.is_witness).count();
    if n_with_data < nodes.len().min(2) {
        bail!(
            "a witness needs at least two nodes with data drives\n  fix: start without --witness"
        );
    }
    let sealing_key = SealingKeys::generate(random.as_ref());
    let sealer = Arc::clone(sealing_key.sealer());
    let mut signing_secret = [0; 32];
    random.fill(&mut signing_secret);
    let made = make_root.then(|| made_root(random.as_ref()));
    let root_key = made.as_ref().map(|(user, password)| RootKey {
        access_key_id: user.clone(),
        secret: Some(sealer.sealed(&access_key_purpose(user), password.expose().as_bytes())),
    });
    let authority = Authority::new(&authority_name(cluster))?;
    let new_drive = |offer: &DriveOffer| PackageDrive {
        path: offer.path.clone(),
        id: DriveId(Uuid::from_bytes(random.uuid_bytes())),
    };
    let drives: Vec<Vec<PackageDrive>> =
        nodes.iter().map(|node| node.drives.iter().map(new_drive).collect()).collect();
    let rows = drive_rows(nodes, &drives);
    let command = Initialize {
        cluster_id: bytes_of(cluster.0),
        feature_level: FEATURE_LEVEL,
        nodes: node_rows(nodes),
        pools: vec![PoolRow { pool_id: POOL, name: "default".to_owned(), ..PoolRow::default() }],
        placement_groups: placement_groups(nodes, &rows)?,
        drives: rows,
        index_groups: index_groups(n_index_groups, nodes),
        sealed_secrets: vec![SealedSecretRow {
            name: AUTHORITY.to_owned(),
            secret: Some(sealer.sealed(AUTHORITY, authority.key().expose())),
            ..SealedSecretRow::default()
        }],
        signing_key: Some(sealer.sealed(&signing_key_purpose(1), &signing_secret)),
        root_key,
        settings: Vec::new(),
    };
    Ok(NewStore {
        cluster,
        sealing_key,
        command,
        made_root: made,
        drives,
        sizes: nodes.iter().map(size).collect(),
    })
}

fn size(node: &NewNode) -> (Zone, u16) {
    if node.is_witness { (node.zone, 0) } else { (node.zone, count(node.drives.len())) }
}

/// The pool for the drives of a node.
pub(crate) fn pool_of(is_witness: bool) -> u32 {
    if is_witness { WITNESS_POOL.0 } else { POOL }
}

fn node_rows(nodes: &[NewNode]) -> Vec<NodeRow> {
    let rows = nodes.iter().enumerate().map(|(index, node)| NodeRow {
        node_id: node_at(index).0,
        cluster_address: node.cluster_address.clone(),
        api_address: node.api_address.clone(),
        feature_level: FEATURE_LEVEL,
        zone: node.zone.to_string(),
        ..NodeRow::default()
    });
    rows.collect()
}

fn drive_rows(nodes: &[NewNode], drives: &[Vec<PackageDrive>]) -> Vec<DriveRow> {
    let mut rows = Vec::new();
    for (index, (node, drives)) in nodes.iter().zip(drives).enumerate() {
        for (offer, drive) in node.drives.iter().zip(drives) {
            let label = offer.path.display().to_string();
            rows.push(DriveRow {
                pool_id: pool_of(node.is_witness),
                ..drive_row(node_at(index), label, drive.id, offer.capacity_bytes)
            });
        }
    }
    rows
}

/// Groups over all drives, each with its votes on other nodes, so that leaders are spread from the
/// beginning: the first voter of a group begins it.
fn index_groups(n_groups: u32, nodes: &[NewNode]) -> Vec<IndexGroupRow> {
    let n_nodes = nodes.len();
    let groups = (0..n_groups).map(|n| {
        let first = n as usize % n_nodes;
        let places = (first..n_nodes).chain(0..first);
        let candidates: Vec<_> = places.map(|at| (node_at(at), nodes[at].zone)).collect();
        let voters = first_voters(&candidates, n_voters(n_nodes));
        IndexGroupRow {
            index_group: n + 1,
            voters: voters.iter().map(|node| node.0).collect(),
            state: IndexGroupState::IndexGroupOpen.into(),
            ..IndexGroupRow::default()
        }
    });
    groups.collect()
}

fn placement_groups(nodes: &[NewNode], drives: &[DriveRow]) -> Result<Vec<PlacementGroupRow>> {
    let mut places = Vec::new();
    for row in drives.iter().filter(|row| row.pool_id == POOL) {
        let index = usize::try_from(row.node_id - 1)?;
        places.push(DriveLocation {
            drive: DriveId(Uuid::from_slice(&row.drive_id)?),
            node: NodeId(row.node_id),
            zone: nodes[index].zone,
            capacity_bytes: row.capacity_bytes,
        });
    }
    let chosen = choose_geometry(&node_sizes(places.iter().copied()), None)?;
    let geometry = chosen.geometry;
    let n_groups = group_count(places.len(), geometry.width());
    let groups = build_groups(&places, geometry, chosen.most_per_node, n_groups)?;
    let groups = (1..).zip(groups).map(|(placement_group, members)| PlacementGroupRow {
        placement_group,
        pool_id: POOL,
        storage_class: "STANDARD".to_owned(),
        layout_generation: 1,
        epoch: 1,
        state: PlacementGroupState::PlacementGroupOpen.into(),
        data: u32::from(geometry.data),
        parity: u32::from(geometry.parity),
        most_per_node: u32::from(chosen.most_per_node),
        positions: members
            .into_iter()
            .map(|drive| Position { drive_id: bytes_of(drive.0), previous_drive_id: Bytes::new() })
            .collect(),
        ..PlacementGroupRow::default()
    });
    Ok(groups.collect())
}

/// The metadata copies that a node starts with. One that joins learns the layout later, and then adds what is missing.
pub(crate) fn first_copies(command: &Initialize) -> usize {
    let drives_of = |node: &NodeRow| {
        let drives = command.drives.iter();
        drives.filter(|drive| drive.node_id == node.node_id).count()
    };
    let Some(group) = command.placement_groups.first() else {
        return JOINING_COPIES;
    };
    let nodes: Vec<usize> = command.nodes.iter().map(drives_of).collect();
    let shards = match nodes.len() {
        1 => group.positions.len(),
        _ => group.most_per_node as usize,
    };
    let parity = u8::try_from(group.parity).unwrap_or(u8::MAX);
    metadata_copies(parity, shards, &nodes, n_voters(nodes.len()))
}

pub(crate) fn drive_row(
    node: NodeId,
    label: String,
    drive: DriveId,
    capacity_bytes: u64,
) -> DriveRow {
    DriveRow {
        drive_id: bytes_of(drive.0),
        node_id: node.0,
        pool_id: POOL,
        label,
        capacity_bytes,
        state: lakeport_proto::control::DriveState::DriveOk.into(),
        ..DriveRow::default()
    }
}

/// Bytes of the file system that a drive is on. Makes the directory when it is not there.
pub(crate) fn capacity(layout: &Layout) -> Result<u64> {
    make_dir(&layout.mount)?;
    let stat = rustix::fs::statvfs(&layout.mount)?;
    Ok(stat.f_blocks.saturating_mul(stat.f_frsize))
}

fn bytes_of(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

impl NewStore {
    /// What the node at an index in the list needs.
    pub(crate) fn package(&self, index: usize) -> Package {
        Package {
            cluster: self.cluster,
            node: node_at(index),
            sealing_key: self.sealing_key.encode(),
            command: hex::encode(self.command.encode_to_vec()),
            drives: self.drives[index].clone(),
            joins: false,
        }
    }

    /// Shows credentials that were made here: the one place where they are shown, never in the log.
    /// Before the bootstrap counts, so that credentials that count were always shown.
    pub(crate) fn show_root(&self) {
        if let Some((user, password)) = &self.made_root {
            println!("Root credentials, shown once: {user} / {}", password.expose());
        }
    }

    /// One line for people: what can be lost.
    pub(crate) fn promise(&self, meta_dirs: &[PathBuf]) -> String {
        let nodes: Vec<u16> = self.sizes.iter().map(|(_, drives)| *drives).collect();
        // It was chosen for just these drives.
        let Ok(chosen) = choose_geometry(&self.sizes, None) else {
            return String::new();
        };
        let fixed = Some(meta_dirs.len()).filter(|n| *n > 0);
        let promised = promised(chosen, &nodes, n_voters(nodes.len()), fixed);
        let tolerance = if promised.drives == 0 && promised.nodes == 0 {
            if fixed == Some(1) {
                "no redundancy for the metadata: --meta-dir names one copy".to_owned()
            } else {
                "no redundancy; a drive failure loses data".to_owned()
            }
        } else {
            format!("tolerates the loss of {promised}, if no drives share a disk")
        };
        let zones = self.sizes.iter().map(|(zone, _)| *zone);
        let n_voters = n_voters(nodes.len());
        let keeps_majority = 2 * most_votes_per_zone(zones.clone(), n_voters) < n_voters;
        let of_zones = match most_per_zone(&self.sizes, chosen) {
            _ if zones.clone().all(|zone| zone.is_none()) => "",
            Some(most) if keeps_majority && most < chosen.geometry.parity => ", or of any 1 zone",
            Some(_) if keeps_majority => ", or of any 1 zone for reads only",
            _ => "; does not survive the loss of a zone: see `lakeport admin info`",
        };
        format!("erasure coding {}: {tolerance}{of_zones}", chosen.geometry)
    }
}

fn count(n: usize) -> u16 {
    u16::try_from(n).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;
    use lakeport_proto::control::IndexGroupRow;

    fn nodes(n: usize, n_drives: usize) -> Vec<NewNode> {
        let drives = (1..=n_drives)
            .map(|d| DriveOffer { path: format!("/mnt/d{d}").into(), capacity_bytes: 1 << 40 });
        let drives: Vec<DriveOffer> = drives.collect();
        let node = |n: usize| NewNode {
            cluster_address: format!("node{n}:9010"),
            api_address: format!("http://node{n}:9000"),
            drives: drives.clone(),
            ..NewNode::default()
        };
        (1..=n).map(node).collect()
    }

    fn store(n: usize, n_drives: usize) -> NewStore {
        let random: Arc<dyn Randomness> = Arc::new(SeededRandom::new(1));
        let cluster = ClusterId(Uuid::from_u128(1));
        plan(&nodes(n, n_drives), 20, false, cluster, &random).unwrap()
    }

    #[test]
    fn votes_are_spread_and_every_node_gets_its_own_drives() {
        let new = store(4, 2);
        let voters = |row: &IndexGroupRow| row.voters.clone();
        let groups: Vec<Vec<u64>> = new.command.index_groups.iter().map(voters).collect();
        assert_eq!(groups[..4], [[1, 2, 3], [2, 3, 4], [3, 4, 1], [4, 1, 2]]);
        assert_eq!(groups.len(), 20);
        let package = new.package(2);
        assert_eq!((package.node, package.drives.len()), (NodeId(3), 2));
        let row = |d: &&DriveRow| d.drive_id == package.drives[0].id.0.as_bytes()[..];
        let row = new.command.drives.iter().find(row).unwrap();
        assert_eq!((row.node_id, row.label.as_str()), (3, "/mnt/d1"));
    }

    #[test]
    fn the_fault_tolerance_is_reported() {
        assert_eq!(
            store(4, 2).promise(&[]),
            "erasure coding 2+2: tolerates the loss of any 2 drives or any 1 node, if no drives share a disk"
        );
        assert_eq!(
            store(1, 4).promise(&[]),
            "erasure coding 2+2: tolerates the loss of any 2 drives, if no drives share a disk"
        );
        assert_eq!(
            store(1, 1).promise(&[]),
            "erasure coding 1+0: no redundancy; a drive failure loses data"
        );
    }
}
