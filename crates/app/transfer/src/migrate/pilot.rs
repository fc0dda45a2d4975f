//! What a bucket of the target holds besides the migration's copies: mirrored tables, and tables and objects of its own.

use super::Migration;
use super::objects::History;
use crate::engine::folder_mark;
use lakeport_client::ClientError;
use lakeport_client::s3::{Version, Versions};
use lakeport_s3_format::import::{MIRROR_MARK, OWNER};
use std::collections::{BTreeMap, BTreeSet};

const DELTA_LOG: &str = "_delta_log/";
/// The hidden folders that are part of a table.
const TABLE_FOLDERS: [&str; 3] = ["_delta_log", "_change_data", ".lakeport-catalog"];

/// A folder ends with a slash, or is empty for a table that fills its bucket.
#[derive(Default)]
pub(super) struct Pilot {
    /// The folders of mirrored tables, each with whether it has a mirrored Delta log.
    pub(super) mirrors: BTreeMap<String, bool>,
    /// The folders of tables that clients have committed to.
    tables: BTreeSet<String>,
    /// Whether the bucket has a version that no migration has written.
    pub(super) has_own: bool,
    /// Whether it has one that a migration has written.
    pub(super) has_copies: bool,
    /// Whether a table in it was registered in the catalog.
    pub(super) has_records: bool,
}

/// Who decides what the target has at a key.
pub(super) enum Owner<'a> {
    Migration,
    /// The mirror of the table in this folder.
    Mirror(&'a str),
    /// The target. MinIO has nothing there, or the same.
    Target {
        is_in_table: bool,
    },
    /// Both stores have something else there, which is this item.
    Both(String),
}

pub(super) fn is_copy(version: &Version) -> bool {
    version.owner == OWNER
}

/// Whether the catalog keeps this object in the folder of a table.
pub(super) fn is_record(key: &str) -> bool {
    key.split('/').any(|name| matches!(name, ".lakeport-registered" | ".lakeport-catalog"))
}

/// The folder of the Delta table in whose log a key is.
pub(super) fn delta_folder(key: &str) -> Option<&str> {
    folders_of(key).find(|folder| key[folder.len()..].starts_with(DELTA_LOG))
}

/// The folder of the Iceberg table whose metadata file a key is.
pub(super) fn iceberg_folder(key: &str) -> Option<&str> {
    let parent = folders_of(key).next().filter(|_| is_iceberg_metadata(key))?;
    parent.strip_suffix("metadata/").filter(|folder| folder.is_empty() || folder.ends_with('/'))
}

pub(super) fn is_iceberg_metadata(key: &str) -> bool {
    key.ends_with(".metadata.json") || key.ends_with(".metadata.json.gz")
}

/// The folders around a key, innermost first.
fn folders_of(key: &str) -> impl Iterator<Item = &str> {
    key.rmatch_indices('/').map(|(at, _)| &key[..=at]).chain([""])
}

/// The name of a folder in items and messages.
pub(super) fn path_of(bucket: &str, folder: &str) -> String {
    format!("{bucket}/{folder}").trim_end_matches('/').to_owned()
}

/// Whether a path in a table's folder is no file of the table, like the checkpoints that Spark's streams keep there.
fn is_beside_table(path: &str) -> bool {
    let first = path.split('/').next().unwrap_or_default();
    first.starts_with(['_', '.']) && !first.contains('=') && !TABLE_FOLDERS.contains(&first)
}

/// Whether a client has copied an object that consists of nothing but its bytes.
fn is_same_object(history: &History) -> bool {
    let ([wanted], Some(found)) = (&history.source[..], history.target.last()) else {
        return false;
    };
    let is_plain = wanted.id == "null" && wanted.tags.is_empty() && !wanted.is_marker;
    is_plain && !found.is_marker && (wanted.size, &wanted.etag) == (found.size, &found.etag)
}

impl Pilot {
    /// Lists the bucket in the target. Mirrors are found by the marks of their files, since not every mirror reports.
    pub(super) async fn find(run: &Migration, bucket: &str) -> Result<Self, ClientError> {
        let mut pilot = Self::default();
        let mut listing = Versions::new(&run.target.s3, bucket).with_all_metadata();
        let doing = format!("listing {bucket} in Lakeport");
        let mut n_versions = 0;
        while let Some(key) = listing.peek().await?.map(str::to_owned) {
            let versions = listing.take(&key).await?;
            pilot.add(&key, &versions);
            n_versions += versions.len() as u64;
            run.report.progress(&doing, n_versions, None);
        }
        Ok(pilot)
    }

    fn add(&mut self, key: &str, versions: &[Version]) {
        self.has_copies |= versions.iter().any(is_copy);
        self.has_own |= !versions.iter().all(is_copy);
        let Some(current) = versions.last().filter(|last| !last.is_marker && !is_copy(last)) else {
            return;
        };
        if is_record(key) {
            self.has_records = true;
            return;
        }
        // A file that a client has copied out of a mirror has the mark of another folder.
        let mirror = current.headers.get(MIRROR_MARK).and_then(|mark| {
            folders_of(key)
                .find(|folder| mark.starts_with(&folder_mark(folder.trim_end_matches('/'))))
        });
        match mirror {
            Some(folder) => {
                let has_log = self.mirrors.entry(folder.to_owned()).or_default();
                *has_log |= key[folder.len()..].starts_with(DELTA_LOG);
            }
            None => self.tables.extend(delta_folder(key).or(iceberg_folder(key)).map(Into::into)),
        }
    }

    pub(super) fn has_tables(&self) -> bool {
        self.has_records || !self.mirrors.is_empty() || !self.tables.is_empty()
    }

    pub(super) fn owner(&self, bucket: &str, history: &History) -> Owner<'_> {
        let key = history.key.as_str();
        let has_own = !history.target.iter().all(is_copy);
        if let Some((folder, _)) = folders_of(key).find_map(|one| self.mirrors.get_key_value(one)) {
            let is_migrated = !has_own && is_beside_table(&key[folder.len()..]);
            return if is_migrated { Owner::Migration } else { Owner::Mirror(folder) };
        }
        let table = folders_of(key).find(|folder| self.tables.contains(*folder));
        if table.is_none() && !has_own {
            return Owner::Migration;
        }
        if history.source.is_empty() || is_same_object(history) {
            return Owner::Target { is_in_table: table.is_some() };
        }
        Owner::Both(match table {
            Some(folder) => format!("table:{}", path_of(bucket, folder)),
            None => format!("object:{bucket}/{key}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(owner: &str, etag: &str) -> Version {
        Version { id: "null".into(), owner: owner.into(), etag: etag.into(), ..Version::default() }
    }

    fn mirrored(prefix: &str) -> Version {
        let mark = format!("{} \"1\"", folder_mark(prefix));
        Version { headers: [(MIRROR_MARK.to_owned(), mark)].into(), ..version("root", "1") }
    }

    #[test]
    fn each_key_has_one_owner() {
        let mut pilot = Pilot::default();
        pilot.add("a/m/_delta_log/0.json", &[mirrored("a/m")]);
        pilot.add("begun/day=1/part", &[mirrored("begun")]);
        pilot.add("copy/part", &[mirrored("a/m")]);
        pilot.add("own/metadata/1.metadata.json", &[version("root", "1")]);
        pilot.add("migrated/_delta_log/0.json", &[version(OWNER, "1")]);
        assert_eq!(pilot.mirrors, [("a/m/".to_owned(), true), ("begun/".to_owned(), false)].into());
        for (key, source, target, expected) in [
            ("a/m/_delta_log/1.json", Some("1"), None, "mirror a/m/"),
            ("a/m/_day=1/part", Some("1"), None, "mirror a/m/"),
            ("a/m/_checkpoints/offsets/0", Some("1"), None, "migration"),
            ("a/m2/part", Some("1"), None, "migration"),
            ("own/data/part", Some("1"), None, "table:b/own"),
            ("own/data/part", None, Some(OWNER), "target"),
            ("migrated/part", None, Some(OWNER), "migration"),
            ("k", None, Some("root"), "target"),
            ("k", Some("1"), Some("root"), "target"),
            ("k", Some("2"), Some("root"), "object:b/k"),
        ] {
            let history = History {
                key: key.to_owned(),
                source: Vec::from_iter(source.map(|etag| version("", etag))),
                target: Vec::from_iter(target.map(|owner| version(owner, "1"))),
            };
            let found = match pilot.owner("b", &history) {
                Owner::Migration => "migration".to_owned(),
                Owner::Mirror(folder) => format!("mirror {folder}"),
                Owner::Target { .. } => "target".to_owned(),
                Owner::Both(item) => item,
            };
            assert_eq!(found, expected, "{key}");
        }
    }
}
