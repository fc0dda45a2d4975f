//! Adds and opens the placement groups of a new layout, and retires those of earlier ones.

use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::check;
use super::initialize::put_placement_group;
use super::placement::{Spread, get_group};
use crate::control::keys as key;
use crate::control::level::RETIRED_LAYOUTS;
use crate::control::limits::PLACEMENT_GROUPS_MAX;
use lakeport_proto::control::{
    AddPlacementGroups, OpenLayout, PlacementGroupRow, PlacementGroupState, Reason,
    RetirePlacementGroups,
};
use std::collections::{BTreeMap, BTreeSet};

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
    let open = OpenLayouts::of(&groups);
    for mut group in groups {
        let is_older = group.layout_generation < generation
            && opened.contains(&(group.pool_id, group.storage_class.clone()));
        let state = if group.layout_generation == generation {
            PlacementGroupState::PlacementGroupOpen
        } else if is_older && command.close_older {
            PlacementGroupState::PlacementGroupClosed
        } else {
            continue;
        };
        if group.state() == state {
            continue;
        }
        open.check_not_superseded(change, &group)?;
        revision = change.revise(Area::Map);
        group.set_state(state);
        group.revision = revision;
        let key = key::number32(key::PLACEMENT_GROUP, group.placement_group);
        change.put(&key, &group);
    }
    Ok(done(revision))
}

/// Moves superseded groups from the map to the retired rows. Such a row reserves the id, and tells
/// garbage collection and open downloads where the remaining shards are.
pub(super) fn retire_placement_groups(
    change: &mut Change<'_>,
    command: &RetirePlacementGroups,
) -> Applied {
    let all = change.all::<PlacementGroupRow>("placement group", key::PLACEMENT_GROUP)?;
    let open = OpenLayouts::of(&all);
    let mut revision = change.counters.map_revision;
    for id in command.placement_groups.iter().copied() {
        let retired = key::number32(key::RETIRED_GROUP, id);
        if change.exists(&retired)? {
            continue;
        }
        let mut group = get_group(change, id)?;
        if !open.supersede(&group) {
            let detail = format!("no newer layout has replaced placement group {id}");
            return Err(refuse(Reason::WrongState, detail));
        }
        revision = change.revise(Area::Map);
        group.revision = revision;
        change.delete(&key::number32(key::PLACEMENT_GROUP, id));
        change.put(&retired, &group);
    }
    Ok(done(revision))
}

/// The generation of the newest open layout of each pool and storage class.
pub(super) struct OpenLayouts(BTreeMap<(u32, String), u32>);

impl OpenLayouts {
    pub(super) fn of(groups: &[PlacementGroupRow]) -> Self {
        let mut newest = BTreeMap::new();
        for group in groups.iter().filter(|g| g.state() == PlacementGroupState::PlacementGroupOpen)
        {
            let generation =
                newest.entry((group.pool_id, group.storage_class.clone())).or_insert(0);
            *generation = group.layout_generation.max(*generation);
        }
        Self(newest)
    }

    fn supersede(&self, group: &PlacementGroupRow) -> bool {
        let newest = self.0.get(&(group.pool_id, group.storage_class.clone()));
        group.state() == PlacementGroupState::PlacementGroupClosed
            && newest.is_some_and(|newest| group.layout_generation < *newest)
    }

    /// A superseded group must stay closed, because the index groups may have fenced it.
    pub(super) fn check_not_superseded(
        &self,
        change: &Change<'_>,
        group: &PlacementGroupRow,
    ) -> Result<(), Stop> {
        if self.supersede(group) && super::nodes::feature_level(change)? >= RETIRED_LAYOUTS {
            let detail = format!("a newer layout has replaced layout {}", group.layout_generation);
            return Err(refuse(Reason::WrongState, detail));
        }
        Ok(())
    }
}
