//! Maintenance of Iceberg tables (compaction, snapshot expiry and removal of unreferenced files)
//! and of Delta tables (compaction and checkpoints, in [`delta`]).
//!
//! [`MaintainedCatalog`] builds a catalog together with its maintenance. [`config`] resolves the
//! settings of a job for a table, and [`Maintenance`] visits all tables and runs the jobs that are
//! due. Results are stored in the table's location ([`runs`]), so any node can report them
//! ([`mod@status`], [`mod@overview`]). Every step can be interrupted anywhere, and can run on two
//! nodes at once. The catalog is used only through [`lakeport_catalog::extension`].
//!
//! **Invariant:** no file is deleted that a snapshot of the table refers to, that a writer may be
//! about to commit, or that a reader may still be reading. A file counts as needed unless it is
//! known not to be. Only an erasure ([`erase`]) does not wait for readers.

mod board;
mod compact;
mod config;
mod delta;
mod delta_entries;
mod erase;
mod expire;
mod health;
mod job_config;
mod observe;
mod overview;
mod progress;
mod removal_check;
mod rounds;
mod router;
mod routes;
mod runs;
mod status;
mod sweep;
mod undone;
mod wiring;
mod work;

pub use rounds::Maintenance;
pub use wiring::MaintainedCatalog;

use lakeport_catalog::extension::{CatalogApi, Error, is_gc_disabled};
use lakeport_iceberg_format::TableMetadata;
use lakeport_table_write::RewriteMode;
use lakeport_types::TimestampMs;
use std::time::Duration;

/// The longest time for which a query issues URLs, with a margin for clock skew.
const QUERY_TIME_MAX: Duration = Duration::from_hours(2);

/// Returns how long a recipient may still read a file by a share's URL after it has left the table.
async fn reading_time(api: &CatalogApi, now: TimestampMs) -> Result<Duration, Error> {
    let view = api.view().await?;
    Ok(api.gateway().longest_url_ttl(&view, now) + QUERY_TIME_MAX)
}

/// Returns the trusted time for expiry and deletion, or an error while cluster time is paused.
async fn cluster_time(api: &CatalogApi) -> Result<TimestampMs, Error> {
    let now = api.view().await?.cluster_time();
    now.map_err(|paused| Error::invalid(paused.to_string()))
}

/// Returns why a table is exempt from maintenance, regardless of its configuration.
fn exemption(table: &TableMetadata) -> Option<&'static str> {
    if is_gc_disabled(table) {
        Some("the table has gc.enabled=false: its files may be needed elsewhere")
    } else {
        encryption(table)
    }
}

/// Like [`exemption`], but a rewrite of all files ignores `gc.enabled`, because it is an explicit
/// request and deletes nothing.
fn exemption_from(mode: RewriteMode, table: &TableMetadata) -> Option<&'static str> {
    match mode {
        RewriteMode::Compact => exemption(table),
        RewriteMode::All { .. } => encryption(table),
    }
}

fn encryption(table: &TableMetadata) -> Option<&'static str> {
    let is_encrypted = table.properties().contains_key("encryption.key-id")
        || !table.encryption_keys().is_empty()
        || table.snapshots().iter().any(|s| s.key_id().is_some());
    is_encrypted.then_some("the table is encrypted, so the server can't read its manifests")
}
