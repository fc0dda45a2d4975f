//! One page of what matters of a cluster that grows, shrinks or heals.

use super::leave_plan::positions_by;
use super::leaving::compute;
use super::pool::{Pool, is_leaving, is_waited_for};
use crate::error::AdminError;
use crate::info::HEALTH;
use crate::nodes::{NODE, describe};
use crate::router::Admin;
use crate::schema::{Kind, Schema};
use axum::Json;
use axum::extract::State;
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::control::{ClusterMap, IndexGroup, Node};
use lakeport_placement::Move;
use lakeport_types::DriveId;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) const CLUSTER: Schema = Schema {
    name: "Cluster",
    fields: &[
        ("cluster", Kind::Text),
        ("featureLevel", Kind::Number),
        ("nodes", Kind::Many(&NODE)),
        ("health", Kind::One(&HEALTH)),
        ("positions", Kind::One(&POSITIONS)),
        ("indexGroups", Kind::Number),
        ("indexGroupsMoving", Kind::Numbers),
        ("layouts", Kind::Many(&LAYOUT)),
    ],
};

const POSITIONS: Schema = Schema {
    name: "Positions",
    fields: &[
        ("total", Kind::Number),
        ("moving", Kind::Number),
        ("toLeave", Kind::Number),
        ("toEvenOut", Kind::Number),
        ("stuck", Kind::Texts),
    ],
};

const LAYOUT: Schema = Schema {
    name: "Layout",
    fields: &[
        ("generation", Kind::Number),
        ("storageClass", Kind::Text),
        ("geometry", Kind::Text),
        ("groups", Kind::Number),
        ("open", Kind::Number),
    ],
};

pub(crate) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<Value>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let planned = Arc::clone(&map);
    let positions = compute(move || Positions::of(&planned)).await?;
    let groups = map.index_groups.values();
    let moving = groups.filter(|group| is_moving(group, &map));
    Ok(Json(json!({
        "cluster": map.cluster.id.to_string(),
        "featureLevel": map.cluster.feature_level,
        "nodes": describe(&admin, &map),
        "health": admin.health.report(),
        "positions": positions,
        "indexGroups": map.index_groups.len(),
        "indexGroupsMoving": moving.map(|group| group.id.0).collect::<Vec<_>>(),
        "layouts": layouts(&map),
    })))
}

/// Whether votes of the group are on their way to other nodes, or will be.
fn is_moving(group: &IndexGroup, map: &ClusterMap) -> bool {
    let leaves = |node: &Node| node.leaving_since.is_some();
    let mut voters = group.voters.iter().filter_map(|node| map.nodes.get(node));
    !group.former_voters.is_empty() || voters.any(leaves)
}

/// Positions of all placement groups, and what becomes of them.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Positions {
    total: usize,
    /// On their way to another drive.
    moving: usize,
    /// On drives that leave, and not on their way yet.
    to_leave: usize,
    /// That will move for balance next; more may follow.
    to_even_out: usize,
    /// Why some can't leave.
    stuck: Vec<String>,
}

impl Positions {
    fn of(map: &ClusterMap) -> Self {
        let groups = map.placement_groups.values();
        let positions = groups.flat_map(|group| &group.positions);
        let mut found = Self {
            total: positions.clone().count(),
            moving: positions.filter(|p| p.previous.is_some()).count(),
            ..Self::default()
        };
        let leaves = |made: &&Move| {
            let from = map.drives.get(&made.from);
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
        found.add_waiting(map);
        found
    }

    /// Adds those on leaving drives that are down.
    fn add_waiting(&mut self, map: &ClusterMap) {
        let on_drive = positions_by(map, |drive| drive.id);
        for drive in map.drives.values() {
            let positions = on_drive.get(&drive.id).copied().unwrap_or(0);
            if positions > 0 && is_leaving(drive, map) && is_waited_for(drive, map) {
                self.to_leave += positions;
                self.stuck.push(format!(
                    "{positions} positions wait for drive {} of node {}, which is down: bring it back, \
                     or declare it lost with `lakeport admin drive lost`",
                    drive.label, drive.node
                ));
            }
        }
    }
}

/// Groups that were made together, oldest first.
fn layouts(map: &ClusterMap) -> Vec<Value> {
    let mut layouts: BTreeMap<_, (usize, usize)> = BTreeMap::new();
    for group in map.placement_groups.values() {
        let geometry = group.geometry.to_string();
        let layout = (group.layout_generation, &group.storage_class, geometry);
        let (all, open) = layouts.entry(layout).or_default();
        *all += 1;
        *open += usize::from(group.open);
    }
    let layouts = layouts
        .into_iter()
        .map(|((generation, class, geometry), (all, open))| {
            json!({
                "generation": generation,
                "storageClass": class,
                "geometry": geometry,
                "groups": all,
                "open": open,
            })
        });
    layouts.collect()
}
