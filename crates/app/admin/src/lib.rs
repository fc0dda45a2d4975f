//! The operators' API: JSON at `/_lakeport/admin/v1`, signed like S3 requests, described by an
//! OpenAPI document at `/_lakeport/admin/v1/openapi.json`.
//!
//! Routes and their types are declared in [`lakeport_admin_api`]. A handler authorises, then sends one command to
//! the control plane. A share is created only after its tables were read, so that a wrong path is
//! reported to the person who typed it and not to the recipient.
//!
//! **Invariant:** secrets leave once, in the answer that made them; they are stored sealed or as
//! hashes, and never logged.

mod access;
mod access_keys;
mod apply;
mod audit;
mod authority;
mod backups;
mod bucket_usage;
mod buckets;
mod clock;
mod cluster;
mod condition;
mod doctor;
mod drives;
mod dropped_tables;
mod error;
mod explain;
mod heal;
mod identity_providers;
mod info;
mod jobs;
mod json;
mod kms;
mod ldap;
mod ldap_sync;
mod links;
mod minio;
mod mirrors;
mod nodes;
mod plan;
mod policies;
mod ranges;
mod recipients;
mod recovery_window;
mod replication;
mod request;
mod restore;
mod router;
mod routes;
mod settings;
mod share_access;
mod share_maintenance;
mod shares;
mod signing_key;
mod skipped_events;
mod table_access;
mod table_check;
mod table_clients;
mod table_erasure;
mod tables;
mod tokens;
mod user_groups;
mod users;

pub use authority::AuthorityRotation;
pub use backups::{BACKUP_CONFIG, BackupService, SealingKeyRotation};
pub use cluster::rebuild;
pub use cluster::{
    Behind, Disks, DriveSpace, GroupBoard, GroupStatus, GroupStatuses, HealBacklog, HealthSummary,
    RecoveredVoters, Redundancy, against_stopping, against_stopping_zone,
};
pub use error::AdminError;
pub use jobs::JobBoard;
pub use lakeport_admin_api::ErrorBody;
pub use ldap_sync::LdapSync;
pub use mirrors::Mirrors;
pub use nodes::{Build, NodeBuilds};
pub use request::confirm;
pub use router::{
    Admin, AdminSettings, ControlVoters, DriveReplacer, DriveSpaces, Suspicion, router,
};
pub use shares::discovery::ShareDiscovery;
pub use shares::state::{StateSummary, watch_table_states};
