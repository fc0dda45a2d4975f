//! Which node has a drive, and which drives hold a node's metadata.

use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::drives::get_drive;
use super::membership::put_new_node;
use super::nodes::get_node;
use crate::control::keys as key;
use crate::control::limits::DRIVES_PER_NODE_MAX;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{
    AttachDrive, DriveRow, DriveState, NodeAdded, NodeRow, NodeState, Reason, RejoinNode,
    SetMetadataCopies,
};

/// Records where a node's metadata copies are. The node's own revision stays: no decision about it rests on this.
pub(super) fn set_metadata_copies(change: &mut Change<'_>, command: SetMetadataCopies) -> Applied {
    let mut row = get_node(change, command.node_id)?;
    if row.incarnation != command.incarnation {
        return Err(refuse(Reason::StaleRevision, "the node has restarted"));
    }
    let copies = command.copies.unwrap_or_default();
    if copies.drive_ids.len() > DRIVES_PER_NODE_MAX {
        return Err(check::invalid("too many metadata copies"));
    }
    for drive in &copies.drive_ids {
        check::id("drive", drive)?;
    }
    if row.metadata_copies.as_ref() == Some(&copies) {
        return Ok(done(change.counters.map_revision));
    }
    row.metadata_copies = Some(copies);
    change.put(&key::number64(key::NODE, row.node_id), &row);
    Ok(done(change.revise(Area::Map)))
}

/// Declares a node that has lost its metadata lost, and gives its drives to a new node. The new id is what keeps Raft
/// safe: see ADR 10.
pub(super) fn rejoin_node(change: &mut Change<'_>, command: RejoinNode) -> Applied {
    let mut former = get_node(change, command.former_node_id)?;
    check_basis(command.based_on.as_ref(), Some(former.revision), "the node")?;
    let mut new = command.node.ok_or_else(|| check::invalid("the node is missing"))?;
    check::present("the cluster address", &new.cluster_address)?;
    check::present("the API address", &new.api_address)?;
    check_successor(&former, &new)?;
    let mut drives = change.all::<DriveRow>("drive", key::DRIVE)?;
    drives.retain(|drive| drive.node_id == former.node_id && !is_gone(drive));
    let is_known = |found: &DriveRow| drives.iter().any(|d| d.drive_id == found.drive_id);
    if command.drives.is_empty() || !command.drives.iter().all(is_known) {
        let detail = format!("these are not drives of node {}", former.node_id);
        return Err(refuse(Reason::WrongState, detail));
    }

    let was_lost = std::mem::replace(&mut former.lost, true);
    let drains_since = if was_lost { 0 } else { former.leaving_since_ms };
    if former.leaving_since_ms == 0 {
        former.leaving_since_ms = change.now_ms();
    }
    former.revision = change.revise(Area::Map);
    change.put(&key::number64(key::NODE, former.node_id), &former);
    new.zone.clone_from(&former.zone);
    new = put_new_node(change, new)?;
    new.leaving_since_ms = drains_since;
    change.put(&key::number64(key::NODE, new.node_id), &new);

    for mut drive in drives {
        let found = command.drives.iter().find(|d| d.drive_id == drive.drive_id);
        if let Some(found) = found {
            check::label("the label", &found.label)?;
            drive.label.clone_from(&found.label);
        }
        let state = match (drive.state(), found) {
            (DriveState::DriveOk, None) => DriveState::DriveDown,
            // Given up only because its node was.
            (DriveState::DriveFailed, Some(_)) if was_lost => DriveState::DriveDown,
            (state, _) => state,
        };
        hand_over(change, drive, new.node_id, state)?;
    }
    let node_id = new.node_id;
    let revision = new.revision;
    Ok(OutcomeKind::NodeAdded(NodeAdded { node_id, revision }))
}

/// A machine takes a node's place unasked only at that node's address: elsewhere its drives may just be misplaced.
fn check_successor(former: &NodeRow, new: &NodeRow) -> Result<(), Stop> {
    let id = former.node_id;
    if former.state() != NodeState::NodeDown {
        let detail = format!("node {id} is not marked down");
        return Err(refuse(Reason::WrongState, detail));
    }
    let is_same_address =
        former.cluster_address == new.cluster_address || former.api_address == new.api_address;
    if !is_same_address && !former.lost {
        let detail = format!(
            "these drives belong to node {id} at {}; if this machine replaces it, run `lakeport admin node lost ALIAS {id}`",
            former.api_address
        );
        return Err(refuse(Reason::WrongState, detail));
    }
    Ok(())
}

/// Gives a drive that is down, with its shards, to a node. That node then reports its state.
pub(super) fn attach_drive(change: &mut Change<'_>, command: AttachDrive) -> Applied {
    let id = check::id("drive", &command.drive_id)?;
    let mut drive = get_drive(change, id)?;
    check_basis(command.based_on.as_ref(), Some(drive.revision), "the drive")?;
    check::label("the label", &command.label)?;
    if is_gone(&drive) {
        let detail = format!("drive {id} was replaced or removed");
        return Err(refuse(Reason::WrongState, detail));
    }
    let to = get_node(change, command.node_id)?;
    if to.state() == NodeState::NodeRemoved || to.leaving_since_ms != 0 {
        let detail = format!("node {} is leaving the cluster", to.node_id);
        return Err(refuse(Reason::WrongState, detail));
    }
    let from = get_node(change, drive.node_id)?;
    if from.state() == NodeState::NodeUp && drive.state() == DriveState::DriveOk {
        let detail = format!("drive {id} is in use on node {}", from.node_id);
        return Err(refuse(Reason::InUse, detail));
    }
    drive.label = command.label;
    hand_over(change, drive, to.node_id, DriveState::DriveDown).map(done)
}

/// Refuses to remove the drive with the only metadata copy of a running node.
pub(super) fn check_not_last_copy(change: &Change<'_>, drive: &DriveRow) -> Result<(), Stop> {
    let node = get_node(change, drive.node_id)?;
    let copies = node.metadata_copies.as_ref();
    let is_last = copies.is_some_and(|c| c.n_elsewhere == 0 && c.drive_ids == [&drive.drive_id]);
    let drives = change.all::<DriveRow>("drive", key::DRIVE)?;
    let has_other = drives.iter().any(|other| {
        other.node_id == drive.node_id && other.drive_id != drive.drive_id && !is_gone(other)
    });
    if is_last && has_other && node.state() == NodeState::NodeUp {
        let detail = "the drive holds its node's only metadata copy; drain it, and retry when the copy has moved";
        return Err(refuse(Reason::InUse, detail));
    }
    Ok(())
}

fn is_gone(drive: &DriveRow) -> bool {
    matches!(drive.state(), DriveState::DriveReplaced | DriveState::DriveRemoved)
}

fn hand_over(
    change: &mut Change<'_>,
    mut drive: DriveRow,
    node_id: u64,
    state: DriveState,
) -> Result<u64, Stop> {
    if drive.state() != state {
        drive.set_state(state);
        drive.state_since_ms = change.now_ms();
        drive.reason = format!("moved from node {}", drive.node_id);
    }
    drive.node_id = node_id;
    drive.revision = change.revise(Area::Map);
    let id = check::id("drive", &drive.drive_id)?;
    change.put(&key::uuid(key::DRIVE, id), &drive);
    Ok(drive.revision)
}
