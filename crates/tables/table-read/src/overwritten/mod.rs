//! Finds data files whose objects were overwritten, as a landing file is that is imported again under its name. Their rows
//! are lost, so the changes and the past versions that consist of them can't be served.
//!
//! The store records what each key has held, and lists the keys whose content has changed. It knows nothing of a file that was
//! deleted for good before its table was shared, so names that writers may reuse are looked up too.

mod delta;
mod footer;
mod verdict;

use crate::error::Error;
use crate::iceberg::files::{Files, explain_store};
use crate::reader::TableReader;
use crate::store::{KeyContent, StoreError};
use crate::table_ref::TableRef;
pub(crate) use footer::CompareFooters;
use footer::any_other_footer;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::HashSet;
use std::hash::BuildHasher;
use std::ops::RangeInclusive;
use uuid::Uuid;
use uuid::fmt::Hyphenated;
use verdict::{Verdict, WriteOrder, is_later};

const LOOKUPS_AT_ONCE: usize = 64;
/// Footers that one request reads. In a table that was copied log first, every file is a candidate.
const FOOTERS_MAX: usize = 128;
/// Columns of a file whose bounds are compared.
pub(crate) const BOUNDS_MAX: usize = 32;
/// A manifest whose object is younger than its snapshot by more than this was copied here.
pub(crate) const COPIED_AFTER_MS: i64 = 2_000;

/// A data file as a commit or a manifest lists it.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct ListedFile {
    pub(crate) key: String,
    pub(crate) size: u64,
    /// Whether an engine generated its name, and that is not known to be used twice.
    pub(crate) has_unique_name: bool,
    pub(crate) n_rows: Option<u64>,
    /// Of top-level integer columns, by name. Writers round or truncate the bounds of other types.
    pub(crate) bounds: Vec<(String, RangeInclusive<i64>)>,
}

/// Compares the listed files in one bucket with their objects, for one request.
pub(crate) struct Lookups {
    pub(crate) files: Files,
    /// Whether the commits or manifests that list the files are in another bucket.
    is_in_other_bucket: bool,
    /// Hashes of the keys that [`Self::find_changed`] has found. A collision only costs a lookup.
    changed: HashSet<u64>,
    n_footers_left: usize,
    /// The keys of the last [`Self::has_overwritten`] that arrived after their lister, and whose originals are unknown.
    late: Vec<String>,
    /// Whether a file that was looked up has no object.
    has_missing: bool,
}

/// Whether a file is in the table's location and has a UUID in its name, as the files that engines write do.
pub(crate) fn is_generated_name(path: &str, location: &str) -> bool {
    let inside = path.strip_prefix(location.trim_end_matches('/'));
    inside.is_some_and(|rest| rest.starts_with('/') && has_uuid_in_name(rest))
}

pub(crate) fn has_uuid_in_name(path: &str) -> bool {
    let mut parts =
        path.rsplit('/').next().unwrap_or_default().as_bytes().windows(Hyphenated::LENGTH);
    parts.any(|part| Uuid::try_parse_ascii(part).is_ok())
}

pub(crate) fn changes_overwritten(version: u64) -> Error {
    let why = "a data file that it adds or removes was overwritten under its name, so its rows are \
               lost; read the latest version as a snapshot, and follow the changes after it";
    Error::ChangesUnavailable { version, why: why.to_owned() }
}

impl TableReader {
    /// Whether a Parquet file outside Delta logs has held other bytes, in one of these buckets and prefixes.
    pub async fn has_overwritten_files(
        &self,
        locations: &[(String, String)],
    ) -> Result<bool, Error> {
        let mut is_found = false;
        let mut note = |key: String, _: KeyContent| {
            is_found |= key.contains(".parquet") && !key.contains("_delta_log/")
        };
        for (bucket, prefix) in locations {
            match self.table_store().list_overwritten(bucket, prefix, &mut note).await {
                Ok(()) | Err(StoreError::NotFound { .. }) => {}
                Err(error) => return Err(explain_store(error)),
            }
        }
        Ok(is_found)
    }
}

impl Lookups {
    pub(crate) fn new(files: Files) -> Self {
        let changed = HashSet::new();
        Self {
            files,
            is_in_other_bucket: false,
            changed,
            n_footers_left: FOOTERS_MAX,
            late: Vec::new(),
            has_missing: false,
        }
    }

    /// Whether the commit orders of the files can be compared with those of their listers.
    fn has_exact_order(&self) -> Result<bool, Error> {
        let Files { store, table, .. } = &self.files;
        Ok(!self.is_in_other_bucket
            && self.files.wait(store.has_write_order(&table.bucket)).map_err(explain_store)?)
    }

    /// Finds the table's keys in this bucket whose content has changed, and returns whether there are any. It may leave out
    /// those that last changed before `lister` was written. `metadata_folder` has no data files, and is skipped.
    pub(crate) fn find_changed(
        &mut self,
        table: &TableRef,
        metadata_folder: &str,
        lister: Option<&KeyContent>,
    ) -> Result<bool, Error> {
        let lister = if self.has_exact_order()? { lister } else { None };
        let Self { files, changed, .. } = self;
        let skipped = table.key(metadata_folder);
        for (bucket, prefix) in table.all_locations().filter(|one| one.0 == files.table.bucket) {
            let mut note = |key: String, content: KeyContent| {
                if !key.starts_with(&skipped)
                    && lister.is_none_or(|lister| is_later(&content, lister, true))
                {
                    changed.insert(changed.hasher().hash_one(key.as_str()));
                }
            };
            match files.wait(files.store.list_overwritten(bucket, prefix, &mut note)) {
                Ok(()) | Err(StoreError::NotFound { .. }) => {}
                Err(error) => return Err(explain_store(error)),
            }
        }
        Ok(!changed.is_empty())
    }

    pub(crate) fn has_changed(&self, key: &str) -> bool {
        self.changed.contains(&self.changed.hasher().hash_one(key))
    }

    /// Whether one of these files has other bytes than when the commit or manifest that lists it was written.
    pub(crate) fn has_overwritten(
        &mut self,
        lister: &KeyContent,
        listed: &[ListedFile],
        trusts_order: bool,
    ) -> Result<bool, Error> {
        let order =
            WriteOrder { lister, is_exact: self.has_exact_order()?, is_trusted: trusts_order };
        let files = &self.files;
        let mut candidates = Vec::new();
        self.late.clear();
        let histories = stream::iter(listed).map(|file| contents(files, &file.key));
        let found: Result<Vec<_>, _> =
            files.wait(histories.buffered(LOOKUPS_AT_ONCE).try_collect());
        for (contents, file) in found.map_err(explain_store)?.into_iter().zip(listed) {
            self.has_missing |= contents.is_empty();
            match order.verdict(file, &contents) {
                Verdict::Unchanged => {}
                Verdict::Overwritten => return Ok(true),
                Verdict::Unknown => {
                    if contents
                        .last()
                        .is_some_and(|served| is_later(served, lister, order.is_exact))
                    {
                        self.late.push(file.key.clone());
                    }
                    candidates.push(file);
                }
            }
        }
        candidates.truncate(self.n_footers_left);
        self.n_footers_left -= candidates.len();
        any_other_footer(files, candidates.into_iter().cloned().collect())
    }
}

/// Empty for a missing object: whoever reads it reports that.
async fn contents(files: &Files, key: &str) -> Result<Vec<KeyContent>, StoreError> {
    match files.store.contents(&files.table.bucket, key).await {
        Err(StoreError::NotFound { .. }) => Ok(Vec::new()),
        found => found,
    }
}

/// When a commit or manifest got its present content. `None` if it is missing.
pub(crate) fn written(files: &Files, key: &str) -> Result<Option<KeyContent>, Error> {
    Ok(files.wait(contents(files, key)).map_err(explain_store)?.pop())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::Settings;
    use crate::store::MemoryTableStore;
    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use lakeport_types::TimestampMs;
    use parquet::arrow::ArrowWriter;
    use std::sync::Arc;

    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    fn file_with(ids: &[i64]) -> Vec<u8> {
        let ids: ArrayRef = Arc::new(Int64Array::from(ids.to_vec()));
        let batch = RecordBatch::try_from_iter([("id", ids)]).unwrap();
        let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
        writer.write(&batch).unwrap();
        writer.into_inner().unwrap()
    }

    #[test]
    fn a_later_object_is_an_overwrite_only_if_its_content_differs() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let store = Arc::new(MemoryTableStore::new());
        let reader = TableReader::new(store.clone(), Settings::default(), runtime.handle().clone());
        let files = reader.unwrap().files_in(TableRef::new("lake", "t"));
        let listed = [ListedFile {
            key: "t/a".to_owned(),
            size: file_with(&[1, 2]).len() as u64,
            has_unique_name: false,
            n_rows: Some(2),
            bounds: vec![("id".to_owned(), 1..=2)],
        }];
        store.put("lake", "t/a", file_with(&[7, 8, 9]), TimestampMs(1));
        store.put("lake", "t/commit", Vec::<u8>::new(), TimestampMs(1));
        let commit = written(&files, "t/commit").unwrap().unwrap();
        let check =
            || Lookups::new(files.clone()).has_overwritten(&commit, &listed, false).unwrap();
        assert!(!check(), "a writer's wrong statistics are no overwrite");
        for (ids, expected) in [(vec![1, 2], false), (vec![1, 3], true), (vec![1], true)] {
            store.put("lake", "t/a", file_with(&ids), TimestampMs(1));
            assert_eq!(check(), expected, "{ids:?}");
        }
    }

    #[test]
    fn generated_names_have_a_uuid_and_are_in_the_location() {
        let id = "3f2b8c1e-7a4d-4e59-9b60-0c5d1e2f3a4b";
        for (path, expected) in [
            (format!("t/data/day=1/00000-0-{id}.parquet"), true),
            (format!("t/{id}-00001.parquet"), true),
            (format!("t/data/device={id}/größe.parquet"), false),
            (format!("t-landing/{id}.parquet"), false),
            ("t/data/orders-of-2026-01-01-until-2026-01-31.parquet".to_owned(), false),
        ] {
            for location in ["s3://lake/t", "s3://lake/t/"] {
                let found = is_generated_name(&format!("s3://lake/{path}"), location);
                assert_eq!(found, expected, "{path}");
            }
        }
    }
}
