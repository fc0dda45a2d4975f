//! Records a load in a chain: decides whether the loaded version continues it, and adds the link.

use super::links::{self, Append, changes_rows};
use super::state::{Head, SnapshotChain, Source, is_append, rows_in_scope};
use crate::converted::ConvertedTable;
use crate::errors::is_transient;
use futures::future::BoxFuture;
use lakeport_metadata::control::PROMISE_RENEWALS;
use lakeport_proto::control::{ChainLink, PromiseKind, ReaderRow};
use lakeport_sharing_history::from_version;
use lakeport_sharing_pipeline::SourceItem;
use lakeport_sharing_policy::internal;
use lakeport_table_read::{ChangesOf, Error, FileAction, TableSnapshot, commit_path};
use serde_json::Value;
use std::collections::HashSet;
use std::time::Duration;
use tokio::time::timeout;

/// How long a load waits for its link. After that it gets a single snapshot.
const LINK_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a load looks for files of a chain that may have been deleted.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The effect of the versions after a chain's last link on the recipient's files.
#[derive(Default)]
struct Step {
    adds_rows: bool,
    /// See [`ChainLink::operation`].
    operation: &'static str,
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

impl SnapshotChain {
    /// Records that the recipient loads this metadata. Returns false if a concurrent load has
    /// changed the chain, so that this one must be repeated.
    pub(crate) fn extend<'a>(&'a mut self, json: &'a [u8]) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            if self.view.is_read_only() {
                return Ok(true);
            }
            let mut can_begin = false;
            if self.lineage.is_none() {
                let metadata: Value = serde_json::from_slice(json).map_err(internal)?;
                if !is_append(&metadata) {
                    return Ok(true);
                }
                can_begin = metadata["snapshots"][1].is_null();
            }
            let extend = async {
                let links = match &self.lineage {
                    Some(lineage) => lineage.next_links(self).await?,
                    None => self.next_links(can_begin).await?,
                };
                Ok::<_, Error>((links.is_empty(), self.replace(links).await?))
            };
            let is_empty;
            (is_empty, self.recorded) =
                timeout(LINK_TIMEOUT, extend).await.map_err(|_| Error::Deadline)??;
            Ok(is_empty || self.has_head() || self.lineage.is_some() && !self.links().is_empty())
        })
    }

    /// Returns the links after this load. `can_begin` is false for a version with delete files.
    async fn next_links(&self, can_begin: bool) -> Result<Vec<ChainLink>, Error> {
        let mut links = self.links().to_vec();
        let Head { version, committed_ms } = self.head;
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
        if !is_promised && first.version != self.head.version {
            self.check_exists(first.version).await?;
        }
        if is_promised && self.is_edited && first.version != self.head.version {
            self.check_retained(links).await?;
        }
        let step = match &self.source {
            _ if last.version == self.head.version => Some(Step::default()),
            Source::Iceberg(metadata) => {
                let between =
                    self.snapshots_between(metadata, last.version, self.head.version).await?;
                let has = |name| between.iter().any(|snapshot| snapshot.operation() == Some(name));
                let operation =
                    ["overwrite", "delete", "replace"].into_iter().find(|name| has(*name));
                Some(Step { adds_rows: has("append"), operation: operation.unwrap_or_default() })
            }
            Source::Delta(_) | Source::Copies { .. } => self.commits_after(last.version).await?,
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
        self.pipeline
            .history
            .reads
            .update_reader(&self.table, self.reader.of_streams(), touch)
            .await
            .map(drop)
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
                    ..Append::of_all_files(0, self.head.version)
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
            Source::Delta(head) | Source::Copies { snapshot: head, .. } => {
                head.iceberg_facts()?.map(|f| &f.table)
            }
        };
        if let Some(metadata) = metadata {
            return self.snapshot_of(metadata, version).await.map(drop);
        }
        let key = self.delta_key(&commit_path(version));
        self.pipeline.reader.table_store().head(self.table.source.bucket(), &key).await?;
        Ok(())
    }

    async fn commits_after(&self, last: u64) -> Result<Option<Step>, Error> {
        let head = self.open(self.head.version).await?;
        let client = self.reader.recipient;
        let earlier = self.open(last).await?.view(None).await?;
        let view = head.view(None).await?;
        let [before, after] = [&earlier, &view].map(|view| &view.snapshot().metadata);
        if !ConvertedTable::is_compatible(before, after)?
            || !(matches!(self.source, Source::Delta(_))
                || keeps_values(earlier.source(), view.source())?)
        {
            return Ok(None);
        }
        let commits = head.commits(last + 1, self.head.version, ChangesOf::Files, client).await?;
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
            if (with_changes.len() as u64) < self.head.version - last { "replace" } else { "" }
        } else if removing.is_disjoint(&adding) {
            "delete"
        } else {
            "overwrite"
        };
        Ok(Some(Step { adds_rows: !adding.is_subset(&removing), operation }))
    }
}
