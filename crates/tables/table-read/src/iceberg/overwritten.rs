//! Finds data files of a change feed whose objects were overwritten, as a landing file is that is imported again under
//! its name. Their rows are lost, so the changes that consist of them can't be served.

use super::file_schema::{Digest, digest};
use super::files::{Files, explain_store};
use super::inventory::for_each_listed;
use crate::error::Error;
use crate::store::{ObjectFacts, StoreError};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_iceberg_format::{Entry, ManifestFile, TableMetadata};
use std::collections::HashSet;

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

/// Equal for the entries of a file that stayed in the table while its manifest was rewritten.
fn identity(entry: &Entry<'_>) -> Digest {
    let file = &entry.file;
    digest(&(file.path, file.size, file.n_records, entry.snapshot_id))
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
                    if self.n_lookups < LOOKUPS_MAX || (!is_later && added.contains(&path)) {
                        self.n_lookups += 1;
                        changed.push((files.key(entry.file.path)?.to_owned(), entry.file.size));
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

    /// Whether one of these keys, each with its size in the manifest, was written after the manifest. In a table that was
    /// copied here the order of writes means nothing, and only another size tells.
    fn has_overwritten(
        &self,
        manifest: &ManifestFile,
        listed: &[(String, u64)],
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
        let heads = stream::iter(listed).map(|(key, _)| head(files, key));
        let found: Result<Vec<_>, _> = files.wait(heads.buffered(LOOKUPS_AT_ONCE).try_collect());
        let found = found.map_err(explain_store)?;
        let is_ordered = files.wait(files.store.has_write_order(&files.table.bucket));
        let is_ordered = is_ordered.map_err(explain_store)?;
        Ok(found.iter().zip(listed).any(|(object, (_, size))| {
            object.as_ref().is_some_and(|object| {
                is_later(object, &own, is_ordered) && (is_original || object.size != *size)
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
