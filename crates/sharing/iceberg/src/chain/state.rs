//! A recipient's chain as it is recorded in control state, and its source table.

use super::ancestors::Lineage;
use super::links::{self, Append, hash_of};
use crate::client::Defects;
use crate::errors::removes_rows;
use crate::listings::Listings;
use crate::names::{Load, Names};
use lakeport_gateway::{CONVERTED_FOLDER, GENERATED_FOLDER, split_generated};
use lakeport_iceberg_format::{Snapshot, TableMetadata};
use lakeport_metadata::control::{ControlView, PROMISE_RENEWALS, SharedTable, TableSource};
use lakeport_proto::control::{AppendSize, ChainLink, IcebergChain, ReaderRow, RecordRead};
use lakeport_sharing_files::{FORMAT, Plan};
use lakeport_sharing_history::{Reader, ResolvedTable, may_pass, plan_of_scope, scope_of};
use lakeport_sharing_pipeline::{Pipeline, SourceBatch, SourceTable};
use lakeport_table_read::{At, Error, IcebergState, TableSnapshot};
use serde_json::{Value, json};
use std::sync::Arc;
use uuid::Uuid;

/// The version of a table that a chain was opened at.
#[derive(Clone, Copy)]
pub(crate) struct Head {
    pub(super) version: u64,
    pub(super) committed_ms: i64,
}

impl Head {
    pub(crate) fn of(snapshot: &TableSnapshot) -> Self {
        Self { version: snapshot.version, committed_ms: snapshot.timestamp.unwrap_or(0) }
    }
}

/// The names of a chain's files begin with this and the id of their snapshot.
pub(crate) const PREFIX: &str = "chain-";

#[derive(Clone)]
pub(crate) enum Source {
    /// A Delta table's own files.
    Delta(Arc<TableSnapshot>),
    /// An Iceberg table's own files.
    Iceberg(Arc<TableMetadata>),
    /// The copies of a restricted table.
    Copies { snapshot: Arc<TableSnapshot>, names: Names, load: Load },
}

/// A recipient's snapshots of a shared table, up to one of its versions.
#[derive(Clone)]
pub(crate) struct SnapshotChain {
    pub(super) pipeline: Arc<Pipeline>,
    pub(super) listings: Arc<Listings>,
    pub(super) table: Arc<ResolvedTable>,
    pub(super) reader: Reader,
    pub(super) source: Source,
    /// The defects for which the files of an unrestricted table are replaced.
    pub(super) defects: Defects,
    pub(super) view: ControlView,
    pub(super) lineage: Option<Arc<Lineage>>,
    pub(super) head: Head,
    pub(super) append_sizes: Vec<AppendSize>,
    /// A hash of everything that the links were recorded for.
    pub(super) identity: u64,
    /// The chain as it is in control state, where it may have another identity or later versions.
    pub(super) recorded: IcebergChain,
    /// When one of its generated files was last read.
    pub(super) read_ms: u64,
    /// Whether the shared table was edited after the reader's row was written.
    pub(super) is_edited: bool,
}

impl SnapshotChain {
    /// The name prefix for the files of a base with delete files, which incremental readers would ignore. The base's id
    /// follows. Its manifest can't be read, and clients report only that name.
    pub(crate) const REFUSAL: &'static str =
        "chain-cannot-start-with-delete-files-read-the-table-and-stream-from-a-later-time-";

    /// A table that publishes every commit is served with the expired snapshots of so many versions, about 6 MB of metadata.
    pub(crate) const VERSIONS_MAX: u64 = 10_000;

    /// Builds an append without a parent, which can precede `snapshot`.
    pub(crate) fn base_of(snapshot: &Value, id: i64, manifest_list: String) -> Value {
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

    /// Returns the name in the key of a file that belongs to the chain of a table without restrictions.
    pub(crate) fn name_in(key: &str) -> Option<&str> {
        split_generated(key).map(|(_, name)| name).filter(|name| name.starts_with(PREFIX))
    }

    /// Reads the chain from control state. Returns `None` if `head` precedes the shared versions.
    pub(crate) fn new(
        listings: &Arc<Listings>,
        view: &ControlView,
        reader: Reader,
        table: Arc<ResolvedTable>,
        head: Head,
        source: Source,
    ) -> Result<Option<Self>, Error> {
        let Some(history) = view.share_history().filter(|_| head.version >= table.start_version)
        else {
            return Ok(None);
        };
        let source_id = match &source {
            Source::Delta(snapshot) | Source::Copies { snapshot, .. } => {
                snapshot.metadata.id.clone()
            }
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
        let row = reader.of_streams().row(view, &table)?;
        let is_edited = row.revision < table.generation;
        let recorded = row.chain.unwrap_or_default();
        let read_ms = row.chain_read_ms;
        let view = view.clone();
        Ok(Some(Self {
            pipeline: Arc::clone(&listings.pipeline),
            listings: Arc::clone(listings),
            table,
            reader,
            source,
            view,
            defects: Defects::default(),
            lineage: None,
            head,
            identity,
            recorded,
            read_ms,
            is_edited,
            append_sizes: row.append_sizes,
        }))
    }

    /// Returns the version of a recipient's first link. It is part of a load's ETag, because links can be dropped without a commit.
    pub(crate) fn recorded_start(
        view: &ControlView,
        share: Uuid,
        recipient: Uuid,
        table: &SharedTable,
    ) -> Result<Option<u64>, Error> {
        let row = Reader::find(view, share, recipient)?.of_streams().row(view, table)?;
        Ok(row.chain.and_then(|chain| Some(chain.links.first()?.version)))
    }

    /// Returns the version of the first link, which a load may have changed.
    pub(crate) fn start(&self) -> Option<u64> {
        self.recorded.links.first().map(|link| link.version)
    }

    /// The recorded links that the recipient may read.
    pub(super) fn links(&self) -> &[ChainLink] {
        let links = &self.recorded.links[..];
        let is_valid = self.recorded.identity == self.identity
            && links.first().is_some_and(|first| first.version >= self.table.start_version);
        &links[..links.partition_point(|link| is_valid && link.version <= self.head.version)]
    }

    /// Whether the version that was opened is one of the chain's.
    pub(super) fn has_head(&self) -> bool {
        self.links().last().is_some_and(|last| last.version == self.head.version)
    }

    pub(super) fn seed(&self) -> u64 {
        hash_of(&json!([self.identity, self.table.rules.arguments.claims]))
    }

    pub(crate) fn appends(&self) -> Vec<Append> {
        links::appends(self.seed(), self.links())
    }

    pub(super) fn uri(&self, append: Append, name: &str) -> String {
        let location = match &self.source {
            Source::Copies { names, load, .. } => {
                return names.uri(&Load { version: append.version, ..load.clone() }, name);
            }
            Source::Iceberg(metadata) => metadata.location().trim_end_matches('/').to_owned(),
            Source::Delta(snapshot) => {
                format!("s3://{}/{}", snapshot.table.bucket, self.delta_key(CONVERTED_FOLDER))
            }
        };
        format!("{location}/{GENERATED_FOLDER}/{name}")
    }

    /// Returns the name prefix of a snapshot's manifest list. A list of copies has other bytes in each of their formats.
    pub(super) fn list_prefix(&self, id: i64) -> String {
        match self.source {
            Source::Copies { .. } => format!("{PREFIX}{id}-list{FORMAT}-"),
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

    pub(super) fn delta_key(&self, path: &str) -> String {
        format!("{}/{path}", self.folder().unwrap_or_default()).trim_start_matches('/').to_owned()
    }

    /// Records other links, unless the recorded ones have changed. Returns what is recorded then.
    pub(super) async fn replace(&self, links: Vec<ChainLink>) -> Result<IcebergChain, Error> {
        if links == self.links() {
            return Ok(self.recorded.clone());
        }
        let edit = |row: &mut ReaderRow| {
            if row.chain.clone().unwrap_or_default() == self.recorded {
                row.chain = Some(IcebergChain { identity: self.identity, links: links.clone() });
            }
        };
        let (row, ()) = self
            .pipeline
            .history
            .reads
            .update_reader(&self.table, self.reader.of_streams(), edit)
            .await?;
        Ok(row.chain.unwrap_or_default())
    }

    pub(super) async fn promise(&self, read: RecordRead) -> Result<(), Error> {
        self.pipeline
            .history
            .reads
            .record_promise(&self.view, &self.table.table, self.reader, read)
            .await
    }

    /// Whether the recipient may have read the table incrementally. Promises from before feature level 20 name no reader.
    pub(super) fn may_be_followed(&self) -> bool {
        let has_earlier_promise =
            self.table.timeline.promises.iter().any(|promise| promise.reader.is_empty());
        self.read_ms > 0 || has_earlier_promise
    }

    pub(super) fn was_read_within(&self, age_ms: u64) -> bool {
        self.read_ms + age_ms > self.view.clock().running_time().0
    }

    /// Finds a version of an Iceberg source in the catalog.
    pub(super) async fn state_at(&self, at: At) -> Result<IcebergState, Error> {
        state_at(&self.pipeline, &self.table, at).await
    }

    pub(super) async fn snapshot_of(
        &self,
        metadata: &TableMetadata,
        version: u64,
    ) -> Result<Option<Snapshot>, Error> {
        let id = self.state_at(At::Version(version)).await?.snapshot_id;
        id.map(|id| metadata.snapshot(id).cloned().ok_or(Error::Expired { version })).transpose()
    }

    /// Returns the source's snapshots from one version to a later one. Fails after a rollback.
    pub(super) async fn snapshots_between(
        &self,
        metadata: &TableMetadata,
        after: u64,
        version: u64,
    ) -> Result<Vec<Snapshot>, Error> {
        let state = |version| self.state_at(At::Version(version));
        let from = state(after).await?.snapshot_id;
        let mut last = state(version).await?;
        let is_known = |one: &&Snapshot| {
            matches!(one.operation(), Some("append" | "replace" | "delete" | "overwrite"))
        };
        let between = metadata.snapshots_between(from, last.snapshot_id).map(|(_, all)| all);
        let all =
            between.filter(|all| all.iter().all(is_known)).ok_or_else(|| removes_rows(version))?;
        // Expired snapshots may only be retained.
        last.earlier.get_or_insert_default();
        let false_appends = self.pipeline.reader.false_appends(&last, metadata, &all).await?;
        let corrected = |one: &Snapshot| {
            if false_appends.contains(&one.id) { one.as_overwrite() } else { one.clone() }
        };
        Ok(all.into_iter().map(corrected).collect())
    }

    pub(super) async fn open(&self, version: u64) -> Result<SourceTable, Error> {
        self.pipeline.tables.open(&self.table, At::Version(version)).await
    }

    /// Plans the filters, as far as they depend on neither the date nor claims.
    pub(super) fn scope(&self, source: &TableSnapshot) -> Result<Option<Plan>, Error> {
        plan_of_scope(&self.table.rules, source, &scope_of(&self.table.rules, 0))
    }

    /// Records that a stream follows the chain. If this fails, the next delete begins a new chain.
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
        if let Err(error) = self
            .pipeline
            .history
            .reads
            .update_reader(&self.table, self.reader.of_streams(), edit)
            .await
        {
            tracing::warn!(%error, "failed to record a stream of a shared table");
        }
    }
}

/// Whether metadata begins with a snapshot that stands for all files.
pub(super) fn is_append(metadata: &Value) -> bool {
    let snapshot = &metadata["snapshots"][0];
    snapshot["summary"]["operation"] == "append" && snapshot["parent-snapshot-id"].is_null()
}

/// Selects the files of a batch whose partitions may pass the filters of `scope`.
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

pub(super) async fn state_at(
    pipeline: &Pipeline,
    table: &ResolvedTable,
    at: At,
) -> Result<IcebergState, Error> {
    pipeline
        .history
        .versions
        .in_catalog(&table.source, |found| table.rules.catalog(found).state(at))
        .await
}
