//! Access policies.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

routes! {
    /// List policies
    LIST_POLICIES: Get "/policies", ListPolicies, () => PolicyList;
    /// Show a policy
    GET_POLICY: Get "/policies/{name}", GetPolicy, () => Policy;
    /// Store a policy document
    PUT_POLICY: Put "/policies/{name}", CreatePolicy, PolicyDocument => (), planned;
    /// Remove an unattached policy
    DELETE_POLICY: Delete "/policies/{name}", DeletePolicy, () => (), planned;
    /// Say whether a request would be allowed, and by which statements
    EXPLAIN_ACCESS: Post "/explain", GetPolicy, AccessQuestion => AccessExplanation;
}

/// A named policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Policy {
    /// Policy name.
    pub name: String,
    /// Whether it comes with the server.
    pub built_in: bool,
    /// The document as it was stored.
    #[schema(value_type = PolicyDocument)]
    pub document: Value,
    /// For the `If-Match` header of an update; 0 for a built-in policy.
    pub revision: u64,
    /// RFC 3339, UTC; absent for a built-in policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<String>,
}

/// All policies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PolicyList {
    /// Built-in ones first.
    pub policies: Vec<Policy>,
}

/// A policy in the format of AWS IAM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PolicyDocument {
    /// `2012-10-17`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Optional identifier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// One statement, or a list of them.
    pub statement: Value,
}

/// A request to evaluate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessQuestion {
    /// A user name, an access key ID, `root` or `anonymous`.
    pub user: String,
    /// Such as `s3:GetObject`.
    pub action: String,
    /// `BUCKET[/KEY]`, `WAREHOUSE[/NAMESPACE[/TABLE]]`, an `s3://` URL or an ARN (default: the store).
    #[serde(default)]
    pub resource: String,
    /// Condition keys as `KEY=VALUE`, such as `aws:SourceIp=10.0.0.1`.
    #[serde(default)]
    pub context: Vec<String>,
}

/// The statement by which one policy decides a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MatchedStatement {
    /// Policy name, or a grant in words; absent for the bucket's policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Its `Sid`, or `#` and its position; empty for a grant.
    pub statement: String,
    /// `Allow` or `Deny`.
    pub effect: String,
}

/// A decision with its reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessExplanation {
    /// Whether the request would be allowed.
    pub allowed: bool,
    /// Why.
    pub reason: String,
    /// The ARN that was evaluated.
    pub resource: String,
    /// Of each policy that has one.
    pub statements: Vec<MatchedStatement>,
}
