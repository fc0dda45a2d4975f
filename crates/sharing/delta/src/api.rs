use crate::error::Error;
use crate::error::forbidden;
use lakeport_diagnostics::shell_word;
use lakeport_fair_queue::FairQueue;
use lakeport_gateway::{Principal, RecipientInfo};

use lakeport_gateway::{Caller, Gateway, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Publishing, Share, SharedTable, ViewState, Volume};
use lakeport_object::Engine;
use lakeport_sharing_history::{Reader, Reading, ResolvedTable};
use lakeport_sharing_pipeline::{Pipeline, SourceTable};
use lakeport_table_read::{At, Error as TableError};
use lakeport_types::NodeId;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;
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
    pub(crate) held_memory: FairQueue,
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
            held_memory: FairQueue::within("held_listing_bytes", HELD_BYTES_MAX),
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
                return Err(if table.source.is_delta() && view.bucket(&bucket)?.is_some() {
                    forbidden(message)
                } else {
                    Error::absent(message)
                });
            }
            let state = view.view_state(&table)?;
            if state.is_closed() {
                return Err(Error::view_closed(&table));
            }
            let is_replaced = table.options.by_name
                && table.published.is_none()
                && !matches!(table.publishing, Publishing::Delayed(_))
                && view.successor(&table.source)?.is_some();
            if state != ViewState::Outdated && !is_replaced {
                if view.has_lost_entry(&table.source)? {
                    return Err(Error::absent(format!(
                        "table '{}' was removed by its provider: ask the provider to share it again",
                        name()
                    )));
                }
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
                let mut table = resolved.await.map_err(|error| Error::of_table(&table, error))?;
                table.offset = view.version_offset(&table);
                table.limit_to_grant(&view, reader)?;
                return Ok(FoundTable { view, share, table, reader });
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
        opened.map_err(|error| Error::of_read(table, error))
    }

    /// Refuses changes since a time at which the recipient may have read versions from before a break.
    pub(crate) async fn check_since(&self, found: &FoundTable, time: i64) -> Result<(), Error> {
        let publications = &self.pipeline.history.publications;
        let is_before =
            Box::pin(publications.is_before_break(&found.view, &found.table, time)).await;
        if is_before.map_err(|error| found.explain(error))? {
            return Err(found.before_break("that time"));
        }
        Ok(())
    }

    pub(crate) async fn latest_version(&self, table: &ResolvedTable) -> Result<u64, Error> {
        let version = self.pipeline.history.versions.latest_version(table).await;
        version.map_err(|error| Error::of_read(table, error))
    }

    /// The first version of a table that was published at or after a time, in milliseconds since the epoch.
    pub(crate) async fn version_from(
        &self,
        table: &ResolvedTable,
        timestamp: i64,
    ) -> Result<u64, Error> {
        let version = self.pipeline.history.publications.published_from(table, timestamp).await;
        version.map_err(|error| Error::of_read(table, error))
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
        Error::of_read(&self.table, error)
    }

    /// Refuses what only a table with its history shared can answer.
    pub(crate) fn need_history(&self, what: &str) -> Result<(), Error> {
        if self.table.history {
            return Ok(());
        }
        let needs = format!("{what} needs a table that is shared with its history");
        if self.table.serves_reference() {
            return Err(Error::parameter(format!(
                "{needs}, and this share publishes a branch or tag, which has none"
            )));
        }
        let share = shell_word(&self.share.name);
        let table = shell_word(&format!("{}/{}", self.table.schema, self.table.name));
        Err(Error::parameter(format!(
            "{needs}: ask its provider to run `lakeport share update ALIAS/{share} --table {table} --history on`, \
             with `--start-version current` to withhold earlier versions"
        )))
    }

    fn before_break(&self, what: &str) -> Error {
        let first = self.number_of(self.table.start_version);
        Error::parameter(format!(
            "{what} is from before the table was replaced by another one, redefined or restored, and its versions now begin \
             at {first}: reload the table and continue after the version that it has then, or start a stream with a new \
             checkpoint and no starting version"
        ))
    }

    /// Returns the table's version for a number in a request. Refuses a number from before a break.
    pub(crate) fn version_of(&self, number: u64) -> Result<u64, Error> {
        // Without history the request is refused for that, whatever its number.
        let version = self.table.offset.to_table(number).or((!self.table.history).then_some(0));
        version.ok_or_else(|| self.before_break(&format!("version {number}")))
    }

    /// As [`Self::version_of`], for a version or a time.
    pub(crate) fn at(&self, requested: At) -> Result<At, Error> {
        match requested {
            At::Version(number) => self.version_of(number).map(At::Version),
            other => Ok(other),
        }
    }

    /// Returns the number that a response has for a version of the table.
    pub(crate) fn number_of(&self, version: u64) -> u64 {
        self.table.offset.to_recipient(version)
    }

    /// Refuses versions below the first that is shared.
    pub(crate) fn check_start(&self, version: u64) -> Result<(), Error> {
        let start = self.table.start_version;
        if version >= start {
            return Ok(());
        }
        let start = self.number_of(start);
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
