//! A Delta entry as Unity's `TableInfo`, with the columns that its log has now.
//!
//! A table whose columns can't be read is described without them, and with the reason in a property. Most clients read the log
//! themselves, and one table must not fail a list.

use crate::columns::{Dialect, columns};
use crate::properties::{self, DECLARED_SCHEMA};
use bytes::Bytes;
use futures::future::join_all;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use lakeport_catalog::extension::{CatalogApi, CatalogRequest, Error, Warehouse};
use lakeport_diagnostics::clients::Quirk;
use lakeport_fair_queue::Party;
use lakeport_metadata::control::TableLocations;
use lakeport_proto::control::EntryRow;
use lakeport_table_read::{At, Error as LogError, TableRef, TableSnapshot};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use uuid::Uuid;

/// The property that says why a table has no columns.
const NO_COLUMNS: &str = "lakeport.columns-unavailable";

/// The time for reading one log, which is less than the 30 seconds that DuckDB waits for more of a response.
const LOG_TIME_MAX: Duration = Duration::from_secs(20);

/// The logs that one list reads at once.
const LOGS_AT_ONCE: usize = 8;

/// After this many logs have timed out, a list reads no more of them.
const TIMEOUTS_MAX: usize = 2 * LOGS_AT_ONCE;

pub(crate) type Log = Result<Arc<TableSnapshot>, LogError>;

pub(crate) async fn open_log(api: &CatalogApi, location: &TableLocations) -> Log {
    let table = TableRef::new(location.bucket(), location.current());
    let opened = tokio::time::timeout(LOG_TIME_MAX, api.reader().open(&table, At::Latest)).await;
    opened.unwrap_or(Err(LogError::Deadline))
}

/// Describes the tables of one warehouse to one client.
#[derive(Clone)]
pub(crate) struct Describer {
    api: Arc<CatalogApi>,
    catalog: String,
    dialect: Dialect,
    /// The caller, because a list is streamed outside its request's task.
    party: Party,
    n_timeouts: Arc<AtomicUsize>,
}

impl Describer {
    pub(crate) fn new(req: &CatalogRequest, warehouse: &Warehouse) -> Self {
        let is_duckdb = req.client_has(Quirk::ParsesFewUnityTypes);
        Self {
            api: Arc::clone(&req.api),
            catalog: warehouse.name().to_owned(),
            dialect: if is_duckdb { Dialect::DuckDb } else { Dialect::Spark },
            party: Party::current(),
            n_timeouts: Arc::default(),
        }
    }

    /// Describes rows in their order. No log is being read while the client is waited for.
    pub(crate) fn all(
        self,
        rows: impl Stream<Item = Result<EntryRow, Error>> + Send + 'static,
    ) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
        let opener = self.clone();
        let opened = rows.chunks(LOGS_AT_ONCE).then(move |rows| {
            let opener = opener.clone();
            opener.party.clone().scope(async move {
                let open = |row: Result<EntryRow, Error>| async {
                    let row = row?;
                    let log = opener.open(&row).await;
                    Ok::<_, Error>((row, log))
                };
                stream::iter(join_all(rows.into_iter().map(open)).await)
            })
        });
        opened.flatten().and_then(move |(row, log)| {
            let describer = self.clone();
            self.party.clone().scope(async move { describer.text(row, log).await })
        })
    }

    pub(crate) async fn open(&self, row: &EntryRow) -> Log {
        if self.n_timeouts.load(Ordering::Relaxed) >= TIMEOUTS_MAX {
            return Err(LogError::Deadline);
        }
        let log = open_log(&self.api, &TableLocations::of(row)).await;
        if matches!(log, Err(LogError::Deadline)) {
            self.n_timeouts.fetch_add(1, Ordering::Relaxed);
        }
        log
    }

    /// Returns the JSON text of a table, whose memory is charged until it is sent.
    pub(crate) async fn text(&self, row: EntryRow, log: Log) -> Result<Bytes, Error> {
        let state = log.as_ref().map(|log| (log.version, &log.metadata.id));
        let key = format!(
            "unity {} {:?} {} {:?} {state:?}",
            self.catalog, row.uuid, row.revision, self.dialect
        );
        let render = async { Ok(self.info(&row, &log).to_string().into()) };
        self.api.shared_file(key, render).await
    }

    /// Describes what the catalog knows of a table without its log.
    pub(crate) fn entry(&self, row: &EntryRow) -> Value {
        let schema_name = row.levels.join(".");
        let mut info = json!({
            "name": row.name,
            "catalog_name": self.catalog,
            "full_name": format!("{}.{schema_name}.{}", self.catalog, row.name),
            "schema_name": schema_name,
            "table_id": Uuid::from_slice(&row.uuid).unwrap_or_default(),
            "table_type": "EXTERNAL",
            "data_source_format": "DELTA",
            "storage_location": row.facts.as_ref().map_or("", |facts| &facts.location),
            "created_at": row.created_ms,
            "updated_at": row.updated_ms,
            "columns": [],
        });
        properties::add_to(&mut info, &row.properties);
        info
    }

    pub(crate) fn info(&self, row: &EntryRow, log: &Log) -> Value {
        let mut info = self.entry(row);
        if let Some(description) =
            log.as_ref().ok().and_then(|log| log.metadata.description.as_deref())
        {
            info["comment"] = description.into();
        }
        let columns = match (log, properties::get(&row.properties, DECLARED_SCHEMA)) {
            (Ok(log), _) => {
                columns(&log.metadata.schema_string, &log.metadata.partition_columns, self.dialect)
            }
            (Err(LogError::NotATable { .. }), Some(schema)) => columns(schema, &[], self.dialect),
            (Err(error), _) => Err(error.clone()),
        };
        match columns {
            Ok(columns) => info["columns"] = columns.into(),
            Err(error) => info["properties"][NO_COLUMNS] = error.to_string().into(),
        }
        info
    }
}
