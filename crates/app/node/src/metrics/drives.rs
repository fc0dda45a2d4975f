//! The gauges of this node's drives. The cluster map says which there are, so a missing drive has its series too.

use crate::drive_set::DriveSet;
use lakeport_drive::DriveState;
use lakeport_jobs::Gauges;
use lakeport_metadata::control::{ClusterMap, Drive};
use lakeport_proto::control::DriveState as MapState;
use lakeport_shard::ShardStore;
use lakeport_types::NodeId;

const FAILED: u8 = 0;

pub(super) fn gauges(node: NodeId, map: &ClusterMap, drives: &DriveSet) -> Gauges {
    let statuses = drives.shards().drives();
    let open = drives.open_drives();
    let mut gauges = Gauges::default();
    for drive in map.drives.values().filter(|drive| drive.node == node && is_expected(drive)) {
        let id = drive.id.to_string();
        // The map has the path at which the drive was added, and it may be mounted elsewhere now.
        let mount = open.iter().find(|(id, _)| *id == drive.id).map(|(_, at)| &at.mount);
        let path = mount.map_or_else(|| drive.label.clone(), |path| path.display().to_string());
        let labels = [("drive", id.as_str()), ("path", path.as_str())];
        let status = statuses.iter().find(|status| status.drive == drive.id);
        let state = state_number(drive.state, status.map(|status| &status.state));
        gauges.set("lakeport_drive_state", &labels, state);
        if let Some(status) = status.filter(|_| state != FAILED) {
            let used = status.total_bytes.saturating_sub(status.free_bytes);
            gauges.set("lakeport_drive_used_bytes", &labels, used as f64);
            gauges.set("lakeport_drive_free_bytes", &labels, status.free_bytes as f64);
        }
    }
    gauges
}

/// Whether the drive should work. One that was given up automatically still waits for an operator's decision.
fn is_expected(drive: &Drive) -> bool {
    !drive.is_given_up() || drive.is_given_up_automatically()
}

/// The value of `lakeport_drive_state`. `found` is `None` if the drive is not open.
fn state_number(recorded: MapState, found: Option<&DriveState>) -> u8 {
    match (recorded, found) {
        // A slow drive is recorded as down once it hangs.
        (MapState::DriveFailed, _)
        | (MapState::DriveDown, Some(DriveState::Slow { .. }))
        | (_, None | Some(DriveState::Failed { .. } | DriveState::Closed)) => FAILED,
        (_, Some(DriveState::Ok)) => 1,
        (_, Some(DriveState::Full)) => 2,
        (_, Some(DriveState::Starting)) => 3,
        (_, Some(DriveState::Slow { .. })) => 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_drive_that_is_missing_hung_or_given_up_has_failed() {
        let slow = DriveState::Slow { waiting: Duration::from_secs(40) };
        assert_eq!(state_number(MapState::DriveOk, None), FAILED);
        assert_eq!(state_number(MapState::DriveDraining, None), FAILED);
        assert_eq!(state_number(MapState::DriveDown, Some(&slow)), FAILED);
        assert_eq!(state_number(MapState::DriveFailed, Some(&DriveState::Ok)), FAILED);
        assert_eq!(state_number(MapState::DriveOk, Some(&slow)), 5);
        assert_eq!(state_number(MapState::DriveDown, Some(&DriveState::Starting)), 3);
    }
}
