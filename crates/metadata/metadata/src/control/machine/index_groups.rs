//! The index groups themselves: more of them, and which take new buckets.

use super::change::{Applied, Area, Change, check_basis, done, refuse};
use super::check;
use super::initialize::put_index_group;
use super::votes::check_voters;
use crate::control::keys as key;
use crate::control::limits::INDEX_GROUPS_MAX;
use lakeport_proto::control::{
    AddIndexGroups, IndexGroupRow, IndexGroupState, Reason, SetIndexGroupState,
};

/// Adds groups that are still to be begun, by the voters named here and nobody else.
pub(super) fn add(change: &mut Change<'_>, command: AddIndexGroups) -> Applied {
    if command.groups.is_empty() {
        return Err(check::invalid("no groups to add"));
    }
    let known = change.all::<IndexGroupRow>("index group", key::INDEX_GROUP)?;
    let is_known = |id: u32| known.iter().any(|row| row.index_group == id);
    if command.groups.iter().all(|row| is_known(row.index_group)) {
        return Ok(done(change.counters.map_revision));
    }
    if known.len() + command.groups.len() > INDEX_GROUPS_MAX {
        let detail = format!("a cluster is limited to {INDEX_GROUPS_MAX} index groups");
        return Err(refuse(Reason::LimitReached, detail));
    }
    for group in &command.groups {
        check_voters(change, &group.voters)?;
    }
    let revision = change.revise(Area::Map);
    for group in command.groups {
        put_index_group(change, group, IndexGroupState::IndexGroupForming, revision)?;
    }
    Ok(done(revision))
}

/// Opens an index group for new buckets, or closes it. One that is forming may also be abandoned: it never held anything.
pub(super) fn set_state(change: &mut Change<'_>, command: &SetIndexGroupState) -> Applied {
    use IndexGroupState::{IndexGroupAbandoned, IndexGroupForming, Unspecified};
    let id = command.index_group;
    let missing = Reason::NoSuchIndexGroup;
    let key = key::number32(key::INDEX_GROUP, id);
    let mut group: IndexGroupRow = change.get("index group", &key, missing, id)?;
    let basis = command.based_on.as_ref();
    check_basis(basis, Some(group.revision), "the index group")?;
    match (group.state(), command.state()) {
        (_, Unspecified) => return Err(check::invalid("the new state is missing")),
        (now, new) if now == new => return Ok(done(group.revision)),
        (IndexGroupAbandoned, _) | (_, IndexGroupForming) => {
            return Err(refuse(
                Reason::WrongState,
                "an index group can't return to the forming state, or leave the abandoned state",
            ));
        }
        (IndexGroupForming, IndexGroupAbandoned) => group.voters.clear(),
        (_, IndexGroupAbandoned) => {
            let detail = "the index group may hold objects";
            return Err(refuse(Reason::WrongState, detail));
        }
        _ => {}
    }
    group.set_state(command.state());
    group.revision = change.revise(Area::Map);
    change.put(&key, &group);
    Ok(done(group.revision))
}
