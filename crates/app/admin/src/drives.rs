//! The drives of the store: how they are, and new ones.

use crate::cluster::{find_drive, find_node, positions_by};
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::recipients::bytes_of;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::control::{ClusterMap, Drive, Node, basis_revision};
use lakeport_proto::control::{DriveState, NodeState, SetDriveState, command};
use lakeport_types::ErrorClass;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::GET_DRIVE, get)
        .on(&api::ADD_DRIVE, add)
        .on(&api::ATTACH_DRIVE, attach)
        .on(&api::REMOVE_DRIVE, remove)
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<api::Drive>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let drives = describe(&admin, &*admin.map().await?);
    let drive = drives.into_iter().find(|drive| drive.id == id);
    drive.map(Json).ok_or_else(|| no_such_drive(&id))
}

pub(crate) fn no_such_drive(id: &str) -> AdminError {
    let message = format!("there is no drive {id}");
    AdminError::new(ErrorClass::NotFound, "NoSuchDrive", message)
        .with_remedy("`lakeport admin drive list ALIAS` lists the drives")
}

/// Every drive of the map, those that are gone included.
pub(crate) fn describe(admin: &Admin, map: &ClusterMap) -> Vec<api::Drive> {
    let spaces = (admin.drive_space)();
    let positions = positions_by(map, |drive| drive.id);
    let one = |drive: &Drive| {
        let (state, reason) = state_of(drive, map.nodes.get(&drive.node));
        let space = spaces
            .iter()
            .find(|space| space.drive == drive.id && space.used_bytes + space.free_bytes > 0);
        let is_reachable = matches!(state, api::DriveState::Ok | api::DriveState::Draining);
        api::Drive {
            id: drive.id.to_string(),
            node: drive.node.0,
            path: drive.label.clone(),
            state,
            reason,
            since: print_time(drive.state_since),
            capacity_bytes: drive.capacity_bytes,
            free_bytes: space.filter(|_| is_reachable).map(|space| space.free_bytes),
            file_system: space.and_then(|space| space.file_system.clone()),
            witness: drive.pool == lakeport_metadata::control::WITNESS_POOL,
            positions: positions.get(&drive.id).copied().unwrap_or(0),
        }
    };
    map.drives.values().map(one).collect()
}

/// Makes an empty drive of a running node part of the store.
async fn add(
    State(admin): State<Admin>,
    caller: Caller,
    Path(node): Path<String>,
    body: Body<api::NewDrive>,
) -> Result<(StatusCode, Json<api::DriveAdded>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let api::NewDrive { path } = body.parse()?;
    let path = mount_point(&path)?;
    let node = find_node(&*admin.map().await?, &node)?.id;
    let id = admin.drives.add(node, path).await?;
    let added = api::DriveAdded { id: id.to_string() };
    Ok((StatusCode::CREATED, Json(added)))
}

/// Has a running node take over a drive of another one.
async fn attach(
    State(admin): State<Admin>,
    caller: Caller,
    Path(node): Path<String>,
    body: Body<api::NewDrive>,
) -> Result<Json<api::DriveAdded>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let api::NewDrive { path } = body.parse()?;
    let path = mount_point(&path)?;
    let node = find_node(&*admin.map().await?, &node)?.id;
    let id = admin.drives.attach(node, path).await?;
    Ok(Json(api::DriveAdded { id: id.to_string() }))
}

fn mount_point(path: &str) -> Result<&str, AdminError> {
    let path = path.trim_end_matches('/');
    let is_plain = path.starts_with('/') && !path.split('/').any(|part| part == "..");
    if !is_plain {
        let message = format!("'{path}' is not an absolute directory path");
        return Err(AdminError::invalid(message));
    }
    Ok(path)
}

/// Takes a drive that has been emptied off the map, so that its node lets go of it.
async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let removed = |d: &Drive| d.state == DriveState::DriveRemoved && d.id.to_string() == id;
    if map.drives.values().any(removed) {
        return Ok(StatusCode::NO_CONTENT);
    }
    let drive = find_drive(&map, &id)?;
    let is_told = matches!(drive.state, DriveState::DriveDraining | DriveState::DriveFailed);
    if !is_told {
        let message = format!("drive {id} has not been drained or declared lost");
        return Err(AdminError::new(ErrorClass::PreconditionFailed, "WrongState", message)
            .with_remedy("drain it first: `lakeport admin drive drain ALIAS DRIVE`"));
    }
    let command = command::Kind::SetDriveState(SetDriveState {
        drive_id: bytes_of(drive.id.0),
        state: DriveState::DriveRemoved.into(),
        reason: drive.reason.clone(),
        based_on: basis_revision(drive.revision),
    });
    admin.propose(command, &format!("drive {id}")).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the state of a drive and its reason. A drive of an unresponsive node is never reported
/// as healthy, whatever its last recorded state.
fn state_of(drive: &Drive, node: Option<&Node>) -> (api::DriveState, String) {
    let is_silent = node.is_some_and(|node| node.state == NodeState::NodeDown);
    if is_silent && drive.state == DriveState::DriveOk {
        return (api::DriveState::Down, format!("node {} is down", drive.node));
    }
    let state = match drive.state {
        DriveState::DriveOk => api::DriveState::Ok,
        DriveState::DriveDown => api::DriveState::Down,
        DriveState::DriveFailed => api::DriveState::Failed,
        DriveState::DriveDraining => api::DriveState::Draining,
        DriveState::DriveReplaced => api::DriveState::Replaced,
        DriveState::DriveRemoved => api::DriveState::Removed,
        DriveState::Unspecified => api::DriveState::Other("unspecified".to_owned()),
    };
    (state, drive.reason.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use lakeport_proto::control::{DriveRow, NodeRow};

    /// Drives of a dead node were once listed as fine.
    #[test]
    fn a_drive_is_no_better_than_its_node() {
        let check = |drive: DriveState, node: NodeState, state: &str, reason: &str| {
            let drive = DriveRow {
                drive_id: Bytes::from_static(&[1; 16]),
                node_id: 2,
                state: drive.into(),
                ..DriveRow::default()
            };
            let node = NodeRow { node_id: 2, state: node.into(), ..NodeRow::default() };
            let drive = Drive::try_from(drive);
            let node = Node::try_from(node);
            let found = state_of(&drive.unwrap(), Some(&node.unwrap()));
            assert_eq!(found, (state.to_owned().into(), reason.to_owned()));
        };
        check(DriveState::DriveOk, NodeState::NodeUp, "ok", "");
        check(DriveState::DriveFailed, NodeState::NodeDown, "failed", "");
        let silent = "node 2 is down";
        check(DriveState::DriveOk, NodeState::NodeDown, "down", silent);
    }
}
