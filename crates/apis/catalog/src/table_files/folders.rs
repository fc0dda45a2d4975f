//! Distinguishes a table's own files from other files in its locations, by folder and name.

use crate::location::{Location, key_in};
use lakeport_iceberg_format::TableMetadata;
use std::collections::HashSet;
use url::form_urlencoded::byte_serialize;

/// The suffixes of the files that table writers produce.
const SUFFIXES: [&str; 8] = [
    ".parquet",
    ".parq",
    ".avro",
    ".orc",
    ".puffin",
    ".stats",
    ".metadata.json",
    ".metadata.json.gz",
];

/// Properties that name a folder for the table's files.
const PATHS: [&str; 4] = [
    "write.data.path",
    "write.metadata.path",
    "write.object-storage.path",
    "write.folder-storage.path",
];

/// The folders of a table. All are key prefixes that end with a slash.
pub struct Folders {
    locations: Vec<String>,
    /// Where writers put data and metadata.
    written: Vec<String>,
    /// The folders that hold the table's metadata files.
    metadata: HashSet<String>,
    /// How the names of partition folders begin, such as `_day=`.
    partitions: Vec<String>,
}

impl Folders {
    /// `locations` are those that the table owns, the current one first. `table` is `None` if its
    /// metadata is gone.
    pub fn new(locations: &[Location], table: Option<&TableMetadata>) -> Self {
        let below =
            |name: &'static str| locations.iter().map(move |p| format!("{}/{name}", p.key()));
        let mut folders = Self {
            locations: below("").collect(),
            written: below("data/").chain(below("metadata/")).collect(),
            metadata: below("metadata/").collect(),
            partitions: Vec::new(),
        };
        let Some(table) = table else {
            return folders;
        };
        for path in PATHS.iter().filter_map(|name| table.properties().get(*name)) {
            let folder = locations.iter().find_map(|location| location.inside(path).ok());
            let folder = folder.map(|folder| format!("{}/", folder.key()));
            folders.written.extend(folder.clone());
            folders.metadata.extend(folder);
        }
        let bucket = locations.first().map_or("", Location::bucket);
        let earlier = table.metadata_log().iter();
        let earlier = earlier.filter_map(|entry| key_in(bucket, &entry.file));
        let earlier = earlier.map(|key| folder_of(key).to_owned());
        folders.metadata.extend(earlier);
        for field in table.partition_specs().iter().flat_map(|spec| spec.fields()) {
            let escaped: String = byte_serialize(field.name.as_bytes()).collect();
            let names = [format!("{}=", field.name), format!("{escaped}=")];
            folders.partitions.extend(names);
        }
        folders
    }

    /// Returns a key relative to `location`, or `None` if it is elsewhere or in another of the
    /// table's locations that is nested in this one.
    pub fn name_in<'k>(&self, location: &Location, key: &'k str) -> Option<&'k str> {
        let name = key.strip_prefix(location.key())?.strip_prefix('/')?;
        (shortest_rest(&self.locations, key) == Some(name)).then_some(name)
    }

    /// Whether the key is in a folder that holds metadata files of this table.
    pub(crate) fn is_metadata(&self, key: &str) -> bool {
        self.metadata.contains(folder_of(key))
    }

    /// Whether the key is in the table's data or metadata folder, and named as writers name their
    /// files.
    pub fn is_written(&self, key: &str) -> bool {
        shortest_rest(&self.written, key)
            .is_some_and(|name| !self.is_hidden(name) && (has_suffix(name) || is_task_output(name)))
    }

    /// Whether the key is where a migrated Hive table has its data files: in partition folders
    /// directly below the location, or at the top under the name of a task's output.
    pub fn is_migrated(&self, name: &str) -> bool {
        let folders = folder_of(name);
        let is_data = is_task_output(name) || !folders.is_empty() && has_suffix(name);
        is_data && folders.split_terminator('/').all(|f| f.contains('=')) && !self.is_hidden(name)
    }

    /// Whether the name, in whatever folder, is one that a table's file could have.
    pub fn is_table_like(&self, name: &str) -> bool {
        has_suffix(name) && !self.is_hidden(name)
    }

    /// Engines ignore names that begin with a dot or an underscore, except for the folders of
    /// partition fields.
    fn is_hidden(&self, name: &str) -> bool {
        name.split_inclusive('/').any(|part| {
            let is_partition = |start: &String| part.starts_with(start) && part.ends_with('/');
            part.starts_with(['.', '_']) && !self.partitions.iter().any(is_partition)
        })
    }
}

/// The rest of a key after the innermost of these folders that holds it.
fn shortest_rest<'k>(folders: &[String], key: &'k str) -> Option<&'k str> {
    let rests = folders.iter().filter_map(|folder| key.strip_prefix(folder));
    rests.min_by_key(|rest| rest.len())
}

/// Empty, or ending with a slash.
fn folder_of(key: &str) -> &str {
    key.rfind('/').map_or("", |end| &key[..=end])
}

/// Whether a file, in whatever folder, is named as the writers of tables name theirs.
pub(super) fn is_named_like_table_file(key: &str) -> bool {
    has_suffix(key) || is_task_output(key)
}

fn has_suffix(name: &str) -> bool {
    SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// Whether Hive (`000000_0`), Trino (`20260101_120000_00001_…`), Spark or MapReduce (`part-00000`)
/// has named the file. These often have no suffix.
fn is_task_output(name: &str) -> bool {
    let file = &name[folder_of(name).len()..];
    let is_numbered = file.split_once('_').is_some_and(|(task, attempt)| {
        task.len() >= 6
            && task.bytes().all(|byte| byte.is_ascii_digit())
            && attempt.starts_with(|c: char| c.is_ascii_digit())
    });
    let is_typed = !file.contains('.') || has_suffix(file) || file.ends_with(".c000");
    is_typed && (is_numbered || file.starts_with("part-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(key: &str) -> Location {
        Location::new("lake", key).unwrap()
    }

    fn folders() -> Folders {
        Folders {
            partitions: vec!["_day=".to_owned()],
            ..Folders::new(&[location("t/v2"), location("t")], None)
        }
    }

    #[test]
    fn files_in_the_folders_of_writers() {
        for (key, expected) in [
            ("t/data/1.parquet", true),
            ("t/v2/data/day=2026-01-01/1.orc", true),
            ("t/data/_day=a/000000_0", true),
            ("t/metadata/00001-x.gz.metadata.json", true),
            ("t/data/_other=a/1.parquet", false),
            ("t/data/_day=a.parquet", false),
            ("t/data/.1.parquet", false),
            ("t/data/1.csv", false),
            ("t/data/000000_0.csv", false),
            ("t/raw/1.parquet", false),
            ("t/metadata/version-hint.text", false),
        ] {
            assert_eq!(folders().is_written(key), expected, "{key}");
        }
    }

    #[test]
    fn files_of_migrated_tables() {
        for (name, expected) in [
            ("000000_0", true),
            ("region=eu/000012_0_copy_1", true),
            ("region=eu/_day=a/x.parquet", true),
            ("part-00000-x.snappy.parquet", true),
            ("export.parquet", false),
            ("backup/000000_0", false),
            ("region=eu/README", false),
            ("region=eu/_SUCCESS", false),
        ] {
            assert_eq!(folders().is_migrated(name), expected, "{name}");
        }
    }

    #[test]
    fn a_key_belongs_to_the_innermost_location() {
        let name = |at, key| folders().name_in(&location(at), key);
        assert_eq!(name("t", "t/data/1"), Some("data/1"));
        assert_eq!(name("t", "t/v2/data/1"), None);
        assert_eq!(name("t/v2", "t/v2/data/1"), Some("data/1"));
        assert_eq!(name("t", "t2/data/1"), None);
    }
}
