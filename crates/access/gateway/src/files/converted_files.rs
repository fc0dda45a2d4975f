//! Names by which clients of Iceberg read the files of shared Delta tables.
//!
//! An Iceberg table has a location of its own, and whoever may read the table may read what lies
//! there. The folder of a Delta table is a folder like any other: removed files lie in it, the log
//! with everything that the table ever was, and whatever somebody has put there. So the catalog
//! tells recipients no keys, but names that this store alone can make, one for each file that the
//! table has. A name is a key in the table's folder:
//!
//! `TABLE/.lakeport-shared/files/CHECK_AND_PATH.parquet`
//!
//! The last part is base64url without padding of 16 bytes, and then the path of the file in the folder of the table. These
//! are the first of HMAC-SHA-256 over bucket, a zero byte, the folder, a zero byte and the path, under a key that follows
//! from the store's sealing key. Some clients cut paths at characters that keys may have: here there are none.
//!
//! No object has such a name. Beside them, in `TABLE/.lakeport-shared/`, lies what the catalog has written down of the
//! table, and that are objects.

use crate::authn::sealing::Sealer;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lakeport_metadata::control::FIRST_SEALING_KEY;
use lakeport_types::MAX_KEY_BYTES;
use std::sync::Arc;

/// The folder, in that of a Delta table, of all that clients of Iceberg are shown of it. Tools that clean up after Delta
/// tables leave hidden folders alone.
pub const CONVERTED_FOLDER: &str = ".lakeport-shared";

/// The same for the catalog's own users, in the folder of a Delta table of the catalog. Recipients can't read it.
pub const ENTRY_FOLDER: &str = ".lakeport-catalog";

/// Names the key that checks are made with.
const PURPOSE: &str = "names of files in shared Delta tables";
const FILES: &str = "files";
const ENDING: &str = ".parquet";
const CHECK_LEN: usize = 16;
/// Precedes the snapshot id in the alias of a manifest.
const ALIAS_MARK: &str = ".in-";
const MANIFEST_ENDING: &str = ".avro";

pub struct FileNames(Arc<Sealer>);

impl FileNames {
    pub(crate) fn new(sealer: &Arc<Sealer>) -> Self {
        Self(Arc::clone(sealer))
    }

    /// The ID of the sealing key that names depend on, if it was ever rotated. Names made with another key are void.
    pub fn rotated_key(&self) -> Option<String> {
        Some(self.0.key_id()).filter(|id| id != FIRST_SEALING_KEY)
    }

    /// The name of a file, by its key. `None` if it does not lie in the folder of the table, or the name would be too long
    /// for a key.
    pub fn name_of(&self, bucket: &str, table: &str, key: &str) -> Option<String> {
        self.namer(bucket, table)(key)
    }

    /// Returns [`Self::name_of`] for the files of one table. It derives the key only once.
    pub fn namer(&self, bucket: &str, table: &str) -> impl Fn(&str) -> Option<String> + use<> {
        let secret = self.secret();
        let bucket = bucket.to_owned();
        let folder = folder(table);
        move |key: &str| {
            let path = key.strip_prefix(&folder)?;
            let bytes = [&check_of(&secret, &bucket, &folder, path)[..], path.as_bytes()].concat();
            let last = URL_SAFE_NO_PAD.encode(bytes);
            let name = format!("{folder}{CONVERTED_FOLDER}/{FILES}/{last}{ENDING}");
            (name.len() <= MAX_KEY_BYTES).then_some(name)
        }
    }

    /// The key of the file that has a name, whatever table it belongs to. `None` if this store has not made the name.
    pub fn key_of(&self, bucket: &str, name: &str) -> Option<String> {
        let (parent, last) = name.rsplit_once('/')?;
        let parent = parent.strip_suffix(FILES)?.strip_suffix('/')?;
        let folder = parent.strip_suffix(CONVERTED_FOLDER)?;
        if !(folder.is_empty() || folder.ends_with('/')) {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(last.strip_suffix(ENDING)?).ok()?;
        let (check, path) = bytes.split_at_checked(CHECK_LEN)?;
        let path = std::str::from_utf8(path).ok()?;
        verify_slices_are_equal(check, &check_of(&self.secret(), bucket, folder, path)).ok()?;
        Some(format!("{folder}{path}"))
    }

    fn secret(&self) -> Key {
        Key::new(HMAC_SHA256, self.0.derive(PURPOSE).expose())
    }
}

fn check_of(secret: &Key, bucket: &str, folder: &str, path: &str) -> [u8; CHECK_LEN] {
    let tag = sign(secret, [bucket, folder, path].join("\0").as_bytes());
    let mut check = [0; CHECK_LEN];
    check.copy_from_slice(&tag.as_ref()[..CHECK_LEN]);
    check
}

/// Returns the name under which a later snapshot lists a stored manifest. No object has that name.
///
/// `PyIceberg` caches the entries of manifest lists by path. With the same path it would take the manifest
/// for one that the earlier snapshot added, and an incremental scan would skip its files.
pub fn manifest_alias(uri: &str, snapshot_id: i64) -> String {
    let stem = uri.strip_suffix(MANIFEST_ENDING).unwrap_or(uri);
    format!("{stem}{ALIAS_MARK}{snapshot_id:016x}{MANIFEST_ENDING}")
}

/// Resolves a [`manifest_alias`] in a [`CONVERTED_FOLDER`] or an [`ENTRY_FOLDER`] to the URI or key of the stored manifest.
pub fn aliased_manifest(name: &str) -> Option<String> {
    let (stem, id) = name.strip_suffix(MANIFEST_ENDING)?.rsplit_once(ALIAS_MARK)?;
    let is_id = id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_converted = matches!(stem.rsplit('/').nth(2), Some(CONVERTED_FOLDER | ENTRY_FOLDER));
    (is_id && is_converted).then(|| format!("{stem}{MANIFEST_ENDING}"))
}

/// What keys in the folder of a table begin with.
fn folder(table: &str) -> String {
    match table {
        "" => String::new(),
        table => format!("{table}/"),
    }
}

/// What clients of Iceberg are shown of a table, apart from its files: the rest of a key that lies there.
pub(crate) fn converted_part<'a>(table: &str, key: &'a str) -> Option<&'a str> {
    let inside = key.strip_prefix(&folder(table))?;
    inside.strip_prefix(CONVERTED_FOLDER)?.strip_prefix('/')
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;
    use lakeport_types::Secret;
    use proptest::prelude::*;

    fn names(key: u8) -> FileNames {
        let random = Arc::new(SeededRandom::new(1));
        FileNames::new(&Arc::new(Sealer::new(&Secret::new([key; 32]), random)))
    }

    #[test]
    fn a_name_leads_to_one_file() {
        let others = names(8);
        let names = names(7);
        for (table, key) in [("a/t", "a/t/p=1 %#?;/x.parquet"), ("", "größe/x")] {
            let name = names.name_of("lake", table, key).unwrap();
            assert!(converted_part(table, &name).is_some(), "{name}");
            assert!(name.is_ascii() && !name.contains(['%', '#', '?', ';', ' ']));
            assert_eq!(names.key_of("lake", &name).as_deref(), Some(key));
            assert_eq!(names.key_of("other", &name), None);
            assert_eq!(others.key_of("lake", &name), None);
            // The same path in another table.
            let moved = format!("b/{name}");
            assert_eq!(names.key_of("lake", &moved), None);
        }
        assert_eq!(names.name_of("lake", "a/t", "a/t2/x"), None);
        assert_eq!(names.name_of("lake", "t", &format!("t/{}", "x".repeat(900))), None);
    }

    /// Made from the text above by another implementation. Names stand in manifests for as long as these are read.
    #[test]
    fn names_are_the_same_for_ever() {
        let golden = include_str!("../../tests/data/v1/shown-file.txt").trim_end();
        let name = names(7).name_of("lake", "a/t", "a/t/p=1/x.parquet");
        assert_eq!(name.as_deref(), Some(golden));
    }

    #[test]
    fn an_alias_resolves_only_to_a_generated_manifest() {
        let stored = "s3://lake/t/.lakeport-shared/manifests/a-m0.avro";
        let alias = manifest_alias(stored, 255);
        assert_eq!(alias, "s3://lake/t/.lakeport-shared/manifests/a-m0.in-00000000000000ff.avro");
        assert_eq!(aliased_manifest(&alias).as_deref(), Some(stored));
        assert_eq!(aliased_manifest(stored), None);
        for other in ["t/metadata/m.avro", "t/.lakeport-shared.avro"] {
            assert_eq!(aliased_manifest(&manifest_alias(other, 255)), None, "{other}");
        }
    }

    proptest! {
        #[test]
        fn nothing_else_is_a_name(name in "(a/)?(\\.lakeport-shared/files/)?[A-Za-z0-9_-]{0,60}(\\.parquet)?") {
            prop_assert_eq!(names(7).key_of("lake", &name), None);
        }
    }
}
