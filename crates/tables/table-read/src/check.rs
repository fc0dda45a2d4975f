use crate::calendar::Calendar;
use crate::connectors::Readability;
use crate::error::Error;
use crate::features::Feature;
use crate::iceberg::IcebergState;
use crate::kernel::{Cancel, FileRow};
use crate::low_level::read_footer;
use crate::reader::{At, TableReader};
use crate::snapshot::TableSnapshot;
use crate::table_ref::TableRef;
use crate::worker::{Host, Task};
use futures::future::BoxFuture;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_kms::SourceEncryption;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Files that are looked at for a report. A larger table is reported without its totals: whoever
/// creates a share does not wait for a million files.
const FILES_MAX: u64 = 100_000;
/// Time for it, when the store is slow. Files are looked at in a fraction of it.
const LOOKING_MAX: Duration = Duration::from_secs(15);
/// The files whose calendar is checked, and the time for that.
const CALENDAR_FILES: usize = 16;
const CALENDAR_TIME: Duration = Duration::from_secs(3);
/// Below this many bytes a file is small, when there are many of them.
const SMALL_FILE_BYTES: u64 = 8 * 1024 * 1024;
/// From this many small files on it is worth a word.
const SMALL_FILES_WARNED: u64 = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableReport {
    /// `delta` or `iceberg`
    pub format: &'static str,
    pub version: u64,
    /// Live files; `None` when there are too many to be counted here.
    pub n_files: Option<u64>,
    pub bytes: Option<u64>,
    /// The table features that its stored files need.
    pub features: Vec<Feature>,
    /// Whether clients that know the parquet format only can read it.
    pub readable_as_parquet: bool,
    /// Whether clients of the delta format can, if they know the features.
    pub readable_as_delta: bool,
    /// `None` if the store may copy the files that a client would misread. Otherwise the faults besides `features`.
    pub faults_without_copies: Option<Vec<ClientFault>>,
    pub warnings: Vec<Warning>,
}

/// Why a type of client may need copies of a table's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFault {
    pub client: &'static str,
    pub cause: String,
}

impl TableReader {
    /// Checks the latest version of a Delta table, and the paths of its newest files. Memory and, once the table is open,
    /// time are bounded, and a warning says if files were left out. Fails if no client can read the table, with
    /// [`Error::OutsidePath`] for a shallow clone.
    pub fn check<'a>(
        self: &'a Arc<Self>,
        table: &'a TableRef,
    ) -> BoxFuture<'a, Result<TableReport, Error>> {
        Box::pin(async move {
            let snapshot = self.open(table, At::Latest).await?;
            self.check_view(&snapshot).await
        })
    }

    /// As [`Self::check`], for a table of the Iceberg catalog.
    pub fn check_iceberg<'a>(
        self: &'a Arc<Self>,
        state: &'a IcebergState,
    ) -> BoxFuture<'a, Result<TableReport, Error>> {
        Box::pin(async move {
            let snapshot = self.open_iceberg(state).await?;
            self.check_view(&snapshot).await
        })
    }

    /// As [`Self::check`], for a snapshot of either format.
    pub fn check_view<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
    ) -> BoxFuture<'a, Result<TableReport, Error>> {
        Box::pin(async move {
            let mut report = self.check_first(snapshot, FILES_MAX).await?;
            if snapshot.log().is_err() {
                report.format = "iceberg";
            }
            Ok(report)
        })
    }

    /// Adds the faults of the stored files to the report on a table whose files must not be copied.
    pub fn check_stored_files<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
        report: &'a mut TableReport,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut faults = Vec::new();
            let mut add = |client, cause: &str| {
                faults.push(ClientFault { client, cause: cause.to_owned() });
            };
            let (connector, readability) = if report.features.is_empty() {
                ("Tableau", self.for_tableau(snapshot).await)
            } else {
                let found = timeout(LOOKING_MAX, self.for_power_bi(snapshot)).await;
                ("Power BI", found.unwrap_or(Ok(Readability::Unknown))?)
            };
            match readability {
                Readability::Readable => {}
                Readability::Unreadable(cause) => add(connector, cause),
                Readability::Unknown => add(connector, "not all of its files were checked"),
            }
            for &client in snapshot.failing_clients() {
                add(client, "see the warning about its files");
            }
            // A file that can't be read now is no reason to refuse the table.
            if let Ok(Ok(Some(column))) =
                timeout(CALENDAR_TIME, Box::pin(self.shifted_column(snapshot))).await
            {
                let cause = format!("column '{column}' has early dates in Spark's legacy calendar");
                for client in ["Python", "Power BI", "Tableau", "parquet-format clients"] {
                    add(client, &cause);
                }
            }
            report.readable_as_parquet = report.features.is_empty();
            let failures = snapshot.client_warnings().iter();
            report
                .warnings
                .extend(failures.map(|text| Warning::new(Advice::ClientCannotRead, text)));
            report.faults_without_copies = Some(faults);
            Ok(())
        })
    }

    /// As [`Calendar::shifted_column`], for the first files of a table.
    async fn shifted_column(
        self: &Arc<Self>,
        snapshot: &Arc<TableSnapshot>,
    ) -> Result<Option<String>, Error> {
        if !snapshot.schema.has_type("date") && !snapshot.schema.has_type("timestamp") {
            return Ok(None);
        }
        let table = &snapshot.table;
        let mut first = Vec::new();
        let mut batches = self.files(snapshot).await?;
        while first.len() < CALENDAR_FILES
            && let Some(batch) = batches.next().await.transpose()?
        {
            for row in batch.rows().take(CALENDAR_FILES - first.len()) {
                let uri = format!("s3://{}/{}", table.bucket, table.resolve(row.path())?);
                first.push((uri, row.size()));
            }
        }
        drop(batches);
        let files = self.files_in(table.clone());
        let find = move |cancel: &Cancel| files.until(cancel).run(&FindShiftedColumn(first));
        self.run_blocking(CALENDAR_TIME, find).await
    }

    async fn check_first(
        self: &Arc<Self>,
        snapshot: &Arc<TableSnapshot>,
        files_max: u64,
    ) -> Result<TableReport, Error> {
        let table = &snapshot.table;
        let mut files = self.files(snapshot).await?;
        let mut seen = Seen::default();
        let ends = Instant::now() + LOOKING_MAX;
        let is_counted = loop {
            match timeout_at(ends, files.next()).await {
                Ok(Some(batch)) => {
                    for row in batch?.rows() {
                        seen.count(table, &row)?;
                    }
                }
                Ok(None) => break true,
                Err(_) => break false,
            }
            if seen.files > files_max {
                break false;
            }
        };
        // A file that can't be looked at now is no reason to refuse the table.
        if let Some(key) = &seen.first_key
            && let Ok(found) = self.table_store().encryption(&table.bucket, key).await
            && found == SourceEncryption::of_customer_key()
        {
            return Err(Error::Inaccessible {
                what: format!(
                    "'{key}' is encrypted with a customer-provided key (SSE-C), which recipients and the server don't \
                     have; write the table with SSE-S3 or SSE-KMS"
                ),
            });
        }
        let mut features = snapshot.schema_features();
        // A vector may be among the files that were not looked at.
        let may_use_vectors = !is_counted && snapshot.may_have_deletion_vectors();
        if seen.has_vectors || may_use_vectors {
            features.insert(0, Feature::DeletionVectors);
        }
        let mut warnings = seen.warnings();
        if !is_counted {
            let n_files = seen.files;
            let message = format!("only its newest {n_files} files were checked");
            warnings.push(Warning::new(Advice::PartialResult, message));
        }
        Ok(TableReport {
            format: "delta",
            version: snapshot.version,
            n_files: is_counted.then_some(seen.files),
            bytes: is_counted.then_some(seen.bytes),
            readable_as_parquet: true,
            readable_as_delta: true,
            faults_without_copies: None,
            warnings,
            features,
        })
    }
}

/// Returns the first [`Calendar::shifted_column`] of the files with these URIs and sizes.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindShiftedColumn(Vec<(String, u64)>);

impl Task for FindShiftedColumn {
    const NAME: &'static str = "calendar";
    type Output = Option<String>;

    fn run(self, host: &Host) -> Result<Option<String>, Error> {
        for (uri, size) in self.0 {
            let file = Arc::new(host.files().parquet(&uri, size)?);
            let footer = read_footer(&*file);
            let column = footer.and_then(|f| Calendar::of(&f).shifted_column(&file, &|_| false));
            if let Some(column) = column.map_err(|error| file.explain(&error))? {
                return Ok(Some(column));
            }
        }
        Ok(None)
    }
}

#[derive(Default)]
struct Seen {
    files: u64,
    bytes: u64,
    small: u64,
    without_stats: u64,
    has_vectors: bool,
    /// Of the first file in the table's own bucket.
    first_key: Option<String>,
}

impl Seen {
    fn count(&mut self, table: &TableRef, row: &FileRow<'_>) -> Result<(), Error> {
        if table.in_other_bucket(row.path()).is_none() {
            self.first_key.get_or_insert(table.resolve(row.path())?);
        }
        if let Some(vector) = row.deletion_vector() {
            if table.vector_in_other_bucket(&vector).is_none() {
                table.resolve_vector(&vector)?;
            }
            self.has_vectors = true;
        }
        self.files += 1;
        self.bytes += row.size();
        self.small += u64::from(row.size() < SMALL_FILE_BYTES);
        self.without_stats += u64::from(row.stats().is_none());
        Ok(())
    }

    fn warnings(&self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        if self.small >= SMALL_FILES_WARNED {
            warnings.push(Warning::new(Advice::SlowReads, format!(
                "{} of {} files are smaller than 8 MiB: compacting the table makes reading faster",
                self.small, self.files
            )));
        }
        if self.without_stats > 0 {
            warnings.push(Warning::new(
                Advice::SlowReads,
                format!(
                    "{} files have no statistics: filters and limits can't skip them",
                    self.without_stats
                ),
            ));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::Settings;
    use crate::store::MemoryTableStore;
    use lakeport_types::TimestampMs;
    use serde_json::json;

    /// Creating a share of a table of a million files must not wait for the last of them.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_large_table_is_looked_at_in_part() {
        let schema = json!({"type": "struct", "fields": [
            {"name": "n", "type": "long", "nullable": true, "metadata": {}}]});
        let mut lines = vec![
            json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}),
            json!({"metaData": {"id": "5fba94ed-9794-4965-ba6e-6ee3c0d22af9", "partitionColumns": [],
                "format": {"provider": "parquet", "options": {}}, "configuration": {},
                "schemaString": schema.to_string()}}),
        ];
        lines.extend((0..5).map(|n| {
            json!({"add": {"path": n.to_string(), "partitionValues": {}, "size": 7,
                "modificationTime": 1, "dataChange": true}})
        }));
        let log: Vec<String> = lines.iter().map(ToString::to_string).collect();
        let store = Arc::new(MemoryTableStore::new());
        let key = "t/_delta_log/00000000000000000000.json";
        store.put("lake", key, log.join("\n"), TimestampMs(1));
        let handle = tokio::runtime::Handle::current();
        let reader = TableReader::new(store, Settings::default(), handle).unwrap();
        let table = TableRef::new("lake", "t");
        let snapshot = reader.open(&table, At::Latest).await.unwrap();
        let part = reader.check_first(&snapshot, 4).await.unwrap();
        assert_eq!((part.n_files, part.bytes), (None, None));
        assert!(part.warnings.iter().any(|w| w.contains("newest 5 files")));
        let whole = reader.check(&table).await.unwrap();
        assert_eq!((whole.n_files, whole.bytes), (Some(5), Some(35)));
        assert!(!whole.warnings.iter().any(|w| w.contains("newest")));
    }
}
