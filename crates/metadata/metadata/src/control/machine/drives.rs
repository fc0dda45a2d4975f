use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::placement::{Spread, check_positions};
use crate::control::keys as key;
use crate::control::limits::DRIVES_MAX;
use bytes::Bytes;
use lakeport_proto::control::{
    AddDrive, DriveRow, DriveState, NodeRow, NodeState, PlacementGroupRow, Reason, ReplaceDrive,
    SetDriveState,
};
use uuid::Uuid;

pub(super) fn get_drive(change: &Change<'_>, id: Uuid) -> Result<DriveRow, Stop> {
    change.get("drive", &key::uuid(key::DRIVE, id), Reason::NoSuchDrive, id)
}

/// Adds a drive that holds nothing yet.
pub(super) fn add_drive(change: &mut Change<'_>, command: AddDrive) -> Applied {
    let drive = command.drive.ok_or_else(|| check::invalid("the drive is missing"))?;
    let revision = put_new_drive(change, drive, DriveState::DriveOk)?;
    Ok(done(revision))
}

/// Records the state of a drive. One that was replaced keeps that state.
pub(super) fn set_drive_state(change: &mut Change<'_>, command: SetDriveState) -> Applied {
    let id = check::id("drive", &command.drive_id)?;
    let mut row = get_drive(change, id)?;
    check_basis(command.based_on.as_ref(), Some(row.revision), "the drive")?;
    check::label("the reason", &command.reason)?;
    let to = command.state();
    if matches!(to, DriveState::Unspecified | DriveState::DriveReplaced) {
        return Err(check::invalid(
            "the drive state must be ok, down, failed, draining or removed",
        ));
    }
    if row.state() == DriveState::DriveRemoved && to != DriveState::DriveRemoved {
        return Err(refuse(Reason::WrongState, "the drive was removed"));
    }
    if to == DriveState::DriveRemoved {
        check_empty(change, &row.drive_id)?;
        super::custody::check_not_last_copy(change, &row)?;
    }
    if row.state() == DriveState::DriveReplaced {
        return Err(refuse(Reason::WrongState, "the drive was replaced"));
    }
    if row.state() == to && row.reason == command.reason {
        return Ok(done(row.revision));
    }
    if row.state() != to {
        row.state_since_ms = change.now_ms();
    }
    row.set_state(to);
    row.reason = command.reason;
    row.revision = change.revise(Area::Map);
    change.put(&key::uuid(key::DRIVE, id), &row);
    Ok(done(row.revision))
}

/// A drive that a position names, or named last, may hold shards.
fn check_empty(change: &Change<'_>, drive_id: &Bytes) -> Result<(), Stop> {
    for group in change.all::<PlacementGroupRow>("placement group", key::PLACEMENT_GROUP)? {
        let mut positions = group.positions.iter();
        if positions.any(|p| p.drive_id == *drive_id || p.previous_drive_id == *drive_id) {
            let detail =
                format!("placement group {} has a position on the drive", group.placement_group);
            return Err(refuse(Reason::InUse, detail));
        }
    }
    Ok(())
}

/// Gives every position of a drive to a new one. The old one stays as the previous drive of each
/// until it is released; where a move to the old one was under way, the drive it came from stays
/// instead, because that one has the whole position.
pub(super) fn replace_drive(change: &mut Change<'_>, command: ReplaceDrive) -> Applied {
    let old_id = check::id("old drive", &command.old_drive_id)?;
    let mut old = get_drive(change, old_id)?;
    check_basis(command.based_on.as_ref(), Some(old.revision), "the drive")?;
    if matches!(old.state(), DriveState::DriveReplaced | DriveState::DriveRemoved) {
        return Err(refuse(Reason::WrongState, "the drive was already replaced"));
    }
    let mut new = command.new_drive.ok_or_else(|| check::invalid("the new drive is missing"))?;
    new.pool_id = old.pool_id;
    let new_id = check::id("new drive", &new.drive_id)?;
    let revision = put_new_drive(change, new, DriveState::DriveOk)?;

    for mut group in change.all::<PlacementGroupRow>("placement group", key::PLACEMENT_GROUP)? {
        let spread = Spread::of(change, &group)?;
        let mut moved = false;
        for position in &mut group.positions {
            if position.drive_id == old_id.as_bytes().as_slice() {
                if position.previous_drive_id.is_empty() {
                    position.previous_drive_id = position.drive_id.clone();
                }
                position.drive_id = Bytes::copy_from_slice(new_id.as_bytes());
                moved = true;
            }
        }
        if moved {
            group.epoch += 1;
            group.revision = revision;
            check_positions(change, &group, spread)?;
            change.put(&key::number32(key::PLACEMENT_GROUP, group.placement_group), &group);
        }
    }

    old.set_state(DriveState::DriveReplaced);
    old.state_since_ms = change.now_ms();
    old.replaced_by = Bytes::copy_from_slice(new_id.as_bytes());
    old.revision = revision;
    change.put(&key::uuid(key::DRIVE, old_id), &old);
    Ok(done(revision))
}

pub(super) fn put_new_drive(
    change: &mut Change<'_>,
    mut row: DriveRow,
    state: DriveState,
) -> Result<u64, Stop> {
    let id = check::id("drive", &row.drive_id)?;
    let key = key::uuid(key::DRIVE, id);
    if change.exists(&key)? {
        return Err(refuse(Reason::AlreadyExists, format!("drive {id} is already registered")));
    }
    for (what, text) in [("the label", &row.label), ("the serial number", &row.serial)] {
        check::label(what, text)?;
    }
    let node_key = key::number64(key::NODE, row.node_id);
    let node: NodeRow = change.get("node", &node_key, Reason::NoSuchNode, row.node_id)?;
    if node.state() == NodeState::NodeRemoved {
        return Err(refuse(Reason::WrongState, "the drive's node was removed"));
    }
    if !change.exists(&key::number32(key::POOL, row.pool_id))? {
        return Err(check::invalid("the drive's pool does not exist"));
    }
    change.grow(|c| &mut c.n_drives, DRIVES_MAX as u64, "drives")?;
    row.set_state(state);
    row.state_since_ms = change.now_ms();
    row.reason = String::new();
    row.replaced_by = Bytes::new();
    row.revision = change.revise(Area::Map);
    change.put(&key, &row);
    Ok(row.revision)
}
