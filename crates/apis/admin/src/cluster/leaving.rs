//! Nodes and drives are told to leave, or to stay after all. What follows can be read first, and what
//! can't end well is refused unless it is forced. Workers and leaders do the rest.

use super::leave_plan::{Departure, Who};
use super::obstacles::refuse;
use crate::condition::basis_of;
use crate::drives::no_such_drive;
use crate::error::AdminError;
use crate::json::Body;
use crate::nodes::no_such_node;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use lakeport_admin_api::{self as api, LeaveOrder, LeavePlan};
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::control::{ClusterMap, Drive, Node, basis_revision};
use lakeport_proto::control::{
    Basis, DriveState, NodeState, SetDriveState, SetNodeLeaving, command,
};
use lakeport_types::{DriveId, ErrorClass, NodeId};
use std::sync::Arc;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::PLAN_NODE_DRAIN, preview(Named::Node, Way::Drain))
        .on(&api::DRAIN_NODE, leave(Named::Node, Way::Drain))
        .on(&api::PLAN_NODE_LOSS, preview(Named::Node, Way::Lost))
        .on(&api::DECLARE_NODE_LOST, leave(Named::Node, Way::Lost))
        .on(&api::CANCEL_NODE_DRAIN, keep(Named::Node))
        .on(&api::PLAN_DRIVE_DRAIN, preview(Named::Drive, Way::Drain))
        .on(&api::DRAIN_DRIVE, leave(Named::Drive, Way::Drain))
        .on(&api::PLAN_DRIVE_LOSS, preview(Named::Drive, Way::Lost))
        .on(&api::DECLARE_DRIVE_LOST, leave(Named::Drive, Way::Lost))
        .on(&api::CANCEL_DRIVE_DRAIN, keep(Named::Drive))
}

/// What the id of a route names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Named {
    Node,
    Drive,
}

/// How somebody leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// Gives away what it has.
    Drain,
    /// Is gone for good with what it had.
    Lost,
}

type Answer<T> = BoxFuture<'static, Result<T, AdminError>>;
type Told = (StatusCode, Json<LeavePlan>);

/// The handler that says what would follow.
fn preview(
    named: Named,
    way: Way,
) -> impl Fn(State<Admin>, Caller, Path<String>) -> Answer<Json<LeavePlan>> + Clone {
    move |State(admin), caller, Path(id)| {
        Box::pin(async move {
            caller.authorize(&Resource::Server).await?;
            let leaver = Leaver::find(&admin, named, &id).await?;
            Ok(Json(leaver.plan(&admin, way).await?))
        })
    }
}

/// The handler that tells somebody to leave.
fn leave(
    named: Named,
    way: Way,
) -> impl Fn(State<Admin>, Caller, Path<String>, HeaderMap, Body<LeaveOrder>) -> Answer<Told> + Clone
{
    move |State(admin), caller, Path(id), headers, body| {
        Box::pin(async move {
            caller.authorize(&Resource::Server).await?;
            let order = body.parse_or_default()?;
            let leaver = Leaver::find(&admin, named, &id).await?;
            let plan = leaver.plan(&admin, way).await?;
            // Told again, it goes on.
            if !plan.is_told {
                refuse(&plan.obstacles, order.force)?;
            }
            let basis = basis_of(&headers)?.or(basis_revision(plan.revision));
            let reason = format!("decommissioned by {}", caller.principal.name());
            let command = leaver.command(Some(way), reason, basis)?;
            admin.propose(command, &leaver.name()).await?;
            Ok((StatusCode::ACCEPTED, Json(plan)))
        })
    }
}

/// The handler that takes it back.
fn keep(
    named: Named,
) -> impl Fn(State<Admin>, Caller, Path<String>, HeaderMap) -> Answer<StatusCode> + Clone {
    move |State(admin), caller, Path(id), headers| {
        Box::pin(async move {
            caller.authorize(&Resource::Server).await?;
            let leaver = Leaver::find(&admin, named, &id).await?;
            let command = leaver.command(None, String::new(), basis_of(&headers)?)?;
            admin.propose(command, &leaver.name()).await?;
            Ok(StatusCode::NO_CONTENT)
        })
    }
}

/// Who is asked about, in the newest map.
struct Leaver {
    map: Arc<ClusterMap>,
    who: Who,
}

impl Leaver {
    async fn find(admin: &Admin, named: Named, id: &str) -> Result<Self, AdminError> {
        let map = admin.map().await?;
        let who = match named {
            Named::Node => Who::Node(find_node(&map, id)?.id),
            Named::Drive => Who::Drive(find_drive(&map, id)?.id),
        };
        Ok(Self { map, who })
    }

    fn name(&self) -> String {
        match self.who {
            Who::Node(node) => format!("node {node}"),
            Who::Drive(drive) => format!("drive {drive}"),
        }
    }

    async fn plan(&self, admin: &Admin, way: Way) -> Result<LeavePlan, AdminError> {
        let departure = Departure {
            map: Arc::clone(&self.map),
            who: self.who,
            lost: way == Way::Lost,
            is_told: self.leaves_by(way),
            control_voters: (admin.control_voters)(),
            space: (admin.drive_space)(),
        };
        compute(move || departure.plan()).await
    }

    /// Whether it was told so already.
    fn leaves_by(&self, way: Way) -> bool {
        match self.who {
            Who::Node(node) => {
                let node = self.map.nodes.get(&node);
                let is_leaving = |n: &Node| n.leaving_since.is_some();
                node.is_some_and(|n| is_leaving(n) && n.lost == (way == Way::Lost))
            }
            Who::Drive(drive) => {
                let drive = self.map.drives.get(&drive);
                drive.is_some_and(|drive| drive.state == state_of(way))
            }
        }
    }

    /// Tells it to leave some way, or to stay.
    fn command(
        &self,
        way: Option<Way>,
        reason: String,
        based_on: Option<Basis>,
    ) -> Result<command::Kind, AdminError> {
        Ok(match self.who {
            Who::Node(node) => command::Kind::SetNodeLeaving(SetNodeLeaving {
                node_id: node.0,
                leaving: way.is_some(),
                lost: way == Some(Way::Lost),
                based_on,
            }),
            Who::Drive(drive) => {
                let (state, reason) = match way {
                    Some(way) => (state_of(way), reason),
                    None => self.state_when_kept(&self.map.drives[&drive])?,
                };
                command::Kind::SetDriveState(SetDriveState {
                    drive_id: Bytes::copy_from_slice(drive.0.as_bytes()),
                    state: state.into(),
                    reason,
                    based_on,
                })
            }
        })
    }

    /// How a drive is that stays after all, and why.
    fn state_when_kept(&self, drive: &Drive) -> Result<(DriveState, String), AdminError> {
        let node = self.map.nodes.get(&drive.node);
        if node.is_some_and(|node| node.leaving_since.is_some()) {
            let message =
                format!("{} is being removed together with node {}", self.name(), drive.node);
            let remedy = format!("`lakeport admin node keep ALIAS {}` keeps both", drive.node);
            return Err(wrong_state(message).with_remedy(remedy));
        }
        Ok(match drive.state {
            DriveState::DriveDraining => (DriveState::DriveOk, String::new()),
            // Its node says how it is, once it answers.
            DriveState::DriveFailed => (DriveState::DriveDown, String::new()),
            as_it_is => (as_it_is, drive.reason.clone()),
        })
    }
}

fn state_of(way: Way) -> DriveState {
    match way {
        Way::Drain => DriveState::DriveDraining,
        Way::Lost => DriveState::DriveFailed,
    }
}

fn wrong_state(message: String) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, "WrongState", message)
}

/// A node that is part of the store.
pub(crate) fn find_node<'a>(map: &'a ClusterMap, id: &str) -> Result<&'a Node, AdminError> {
    let number = id.parse().map(NodeId);
    let number = number.map_err(|_| AdminError::invalid(format!("'{id}' is not a node number")))?;
    let node = map.nodes.get(&number).ok_or_else(|| no_such_node(id))?;
    match node.state {
        NodeState::NodeRemoved => Err(wrong_state(format!("node {id} was removed"))),
        _ => Ok(node),
    }
}

/// A drive that is part of the store.
pub(crate) fn find_drive<'a>(map: &'a ClusterMap, id: &str) -> Result<&'a Drive, AdminError> {
    let uuid = id.parse::<DriveId>();
    let uuid = uuid
        .map_err(|_| AdminError::invalid(format!("'{id}' is not a drive ID: expected a UUID")))?;
    let drive = map.drives.get(&uuid).ok_or_else(|| no_such_drive(id))?;
    match drive.is_gone() {
        true => Err(wrong_state(format!("drive {id} was removed or replaced"))),
        false => Ok(drive),
    }
}

/// Runs what may take a second where it holds up nobody.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AdminError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|e| AdminError::new(ErrorClass::Internal, "Internal", e.to_string()))
}
