//! Replication to a standby store or to S3, and the change of a store's role.

mod copy;

pub use copy::{CopyStatus, RebuildLoss, RebuildReport};

use lakeport_diagnostics::Warning;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show the store's role, and how far each replica is behind
    GET_REPLICATION: Get "/replication", ServerInfo, () => ReplicationStatus;
    /// Start to replicate to an empty store or S3 prefix, or to a former replica or primary
    ADD_REPLICA: Put "/replication/replicas/{name}", Replication, ReplicaSpec => ();
    /// Pause or resume a replica, change its address, buckets or bandwidth limit, or start a comparison of listings
    UPDATE_REPLICA: Patch "/replication/replicas/{name}", Replication, ReplicaChange => ();
    /// Stop replicating to a replica, which keeps its data
    REMOVE_REPLICA: Delete "/replication/replicas/{name}", Replication, () => ();
    /// Compare the next page of objects and metadata with a replica
    VERIFY_REPLICA: Post "/replication/replicas/{name}/verify", Replication, ReplicaCheck => ReplicaCheckPage;
    /// List the next page of what a replica would lose by `discardChanges`
    LIST_DISCARDED: Post "/replication/replicas/{name}/divergence", Replication, DiscardQuery => DiscardPage;
    /// Swap roles with a standby, without loss
    SWITCH_OVER: Post "/replication/replicas/{name}/switchover", Replication, SwitchoverSpec => RoleChanged;
    /// Make this standby the primary
    PROMOTE: Post "/replication/promote", Replication, PromoteSpec => RoleChanged;
    /// Start to fill this empty store from an off-site backup
    REBUILD_FROM_COPY: Post "/replication/rebuild", Replication, CopyRebuildSpec => ();
    /// Make this store a standby; its primary sends this request
    ATTACH_STANDBY: Post "/replication/attach", Replication, StandbySpec => ();
}

/// How the nodes reach a replica.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReplicaAddress {
    /// `http(s)://HOST[:PORT]` of the standby or the S3 service.
    pub endpoint: String,
    /// For a standby, one with `admin:Replication` there. It is used once, and not stored.
    pub access_key: String,
    /// Its secret.
    pub secret_key: String,
    /// `s3://BUCKET/PREFIX` for an off-site backup; absent for a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The S3 region. The default is `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// For S3: 64 hexadecimal digits that encrypt the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Allows an endpoint without TLS that is not on this machine.
    #[serde(default)]
    pub allow_http: bool,
}

/// A new replica.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReplicaSpec {
    /// Where it is.
    pub address: ReplicaAddress,
    /// The buckets and warehouses to replicate; empty: all, also later ones.
    #[serde(default)]
    pub buckets: Vec<String>,
    /// Bytes per second of all nodes together, such as `100MB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<String>,
    /// Allows a former primary or replica to lose what this store lacks.
    #[serde(default)]
    pub discard_changes: bool,
    /// Requires an encrypted replica. Every off-site backup is one, and a standby is refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypt: bool,
}

/// An access key of the S3 service that has a copy.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CopyCredentials {
    /// Its ID.
    pub access_key: String,
    /// Its secret.
    pub secret_key: String,
}

/// Which page to list of what a replica would lose.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DiscardQuery {
    /// For a store or copy that is not added yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub replica: Option<ReplicaSpec>,
    /// `next` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// First stops all changes of the other store, so that the list is complete. A primary is fenced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop_writes: bool,
}

/// Something in which a replica would give way to its primary.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiscardedChange {
    /// `object`, `bucket`, `table` or `access`.
    pub kind: String,
    /// Such as `BUCKET/KEY`, once for each version, or `user NAME`.
    pub name: String,
    /// On the replica it would be `removed`, `replaced` or `added`. To add a token or a grant may undo its revocation.
    pub effect: String,
}

/// A page of what a replica would lose.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiscardPage {
    /// May be empty before the end.
    pub changes: Vec<DiscardedChange>,
    /// Absent at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// What to change of a replica.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReplicaChange {
    /// Whether objects and tables wait. Revocations go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// Bytes per second of all nodes together; `0` is unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<String>,
    /// Compares the listings of both sides, and repairs what differs.
    #[serde(default)]
    pub resync: bool,
    /// With `resync`: also reads and compares every byte.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub data: bool,
    /// With `resync`: lets a replica lose what this store lacks, and ends its drill.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard_changes: bool,
    /// A new `http(s)://HOST[:PORT]` of the same replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Allows that endpoint without TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_http: bool,
    /// For an off-site backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub credentials: Option<CopyCredentials>,
    /// For an off-site backup: its region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Further buckets and warehouses to replicate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add_buckets: Vec<String>,
    /// Replicates all buckets from now on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_buckets: bool,
    /// Requires an encrypted replica. Every off-site backup is one, and a standby is refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypt: bool,
}

/// Which page to compare.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReplicaCheck {
    /// `next` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Also reads every byte on both sides.
    #[serde(default)]
    pub data: bool,
}

/// The result of one page.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaCheckPage {
    /// Object versions and delete markers of the primary that were compared.
    pub versions: u64,
    /// What differs, and is not merely on its way.
    pub differences: Vec<String>,
    /// Absent at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A planned swap of roles.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SwitchoverSpec {
    /// How the standby's nodes reach this store.
    pub endpoint: String,
    /// What this store is called as a replica of the other.
    pub name: String,
}

/// A promotion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PromoteSpec {
    /// Also while the primary is alive, or the standby is incomplete.
    #[serde(default)]
    pub force: bool,
    /// For a drill: the epoch stays, so the primary is not fenced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
}

/// The result of a promotion or switchover.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RoleChanged {
    /// The epoch of the new primary.
    pub epoch: u64,
    /// What the request has confirmed, such as the time after which writes are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consequences: Vec<String>,
    /// The grants that were not applied.
    pub warnings: Vec<Warning>,
}

/// The copy to rebuild from.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CopyRebuildSpec {
    /// Where it is.
    pub address: ReplicaAddress,
    /// Also if the copy is incomplete.
    #[serde(default)]
    pub force: bool,
}

/// What a primary tells its new standby.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StandbySpec {
    /// Hexadecimal id of the primary and all its replicas.
    pub family: String,
    /// The primary's epoch.
    pub epoch: u64,
    /// The primary's cluster id.
    pub cluster: String,
    /// 64 hexadecimal digits that authenticate its further requests.
    pub key: String,
    /// The buckets that will be replicated; empty: all of the primary.
    #[serde(default)]
    pub buckets: Vec<String>,
    /// Whether only some buckets will be replicated.
    #[serde(default)]
    pub partial: bool,
    /// Allows a former primary to lose what it had not replicated.
    #[serde(default)]
    pub discard_changes: bool,
    /// The store keeps its role. For ten minutes, the key lets the primary compare contents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inspect: bool,
    /// With `inspect`: the store takes no more changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop_writes: bool,
}

/// A table with commits that a replica lacks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableLag {
    /// The location of a Delta table, or `WAREHOUSE/NAMESPACE/TABLE`.
    pub table: String,
    /// How many.
    pub commits: u64,
    /// Age of the oldest.
    pub lag_seconds: f64,
}

/// A replica, as its primary sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaStatus {
    /// Its name.
    pub name: String,
    /// Where it is.
    pub endpoint: String,
    /// `s3://BUCKET/PREFIX` of an off-site backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// Empty: all.
    pub buckets: Vec<String>,
    /// Bytes per second; 0 is unlimited.
    pub bandwidth: u64,
    /// `current`, `sending`, `comparing`, `paused`, `failing`, `drill`, or `diverged` if it has what this store has lost.
    pub state: String,
    /// Age of the oldest change that it lacks.
    pub lag_seconds: f64,
    /// Rows of the change log that it has not passed.
    pub pending_changes: u64,
    /// Progress of a comparison of listings.
    pub compared_versions: u64,
    /// The tables that are furthest behind, among the oldest pending changes.
    pub tables: Vec<TableLag>,
    /// Why the last attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// For the `If-Match` header of an update.
    #[serde(default)]
    pub revision: u64,
    /// What could not be sent, with the reasons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<String>,
    /// Of an off-site backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub copy: Option<CopyStatus>,
}

/// What a standby knows of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StandbyStatus {
    /// Whether all its tables are complete.
    pub consistent: bool,
    /// Whether it is consistent, and has heard from the primary in time.
    pub serves_recipients: bool,
    /// When its identities and tokens were last known to be current.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_at: Option<String>,
    /// It has at least every change from before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_as_of: Option<String>,
    /// Progress of a rebuild.
    pub rebuilt_versions: u64,
    /// Why the last attempt of a rebuild failed, or why replication is stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// It has changes that its primary has lost, so replication is stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub diverged: bool,
    /// Set when a rebuild has ended with losses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub losses: Option<RebuildReport>,
}

/// A store's part in replication.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationStatus {
    /// `primary`, `standby`, `draining` (in a switchover), `fenced` (a former primary), `drill` or `rebuilding`.
    pub role: String,
    /// Rises with each promotion.
    pub epoch: u64,
    /// Absent on a primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub standby: Option<StandbyStatus>,
    /// In the order of their names.
    pub replicas: Vec<ReplicaStatus>,
    /// Size of the deleted versions that are kept until every replica has passed their deletion.
    pub retained_bytes: u64,
    /// Grants that wait for their data, or that had not arrived at a promotion.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld: Vec<String>,
    /// About recovery windows and erasures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}
