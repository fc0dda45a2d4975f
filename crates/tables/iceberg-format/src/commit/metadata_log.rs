//! The metadata log, and the deletion of the files that leave it.

use super::Change;
use crate::json::Json;
use crate::limits::METADATA_BYTES_MAX;
use crate::table::{MetadataLogEntry, TableMetadata};
use std::collections::HashSet;
use std::sync::Arc;

/// The default of `write.metadata.previous-versions-max`.
const PREVIOUS_VERSIONS_DEFAULT: usize = 100;

const DELETE_AFTER_COMMIT: &str = "write.metadata.delete-after-commit.enabled";

/// The table property that is the default of `write.metadata.delete-after-commit.enabled`, and that
/// new tables get. With the standard property PyIceberg would delete each file too, and warn at
/// every commit that it is gone.
pub const DELETE_OLD_METADATA: &str = "lakeport.delete-old-metadata";

/// A Lakeport field of a log entry, which other readers ignore: the default does not delete its file.
const KEPT: &str = "lakeport-kept";

fn flag(table: &TableMetadata, name: &str) -> Option<bool> {
    table.properties.get(name).map(|value| value.eq_ignore_ascii_case("true"))
}

fn deletes_by_default(table: &TableMetadata) -> bool {
    flag(table, DELETE_AFTER_COMMIT).is_none()
        && flag(table, DELETE_OLD_METADATA) == Some(true)
        && flag(table, "gc.enabled") != Some(false)
}

/// Adds the previous metadata file to the metadata log, and trims the log to the table's limit. Returns the files to
/// delete.
pub(super) fn update_metadata_log(
    table: &mut TableMetadata,
    written_ms: i64,
    file: &str,
) -> Vec<String> {
    let max = table.properties.get("write.metadata.previous-versions-max");
    let max = max.and_then(|n| n.parse().ok()).unwrap_or(PREVIOUS_VERSIONS_DEFAULT).max(1);
    let deletes_all = flag(table, DELETE_AFTER_COMMIT) == Some(true);
    let is_default = deletes_by_default(table);

    let log = &mut table.metadata_log;
    log.push(MetadataLogEntry::new(written_ms, file));
    let mut expired: Vec<_> = log.drain(..log.len().saturating_sub(max)).collect();
    expired.retain(|entry| deletes_all || is_default && entry.json.get(KEPT).is_none());
    let logged: HashSet<&str> = log.iter().map(|e| &*e.file).collect();
    let deletable = expired.iter().filter(|e| !logged.contains(&*e.file));
    deletable.map(|e| e.file.to_string()).collect()
}

impl Change {
    /// Exempts the metadata file that this change replaces from [`DELETE_OLD_METADATA`].
    pub fn keep_previous_file(&mut self) {
        let has_room = self.json.len() + 2 * KEPT.len() <= METADATA_BYTES_MAX;
        if has_room
            && deletes_by_default(&self.metadata)
            && let Some(entry) = self.metadata.metadata_log.last_mut()
        {
            Arc::make_mut(&mut entry.json).set(KEPT, Json::Bool(true));
            self.json = self.metadata.to_json();
        }
    }
}
