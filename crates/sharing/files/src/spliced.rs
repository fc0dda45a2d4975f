//! Serves a file that only loses columns without a copy: as ranges of its source under a generated footer.
//!
//! The cache has only its entry. The node that gets its URL generates the footer again, and keeps it in memory. Whether a file
//! is spliced must not depend on what is cached: clients renew URLs by id, and any node generates the same manifests.

use crate::cache::{ENTRY_REFRESH, gone, name_of};
use crate::context::FOOTER_DEADLINE;
use crate::entry::{Entry, Written};
use crate::job::Job;
use crate::located::Located;
use crate::output::{COPIED_BYTES_MIN, listed_stats};
use crate::plan::reads_dates;
use crate::splice::generated;
use lakeport_object::ReadView;
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::{Cancel, Files, REWRITE_DEADLINE};
use lakeport_table_read::{Error, MODERN_YEARS, StoreError, rewrites_files};
use lakeport_table_write::{ColumnSource, ParquetReader, Part, Splice, SpliceCheck};
use serde_json::Value;
use std::sync::Arc;

/// Whether a file's statistics in the log put a column's values into [`MODERN_YEARS`].
fn is_modern(stats: &Value, path: &[String]) -> bool {
    ["minValues", "maxValues"].into_iter().all(|side| {
        let bound = path.iter().fold(&stats[side], |outer, name| &outer[name]).as_str();
        let year = bound.and_then(|text| text.split_once('-')?.0.parse::<u16>().ok());
        year.is_some_and(|year| MODERN_YEARS.contains(&year))
    })
}

impl Job {
    fn may_splice(&self) -> bool {
        let rules = &self.context.options;
        let plan = &self.plan;
        let file = &self.file;
        // Such a file may only need other names or field ids.
        let is_decided =
            plan.is_filtered && file.decision.is_some() && self.object.size >= COPIED_BYTES_MIN;
        // The owner has not asked for plain files, so nothing is copied that need not be.
        let is_for_client = !rewrites_files(rules);
        let keeps_values = plan.only_drops_columns(rules)
            || ((is_decided || is_for_client) && plan.keeps_values());
        file.trim.is_some() || (file.keeps_rows() && keeps_values)
    }

    fn spliced_id(&self, allows_int96: bool) -> blake3::Hash {
        self.context.hash(&[b"spliced", self.id.as_bytes(), &[u8::from(allows_int96)]])
    }

    /// Whether an id is that of its spliced form.
    pub fn is_spliced_as(&self, id: &str) -> bool {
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
        let resources = &self.context.resources;
        let job = Arc::clone(self);
        let (permits, deadline) = if decodes {
            (&*resources.workers.rewrites, REWRITE_DEADLINE)
        } else {
            (&resources.workers.footers, FOOTER_DEADLINE)
        };
        let _permit = permits.acquire().await.map_err(internal)?;
        // The ranges in a footer hold for this version of the object alone.
        let files = Files {
            store: resources.reader.table_store().with_view(ReadView::CommitOrder(self.identity)),
            ..resources.reader.files_in(self.context.table.whole_bucket(&self.bucket))
        };
        let work = move |cancel: &Cancel| {
            let source = Located {
                plan: &job.plan,
                file: &job.file,
                files: files.until(cancel),
                object: job.object.clone(),
            };
            let reader = ParquetReader::open(&source.files, &source.object)?;
            let splice = if let Some(trim) = &job.file.trim {
                reader.splice_trimmed(trim, &job.file.added_values(trim)?)?
            } else {
                let columns = source
                    .column_sources(&reader)?
                    .filter(|all| !all.iter().any(|one| matches!(one, ColumnSource::Patch)));
                columns.map_or(Ok(None), |columns| source.splice(&reader, &columns, None))?
            };
            splice.map(|splice| then(&reader, splice)).transpose()
        };
        resources.reader.run_blocking(deadline, work).await
    }

    /// Reads the footer, and the columns about which that leaves a doubt.
    async fn checked_splice(
        self: &Arc<Self>,
        allows_int96: bool,
        logged: &str,
    ) -> Result<Option<Splice>, Error> {
        if self.file.trim.is_some() {
            return self.with_splice(false, |_, splice| Ok(splice)).await;
        }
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
            stats: if self.file.trim.is_some() {
                splice.stats.to_json()
            } else {
                listed_stats(&self.plan, &splice.stats)
            },
            patched: None,
        }
    }

    async fn store_spliced(&self, name: &str, entry: &Entry) -> Result<(), Error> {
        let resources = &self.context.resources;
        resources.cache.put_entry(name, entry, self.encryption().await?).await?;
        resources.cache.erase_if_dropped(&self.context.source).await
    }

    /// Splices a file whose rows all pass the filters. `logged` has its statistics. Returns the id and entry of the splice, and
    /// whether the cache has that entry. `None` if it needs a copy.
    pub async fn spliced(
        self: &Arc<Self>,
        logged: &str,
    ) -> Result<Option<(String, Entry, bool)>, Error> {
        if !self.may_splice() {
            return Ok(None);
        }
        let resources = &self.context.resources;
        let plan = &self.plan;
        let allows_int96 =
            self.context.options.allows_int96() && plan.iceberg.is_none() && reads_dates(plan);
        let hash = self.spliced_id(allows_int96);
        if resources.checks.plain_files.get(&hash) == Some(false) {
            return Ok(None);
        }
        let id = hash.to_hex().to_string();
        let name = name_of(&self.context.source, &id);
        let written = match resources.cache.entry(&name).await {
            Ok(Some((entry, age))) if age <= ENTRY_REFRESH => return Ok(Some((id, entry, true))),
            Ok(Some((old, _))) => old.into(),
            _ => {
                let Some(splice) = Box::pin(self.checked_splice(allows_int96, logged)).await?
                else {
                    resources.checks.plain_files.insert(hash, false);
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

    /// The parts of its spliced form, if that has this ETag.
    pub async fn spliced_parts(self: &Arc<Self>, etag: &str) -> Result<Arc<[Part]>, Error> {
        let splice = self.with_splice(false, |_, splice| Ok(splice)).await?;
        let splice = splice.filter(|splice| self.spliced_etag(splice) == etag);
        splice.map(|splice| splice.parts.into()).ok_or_else(|| gone(&self.id))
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
