//! Fills this node's local copies of a table's current version before recipients read it: `local_copies.prepare`.
//!
//! It downloads the files that this node is the holder of, as their recipients would, and discards the bytes. Nothing depends
//! on its success.

use crate::batch::SourceBatch;
use crate::downloads::Downloads;
use crate::granted::Granted;
use crate::table::Tables;
use futures::future::join_all;
use futures::{FutureExt, StreamExt};
use lakeport_gateway::Attributes;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Holders, SharedTable};
use lakeport_object::{GetRequest, ReadAhead, with_local_copies};
use lakeport_settings::LOCAL_COPIES_PREPARE;
use lakeport_sharing_files::{Resources, SourceFile, Vector};
use lakeport_sharing_history::{ResolvedTable, Versions};
use lakeport_sharing_policy::{Arguments, parameters, today};
use lakeport_table_read::{At, FileBatch, TableSnapshot};
use lakeport_types::{BucketName, ByteRange, NodeId, ObjectKey};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// How often tables are checked for commits.
const POLL: Duration = Duration::from_secs(2);

/// When files that failed are tried again.
const RETRY: Duration = Duration::from_secs(300);

/// Files of a table in one round, after which the other tables get their turn. They are listed ahead, since a stream of
/// files has the deadline of a query.
const FILES_PER_ROUND: usize = 1_024;

/// Recipients of a table with parameters that are prepared for. Others fill their copies by reading.
const RECIPIENTS_MAX: usize = 256;

pub(crate) struct Prefill {
    resources: Arc<Resources>,
    versions: Arc<Versions>,
    tables: Arc<Tables>,
    downloads: Arc<Downloads>,
    node: NodeId,
    hasher: RandomState,
}

/// The progress of one table.
#[derive(Default)]
struct Progress {
    /// A hash of the state that has no files left to try.
    finished: Option<u64>,
    /// Hashes of its current files that were tried or had another holder, and of those that failed.
    tried: HashSet<u64>,
    failed: Vec<u64>,
    retry_at: Option<Instant>,
}

fn is_named(names: &[String], share: &str) -> bool {
    names.iter().any(|name| name == "*" || name.to_lowercase() == share.to_lowercase())
}

impl Prefill {
    /// Starts the job that fills this node's local copies after commits.
    pub(crate) fn start(
        tables: &Arc<Tables>,
        downloads: &Arc<Downloads>,
        jobs: &mut JobSet,
        node: NodeId,
    ) {
        let state = Self {
            resources: Arc::clone(&tables.resources),
            versions: Arc::clone(&tables.versions),
            tables: Arc::clone(tables),
            downloads: Arc::clone(downloads),
            node,
            hasher: RandomState::new(),
        };
        jobs.spawn("prepare-local-copies", &Arc::new(state), |prefill, job| async move {
            job.allow_long_rounds();
            let mut progress = HashMap::new();
            loop {
                job.round_after(POLL, prefill.round(&mut progress).boxed()).await;
            }
        });
    }

    async fn view(&self) -> Result<ControlView, Failure> {
        Ok(self.resources.cache.gateway.metadata().control(Freshness::Confirmed).await?)
    }

    async fn round(&self, all: &mut HashMap<Uuid, Progress>) -> Result<(), Failure> {
        // A lost quorum is reported elsewhere.
        let Ok(view) = self.view().await else {
            return Ok(());
        };
        let names = LOCAL_COPIES_PREPARE.get(&view);
        let mut tables = BTreeMap::new();
        if !names.is_empty() && self.resources.cache.engine.keeps_local_copies() {
            view.for_each_shared_table(|share, table| {
                if is_named(&names, &share.name) {
                    tables.insert(table.id, (share.id, table));
                }
            })?;
        }
        drop(view);
        all.retain(|id, _| tables.contains_key(id));
        for (id, (share, table)) in tables {
            let progress = all.entry(id).or_default();
            if progress.retry_at.take_if(|at| *at <= Instant::now()).is_some() {
                progress.finished = None;
                for file in progress.failed.drain(..) {
                    progress.tried.remove(&file);
                }
            }
            if let Err(Failure(error)) = self.fill_table(share, &table, progress).boxed().await
                && progress.retry_at.is_none()
            {
                tracing::warn!(
                    table = table.name,
                    error,
                    "failed to prepare the local copies of a shared table"
                );
                progress.retry_at = Some(Instant::now() + RETRY);
            }
        }
        Ok(())
    }

    /// The different values of a table's parameters, by their JSON.
    fn arguments(
        &self,
        view: &ControlView,
        share: Uuid,
        table: &SharedTable,
    ) -> Result<BTreeMap<String, Arguments>, Failure> {
        let mut recipients = vec![Attributes::default()];
        let mut all = BTreeMap::new();
        if !parameters(&table.options).is_empty() {
            for id in view.recipients_of_share(share, None, RECIPIENTS_MAX)? {
                if let Some(found) = view.recipient(id)?.filter(|found| !found.is_suspended) {
                    recipients
                        .push(Attributes { properties: found.properties, ..Attributes::default() });
                }
            }
        }
        for recipient in &recipients {
            // It may lack a property, and claims are known only in a request.
            if let Ok(own) = Arguments::new(
                &table.options,
                Some(recipient),
                today(&self.resources.cache.gateway),
            ) {
                all.insert(serde_json::to_string(&own)?, own);
            }
        }
        Ok(all)
    }

    async fn fill_table(
        &self,
        share: Uuid,
        table: &SharedTable,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let view = self.view().await?;

        let (Some(map), None) = (view.map()?, view.lost_bucket(table)?) else {
            return Ok(());
        };
        let holders = map.holders();
        let arguments = self.arguments(&view, share, table)?;
        let rules = self.versions.rules(&view, share, table, Arguments::default()).await?;
        drop(view);
        let mut resolved = ResolvedTable::new(table.clone(), rules, 0);
        let snapshot = self.versions.published_snapshot(&resolved, At::Latest).await?;
        let variant = self.hasher.hash_one((table.generation, Vec::from_iter(arguments.keys())));
        // Without the holders: a node that restarts must not make the others copy all of its files.
        let state = self.hasher.hash_one((variant, &snapshot.metadata.id, snapshot.version));
        if !holders.nodes().contains(&self.node) || progress.finished.replace(state) == Some(state)
        {
            return Ok(());
        }
        let pending = self.pending(&snapshot, &holders, variant, &mut progress.tried).await?;
        if pending.len() == FILES_PER_ROUND {
            progress.finished = None;
        }
        let mut views = Vec::new();
        let mut result = Ok(());
        for arguments in arguments.into_values() {
            resolved.rules.arguments = arguments;
            // A query reports why a recipient can't read the table.
            views.extend(self.tables.view(&resolved, &snapshot, None).boxed().await.ok());
        }
        for (key, file) in pending {
            let Some(granted) = self.if_still_wanted(share, table).await? else {
                progress.finished = None;
                break;
            };
            progress.tried.insert(key);
            if !self.resources.cache.engine.has_room_for_local_copy(file.row(0).size()) {
                continue;
            }
            // All at once, so that their rewrites share a pass over the file.
            let batch = SourceBatch { version: snapshot.version, commit: None, files: file };
            let lists: Vec<_> = views.iter().map(|v| v.list(batch.clone(), vec![0])).collect();
            for listed in join_all(lists).await {
                let filled = match listed {
                    Ok(listed) => self.download(&granted, &snapshot, &listed.batch).boxed().await,
                    Err(error) => Err(error.into()),
                };
                if filled.is_err() && progress.failed.last() != Some(&key) {
                    progress.failed.push(key);
                }
                result = result.and(filled);
            }
        }
        result
    }

    /// The next files of this node that were not tried, with their hashes. Forgets those that have left the table.
    async fn pending(
        &self,
        snapshot: &Arc<TableSnapshot>,
        holders: &Holders,
        variant: u64,
        tried: &mut HashSet<u64>,
    ) -> Result<Vec<(u64, FileBatch)>, Failure> {
        let mut files = self.resources.reader.files(snapshot).await?;
        let mut pending = Vec::new();
        let mut kept = HashSet::new();
        while let Some(batch) = files.next().await.transpose()? {
            for (at, row) in batch.rows().enumerate() {
                let file = (variant, row.path(), row.modification_time(), Vector::of(&row));
                let hash = self.hasher.hash_one(file);
                let is_here = || {
                    let source = SourceFile::of(&row, None).locate(&snapshot.table);
                    source.is_ok_and(|(bucket, key)| holders.of(&bucket, &key) == Some(self.node))
                };
                if tried.contains(&hash) || !is_here() {
                    kept.insert(hash);
                } else if pending.len() < FILES_PER_ROUND {
                    pending.push((hash, batch.take(&[at])?));
                }
            }
            tokio::task::yield_now().await;
        }
        *tried = kept;
        Ok(pending)
    }

    /// `None` when the setting or the table's options have changed, or it has left its share.
    async fn if_still_wanted(
        &self,
        share: Uuid,
        table: &SharedTable,
    ) -> Result<Option<Granted>, Failure> {
        let view = self.view().await?;
        let names = LOCAL_COPIES_PREPARE.get(&view);
        let is_wanted = view.share_by_id(share)?.is_some_and(|found| is_named(&names, &found.name))
            && view.is_shared(share, table.id, table.generation)?;
        Ok(is_wanted.then(|| Granted {
            view,
            share,
            table: table.clone(),
            is_for_iceberg: false,
            since: lakeport_types::TimestampMs(0),
            chain_of: None,
        }))
    }

    async fn download(
        &self,
        granted: &Granted,
        snapshot: &TableSnapshot,
        files: &FileBatch,
    ) -> Result<(), Failure> {
        let engine = &self.resources.cache.engine;
        for at in 0..files.len() {
            let row = files.row(at);
            if let Some(path) = row.rewritten_path() {
                let file = self.downloads.download(granted.clone(), path).boxed().await?;
                let body = file.download(ByteRange::all(file.size()), true).await;
                let mut body =
                    body.map_err(|class| format!("can't read a rewritten file: {class:?}"))?;
                while body.next().await.transpose()?.is_some() {}
                continue;
            }
            let (bucket, key) = SourceFile::of(&row, None).locate(&snapshot.table)?;
            let bucket = engine.bucket(&BucketName::new(bucket)?).await?;
            let bucket = bucket.with_view(snapshot.table.files_view);
            let request = GetRequest::new(&bucket, ObjectKey::new(key)?);
            let get = ReadAhead::for_recipient(engine.get(&request));
            let mut body = with_local_copies(true, get).await?.body;
            if !body.is_copied() {
                while body.next().await.transpose()?.is_some() {}
            }
        }
        Ok(())
    }
}
