//! The gateway over metadata in memory, and the listener through real connections.
#![allow(clippy::unwrap_used, reason = "helpers of a test binary")]

mod catalog_proof;
mod decision;
mod grants;
mod key_policies;
mod oauth;
mod provider;
mod proxies;
mod sessions;
mod shared_files;
mod table_rights;
mod vending;
mod web_identity;
mod world;
