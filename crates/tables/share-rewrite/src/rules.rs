//! A shared table for one recipient at one time: the values of its filters, the key of its masks, and its published version.

use crate::continuity::Stream;
use crate::filter::Arguments;
use crate::internal;
use crate::reads::Reader;
use crate::rewriter::Rewriter;
use crate::schema::KeptTypes;
use crate::table::delta_table_ref;
use futures::future::BoxFuture;
use lakeport_gateway::Attributes;
use lakeport_metadata::control::replicated::MASK_KEY;
use lakeport_metadata::control::{
    ControlView, Promised, Publishing, SharedTable, TableOptions, TableSource,
};
use lakeport_proto::control::ShareHistory;
use lakeport_restrictions::Mask;
use lakeport_table_read::{
    At, CatalogTable, Error, Head, IcebergState, needs_view, rewrites_files,
};
use lakeport_types::Secret;
use std::ops::Deref;
use std::sync::Arc;
use uuid::Uuid;

const DAY_SECS: u64 = 86_400;

/// The options of a table, and all else that decides what a request gets of it.
#[derive(Clone, Default)]
pub(crate) struct Rules {
    pub(crate) options: TableOptions,
    /// Of the shared table, unless these are options that the owner tries out.
    pub(crate) table_id: Option<Uuid>,
    pub(crate) arguments: Arguments,
    /// Only if a mask is a hash.
    pub(crate) mask_key: Option<Arc<Secret<[u8; 32]>>>,
    /// `None` if recipients see every commit.
    pub(crate) head: Option<Arc<Head>>,
    /// The versions that are read from retained files where necessary.
    pub(crate) promised: Promised,
    /// Whether every file is copied, with Iceberg's field ids.
    pub(crate) is_for_iceberg: bool,
    /// Whether copies have variants as structs of their binary encoding. A table that was shared below feature level 14
    /// keeps that column type until its options change, because recipients' queries depend on it.
    pub(crate) has_variant_structs: bool,
    /// Whether the files of an Iceberg table must name their partitions even without a filter.
    pub(crate) needs_partitions: bool,
    /// Who repeats this query to renew its URLs, and where it begins.
    pub(crate) renewal: Option<(Reader, At)>,
    /// Has the secret for the ids of copies. `None` for options that the owner tries out.
    pub(crate) share_history: Option<ShareHistory>,
    /// Whether the client takes the types of columns from the files, in which INT96 has no time zone.
    pub(crate) avoids_int96: bool,
}

impl Deref for Rules {
    type Target = TableOptions;

    fn deref(&self) -> &TableOptions {
        &self.options
    }
}

impl Rules {
    /// An Iceberg table as these rules read it.
    pub(crate) fn catalog<'a>(&self, table: CatalogTable<'a>) -> CatalogTable<'a> {
        let table = if self.needs_partitions && !needs_view(self) {
            table.for_view(&TableOptions {
                partition_filter: "TRUE".to_owned(),
                ..TableOptions::default()
            })
        } else {
            table.for_view(self)
        };
        table.with_head(self.head.as_ref()).with_promised(&self.promised)
    }

    /// Whether the owner has asked for files that every client reads.
    fn asks_for_plain(&self) -> bool {
        self.rewrite || self.self_contained
    }

    /// Whether a spliced file may have Spark's INT96 timestamps, which a copy converts.
    pub(crate) fn allows_int96(&self) -> bool {
        !self.avoids_int96 && !self.asks_for_plain()
    }

    pub(crate) fn for_iceberg(mut self) -> Self {
        // Iceberg clients announce no types, so the owner chooses.
        let keeps = !self.asks_for_plain();
        self.arguments.kept_types = KeptTypes { variant: keeps, geospatial: keeps };
        (self.is_for_iceberg, self.options.self_contained) = (true, true);
        self
    }
}

/// Whether the options need the key of hash masks.
pub fn has_hash_mask(options: &TableOptions) -> bool {
    options.masks.values().any(|mask| mask.parse() == Ok(Mask::Hash))
}

/// A shared table as one request may read it. Only such a table can be opened.
#[derive(Clone)]
pub struct ResolvedTable {
    pub(crate) table: SharedTable,
    pub(crate) rules: Rules,
    /// Of the recipient's properties.
    pub(crate) epoch: u32,
    pub(crate) stream: Option<Stream>,
}

impl Deref for ResolvedTable {
    type Target = SharedTable;

    fn deref(&self) -> &SharedTable {
        &self.table
    }
}

impl ResolvedTable {
    /// Gives self-contained files, if the owner has agreed to rewriting. They share nothing more.
    pub fn prefer_self_contained(&mut self) {
        self.rules.options.self_contained |= rewrites_files(&self.rules);
    }

    /// Copies the files with INT96 timestamps instead of splicing them.
    pub fn avoid_int96(&mut self) {
        self.rules.avoids_int96 = true;
    }

    /// Makes copies keep the types that the client reads.
    pub fn keep_types(&mut self, mut types: KeptTypes) {
        // Delta 4.4 for Spark lists the feature, but refuses such columns unless a preview is enabled.
        types.geospatial &= !self.rules.asks_for_plain();
        self.rules.arguments.kept_types = types;
    }

    /// What a token must be bound to besides the table and the recipient; empty without properties and claims.
    pub fn token_scope(&self) -> Vec<u8> {
        let claims = &self.rules.arguments.claims;
        if self.epoch == 0 && claims.is_empty() {
            Vec::new()
        } else {
            serde_json::json!([self.epoch, claims]).to_string().into_bytes()
        }
    }

    /// The value of `current_date` in days since the epoch, if a filter uses it.
    pub fn day(&self) -> Option<i32> {
        self.rules.arguments.day
    }

    /// The same table for a read that began on [`Self::day`]. It can go on past one midnight, and is `None` after that.
    pub fn on_day(&self, day: Option<i32>) -> Option<Self> {
        let mut table = self.clone();
        if let Some(today) = self.day() {
            table.rules.arguments.day = Some(day.filter(|day| day.abs_diff(today) <= 1)?);
        }
        Some(table)
    }
}

impl Rewriter {
    /// Binds a table of a share to a recipient, and finds its published version. Fails with
    /// [`Error::Parameter`] or [`Error::NotPublished`] if either is impossible.
    pub fn resolve<'a>(
        &'a self,
        view: &'a ControlView,
        share: Uuid,
        mut table: SharedTable,
        recipient: &'a Attributes,
    ) -> BoxFuture<'a, Result<ResolvedTable, Error>> {
        Box::pin(async move {
            let arguments = Arguments::new(&table.options, Some(recipient), self.today())?;
            let rules = self.rules(view, share, &table, arguments).await?;
            if let (Publishing::Delayed(_), Some(head)) = (&table.publishing, &rules.head)
                && view.table(share, &table.schema, &table.name)?.as_ref() == Some(&table)
            {
                self.record_visible(view, &table, head.version).await?;
            }
            if let Some(cluster) = self.cluster.get().filter(|_| table.is_filtered()) {
                cluster.count_nodes(view)?;
            }
            if table.serves_reference() {
                (table.history, table.start_version) = (false, 0);
            }
            Ok(ResolvedTable { table, rules, epoch: recipient.epoch, stream: None })
        })
    }

    pub(crate) async fn rules(
        &self,
        view: &ControlView,
        share: Uuid,
        table: &SharedTable,
        arguments: Arguments,
    ) -> Result<Rules, Error> {
        Ok(Rules {
            mask_key: has_hash_mask(&table.options)
                .then(|| self.mask_key(view, share))
                .transpose()?,
            head: self.head(view, table).await?,
            promised: view.promised(table)?,
            options: table.options.clone(),
            table_id: Some(table.id),
            is_for_iceberg: false,
            has_variant_structs: table.timeline.epoch == 0
                && view
                    .share_history()
                    .is_none_or(|history| table.generation < history.since_revision),
            needs_partitions: false,
            renewal: None,
            share_history: view.share_history(),
            avoids_int96: false,
            arguments,
        })
    }

    /// For validating and previewing options, at the table's own latest version. Hashes are those of no share.
    pub(crate) fn rules_of_owner(&self, options: &TableOptions) -> Result<Rules, Error> {
        let key = || Arc::new(self.cache.gateway.sealer().derive("previews of hash masks"));
        Ok(Rules {
            arguments: Arguments::new(options, None, self.today())?,
            mask_key: has_hash_mask(options).then(key),
            options: options.clone(),
            ..Rules::default()
        })
    }

    pub(crate) fn today(&self) -> i32 {
        i32::try_from(self.cache.gateway.clock().wall().secs() / DAY_SECS).unwrap_or_default()
    }

    fn mask_key(&self, view: &ControlView, share: Uuid) -> Result<Arc<Secret<[u8; 32]>>, Error> {
        let row = view.sealed_secret(MASK_KEY)?;
        let row = row.ok_or_else(|| internal("the store has no key for hash masks"))?;
        let root =
            self.cache.gateway.sealer().open(MASK_KEY, &row.sealed_secret).map_err(internal)?;
        let root = root.expose()[..].try_into().map_err(internal)?;
        Ok(Arc::new(Secret::new(blake3::keyed_hash(root, share.as_bytes()).into())))
    }

    /// The version of a table that is the latest for recipients; `None` if they see every commit.
    /// Fails with [`Error::NotPublished`] if the share publishes none.
    pub fn head<'a>(
        &'a self,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<Option<Arc<Head>>, Error>> {
        Box::pin(async move {
            if let Some(head) = self.delta_head(view, table).await? {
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

    async fn last_by(
        &self,
        table: &SharedTable,
        rules: &Rules,
        time: i64,
    ) -> Result<Option<u64>, Error> {
        let TableSource::Delta { bucket, location } = &table.source else {
            return self.in_catalog(&table.source, |found| found.committed_by(time)).await;
        };
        let log = self.delta_log(delta_table_ref(bucket, location, &table.options), rules).await?;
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
}
