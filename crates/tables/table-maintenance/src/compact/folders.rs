//! Where compaction puts new files.

use lakeport_catalog::extension::{Error, Place};
use lakeport_iceberg_format::TableMetadata;
use lakeport_table_write::Folder;

/// The URL of a folder of a table. `places` are the locations that the table owns, the current one first.
///
/// # Errors
/// A property names a folder that the table does not own.
pub(super) fn owned_folder(
    places: &[Place],
    table: &TableMetadata,
    folder: Folder,
) -> Result<String, Error> {
    let (property, path) = folder.configured(table).unwrap_or(("", folder.name()));
    let owned = places.iter().find_map(|place| place.inside(path).ok());
    owned.map(|place| place.url()).ok_or_else(|| {
        Error::invalid(format!(
            "table property {property} is '{path}', which is outside the table's own location; change or remove it"
        ))
    })
}
