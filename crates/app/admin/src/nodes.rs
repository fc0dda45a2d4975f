//! The nodes of the store: where they are reached, how they are, and what they vote in.

use crate::cluster::{find_node, positions_by};
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use futures::future::{BoxFuture, join_all};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, Node};
use lakeport_proto::control::{NodeState, SetNodeZone, command};
use lakeport_types::{ErrorClass, NodeId, TimestampMs, Zone};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Identifies a node's binary. Nodes exchange it as JSON.
#[derive(Clone, Serialize, Deserialize)]
pub struct Build {
    pub version: String,
    pub commit: String,
    /// The URL that its public listener is bound to.
    #[serde(default)]
    pub public_listener: Option<String>,
}

/// Asks a node for its build. Returns `None` if it does not respond.
pub type NodeBuilds = Arc<dyn Fn(NodeId) -> BoxFuture<'static, Option<Build>> + Send + Sync>;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::LIST_NODES, list).on(&api::GET_NODE, get).on(&api::SET_NODE_ZONE, set_zone)
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::NodeList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let nodes = match view.map()? {
        Some(map) => describe(&admin, &map),
        None => Vec::new(),
    };
    Ok(Json(api::NodeList { nodes }))
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<api::Node>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let nodes = describe(&admin, &map);
    let number = id.parse::<u64>().ok();
    let node = nodes.into_iter().find(|node| Some(node.id) == number);
    node.map(Json).ok_or_else(|| no_such_node(&id))
}

async fn set_zone(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
    body: Body<api::NodeZone>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let api::NodeZone { zone } = body.parse()?;
    if let Err(error) = zone.parse::<Zone>() {
        return Err(AdminError::invalid(error.to_string()));
    }
    let map = admin.map().await?;
    let node_id = find_node(&map, &id)?.id.0;
    let set = command::Kind::SetNodeZone(SetNodeZone { node_id, zone });
    admin.propose(set, &format!("node {node_id}")).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) fn no_such_node(id: &str) -> AdminError {
    let message = format!("there is no node {id}");
    AdminError::new(ErrorClass::NotFound, "NoSuchNode", message)
        .with_remedy("`lakeport admin node list ALIAS` lists the nodes")
}

/// Like [`describe`], and asks the nodes that are up for their versions.
pub(crate) async fn describe_with_versions(admin: &Admin, map: &ClusterMap) -> Vec<api::Node> {
    let nodes = describe(admin, map).into_iter().map(|mut node| async move {
        if node.state == api::NodeState::Ok {
            let build = (admin.builds)(NodeId(node.id)).await;
            node.public_listener = build.as_ref().and_then(|build| build.public_listener.clone());
            (node.version, node.commit) = build.map(|build| (build.version, build.commit)).unzip();
        }
        node
    });
    join_all(nodes).await
}

/// Every node of the map, removed ones included. One that is up by the map and says nothing to this node is suspect: either
/// the map will learn it in a moment, or only the way between the two is broken.
pub(crate) fn describe(admin: &Admin, map: &ClusterMap) -> Vec<api::Node> {
    let control_voters = (admin.control_voters)();
    let positions = positions_by(map, |drive| drive.node);
    let one = |node: &Node| {
        let drives = map.drives.values().filter(|drive| drive.node == node.id);
        let groups = map.index_groups.values();
        let groups = groups.filter(|group| group.voters.contains(&node.id));
        api::Node {
            id: node.id.0,
            api_address: node.api_address.clone(),
            cluster_address: node.cluster_address.clone(),
            zone: (!node.zone.is_none()).then(|| node.zone.to_string()),
            witness: map.is_witness(node.id),
            state: match node.state {
                NodeState::NodeUp if (admin.is_suspect)(node.id) => api::NodeState::Suspect,
                NodeState::NodeUp => api::NodeState::Ok,
                NodeState::NodeDown => api::NodeState::Down,
                NodeState::NodeRemoved => api::NodeState::Removed,
                NodeState::Unspecified => api::NodeState::Unknown,
            },
            started_at: (node.started != TimestampMs(0)).then(|| print_time(node.started)),
            incarnation: node.incarnation,
            feature_level: node.feature_level,
            version: None,
            commit: None,
            public_listener: None,
            drives: drives.filter(|drive| !drive.is_gone()).count(),
            positions: positions.get(&node.id).copied().unwrap_or(0),
            leaving_since: node.leaving_since.map(print_time),
            lost: node.lost,
            votes_in_control: control_voters.contains(&node.id),
            votes_in_index_groups: groups.map(|group| group.id.0).collect(),
        }
    };
    map.nodes.values().map(one).collect()
}
