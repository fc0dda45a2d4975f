//! The parts of Delta's writer protocol that every writer in this crate supports.

/// Highest writer version whose meaning is known.
pub(crate) const WRITER_VERSION_MAX: i32 = 7;

/// Writer features that never block an operation by being listed. Compaction and vacuum make no new rows, so constraints,
/// generated values and identities do not concern them, and the change data feed skips their commits. An append checks in
/// the properties and the schema whether the table really uses one.
pub(crate) const COMMON_FEATURES: [&str; 15] = [
    "allowColumnDefaults",
    "appendOnly",
    "changeDataFeed",
    "checkConstraints",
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
