//! Automatic rebuilds, and the maintenance holds that suspend them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show whether automatic rebuilds are on, their holds, and what they wait for
    GET_REBUILD: Get "/rebuild", ServerInfo, () => Rebuild;
    /// Suspend automatic rebuilds for `cluster`, or for the node with this number
    PUT_REBUILD_HOLD: Put "/rebuild/holds/{scope}", DriveAdmin, NewRebuildHold => RebuildHold;
    /// Release a maintenance hold, if there is one
    DELETE_REBUILD_HOLD: Delete "/rebuild/holds/{scope}", DriveAdmin, () => ();
}

/// The state of automatic rebuilds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rebuild {
    /// How long a drive or node may be down before it is rebuilt; null if automatic rebuilds are off.
    #[schema(required)]
    pub after_seconds: Option<u64>,
    /// The holds that are in force.
    pub holds: Vec<RebuildHold>,
    /// The notices of health, which may be some seconds old.
    pub notices: Vec<String>,
}

/// A maintenance hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebuildHold {
    /// `cluster`, or a node number.
    pub scope: String,
    /// RFC 3339, UTC.
    pub expires_at: String,
}

/// Replaces any hold of the same scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewRebuildHold {
    /// How long it lasts, such as `4h`; at most `30d`.
    pub duration: String,
}
