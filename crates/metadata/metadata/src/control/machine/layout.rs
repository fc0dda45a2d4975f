//! New placement groups over a pool that has grown.

use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::check;
use super::initialize::put_placement_group;
use super::placement::Spread;
use crate::control::keys as key;
use crate::control::limits::PLACEMENT_GROUPS_MAX;
use lakeport_proto::control::{
    AddPlacementGroups, OpenLayout, PlacementGroupRow, PlacementGroupState, Reason,
};
use std::collections::BTreeSet;

/// Adds groups that take no writes yet: a layout comes in several commands, and is used as a whole.
pub(super) fn add_placement_groups(
    change: &mut Change<'_>,
    command: AddPlacementGroups,
) -> Applied {
    if command.groups.is_empty() {
        return Err(check::invalid("no groups to add"));
    }
    let known = change.count(&[key::PLACEMENT_GROUP], PLACEMENT_GROUPS_MAX + 1)?;
    if known + command.groups.len() > PLACEMENT_GROUPS_MAX {
        let detail = format!("a cluster is limited to {PLACEMENT_GROUPS_MAX} placement groups");
        return Err(refuse(Reason::LimitReached, detail));
    }
    if is_there(change, &command.groups)? {
        return Ok(done(change.counters.map_revision));
    }
    let revision = change.revise(Area::Map);
    for group in command.groups {
        if group.layout_generation == 0 {
            return Err(check::invalid("layout generations start at 1"));
        }
        let spread = Spread::of(change, &group)?;
        let closed = PlacementGroupState::PlacementGroupClosed;
        put_placement_group(change, group, closed, spread, revision)?;
    }
    Ok(done(revision))
}

/// Whether an earlier attempt has added these groups.
fn is_there(change: &Change<'_>, groups: &[PlacementGroupRow]) -> Result<bool, Stop> {
    for new in groups {
        let key = key::number32(key::PLACEMENT_GROUP, new.placement_group);
        let known: Option<PlacementGroupRow> = change.lookup("placement group", &key)?;
        let is_same = known.is_some_and(|known| {
            known.layout_generation == new.layout_generation && known.positions == new.positions
        });
        if !is_same {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Opens the groups of a layout, and closes those before it in the same pools and classes if told to.
pub(super) fn open_layout(change: &mut Change<'_>, command: &OpenLayout) -> Applied {
    let generation = command.layout_generation;
    let groups = change.all::<PlacementGroupRow>("placement group", key::PLACEMENT_GROUP)?;
    let opened = groups.iter().filter(|g| g.layout_generation == generation);
    let opened: BTreeSet<(u32, String)> =
        opened.map(|g| (g.pool_id, g.storage_class.clone())).collect();
    if opened.is_empty() {
        let detail = format!("no placement group has layout {generation}");
        return Err(refuse(Reason::NoSuchPlacementGroup, detail));
    }
    let mut revision = change.counters.map_revision;
    for mut group in groups {
        let is_older = group.layout_generation < generation
            && opened.contains(&(group.pool_id, group.storage_class.clone()));
        let state = match group.layout_generation == generation {
            true => PlacementGroupState::PlacementGroupOpen,
            false if is_older && command.close_older => PlacementGroupState::PlacementGroupClosed,
            false => continue,
        };
        if group.state() == state {
            continue;
        }
        revision = change.revise(Area::Map);
        group.set_state(state);
        group.revision = revision;
        let key = key::number32(key::PLACEMENT_GROUP, group.placement_group);
        change.put(&key, &group);
    }
    Ok(done(revision))
}
