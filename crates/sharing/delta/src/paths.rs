//! The base paths of the API.

/// Where the API is mounted. Profiles name the first.
pub const BASES: [&str; 3] = ["/_delta-sharing/v1", "/delta-sharing/v1", "/delta-sharing"];

/// The endpoint in the profile of an OIDC token. Its ID selects the identity provider for a sign-in, and grants nothing.
pub(crate) const FEDERATED_BASE: &str = "/_delta-sharing/v1/federation/{policy}";
