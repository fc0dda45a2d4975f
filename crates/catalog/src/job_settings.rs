//! Names and parsers of the catalog's settings, for the admin API. They are declared in `lakeport-settings`.

use lakeport_settings::{
    ICEBERG_COMPACTION, ICEBERG_NAMESPACE_SEPARATOR, ICEBERG_SNAPSHOT_MANAGEMENT,
    ICEBERG_UNREFERENCED_FILE_REMOVAL,
};

/// The setting of snapshot expiry.
pub const SNAPSHOTS_SETTING: &str = ICEBERG_SNAPSHOT_MANAGEMENT.name();
/// The setting of unreferenced file removal.
pub const FILES_SETTING: &str = ICEBERG_UNREFERENCED_FILE_REMOVAL.name();
/// The setting of compaction.
pub const COMPACTION_SETTING: &str = ICEBERG_COMPACTION.name();
/// The setting of the namespace separator.
pub const SEPARATOR_SETTING: &str = ICEBERG_NAMESPACE_SEPARATOR.name();

/// Validates the value of a maintenance setting, and returns it as it is stored.
///
/// # Errors
/// A message for the user.
pub fn parse_maintenance(setting: &str, line: &str) -> Result<String, String> {
    let found = lakeport_settings::find(setting);
    found
        .ok_or_else(|| format!("unknown setting {setting}"))?
        .validate(line)
}

/// Parses a namespace separator.
///
/// # Errors
/// A message for the user.
pub fn parse_separator(text: &str) -> Result<char, String> {
    ICEBERG_NAMESPACE_SEPARATOR.parse(text)
}
