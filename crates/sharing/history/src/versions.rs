//! Decides which version of a shared table is the latest for its recipients, and opens versions.

use crate::delta_logs::DeltaLogs;
use crate::identity::Identities;
use crate::published::delayed_files;
use crate::resolved::ResolvedTable;
use futures::future::BoxFuture;
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Publishing, SharedTable, TableSource};
use lakeport_object::ReadView;
use lakeport_sharing_files::state_for_plan;
use lakeport_sharing_files::unavailable;
use lakeport_sharing_policy::in_catalog;
use lakeport_sharing_policy::{Arguments, Rules, delta_table_ref, internal};
use lakeport_table_read::{
    At, Error, Head, IcebergState, LogLife, ObjectFacts, PublishedFiles, StoreError, TableReader,
    TableRef, TableSnapshot,
};
use lakeport_table_store::CatalogTable;
use lakeport_types::TimestampMs;
use std::sync::Arc;
use uuid::Uuid;

/// Attempts to read an Iceberg table. Between the lookup of its metadata file and the read, a commit may replace that
/// file and delete it.
const READS_MAX: usize = 8;

/// Branches and tags that a node remembers, with at most about 150 KB each.
const REFERENCES_REMEMBERED: usize = 256;

/// Opens the versions of shared tables, as far as they are published.
pub struct Versions {
    pub(crate) reader: Arc<TableReader>,
    pub(crate) gateway: Arc<Gateway>,
    pub logs: DeltaLogs,
    pub identities: Identities,
    /// Branches and tags, by the table's latest state and their names.
    references: quick_cache::sync::Cache<(IcebergState, String), Option<Arc<Head>>>,
}

impl Versions {
    pub fn new(reader: &Arc<TableReader>, gateway: &Arc<Gateway>) -> Self {
        Self {
            reader: Arc::clone(reader),
            gateway: Arc::clone(gateway),
            logs: DeltaLogs::new(reader),
            identities: Identities::new(reader),
            references: quick_cache::sync::Cache::new(REFERENCES_REMEMBERED),
        }
    }

    /// Returns the rules of a shared table for a recipient, with its published version.
    pub async fn rules(
        &self,
        view: &ControlView,
        share: Uuid,
        table: &SharedTable,
        arguments: Arguments,
    ) -> Result<Rules, Error> {
        let rules = Rules::of_recipient(&self.gateway, view, share, table, arguments)?;
        Ok(Rules { head: self.head(view, table).await?, ..rules })
    }

    /// The version of a table that is the latest for recipients; `None` if they see every commit.
    /// Fails with [`Error::NotPublished`] if the share publishes none.
    pub fn head<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<Option<Arc<Head>>, Error>> {
        Box::pin(async move {
            if let Some(head) = self.logs.delta_head(view, table).await? {
                return Ok(Some(head));
            }
            let (head, why) = match &table.publishing {
                Publishing::Immediate => return Ok(None),
                Publishing::Manual => (
                    self.with_files(view, table, table.published.as_ref().map(Head::pinned))
                        .await?
                        .map(Arc::new),
                    "its provider has not published the share since it was added",
                ),
                Publishing::Delayed(delay) => {
                    let all = Rules::default();
                    let shown = table.last_shown();
                    let mut last =
                        self.last_by(table, &all, view.published_until(table, *delay)).await?;
                    if shown.is_some() && last > shown {
                        last =
                            self.last_by(table, &all, view.delayed_until(*delay)).await?.max(shown);
                    }
                    (
                        self.with_files(view, table, last.map(Head::at)).await?.map(Arc::new),
                        "its share is delayed, and no retained version is old enough",
                    )
                }
                Publishing::Reference(name) => (
                    self.reference(&table.source, name).await?,
                    "it lacks the Iceberg branch or tag that its share follows",
                ),
            };
            head.map(Some).ok_or(Error::NotPublished { why })
        })
    }

    /// The last version that was committed by a time, in milliseconds since the epoch.
    pub(crate) async fn committed_by(
        &self,
        table: &ResolvedTable,
        time: i64,
    ) -> Result<Option<u64>, Error> {
        self.last_by(table, &table.rules, time).await
    }

    pub(crate) async fn last_by(
        &self,
        table: &SharedTable,
        rules: &Rules,
        time: i64,
    ) -> Result<Option<u64>, Error> {
        let TableSource::Delta { bucket, location, .. } = &table.source else {
            return self.in_catalog(&table.source, |found| found.committed_by(time)).await;
        };
        let log =
            self.logs.delta_log(delta_table_ref(bucket, location, &table.options), rules).await?;
        self.reader.committed_by(&log, time).await
    }

    async fn reference(
        &self,
        source: &TableSource,
        name: &str,
    ) -> Result<Option<Arc<Head>>, Error> {
        if let TableSource::Delta { .. } = source {
            return Ok(None);
        }
        let find = |found: CatalogTable<'_>| Ok((found.state(At::Latest)?, ()));
        let read = |state: IcebergState, ()| -> BoxFuture<'_, _> {
            Box::pin(async move {
                let key = (state.clone(), name.to_owned());
                let read = async {
                    Ok(self.reader.reference(state, name.to_owned()).await?.map(Arc::new))
                };
                self.references.get_or_insert_async(&key, read).await
            })
        };
        self.read_iceberg(source, find, read).await
    }

    /// Adds its files to the head of a pinned or delayed Iceberg table, or of a Delta table whose log is gone.
    async fn with_files(
        &self,
        view: &ControlView,
        table: &SharedTable,
        head: Option<Head>,
    ) -> Result<Option<Head>, Error> {
        let (Some(mut head), bucket) = (head, table.source.bucket()) else {
            return Ok(None);
        };
        if let Some(pin) = &table.published {
            head.files = Some(PublishedFiles::of_pin(bucket, pin, LogLife::default()));
        } else if let TableSource::Uniform(source) = &table.source
            && let Some(row) = CatalogTable::find_published(view, source)?
                .map(|found| found.row(head.version))
                .transpose()?
        {
            let commit = match row.metadata_location.splitn(4, '/').nth(3) {
                Some(key) => self.find_object(ReadView::WITH_RETAINED, bucket, key).await?,
                None => None,
            };
            let time =
                TimestampMs(if row.committed_ms > 0 { row.committed_ms } else { row.timestamp_ms });
            head.files =
                Some(delayed_files(view, table, commit.as_ref(), LogLife::default().until(time))?);
        }
        Ok(Some(head))
    }

    /// Opens a version for recipients, for whom versions after the published one don't exist.
    pub async fn published_snapshot(
        &self,
        table: &ResolvedTable,
        at: At,
    ) -> Result<Arc<TableSnapshot>, Error> {
        let snapshot = self.open_published(table, at).await?;
        self.identities.check(table, &snapshot).await?;
        Ok(snapshot)
    }

    async fn open_published(
        &self,
        table: &ResolvedTable,
        at: At,
    ) -> Result<Arc<TableSnapshot>, Error> {
        let open = |at| {
            let state = move |found: CatalogTable<'_>| table.rules.catalog(found).state(at);
            Box::pin(self.snapshot(&table.source, &table.rules, at, state))
        };
        // A branch or tag has no history, so only a signed token names one of its versions.
        if table.rules.head.as_ref().is_none_or(|head| head.is_reference) {
            return open(at).await;
        }
        let head = open(At::Latest).await.map_err(|error| match error {
            Error::CleanedUp { .. } | Error::NoSuchVersion { .. } | Error::Expired { .. } if table.published.is_some() => {
                Error::NotPublished { why: "its published version was erased; its provider must publish the share again" }
            }
            error => error,
        })?;
        let published = table.published.as_ref().filter(|p| !p.table_id.is_empty());
        if published.is_some_and(|published| published.table_id != head.metadata.id) {
            return Err(Error::NotPublished {
                why: "it was replaced since its share was published",
            });
        }
        let latest = head.version;
        match at {
            At::Version(version) if version > latest => {
                Err(Error::NoSuchVersion { version, latest })
            }
            At::Version(version) if version < latest => open(at).await,
            At::Timestamp(time) if head.timestamp.is_none_or(|committed| time < committed) => {
                let found = open(at).await?;
                Ok(if found.version < latest { found } else { head })
            }
            _ => Ok(head),
        }
    }

    pub fn latest_version<'a>(
        &'a self,
        table: &'a ResolvedTable,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let published = table.rules.head.as_ref().map(|head| head.version);
            let TableSource::Delta { bucket, location, .. } = &table.source else {
                return self
                    .in_catalog(&table.source, |t| {
                        published.map_or_else(|| Ok(t.state(At::Latest)?.version), Ok)
                    })
                    .await;
            };
            let mut table_ref = delta_table_ref(bucket, location, &table.options);
            if let Some(head) = &table.rules.head {
                if head.is_opened() {
                    return Ok(head.version);
                }
                table_ref = head.locate(table_ref);
            }
            let latest = self.reader.open(&table_ref, At::Latest).await?;
            if published.is_none() {
                self.identities.check(table, &latest).await?;
            }
            Ok(published.unwrap_or(latest.version))
        })
    }

    /// The first version of a shared table at or after a time, in milliseconds since the epoch.
    /// Fails with [`Error::NoSuchTimestamp`] if there is none.
    pub fn version_from<'a>(
        &'a self,
        table: &'a ResolvedTable,
        timestamp: i64,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let found = match &table.source {
                TableSource::Delta { bucket, location, .. } => {
                    if table.rules.head.is_none() {
                        self.identities.check_latest(table).await?;
                    }
                    let live = delta_table_ref(bucket, location, &table.options);
                    self.logs.delta_version_from(live, &table.rules, timestamp).await
                }
                source @ TableSource::Uniform(_) => {
                    let find = |found: CatalogTable<'_>| {
                        if found.is_dropped() && table.rules.head.is_none() {
                            Err(Error::NotATable { table: table.name.clone() })
                        } else {
                            found.version_from(timestamp)
                        }
                    };
                    self.in_catalog(source, find).await
                }
            };
            match (found, &table.rules.head) {
                (Ok(version), Some(head)) if version <= head.version => Ok(version),
                // The same whether or not there are unpublished commits.
                (Ok(_) | Err(Error::NoSuchTimestamp { .. }), Some(_)) => {
                    let reason = "it is after the latest version".to_owned();
                    Err(Error::NoSuchTimestamp { timestamp, reason })
                }
                (found, _) => found,
            }
        })
    }

    /// Opens a version of a source table for planning or rewriting.
    pub async fn open_source(
        &self,
        source: &TableSource,
        options: &Rules,
        at: At,
    ) -> Result<Arc<TableSnapshot>, Error> {
        let state = |found: CatalogTable<'_>| state_for_plan(found, options, at);
        self.snapshot(source, options, at, state).await
    }

    /// The Delta table from which recipients read a version, with its retained files if that version is promised.
    pub fn promised_ref<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
        version: u64,
    ) -> BoxFuture<'a, Result<TableRef, Error>> {
        Box::pin(async move {
            let TableSource::Delta { bucket, location, .. } = &table.source else {
                return Err(internal("an Iceberg table has no Delta log"));
            };
            let live = TableRef::of_shared(bucket, location, &table.options)?;
            let rules = Rules {
                head: self.head(view, table).await?,
                promised: view.promised(table)?,
                ..Rules::default()
            };
            self.logs.delta_source(live, &rules, version).await
        })
    }

    /// A Delta table at `at`, or an Iceberg table in the state that `state` finds for that.
    pub async fn snapshot(
        &self,
        source: &TableSource,
        options: &Rules,
        at: At,
        state: impl Fn(CatalogTable<'_>) -> Result<IcebergState, Error>,
    ) -> Result<Arc<TableSnapshot>, Error> {
        if let TableSource::Delta { bucket, location, .. } = source {
            return Box::pin(self.logs.open_delta(
                delta_table_ref(bucket, location, options),
                options,
                at,
            ))
            .await;
        }
        let find = |found: CatalogTable<'_>| Ok((state(found)?, ()));
        let read = |state: IcebergState, ()| -> BoxFuture<'_, _> {
            Box::pin(async move { self.reader.open_iceberg(&state).await })
        };
        self.read_iceberg(source, find, read).await
    }

    /// Finds a state of an Iceberg table and reads it; again if that fails and the table has changed meanwhile.
    pub async fn read_iceberg<'a, More, T>(
        &self,
        source: &TableSource,
        find: impl Fn(CatalogTable<'_>) -> Result<(IcebergState, More), Error> + Copy,
        read: impl Fn(IcebergState, More) -> BoxFuture<'a, Result<T, Error>>,
    ) -> Result<T, Error> {
        let (mut state, mut more) = self.in_catalog(source, find).await?;
        let mut n_reads = 0;
        loop {
            let metadata_location = state.metadata_location.clone();
            let error = match read(state, more).await {
                Ok(read) => return Ok(read),
                Err(error) => error,
            };
            n_reads += 1;
            (state, more) = self.in_catalog(source, find).await?;
            if n_reads == READS_MAX || state.metadata_location == metadata_location {
                return Err(error);
            }
        }
    }

    /// Looks at a table of the catalog, in a linearizable read.
    pub async fn in_catalog<T>(
        &self,
        source: &TableSource,
        look: impl FnOnce(CatalogTable<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        in_catalog(&self.gateway, source, look).await
    }

    /// Returns the control state with all acknowledged commits.
    pub async fn catalog(&self) -> Result<ControlView, Error> {
        self.gateway.metadata().control(Freshness::Linearizable).await.map_err(unavailable)
    }

    pub(crate) async fn find_object(
        &self,
        view: ReadView,
        bucket: &str,
        key: &str,
    ) -> Result<Option<ObjectFacts>, Error> {
        match self.reader.table_store().for_files(view).head(bucket, key).await {
            Err(StoreError::NotFound { .. }) => Ok(None),
            found => Ok(Some(found?)),
        }
    }
}
