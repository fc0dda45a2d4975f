//! OpenID Connect providers, whose tokens are exchanged for temporary credentials.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

routes! {
    /// List identity providers
    LIST_IDENTITY_PROVIDERS: Get "/identity-providers", ConfigGet, () => IdentityProviderList;
    /// Show an identity provider
    GET_IDENTITY_PROVIDER: Get "/identity-providers/{name}", ConfigGet, () => IdentityProvider;
    /// Add or update an identity provider, after fetching its discovery document
    PUT_IDENTITY_PROVIDER: Put "/identity-providers/{name}", ConfigUpdate, IdentityProviderSpec => IdentityProvider, planned;
    /// Remove an identity provider and revoke its credentials
    DELETE_IDENTITY_PROVIDER: Delete "/identity-providers/{name}", ConfigUpdate, () => (), planned;
}

/// An identity provider to add, or all settings of an existing one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IdentityProviderSpec {
    /// URL of the issuer or of its discovery document.
    pub config_url: String,
    /// Accepted audiences.
    pub client_ids: Vec<String>,
    /// The claim that names policies (default: `policy`, unless `rolePolicies` is set).
    #[serde(default)]
    pub policy_claim: String,
    /// Policies that the claim may name; `*` is a wildcard.
    #[serde(default)]
    pub allowed_policies: Vec<String>,
    /// Policies granted to every accepted token, instead of those in a claim.
    #[serde(default)]
    pub role_policies: Vec<String>,
    /// Accepted `sub` values; `*` is a wildcard.
    #[serde(default)]
    pub subjects: Vec<String>,
    /// Policies by the value of the claim that grants them, instead of `allowedPolicies`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub group_policies: BTreeMap<String, Vec<String>>,
    /// Its public keys, as the text of a JSON Web Key Set. Then `configUrl` is the `iss` value, and is not fetched.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub jwks: String,
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// Whether its tokens are accepted (default: true).
    #[serde(default = "enabled")]
    pub enabled: bool,
}

/// An identity provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct IdentityProvider {
    /// Provider name.
    pub name: String,
    /// Whether its tokens are accepted.
    pub enabled: bool,
    /// URL of its discovery document.
    pub config_url: String,
    /// The `iss` value of its tokens.
    pub issuer: String,
    /// Accepted audiences.
    pub client_ids: Vec<String>,
    /// The claim that names policies; empty if `rolePolicies` is used.
    pub policy_claim: String,
    /// Policies that the claim may name.
    pub allowed_policies: Vec<String>,
    /// Policies granted to every accepted token.
    pub role_policies: Vec<String>,
    /// Accepted `sub` values; empty accepts all.
    pub subjects: Vec<String>,
    /// Policies by the value of the claim that grants them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub group_policies: BTreeMap<String, Vec<String>>,
    /// Its stored public keys; absent if they are fetched.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub jwks: String,
    /// The role to name in `AssumeRoleWithWebIdentity`.
    pub role_arn: String,
    /// Free text.
    pub description: String,
    /// RFC 3339, UTC.
    pub created_at: String,
    /// RFC 3339, UTC.
    pub updated_at: String,
    /// For the `If-Match` header of an update.
    pub revision: u64,
}

/// All identity providers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct IdentityProviderList {
    /// Sorted by name.
    pub identity_providers: Vec<IdentityProvider>,
}

fn enabled() -> bool {
    true
}
