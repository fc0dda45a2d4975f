//! Usage, quotas and lifecycle rules of buckets.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show a bucket's size and object counts; `s3:ListBucketVersions` on it also permits this
    GET_BUCKET_USAGE: Get "/buckets/{name}/usage", DataUsageInfo, () => BucketUsage;
    /// List a page of the buckets whose usage the caller may see
    LIST_BUCKET_USAGE: Post "/bucket-usage", DataUsageInfo, BucketUsageQuery => BucketUsagePage;
    /// Show a bucket's quota and usage
    GET_QUOTA: Get "/buckets/{name}/quota", GetBucketQuota, () => Quota;
    /// Set or remove a bucket's quota
    PUT_QUOTA: Put "/buckets/{name}/quota", SetBucketQuota, QuotaSpec => Quota, conditional;
    /// Show a bucket's policy with its revision
    GET_BUCKET_POLICY: Get "/buckets/{name}/policy", GetBucketPolicy, () => BucketPolicy;
    /// Set or remove a bucket's policy
    PUT_BUCKET_POLICY: Put "/buckets/{name}/policy", PutBucketPolicy, BucketPolicySpec => (), planned;
    /// Create a presigned URL for an object, as a temporary session of the caller
    CREATE_DOWNLOAD_LINK: Post "/buckets/{name}/links", GetObject, DownloadLinkRequest => DownloadLink;
    /// Show what a bucket's lifecycle rules have done
    GET_LIFECYCLE_STATUS: Get "/buckets/{name}/lifecycle", GetLifecycleConfiguration, () => LifecycleStatus;
    /// List a page of what a bucket's lifecycle rules would delete, and change nothing
    PREVIEW_LIFECYCLE: Post "/buckets/{name}/lifecycle/dry-run", GetLifecycleConfiguration, LifecycleDryRun => LifecyclePage;
}

/// What a bucket holds. Incomplete multipart uploads are not counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketUsage {
    /// Bucket name.
    pub bucket: String,
    /// Size of all versions, before erasure coding.
    pub bytes: u64,
    /// Keys whose current version is not a delete marker.
    pub objects: u64,
    /// Current and noncurrent versions, without delete markers.
    pub versions: u64,
    /// Current and noncurrent delete markers.
    pub delete_markers: u64,
    /// Size of the deleted and overwritten objects that are retained for shares. Only those that are noncurrent versions too are in `bytes`.
    #[serde(default)]
    pub retained_bytes: u64,
    /// Retained objects and delete markers.
    #[serde(default)]
    pub retained_objects: u64,
    /// Its recovery window, if it has one. A listing leaves it out, so that it is the same on a primary and its standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub recovery_window: Option<crate::RecoveryWindow>,
    /// False while the bucket is still being counted: the numbers are too low then.
    pub complete: bool,
}

/// Which page of buckets to list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BucketUsageQuery {
    /// `next` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// The usage of up to 1,000 buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketUsagePage {
    /// In name order.
    pub buckets: Vec<BucketUsage>,
    /// Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A quota to set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct QuotaSpec {
    /// Most bytes of all object versions; 0 removes the quota.
    pub bytes: u64,
}

/// The quota of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quota {
    /// Bucket name.
    pub bucket: String,
    /// 0 if it has none.
    pub bytes: u64,
    /// Bytes of all object versions; absent without a quota, and while they are being counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_bytes: Option<u64>,
    /// For the `If-Match` header of an update.
    #[serde(default)]
    pub revision: u64,
}

/// Versions that stayed for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spared {
    /// The table that may need them, or Object Lock.
    pub reason: String,
    /// How many.
    pub versions: u64,
}

/// One run of a bucket's lifecycle rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecycleRun {
    /// RFC 3339, UTC.
    pub started_at: String,
    /// RFC 3339, UTC; absent while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<String>,
    /// Versions that were evaluated.
    pub scanned: u64,
    /// Versions and delete markers that were expired or deleted.
    pub expired: u64,
    /// Their size.
    pub expired_bytes: u64,
    /// What was due and stayed.
    pub spared: Vec<Spared>,
}

/// The lifecycle job of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecycleStatus {
    /// Bucket name.
    pub bucket: String,
    /// Enabled rules that expire versions.
    pub rules: u64,
    /// The last run that ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub last: Option<LifecycleRun>,
    /// The run in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub running: Option<LifecycleRun>,
    /// Why that can't continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// What a dry run evaluates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LifecycleDryRun {
    /// Evaluate the rules as of this long from now, such as `30d` (default: now).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Also evaluate disabled rules.
    #[serde(default)]
    pub include_disabled: bool,
    /// `next` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A version that is due.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecycleFinding {
    /// Object key.
    pub key: String,
    /// Version ID.
    pub version_id: String,
    /// Bytes.
    pub size: u64,
    /// ID of the rule.
    pub rule: String,
    /// `expire`, `delete-noncurrent` or `remove-marker`.
    pub action: String,
    /// Why it would stay all the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spared_for: Option<String>,
}

/// A page of a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecyclePage {
    /// Versions that were evaluated.
    pub scanned: u64,
    /// Those that are due.
    pub findings: Vec<LifecycleFinding>,
    /// Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The object to link to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DownloadLinkRequest {
    /// Its key.
    pub key: String,
    /// Lifetime, from `15m` to `7d`.
    pub expires: String,
}

/// A presigned URL. It stops working when its creator's access key or permission is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DownloadLink {
    /// Downloads the current version.
    pub url: String,
    /// RFC 3339, UTC.
    pub expires_at: String,
}

/// The policy of a bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BucketPolicy {
    /// The JSON document; empty if the bucket has none.
    pub policy: String,
    /// For the `If-Match` header of an update; 0 without a policy and a public access block.
    pub revision: u64,
}

/// A new policy for a bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BucketPolicySpec {
    /// The JSON document. An empty one removes the policy, and needs `s3:DeleteBucketPolicy` instead.
    pub policy: String,
}
