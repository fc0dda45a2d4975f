//! The state of each shared table, with its causes and remedies (`docs/internals/adr/0048-table-states.md`).
//!
//! [`derive::derive`] decides a state, and `record` stores it in control state, from which lists, health, metrics, events and the
//! portal take it. A job does both for all tables, and a request for one share does both for the tables that it shows.

mod audience;
mod derive;
mod filter_text;
mod job;
mod mirror;
mod record;
mod remedies;
pub(super) mod repair;
mod show;
mod summary;

pub use job::watch_table_states;
pub(crate) use mirror::Fault as MirrorFault;
pub(crate) use remedies::passage;
pub(crate) use show::add_recorded;
pub(super) use show::{Scope, control_warnings, describe, refusal};
pub use summary::StateSummary;

/// Why a table or volume whose bucket was deleted is not served.
pub(super) fn bucket_deleted(bucket: &str) -> String {
    format!(
        "bucket '{bucket}' was deleted since it was shared, and a later bucket of that name is not shared"
    )
}
