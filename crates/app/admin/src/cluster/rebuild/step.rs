//! The steps of an automatic rebuild, with their control commands and audit records.

use bytes::Bytes;
use lakeport_gateway::Gateway;
use lakeport_gateway::audit::{Api, AuditLog, Event};
use lakeport_iam::Action;
use lakeport_metadata::MetadataError;
use lakeport_metadata::control::{ClusterMap, Drive, GIVEN_UP_AUTOMATICALLY, basis_revision};
use lakeport_proto::control::{DriveState, SetDriveState, command, outcome};
use lakeport_types::{DriveId, NodeId};

/// The principal in the audit log. No user can have this name.
const AUDIT_PRINCIPAL: &str = "lakeport:rebuild";
/// The suffix of a drive's reason that makes its drain resume when the drive returns.
const WHILE_DRAINING: &str = " while draining";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A node, with all its drives.
    Node(NodeId),
    /// A drive of a running node.
    Drive(DriveId),
}

/// An action of the control leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Marks the target's drives as failed, so that their shards are rebuilt on other drives.
    GiveUp(Target),
    /// Puts a drive that was given up back into service.
    Readmit(DriveId),
}

impl Target {
    /// Returns the target's drives that are not given up yet.
    pub(super) fn drives(self, map: &ClusterMap) -> impl Iterator<Item = &Drive> {
        let drives = map.drives.values().filter(|drive| !drive.is_given_up());
        drives.filter(move |drive| self == Self::Node(drive.node) || self == Self::Drive(drive.id))
    }

    pub(super) fn name(self, map: &ClusterMap) -> String {
        match self {
            Self::Node(node) => format!("node {node}"),
            Self::Drive(id) => map.drives.get(&id).map_or_else(
                || format!("drive {id}"),
                |drive| format!("drive {} of node {}", drive.label, drive.node),
            ),
        }
    }
}

impl Step {
    /// The name of the step in metrics and in the audit log.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::GiveUp(Target::Node(_)) => "give_up_node",
            Self::GiveUp(Target::Drive(_)) => "give_up_drive",
            Self::Readmit(_) => "readmit_drive",
        }
    }

    /// Each command is conditional, and is refused if its drive has changed since `map`.
    pub(super) fn commands(self, map: &ClusterMap) -> Vec<SetDriveState> {
        let set = |drive: &Drive, state: DriveState, reason: String| SetDriveState {
            drive_id: Bytes::copy_from_slice(drive.id.0.as_bytes()),
            state: state.into(),
            reason,
            based_on: basis_revision(drive.revision),
        };
        let give_up = |drive: &Drive| {
            let suffix = match drive.state {
                DriveState::DriveDraining => WHILE_DRAINING,
                _ => "",
            };
            let reason = format!("{GIVEN_UP_AUTOMATICALLY}{suffix}");
            set(drive, DriveState::DriveFailed, reason)
        };
        let readmit = |drive: &Drive| {
            if drive.reason.ends_with(WHILE_DRAINING) {
                set(drive, DriveState::DriveDraining, String::new())
            } else {
                // The drive's node then reports the real state.
                set(drive, DriveState::DriveDown, "returned".to_owned())
            }
        };
        match self {
            Self::GiveUp(target) => target.drives(map).map(give_up).collect(),
            Self::Readmit(id) => map.drives.get(&id).map(readmit).into_iter().collect(),
        }
    }

    /// Proposes the step, and writes an audit record before and after it. Returns `false` if a
    /// command was refused. After an error the outcome of the step is unknown.
    pub async fn execute(
        self,
        map: &ClusterMap,
        gateway: &Gateway,
        audit: &dyn AuditLog,
    ) -> Result<bool, MetadataError> {
        let detail = match self {
            Self::GiveUp(Target::Node(node)) => format!("{} node={node}", self.as_str()),
            Self::GiveUp(Target::Drive(id)) | Self::Readmit(id) => {
                let name = Target::Drive(id).name(map);
                format!("{} drive={id} ({name})", self.as_str())
            }
        };
        let request_id = gateway.random().next_u64();
        let time_ms = gateway.clock().wall().0;
        let event = |status: Option<u16>| Event {
            request_id,
            api: Api::Admin,
            method: http::Method::POST,
            action: Some(Action::DriveAdmin),
            principal: Some(AUDIT_PRINCIPAL.to_owned()),
            detail: detail.clone(),
            status,
            is_complete: status.is_some(),
            time_ms,
            ..Event::default()
        };
        audit.begin_change(event(None)).await;
        let mut result = Ok(true);
        for change in self.commands(map) {
            let command = command::Kind::SetDriveState(change);
            let outcome = gateway.metadata().propose_control(command).await;
            result = outcome.map(|outcome| !matches!(outcome, outcome::Kind::Refused(_)));
            if !matches!(result, Ok(true)) {
                break;
            }
        }
        let status = match result {
            Ok(true) => 200,
            Ok(false) => 412,
            Err(_) => 503,
        };
        tracing::warn!(status, "automatic rebuild: {detail}");
        audit.end_change(event(Some(status))).await;
        result
    }
}
