//! Who votes in an index group.

use super::change::{Applied, Area, Change, Stop, check_basis, done, refuse};
use super::check;
use super::nodes::get_node;
use crate::control::keys as key;
use lakeport_proto::control::{
    IndexGroupRow, IndexGroupState, NodeState, Reason, ReleaseFormerVoters, SetIndexGroupVoters,
};

/// Votes of a group: five bear the loss of two nodes, and each more costs every command one more copy.
const VOTERS_MAX: usize = 7;

fn get_index_group(change: &Change<'_>, id: u32) -> Result<(Vec<u8>, IndexGroupRow), Stop> {
    let key = key::number32(key::INDEX_GROUP, id);
    let row = change.get("index group", &key, Reason::NoSuchIndexGroup, id)?;
    Ok((key, row))
}

/// Says who is to vote. Only one change at a time: the group's leader has to make it first.
pub(super) fn set_voters(change: &mut Change<'_>, command: SetIndexGroupVoters) -> Applied {
    let (key, mut row) = get_index_group(change, command.index_group)?;
    let basis = command.based_on.as_ref();
    check_basis(basis, Some(row.revision), "the index group")?;
    if row.voters == command.voters {
        return Ok(done(row.revision));
    }
    // Each of the first voters begins it with the same membership, at a time of its own.
    if row.state() == IndexGroupState::IndexGroupForming {
        return Err(refuse(Reason::WrongState, "the index group is forming"));
    }
    if !row.former_voters.is_empty() {
        let detail = "the voters of the index group are already being changed";
        return Err(refuse(Reason::WrongState, detail));
    }
    check_voters(change, &command.voters)?;
    let voters = command.voters;
    let former = row.voters.iter().filter(|node| !voters.contains(node));
    row.former_voters = former.copied().collect();
    row.voters = voters;
    row.revision = change.revise(Area::Map);
    change.put(&key, &row);
    Ok(done(row.revision))
}

pub(super) fn check_voters(change: &Change<'_>, voters: &[u64]) -> Result<(), Stop> {
    let mut distinct = voters.to_vec();
    distinct.sort_unstable();
    distinct.dedup();
    if voters.is_empty() || voters.len() > VOTERS_MAX || distinct.len() != voters.len() {
        let detail = format!("an index group must have 1 to {VOTERS_MAX} distinct voters");
        return Err(check::invalid(detail));
    }
    for voter in voters {
        if get_node(change, *voter)?.state() == NodeState::NodeRemoved {
            return Err(refuse(Reason::WrongState, "a removed node can't vote"));
        }
    }
    Ok(())
}

/// Forgets the former voters: the group has done without them since.
pub(super) fn release_former(change: &mut Change<'_>, command: &ReleaseFormerVoters) -> Applied {
    let (key, mut row) = get_index_group(change, command.index_group)?;
    let basis = command.based_on.as_ref();
    check_basis(basis, Some(row.revision), "the index group")?;
    if row.former_voters.is_empty() {
        return Ok(done(row.revision));
    }
    row.former_voters.clear();
    row.revision = change.revise(Area::Map);
    change.put(&key, &row);
    Ok(done(row.revision))
}
