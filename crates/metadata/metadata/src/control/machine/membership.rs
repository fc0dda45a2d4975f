//! Nodes join, and are told to leave.

use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::nodes::{check_unused, feature_level, get_node};
use crate::control::keys as key;
use crate::control::limits::{DRIVES_PER_NODE_MAX, NODES_MAX};
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{
    AddNode, DriveRow, DriveState, NodeAdded, NodeRow, NodeState, Reason, SetNodeLeaving,
};

/// Takes a node with empty drives into the cluster. It is down until it answers.
pub(super) fn add_node(change: &mut Change<'_>, command: AddNode) -> Applied {
    let row = command.node.ok_or_else(|| check::invalid("the node is missing"))?;
    check::present("the cluster address", &row.cluster_address)?;
    check::present("the API address", &row.api_address)?;
    if command.drives.is_empty() || command.drives.len() > DRIVES_PER_NODE_MAX {
        let detail = format!("a node must have 1 to {DRIVES_PER_NODE_MAX} drives");
        return Err(check::invalid(detail));
    }
    if let Some(added) = added_before(change, &row, &command.drives)? {
        return Ok(OutcomeKind::NodeAdded(added));
    }
    super::zones::check_labelled(change, &row)?;
    let row = put_new_node(change, row)?;
    for mut drive in command.drives {
        super::zones::ensure_pool(change, &drive)?;
        drive.node_id = row.node_id;
        super::drives::put_new_drive(change, drive, DriveState::DriveOk)?;
    }
    let node_id = row.node_id;
    let revision = row.revision;
    Ok(OutcomeKind::NodeAdded(NodeAdded { node_id, revision }))
}

pub(super) fn put_new_node(change: &mut Change<'_>, mut row: NodeRow) -> Result<NodeRow, Stop> {
    let level = feature_level(change)?;
    if row.feature_level < level {
        let detail = format!(
            "it runs an older version, of feature level {}, and the cluster is at {level}: upgrade it to the \
             version that the other nodes run",
            row.feature_level
        );
        return Err(refuse(Reason::WrongState, detail));
    }
    let nodes = change.all::<NodeRow>("node", key::NODE)?;
    if nodes.len() >= NODES_MAX {
        let detail = format!("the limit of {NODES_MAX} nodes is reached, counting removed ones");
        return Err(refuse(Reason::LimitReached, detail));
    }
    clear_address(change, &nodes, &row)?;
    // Ids of removed nodes keep their rows, so that none is given out twice.
    let last = nodes.iter().map(|node| node.node_id).max();
    row.node_id = last.unwrap_or(0) + 1;
    row.zone = super::zones::valid_label(change, row.zone)?;
    row.set_state(NodeState::NodeDown);
    row.joined_ms = change.now_ms();
    (row.started_ms, row.incarnation) = (0, 0);
    (row.leaving_since_ms, row.lost) = (0, false);
    row.revision = change.revise(Area::Map);
    change.put(&key::number64(key::NODE, row.node_id), &row);
    Ok(row)
}

/// The outcome of the first attempt, when this is another one: a drive's id is never used twice.
fn added_before(
    change: &Change<'_>,
    node: &NodeRow,
    drives: &[DriveRow],
) -> Result<Option<NodeAdded>, Stop> {
    let mut there: Option<u64> = None;
    for drive in drives {
        let id = check::id("drive", &drive.drive_id)?;
        let known: Option<DriveRow> = change.lookup("drive", &key::uuid(key::DRIVE, id))?;
        let Some(known) = known else { continue };
        there = Some(known.node_id);
    }
    let Some(node_id) = there else {
        return Ok(None);
    };
    let row = get_node(change, node_id)?;
    if row.cluster_address != node.cluster_address || row.state() == NodeState::NodeRemoved {
        let detail = "a drive of this node is already registered to another node";
        return Err(refuse(Reason::AlreadyExists, detail));
    }
    let revision = row.revision;
    Ok(Some(NodeAdded { node_id, revision }))
}

/// An address belongs to one node. A node that joined but never started holds no data, so it is
/// removed.
fn clear_address(change: &mut Change<'_>, nodes: &[NodeRow], new: &NodeRow) -> Result<(), Stop> {
    let is_there = |node: &&NodeRow| {
        node.state() != NodeState::NodeRemoved
            && !node.lost
            && node.cluster_address == new.cluster_address
    };
    for node in nodes.iter().filter(is_there) {
        if node.incarnation != 0 {
            let detail =
                format!("node {} already has the address {}", node.node_id, node.cluster_address);
            return Err(refuse(Reason::AlreadyExists, detail));
        }
        check_unused(change, node.node_id)?;
        remove(change, node.clone())?;
    }
    Ok(())
}

/// Records that a node and its drives are gone for good.
pub(super) fn remove(change: &mut Change<'_>, mut row: NodeRow) -> Result<u64, Stop> {
    let revision = change.revise(Area::Map);
    set_drives(change, row.node_id, |drive| {
        (drive.state() != DriveState::DriveReplaced).then_some(DriveState::DriveRemoved)
    })?;
    row.set_state(NodeState::NodeRemoved);
    row.revision = revision;
    change.put(&key::number64(key::NODE, row.node_id), &row);
    Ok(revision)
}

/// Tells a node to leave, or that it may stay.
pub(super) fn set_node_leaving(change: &mut Change<'_>, command: &SetNodeLeaving) -> Applied {
    let mut row = get_node(change, command.node_id)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the node")?;
    let lost = command.leaving && command.lost;
    if row.state() == NodeState::NodeRemoved {
        return Err(refuse(Reason::WrongState, "the node was already removed"));
    }
    if lost && row.state() != NodeState::NodeDown {
        return Err(refuse(
            Reason::WrongState,
            "the node is responding, so it can't be declared lost: drain it instead",
        ));
    }
    if (row.leaving_since_ms != 0, row.lost) == (command.leaving, lost) {
        return Ok(done(row.revision));
    }
    row.revision = change.revise(Area::Map);
    match (command.leaving, row.leaving_since_ms) {
        (true, 0) => row.leaving_since_ms = change.now_ms(),
        (true, _) => {}
        (false, _) => row.leaving_since_ms = 0,
    }
    row.lost = lost;
    change.put(&key::number64(key::NODE, row.node_id), &row);
    use DriveState::{DriveDown, DriveDraining, DriveFailed, DriveOk};
    set_drives(change, row.node_id, |drive| {
        match (command.leaving, lost, drive.state()) {
            (true, true, DriveOk | DriveDown | DriveDraining) => Some(DriveFailed),
            (true, false, DriveOk) => Some(DriveDraining),
            (false, _, DriveDraining) => Some(DriveOk),
            // Its node says how it is, once it answers.
            (false, _, DriveFailed) if row.state() == NodeState::NodeDown => Some(DriveDown),
            _ => None,
        }
    })?;
    Ok(done(row.revision))
}

fn set_drives(
    change: &mut Change<'_>,
    node_id: u64,
    state: impl Fn(&DriveRow) -> Option<DriveState>,
) -> Result<(), Stop> {
    let drives = change.all::<DriveRow>("drive", key::DRIVE)?;
    for mut drive in drives.into_iter().filter(|d| d.node_id == node_id) {
        let Some(state) = state(&drive).filter(|state| *state != drive.state()) else {
            continue;
        };
        drive.set_state(state);
        drive.state_since_ms = change.now_ms();
        drive.revision = change.revise(Area::Map);
        let id = check::id("drive", &drive.drive_id)?;
        change.put(&key::uuid(key::DRIVE, id), &drive);
    }
    Ok(())
}
