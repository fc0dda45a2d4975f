//! Routes that drain a node or a drive, declare it lost, or cancel either.
//!
//! Each operation can be previewed, and an unsafe one is refused unless it is forced. The handlers
//! only change the cluster map: workers and group leaders move the data and the voters.

use super::decommission_checks::refuse;
use super::decommission_plan::{Decommission, Target};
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
        .on(&api::PLAN_NODE_DRAIN, preview(TargetKind::Node, Mode::Drain))
        .on(&api::DRAIN_NODE, start(TargetKind::Node, Mode::Drain))
        .on(&api::PLAN_NODE_LOSS, preview(TargetKind::Node, Mode::Lost))
        .on(&api::DECLARE_NODE_LOST, start(TargetKind::Node, Mode::Lost))
        .on(&api::CANCEL_NODE_DRAIN, cancel(TargetKind::Node))
        .on(&api::PLAN_DRIVE_DRAIN, preview(TargetKind::Drive, Mode::Drain))
        .on(&api::DRAIN_DRIVE, start(TargetKind::Drive, Mode::Drain))
        .on(&api::PLAN_DRIVE_LOSS, preview(TargetKind::Drive, Mode::Lost))
        .on(&api::DECLARE_DRIVE_LOST, start(TargetKind::Drive, Mode::Lost))
        .on(&api::CANCEL_DRIVE_DRAIN, cancel(TargetKind::Drive))
}

/// What the id in a route's path refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetKind {
    Node,
    Drive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// The data is moved off while the target is still running.
    Drain,
    /// The target is gone permanently, and its data is rebuilt from other shards.
    Lost,
}

type HandlerFuture<T> = BoxFuture<'static, Result<T, AdminError>>;
type Accepted = (StatusCode, Json<LeavePlan>);

/// Builds a handler that returns the plan without changing anything.
fn preview(
    kind: TargetKind,
    mode: Mode,
) -> impl Fn(State<Admin>, Caller, Path<String>) -> HandlerFuture<Json<LeavePlan>> + Clone {
    move |State(admin), caller, Path(id)| {
        Box::pin(async move {
            caller.authorize(&Resource::Server).await?;
            let resolved = ResolvedTarget::find(&admin, kind, &id).await?;
            Ok(Json(resolved.plan(&admin, mode).await?))
        })
    }
}

fn start(
    kind: TargetKind,
    mode: Mode,
) -> impl Fn(State<Admin>, Caller, Path<String>, HeaderMap, Body<LeaveOrder>) -> HandlerFuture<Accepted>
+ Clone {
    move |State(admin), caller, Path(id), headers, body| {
        Box::pin(async move {
            caller.authorize(&Resource::Server).await?;
            let order = body.parse_or_default()?;
            let resolved = ResolvedTarget::find(&admin, kind, &id).await?;
            let plan = resolved.plan(&admin, mode).await?;
            // Repeating a request is idempotent, so the checks apply only to the first one.
            if !plan.is_told {
                refuse(&plan.obstacles, order.force)?;
                crate::request::confirm(resolved.consequence(mode, &plan))?;
            }
            let basis = basis_of(&headers)?.or(basis_revision(plan.revision));
            let reason = format!("decommissioned by {}", caller.principal.name());
            let command = resolved.command(Some(mode), reason, basis)?;
            admin.propose(command, &resolved.name()).await?;
            Ok((StatusCode::ACCEPTED, Json(plan)))
        })
    }
}

fn cancel(
    kind: TargetKind,
) -> impl Fn(State<Admin>, Caller, Path<String>, HeaderMap) -> HandlerFuture<StatusCode> + Clone {
    move |State(admin), caller, Path(id), headers| {
        Box::pin(async move {
            caller.authorize(&Resource::Server).await?;
            let resolved = ResolvedTarget::find(&admin, kind, &id).await?;
            let command = resolved.command(None, String::new(), basis_of(&headers)?)?;
            admin.propose(command, &resolved.name()).await?;
            Ok(StatusCode::NO_CONTENT)
        })
    }
}

struct ResolvedTarget {
    map: Arc<ClusterMap>,
    target: Target,
}

impl ResolvedTarget {
    async fn find(admin: &Admin, kind: TargetKind, id: &str) -> Result<Self, AdminError> {
        let map = admin.map().await?;
        let target = match kind {
            TargetKind::Node => Target::Node(find_node(&map, id)?.id),
            TargetKind::Drive => Target::Drive(find_drive(&map, id)?.id),
        };
        Ok(Self { map, target })
    }

    fn name(&self) -> String {
        match self.target {
            Target::Node(node) => format!("node {node}"),
            Target::Drive(drive) => format!("drive {drive}"),
        }
    }

    fn consequence(&self, mode: Mode, plan: &LeavePlan) -> String {
        let name = self.name();
        let change = match mode {
            Mode::Drain => format!("This drains and removes {name}."),
            Mode::Lost => format!("This declares {name} and all data on it permanently lost."),
        };
        plan.notes
            .iter()
            .fold(change, |text, note| format!("{text} Also, {}.", note.trim_end_matches('.')))
    }

    async fn plan(&self, admin: &Admin, mode: Mode) -> Result<LeavePlan, AdminError> {
        let decommission = Decommission {
            map: Arc::clone(&self.map),
            target: self.target,
            lost: mode == Mode::Lost,
            is_told: self.is_in_progress(mode),
            control_voters: (admin.control_voters)(),
            space: (admin.drive_space)(),
        };
        run_blocking(move || decommission.plan()).await
    }

    /// Whether the target is being decommissioned in this mode already.
    fn is_in_progress(&self, mode: Mode) -> bool {
        match self.target {
            Target::Node(node) => {
                let node = self.map.nodes.get(&node);
                let is_leaving = |n: &Node| n.leaving_since.is_some();
                node.is_some_and(|n| is_leaving(n) && n.lost == (mode == Mode::Lost))
            }
            Target::Drive(drive) => {
                let drive = self.map.drives.get(&drive);
                // A drive that was given up automatically would be readmitted, until an operator declares it lost.
                drive.is_some_and(|d| d.state == state_of(mode) && !d.is_given_up_automatically())
            }
        }
    }

    /// Builds the command that starts decommissioning, or cancels it if `mode` is `None`.
    fn command(
        &self,
        mode: Option<Mode>,
        reason: String,
        based_on: Option<Basis>,
    ) -> Result<command::Kind, AdminError> {
        Ok(match self.target {
            Target::Node(node) => command::Kind::SetNodeLeaving(SetNodeLeaving {
                node_id: node.0,
                leaving: mode.is_some(),
                lost: mode == Some(Mode::Lost),
                based_on,
            }),
            Target::Drive(drive) => {
                let (state, reason) = match mode {
                    Some(mode) => (state_of(mode), reason),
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

    /// Returns the state and the reason that a drive gets when its decommissioning is cancelled.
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
            // Its node reports the real state as soon as the drive responds.
            DriveState::DriveFailed => (DriveState::DriveDown, String::new()),
            unchanged => (unchanged, drive.reason.clone()),
        })
    }
}

fn state_of(mode: Mode) -> DriveState {
    match mode {
        Mode::Drain => DriveState::DriveDraining,
        Mode::Lost => DriveState::DriveFailed,
    }
}

fn wrong_state(message: String) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, "WrongState", message)
}

/// Looks up a node by its number, and refuses one that was removed.
pub(crate) fn find_node<'a>(map: &'a ClusterMap, id: &str) -> Result<&'a Node, AdminError> {
    let number = id.parse().map(NodeId);
    let number = number.map_err(|_| AdminError::invalid(format!("'{id}' is not a node number")))?;
    let node = map.nodes.get(&number).ok_or_else(|| no_such_node(id))?;
    match node.state {
        NodeState::NodeRemoved => Err(wrong_state(format!("node {id} was removed"))),
        _ => Ok(node),
    }
}

/// Looks up a drive by its UUID, and refuses one that was removed or replaced.
pub(crate) fn find_drive<'a>(map: &'a ClusterMap, id: &str) -> Result<&'a Drive, AdminError> {
    let uuid = id.parse::<DriveId>();
    let uuid = uuid
        .map_err(|_| AdminError::invalid(format!("'{id}' is not a drive ID: expected a UUID")))?;
    let drive = map.drives.get(&uuid).ok_or_else(|| no_such_drive(id))?;
    if drive.is_gone() {
        Err(wrong_state(format!("drive {id} was removed or replaced")))
    } else {
        Ok(drive)
    }
}

/// Runs planning on a blocking thread, because it can take a second in a large cluster.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AdminError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|e| AdminError::new(ErrorClass::Internal, "Internal", e.to_string()))
}
