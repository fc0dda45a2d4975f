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
use crate::selection::Selection;
use crate::splice::generated;
use crate::tasks::Operation;
use lakeport_table_read::low_level::REWRITE_DEADLINE;
use lakeport_table_read::worker::{Blob, Host};
use lakeport_table_read::{Error, MODERN_YEARS, StoreError, rewrites_files};
use lakeport_table_write::{ColumnSource, ParquetReader, Part, Splice, SpliceCheck};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::ops::Range;
use std::sync::Arc;

/// Whether a file's statistics in the log put a column's values into [`MODERN_YEARS`].
fn is_modern(stats: &Value, path: &[String]) -> bool {
    ["minValues", "maxValues"].into_iter().all(|side| {
        let bound = path.iter().fold(&stats[side], |outer, name| &outer[name]).as_str();
        let year = bound.and_then(|text| text.split_once('-')?.0.parse::<u16>().ok());
        year.is_some_and(|year| MODERN_YEARS.contains(&year))
    })
}

/// Returns the ETag of a splice. The source's time tells it from an earlier file with the same path and footer. It has the form of a
/// multipart upload's, because some S3 clients take any other ETag for the MD5 of the bytes.
fn etag_of(splice: &Splice, modified_ms: u64) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&modified_ms.to_le_bytes());
    for bytes in generated(&splice.parts) {
        hasher.update(bytes);
    }
    format!("{}-1", &hasher.finalize().to_hex()[..32])
}

/// Generates the footer of a splice. Returns `None` if the file does not fit.
fn lay_out(source: &Located<'_>, reader: &ParquetReader<'_>) -> Result<Option<Splice>, Error> {
    if let Some(trim) = &source.file.trim {
        return reader.splice_trimmed(trim, &source.file.added_values(trim)?);
    }
    let columns = source
        .column_sources(reader)?
        .filter(|all| !all.iter().any(|one| matches!(one, ColumnSource::Patch)));
    columns.map_or(Ok(None), |columns| source.splice(reader, &columns, None))
}

/// Finds out whether a file can be served as a splice.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckSplice {
    /// Whether columns are decoded where the footer leaves a doubt.
    decodes: bool,
    allows_int96: bool,
    /// The file's statistics in the log, or empty if they are of no use.
    logged: String,
    modified_ms: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Checked {
    Fits(Written),
    NeedsCopy,
    NeedsDecoding,
}

impl Operation for CheckSplice {
    const NAME: &'static str = "splice check";
    type Output = Checked;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<Checked, Error> {
        let reader = ParquetReader::open(&source.files, &source.object)?;
        let Some(splice) = lay_out(source, &reader)? else {
            return Ok(Checked::NeedsCopy);
        };
        let stats = if source.file.trim.is_some() {
            splice.stats.to_json()
        } else if splice.has_int96 && !self.allows_int96 {
            return Ok(Checked::NeedsCopy);
        } else {
            let logged: Value = serde_json::from_str(&self.logged).unwrap_or_default();
            let check = SpliceCheck {
                decodes: self.decodes,
                is_filtered: source.plan.is_filtered,
                is_modern: &|path| is_modern(&logged, path),
            };
            match reader.can_serve(&splice, &check)? {
                Some(true) => listed_stats(source.plan, &splice.stats),
                Some(false) => return Ok(Checked::NeedsCopy),
                None => return Ok(Checked::NeedsDecoding),
            }
        };
        let etag = etag_of(&splice, self.modified_ms);
        Ok(Checked::Fits(Written { size: splice.size, etag, stats, ..Written::default() }))
    }
}

/// Generates the parts of a splice that was listed. The result is `None` if they have another ETag.
#[derive(Serialize, Deserialize)]
pub(crate) struct LayOutSplice {
    etag: String,
    modified_ms: u64,
}

/// A [`Part`] on its way to the node.
#[derive(Serialize, Deserialize)]
pub(crate) enum SentPart {
    Generated(Blob),
    Stored(Range<u64>),
}

impl From<Part> for SentPart {
    fn from(part: Part) -> Self {
        match part {
            Part::Generated(bytes) => Self::Generated(Blob(bytes)),
            Part::Stored(range) => Self::Stored(range),
        }
    }
}

impl From<SentPart> for Part {
    fn from(part: SentPart) -> Self {
        match part {
            SentPart::Generated(blob) => Self::Generated(blob.0),
            SentPart::Stored(range) => Self::Stored(range),
        }
    }
}

impl Operation for LayOutSplice {
    const NAME: &'static str = "splice";
    type Output = Option<Vec<SentPart>>;

    fn run(self, source: &Located<'_>, _: &Selection, _: &Host) -> Result<Self::Output, Error> {
        let reader = ParquetReader::open(&source.files, &source.object)?;
        let splice = lay_out(source, &reader)?;
        let splice = splice.filter(|splice| etag_of(splice, self.modified_ms) == self.etag);
        Ok(splice.map(|splice| splice.parts.into_iter().map(SentPart::from).collect()))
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

    /// Has a worker read the footer, and the columns about which that leaves a doubt. Returns `None` if the file needs a copy.
    async fn checked_splice(
        &self,
        allows_int96: bool,
        logged: &str,
    ) -> Result<Option<Written>, Error> {
        let permits = &self.context.resources.permits;
        let has_bounds = self.plan.iceberg.is_none() && reads_dates(&self.plan);
        for decodes in [false, true] {
            let (_permit, deadline) = if decodes {
                (permits.rewrite().await, REWRITE_DEADLINE)
            } else {
                (permits.footer().await, FOOTER_DEADLINE)
            };
            let logged = if has_bounds { logged.to_owned() } else { String::new() };
            let check =
                CheckSplice { decodes, allows_int96, logged, modified_ms: self.modified_ms };
            match self.on_file(check).run(deadline).await? {
                Checked::Fits(written) => return Ok(Some(written)),
                Checked::NeedsCopy => break,
                Checked::NeedsDecoding => {}
            }
        }
        Ok(None)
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
                let Some(written) = Box::pin(self.checked_splice(allows_int96, logged)).await?
                else {
                    resources.checks.plain_files.insert(hash, false);
                    return Ok(None);
                };
                metrics::counter!("lakeport_sharing_spliced_files_total").increment(1);
                written
            }
        };
        let entry = Entry { is_spliced: true, ..self.entry_of(written).await? };
        let is_stored = match Box::pin(self.store_spliced(&name, &entry)).await {
            Err(Error::Store(StoreError::Unavailable { .. })) => false,
            stored => stored.map(|()| true)?,
        };
        Ok(Some((id, entry, is_stored)))
    }

    /// Returns the parts of the spliced file, if that has this ETag.
    pub async fn spliced_parts(self: &Arc<Self>, etag: &str) -> Result<Arc<[Part]>, Error> {
        let _permit = self.context.resources.permits.footer().await;
        let work =
            self.on_file(LayOutSplice { etag: etag.to_owned(), modified_ms: self.modified_ms });
        let parts = Box::pin(work.run(FOOTER_DEADLINE)).await?.ok_or_else(|| gone(&self.id))?;
        Ok(parts.into_iter().map(Part::from).collect())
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
