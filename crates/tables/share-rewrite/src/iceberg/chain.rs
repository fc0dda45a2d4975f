//! The chain of snapshots that lets Iceberg clients follow a table whose metadata is generated.
//!
//! Control state has a link for each version that a recipient has loaded.
//!
//! **Invariants:** the appends of a chain add up to the rows of its last version, so a commit that
//! removes rows begins a new chain. A snapshot id always stands for the same files in the same order.

use super::links::{self, Append, hash_of};
use super::names::{Load, Names};
use super::{IcebergCopies, KEPT};
use crate::downloads::gone;
use crate::files::{SourceBatch, SourceItem};
use crate::internal;
use crate::plan::Plan;
use crate::reads::Reader;
use crate::rewriter::Rewriter;
use crate::rules::ResolvedTable;
use crate::slots::{may_pass, plan_of_scope, scope_of};
use crate::table::SourceTable;
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_gateway::{Attributes, CONVERTED_FOLDER, GENERATED_FOLDER, split_generated};
use lakeport_iceberg_format::{ManifestList, Snapshot, TableMetadata};
use lakeport_metadata::control::{ControlView, Publishing, SharedTable, TableSource};
use lakeport_proto::control::{ChainLink, IcebergChain, ReaderRow};
use lakeport_table_read::{At, ChangesOf, Error, FileAction, IcebergState, TableSnapshot};
use lakeport_table_write::ConvertedTable;
use lakeport_types::{ErrorClass, HasClass};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use uuid::Uuid;

/// The names of a chain's files begin with this and the id of their snapshot.
pub(super) const PREFIX: &str = "chain-";
/// How long a load waits for its link. After that it gets a single snapshot.
const LINK_TIMEOUT: Duration = Duration::from_secs(20);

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
    may_compact: bool,
}

/// A recipient's snapshots of a shared table, up to one of its versions.
#[derive(Clone)]
pub struct SnapshotChain {
    pub(super) rewriter: Arc<Rewriter>,
    pub(super) table: Arc<ResolvedTable>,
    pub(super) reader: Reader,
    pub(super) source: Source,
    view: ControlView,
    /// The version that was opened, with the time of its commit.
    head: (u64, i64),
    /// A hash of everything that the links were recorded for.
    identity: u64,
    /// As it is in control state, where it may have another identity or later versions.
    recorded: IcebergChain,
}

fn is_transient(error: &Error) -> bool {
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
        let (earlier, later) = (earlier.schema()?.columns(), later.schema()?.columns());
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
    /// source. Returns `None` unless the table [has one](SnapshotChain::is_generated).
    pub fn snapshot_chain<'a>(
        self: &'a Arc<Self>,
        view: &'a ControlView,
        (share, recipient): (Uuid, Uuid),
        (table, iceberg): (&'a SharedTable, Option<TableMetadata>),
        at: At,
    ) -> BoxFuture<'a, Result<Option<SnapshotChain>, Error>> {
        Box::pin(async move {
            if table.is_filtered() || !SnapshotChain::is_generated(view, table) {
                return Ok(None);
            }
            let table = self.resolve(view, (share, table.clone()), &Attributes::default()).await?;
            let (head, source) = if let Some(metadata) = iceberg {
                let state = self.state_of(&table, at).await?;
                ((state.version, state.timestamp), Source::Iceberg(Arc::new(metadata)))
            } else {
                let snapshot = self.published_snapshot(&table, at).await?;
                ((snapshot.version, snapshot.timestamp.unwrap_or(0)), Source::Delta(snapshot))
            };
            SnapshotChain::new(self, view, (share, recipient), Arc::new(table), (head, source))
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
            if !SnapshotChain::is_generated(view, &self.table) {
                return Ok(None);
            }
            let at = At::Version(self.version());
            let snapshot = self.rewriter.published_snapshot(&self.table, at).await?;
            let head = (snapshot.version, snapshot.timestamp.unwrap_or(0));
            let source = Source::Copies(snapshot, self.names.clone(), self.load.clone());
            let table = Arc::clone(&self.table);
            SnapshotChain::new(&self.rewriter, view, (share, self.recipient), table, (head, source))
        })
    }
}

impl SnapshotChain {
    /// Whether a table's history is shared, but not as the snapshots of its source.
    pub fn is_generated(view: &ControlView, table: &SharedTable) -> bool {
        let is_delta = matches!(table.source, TableSource::Delta { .. });
        view.share_history().is_some()
            && table.history
            && !matches!(table.publishing, Publishing::Reference(_))
            && (is_delta || table.is_filtered() || !table.has_all_versions())
    }

    /// The name in the key of a file that belongs to the chain of a table without restrictions.
    pub fn name_in(key: &str) -> Option<&str> {
        split_generated(key).map(|(_, name)| name).filter(|name| name.starts_with(PREFIX))
    }

    fn new(
        rewriter: &Arc<Rewriter>,
        view: &ControlView,
        (share, recipient): (Uuid, Uuid),
        table: Arc<ResolvedTable>,
        (head, source): ((u64, i64), Source),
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
        let identity = hash_of(&json!([
            [history.order_key_low, history.order_key_high],
            [history.fork_revision, table.timeline.epoch],
            [table.id.to_string(), source_id],
            table.is_filtered(),
            [&rules.columns, &rules.excluded_columns],
            [&rules.partition_filter, &rules.row_filter],
            rules.arguments.properties,
        ]));
        let is_named = view.recipient(recipient)?.is_some_and(|found| found.name.is_some());
        let reader = Reader { share, recipient, is_named };
        let recorded = reader.of_streams().row(view, &table)?.chain.unwrap_or_default();
        let (rewriter, view) = (Arc::clone(rewriter), view.clone());
        Ok(Some(Self { rewriter, table, reader, source, view, head, identity, recorded }))
    }

    /// The recorded links that the recipient may read.
    fn links(&self) -> &[ChainLink] {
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

    /// Adds the chain to metadata with a single snapshot, if its version has a link.
    pub fn add_to(&self, metadata: &mut Value) {
        if let Some(first) = self.links().first().filter(|_| self.has_head() && is_append(metadata))
        {
            // Clients cache lists by their names, and a list changes when old links are dropped.
            let name = |id| format!("{PREFIX}{id}-list-{}.avro", first.version);
            let list_of = |append: Append| self.uri(append, &name(append.id));
            links::add_snapshots(metadata, (self.seed(), self.links()), list_of);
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
            if !is_append(metadata) || self.view.is_read_only() {
                return Ok(true);
            }
            let extend = async { self.replace(self.next_links().await?).await };
            self.recorded = timeout(LINK_TIMEOUT, extend).await.map_err(|_| Error::Deadline)??;
            Ok(self.has_head())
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

    async fn next_links(&self) -> Result<Vec<ChainLink>, Error> {
        let (mut links, (version, committed_ms)) = (self.links().to_vec(), self.head);
        links::trim(&mut links, self.view.clock().running_time().0, self.view.history_window_ms());
        let step = match self.step_after(&links).await {
            Err(error) if !is_transient(&error) => {
                tracing::info!(%error, "a shared table's chain of Iceberg snapshots begins anew");
                None
            }
            step => step?,
        };
        if step.is_none() {
            links.clear();
        }
        if links.last().is_none_or(|last| last.version != version) {
            let times = self.view.publications(&self.table, version..=version)?;
            let timestamp_ms = times.time_of(version, committed_ms);
            let adds_rows = step.is_none_or(|step| step.adds_rows);
            links::push(&mut links, ChainLink { version, timestamp_ms, adds_rows });
        }
        Ok(links)
    }

    /// Returns `None` if the opened version can't continue these links.
    async fn step_after(&self, links: &[ChainLink]) -> Result<Option<Step>, Error> {
        let Some((first, last)) = links.first().zip(links.last()) else {
            return Ok(None);
        };
        let promised = self.view.promised(&self.table)?.from_version;
        let is_promised = promised.is_some_and(|from| from <= first.version);
        if !is_promised && first.version != self.head.0 {
            self.check_exists(first.version).await?;
        }
        let step = match &self.source {
            _ if last.version == self.head.0 => Some(Step::default()),
            Source::Iceberg(metadata) => {
                let between = self.snapshots_between(metadata, last.version, self.head.0).await?;
                let has = |name| between.iter().any(|snapshot| snapshot.operation() == Some(name));
                Some(Step { adds_rows: has("append"), may_compact: has("replace") })
            }
            Source::Delta(_) | Source::Copies(..) => self.commits_after(last.version).await?,
        };
        // Without a promise, a vacuum would delete files that a new stream begins with.
        Ok(step.filter(|step| is_promised || !step.may_compact))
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
        let key = self.delta_key(&format!("_delta_log/{version:020}.json"));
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

    /// The source's snapshots from one version to a later one. Fails unless all are appends or
    /// compactions.
    pub(super) async fn snapshots_between(
        &self,
        metadata: &TableMetadata,
        after: u64,
        version: u64,
    ) -> Result<Vec<Snapshot>, Error> {
        let state = |version| self.rewriter.state_of(&self.table, At::Version(version));
        let (from, to) = (state(after).await?.snapshot_id, state(version).await?.snapshot_id);
        let keeps_rows = |one: &&Snapshot| matches!(one.operation(), Some("append" | "replace"));
        match metadata.snapshots_between(from, to) {
            Some((_, all)) if all.iter().all(keeps_rows) => Ok(all.into_iter().cloned().collect()),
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
        let (head, client) = (self.open(self.head.0).await?, self.reader.recipient);
        let (earlier, view) = (self.open(last).await?.view(None).await?, head.view(None).await?);
        let [before, after] = [&earlier, &view].map(|view| &view.snapshot().metadata);
        if !ConvertedTable::is_compatible(before, after)?
            || !(view.is_identity() || keeps_values(earlier.source(), view.source())?)
        {
            return Ok(None);
        }
        let commits = head.commits((last + 1, self.head.0), ChangesOf::Files, client).await?;
        let (mut files, scope) = (commits.files(client, false).await?, self.scope(view.source())?);
        let (mut adds_rows, mut with_changes) = (false, HashSet::new());
        while let Some(item) = files.next(&view).await? {
            let SourceItem::Files(batch, _) = item else {
                continue;
            };
            with_changes.insert(batch.version);
            if !rows_in_scope(scope.as_ref(), &batch)?.is_empty() {
                if !matches!(batch.commit, Some((_, FileAction::Add))) {
                    return Ok(None);
                }
                adds_rows = true;
            }
        }
        Ok(Some(Step { adds_rows, may_compact: (with_changes.len() as u64) < self.head.0 - last }))
    }

    /// Generates a manifest list or a manifest. Only incremental readers ask for these, so the
    /// chain's versions are promised from now on.
    pub fn file<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            let parts = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-'));
            let ((id, rest), appends) = (parts.ok_or_else(|| gone(name))?, self.appends());
            let at = appends.iter().position(|append| id.parse() == Ok(append.id));
            let at = at.ok_or_else(|| gone(name))?;
            self.rewriter.record_read(&self.view, &self.table, appends[0].version).await?;
            if !rest.starts_with("list-") {
                let listing = self.listing(appends[at], KEPT).await?;
                return listing.generated.get(name).cloned().ok_or_else(|| gone(name));
            }
            let list = self.manifest_list(appends[at], &appends[..=at]).await;
            if list.as_ref().is_err_and(|error| !is_transient(error)) {
                // Its files are lost. The next load begins a chain that a new stream can read.
                self.replace(Vec::new()).await?;
            }
            list
        })
    }

    async fn manifest_list(&self, of: Append, appends: &[Append]) -> Result<Bytes, Error> {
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

    /// Whether the chain of a table without restrictions lists the data file with this key.
    pub fn has_data_file<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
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

/// Whether metadata has a snapshot that a stream can begin with.
fn is_append(metadata: &Value) -> bool {
    let snapshot = &metadata["snapshots"][0];
    snapshot["summary"]["operation"] == "append" && snapshot["parent-snapshot-id"].is_null()
}

pub(super) fn removes_rows(version: u64) -> Error {
    Error::ChangesUnavailable { version, why: "they are not known to be only appends".to_owned() }
}
