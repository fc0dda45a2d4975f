//! The chain of snapshots that lets Iceberg clients follow a shared table.
//!
//! Control state has a link for each version that a recipient has loaded, unless the table keeps its
//! own snapshots ([`super::lineage`]).
//!
//! **Invariants:** the appends of a chain add up to the rows of its last version, except for what
//! its `delete` and `overwrite` snapshots did. A snapshot id always stands for the same files in the same order.

use super::lineage::Lineage;
use super::links::{self, Append, changes_rows, hash_of};
use super::names::{Load, Names};
use super::{IcebergCopies, KEPT};
use crate::cache::FORMAT;
use crate::downloads::gone;
use crate::files::{SourceBatch, SourceItem};
use crate::internal;
use crate::plan::Plan;
use crate::reads::{Reader, from_version};
use crate::retention::n_links_before_grant;
use crate::rewriter::Rewriter;
use crate::rules::ResolvedTable;
use crate::slots::{may_pass, plan_of_scope, scope_of};
use crate::table::SourceTable;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_gateway::{Attributes, CONVERTED_FOLDER, GENERATED_FOLDER, split_generated};
use lakeport_iceberg_format::{ManifestList, Snapshot, TableMetadata};
use lakeport_metadata::control::{ControlView, PROMISE_RENEWALS, SharedTable, TableSource};
use lakeport_proto::control::{
    AppendSize, ChainLink, IcebergChain, PromiseKind, ReaderRow, RecordRead,
};
use lakeport_table_read::{
    At, ChangesOf, Error, FileAction, IcebergState, TableSnapshot, commit_path,
};
use lakeport_table_write::ConvertedTable;
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use uuid::Uuid;

/// A version of a table, and its time in milliseconds.
type DatedVersion = (u64, i64);

/// The names of a chain's files begin with this and the id of their snapshot.
pub(super) const PREFIX: &str = "chain-";
/// How long a load waits for its link. After that it gets a single snapshot.
const LINK_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a load looks for files of a chain that may have been deleted.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) enum Source {
    /// A Delta table's own files.
    Delta(Arc<TableSnapshot>),
    /// An Iceberg table's own files.
    Iceberg(Arc<TableMetadata>),
    /// The copies of a restricted table.
    Copies(Arc<TableSnapshot>, Names, Load),
}

/// What the versions after a chain's last link did to the recipient's files.
#[derive(Default)]
struct Step {
    adds_rows: bool,
    /// As [`ChainLink::operation`].
    operation: &'static str,
}

/// A recipient's snapshots of a shared table, up to one of its versions.
#[derive(Clone)]
pub struct SnapshotChain {
    pub(super) rewriter: Arc<Rewriter>,
    pub(super) table: Arc<ResolvedTable>,
    pub(super) reader: Reader,
    pub(super) source: Source,
    pub(super) view: ControlView,
    pub(super) lineage: Option<Arc<Lineage>>,
    /// The version that was opened, with the time of its commit.
    pub(super) head: (u64, i64),
    pub(super) append_sizes: Vec<AppendSize>,
    /// A hash of everything that the links were recorded for.
    identity: u64,
    /// As it is in control state, where it may have another identity or later versions.
    recorded: IcebergChain,
    /// When one of its generated files was last read.
    read_ms: u64,
    /// Whether the shared table was edited after the reader's row was written.
    is_edited: bool,
}

pub(super) fn is_transient(error: &Error) -> bool {
    matches!(error, Error::Deadline | Error::Busy)
        || matches!(error.class(), ErrorClass::Unavailable | ErrorClass::Throttled)
}

fn fields_of(snapshot: &TableSnapshot) -> Result<Vec<Value>, Error> {
    let schema: Value = serde_json::from_str(&snapshot.metadata.schema_string).map_err(internal)?;
    Ok(schema["fields"].as_array().cloned().unwrap_or_default())
}

/// Whether a source has only gained columns, which are null in its earlier rows.
fn keeps_values(earlier: &TableSnapshot, later: &TableSnapshot) -> Result<bool, Error> {
    if let Some((earlier, later)) = earlier.iceberg_facts()?.zip(later.iceberg_facts()?) {
        let earlier = earlier.schema()?.columns();
        let later = later.schema()?.columns();
        let known: HashSet<i32> = earlier.iter().map(|column| column.id).collect();
        let (kept, new): (Vec<_>, Vec<_>) = later.iter().partition(|c| known.contains(&c.id));
        return Ok(kept.iter().map(|c| c.id).eq(earlier.iter().map(|c| c.id))
            && new.iter().all(|column| column.initial_default.is_none()));
    }
    Ok(earlier.metadata.partition_columns == later.metadata.partition_columns
        && fields_of(later)?.starts_with(&fields_of(earlier)?))
}

/// The files of a batch whose partitions may pass the filters of `scope`.
pub(super) fn rows_in_scope(
    scope: Option<&Plan>,
    batch: &SourceBatch,
) -> Result<Vec<usize>, Error> {
    let mut rows = Vec::new();
    for (at, row) in batch.files.rows().enumerate() {
        if scope.map_or(Ok(true), |plan| may_pass(plan, &row))? {
            rows.push(at);
        }
    }
    Ok(rows)
}

impl Rewriter {
    /// Opens the chain of a table without restrictions. `iceberg` is the latest metadata of an Iceberg
    /// source with its promised snapshots, and the ids of those that have not expired. Returns `None` unless the
    /// table [has a chain](SnapshotChain::exists).
    pub fn snapshot_chain<'a>(
        self: &'a Arc<Self>,
        view: &'a ControlView,
        share: Uuid,
        recipient: Uuid,
        table: &'a SharedTable,
        iceberg: Option<(TableMetadata, HashSet<i64>)>,
        at: At,
    ) -> BoxFuture<'a, Result<Option<SnapshotChain>, Error>> {
        Box::pin(async move {
            if table.is_filtered() || !SnapshotChain::exists(view, table) {
                return Ok(None);
            }
            let table = self.resolve(view, share, table.clone(), &Attributes::default()).await?;
            let iceberg = iceberg.map(|(metadata, live)| (Arc::new(metadata), live));
            let (head, source) = if let Some((metadata, _)) = &iceberg {
                let state = self.state_of(&table, at).await?;
                ((state.version, state.timestamp), Source::Iceberg(Arc::clone(metadata)))
            } else {
                let snapshot = self.published_snapshot(&table, at).await?;
                ((snapshot.version, snapshot.timestamp.unwrap_or(0)), Source::Delta(snapshot))
            };
            let own = iceberg.filter(|_| SnapshotChain::has_own_snapshots(view, &table));
            let mut chain =
                SnapshotChain::new(self, view, share, recipient, Arc::new(table), head, source)?;
            if let Some((chain, (metadata, live))) = chain.as_mut().zip(own) {
                chain.identity = hash_of(&json!([chain.identity, "own"]));
                chain.lineage = Some(Arc::new(Lineage::open(chain, metadata, live, head.0).await?));
            }
            Ok(chain)
        })
    }

    pub(super) async fn state_of(
        &self,
        table: &ResolvedTable,
        at: At,
    ) -> Result<IcebergState, Error> {
        self.in_catalog(&table.source, |found| table.rules.catalog(found).state(at)).await
    }
}

impl IcebergCopies {
    /// As [`Rewriter::snapshot_chain`], up to this version.
    pub fn chain<'a>(
        &'a self,
        view: &'a ControlView,
        share: Uuid,
    ) -> BoxFuture<'a, Result<Option<SnapshotChain>, Error>> {
        Box::pin(async move {
            if !SnapshotChain::exists(view, &self.table) {
                return Ok(None);
            }
            let at = At::Version(self.version());
            let snapshot = self.rewriter.published_snapshot(&self.table, at).await?;
            let head = (snapshot.version, snapshot.timestamp.unwrap_or(0));
            let source = Source::Copies(snapshot, self.names.clone(), self.load.clone());
            let table = Arc::clone(&self.table);
            SnapshotChain::new(&self.rewriter, view, share, self.recipient, table, head, source)
        })
    }
}

impl SnapshotChain {
    /// Begins the names of the files of a base with delete files, which incremental readers would ignore. The base's id
    /// follows. Its manifest can't be read, and clients report only that name.
    pub const REFUSAL: &'static str =
        "chain-cannot-start-with-delete-files-ask-the-provider-to-share-with-rewrite-on-";

    /// A table that publishes every commit is served with the expired snapshots of so many versions, about 6 MB of metadata.
    pub const VERSIONS_MAX: u64 = 10_000;

    /// Whether a table has a chain.
    pub fn exists(view: &ControlView, table: &SharedTable) -> bool {
        view.share_history().is_some() && table.history && !table.serves_reference()
    }

    /// Whether that consists of the table's own snapshots. Their manifests name deleted files, so no earlier version may be
    /// withheld.
    pub fn has_own_snapshots(view: &ControlView, table: &SharedTable) -> bool {
        matches!(table.source, TableSource::Uniform(_))
            && Self::exists(view, table)
            && !table.is_filtered()
            && table.start_version == 0
    }

    /// An append without a parent, which can precede `snapshot`.
    pub fn base_of(snapshot: &Value, id: i64, manifest_list: String) -> Value {
        let mut base = snapshot.clone();
        if let Some(fields) = base.as_object_mut() {
            fields.retain(|name, _| !matches!(name.as_str(), "parent-snapshot-id" | "manifests"));
        }
        for name in ["sequence-number", "timestamp-ms"] {
            if let Some(number) = snapshot[name].as_i64() {
                base[name] = (number.max(1) - 1).into();
            }
        }
        base["snapshot-id"] = id.into();
        base["manifest-list"] = manifest_list.into();
        base["summary"] = json!({"operation": "append"});
        base
    }

    /// The name in the key of a file that belongs to the chain of a table without restrictions.
    pub fn name_in(key: &str) -> Option<&str> {
        split_generated(key).map(|(_, name)| name).filter(|name| name.starts_with(PREFIX))
    }

    fn new(
        rewriter: &Arc<Rewriter>,
        view: &ControlView,
        share: Uuid,
        recipient: Uuid,
        table: Arc<ResolvedTable>,
        head: DatedVersion,
        source: Source,
    ) -> Result<Option<Self>, Error> {
        let Some(history) = view.share_history().filter(|_| head.0 >= table.start_version) else {
            return Ok(None);
        };
        let source_id = match &source {
            Source::Delta(snapshot) | Source::Copies(snapshot, ..) => snapshot.metadata.id.clone(),
            Source::Iceberg(metadata) => metadata.uuid().unwrap_or_default().to_string(),
        };
        let rules = &table.rules;
        // The key keeps recipients from testing guesses of the filters against snapshot ids.
        let mut identity = json!([
            [history.order_key_low, history.order_key_high],
            [history.fork_revision, table.timeline.epoch],
            [table.id.to_string(), source_id],
            table.is_filtered(),
            [&rules.columns, &rules.excluded_columns],
            [&rules.partition_filter, &rules.row_filter],
            rules.arguments.properties,
        ]);
        if let Some(view) = &rules.view {
            let names = Vec::from_iter(view.columns.iter().map(|c| [&c.source, &c.name]));
            identity = json!([identity, names]);
        }
        let identity = hash_of(&identity);
        let reader = Reader::find(view, share, recipient)?;
        let row = reader.of_streams().row(view, &table)?;
        let is_edited = row.revision < table.generation;
        let recorded = row.chain.unwrap_or_default();
        let read_ms = row.chain_read_ms;
        let rewriter = Arc::clone(rewriter);
        let view = view.clone();
        Ok(Some(Self {
            rewriter,
            table,
            reader,
            source,
            view,
            lineage: None,
            head,
            identity,
            recorded,
            read_ms,
            is_edited,
            append_sizes: row.append_sizes,
        }))
    }

    /// The version of a recipient's first link. It is part of a load's ETag, because links can be dropped without a commit.
    pub fn recorded_start(
        view: &ControlView,
        share: Uuid,
        recipient: Uuid,
        table: &SharedTable,
    ) -> Result<Option<u64>, Error> {
        let row = Reader::find(view, share, recipient)?.of_streams().row(view, table)?;
        Ok(row.chain.and_then(|chain| Some(chain.links.first()?.version)))
    }

    /// The same for this chain, which a load may have changed.
    pub fn start(&self) -> Option<u64> {
        self.recorded.links.first().map(|link| link.version)
    }

    /// The recorded links that the recipient may read.
    pub(super) fn links(&self) -> &[ChainLink] {
        let links = &self.recorded.links[..];
        let is_valid = self.recorded.identity == self.identity
            && links.first().is_some_and(|first| first.version >= self.table.start_version);
        &links[..links.partition_point(|link| is_valid && link.version <= self.head.0)]
    }

    /// Whether the version that was opened is one of the chain's.
    fn has_head(&self) -> bool {
        self.links().last().is_some_and(|last| last.version == self.head.0)
    }

    fn seed(&self) -> u64 {
        hash_of(&json!([self.identity, self.table.rules.arguments.claims]))
    }

    pub(super) fn appends(&self) -> Vec<Append> {
        links::appends(self.seed(), self.links())
    }

    pub(super) fn uri(&self, append: Append, name: &str) -> String {
        let location = match &self.source {
            Source::Copies(_, names, Load(_, day, claims)) => {
                return names.uri(&Load(append.version, *day, claims.clone()), name);
            }
            Source::Iceberg(metadata) => metadata.location().trim_end_matches('/').to_owned(),
            Source::Delta(snapshot) => {
                format!("s3://{}/{}", snapshot.table.bucket, self.delta_key(CONVERTED_FOLDER))
            }
        };
        format!("{location}/{GENERATED_FOLDER}/{name}")
    }

    /// Begins the name of a snapshot's manifest list. A list of copies has other bytes in each of their formats.
    fn list_prefix(&self, id: i64) -> String {
        match self.source {
            Source::Copies(..) => format!("{PREFIX}{id}-list{FORMAT}-"),
            Source::Delta(_) | Source::Iceberg(_) => format!("{PREFIX}{id}-list-"),
        }
    }

    /// The folder of a Delta source.
    pub(super) fn folder(&self) -> Option<&str> {
        match &self.table.source {
            TableSource::Delta { location, .. } => Some(location),
            TableSource::Uniform(_) => None,
        }
    }

    fn delta_key(&self, path: &str) -> String {
        format!("{}/{path}", self.folder().unwrap_or_default()).trim_start_matches('/').to_owned()
    }

    /// Adds the chain to the metadata of its version.
    pub fn add_to(&self, metadata: &mut Value) {
        if let Some(lineage) = &self.lineage {
            lineage.add_to(self, metadata);
        } else if let Some(first) =
            self.links().first().filter(|_| self.has_head() && is_append(metadata))
        {
            // Clients cache lists by their names, and a list changes when old links are dropped.
            let name = |id| format!("{}{}.avro", self.list_prefix(id), first.version);
            let list_of = |append: Append| self.uri(append, &name(append.id));
            links::add_snapshots(metadata, self.seed(), self.links(), list_of);
            self.add_sizes(metadata);
        }
    }

    /// The same for the text of a metadata file.
    pub fn add_to_file(&self, json: &[u8]) -> Result<Bytes, Error> {
        let mut metadata = serde_json::from_slice(json).map_err(internal)?;
        self.add_to(&mut metadata);
        Ok(metadata.to_string().into())
    }

    /// Records that the recipient loads this metadata. Returns false if a concurrent load has
    /// changed the chain, so that this one must be repeated.
    pub fn extend<'a>(&'a mut self, metadata: &'a Value) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            if self.view.is_read_only() || self.lineage.is_none() && !is_append(metadata) {
                return Ok(true);
            }
            let extend = async {
                let links = match &self.lineage {
                    Some(lineage) => lineage.next_links(self).await?,
                    None => self.next_links(metadata["snapshots"][1].is_null()).await?,
                };
                Ok::<_, Error>((links.is_empty(), self.replace(links).await?))
            };
            let is_empty;
            (is_empty, self.recorded) =
                timeout(LINK_TIMEOUT, extend).await.map_err(|_| Error::Deadline)??;
            Ok(is_empty || self.has_head() || self.lineage.is_some() && !self.links().is_empty())
        })
    }

    /// Records other links, unless the recorded ones have changed. Returns what is recorded then.
    async fn replace(&self, links: Vec<ChainLink>) -> Result<IcebergChain, Error> {
        if links == self.links() {
            return Ok(self.recorded.clone());
        }
        let edit = |row: &mut ReaderRow| {
            if row.chain.clone().unwrap_or_default() == self.recorded {
                row.chain = Some(IcebergChain { identity: self.identity, links: links.clone() });
            }
        };
        let (row, ()) =
            self.rewriter.update_reader(&self.table, self.reader.of_streams(), edit).await?;
        Ok(row.chain.unwrap_or_default())
    }

    /// `can_begin` is false for a version with delete files.
    async fn next_links(&self, can_begin: bool) -> Result<Vec<ChainLink>, Error> {
        let mut links = self.links().to_vec();
        let (version, committed_ms) = self.head;
        links::trim(&mut links, self.view.clock().running_time().0, self.view.history_window_ms());
        let step = match self.step_after(&links).await {
            Err(error) if !is_transient(&error) => {
                tracing::info!(%error, "starting a new chain of Iceberg snapshots for a shared table");
                None
            }
            step => step?,
        };
        if step.is_none() {
            links.clear();
        }
        if links.last().map_or(can_begin, |last| last.version != version) {
            let times = self.view.publications(&self.table, version..=version)?;
            let timestamp_ms = times.time_of(version, committed_ms);
            let Step { adds_rows, operation } =
                step.unwrap_or(Step { adds_rows: true, operation: "" });
            let operation = operation.to_owned();
            links::push(
                &mut links,
                ChainLink { version, timestamp_ms, adds_rows, operation, snapshot_id: None },
            );
        }
        Ok(links)
    }

    /// Returns `None` if the opened version can't continue these links.
    async fn step_after(&self, links: &[ChainLink]) -> Result<Option<Step>, Error> {
        let Some((first, last)) = links.first().zip(links.last()) else {
            return Ok(None);
        };
        let mut promised = self.view.promised_to_streams(&self.table)?;
        promised.push(self.view.held(&self.table, true));
        let is_promised = promised.iter().any(|part| {
            part.snapshots.is_none() && part.from_version.is_some_and(|from| from <= first.version)
        });
        // Without a promise, a vacuum deletes files that a new stream begins with.
        if !is_promised && links[1..].iter().any(|link| !link.operation.is_empty()) {
            return Ok(None);
        }
        if !is_promised && first.version != self.head.0 {
            self.check_exists(first.version).await?;
        }
        if is_promised && self.is_edited && first.version != self.head.0 {
            self.check_retained(links).await?;
        }
        let step = match &self.source {
            _ if last.version == self.head.0 => Some(Step::default()),
            Source::Iceberg(metadata) => {
                let between = self.snapshots_between(metadata, last.version, self.head.0).await?;
                let has = |name| between.iter().any(|snapshot| snapshot.operation() == Some(name));
                let operation =
                    ["overwrite", "delete", "replace"].into_iter().find(|name| has(*name));
                Some(Step { adds_rows: has("append"), operation: operation.unwrap_or_default() })
            }
            Source::Delta(_) | Source::Copies(..) => self.commits_after(last.version).await?,
        };
        let operation = step.as_ref().map_or("", |step| step.operation);
        if changes_rows(operation) {
            // Unless somebody follows the chain, a first stream is better served by the present rows.
            let window_ms = self.view.history_window_ms();
            let is_followed = self.was_read_within(window_ms + window_ms / PROMISE_RENEWALS);
            return Ok(step.filter(|_| is_promised && is_followed));
        }
        if operation.is_empty() || is_promised {
            return Ok(step);
        }
        let is_kept = self.promise_compacted(links).await?;
        Ok(step.filter(|_| is_kept))
    }

    /// Fails if files were released while an edit withheld their versions.
    async fn check_retained(&self, links: &[ChainLink]) -> Result<(), Error> {
        let check = async {
            for append in links::appends(self.seed(), links) {
                if !self.precedes_erasure(append) {
                    self.check_files(append).await?;
                }
            }
            Ok::<_, Error>(())
        };
        timeout(CHECK_TIMEOUT, Box::pin(check)).await.unwrap_or(Ok(()))?;
        // Writing the row saves later loads this check.
        let now_ms = self.view.clock().running_time().0;
        let touch = |row: &mut ReaderRow| row.updated_ms = now_ms;
        self.rewriter.update_reader(&self.table, self.reader.of_streams(), touch).await.map(drop)
    }

    pub(super) async fn promise(&self, read: RecordRead) -> Result<(), Error> {
        self.rewriter.record_promise(&self.view, &self.table.table, self.reader, read).await
    }

    /// Whether the recipient may have read the table incrementally. Promises from before feature level 20 name no reader.
    pub(super) fn may_be_followed(&self) -> bool {
        let has_earlier_promise =
            self.table.timeline.promises.iter().any(|promise| promise.reader.is_empty());
        self.read_ms > 0 || has_earlier_promise
    }

    fn was_read_within(&self, age_ms: u64) -> bool {
        self.read_ms + age_ms > self.view.clock().running_time().0
    }

    /// Promises the files that a compaction has replaced, if they are still there.
    async fn promise_compacted(&self, links: &[ChainLink]) -> Result<bool, Error> {
        let first = links[0].version;
        let last = links[links.len() - 1].version;
        // The files of an Iceberg table last as long as its snapshots, which were found.
        if self.folder().is_some() {
            let check = async {
                self.check_files(Append::of_all_files(0, last)).await?;
                self.check_files(Append {
                    after: Some(last),
                    ..Append::of_all_files(0, self.head.0)
                })
                .await
            };
            match timeout(CHECK_TIMEOUT, Box::pin(check)).await {
                Ok(checked) => checked?,
                Err(_) => return Ok(false),
            }
        }
        self.promise(from_version(first, PromiseKind::AllFiles)).await?;
        Ok(true)
    }

    /// Fails if a version has left the table's log or its snapshots.
    async fn check_exists(&self, version: u64) -> Result<(), Error> {
        let metadata = match &self.source {
            Source::Iceberg(metadata) => Some(metadata),
            Source::Delta(head) | Source::Copies(head, ..) => {
                head.iceberg_facts()?.map(|f| &f.table)
            }
        };
        if let Some(metadata) = metadata {
            return self.snapshot_of(metadata, version).await.map(drop);
        }
        let key = self.delta_key(&commit_path(version));
        self.rewriter.reader.table_store().head(self.table.source.bucket(), &key).await?;
        Ok(())
    }

    pub(super) async fn snapshot_of(
        &self,
        metadata: &TableMetadata,
        version: u64,
    ) -> Result<Option<Snapshot>, Error> {
        let id = self.rewriter.state_of(&self.table, At::Version(version)).await?.snapshot_id;
        id.map(|id| metadata.snapshot(id).cloned().ok_or(Error::Expired { version })).transpose()
    }

    /// The source's snapshots from one version to a later one. Fails after a rollback.
    pub(super) async fn snapshots_between(
        &self,
        metadata: &TableMetadata,
        after: u64,
        version: u64,
    ) -> Result<Vec<Snapshot>, Error> {
        let state = |version| self.rewriter.state_of(&self.table, At::Version(version));
        let from = state(after).await?.snapshot_id;
        let to = state(version).await?.snapshot_id;
        let is_known = |one: &&Snapshot| {
            matches!(one.operation(), Some("append" | "replace" | "delete" | "overwrite"))
        };
        match metadata.snapshots_between(from, to) {
            Some((_, all)) if all.iter().all(is_known) => Ok(all.into_iter().cloned().collect()),
            _ => Err(removes_rows(version)),
        }
    }

    pub(super) async fn open(&self, version: u64) -> Result<SourceTable, Error> {
        self.rewriter.open(&self.table, At::Version(version)).await
    }

    /// The filters, as far as they depend on neither the date nor claims.
    pub(super) fn scope(&self, source: &TableSnapshot) -> Result<Option<Plan>, Error> {
        plan_of_scope(&self.table.rules, source, &scope_of(&self.table.rules, 0))
    }

    async fn commits_after(&self, last: u64) -> Result<Option<Step>, Error> {
        let head = self.open(self.head.0).await?;
        let client = self.reader.recipient;
        let earlier = self.open(last).await?.view(None).await?;
        let view = head.view(None).await?;
        let [before, after] = [&earlier, &view].map(|view| &view.snapshot().metadata);
        if !ConvertedTable::is_compatible(before, after)?
            || !(view.is_identity() || keeps_values(earlier.source(), view.source())?)
        {
            return Ok(None);
        }
        let commits = head.commits(last + 1, self.head.0, ChangesOf::Files, client).await?;
        let mut files = commits.files(client, false).await?;
        let scope = self.scope(view.source())?;
        let mut adding = HashSet::new();
        let mut removing = HashSet::new();
        let mut with_changes = HashSet::new();
        while let Some(item) = files.next(&view).await? {
            let SourceItem::Files(batch, _) = item else {
                continue;
            };
            with_changes.insert(batch.version);
            if !rows_in_scope(scope.as_ref(), &batch)?.is_empty() {
                match batch.commit {
                    Some((_, FileAction::Add)) => adding.insert(batch.version),
                    _ => removing.insert(batch.version),
                };
            }
        }
        let operation = if removing.is_empty() {
            if (with_changes.len() as u64) < self.head.0 - last { "replace" } else { "" }
        } else if removing.is_disjoint(&adding) {
            "delete"
        } else {
            "overwrite"
        };
        Ok(Some(Step { adds_rows: !adding.is_subset(&removing), operation }))
    }

    /// Generates a manifest list or a manifest. Only incremental readers ask for these, so the
    /// chain's versions are promised from now on.
    pub fn file<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            if let Some(lineage) = &self.lineage {
                return lineage.file(self, name).await;
            }
            let parts = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-'));
            let (id, rest) = parts.ok_or_else(|| gone(name))?;
            let appends = self.appends();
            let at = appends.iter().position(|append| id.parse() == Ok(append.id));
            let at = at.ok_or_else(|| gone(name))?;
            if rest == super::erased::ERASED {
                self.rewriter.drop_erased_links(&self.table, self.reader).await?;
                return Err(gone(name));
            }
            self.promise(from_version(appends[0].version, PromiseKind::AllFiles)).await?;
            self.record_stream().await;
            let first = appends[..=at].iter().rposition(|append| append.after.is_none());
            let file = match Box::pin(self.record_size(appends[at])).await {
                Ok(()) => self.generate(&appends[first.unwrap_or(0)..=at], name).await,
                Err(error) => Err(error),
            };
            if name.starts_with(&self.list_prefix(appends[at].id))
                && file.as_ref().is_err_and(|error| !is_transient(error))
            {
                self.drop_lost_links(appends[0]).await?;
            }
            file
        })
    }

    /// Leaves a chain that a new stream can read, after a manifest list could not be generated. Only the links from before
    /// the recipient's grant are dropped if there are any, so that streams which have passed them continue.
    async fn drop_lost_links(&self, first: Append) -> Result<(), Error> {
        let granted = self.view.granted_ms(self.reader.recipient, self.reader.share)?;
        let kept = match n_links_before_grant(self.links(), TimestampMs(granted.unwrap_or(0))) {
            n_lost if n_lost > 0 && !self.precedes_erasure(first) => &self.links()[n_lost..],
            _ => &[],
        };
        self.replace(kept.to_vec()).await.map(drop)
    }

    /// If this fails, the next delete begins a new chain.
    pub(super) async fn record_stream(&self) {
        if self.was_read_within(self.view.history_window_ms() / PROMISE_RENEWALS) {
            return;
        }
        let now_ms = self.view.clock().running_time().0;
        let edit = |row: &mut ReaderRow| {
            if row.chain_read_ms == self.read_ms {
                row.chain_read_ms = now_ms;
            }
        };
        if let Err(error) =
            self.rewriter.update_reader(&self.table, self.reader.of_streams(), edit).await
        {
            tracing::warn!(%error, "failed to record a stream of a shared table");
        }
    }

    /// A file of the last of `appends`, whose manifest list has the manifests of them all.
    pub(super) async fn generate(&self, appends: &[Append], name: &str) -> Result<Bytes, Error> {
        let of = *appends.last().ok_or_else(|| gone(name))?;
        if !name.starts_with(&self.list_prefix(of.id)) {
            let listing = self.listing(of, KEPT).await?;
            return listing.generated.get(name).cloned().ok_or_else(|| gone(name));
        }
        let mut manifests = Vec::new();
        for append in appends {
            manifests.extend_from_slice(&self.listing(*append, KEPT).await?.manifests);
        }
        let list = ManifestList {
            format_version: match &self.source {
                Source::Iceberg(metadata) => metadata.format_version(),
                _ => 2,
            },
            snapshot_id: of.id,
            parent_id: None,
            sequence_number: of.sequence_number(),
        };
        Ok(list.write(&manifests, of.sync()).map_err(internal)?.into())
    }

    /// Whether the chain of a table without restrictions refers to the stored file with this key.
    pub fn has_file<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            if let Some(lineage) = &self.lineage {
                return lineage.has_file(self, key).await;
            }
            let hash = blake3::hash(key.as_bytes());
            for append in self.appends().into_iter().rev() {
                if self.listing(append, KEPT).await?.own_files.contains(&hash) {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }
}

/// Whether metadata begins with a snapshot that stands for all files.
fn is_append(metadata: &Value) -> bool {
    let snapshot = &metadata["snapshots"][0];
    snapshot["summary"]["operation"] == "append" && snapshot["parent-snapshot-id"].is_null()
}

pub(super) fn removes_rows(version: u64) -> Error {
    Error::ChangesUnavailable { version, why: "they are not known to be only appends".to_owned() }
}
