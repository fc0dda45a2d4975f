//! Writes the copies of a table's current version before recipients ask for them: `delta_sharing.prepare_copies`.
//!
//! Every node takes a part of the files, those that it is the holder of. It only fills the cache, with the copies that a query
//! would write, so nothing depends on its success. In the queues of rewrites it is the node's own work, and no recipient's.

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use lakeport_fair_queue::{FairQueue, Party};
use lakeport_gateway::Attributes;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Holders, SharedTable};
use lakeport_settings::{SHARING_PREPARE_COPIES, SHARING_PREPARE_ICEBERG_COPIES};
use lakeport_sharing_files::{
    COPIES_PER_PASS, Context, Copier, Job, POOL_BYTES_PER_REWRITE, Plan, Progress, Resources,
    SourceFile, Vector, holders, unavailable,
};
use lakeport_sharing_history::{ResolvedTable, Versions};
use lakeport_sharing_policy::{Arguments, KeptTypes, Rules, internal, today};
use lakeport_table_read::{At, Error, FileBatch, TableSnapshot, rewrites_files};
use lakeport_types::NodeId;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// How often tables are checked for commits.
const POLL: Duration = Duration::from_secs(2);

/// When a version that failed is tried again.
const RETRY: Duration = Duration::from_secs(300);

/// The factor by which the rows of a file are assumed to grow in memory, so that few enough large files are split at once.
const EXPANSION: u64 = 4;

/// Files that are taken from one listing of a table, with some kilobytes each.
const FILES_PER_LISTING: usize = 4_096;

/// Files that a node remembers as prepared, with about 40 bytes each. Others cost a lookup per copy at each commit.
const FILES_REMEMBERED: usize = 500_000;

/// The table as the recipients with the same parameter values get it.
type Variant = (Arc<Context>, Arc<Plan>);

/// A hash of what was last prepared of a table, and when that failed.
type Attempt = (u64, Option<Instant>);

pub(crate) struct Preparer {
    resources: Arc<Resources>,
    copier: Arc<Copier>,
    versions: Arc<Versions>,
    node: NodeId,
    /// Weighs its passes by their length and memory, which the queue of rewrites does not. It has no other party, so no reserve.
    slots: FairQueue,
    hasher: RandomState,
    prepared: quick_cache::sync::Cache<u64, ()>,
}

struct Work {
    share: Uuid,
    table: ResolvedTable,
    snapshot: Arc<TableSnapshot>,
    /// The recipients' different arguments, by their JSON.
    arguments: BTreeMap<String, Arguments>,
    /// The nodes that share the work.
    holders: Holders,
    progress: Arc<Progress>,
}

impl Work {
    /// Returns the node that prepares a file. Some node also takes a path outside the table, and reports it.
    fn holder_of(&self, path: &str) -> Option<NodeId> {
        let file = SourceFile { path: path.to_owned(), ..SourceFile::default() };
        let (bucket, key) = file.locate(&self.snapshot.table).unwrap_or_default();
        self.holders.of(&bucket, &key)
    }
}

fn is_chosen(view: &ControlView, share: &str, is_for_iceberg: bool) -> bool {
    let has = |names: &[String]| {
        names.iter().any(|name| name == "*" || name.to_lowercase() == share.to_lowercase())
    };
    !view.is_read_only()
        && has(&SHARING_PREPARE_COPIES.get(view))
        && (!is_for_iceberg || has(&SHARING_PREPARE_ICEBERG_COPIES.get(view)))
}

/// Runs all of them, and returns the first error.
async fn run_all(work: Vec<BoxFuture<'_, Result<(), Error>>>, at_once: usize) -> Result<(), Error> {
    let results: Vec<_> = stream::iter(work).buffer_unordered(at_once).collect().await;
    results.into_iter().collect()
}

impl Preparer {
    /// Starts the job that prepares this node's part of the copies.
    pub(crate) fn start(
        copier: &Arc<Copier>,
        versions: &Arc<Versions>,
        jobs: &mut JobSet,
        node: NodeId,
    ) {
        let preparer = Arc::new(Self {
            resources: Arc::clone(&copier.resources),
            copier: Arc::clone(copier),
            versions: Arc::clone(versions),
            node,
            slots: FairQueue::with_reserve(
                "prepare_copies",
                copier.resources.permits.n_rewrites,
                0,
            ),
            hasher: RandomState::new(),
            prepared: quick_cache::sync::Cache::new(FILES_REMEMBERED),
        });
        jobs.spawn("prepare-copies", &preparer, |preparer, job| async move {
            job.allow_long_rounds();
            let mut attempts = HashMap::new();
            loop {
                job.round_after(POLL, preparer.round(&mut attempts).boxed()).await;
            }
        });
    }

    async fn view(&self) -> Result<ControlView, Error> {
        let metadata = self.resources.cache.gateway.metadata();
        metadata.control(Freshness::Confirmed).await.map_err(unavailable)
    }

    async fn round(&self, attempts: &mut HashMap<(bool, Uuid), Attempt>) -> Result<(), Failure> {
        // A lost quorum is reported elsewhere.
        let Ok(view) = self.view().await else {
            return Ok(());
        };
        let mut tables = BTreeMap::new();
        if !SHARING_PREPARE_COPIES.get(&view).is_empty() {
            view.for_each_shared_table(|share, table| {
                for (is_for_iceberg, has_copies) in
                    [(false, rewrites_files(&table.options)), (true, table.is_filtered())]
                {
                    let may_copy = !table.options.never_rewrite;
                    if has_copies && may_copy && is_chosen(&view, &share.name, is_for_iceberg) {
                        tables.insert(
                            (is_for_iceberg, table.id),
                            (share.id, share.name.clone(), table.clone()),
                        );
                    }
                }
            })?;
        }
        drop(view);
        attempts.retain(|id, _| tables.contains_key(id));
        for (id, (share, share_name, table)) in tables {
            // A query reports why a table can't be opened.
            let Ok(Some(work)) = self.open(share, table, id.0).await else {
                continue;
            };
            let table = &work.table;
            let snapshot = &work.snapshot;
            let arguments = Vec::from_iter(work.arguments.keys());
            let state = self.hasher.hash_one((
                table.generation,
                &snapshot.metadata.id,
                snapshot.version,
                arguments,
                work.holders.nodes(),
            ));
            let is_done = |(last, failed): &Attempt| {
                *last == state && failed.is_none_or(|at| at.elapsed() < RETRY)
            };
            if attempts.get(&id).is_some_and(is_done) {
                continue;
            }
            let result = self.prepare_table(&work).await;
            match &result {
                Ok(()) => {}
                Err(Error::Cancelled) => continue,
                Err(error) => {
                    tracing::warn!(share = share_name, table = table.name, %error, "failed to prepare the copies of a shared table");
                }
            }
            let outcome = if result.is_ok() { "ok" } else { "error" };
            if table.rules.is_for_iceberg {
                metrics::counter!("lakeport_sharing_prepared_iceberg_versions_total", "result" => outcome).increment(1)
            } else {
                metrics::counter!("lakeport_sharing_prepared_versions_total", "result" => outcome)
                    .increment(1)
            }
            attempts.insert(id, (state, result.is_err().then(Instant::now)));
        }
        Ok(())
    }

    /// `None` if no recipient can read it.
    async fn open(
        &self,
        share: Uuid,
        table: SharedTable,
        is_for_iceberg: bool,
    ) -> Result<Option<Work>, Error> {
        let view = self.view().await?;

        let mut arguments = BTreeMap::new();
        for id in view.recipients_of_share(share, None, usize::MAX)? {
            if let Some(recipient) = view.recipient(id)?.filter(|recipient| !recipient.is_suspended)
            {
                let attributes =
                    Attributes { properties: recipient.properties, ..Attributes::default() };
                // It may lack a property, and claims are known only in a request.
                if let Ok(own) = Arguments::new(
                    &table.options,
                    Some(&attributes),
                    today(&self.resources.cache.gateway),
                ) {
                    arguments.insert(serde_json::to_string(&own).map_err(internal)?, own);
                }
            }
        }
        if arguments.is_empty() || view.lost_bucket(&table)?.is_some() {
            return Ok(None);
        }
        let holders = holders(&view)?;
        let mut rules = self.versions.rules(&view, share, &table, Arguments::default()).await?;
        // Spark and the Python client both read this type.
        rules.keep_types(KeptTypes { local_times: true, ..KeptTypes::default() });
        let rules = if is_for_iceberg { rules.for_iceberg() } else { rules };
        let table = ResolvedTable::new(table, rules, 0);
        let snapshot = self.versions.published_snapshot(&table, At::Latest).await?;
        let progress = self.copier.running.begin(Some(table.id), is_for_iceberg, &snapshot);
        Ok(Some(Work { share, table, snapshot, arguments, holders, progress }))
    }

    async fn prepare_table(&self, work: &Work) -> Result<(), Error> {
        let mut outcome = Ok(());
        for some in Vec::from_iter(&work.arguments).chunks(COPIES_PER_PASS) {
            let mut variants = Vec::new();
            let mut pass = 0;
            for &(text, arguments) in some {
                let arguments = Arguments {
                    kept_types: work.table.rules.arguments.kept_types,
                    ..arguments.clone()
                };
                let rules = Rules { arguments, ..work.table.rules.clone() };
                let context =
                    Context::new(&self.resources, &work.table.source, &rules, &work.snapshot);
                let plan = match context.plan(&work.snapshot).await {
                    Err(Error::Parameter { .. }) => continue,
                    plan => plan?,
                };
                pass = self.hasher.hash_one((
                    pass,
                    work.table.id,
                    text,
                    plan.fingerprint_with_conditions(),
                ));
                variants.push((context, Arc::new(plan)));
            }
            let at_once = self.resources.permits.n_rewrites;
            let mut after = None;
            loop {
                let pending = self.pending(work, pass, after).await?;
                let files = pending
                    .iter()
                    .map(|(key, file)| self.prepare_file(work, &variants, *key, file).boxed());
                outcome = outcome.and(run_all(files.collect(), at_once).await);
                self.check_wanted(work).await?;
                after = pending.last_key_value().map(|(key, _)| *key);
                if pending.len() < FILES_PER_LISTING {
                    break;
                }
            }
        }
        outcome
    }

    /// The next files of this node that are not known to be prepared, by their hashes. They are listed ahead, since a
    /// stream of files has the deadline of a query.
    async fn pending(
        &self,
        work: &Work,
        pass: u64,
        after: Option<u64>,
    ) -> Result<BTreeMap<u64, FileBatch>, Error> {
        let mut files = self.resources.reader.files(&work.snapshot).await?;
        let mut pending = BTreeMap::new();
        while let Some(batch) = files.next().await.transpose()? {
            for (at, row) in batch.rows().enumerate() {
                let key = self.hasher.hash_one((
                    pass,
                    row.path(),
                    row.modification_time(),
                    Vector::of(&row),
                ));
                if Some(key) > after
                    && self.prepared.get(&key).is_none()
                    && work.holder_of(row.path()) == Some(self.node)
                {
                    pending.insert(key, batch.take(&[at])?);
                    if pending.len() > FILES_PER_LISTING {
                        pending.pop_last();
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(pending)
    }

    /// Stops the work when the setting or the table's options have changed, or it has left its share.
    async fn check_wanted(&self, Work { share, table, .. }: &Work) -> Result<(), Error> {
        let view = self.view().await?;
        let is_chosen = view
            .share_by_id(*share)?
            .is_some_and(|share| is_chosen(&view, &share.name, table.rules.is_for_iceberg));
        if is_chosen && view.is_shared(*share, table.id, table.generation)? {
            Ok(())
        } else {
            Err(Error::Cancelled)
        }
    }

    async fn prepare_file(
        &self,
        work: &Work,
        variants: &[Variant],
        key: u64,
        listed: &FileBatch,
    ) -> Result<(), Error> {
        self.check_wanted(work).await?;
        let row = listed.row(0);
        let mut jobs = BTreeMap::new();
        for (context, plan) in variants {
            let mut file = SourceFile::of(&row, None);
            if plan.all_pass(&file, &row)?.is_some()
                && !Box::pin(context.is_ruled_out(plan, &file)).await?
            {
                let all_pass = Box::pin(context.decide(plan, &mut file, &row)).await?;
                if all_pass
                    && let Some(found) = context.plain_object(plan, &file).await?
                    && !context.has_surplus(plan, &file, &found).await?
                {
                    continue;
                }
                let job = Job::new(context, plan, file).await?;
                let stats = row.stats().unwrap_or_default();
                if !jobs.contains_key(&job.id)
                    && (!all_pass || Box::pin(job.spliced(stats)).await?.is_none())
                    && Box::pin(job.cached(false)).await?.is_none()
                {
                    jobs.insert(job.id.clone(), job);
                }
            }
        }
        // A pass for many copies takes long, so such passes also leave half of the threads to queries.
        let for_memory =
            row.size().saturating_mul(EXPANSION).div_ceil(POOL_BYTES_PER_REWRITE as u64);
        let n_slots = if jobs.len() > 1 { for_memory.max(2) } else { 1 };
        let _slots =
            self.slots.acquire(&Party::NODE, n_slots.try_into().unwrap_or(usize::MAX)).await;
        for written in self.copier.write_copies(jobs.into_values().collect(), false).await {
            written?;
        }
        self.prepared.insert(key, ());
        work.progress.count_file();
        Ok(())
    }
}
