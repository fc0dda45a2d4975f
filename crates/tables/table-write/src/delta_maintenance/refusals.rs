//! Which tables are left alone, because something of theirs would not be kept right.

use super::MaintenanceError;
use crate::delta_features::{WRITER_VERSION_MAX, is_preserved};
use lakeport_table_read::TableSnapshot;

/// Writer features that compaction does not support, but that need no data files beyond those in the log.
const VACUUM_ONLY: [&str; 6] = [
    "icebergCompatV1",
    "icebergCompatV2",
    "icebergCompatV3",
    "icebergWriterCompatV1",
    "icebergWriterCompatV3",
    "materializePartitionColumns",
];

/// Types of columns whose values are the same after they were read and written.
const TYPES: [&str; 17] = [
    "array",
    "binary",
    "boolean",
    "byte",
    "date",
    "decimal",
    "double",
    "float",
    "integer",
    "long",
    "map",
    "short",
    "string",
    "struct",
    "timestamp",
    "timestamp_ntz",
    "variant",
];

/// Checks that files of the table may be written again.
pub(super) fn check_rewritable(snapshot: &TableSnapshot) -> Result<(), MaintenanceError> {
    check_version(snapshot)?;
    let features = snapshot.log()?.writer_features();
    if let Some(feature) = features.iter().find(|feature| !is_preserved(feature)) {
        return Err(MaintenanceError::refused(format!(
            "the table has the feature '{feature}', which compaction does not support: optimize the table with an engine that supports the feature"
        )));
    }
    match snapshot.schema.types.iter().find(|name| !TYPES.contains(&name.as_str())) {
        Some(name) => Err(MaintenanceError::refused(format!(
            "the table has a column of type '{name}', which compaction can't write"
        ))),
        None => Ok(()),
    }
}

/// Checks that it is known which files the table needs. `vacuumProtocolCheck` asks for no less.
pub(super) fn check_sweepable(snapshot: &TableSnapshot) -> Result<(), MaintenanceError> {
    check_version(snapshot)?;
    let features = snapshot.log()?.writer_features();
    match features.iter().find(|name| !is_preserved(name) && !VACUUM_ONLY.contains(&name.as_str()))
    {
        Some(feature) => Err(MaintenanceError::refused(format!(
            "the table has the feature '{feature}', which vacuum does not support: it may need files that its log does not list"
        ))),
        None => Ok(()),
    }
}

fn check_version(snapshot: &TableSnapshot) -> Result<(), MaintenanceError> {
    let version = snapshot.protocol.min_writer_version;
    if version <= WRITER_VERSION_MAX {
        Ok(())
    } else {
        Err(MaintenanceError::refused(format!(
            "the table requires writer version {version}, which is not supported"
        )))
    }
}
