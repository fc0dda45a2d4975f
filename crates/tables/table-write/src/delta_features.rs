//! The parts of Delta's writer protocol that the writers in this crate support.

use lakeport_table_read::TableSnapshot;

/// Highest writer version whose meaning is known.
pub const WRITER_VERSION_MAX: i32 = 7;

/// Writer features that never block an operation by being listed. Compaction and vacuum make no new rows, so constraints,
/// generated values and identities do not concern them, and the change data feed skips their commits. An append checks in
/// the properties and the schema whether the table really uses one. Checkpoint protection restricts only log cleanup and
/// checkpoints of earlier versions, and this crate does neither.
pub const COMMON_FEATURES: [&str; 16] = [
    "allowColumnDefaults",
    "appendOnly",
    "changeDataFeed",
    "checkConstraints",
    "checkpointProtection",
    "columnMapping",
    "deletionVectors",
    "domainMetadata",
    "generatedColumns",
    "identityColumns",
    "inCommitTimestamp",
    "invariants",
    "timestampNtz",
    "typeWidening",
    "v2Checkpoint",
    "vacuumProtocolCheck",
];

/// Further writer features that are preserved by compaction, and by commits that write no data file.
const PRESERVED_FEATURES: [&str; 9] = [
    "clustering",
    "collations",
    "collations-preview",
    "rowTracking",
    "typeWidening-preview",
    "variantShredding",
    "variantShredding-preview",
    "variantType",
    "variantType-preview",
];

/// Whether a writer feature is supported by the operations that make no new rows.
pub fn is_preserved(feature: &str) -> bool {
    COMMON_FEATURES.contains(&feature) || PRESERVED_FEATURES.contains(&feature)
}

/// The properties that name the hidden columns for row ids and row commit versions.
pub const ROW_TRACKING_COLUMNS: [&str; 2] = [
    "delta.rowTracking.materializedRowIdColumnName",
    "delta.rowTracking.materializedRowCommitVersionColumnName",
];

/// What row tracking requires of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowTracking {
    /// Nothing: the table lacks the feature, or has suspended it.
    Off,
    /// New files get fresh row ids.
    Supported,
    /// In addition, copied rows keep their ids and commit versions.
    Enabled,
}

impl RowTracking {
    pub(crate) fn of(table: &TableSnapshot) -> Self {
        let mut features = table.protocol.writer_features.iter().flatten();
        if !features.any(|name| name == "rowTracking") || table.is_on("delta.rowTrackingSuspended")
        {
            Self::Off
        } else if table.is_on("delta.enableRowTracking") {
            Self::Enabled
        } else {
            Self::Supported
        }
    }
}
