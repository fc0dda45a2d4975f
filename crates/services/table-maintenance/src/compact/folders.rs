//! Chooses the folders that compaction writes to.

use lakeport_catalog::extension::{Error, Location};
use lakeport_iceberg_format::TableMetadata;
use lakeport_table_write::{Folder, with_scheme_of};

/// Returns the URL of a table's data or metadata folder. `locations` are those that the table owns,
/// the current one first. Fails if a table property names a folder outside those locations.
pub(super) fn owned_folder(
    locations: &[Location],
    table: &TableMetadata,
    folder: Folder,
) -> Result<String, Error> {
    let (property, path) = folder.configured(table).unwrap_or(("", folder.name()));
    let owned = locations.iter().find_map(|location| location.inside(path).ok());
    owned.map(|location| with_scheme_of(table.location(), &location.url())).ok_or_else(|| {
        Error::invalid(format!(
            "table property {property} is '{path}', which is outside the table's own location; change or remove it"
        ))
    })
}
