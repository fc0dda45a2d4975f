use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::drives::get_drive;
use super::layout::OpenLayouts;
use crate::control::keys as key;
use crate::control::level::{CLOSED_GROUPS_COLOCATED, NODES_REJOIN};
use bytes::Bytes;
use lakeport_proto::control::{
    DriveRow, DriveState, MovePosition, PlacementGroupRow, PlacementGroupState, Position, Reason,
    ReleasePrevious, SetPlacementGroupState,
};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn get_group(change: &Change<'_>, id: u32) -> Result<PlacementGroupRow, Stop> {
    let key = key::number32(key::PLACEMENT_GROUP, id);
    change.get("placement group", &key, Reason::NoSuchPlacementGroup, id)
}

/// The group, if it still has the epoch a change of its positions was based on.
fn get_group_at(change: &Change<'_>, id: u32, epoch: u64) -> Result<PlacementGroupRow, Stop> {
    let group = get_group(change, id)?;
    if group.epoch != epoch {
        let detail = format!("placement group {id} is at epoch {}", group.epoch);
        return Err(refuse(Reason::StaleRevision, detail));
    }
    Ok(group)
}

fn put_moved(change: &mut Change<'_>, mut group: PlacementGroupRow, spread: Spread) -> Applied {
    group.epoch += 1;
    group.revision = change.revise(Area::Map);
    check_positions(change, &group, spread)?;
    change.put(&key::number32(key::PLACEMENT_GROUP, group.placement_group), &group);
    Ok(done(group.revision))
}

/// Begins the move of one position to another drive, or turns one that is under way back.
pub(super) fn move_position(change: &mut Change<'_>, command: &MovePosition) -> Applied {
    let mut group = get_group_at(change, command.placement_group, command.based_on_epoch)?;
    let spread = Spread::of(change, &group)?;
    let to = check::id("drive", &command.to_drive_id)?;
    let drive = get_drive(change, to)?;
    if drive.state() != DriveState::DriveOk {
        return Err(refuse(Reason::WrongState, "shards can only move to a drive in the state ok"));
    }
    let at = usize::try_from(command.position).ok();
    let drive_now = at.and_then(|at| group.positions.get(at));
    let goes_on = match drive_now {
        Some(position) => was_given_up(change, position)?,
        None => false,
    };
    let is_gathered = spread == Spread::Closed && is_new_to_node(change, drive_now, &drive)?;
    let position = at.and_then(|at| group.positions.get_mut(at));
    let position = position.ok_or_else(|| check::invalid("the group has no such position"))?;
    let to = Bytes::copy_from_slice(to.as_bytes());
    if goes_on && position.drive_id != to && position.previous_drive_id != to {
        position.drive_id = to;
        if is_gathered {
            check_gathered(change, &group, &drive)?;
        }
        return put_moved(change, group, spread);
    }
    if !position.previous_drive_id.is_empty() && position.previous_drive_id != to {
        return Err(refuse(Reason::WrongState, "the position is still moving"));
    }
    if position.drive_id == to {
        return Err(refuse(Reason::WrongState, "the position is already on that drive"));
    }
    position.previous_drive_id = std::mem::replace(&mut position.drive_id, to);
    if is_gathered {
        check_gathered(change, &group, &drive)?;
    }
    put_moved(change, group, spread)
}

/// Whether a position that moves to a drive comes from other nodes, and does not go back.
fn is_new_to_node(
    change: &Change<'_>,
    position: Option<&Position>,
    to: &DriveRow,
) -> Result<bool, Stop> {
    let from = position.into_iter();
    for drive in from.flat_map(|p| [&p.drive_id, &p.previous_drive_id]) {
        if !drive.is_empty() && get_drive(change, check::id("drive", drive)?)?.node_id == to.node_id
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Refuses to gather more positions of a closed group on a node than the group can lose.
fn check_gathered(
    change: &Change<'_>,
    group: &PlacementGroupRow,
    to: &DriveRow,
) -> Result<(), Stop> {
    let mut there = 0;
    for position in &group.positions {
        let drive = get_drive(change, check::id("drive", &position.drive_id)?)?;
        there += u32::from(drive.node_id == to.node_id);
    }
    if there <= group.most_per_node.max(group.parity) {
        Ok(())
    } else {
        Err(too_many(to.node_id, group))
    }
}

fn too_many(node: u64, group: &PlacementGroupRow) -> Stop {
    check::invalid(format!(
        "node {node} would hold too many positions of placement group {}, of which a node may have {}",
        group.placement_group, group.most_per_node
    ))
}

/// Whether a position was on its way to a drive that is given up: then it goes elsewhere, and the
/// drive it comes from still has all of it. Of level 2.
fn was_given_up(change: &Change<'_>, position: &Position) -> Result<bool, Stop> {
    if position.previous_drive_id.is_empty() || super::nodes::feature_level(change)? < 2 {
        return Ok(false);
    }
    let drive = get_drive(change, check::id("drive", &position.drive_id)?)?;
    Ok(drive.state() == DriveState::DriveFailed)
}

/// Ends the move of a position: nothing of it is read from the previous drive any more.
pub(super) fn release_previous(change: &mut Change<'_>, command: &ReleasePrevious) -> Applied {
    let mut group = get_group_at(change, command.placement_group, command.based_on_epoch)?;
    let spread = Spread::of(change, &group)?;
    let position = usize::try_from(command.position).ok();
    let position = position.and_then(|at| group.positions.get_mut(at));
    let position = position.ok_or_else(|| check::invalid("the group has no such position"))?;
    if position.previous_drive_id.is_empty() {
        return Err(refuse(Reason::WrongState, "the position is not moving"));
    }
    position.previous_drive_id = Bytes::new();
    put_moved(change, group, spread)
}

pub(super) fn set_placement_group_state(
    change: &mut Change<'_>,
    command: &SetPlacementGroupState,
) -> Applied {
    let mut group = get_group(change, command.placement_group)?;
    check_basis(command.based_on.as_ref(), Some(group.revision), "the placement group")?;
    match command.state() {
        PlacementGroupState::Unspecified => Err(check::invalid("the new state is missing")),
        same if same == group.state() => Ok(done(group.revision)),
        state => {
            let all = change.all::<PlacementGroupRow>("placement group", key::PLACEMENT_GROUP)?;
            OpenLayouts::of(&all).check_not_superseded(change, &group)?;
            group.set_state(state);
            group.revision = change.revise(Area::Map);
            change.put(&key::number32(key::PLACEMENT_GROUP, group.placement_group), &group);
            Ok(done(group.revision))
        }
    }
}

/// What counts as a node when the positions of a group are spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Spread {
    /// At most s positions on each node.
    OverNodes,
    /// The group was laid out on a single node, where s is about drives (ADR 5) and a drive
    /// holds one position anyway; but it must not be half here and half there.
    OnOneNode,
    /// Nobody writes to the group any more, and it may have to leave drives and nodes for which it was laid out. Only
    /// what [`move_position`] gathers on a node is counted.
    Closed,
}

impl Spread {
    /// How the positions of a group are spread as they are now.
    pub(super) fn of(change: &Change<'_>, group: &PlacementGroupRow) -> Result<Self, Stop> {
        if group.state() == PlacementGroupState::PlacementGroupClosed
            && super::nodes::feature_level(change)? >= CLOSED_GROUPS_COLOCATED
        {
            return Ok(Self::Closed);
        }
        let mut nodes = BTreeSet::new();
        for position in &group.positions {
            let drive = get_drive(change, check::id("drive", &position.drive_id)?)?;
            nodes.insert(drive.node_id);
        }
        let is_wider = group.positions.len() > usize::try_from(group.most_per_node).unwrap_or(0);
        Ok(match nodes.len() {
            1 if is_wider => Self::OnOneNode,
            _ => Self::OverNodes,
        })
    }
}

/// Every position on a drive of the group's pool, no drive twice, no node above the group's s.
pub(super) fn check_positions(
    change: &Change<'_>,
    group: &PlacementGroupRow,
    spread: Spread,
) -> Result<(), Stop> {
    let mut drives = BTreeSet::new();
    let mut on_node: BTreeMap<u64, u32> = BTreeMap::new();
    for position in &group.positions {
        let id = check::id("drive", &position.drive_id)?;
        let drive = get_drive(change, id)?;
        if drive.pool_id != group.pool_id {
            return Err(check::invalid("a position is on a drive of another pool"));
        }
        if !drives.insert(id) {
            return Err(check::invalid("two positions are on one drive"));
        }
        *on_node.entry(drive.node_id).or_default() += 1;
        if !position.previous_drive_id.is_empty() {
            let previous = check::id("previous drive", &position.previous_drive_id)?;
            get_drive(change, previous)?;
        }
    }
    if group.most_per_node == 0 {
        return Err(check::invalid("a group must allow at least one position per node"));
    }
    let is_free = match spread {
        Spread::OverNodes => false,
        Spread::OnOneNode => on_node.len() == 1,
        Spread::Closed => true,
    };
    for (node, n) in on_node {
        if !is_free && n > group.most_per_node && n > held_before(change, group, node)? {
            return Err(too_many(node, group));
        }
    }
    Ok(())
}

/// Positions of the stored group on a node. Attached drives may have brought it more than s: that number may stay or
/// fall, so that the group can still be healed.
fn held_before(change: &Change<'_>, group: &PlacementGroupRow, node: u64) -> Result<u32, Stop> {
    if super::nodes::feature_level(change)? < NODES_REJOIN {
        return Ok(0);
    }
    let key = key::number32(key::PLACEMENT_GROUP, group.placement_group);
    let stored: Option<PlacementGroupRow> = change.lookup("placement group", &key)?;
    let mut held = 0;
    for position in stored.iter().flat_map(|stored| &stored.positions) {
        let drive = get_drive(change, check::id("drive", &position.drive_id)?)?;
        held += u32::from(drive.node_id == node);
    }
    Ok(held)
}
