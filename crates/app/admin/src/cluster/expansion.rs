//! Expands the cluster: adds placement groups for new drives or for another geometry, and index
//! groups for new nodes.
//!
//! Stored data stays in its placement groups, whose positions the workers spread over all drives.
//! New groups are added closed, in several commands, and a last command opens them all at once. An
//! expansion that was interrupted before that resumes when it is requested again.

use super::decommission::run_blocking;
use super::decommission_checks::refuse;
use super::index_growth::missing_index_groups;
use super::pool::{is_leaving, is_on_one_node, location_of};
use super::redundancy::is_up;
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use lakeport_admin_api::{self as api, Obstacle};
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, Drive, PlacementGroup};
use lakeport_placement::{
    Chosen, DriveLocation, Error, Expansion, Layout, check_geometry, choose_geometry,
    most_per_zone, n_voters, node_sizes, plan_expansion, promised,
};
use lakeport_proto::control::{
    AddIndexGroups, AddPlacementGroups, DriveState, OpenLayout, PlacementGroupRow, Position,
    command,
};
use lakeport_settings::{STORAGE_REDUCED_REDUNDANCY, STORAGE_STANDARD, Setting};
use lakeport_types::{DriveId, ErrorClass, Geometry, HasClass, PlacementGroupId, PoolId, Zone};
use std::sync::Arc;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::PLAN_EXPANSION, preview).on(&api::EXPAND_CLUSTER, apply)
}

/// The widest group has 16 positions of 20 bytes, so a command with this many groups stays below
/// half of [`lakeport_metadata::control::limits::COMMAND_BYTES_MAX`].
const GROUPS_PER_COMMAND: usize = 1_000;

/// The S3 storage classes and the settings for their geometries. If its setting is unset, the first
/// class gets the geometry that fits the drives, and the second shares the groups of the first.
const CLASSES: [(&str, Setting<Option<Geometry>>); 2] =
    [("STANDARD", STORAGE_STANDARD), ("REDUCED_REDUNDANCY", STORAGE_REDUCED_REDUNDANCY)];

async fn preview(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::Expansion>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(ExpansionPlan::next(&admin).await?.view()))
}

async fn apply(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::LeaveOrder>,
) -> Result<Json<api::Expansion>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let order = body.parse_or_default()?;
    let plan = ExpansionPlan::next(&admin).await?;
    let view = plan.view();
    let groups = missing_index_groups(&plan.map);
    if plan.expansion == Expansion::Nothing && groups.is_empty() {
        return Ok(Json(view));
    }
    refuse(&view.obstacles, order.force)?;
    if !groups.is_empty() {
        let add = command::Kind::AddIndexGroups(AddIndexGroups { groups });
        admin.propose(add, "the new index groups").await?;
    }
    if plan.expansion == Expansion::Nothing {
        return Ok(Json(view));
    }
    let open = command::Kind::OpenLayout(OpenLayout {
        layout_generation: plan.generation,
        close_older: view.closes_older,
    });
    let groups = run_blocking(move || plan.missing_groups()).await??;
    for groups in groups.chunks(GROUPS_PER_COMMAND) {
        let groups = groups.to_vec();
        let add = command::Kind::AddPlacementGroups(AddPlacementGroups { groups });
        admin.propose(add, "the new layout").await?;
    }
    admin.propose(open, "the new layout").await?;
    Ok(Json(view))
}

/// The planned expansion of one storage class. A cluster has a single pool.
struct ExpansionPlan {
    map: Arc<ClusterMap>,
    pool: PoolId,
    class: String,
    /// The drives that are not being decommissioned.
    drives: Vec<Drive>,
    /// The layout that takes new objects of the class. `None` if it has no groups of its own.
    now: Option<Layout>,
    expansion: Expansion,
    /// Why the new geometry would be unsafe, if it would.
    weakness: Option<Obstacle>,
    /// The generation of the new layout.
    generation: u32,
    /// The id of the first placement group of the new layout.
    first: u32,
}

impl ExpansionPlan {
    /// Plans for the first class that needs new groups, or for `STANDARD` if none does.
    async fn next(admin: &Admin) -> Result<Self, AdminError> {
        let map = admin.map().await?;
        let view = admin.control(Freshness::Linearizable).await?;
        let mut usual = None;
        for (class, setting) in CLASSES {
            let requested = setting.try_get(&view)?;
            let is_own = |g: &PlacementGroup| g.open && g.storage_class == class;
            // A later class without a setting shares the groups of the first. If it still has
            // groups from an earlier setting, it gets the geometry that fits the drives.
            if usual.is_some() && requested.is_none() && !map.placement_groups.values().any(is_own)
            {
                continue;
            }
            let plan = Self::of(Arc::clone(&map), class, requested)?;
            if plan.expansion != Expansion::Nothing {
                return Ok(plan);
            }
            usual = usual.or(Some(plan));
        }
        usual.ok_or_else(no_groups)
    }

    fn of(
        map: Arc<ClusterMap>,
        class: &str,
        requested: Option<Geometry>,
    ) -> Result<Self, AdminError> {
        let open = map.placement_groups.values().filter(|group| group.open);
        let any = open.clone().max_by_key(|group| group.layout_generation);
        let pool = any.ok_or_else(no_groups)?.pool;
        let open = open.filter(|group| (group.pool, group.storage_class.as_str()) == (pool, class));
        let open: Vec<&PlacementGroup> = open.collect();
        let newest = open.iter().max_by_key(|group| group.layout_generation);
        let now = newest.map(|newest| Layout {
            chosen: Chosen { geometry: newest.geometry, most_per_node: newest.most_per_node },
            n_groups: u32::try_from(open.len()).unwrap_or(u32::MAX),
            on_one_node: open.iter().any(|group| is_on_one_node(group, &map)),
        });
        let drives = map.drives.values();
        let stays = |d: &&Drive| d.pool == pool && !d.is_gone() && !is_leaving(d, &map);
        let drives: Vec<Drive> = drives.filter(stays).cloned().collect();
        let nodes = node_sizes(drives.iter().map(|drive| location_of(drive, &map)));
        let expansion = plan_expansion(&nodes, now, requested).map_err(|e| impossible(&e))?;
        let weakness = requested.and_then(|requested| weakness(&sizes(&nodes), requested));
        let weakness = weakness.or_else(|| zone_weakness(&nodes, requested));
        let (generation, first) = next_layout(&map, class, expansion);
        Ok(Self {
            pool,
            class: class.to_owned(),
            drives,
            now,
            expansion,
            weakness,
            generation,
            first,
            map,
        })
    }

    fn view(&self) -> api::Expansion {
        let now = self.now.map(|now| now.chosen);
        let (chosen, new_groups, closes_older) = match self.expansion {
            Expansion::Nothing => (now, 0, false),
            Expansion::MoreGroups { chosen, n_groups } => (Some(chosen), n_groups, false),
            Expansion::NewGroups { chosen, n_groups } => (Some(chosen), n_groups, true),
        };
        let text =
            |chosen: Option<Chosen>| chosen.map_or_else(String::new, |c| c.geometry.to_string());
        let mut nodes = sizes(&node_sizes(self.locations()));
        let members = self.map.nodes.values().filter(|n| n.leaving_since.is_none());
        nodes.extend(members.filter(|n| self.map.is_witness(n.id)).map(|_| 0));
        // The fewest metadata copies on any node that was started with `--meta-dir`.
        let members = self.drives.iter().filter_map(|d| self.map.nodes.get(&d.node));
        let copies = members.filter_map(|node| node.metadata_copies.as_ref());
        let fixed = copies.filter(|copies| copies.is_fixed);
        let fixed = fixed.map(|c| c.drives.len() + c.n_elsewhere as usize).min();
        let n_voters = n_voters(nodes.len());
        let may_be_lost = chosen.map(|chosen| {
            let usual = promised(chosen, &nodes, n_voters, None);
            usual.min(promised(chosen, &nodes, n_voters, fixed))
        });
        api::Expansion {
            nodes: nodes.len(),
            drives: self.drives.len(),
            storage_class: self.class.clone(),
            geometry_now: text(now),
            groups_now: self.now.map_or(0, |now| now.n_groups),
            summary: self.expansion.to_string(),
            geometry: text(chosen),
            may_be_lost: may_be_lost.map_or_else(String::new, |lost| lost.to_string()),
            new_groups,
            new_index_groups: missing_index_groups(&self.map).len(),
            closes_older,
            obstacles: self.down().into_iter().chain(self.weakness.clone()).collect(),
        }
    }

    fn locations(&self) -> impl Iterator<Item = DriveLocation> {
        self.drives.iter().map(|drive| location_of(drive, &self.map))
    }

    /// A drive that is down blocks the expansion, because new groups use all drives.
    fn down(&self) -> Option<Obstacle> {
        let is_down = |d: &&Drive| d.state != DriveState::DriveOk || !is_up(d.node, &self.map);
        let down = self.drives.iter().find(is_down)?;
        let message = format!("drive {} of node {} is down", down.label, down.node);
        let remedy = "bring it back, or declare it lost with `lakeport admin drive lost`: new placement groups \
                      use all remaining drives";
        Some(Obstacle::never("DriveDown", message, remedy))
    }

    /// Returns the groups of the new layout that no earlier attempt has added.
    fn missing_groups(&self) -> Result<Vec<PlacementGroupRow>, AdminError> {
        let chosen = match self.expansion {
            Expansion::Nothing => return Ok(Vec::new()),
            Expansion::MoreGroups { chosen, .. } | Expansion::NewGroups { chosen, .. } => chosen,
        };
        let locations: Vec<DriveLocation> = self.locations().collect();
        let groups = self.expansion.build(&locations).map_err(|e| impossible(&e))?;
        let known = &self.map.placement_groups;
        let is_missing = |id: &u32| !known.contains_key(&PlacementGroupId(*id));
        let groups = (self.first..).zip(groups).filter(|(id, _)| is_missing(id));
        Ok(groups.map(|(id, drives)| self.row(id, chosen, drives)).collect())
    }

    fn row(&self, id: u32, chosen: Chosen, drives: Vec<DriveId>) -> PlacementGroupRow {
        let positions = drives.into_iter().map(|drive| Position {
            drive_id: Bytes::copy_from_slice(drive.0.as_bytes()),
            previous_drive_id: Bytes::new(),
        });
        PlacementGroupRow {
            placement_group: id,
            pool_id: self.pool.0,
            storage_class: self.class.clone(),
            layout_generation: self.generation,
            data: u32::from(chosen.geometry.data),
            parity: u32::from(chosen.geometry.parity),
            most_per_node: u32::from(chosen.most_per_node),
            positions: positions.collect(),
            ..PlacementGroupRow::default()
        }
    }
}

/// Checks whether the loss of one node would lose data or stop writes with this geometry.
fn weakness(nodes: &[u16], requested: Geometry) -> Option<Obstacle> {
    let remedy = "set a geometry with more parity, or pass --force";
    let chosen = match check_geometry(nodes, requested, false) {
        Ok(chosen) => chosen,
        Err(error) => {
            let message = error.to_string();
            return Some(Obstacle::new("NodeLossLosesData", message, remedy));
        }
    };
    let of_node = chosen.most_per_node;
    let needed = requested.write_quorum(of_node, of_node);
    let left = requested.width() - of_node;
    let is_cluster = nodes.iter().filter(|drives| **drives > 0).count() > 1;
    let message = format!(
        "{requested} puts up to {of_node} shards of an object on one node: while that node is down, writes fail, because they \
         need {needed} shards and only {left} can be written"
    );
    (is_cluster && needed > left).then(|| Obstacle::new("NodeLossStopsWrites", message, remedy))
}

/// Checks whether the new groups would not survive a zone for a reason that the operator can fix.
fn zone_weakness(nodes: &[(Zone, u16)], requested: Option<Geometry>) -> Option<Obstacle> {
    let n_labelled = nodes.iter().filter(|(zone, _)| !zone.is_none()).count();
    if n_labelled > 0 && n_labelled < nodes.len() {
        let message = "some nodes have no zone, so the new geometry would ignore zones".to_owned();
        let remedy = "label them with `lakeport admin node zone`, or pass --force";
        return Some(Obstacle::new("NodeWithoutZone", message, remedy));
    }
    let surviving = |geometry| {
        let chosen = choose_geometry(nodes, geometry).ok()?;
        most_per_zone(nodes, chosen).map(|_| chosen.geometry)
    };
    let requested = requested?;
    let default = surviving(None)?;
    let message = format!(
        "{requested} puts more than {} shards of an object in one zone: losing it would lose data",
        requested.parity
    );
    let remedy = format!("set a geometry with more parity, such as {default}, or pass --force");
    let is_weak = surviving(Some(requested)).is_none();
    is_weak.then(|| Obstacle::new("ZoneLossLosesData", message, &remedy))
}

/// Returns the generation and the first group id of the new layout. The newest layout is resumed if
/// it has the same class and geometry and was never opened.
fn next_layout(map: &ClusterMap, class: &str, expansion: Expansion) -> (u32, u32) {
    let groups = map.placement_groups.values();
    let newest = groups.clone().map(|group| group.layout_generation).max();
    let newest = newest.unwrap_or(0);
    let begun: Vec<&PlacementGroup> = groups.filter(|g| g.layout_generation == newest).collect();
    let is_resumable = begun.iter().all(|group| {
        let like = Chosen { geometry: group.geometry, most_per_node: group.most_per_node };
        let is_wanted = match expansion {
            Expansion::Nothing => false,
            Expansion::MoreGroups { chosen, .. } | Expansion::NewGroups { chosen, .. } => {
                chosen == like
            }
        };
        is_wanted && group.storage_class == class && !group.open
    });
    match begun.first().filter(|_| is_resumable) {
        Some(first) => (newest, first.id.0),
        None => {
            let last = map.placement_groups.keys().next_back();
            (newest + 1, last.map_or(1, |last| last.0 + 1))
        }
    }
}

/// Returns the number of drives of each node.
fn sizes(nodes: &[(Zone, u16)]) -> Vec<u16> {
    nodes.iter().map(|(_, drives)| *drives).collect()
}

fn no_groups() -> AdminError {
    let message = "no placement group accepts writes";
    AdminError::new(ErrorClass::Internal, "NoPlacementGroups", message)
}

fn impossible(error: &Error) -> AdminError {
    AdminError::new(error.class(), "CantExpand", error.to_string()).with_remedy(
        "add drives or nodes, or set another geometry with `lakeport admin config set`",
    )
}
