//! The nodes of the store: where they are reached, how they are, and what they vote in.

use crate::cluster::positions_by;
use crate::error::AdminError;
use crate::json::print_time;
use crate::router::Admin;
use crate::schema::{Kind, Schema};
use axum::Json;
use axum::extract::{Path, State};
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, Node};
use lakeport_proto::control::NodeState;
use lakeport_types::{ErrorClass, TimestampMs};
use serde_json::{Value, json};

pub(crate) const NODE: Schema = Schema {
    name: "Node",
    fields: &[
        ("id", Kind::Number),
        ("doorAddress", Kind::Text),
        ("clusterAddress", Kind::Text),
        ("state", Kind::Text),
        ("startedAt?", Kind::Text),
        ("incarnation", Kind::Number),
        ("featureLevel", Kind::Number),
        ("drives", Kind::Number),
        ("positions", Kind::Number),
        ("leavingSince?", Kind::Text),
        ("lost", Kind::Flag),
        ("votesInControl", Kind::Flag),
        ("votesInIndexGroups", Kind::Numbers),
    ],
};

pub(crate) const NODES: Schema = Schema {
    name: "NodeList",
    fields: &[("nodes", Kind::Many(&NODE))],
};

pub(crate) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<Value>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let nodes = match view.map()? {
        Some(map) => describe(&admin, &map),
        None => Vec::new(),
    };
    Ok(Json(json!({ "nodes": nodes })))
}

pub(crate) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<Value>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let nodes = describe(&admin, &map);
    let number = id.parse::<u64>().ok();
    let node = nodes.into_iter().find(|node| node["id"].as_u64() == number);
    node.map(Json).ok_or_else(|| no_such_node(&id))
}

pub(crate) fn no_such_node(id: &str) -> AdminError {
    let message = format!("there is no node {id}");
    AdminError::new(ErrorClass::NotFound, "NoSuchNode", message)
        .with_remedy("`lakeport admin node list ALIAS` lists the nodes")
}

/// Every node of the map, removed ones included. One that is up by the map and says nothing to this node is suspect: either
/// the map will learn it in a moment, or only the way between the two is broken.
pub(crate) fn describe(admin: &Admin, map: &ClusterMap) -> Vec<Value> {
    let control_voters = (admin.control_voters)();
    let positions = positions_by(map, |drive| drive.node);
    let one = |node: &Node| {
        let drives = map.drives.values().filter(|drive| drive.node == node.id);
        let groups = map.index_groups.values();
        let groups = groups.filter(|group| group.voters.contains(&node.id));
        let mut shown = json!({
            "id": node.id.0,
            "doorAddress": node.door_address,
            "clusterAddress": node.cluster_address,
            "state": match node.state {
                NodeState::NodeUp if (admin.is_suspect)(node.id) => "suspect",
                NodeState::NodeUp => "ok",
                NodeState::NodeDown => "down",
                NodeState::NodeRemoved => "removed",
                NodeState::Unspecified => "unknown",
            },
            "incarnation": node.incarnation,
            "featureLevel": node.feature_level,
            "drives": drives.filter(|drive| !drive.is_gone()).count(),
            "positions": positions.get(&node.id).copied().unwrap_or(0),
            "lost": node.lost,
            "votesInControl": control_voters.contains(&node.id),
            "votesInIndexGroups": groups.map(|group| group.id.0).collect::<Vec<_>>(),
        });
        // One that was never started has no such time.
        if node.started != TimestampMs(0) {
            shown["startedAt"] = Value::String(print_time(node.started));
        }
        if let Some(since) = node.leaving_since {
            shown["leavingSince"] = Value::String(print_time(since));
        }
        shown
    };
    map.nodes.values().map(one).collect()
}
