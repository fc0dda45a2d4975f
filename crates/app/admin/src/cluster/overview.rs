//! The cluster overview: nodes, health, layouts and the progress of data movement.

use super::decommission::run_blocking;
use super::decommission_plan::positions_by;
use super::pool::{Pool, is_leaving, is_waited_for};
use crate::error::AdminError;
use crate::info::health;
use crate::nodes::describe;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, IndexGroup, Node};
use lakeport_placement::Move;
use lakeport_settings::FEATURE_LEVEL_HOLD;
use lakeport_types::DriveId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::GET_CLUSTER, get)
}

async fn get(State(admin): State<Admin>, caller: Caller) -> Result<Json<api::Cluster>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let feature_level_hold =
        FEATURE_LEVEL_HOLD.try_get(&admin.control(Freshness::Linearizable).await?)?;
    let planned = Arc::clone(&map);
    let positions = run_blocking(move || positions(&planned)).await?;
    let groups = map.index_groups.values();
    let moving = groups.filter(|group| is_moving(group, &map));
    Ok(Json(api::Cluster {
        cluster: map.cluster.id.to_string(),
        feature_level: map.cluster.feature_level,
        feature_level_hold,
        nodes: describe(&admin, &map),
        health: health(admin.health.report()),
        positions,
        index_groups: map.index_groups.len(),
        index_groups_moving: moving.map(|group| group.id.0).collect(),
        layouts: layouts(&map),
    }))
}

/// Whether the voters of the group are changing, or will change because one of them is leaving.
fn is_moving(group: &IndexGroup, map: &ClusterMap) -> bool {
    let leaves = |node: &Node| node.leaving_since.is_some();
    let mut voters = group.voters.iter().filter_map(|node| map.nodes.get(node));
    !group.former_voters.is_empty() || voters.any(leaves)
}

/// Counts the positions of all placement groups, and those that are moving or have yet to move.
fn positions(map: &ClusterMap) -> api::Positions {
    let groups = map.placement_groups.values();
    let positions = groups.flat_map(|group| &group.positions);
    let mut found = api::Positions {
        total: positions.clone().count(),
        moving: positions.filter(|p| p.previous.is_some()).count(),
        ..api::Positions::default()
    };
    let leaves = |planned_move: &&Move| {
        let from = map.drives.get(&planned_move.from);
        from.is_some_and(|drive| is_leaving(drive, map))
    };
    for pool in Pool::all(map, &BTreeSet::<DriveId>::new()) {
        let plan = pool.next_moves();
        let leaving = plan.moves.iter().filter(leaves).count();
        found.to_leave += leaving + plan.waiting;
        found.to_even_out += plan.moves.len() - leaving;
        let stuck = plan.stuck.iter().map(ToString::to_string);
        found.stuck.extend(stuck);
    }
    add_waiting(&mut found, map);
    found
}

/// Adds the positions that cannot move because their leaving drive is down.
fn add_waiting(found: &mut api::Positions, map: &ClusterMap) {
    let on_drive = positions_by(map, |drive| drive.id);
    for drive in map.drives.values() {
        let positions = on_drive.get(&drive.id).copied().unwrap_or(0);
        if positions > 0 && is_leaving(drive, map) && is_waited_for(drive, map) {
            found.to_leave += positions;
            found.stuck.push(format!(
                "{positions} positions wait for drive {} of node {}, which is down: bring it back, \
                     or declare it lost with `lakeport admin drive lost`",
                drive.label, drive.node
            ));
        }
    }
}

/// Summarises the placement groups by the layout that created them, oldest first.
fn layouts(map: &ClusterMap) -> Vec<api::Layout> {
    let mut layouts: BTreeMap<_, (usize, usize)> = BTreeMap::new();
    for group in map.placement_groups.values() {
        let geometry = group.geometry.to_string();
        let layout = (group.layout_generation, &group.storage_class, geometry);
        let (all, open) = layouts.entry(layout).or_default();
        *all += 1;
        *open += usize::from(group.open);
    }
    let layouts = layouts.into_iter().map(|((generation, class, geometry), (all, open))| {
        api::Layout { generation, storage_class: class.clone(), geometry, groups: all, open }
    });
    layouts.collect()
}
