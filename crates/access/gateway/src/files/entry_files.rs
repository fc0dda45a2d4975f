//! The files through which the catalog's own users read a Delta table as an Iceberg table, as far as they are no objects.
//!
//! Their keys are in the table's [`ENTRY_FOLDER`], so whatever opens the table's folder admits a request for them.
//!
//! **Invariant:** such a key may stand for any file of the table, so it is served only to a principal who may read all of them.

use crate::authn::principal::Principal;
use crate::authz::resource::{Context, Resource};
use crate::files::converted_files::{ENTRY_FOLDER, aliased_manifest};
use crate::files::current_files::{GeneratedFile, split_generated};
use crate::gateway::Gateway;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::BoxFuture;
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_types::{ErrorClass, HasClass, MAX_KEY_BYTES};
use std::sync::Weak;

/// The folder of the names that stand for data files, inside the [`ENTRY_FOLDER`].
const FILES: &str = "files/";
const ENDING: &str = ".parquet";

/// What a key in an [`ENTRY_FOLDER`] stands for.
pub enum EntryFile {
    /// The object with this key.
    Stored(String),
    Generated(GeneratedFile),
}

/// Returns the key by which Iceberg clients read a data file of the table in the folder `table`. That is its own, unless some
/// clients would decode it or cut it short. `None` if the file is outside the folder, or the key would be too long.
pub fn entry_file_name(table: &str, key: &str) -> Option<String> {
    let folder = if table.is_empty() { String::new() } else { format!("{table}/") };
    let path = key.strip_prefix(&folder)?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/=._-".contains(&byte);
    if path.bytes().all(is_plain) {
        return Some(key.to_owned());
    }
    let name = format!("{folder}{ENTRY_FOLDER}/{FILES}{}{ENDING}", URL_SAFE_NO_PAD.encode(path));
    (name.len() <= MAX_KEY_BYTES).then_some(name)
}

/// Splits a key in an [`ENTRY_FOLDER`] into the prefix of its table, which is empty or ends in a slash, and the rest.
pub fn split_entry_file(key: &str) -> Option<(&str, &str)> {
    let (table, rest) = key.rsplit_once(ENTRY_FOLDER)?;
    (table.is_empty() || table.ends_with('/')).then_some((table, rest.strip_prefix('/')?))
}

/// Resolves an [`entry_file_name`] or the alias of a manifest to the key of its object.
fn stored_key(key: &str) -> Option<String> {
    let (table, rest) = split_entry_file(key)?;
    let Some(name) = rest.strip_prefix(FILES) else {
        return aliased_manifest(key);
    };
    let path = URL_SAFE_NO_PAD.decode(name.strip_suffix(ENDING)?).ok()?;
    Some(format!("{table}{}", String::from_utf8(path).ok()?))
}

impl Gateway {
    /// Authorises and finds the file that a key stands for. Returns `None` if the key is that of an ordinary object. Fails with
    /// [`ErrorClass::InvalidInput`] if this client would misread the file.
    pub fn entry_file<'a>(
        &'a self,
        principal: &'a Principal,
        context: &'a Context,
        bucket: &'a str,
        key: &'a str,
        user_agent: &'a str,
    ) -> BoxFuture<'a, Result<Option<EntryFile>, ErrorClass>> {
        Box::pin(async move {
            let stored = stored_key(key);
            let is_virtual = stored.is_some() || split_generated(key).is_some();
            let Some((table, _)) = split_entry_file(key).filter(|_| is_virtual) else {
                return Ok(None);
            };
            let folder = Resource::Folder { bucket: bucket.to_owned(), prefix: table.to_owned() };
            let allowed = self.authorize(principal, Action::GetObject, &folder, context).await;
            allowed.map_err(|denied| {
                if denied.is_unavailable { ErrorClass::Unavailable } else { ErrorClass::Forbidden }
            })?;
            if let Some(key) = stored {
                return Ok(Some(EntryFile::Stored(key)));
            }
            let location = format!("s3://{bucket}/{table}");
            let location = location.trim_end_matches('/');
            // Another node may have registered the table a moment ago.
            for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
                let view = self.metadata.control(freshness).await.map_err(|error| error.class())?;
                let found = view.delta_entry_at(location).map_err(|error| error.class())?;
                let found = found.filter(|(_, entry)| {
                    entry.facts.as_ref().is_some_and(|facts| facts.location == location)
                });
                let files = self.current_files.read().as_ref().and_then(Weak::upgrade);
                if let Some(((warehouse, entry), files)) = found.zip(files) {
                    let file =
                        files.generate_for_entry(&view, &warehouse.name, &entry, key, user_agent);
                    return file.await.map(|file| Some(EntryFile::Generated(file)));
                }
            }
            Err(ErrorClass::NotFound)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_odd_keys_get_another_name() {
        for table in ["a/t", ""] {
            let key = |path: &str| format!("{table}/{path}").trim_start_matches('/').to_owned();
            let plain = key("p=1/part-0_c.snappy.parquet");
            assert_eq!(entry_file_name(table, &plain), Some(plain.clone()));
            assert_eq!(stored_key(&plain), None);
            for odd in ["p=a%20b/x.parquet", "p=#?;/x.parquet", "größe +/x"].map(key) {
                let name = entry_file_name(table, &odd).unwrap();
                assert_eq!(entry_file_name(table, &name), Some(name.clone()), "it is plain");
                assert_eq!(stored_key(&name), Some(odd));
            }
        }
        assert_eq!(entry_file_name("a/t", "a/t2/x"), None);
        assert_eq!(entry_file_name("t", &format!("t/{}", "%".repeat(900))), None);
    }

    #[test]
    fn the_folder_is_a_whole_segment() {
        assert_eq!(split_entry_file("t/.lakeport-catalog/a"), Some(("t/", "a")));
        assert_eq!(split_entry_file(".lakeport-catalog/a"), Some(("", "a")));
        for other in ["t.lakeport-catalog/a", "t/.lakeport-catalogs/a", "t/.lakeport-catalog"] {
            assert_eq!(split_entry_file(other), None, "{other}");
        }
    }
}
