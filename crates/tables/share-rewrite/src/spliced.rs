//! Serves a file that only loses columns without a copy: as ranges of its source under a generated footer.
//!
//! The cache has only its entry. The node that gets its URL generates the footer again, and keeps it in memory. Whether a file
//! is spliced must not depend on what is cached: clients renew URLs by id, and any node generates the same manifests.

use crate::cache::{ENTRY_REFRESH, Entry, SourceObject, name_of};
use crate::copies::{FOOTER_DEADLINE, Job, Written, reads_dates};
use crate::downloads::gone;
use crate::output::{COPIED_BYTES_MIN, listed_stats, schema_of};
use crate::parts::{self, Opening};
use crate::plan::Plan;
use crate::projection::Shape;
use crate::rewriter::Rewriter;
use crate::source::Located;
use crate::{convert, internal};
use arrow::array::{Array, new_null_array};
use arrow::datatypes::{DataType, Fields, TimeUnit};
use futures::future::BoxFuture;
use lakeport_metadata::control::TableOptions;
use lakeport_object::ReadView;
use lakeport_table_read::delta_schema::{Field, Kind};
use lakeport_table_read::low_level::{Cancel, Files, REWRITE_DEADLINE};
use lakeport_table_read::matching::children;
use lakeport_table_read::{Body, Error, StoreError};
use lakeport_table_write::{ColumnSource, PATCH_START, ParquetReader, Part, Splice, SpliceCheck};
use parquet::file::metadata::ParquetMetaData;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde_json::Value;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// Memory for the footers of the files that are being read. Most have a few kilobytes.
const LAYOUTS_BYTES: u64 = 64 << 20;
/// Bytes of a layout besides its parts.
const LAYOUT_BYTES: usize = 256;
/// In any time zone, these are the same in both of Spark's calendars, and fit 64-bit nanoseconds.
const MODERN_YEARS: RangeInclusive<u16> = 1901..=2261;

/// The parts of spliced files, by their ids and ETags.
pub(crate) struct Layouts(Cache<String, Arc<[Part]>, ByBytes>);

#[derive(Clone)]
struct ByBytes;

impl Weighter<String, Arc<[Part]>> for ByBytes {
    fn weight(&self, _: &String, parts: &Arc<[Part]>) -> u64 {
        let bytes = generated(parts).map(<[u8]>::len).sum::<usize>();
        (LAYOUT_BYTES + parts.len() * size_of::<Part>() + bytes) as u64
    }
}

impl Layouts {
    pub(crate) fn new() -> Self {
        // Few expected items give a single shard, which has room for the largest.
        Self(Cache::with_weighter(32, LAYOUTS_BYTES, ByBytes))
    }
}

fn generated(parts: &[Part]) -> impl Iterator<Item = &[u8]> {
    parts.iter().filter_map(|part| match part {
        Part::Generated(bytes) => Some(&bytes[..]),
        Part::Stored(_) => None,
    })
}

pub(crate) fn has_mask(shape: &Shape) -> bool {
    match shape {
        Shape::Whole => false,
        Shape::Masked(_) => true,
        Shape::Parts(parts) => parts.iter().any(|(_, shape)| has_mask(shape)),
    }
}

/// Whether encoded values of the first type are the same values of the second.
fn is_stored_alike(stored: &DataType, target: &DataType) -> bool {
    use DataType::{Int8, Int16, Int32, Timestamp};
    use TimeUnit::Microsecond;
    stored == target
        || matches!(
            (stored, target),
            (Timestamp(Microsecond, _), Timestamp(Microsecond, _)) | (Int8 | Int16, Int16 | Int32)
        )
}

/// The sources of what is shared of a stored column's fields. `None` if one is missing or has to be converted.
fn sources_in(
    plan: &Plan,
    field: &Field,
    shape: &Shape,
    stored: &DataType,
) -> Option<Vec<ColumnSource>> {
    let shared: Vec<(usize, &Shape)> = match shape {
        Shape::Whole => (0..field.children().len()).map(|at| (at, shape)).collect(),
        Shape::Parts(parts) => parts.iter().map(|(at, shape)| (*at, shape)).collect(),
        Shape::Masked(_) => return None,
    };
    let positions = match (&field.kind, stored) {
        (Kind::Primitive(_), _) => {
            let target = field.to_arrow(plan.times).ok()?;
            return is_stored_alike(stored, target.data_type()).then(Vec::new);
        }
        (Kind::Struct(fields), DataType::Struct(found)) => convert::locate(fields, found).ok()?,
        (Kind::Array(_), DataType::List(_)) | (Kind::Map(_), DataType::Map(..)) => {
            vec![Some(0), Some(1)]
        }
        _ => return None,
    };
    let sources = shared.into_iter().map(|(at, shape)| {
        let position = positions[at]?;
        let found = children(stored).get(position)?.data_type();
        Some(ColumnSource::Stored(position, sources_in(plan, &field.children()[at], shape, found)?))
    });
    sources.collect()
}

impl Located<'_> {
    /// Finds the columns as a rewrite does. `None` also for a fault, which the rewrite then reports.
    fn sources(&self, stored: &Fields, are_ids_mapped: bool) -> Option<Vec<ColumnSource>> {
        let plan = self.plan;
        let constants = self.plan.constants(self.file).ok()?;
        let positions = self.positions(stored)?;
        let sources = plan.written.iter().map(|&at| match (&constants[at], positions[at]) {
            _ if plan.is_converted(at) => None,
            (Some(value), _) if plan.iceberg.is_none() => {
                Some(ColumnSource::Constant(Arc::clone(value)))
            }
            // Iceberg puts a partition value before a column that was found by its name.
            (Some(value), Some(_)) if are_ids_mapped && value.is_null(0) => None,
            (_, Some(position)) => {
                let field = &plan.fields[at];
                let shape = &plan.projection.shapes[at];
                let inner = sources_in(plan, field, shape, stored[position].data_type())?;
                Some(ColumnSource::Stored(position, inner))
            }
            (_, None) => Some(ColumnSource::Constant(new_null_array(&DataType::Boolean, 1))),
        });
        Some(sources.map(|source| source.unwrap_or(ColumnSource::Patch)).collect())
    }

    /// Blocks.
    pub(crate) fn column_sources(
        &self,
        reader: &ParquetReader<'_>,
    ) -> Result<Option<Vec<ColumnSource>>, Error> {
        Ok(self
            .stored_columns(Some(reader))?
            .and_then(|stored| self.sources(&stored, stored != *reader.columns())))
    }

    /// Blocks.
    pub(crate) fn splice(
        &self,
        reader: &ParquetReader<'_>,
        columns: &[ColumnSource],
        patch: Option<&ParquetMetaData>,
    ) -> Result<Option<Splice>, Error> {
        let plan = self.plan;
        let origin = self.file.origin.as_ref();
        let schema = schema_of(self)?;
        let target = plan.descriptor(&schema, &plan.projection.shared_fields())?;
        let splice = reader.splice(&target, columns, self.file.decision.is_some(), patch)?;
        Ok(splice
            .filter(|own| origin.is_none_or(|o| o.n_records == own.stats.n_rows.unsigned_abs())))
    }
}

/// Whether a file's statistics in the log put a column's values into [`MODERN_YEARS`].
fn is_modern(stats: &Value, path: &[String]) -> bool {
    ["minValues", "maxValues"].into_iter().all(|side| {
        let bound = path.iter().fold(&stats[side], |outer, name| &outer[name]).as_str();
        let year = bound.and_then(|text| text.split_once('-')?.0.parse::<u16>().ok());
        year.is_some_and(|year| MODERN_YEARS.contains(&year))
    })
}

impl Plan {
    fn is_converted(&self, at: usize) -> bool {
        has_mask(&self.projection.shapes[at]) || self.fields[at].has_variant_or_geo()
    }

    fn keeps_values(&self) -> bool {
        self.is_plain && !self.written.iter().any(|at| self.is_converted(*at))
    }

    /// Whether files are normally spliced if all their rows are shared.
    pub(crate) fn only_drops_columns(&self, options: &TableOptions) -> bool {
        let has_list = !options.columns.is_empty() || !options.excluded_columns.is_empty();
        has_list && self.keeps_values()
    }
}

impl Job {
    fn may_splice(&self) -> bool {
        let rules = &self.context.options;
        let plan = &self.plan;
        let file = &self.file;
        // Such a file may only need other names or field ids.
        let is_decided =
            plan.is_filtered && file.decision.is_some() && self.object.size >= COPIED_BYTES_MIN;
        file.keeps_rows() && (plan.only_drops_columns(rules) || is_decided && plan.keeps_values())
    }

    fn spliced_id(&self, allows_int96: bool) -> blake3::Hash {
        self.context.hash(&[b"spliced", self.id.as_bytes(), &[u8::from(allows_int96)]])
    }

    /// Whether an id is that of its spliced form.
    pub(crate) fn is_spliced_as(&self, id: &str) -> bool {
        [false, true]
            .into_iter()
            .any(|allows_int96| self.spliced_id(allows_int96).to_hex().as_str() == id)
    }

    /// The time tells it from an earlier file with the same path and footer. It has the form of a multipart upload's, because
    /// some S3 clients take any other ETag for the MD5 of the bytes.
    fn spliced_etag(&self, splice: &Splice) -> String {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.modified_ms.to_le_bytes());
        for bytes in generated(&splice.parts) {
            hasher.update(bytes);
        }
        format!("{}-1", &hasher.finalize().to_hex()[..32])
    }

    /// Generates the footer on a thread of the table reader, and calls `then` there. `None` if the file does not fit.
    async fn with_splice<T: Send + 'static>(
        self: &Arc<Self>,
        decodes: bool,
        then: impl FnOnce(&ParquetReader<'_>, Splice) -> Result<T, Error> + Send + 'static,
    ) -> Result<Option<T>, Error> {
        let rewriter = &self.context.rewriter;
        let job = Arc::clone(self);
        let (permits, deadline) = if decodes {
            (&*rewriter.rewrites, REWRITE_DEADLINE)
        } else {
            (&rewriter.footers, FOOTER_DEADLINE)
        };
        let _permit = permits.acquire().await.map_err(internal)?;
        // The ranges in a footer hold for this version of the object alone.
        let files = Files {
            store: rewriter.reader.table_store().with_view(ReadView::CommitOrder(self.identity)),
            ..rewriter.reader.files_in(self.context.table.whole_bucket(&self.bucket))
        };
        let work = move |cancel: &Cancel| {
            let source = Located {
                plan: &job.plan,
                file: &job.file,
                files: files.until(cancel),
                object: job.object.clone(),
            };
            let reader = ParquetReader::open(&source.files, &source.object)?;
            let columns = source
                .column_sources(&reader)?
                .filter(|all| !all.iter().any(|one| matches!(one, ColumnSource::Patch)));
            let splice =
                columns.map_or(Ok(None), |columns| source.splice(&reader, &columns, None))?;
            splice.map(|splice| then(&reader, splice)).transpose()
        };
        rewriter.reader.run_blocking(deadline, work).await
    }

    /// Reads the footer, and the columns about which that leaves a doubt.
    async fn checked_splice(
        self: &Arc<Self>,
        allows_int96: bool,
        logged: &str,
    ) -> Result<Option<Splice>, Error> {
        let is_filtered = self.plan.is_filtered;
        let has_bounds = self.plan.iceberg.is_none() && reads_dates(&self.plan);
        for decodes in [false, true] {
            let logged = if has_bounds { logged.to_owned() } else { String::new() };
            let check = move |reader: &ParquetReader<'_>, splice: Splice| {
                if splice.has_int96 && !allows_int96 {
                    return Ok((Some(false), splice));
                }
                let stats: Value = serde_json::from_str(&logged).unwrap_or_default();
                let check = SpliceCheck {
                    decodes,
                    is_filtered,
                    is_modern: &|path| is_modern(&stats, path),
                };
                Ok((reader.can_serve(&splice, &check)?, splice))
            };
            match self.with_splice(decodes, check).await? {
                Some((Some(true), splice)) => return Ok(Some(splice)),
                Some((None, _)) => {}
                _ => break,
            }
        }
        Ok(None)
    }

    fn written(&self, splice: &Splice) -> Written {
        Written {
            size: splice.size,
            etag: self.spliced_etag(splice),
            stats: listed_stats(&self.plan, &splice.stats),
            patched: None,
        }
    }

    async fn store_spliced(&self, name: &str, entry: &Entry) -> Result<(), Error> {
        let rewriter = &self.context.rewriter;
        rewriter.cache.put_entry(name, entry, self.encryption().await?).await?;
        rewriter.erase_if_dropped(&self.context.source).await
    }

    /// For a file whose rows all pass the filters, and its statistics in the log: the id and entry of its spliced form, and
    /// whether the cache has that entry. `None` if it needs a copy.
    pub(crate) async fn spliced(
        self: &Arc<Self>,
        logged: &str,
    ) -> Result<Option<(String, Entry, bool)>, Error> {
        if !self.may_splice() {
            return Ok(None);
        }
        let rewriter = &self.context.rewriter;
        let plan = &self.plan;
        let allows_int96 =
            self.context.options.allows_int96() && plan.iceberg.is_none() && reads_dates(plan);
        let hash = self.spliced_id(allows_int96);
        if rewriter.plain_files.get(&hash) == Some(false) {
            return Ok(None);
        }
        let id = hash.to_hex().to_string();
        let name = name_of(&self.context.source, &id);
        let written = match rewriter.cache.entry(&name).await {
            Ok(Some((entry, age))) if age <= ENTRY_REFRESH => return Ok(Some((id, entry, true))),
            Ok(Some((old, _))) => old.into(),
            _ => {
                let Some(splice) = Box::pin(self.checked_splice(allows_int96, logged)).await?
                else {
                    rewriter.plain_files.insert(hash, false);
                    return Ok(None);
                };
                metrics::counter!("lakeport_sharing_spliced_files_total").increment(1);
                self.written(&splice)
            }
        };
        let entry = Entry { is_spliced: true, ..self.entry_of(written).await? };
        let is_stored = match Box::pin(self.store_spliced(&name, &entry)).await {
            Err(Error::Store(StoreError::Unavailable { .. })) => false,
            stored => stored.map(|()| true)?,
        };
        Ok(Some((id, entry, is_stored)))
    }
}

impl Job {
    /// The parts of its spliced form, if that has this ETag.
    pub(crate) async fn spliced_parts(self: &Arc<Self>, etag: &str) -> Result<Arc<[Part]>, Error> {
        let splice = self.with_splice(false, |_, splice| Ok(splice)).await?;
        let splice = splice.filter(|splice| self.spliced_etag(splice) == etag);
        splice.map(|splice| splice.parts.into()).ok_or_else(|| gone(&self.id))
    }
}

impl Rewriter {
    /// A range of a spliced or patched file that was listed. `layout` is awaited only if that is not in memory.
    pub(crate) async fn read_spliced(
        &self,
        id: &str,
        entry: &Entry,
        layout: BoxFuture<'_, Result<Arc<[Part]>, Error>>,
        open_patch: impl Fn(Range<u64>) -> Opening + Send + 'static,
        range: Range<u64>,
    ) -> Result<Body, Error> {
        let name = format!("{id}-{}", entry.etag);
        let parts = self.layouts.0.get_or_insert_async(&name, layout).await?;
        let SourceObject { bucket, key, identity, .. } = entry.object.clone();
        let store = self.reader.table_store().with_view(ReadView::CommitOrder(identity));
        let open = move |range: Range<u64>| -> Opening {
            if range.start >= PATCH_START {
                return open_patch(range.start - PATCH_START..range.end - PATCH_START);
            }
            let store = store.clone();
            let bucket = bucket.clone();
            let key = key.clone();
            Box::pin(async move {
                let (facts, found, body) = store.read(&bucket, &key, Some(range.clone())).await?;
                // In another object, the range could be that of a withheld column.
                if facts.identity == identity && found == range {
                    Ok(body)
                } else {
                    Err(StoreError::NotFound { key })
                }
            })
        };
        let opening = parts::read(&parts, &range, open);
        Ok(opening.await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_modern_bounds_save_decoding() {
        let passes = |min: &str, max: Option<&str>| {
            let stats =
                serde_json::json!({"minValues": {"s": {"t": min}}, "maxValues": {"s": {"t": max}}});
            is_modern(&stats, &["s".to_owned(), "t".to_owned()])
        };
        assert!(passes("1970-01-01T00:00:00.000Z", Some("2026-01-01T00:00:00.000+01:00")));
        assert!(!passes("1970-01-01", None) && !passes("1970-01-01", Some("9999-12-31")));
        assert!(
            !passes("1899-12-31", Some("2026-01-01")) && !passes("-2000-01-01", Some("2026-01-01"))
        );
    }
}
