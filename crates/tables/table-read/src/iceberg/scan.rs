//! The live data files of a snapshot, in the form in which those of a Delta log come.

use super::deletes::{DeleteFile, DeleteIndex, DeleteTarget};
use super::files::{Files, explain};
use super::for_view::{IcebergOrigin, ORIGIN_TAG};
use super::gather::{DeleteCaches, Gathered, Gatherer};
use super::inventory::{check, is_listed};
use super::manifests::for_each_entry;
use super::state::IcebergSnapshot;
use super::virtual_vector::{GatheredFor, VirtualVector};
use crate::error::Error;
use crate::kernel::{FileBatch, OwnFile, OwnVector};
use crate::limits::BATCH_ROWS;
use lakeport_iceberg_format::{DataFile, Entry, ManifestFile};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

/// Bytes from which on a batch is handed out, however few its files are: statistics may hold long texts.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// Bytes of a record around the vector itself: its length and its checksum.
const AROUND_VECTOR: u64 = 8;
/// What stays as it is in paths of logs, which are encoded like URLs.
const IN_PATHS: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'=');

impl IcebergSnapshot {
    pub(super) fn gatherer<'a>(
        &'a self,
        files: &'a Files,
        caches: &'a DeleteCaches,
    ) -> Gatherer<'a> {
        Gatherer::new(files, &self.columns, &self.fallbacks, caches)
    }
}

/// Hands the live files in some manifests of a snapshot to `give`, batch after batch, until it says no. Holds one batch
/// and one block of a manifest at a time.
pub(crate) fn scan(
    files: &Files,
    snapshot: &IcebergSnapshot,
    manifests: Range<usize>,
    caches: &DeleteCaches,
    give: impl FnMut(FileBatch) -> bool,
) -> Result<(), Error> {
    if let Some(refusal) = snapshot.refusal.get() {
        return Err(refusal.clone());
    }
    let files = &snapshot.cached(files);
    let whole = Part {
        version: snapshot.version,
        timestamp: snapshot.timestamp,
        manifests: &snapshot.manifests[manifests],
        deletes: &snapshot.deletes,
        is_wanted: &|_, _| true,
    };
    let scanned = scan_part(files, snapshot, &whole, &mut snapshot.gatherer(files, caches), give);
    let scanned = scanned.map_err(|error| snapshot.remedies.explain(error));
    if let Err(error @ (Error::Unsupported { .. } | Error::Inaccessible { .. })) = &scanned {
        snapshot.refusal.get_or_init(|| error.clone());
    }
    scanned
}

/// Some manifests of one version of a table.
pub(super) struct Part<'a> {
    pub(super) version: u64,
    pub(super) timestamp: i64,
    pub(super) manifests: &'a [ManifestFile],
    pub(super) deletes: &'a DeleteIndex,
    /// Which of their files.
    pub(super) is_wanted: &'a dyn Fn(&ManifestFile, &Entry<'_>) -> bool,
}

/// As [`scan`], for the files of `part` in the layout of `snapshot`.
pub(super) fn scan_part(
    files: &Files,
    snapshot: &IcebergSnapshot,
    part: &Part<'_>,
    gatherer: &mut Gatherer<'_>,
    mut give: impl FnMut(FileBatch) -> bool,
) -> Result<(), Error> {
    let mut scan = Scan { files, snapshot, part, gatherer };
    let mut batch = Batch::default();
    for manifest in part.manifests.iter().filter(|m| !m.is_empty()) {
        let explain = |error| explain(&manifest.path, error);
        let has_stale_metrics = snapshot.manifests_without_ids.contains(&manifest.path);
        let goes_on = for_each_entry(files, manifest, |spec_id, mut entry| {
            if !is_listed(&entry) || !(part.is_wanted)(manifest, &entry) {
                return Ok(true);
            }
            if has_stale_metrics {
                remove_metrics(&mut entry.file, &snapshot.layout.stale_metrics);
            }
            if snapshot.facts.has_origins {
                let file = &entry.file;
                check(file)?;
                let partition = file.partition().map_err(explain)?;
                let placement =
                    snapshot.fallbacks.partition_check.placement(spec_id, file, &partition);
                let origin = IcebergOrigin::to_tag(spec_id, &partition, file.n_records, placement);
                batch.origins.push(origin);
            }
            let values = scan.partition_values(&entry.file, spec_id)?;
            batch.push(scan.file(entry, spec_id)?, values);
            Ok(!batch.is_full() || give(std::mem::take(&mut batch).finish(snapshot)?))
        })?;
        if !goes_on {
            return Ok(());
        }
    }
    if !batch.files.is_empty() {
        give(batch.finish(snapshot)?);
    }
    Ok(())
}

#[derive(Default)]
struct Batch {
    files: Vec<OwnFile>,
    /// For each file.
    partition_values: Vec<Vec<Option<String>>>,
    /// For each file, if the snapshot was opened for a view.
    origins: Vec<String>,
    bytes: usize,
}

impl Batch {
    fn push(&mut self, file: OwnFile, values: Vec<Option<String>>) {
        self.bytes += file.memory() + values.iter().flatten().map(String::len).sum::<usize>();
        self.files.push(file);
        self.partition_values.push(values);
    }

    fn is_full(&self) -> bool {
        self.files.len() == BATCH_ROWS || self.bytes >= BATCH_BYTES
    }

    fn finish(self, snapshot: &IcebergSnapshot) -> Result<FileBatch, Error> {
        let mut batch = FileBatch::of_own(&self.files);
        if !self.origins.is_empty() {
            batch = batch.with_tag(ORIGIN_TAG, &self.origins)?;
        }
        match &snapshot.partition_keys[..] {
            [] => Ok(batch),
            keys => batch.with_partition_values(keys, &self.partition_values),
        }
    }
}

fn remove_metrics(file: &mut DataFile<'_>, columns: &HashSet<i32>) {
    for counts in [&mut file.value_counts, &mut file.null_counts, &mut file.nan_counts] {
        counts.retain(|(id, _)| !columns.contains(id));
    }
    for bounds in [&mut file.lower_bounds, &mut file.upper_bounds] {
        bounds.retain(|(id, _)| !columns.contains(id));
    }
}

struct Scan<'a, 'g> {
    files: &'a Files,
    snapshot: &'a IcebergSnapshot,
    part: &'a Part<'a>,
    gatherer: &'a mut Gatherer<'g>,
}

impl Scan<'_, '_> {
    fn partition_values(
        &self,
        file: &DataFile<'_>,
        spec_id: i32,
    ) -> Result<Vec<Option<String>>, Error> {
        let columns = &self.snapshot.layout.partitions;
        if columns.is_empty() {
            return Ok(Vec::new());
        }
        let partition = file.partition().map_err(|e| explain(file.path, e))?;
        let values = columns.values(&self.snapshot.fallbacks, spec_id, &partition);
        values.ok_or_else(|| {
            let what = format!("the partition of '{}' does not fit its spec", file.path);
            Error::invalid_metadata(what)
        })
    }

    fn file(&mut self, mut entry: Entry<'_>, spec_id: i32) -> Result<OwnFile, Error> {
        let file = &mut entry.file;
        let mut stats = Vec::new();
        self.snapshot.stats.write(&mut stats, file);
        let vector = self.vector(&entry, spec_id)?;
        let file = &entry.file;
        let key = self.files.key(file.path)?;
        let path = match self.files.table.relative(key) {
            Some(relative) => utf8_percent_encode(relative, IN_PATHS).to_string(),
            None => {
                let key = utf8_percent_encode(key, IN_PATHS);
                format!("s3://{}/{key}", self.files.table.bucket)
            }
        };
        Ok(OwnFile {
            path,
            size: i64::try_from(file.size).unwrap_or(i64::MAX),
            modified: self.part.timestamp,
            stats: String::from_utf8(stats).unwrap_or_default(),
            vector,
        })
    }

    fn vector(&mut self, entry: &Entry<'_>, spec_id: i32) -> Result<Option<OwnVector>, Error> {
        let deletes = self.part.deletes;
        if deletes.is_empty() {
            return Ok(None);
        }
        let file = &entry.file;
        let target = DeleteTarget::of_entry(entry, spec_id)?;
        let applicable = deletes.of(&target)?;
        let may_match = |deletes: &Arc<DeleteFile>| deletes.may_match(file, &self.snapshot.columns);
        if let Some(vector) = &applicable.vector
            && let Some(blob) = vector.vector
            && !applicable.equalities.iter().any(may_match)
        {
            // The record as it is: nobody need look into it.
            let stored = VirtualVector::Stored {
                key: self.files.key(&vector.uri)?.to_owned(),
                offset: blob.offset,
                len: blob.len,
            };
            let len = blob.len.saturating_sub(AROUND_VECTOR);
            return OwnVector::virtual_one(&stored, len, vector.n_records).map(Some);
        }
        match self.gatherer.gather(deletes, &target, &applicable, Some(file))? {
            Gathered::Nothing => Ok(None),
            Gathered::Inline { text, len, n_rows } => {
                OwnVector::inline(text.to_string(), len as u64, n_rows).map(Some)
            }
            Gathered::Record { record, n_rows } => {
                let vector = VirtualVector::Gathered {
                    version: self.part.version,
                    file: GatheredFor {
                        key: self.files.key(file.path)?.to_owned(),
                        scheme: file.path.split("://").next().unwrap_or_default().to_owned(),
                        size: file.size,
                        n_records: file.n_records,
                        sequence_number: entry.sequence_number,
                        spec_id,
                        partition: target.partition,
                    },
                };
                let len = (record.len() as u64).saturating_sub(AROUND_VECTOR);
                OwnVector::virtual_one(&vector, len, n_rows).map(Some)
            }
        }
    }
}
