//! Objects by which a reader finds the other files of a table. A replica gets them after those files.

use super::delta_logs::log_folder;
use lakeport_proto::index::VersionClass;

/// Iceberg metadata that engines find without a catalog.
const ICEBERG_ENDINGS: [&str; 3] = [".metadata.json", ".metadata.json.gz", "/version-hint.text"];

/// The folder within which the changes of this key keep their order, if it is a pointer.
pub fn pointer_folder(key: &str) -> Option<&str> {
    if let Some(folder) = log_folder(key) {
        // A checkpoint names its sidecars as a commit names data files.
        return (!key[folder.len()..].starts_with("_sidecars/")).then_some(folder);
    }
    let is_iceberg = ICEBERG_ENDINGS.iter().any(|ending| key.ends_with(ending));
    is_iceberg.then(|| &key[..key.rfind('/').map_or(0, |at| at + 1)])
}

/// When a version may appear on a replica.
pub fn class_of(key: &str, is_delete_marker: bool) -> VersionClass {
    match pointer_folder(key) {
        Some(_) => VersionClass::Pointer,
        None if is_delete_marker => VersionClass::Marker,
        None => VersionClass::Data,
    }
}
