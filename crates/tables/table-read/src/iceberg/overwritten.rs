//! Finds data files whose objects were overwritten, as a landing file is that is imported again under its name. Their rows
//! are lost, so the changes and the past versions that consist of them can't be served.

use super::file_schema::{Digest, digest};
use super::files::{Files, explain_store};
use super::inventory::for_each_listed;
use super::state::manifests_of;
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::SNAPSHOT_DEADLINE;
use crate::published::Head;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use crate::store::{ObjectFacts, StoreError};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_iceberg_format::{Entry, ManifestFile, TableMetadata};
use std::collections::HashSet;
use uuid::Uuid;
use uuid::fmt::Hyphenated;

/// Files of one request that are looked up. Beyond them, only those that one step both removes and adds.
const LOOKUPS_MAX: usize = 10_000;
const LOOKUPS_AT_ONCE: usize = 16;
/// A manifest whose object is younger than its snapshot by more than this was copied here.
const COPIED_AFTER_MS: i64 = 2_000;

/// Checks the steps of one request.
pub(super) struct OverwriteCheck<'a> {
    files: &'a Files,
    table: &'a TableMetadata,
    n_lookups: usize,
}

/// A data file that a step adds or removes, as its manifest lists it.
struct ListedFile {
    key: String,
    size: u64,
    /// Whether an engine generated its name, and the step does not use that name twice.
    has_unique_name: bool,
}

/// Whether a file is in the table's location and has a UUID in its name, as the files that engines write do.
fn is_generated_name(path: &str, location: &str) -> bool {
    let inside = path.strip_prefix(location.trim_end_matches('/'));
    let name = inside.filter(|rest| rest.starts_with('/')).and_then(|rest| rest.rsplit('/').next());
    let mut parts = name.unwrap_or_default().as_bytes().windows(Hyphenated::LENGTH);
    parts.any(|part| Uuid::try_parse_ascii(part).is_ok())
}

/// Equal for the entries of a file that stayed in the table while its manifest was rewritten.
fn identity(entry: &Entry<'_>) -> Digest {
    let file = &entry.file;
    digest(&(file.path, file.size, file.n_records, entry.snapshot_id))
}

impl TableReader {
    /// Refuses a past version of an Iceberg table if a file without a generated name was overwritten. Manifests that the table
    /// still has are skipped, because their files are read as its owner reads them.
    pub fn check_not_overwritten<'a>(
        &'a self,
        snapshot: &'a TableSnapshot,
        head: Option<&'a Head>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Source::Iceberg(iceberg, state) = snapshot.source.clone() else {
                return Ok(());
            };
            if !iceberg.remedies.is_past || iceberg.has_unique_names.get().is_some() {
                return Ok(());
            }
            let files = self.files_in(snapshot.table.clone());
            let served = self.files_in(
                head.unwrap_or(&Head::default()).locate_in_bucket(snapshot.table.clone()),
            );
            let check = move |cancel: &Cancel| {
                let (files, served) = (files.until(cancel), served.until(cancel));
                let table = state.read_metadata(&files)?;
                let current =
                    table.current_snapshot().and_then(|current| manifests_of(&files, current).ok());
                let current: HashSet<String> =
                    current.into_iter().flatten().map(|manifest| manifest.path).collect();
                let mut check = OverwriteCheck::new(&served, &table);
                for manifest in iceberg.manifests.iter().filter(|one| !current.contains(&one.path))
                {
                    let adopted = check.adopted_files(&files, manifest)?;
                    if !adopted.is_empty() && check.has_overwritten(manifest, &adopted)? {
                        return Err(Error::FilesOverwritten { version: state.version });
                    }
                }
                if check.n_lookups == 0 {
                    iceberg.has_unique_names.get_or_init(|| ());
                }
                Ok(())
            };
            self.pool.run(SNAPSHOT_DEADLINE, check).await
        })
    }
}

impl<'a> OverwriteCheck<'a> {
    pub(super) fn new(files: &'a Files, table: &'a TableMetadata) -> Self {
        Self { files, table, n_lookups: 0 }
    }

    /// Checks the files that a step removes and adds: `sides` are the data manifests that only its earlier and only its
    /// later snapshot has. Returns the lowest data sequence number in them.
    pub(super) fn step(
        &mut self,
        version: u64,
        sides: &[Vec<ManifestFile>; 2],
    ) -> Result<i64, Error> {
        let (files, mut oldest) = (self.files, i64::MAX);
        let (mut removed, mut added) = (HashSet::new(), HashSet::new());
        for manifest in &sides[0] {
            for_each_listed(files, manifest, |_, entry| {
                oldest = oldest.min(entry.sequence_number);
                removed.insert(identity(entry));
                Ok(())
            })?;
        }
        for (side, is_later) in [(&sides[1], true), (&sides[0], false)] {
            if !is_later && removed.is_empty() {
                break;
            }
            for manifest in side {
                let mut changed = Vec::new();
                for_each_listed(files, manifest, |_, entry| {
                    oldest = oldest.min(entry.sequence_number);
                    if removed.remove(&identity(entry)) == is_later {
                        return Ok(());
                    }
                    let path = digest(&entry.file.path);
                    if is_later && !sides[0].is_empty() {
                        added.insert(path);
                    }
                    let is_added_again = !is_later && added.contains(&path);
                    if self.n_lookups < LOOKUPS_MAX || is_added_again {
                        self.n_lookups += 1;
                        changed.push(ListedFile {
                            key: files.key(entry.file.path)?.to_owned(),
                            size: entry.file.size,
                            has_unique_name: !is_added_again
                                && is_generated_name(entry.file.path, self.table.location()),
                        });
                    }
                    Ok(())
                })?;
                if !changed.is_empty() && self.has_overwritten(manifest, &changed)? {
                    return Err(Error::ChangesUnavailable {
                        version,
                        why: "a data file that it adds or removes was overwritten under its name, so its rows are \
                              lost; read the latest version as a snapshot, and follow the changes after it"
                            .to_owned(),
                    });
                }
            }
        }
        Ok(oldest)
    }

    /// The files of a manifest whose names no engine generated, as far as lookups are left.
    fn adopted_files(
        &mut self,
        files: &Files,
        manifest: &ManifestFile,
    ) -> Result<Vec<ListedFile>, Error> {
        let mut adopted = Vec::new();
        for_each_listed(files, manifest, |_, entry| {
            if self.n_lookups < LOOKUPS_MAX
                && !is_generated_name(entry.file.path, self.table.location())
            {
                self.n_lookups += 1;
                let key = files.key(entry.file.path)?.to_owned();
                adopted.push(ListedFile { key, size: entry.file.size, has_unique_name: false });
            }
            Ok(())
        })?;
        Ok(adopted)
    }

    /// Whether one of these files was written after the manifest. Its size must differ too where that order is
    /// unreliable: in a table that was copied here, and for unique names in a split bucket, where a wrong clock would
    /// otherwise end every stream. For other names there, another size is enough, so that a wrong clock does not hide it.
    fn has_overwritten(
        &self,
        manifest: &ManifestFile,
        listed: &[ListedFile],
    ) -> Result<bool, Error> {
        let files = self.files;
        let own = files.wait(head(files, files.key(&manifest.path)?));
        let Some(own) = own.map_err(explain_store)? else {
            return Ok(false);
        };
        let adder = manifest.added_snapshot_id;
        let added_ms = adder.and_then(|id| self.table.snapshot(id));
        let added_ms =
            added_ms.map(|snapshot| snapshot.timestamp_ms.saturating_add(COPIED_AFTER_MS));
        let is_original = added_ms.is_some_and(|ms| own.modified.0.cast_signed() <= ms);
        let heads = stream::iter(listed).map(|file| head(files, &file.key));
        let found: Result<Vec<_>, _> = files.wait(heads.buffered(LOOKUPS_AT_ONCE).try_collect());
        let found = found.map_err(explain_store)?;
        let is_ordered = files.wait(files.store.has_write_order(&files.table.bucket));
        let is_ordered = is_ordered.map_err(explain_store)?;
        Ok(found.iter().zip(listed).any(|(object, file)| {
            let order_suffices = is_original && (is_ordered || !file.has_unique_name);
            object.as_ref().is_some_and(|object| {
                let is_resized = object.size != file.size;
                is_later(object, &own, is_ordered) && (order_suffices || is_resized)
                    || is_resized && !is_ordered && !file.has_unique_name
            })
        }))
    }
}

/// Key ranges count their commits separately, so there the times decide. Close ones count only if the counters agree.
fn is_later(object: &ObjectFacts, than: &ObjectFacts, is_ordered: bool) -> bool {
    let counts_later = object.identity > than.identity;
    match object.modified.0.saturating_sub(than.modified.0) {
        _ if is_ordered => counts_later,
        0 => false,
        ms => counts_later || ms > COPIED_AFTER_MS.cast_unsigned(),
    }
}

/// `None` for a missing object: whoever reads it reports that.
async fn head(files: &Files, key: &str) -> Result<Option<ObjectFacts>, StoreError> {
    match files.store.head(&files.table.bucket, key).await {
        Err(StoreError::NotFound { .. }) => Ok(None),
        found => found.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_types::TimestampMs;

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

    #[test]
    fn times_order_the_objects_of_different_key_ranges() {
        let object = |identity, ms| ObjectFacts {
            key: String::new(),
            size: 0,
            modified: TimestampMs(ms),
            identity,
        };
        let manifest = object(50, 10_000);
        assert!(is_later(&object(90, 9_000), &manifest, true));
        assert!(!is_later(&object(90, 9_000), &manifest, false));
        assert!(is_later(&object(51, 10_001), &manifest, false));
        assert!(!is_later(&object(7, 10_500), &manifest, false));
        assert!(is_later(&object(7, 20_000), &manifest, false));
    }
}
