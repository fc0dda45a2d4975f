//! The contract of the admin API: its routes, requests and responses, shared by the server and its clients.
//!
//! Each module declares the [`Route`]s of one noun next to their types. The server and the CLI are both checked against
//! these at compile time, and the [OpenAPI document](Document) is derived from them, doc comments included.
//!
//! **Invariant:** a client works with servers of the previous and of later releases. So a field that is added to a released type is an
//! `Option` or has a default, and is omitted from requests unless it is used. Responses ignore unknown fields, and their
//! enums keep unknown values. Types that hold a secret do not implement `Debug`.

// These doc comments are published as the OpenAPI document.
#![warn(missing_docs)]

#[macro_use]
mod open_enum;
#[macro_use]
mod route;

mod access;
mod access_keys;
mod audit;
mod backups;
mod blank_keys;
mod buckets;
mod clients;
mod clock;
mod cluster;
mod doctor;
mod drain;
mod drives;
mod dropped_tables;
mod error;
mod groups;
mod health;
mod identity_providers;
mod info;
mod jobs;
mod kms;
mod ldap;
pub mod minio_body;
mod mirrors;
mod nodes;
mod openapi;
mod policies;
mod properties;
mod ranges;
mod rebuild;
mod recipients;
mod recovery_window;
mod replication;
mod restore;
mod restrictions;
mod settings;
mod share_maintenance;
mod shared_table;
mod shares;
mod sharing_config;
mod space;
mod table_access;
mod table_options;
mod table_states;
mod tables;
mod tokens;
mod usage;
mod user_groups;
mod users;
mod webhooks;

pub use access::*;
pub use access_keys::*;
pub use audit::*;
pub use backups::*;
pub use blank_keys::NoBlankKeys;
pub use buckets::*;
pub use clients::*;
pub use clock::*;
pub use cluster::*;
pub use doctor::*;
pub use drain::*;
pub use drives::*;
pub use dropped_tables::*;
pub use error::*;
pub use groups::*;
pub use health::*;
pub use identity_providers::*;
pub use info::*;
pub use jobs::*;
pub use kms::*;
pub use lakeport_restrictions::{Rewrite, digest_of};
pub use ldap::*;
pub use mirrors::*;
pub use nodes::*;
pub use openapi::Document;
pub use policies::*;
pub use ranges::*;
pub use rebuild::*;
pub use recipients::*;
pub use recovery_window::*;
pub use replication::*;
pub use restore::*;
pub use restrictions::{RestrictingOption, Unrecorded};
pub use route::{BASE, Method, PLAN_BASE, Payload, Route};
pub use settings::*;
pub use share_maintenance::*;
pub use shared_table::*;
pub use shares::*;
pub use sharing_config::*;
pub use space::*;
pub use table_access::*;
pub use table_options::{StartVersion, TableOptionsView};
pub use table_states::*;
pub use tables::*;
pub use tokens::*;
pub use usage::*;
pub use user_groups::*;
pub use users::*;
pub use webhooks::*;
