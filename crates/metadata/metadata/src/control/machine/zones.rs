//! Zone labels and witnesses.

use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::check;
use super::nodes::{feature_level, get_node};
use crate::control::keys as key;
use crate::control::level::PROTECTION;
use crate::control::zones::WITNESS_POOL;
use lakeport_proto::control::{DriveRow, NodeRow, NodeState, PoolRow, Reason, SetNodeZone};
use lakeport_types::Zone;

/// Sets or removes a node's label. The node's own revision stays: no decision about it rests on this.
pub(super) fn set_node_zone(change: &mut Change<'_>, command: SetNodeZone) -> Applied {
    let mut row = get_node(change, command.node_id)?;
    if row.state() == NodeState::NodeRemoved {
        return Err(refuse(Reason::WrongState, "the node was removed"));
    }
    row.zone = valid_label(change, command.zone)?;
    change.put(&key::number64(key::NODE, row.node_id), &row);
    Ok(done(change.revise(Area::Map)))
}

/// The label to store. Below its feature level it is dropped, as nodes of older versions drop it.
pub(super) fn valid_label(change: &Change<'_>, zone: String) -> Result<String, Stop> {
    if feature_level(change)? < PROTECTION {
        return Ok(String::new());
    }
    match zone.parse::<Zone>() {
        Ok(_) => Ok(zone),
        Err(error) => Err(check::invalid(error.to_string())),
    }
}

/// Refuses a node without a label where all others have one: it would get shards as if it were in a zone of its own.
pub(super) fn check_labelled(change: &Change<'_>, new: &NodeRow) -> Result<(), Stop> {
    let mut members = change.all::<NodeRow>("node", key::NODE)?;
    members.retain(|node| node.state() != NodeState::NodeRemoved && !node.lost);
    let is_zoned = !members.is_empty() && members.iter().all(|node| !node.zone.is_empty());
    if is_zoned && new.zone.is_empty() {
        let detail = "every node of this store has a zone; start this one with --zone";
        return Err(check::invalid(detail));
    }
    Ok(())
}

/// Creates the pool of witnesses when a new drive is the first to need it.
pub(super) fn ensure_pool(change: &mut Change<'_>, drive: &DriveRow) -> Result<(), Stop> {
    let key = key::number32(key::POOL, WITNESS_POOL.0);
    if drive.pool_id != WITNESS_POOL.0
        || change.exists(&key)?
        || feature_level(change)? < PROTECTION
    {
        return Ok(());
    }
    let pool = PoolRow {
        pool_id: WITNESS_POOL.0,
        name: "witness".to_owned(),
        revision: change.revise(Area::Map),
    };
    change.put(&key, &pool);
    Ok(())
}
