use crate::error::Error;
use crate::error::forbidden;
use lakeport_gateway::{Principal, RecipientInfo};

use lakeport_gateway::{Caller, Gateway, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    ControlView, Lineage, Publishing, Share, SharedTable, TableSource, ViewState, Volume,
};
use lakeport_object::Engine;
use lakeport_sharing_history::{Reader, Reading, ResolvedTable};
use lakeport_sharing_pipeline::{Pipeline, SourceTable};
use lakeport_table_read::{At, Error as TableError};
use lakeport_types::NodeId;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use uuid::Uuid;

/// Asynchronous queries that are remembered by their idempotency keys. Each has at most a few kilobytes.
const SUBMISSIONS_MAX: usize = 1_024;
/// A request for a table that is shared by name waits five seconds for the share to take over its successor, and
/// one for a view as long for its new definition.
const SUCCESSOR_CHECKS_MAX: usize = 50;
const SUCCESSOR_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Memory for the held files of a node's responses, about 200,000 files. A response that gets no more sends those that it has.
const HELD_BYTES_MAX: usize = 256 << 20;

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// This node: what data-file URLs name when nobody is known to hold the file.
    pub node: NodeId,
}

impl Settings {
    pub fn new(node: NodeId) -> Self {
        Self { node }
    }
}

pub struct SharingApi {
    pub(crate) gateway: Arc<Gateway>,
    /// The only way to tables: it yields their metadata and files through their views.
    pub(crate) pipeline: Arc<Pipeline>,
    /// Asked who holds the files that are listed.
    pub(crate) engine: Engine,
    pub(crate) settings: Settings,
    /// The ids of asynchronous queries, so that a repeated submission gets the same one, also after a commit.
    pub(crate) submitted: Cache<u128, String>,
    /// Bytes for the files of responses that wait for copies.
    pub(crate) held_memory: Arc<Semaphore>,
}

/// A share that the caller may read, in the state of control in which that was found.
pub(crate) struct FoundShare {
    pub(crate) view: ControlView,
    pub(crate) share: Share,
}

/// A table that the caller may read.
#[derive(Clone)]
pub(crate) struct FoundTable {
    pub(crate) view: ControlView,
    pub(crate) share: Share,
    pub(crate) table: ResolvedTable,
    pub(crate) reader: Reader,
}

impl SharingApi {
    pub fn new(
        gateway: Arc<Gateway>,
        pipeline: Arc<Pipeline>,
        engine: Engine,
        settings: Settings,
    ) -> Arc<Self> {
        Arc::new(Self {
            gateway,
            pipeline,
            engine,
            settings,
            submitted: Cache::new(SUBMISSIONS_MAX),
            held_memory: Arc::new(Semaphore::new(HELD_BYTES_MAX)),
        })
    }

    pub(crate) async fn view(&self, freshness: Freshness) -> Result<ControlView, Error> {
        Ok(self.gateway.metadata().control(freshness).await?)
    }

    /// Finds something by name. A yes may rest on confirmed state; a no is read at its source.
    async fn find<T>(
        &self,
        look: impl Fn(&ControlView) -> Result<Option<T>, Error>,
    ) -> Result<Option<(ControlView, T)>, Error> {
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.view(freshness).await?;
            if let Some(found) = look(&view)? {
                return Ok(Some((view, found)));
            }
        }
        Ok(None)
    }

    /// The share, if it exists and is granted; otherwise the same 404.
    pub(crate) async fn share(&self, caller: &Caller, name: &str) -> Result<FoundShare, Error> {
        let absent = || Error::absent(format!("share '{name}' does not exist"));
        let found = self.find(|view| Ok(view.share(name)?)).await?;
        let (view, share) = found.ok_or_else(absent)?;
        caller.authorize(&Resource::Share(share.id)).await.map_err(|_| absent())?;
        Ok(FoundShare { view, share })
    }

    /// As [`Self::share`], with the state of control as it is now, for lists.
    pub(crate) async fn share_to_list(
        &self,
        caller: &Caller,
        name: &str,
    ) -> Result<FoundShare, Error> {
        let mut found = self.share(caller, name).await?;
        found.view = self.view(Freshness::Linearizable).await?;
        Ok(found)
    }

    /// All nodes switch to newly published versions at one moment, so that no reader sees them mixed with earlier ones.
    /// The same holds for the definition of a view.
    async fn find_table(
        &self,
        share: Uuid,
        schema: &str,
        name: &str,
    ) -> Result<Option<(ControlView, SharedTable)>, Error> {
        let view = self.view(Freshness::Confirmed).await?;
        let may_lag = |table: &SharedTable| !table.is_held_back() && table.options.view.is_none();
        if let Some(table) = view.table(share, schema, name)?.filter(may_lag) {
            return Ok(Some((view, table)));
        }
        let view = self.view(Freshness::Linearizable).await?;
        let table = view.table(share, schema, name)?.filter(|table| !table.awaits_publishing());
        Ok(table.map(|table| (view, table)))
    }

    /// The table, if its share is granted.
    pub(crate) async fn table(
        &self,
        caller: &Caller,
        share: &str,
        schema: &str,
        table: &str,
    ) -> Result<FoundTable, Error> {
        let share = self.share(caller, share).await?.share;
        let name = || format!("{}.{schema}.{table}", share.name);
        for _ in 0..SUCCESSOR_CHECKS_MAX {
            let found = self.find_table(share.id, schema, table);
            let absent = || Error::absent(format!("table '{}' does not exist", name()));
            let (view, table) = found.await?.ok_or_else(absent)?;
            if view.is_ahead_of_data(table.data_revision()) {
                let now = self.gateway.metadata().control(Freshness::Linearizable).await?;
                if !now.is_ahead_of_data(table.data_revision()) {
                    continue;
                }
                return Err(lakeport_gateway::AuthError::StaleStandby.into());
            }
            if let Some(bucket) = view.lost_bucket(&table)? {
                let message = format!(
                    "the bucket of table '{}' was deleted: ask its provider to share it again",
                    name()
                );
                let is_delta = matches!(table.source, TableSource::Delta { .. });
                return Err(if is_delta && view.bucket(&bucket)?.is_some() {
                    forbidden(message)
                } else {
                    Error::absent(message)
                });
            }
            let state = view.view_state(&table)?;
            if state.is_closed() {
                return Err(Error::view_closed(&table));
            }
            match &table.source {
                _ if state == ViewState::Outdated => {}
                TableSource::Uniform(source)
                    if table.options.by_name
                        && table.published.is_none()
                        && !matches!(table.publishing, Publishing::Delayed(_))
                        && view.successor(source)?.is_some() => {}
                _ => {
                    let recipient = recipient_of(caller)?;
                    if recipient.is_outdated(&view)? {
                        return Err(Error::access_changed());
                    }
                    let reader = Reader {
                        share: share.id,
                        recipient: recipient.recipient_id,
                        is_named: recipient.recipient_name.is_some(),
                    };
                    let resolved = self.pipeline.tables.resolve(
                        &view,
                        share.id,
                        table.clone(),
                        &recipient.attributes,
                    );
                    let mut table =
                        resolved.await.map_err(|error| Error::of_table(&table, error))?;
                    table.limit_to_grant(&view, reader)?;
                    return Ok(FoundTable { view, share, table, reader });
                }
            }
            drop(view);
            tokio::time::sleep(SUCCESSOR_CHECK_EVERY).await;
        }
        Err(Error::being_replaced())
    }

    /// The volume, if its share is granted.
    pub(crate) async fn volume(
        &self,
        caller: &Caller,
        share: &str,
        schema: &str,
        name: &str,
    ) -> Result<(FoundShare, Volume), Error> {
        let share = self.share(caller, share).await?.share;
        let found = self.find(|view| Ok(view.volume(share.id, schema, name)?));
        let (view, volume) = found.await?.ok_or_else(|| {
            let share = &share.name;
            Error::absent(format!("volume '{share}.{schema}.{name}' does not exist"))
        })?;
        Ok((FoundShare { view, share }, volume))
    }

    /// A table at one of its states. Recipients are given its view.
    pub(crate) async fn open(&self, table: &ResolvedTable, at: At) -> Result<SourceTable, Error> {
        let opened = async {
            self.pipeline
                .tables
                .open(table, self.pipeline.history.publications.published_at(table, at).await?)
                .await
        }
        .await;
        let opened = opened.map_err(|error| Error::of_table(table, error))?;
        // A Delta table is found by its path, so its successor is there before the share has taken it over.
        let is_delta = matches!(table.source, TableSource::Delta { .. });
        let is_other = |lineage: &Lineage| lineage.table_id != opened.table_id();
        let options = &table.options;
        let is_replaced = is_delta && options.lineage.as_ref().is_some_and(is_other);
        if options.by_name && at == At::Latest && is_replaced && !table.is_held_back() {
            Err(Error::being_replaced())
        } else {
            Ok(opened)
        }
    }

    /// Refuses a version that is or was the latest, if it is below the start version. That does not count in a table which
    /// was written in place of the shared one.
    pub(crate) async fn check_latest(&self, found: &FoundTable, version: u64) -> Result<(), Error> {
        let Err(refusal) = found.check_start(version) else {
            return Ok(());
        };
        let latest = self.open(&found.table, At::Latest).await?;
        let is_renumbered = latest.is_renumbered().await;
        if is_renumbered.map_err(|error| found.explain(error))? { Ok(()) } else { Err(refusal) }
    }

    /// Refuses a version that was opened at `at`, unless it is shared.
    pub(crate) async fn check_opened(
        &self,
        found: &FoundTable,
        source: &SourceTable,
        at: At,
    ) -> Result<(), Error> {
        if at == At::Latest {
            return self.check_latest(found, source.version()).await;
        }
        found.check_numbering(source).await?;
        found.check_start(source.version())
    }

    /// Refuses changes from a version or time that a recipient may have reached in an earlier epoch of the table.
    pub(crate) async fn check_same_table(
        &self,
        found: &FoundTable,
        start: At,
    ) -> Result<(), Error> {
        self.pipeline
            .history
            .epochs
            .check_start(found.for_history(), start)
            .await
            .map_err(|error| found.explain(error))?;
        if matches!(start, At::Timestamp(_)) && found.table.options.numbering.is_some() {
            found.check_numbering(&self.open(&found.table, At::Latest).await?).await?;
        }
        Ok(())
    }

    pub(crate) async fn latest_version(&self, table: &ResolvedTable) -> Result<u64, Error> {
        let version = self.pipeline.history.versions.latest_version(table).await;
        version.map_err(|error| Error::of_table(table, error))
    }

    /// The first version of a table that was published at or after a time, in milliseconds since the epoch.
    pub(crate) async fn version_from(
        &self,
        table: &ResolvedTable,
        timestamp: i64,
    ) -> Result<u64, Error> {
        let version = self.pipeline.history.publications.published_from(table, timestamp).await;
        version.map_err(|error| Error::of_table(table, error))
    }
}

impl FoundShare {
    /// The name of a schema, as its owner spelled it.
    pub(crate) fn schema(&self, name: &str) -> Result<String, Error> {
        let schema = self.view.schema(self.share.id, name)?;
        let share = &self.share.name;
        let absent = || Error::absent(format!("schema '{share}.{name}' does not exist"));
        schema.map(|schema| schema.name).ok_or_else(absent)
    }
}

impl FoundTable {
    pub(crate) fn for_history(&self) -> Reading<'_> {
        Reading { view: &self.view, table: &self.table, reader: self.reader }
    }

    /// The table for a read that began on a day, which its rolling window keeps.
    pub(crate) fn on_day(&self, day: Option<i32>) -> Result<ResolvedTable, Error> {
        let moved = || {
            Error::parameter(
                "the table's date window has moved since the query began: query it again",
            )
        };
        self.table.on_day(day).ok_or_else(moved)
    }

    /// An error of the table, without what is withheld from the recipient.
    pub(crate) fn explain(&self, error: TableError) -> Error {
        Error::of_table(&self.table, error)
    }

    /// Refuses what only a table with its history shared can answer.
    pub(crate) fn need_history(&self, what: &str) -> Result<(), Error> {
        if self.table.history {
            return Ok(());
        }
        Err(Error::parameter(format!("{what} needs a table that is shared with its history")))
    }

    /// Refuses the history of a table that was written in place of the shared one: its numbers have another meaning.
    pub(crate) async fn check_numbering(&self, source: &SourceTable) -> Result<(), Error> {
        let is_renumbered = source.is_renumbered().await;
        if is_renumbered.map_err(|error| self.explain(error))? {
            Err(Error::parameter(
                "the table was deleted and written again, and its version numbers have started over: read its latest \
                 version, or ask its provider to set its start version again, and start a new stream",
            ))
        } else {
            Ok(())
        }
    }

    /// Refuses versions below the first that is shared.
    pub(crate) fn check_start(&self, version: u64) -> Result<(), Error> {
        let start = self.table.start_version;
        if version >= start {
            return Ok(());
        }
        Err(Error::parameter(format!("You can only query table data since version {start}.")))
    }
}

/// Who asks. Nobody else has shares.
pub(crate) fn recipient_of(caller: &Caller) -> Result<&RecipientInfo, Error> {
    match &caller.principal {
        Principal::Recipient(recipient) => Ok(recipient),
        _ => Err(Error::absent("a share can only be read with a recipient's bearer token")),
    }
}
