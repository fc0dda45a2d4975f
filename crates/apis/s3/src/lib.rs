//! The S3 API in front of the object engine.
//!
//! A request passes `wire` (authentication, header normalisation, payload verification), then `s3s`
//! (routing and parsing), then `access` (the operation's allow-list and authorisation), and ends in
//! `ops`. Operations that touch further objects (copies, DeleteObjects) call
//! [`lakeport_gateway::Gateway::authorize`] again. This crate decides nothing about storage.
//!
//! **Invariant:** `s3s` is named only here and in `lakeport-s3-format`. An operation, parameter or
//! header that would change the result and is not implemented is refused with `NotImplemented`, and
//! nothing changes.

mod access;
mod answers;
mod api;
mod auth;
mod content;
mod convert;
mod cors;
mod delta;
mod error;
mod form;
mod framing;
mod headers;
mod listen;
mod ops;
mod payload;
mod protection;
mod query;
mod request_keys;
mod sts;
mod supported;
mod table_folders;
mod wire;

use lakeport_s3_format::xml;

pub use api::{S3Api, S3Settings};
pub use ops::lifecycle_rules;
pub use protection::{CatalogTables, DeleteProtection, Protected, SharedAs};
