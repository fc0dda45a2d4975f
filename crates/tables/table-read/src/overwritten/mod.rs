//! Finds data files whose objects were overwritten, as a landing file is that is imported again under its name. Their rows
//! are lost, so the changes and the past versions that consist of them can't be served.

use crate::changes::{ChangesOf, Commits};
use crate::error::Error;
use crate::iceberg::files::{Files, explain_store};
use crate::kernel::{Cancel, FileAction, FileBatch, FileRow, read_commit_files, scan_files};
use crate::limits::{COMMITS_DEADLINE, SNAPSHOT_DEADLINE};
use crate::log_files::commit_path;
use crate::published::Head;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use crate::store::{Fingerprint, ObjectFacts, StoreError};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_object::ReadView;
use lakeport_types::TimestampMs;
use parquet::basic::ConvertedType;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaDataReader};
use parquet::file::statistics::Statistics;
use serde_json::Value;
use std::ops::RangeInclusive;
use std::sync::Arc;
use uuid::Uuid;
use uuid::fmt::Hyphenated;

/// Files of one request that are looked up.
pub(crate) const LOOKUPS_MAX: usize = 10_000;
/// The same for generated names, which are hardly ever reused, and of which large tables consist.
pub(crate) const UNIQUE_LOOKUPS_MAX: usize = 1_000;
const LOOKUPS_AT_ONCE: usize = 16;
/// Footers that one request reads. In a table that was copied log first, every file is a candidate.
const FOOTERS_MAX: usize = 128;
const FOOTER_BYTES_MAX: u64 = 1 << 20;
/// Columns of a file whose bounds are compared.
pub(crate) const BOUNDS_MAX: usize = 32;
/// A manifest whose object is younger than its snapshot by more than this was copied here.
pub(crate) const COPIED_AFTER_MS: i64 = 2_000;

/// A data file as a commit or a manifest lists it.
pub(crate) struct ListedFile {
    pub(crate) key: String,
    pub(crate) size: u64,
    /// Whether an engine generated its name, and that is not known to be used twice.
    pub(crate) has_unique_name: bool,
    pub(crate) n_rows: Option<u64>,
    /// Of top-level integer columns, by name. Writers round or truncate the bounds of other types.
    pub(crate) bounds: Vec<(String, RangeInclusive<i64>)>,
}

/// What the index tells about a listed file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Unchanged,
    Overwritten,
    /// It may have been copied or restored, so its footer decides.
    Unknown,
}

/// Compares listed files with their objects, within the limits of one request.
pub(crate) struct Lookups<'a> {
    pub(crate) files: &'a Files,
    pub(crate) n_left: usize,
    pub(crate) n_unique_left: usize,
    n_footers_left: usize,
}

/// Whether a file is in the table's location and has a UUID in its name, as the files that engines write do.
pub(crate) fn is_generated_name(path: &str, location: &str) -> bool {
    let inside = path.strip_prefix(location.trim_end_matches('/'));
    inside.is_some_and(|rest| rest.starts_with('/') && has_uuid_in_name(rest))
}

fn has_uuid_in_name(path: &str) -> bool {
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
    /// Refuses a past version if one of its data files was overwritten.
    pub fn check_not_overwritten<'a>(
        &'a self,
        snapshot: &'a TableSnapshot,
        head: Option<&'a Head>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (served, version) = (self.served_files(snapshot, head), snapshot.version);
            let Source::Log(log) = snapshot.source.clone() else {
                return self.check_iceberg_version(snapshot, served).await;
            };
            if log.head.is_some() || head.is_some_and(|head| head.version == version) {
                return Ok(());
            }
            let Some(commit) = self.find_commit(&snapshot.table, version).await? else {
                return Ok(());
            };
            let check = move |cancel: &Cancel| {
                let (served, mut listed) = (served.until(cancel), Vec::new());
                let mut lookups = Lookups::new(&served, UNIQUE_LOOKUPS_MAX);
                scan_files(&*log.engine, log.kernel.clone(), cancel, |batch| {
                    let n_before = listed.len();
                    listed.extend(batch.rows().filter_map(|row| lookups.delta_file(&row)));
                    listed.len() > n_before
                })?;
                match lookups.has_overwritten(&commit, &listed, false)? {
                    true => Err(Error::FilesOverwritten { version }),
                    false => Ok(()),
                }
            };
            self.pool.run(SNAPSHOT_DEADLINE, check).await
        })
    }

    /// The same for the changes of a Delta table. Those of an Iceberg table are checked when they are found.
    pub fn check_changes_not_overwritten<'a>(
        &'a self,
        commits: &'a Commits,
        wanted: ChangesOf,
        published: Option<&'a Head>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (versions, actions) = commits.with_files();
            if versions.is_empty() {
                return Ok(());
            }
            let (table, engine) = (&commits.first.table, Arc::clone(&commits.first.log()?.engine));
            let log = self.files_in(table.with_views(table.log_view, table.log_view));
            let served = self.served_files(&commits.first, published);
            let check = move |cancel: &Cancel| {
                let served = served.until(cancel);
                let mut lookups = Lookups::new(&served, UNIQUE_LOOKUPS_MAX);
                read_commit_files(&*engine, &versions, cancel, |at, lines| {
                    for action in actions[at] {
                        let is_removed = *action == FileAction::Remove;
                        let is_read = !is_removed || wanted == ChangesOf::Rows;
                        let Some(batch) = FileBatch::of_action(lines, *action)?.filter(|_| is_read)
                        else {
                            continue;
                        };
                        let listed: Vec<_> =
                            batch.rows().filter_map(|row| lookups.delta_file(&row)).collect();
                        if listed.is_empty() {
                            return Ok(false);
                        }
                        // A removed file belongs to the version before.
                        let key = log
                            .table
                            .key(&commit_path(versions[at].saturating_sub(u64::from(is_removed))));
                        if let Some(commit) = served.wait(head(&log, &key))?
                            && lookups.has_overwritten(&commit, &listed, false)?
                        {
                            return Err(changes_overwritten(versions[at]));
                        }
                    }
                    Ok(true)
                })
            };
            self.pool.run(COMMITS_DEADLINE, check).await
        })
    }

    /// The objects that recipients download, which for a pinned or delayed table are the published ones.
    fn served_files(&self, snapshot: &TableSnapshot, head: Option<&Head>) -> Files {
        self.files_in(head.unwrap_or(&Head::default()).locate_in_bucket(snapshot.table.clone()))
    }
}

impl<'a> Lookups<'a> {
    pub(crate) fn new(files: &'a Files, n_unique_left: usize) -> Self {
        Self { files, n_left: LOOKUPS_MAX, n_unique_left, n_footers_left: FOOTERS_MAX }
    }

    /// Takes a lookup, if one is left.
    pub(crate) fn reserve(&mut self, has_unique_name: bool) -> bool {
        let left = if has_unique_name { &mut self.n_unique_left } else { &mut self.n_left };
        let is_left = *left > 0;
        *left = left.saturating_sub(1);
        is_left
    }

    /// `None` if it is in another bucket, or no lookup is left.
    fn delta_file(&mut self, row: &FileRow<'_>) -> Option<ListedFile> {
        let key = self.files.table.resolve(row.path()).ok()?;
        let has_unique_name = has_uuid_in_name(&key);
        if !self.reserve(has_unique_name) {
            return None;
        }
        // With a deletion vector, bounds may describe only the remaining rows.
        let stats = row.stats().filter(|_| row.deletion_vector().is_none());
        let stats: Value =
            stats.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let bounds =
            stats["minValues"].as_object().into_iter().flatten().filter_map(|(name, min)| {
                Some((name.clone(), min.as_i64()?..=stats["maxValues"][name.as_str()].as_i64()?))
            });
        let (n_rows, bounds) = (stats["numRecords"].as_u64(), bounds.take(BOUNDS_MAX).collect());
        Some(ListedFile { key, size: row.size(), has_unique_name, n_rows, bounds })
    }

    /// Whether one of these files has other bytes than when the commit or manifest that lists it was written.
    pub(crate) fn has_overwritten(
        &mut self,
        lister: &ObjectFacts,
        listed: &[ListedFile],
        trusts_order: bool,
    ) -> Result<bool, Error> {
        let (files, mut candidates) = (self.files, Vec::new());
        let is_ordered = files.wait(files.store.has_write_order(&files.table.bucket));
        let order = WriteOrder {
            lister,
            is_exact: is_ordered.map_err(explain_store)?,
            is_trusted: trusts_order,
        };
        let verdicts = stream::iter(listed).map(|file| order.look_up(files, file));
        let found: Result<Vec<_>, _> = files.wait(verdicts.buffered(LOOKUPS_AT_ONCE).try_collect());
        for (verdict, file) in found.map_err(explain_store)?.into_iter().zip(listed) {
            match verdict {
                Verdict::Unchanged => {}
                Verdict::Overwritten => return Ok(true),
                Verdict::Unknown => candidates.push(file),
            }
        }
        candidates.truncate(self.n_footers_left);
        self.n_footers_left -= candidates.len();
        let footers = stream::iter(candidates).map(|file| has_other_footer(files, file));
        let differ: Result<Vec<bool>, _> =
            files.wait(footers.buffered(LOOKUPS_AT_ONCE).try_collect());
        Ok(differ.map_err(explain_store)?.contains(&true))
    }
}

/// Orders data files against the commit or manifest that lists them.
struct WriteOrder<'a> {
    lister: &'a ObjectFacts,
    /// False in a split bucket, where clocks decide.
    is_exact: bool,
    /// Whether a later write is an overwrite unless checksums show otherwise.
    is_trusted: bool,
}

impl WriteOrder<'_> {
    async fn look_up(&self, files: &Files, file: &ListedFile) -> Result<Verdict, StoreError> {
        let Some(object) = head(files, &file.key).await? else {
            return Ok(Verdict::Unchanged);
        };
        let fingerprint = |view| files.store.fingerprint_in(view, &files.table.bucket, &file.key);
        let mut fingerprints = None;
        if is_later(&object, self.lister, self.is_exact)
            && let Some(original) = fingerprint(self.view_of_originals()).await?
            && let Some(served) = fingerprint(ReadView::CommitOrder(object.identity)).await?
        {
            fingerprints = Some((original, served));
        }
        Ok(self.verdict(file, &object, fingerprints))
    }

    /// The objects as they were when the lister was written, as far as a share retains them.
    fn view_of_originals(&self) -> ReadView {
        let removed_after = TimestampMs(0);
        if self.is_exact {
            ReadView::UpTo { order: self.lister.identity, removed_after }
        } else {
            ReadView::AsOf { at: self.lister.modified, removed_after }
        }
    }

    /// `fingerprints` are those of the original and of `object`.
    ///
    /// In a split bucket, the order alone never counts against a unique name, because a wrong clock would end every stream.
    /// Other names are compared there whatever their time, so that a wrong clock does not hide an overwrite.
    fn verdict(
        &self,
        file: &ListedFile,
        object: &ObjectFacts,
        fingerprints: Option<(Fingerprint, Fingerprint)>,
    ) -> Verdict {
        let is_newer = is_later(object, self.lister, self.is_exact);
        if !is_newer && (self.is_exact || file.has_unique_name) {
            return Verdict::Unchanged;
        }
        let order_suffices = self.is_trusted && (self.is_exact || !file.has_unique_name);
        // An earlier object of another size is not the original: a table was copied over it, log first.
        match fingerprints.filter(|(original, _)| original.size == file.size) {
            Some((original, served)) if original == served => Verdict::Unchanged,
            Some(_) => Verdict::Overwritten,
            None if is_newer && order_suffices || object.size != file.size => Verdict::Overwritten,
            None => Verdict::Unknown,
        }
    }
}

/// Whether a file's footer contradicts its listed statistics. One that can't be decoded does not.
async fn has_other_footer(files: &Files, file: &ListedFile) -> Result<bool, StoreError> {
    let footer = match files.footer(&file.key, file.size, FOOTER_BYTES_MAX).await {
        Err(StoreError::NotFound { .. }) => None,
        footer => footer?,
    };
    let Some(Ok(footer)) = footer.map(|(bytes, _)| ParquetMetaDataReader::decode_metadata(&bytes))
    else {
        return Ok(false);
    };
    let is_outside = |chunk: &ColumnChunkMetaData| {
        let listed = file
            .bounds
            .iter()
            .find(|(name, _)| chunk.column_path().parts() == std::slice::from_ref(name));
        listed
            .zip(integer_bounds(chunk))
            .is_some_and(|((_, range), ends)| ends.iter().any(|end| !range.contains(end)))
    };
    let has_other_values =
        footer.row_groups().iter().flat_map(|group| group.columns()).any(is_outside);
    Ok(has_other_values
        || file.n_rows.is_some_and(|n| n.cast_signed() != footer.file_metadata().num_rows()))
}

/// The least and the greatest value of a chunk of signed integers.
fn integer_bounds(chunk: &ColumnChunkMetaData) -> Option<[i64; 2]> {
    let column = chunk.column_descr();
    let is_integer = match column.converted_type() {
        ConvertedType::NONE => column.logical_type_ref().is_none(),
        other => matches!(other, ConvertedType::INT_32 | ConvertedType::INT_64),
    };
    match chunk.statistics().filter(|_| is_integer)? {
        Statistics::Int32(stats) => Some([*stats.min_opt()?, *stats.max_opt()?].map(i64::from)),
        Statistics::Int64(stats) => Some([*stats.min_opt()?, *stats.max_opt()?]),
        _ => None,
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
pub(crate) async fn head(files: &Files, key: &str) -> Result<Option<ObjectFacts>, StoreError> {
    match files.store.head(&files.table.bucket, key).await {
        Err(StoreError::NotFound { .. }) => Ok(None),
        found => found.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::Settings;
    use crate::store::MemoryTableStore;
    use crate::table_ref::TableRef;
    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use parquet::arrow::ArrowWriter;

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
        let commit = files.wait(head(&files, "t/commit")).unwrap().unwrap();
        let check = || Lookups::new(&files, 0).has_overwritten(&commit, &listed, false).unwrap();
        assert!(!check(), "a writer's wrong statistics are no overwrite");
        for (ids, expected) in [(vec![1, 2], false), (vec![1, 3], true), (vec![1], true)] {
            store.put("lake", "t/a", file_with(&ids), TimestampMs(1));
            assert_eq!(check(), expected, "{ids:?}");
        }
    }

    #[test]
    fn checksums_decide_if_the_store_has_the_original() {
        let object = |identity| ObjectFacts {
            key: String::new(),
            size: 9,
            modified: TimestampMs(identity),
            identity,
        };
        let file = ListedFile {
            key: String::new(),
            size: 9,
            has_unique_name: false,
            n_rows: None,
            bounds: Vec::new(),
        };
        let (lister, served) = (object(1), Fingerprint { size: 9, crc64nvme: 1 });
        for (is_trusted, without_original) in
            [(false, Verdict::Unknown), (true, Verdict::Overwritten)]
        {
            for is_exact in [false, true] {
                let order = WriteOrder { lister: &lister, is_exact, is_trusted };
                let with = |original| order.verdict(&file, &object(2), Some((original, served)));
                assert_eq!(with(served), Verdict::Unchanged);
                assert_eq!(with(Fingerprint { size: 9, crc64nvme: 2 }), Verdict::Overwritten);
                assert_eq!(with(Fingerprint { size: 8, crc64nvme: 2 }), without_original);
                assert_eq!(order.verdict(&file, &object(2), None), without_original);
            }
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
