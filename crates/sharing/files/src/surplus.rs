//! Checks once whether a source file holds values that none of its rows has, such as other tenants' categories. Where copies are
//! plain, that includes the stored form of early dates in Spark's legacy calendar.

use crate::cache::name_of;
use crate::context::{Context, FOOTER_DEADLINE, Found};
use crate::entry::{Entry, FORMAT, SourceObject};
use crate::plan::{Plan, reads_dates};
use crate::source_file::SourceFile;
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Cancel, REWRITE_DEADLINE};
use lakeport_table_write::{ParquetReader, StoredFile};
use std::time::Duration;

/// Decoding a smaller file costs less than storing the result.
const STORED_BYTES_MIN: u64 = 1 << 20;

struct Check {
    /// Part of the name of a stored result. Change it when the check becomes stricter.
    name: &'static [u8],
    /// `None` if it takes decoding the file.
    by_footer: fn(&ParquetReader<'_>) -> Result<Option<bool>, Error>,
    in_full: fn(&ParquetReader<'_>) -> Result<bool, Error>,
}

impl Check {
    fn of(plan: &Plan) -> Self {
        if reads_dates(plan) {
            Self {
                name: b"surplus 1, calendar 1",
                by_footer: |r| {
                    Ok(r.has_surplus_by_footer().filter(|has| *has || !r.calendar().is_legacy()))
                },
                in_full: |r| Ok(r.has_shifted_dates()? || r.has_surplus()?),
            }
        } else {
            Self {
                name: b"surplus 1",
                by_footer: |r| Ok(r.has_surplus_by_footer()),
                in_full: |r| r.has_surplus(),
            }
        }
    }
}

impl Context {
    /// Whether the table's restrictions require a copy of a file although all of its rows are shared.
    /// `found` is its object, if that has been looked up.
    pub async fn has_surplus(
        &self,
        plan: &Plan,
        file: &SourceFile,
        found: Option<Found>,
    ) -> Result<bool, Error> {
        let found = match found {
            _ if !plan.withholds_surplus => return Ok(false),
            Some(found) => found,
            None => self.find(file).await?,
        };
        let id = self.hash(&[Check::of(plan).name, found.name().as_bytes()]);
        let check = async { Box::pin(self.check_surplus(plan, file, found, id)).await };
        self.resources.checks.verdicts.get_or_insert_async(&id, check).await
    }

    async fn check_surplus(
        &self,
        plan: &Plan,
        file: &SourceFile,
        found: Found,
        id: blake3::Hash,
    ) -> Result<bool, Error> {
        let check = Check::of(plan);
        let Found { bucket, object, identity, .. } = found;
        let permit = self.resources.workers.footers.acquire().await.map_err(internal)?;
        if object.size < STORED_BYTES_MIN {
            return self
                .inspect(bucket.as_str(), &object, identity, FOOTER_DEADLINE, check.in_full)
                .await;
        }
        let by_footer =
            self.inspect(bucket.as_str(), &object, identity, FOOTER_DEADLINE, check.by_footer);
        if let Some(known) = by_footer.await? {
            return Ok(known);
        }
        drop(permit);
        // An entry without a file tells other nodes, and this one after a restart, that there is no surplus.
        let cache = &self.resources.cache;
        let name = name_of(&self.source, &id.to_hex());
        if matches!(cache.entry(&name).await, Ok(Some(_))) {
            return Ok(false);
        }
        let permit = self.resources.workers.rewrites.acquire().await.map_err(internal)?;
        metrics::counter!("lakeport_sharing_checked_bytes_total").increment(object.size);
        if self.inspect(bucket.as_str(), &object, identity, REWRITE_DEADLINE, check.in_full).await?
        {
            return Ok(true);
        }
        drop(permit);
        // It has only the object's name, so it needs no encryption.
        let entry = Entry {
            format: FORMAT,
            version: plan.version,
            source: SourceFile { path: file.path.clone(), ..SourceFile::default() },
            object: SourceObject { bucket, key: object.key, identity, is_encrypted: false },
            ..Entry::default()
        };
        if let Err(error) = cache.put_entry(&name, &entry, None).await {
            tracing::debug!(%error, "failed to store the result of a file's check");
        }
        Ok(false)
    }

    async fn inspect<T: Send + 'static>(
        &self,
        bucket: &str,
        object: &StoredFile,
        identity: u64,
        deadline: Duration,
        read: fn(&ParquetReader<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let files = self.files_of(bucket, identity);
        let object = object.clone();
        let work =
            move |cancel: &Cancel| read(&ParquetReader::open(&files.until(cancel), &object)?);
        self.reader.run_blocking(deadline, work).await
    }
}
