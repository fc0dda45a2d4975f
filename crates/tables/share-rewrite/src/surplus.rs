//! Checks once whether a source file holds values that none of its rows has, such as other tenants' categories.

use crate::cache::{Entry, SourceObject};
use crate::copies::FOOTER_DEADLINE;
use crate::internal;
use crate::plan::Plan;
use crate::rewriter::Context;
use crate::source::SourceFile;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Cancel, REWRITE_DEADLINE};
use lakeport_table_write::{ParquetReader, StoredFile};
use std::time::Duration;

/// Part of the name of a stored result. Change it when the check becomes stricter.
const CHECK: &[u8] = b"surplus 1";
/// Decoding a smaller file costs less than storing the result.
const STORED_BYTES_MIN: u64 = 1 << 20;

impl Context {
    /// Whether the table's restrictions require a copy of a file although all of its rows are shared. Its size and
    /// modification time in the log tell it from an earlier file of the same name.
    pub(crate) async fn has_surplus(
        &self,
        plan: &Plan,
        file: &SourceFile,
        (size, modified): (u64, i64),
    ) -> Result<bool, Error> {
        if !plan.withholds_surplus {
            return Ok(false);
        }
        let (bucket, key) = file.locate(&self.table)?;
        let logged = format!("{size} {modified} {} {bucket}/{key}", plan.table_id());
        let name = self.hash(&[CHECK, logged.as_bytes()]);
        let check = async { Box::pin(self.check_surplus(plan, file, bucket, key)).await };
        self.rewriter.surplus.get_or_insert_async(&name, check).await
    }

    async fn check_surplus(
        &self,
        plan: &Plan,
        file: &SourceFile,
        bucket: String,
        key: String,
    ) -> Result<bool, Error> {
        let store = self.reader.table_store().for_files(self.table.files_view);
        let facts = store.head(&bucket, &key).await?;
        let object = StoredFile { key: key.clone(), size: facts.size };
        let permit = self.rewriter.footers.acquire().await.map_err(internal)?;
        if facts.size < STORED_BYTES_MIN {
            return self.inspect(&bucket, &object, FOOTER_DEADLINE, |r| r.has_surplus()).await;
        }
        let by_footer =
            self.inspect(&bucket, &object, FOOTER_DEADLINE, |r| Ok(r.has_surplus_by_footer()));
        if let Some(known) = by_footer.await? {
            return Ok(known);
        }
        drop(permit);
        // An entry without a file tells other nodes, and this one after a restart, that there is no surplus.
        let stored = format!("{} {} {bucket}/{key}", facts.identity, facts.modified.0);
        let (cache, id) = (&self.rewriter.cache, self.hash(&[CHECK, stored.as_bytes()]).to_hex());
        let name = cache.name(&self.source, &id).await?;
        if matches!(cache.entry(&name).await, Ok(Some(_))) {
            return Ok(false);
        }
        let permit = self.rewriter.rewrites.acquire().await.map_err(internal)?;
        metrics::counter!("lakeport_sharing_checked_bytes_total").increment(facts.size);
        if self.inspect(&bucket, &object, REWRITE_DEADLINE, |r| r.has_surplus()).await? {
            return Ok(true);
        }
        drop(permit);
        // It has only the object's name, so it needs no encryption.
        let entry = Entry {
            version: plan.version,
            source: SourceFile { path: file.path.clone(), ..SourceFile::default() },
            object: Some(SourceObject {
                bucket,
                key,
                identity: facts.identity,
                is_encrypted: false,
            }),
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
        deadline: Duration,
        read: fn(&ParquetReader<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (files, object) =
            (self.reader.files_in(self.table.whole_bucket(bucket)), object.clone());
        let work =
            move |cancel: &Cancel| read(&ParquetReader::open(&files.until(cancel), &object)?);
        self.reader.run_blocking(deadline, work).await
    }
}
