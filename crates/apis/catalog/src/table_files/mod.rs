//! Which files in a table's locations belong to it, are still needed, or belong to another table.
//!
//! A purge uses this to choose what it deletes, and so does the unreferenced file removal of
//! `lakeport-table-maintenance`. Commits and registrations use [`deletion_race`] to avoid files
//! that the removal may delete.

mod borrowed;
mod column_ids;
mod converted;
mod deletion_race;
mod folders;
mod needed;
mod other_tables;
mod site;
mod stale_rewrite;
mod walk;

pub use borrowed::Borrowed;
pub(crate) use borrowed::SelfContained;
pub(crate) use deletion_race::FileStatus;
pub use deletion_race::{RemovalCheck, Target};
pub use folders::Folders;
pub(crate) use needed::FILES_MAX;
pub use needed::{MANIFESTS_MAX, Needed, name_of, on_own_thread};
pub use other_tables::OtherTables;
pub use site::{MARKS, Mark, Site};
pub(crate) use walk::pick_entries;
pub use walk::{fingerprint, if_readable};

use crate::error::Error;
use crate::location::Location;
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::TableLocations;
use lakeport_proto::control::EntryRow;

/// The locations that a table owns, the current one first. Files are never deleted in added
/// locations.
pub fn owned_locations(row: &EntryRow) -> Result<Vec<Location>, Error> {
    let locations = TableLocations::of(row);
    let owned = locations.iter().filter(|(_, kind)| kind.is_owned());
    owned.map(|(key, _)| Location::new(locations.bucket(), key)).collect()
}

/// Whether `gc.enabled` forbids deleting the table's files, which may be needed elsewhere. As in
/// Iceberg Java, every value other than `true` counts as false.
pub fn is_gc_disabled(table: &TableMetadata) -> bool {
    let gc = table.properties().get("gc.enabled");
    gc.is_some_and(|value| !value.eq_ignore_ascii_case("true"))
}
