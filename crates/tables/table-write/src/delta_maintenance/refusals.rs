//! Which tables are left alone, because something of theirs would not be kept right.

use super::MaintenanceError;
use crate::delta_features::{COMMON_FEATURES, WRITER_VERSION_MAX};
use lakeport_table_read::TableSnapshot;

/// Further writer features that a rewrite of data files preserves.
const KEPT: [&str; 2] = ["checkpointProtection", "typeWidening-preview"];

/// Further ones, which say how files are written, but not that a table needs others than its log names.
const WITHOUT_FILES: [&str; 10] = [
    "clustering",
    "icebergCompatV1",
    "icebergCompatV2",
    "icebergCompatV3",
    "materializePartitionColumns",
    "rowTracking",
    "variantShredding",
    "variantShredding-preview",
    "variantType",
    "variantType-preview",
];

/// Types of columns whose values are the same after they were read and written.
const TYPES: [&str; 16] = [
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
];

/// Checks that files of the table may be written again.
pub(super) fn check_rewritable(snapshot: &TableSnapshot) -> Result<(), MaintenanceError> {
    check_version(snapshot)?;
    let features = snapshot.log()?.writer_features();
    if let Some(feature) = first_unknown(&features, &[&COMMON_FEATURES, &KEPT]) {
        let why = match feature {
            "clustering" => "its rows would lose their clustering",
            "rowTracking" => "its rows would lose their ids",
            _ => "compaction does not support it",
        };
        return Err(MaintenanceError::refused(format!(
            "the table has the feature '{feature}', and {why}: optimize the table with an engine that supports the feature"
        )));
    }
    match first_unknown(&snapshot.schema.types, &[&TYPES]) {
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
    match first_unknown(&features, &[&COMMON_FEATURES, &KEPT, &WITHOUT_FILES]) {
        Some(feature) => Err(MaintenanceError::refused(format!(
            "the table has the feature '{feature}', which vacuum does not support: it may need files that its log does not list"
        ))),
        None => Ok(()),
    }
}

fn check_version(snapshot: &TableSnapshot) -> Result<(), MaintenanceError> {
    let version = snapshot.protocol.min_writer_version;
    match version <= WRITER_VERSION_MAX {
        true => Ok(()),
        false => Err(MaintenanceError::refused(format!(
            "the table requires writer version {version}, which is not supported"
        ))),
    }
}

fn first_unknown<'a>(names: &'a [String], known: &[&[&str]]) -> Option<&'a str> {
    let mut names = names.iter().map(String::as_str);
    names.find(|name| !known.iter().any(|some| some.contains(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_that_is_not_known_is_named() {
        let check = |names: &[&str], known: &[&[&str]], expected: Option<&str>| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(first_unknown(&names, known), expected, "{names:?}");
        };
        check(&[], &[&COMMON_FEATURES, &KEPT], None);
        check(&["appendOnly", "identityColumns"], &[&COMMON_FEATURES, &KEPT], None);
        check(&["appendOnly", "rowTracking"], &[&COMMON_FEATURES, &KEPT], Some("rowTracking"));
        check(&["rowTracking"], &[&COMMON_FEATURES, &KEPT, &WITHOUT_FILES], None);
        let all = [&KEPT[..], &WITHOUT_FILES[..]];
        check(&["clustering", "fromTheFuture"], &all, Some("fromTheFuture"));
    }
}
