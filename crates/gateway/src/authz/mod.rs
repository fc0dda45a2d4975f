//! Authorisation: the one place that decides whether a principal may act on a resource.

pub(crate) mod authorize;
pub(crate) mod bucket_policy;
pub(crate) mod explain;
pub(crate) mod overwriting;
pub(crate) mod resource;
pub(crate) mod table_lookup;
pub(crate) mod table_rights;
pub(crate) mod vending;
pub(crate) mod watched;
