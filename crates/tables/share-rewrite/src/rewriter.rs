//! The state of a node, the validation of a table's options, and the periodic eviction.

use crate::binding::History;
use crate::cache::Cache;
use crate::delegate::{CALLS_MAX, Cluster};
use crate::eviction::Usage;
use crate::iceberg::Listings;
use crate::passes::Passes;
use crate::plan::Plan;
use crate::rules::Rules;
use crate::source::SourceFile;
use crate::spliced::Layouts;
use crate::table::delta_table_ref;
use crate::unchanged::Digest;
use crate::unstored::Unstored;
use futures::future::BoxFuture;
use lakeport_gateway::{Attributes, Gateway};
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SharedTable, TableOptions, TableSource};
use lakeport_object::Engine;
use lakeport_table_read::{
    At, CatalogTable, Error, Head, IcebergState, TableReader, TableRef, TableReport, TableSnapshot,
    needs_view,
};
use lakeport_types::BucketName;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Keeps the lookups of cached files from waiting for each other on a small node.
const FILES_AT_ONCE_MIN: usize = 16;
/// Footers that a small node reads at once, each on a thread of the table reader.
const FOOTERS_AT_ONCE_MIN: usize = 4;
/// Files of which a node remembers whether they are plain, with about 100 bytes each.
const FOOTERS_REMEMBERED: usize = 200_000;
/// The same for their surplus. A query of more files under a partition filter reads their footers each time.
const CHECKS_REMEMBERED: usize = 2_000_000;
/// Each has at most about 150 KB.
const REFERENCES_REMEMBERED: usize = 256;
/// How soon a smaller cache size takes effect.
const SETTING_EVERY: Duration = Duration::from_secs(1);
/// How often the cache is checked for objects that are too old, or have lost their source.
const SWEEP_EVERY: Duration = Duration::from_secs(3_600);
/// How often at most all shared tables are checked for one whose numbering is not recorded.
const NUMBERING_EVERY: Duration = Duration::from_secs(60);

/// What the job has seen last, and when.
#[derive(Default)]
struct Progress {
    /// The size limit.
    /// With the settings' revision, since a limit may have been raised and lowered again between two rounds.
    evicted: Option<((u64, u64), Instant)>,
    /// The revision at which a table was last dropped.
    dropped: u64,
    orphans: Option<Instant>,
    /// The revision of the shares.
    numbered: Option<(u64, Instant)>,
}

/// Opens, filters and rewrites shared tables. One per process.
pub struct Rewriter {
    pub(crate) reader: Arc<TableReader>,
    pub(crate) cache: Cache,
    pub(crate) unstored: Unstored,
    pub(crate) layouts: Layouts,
    pub(crate) passes: Passes,
    pub(crate) n_rewrites: usize,
    pub(crate) rewrites: Arc<Semaphore>,
    /// More than rewrites, so that those run while others wait for the commits of their leases and entries.
    pub(crate) leases: Arc<Semaphore>,
    /// Unset on a single node.
    pub(crate) cluster: OnceLock<Cluster>,
    pub(crate) footers: Semaphore,
    /// Also has the files that can't be spliced, under the ids of that form.
    pub(crate) plain_files: quick_cache::sync::Cache<blake3::Hash, bool>,
    /// Whether files hold values that none of their rows has, and whether all their rows pass a condition.
    pub(crate) verdicts: quick_cache::sync::Cache<blake3::Hash, bool>,
    pub(crate) absent_columns: quick_cache::sync::Cache<blake3::Hash, Arc<[String]>>,
    pub(crate) running: crate::progress::Running,
    /// Of the rows of copies, by their ids.
    pub(crate) digests: quick_cache::sync::Cache<String, Digest>,
    /// Branches and tags, by the table's latest state and their names.
    pub(crate) references: quick_cache::sync::Cache<(IcebergState, String), Option<Arc<Head>>>,
    pub(crate) listings: Listings,
    pub(crate) retention: crate::retention::Retention,
    history: History,
}

pub(crate) struct Context {
    pub(crate) rewriter: Arc<Rewriter>,
    pub(crate) reader: Arc<TableReader>,
    pub(crate) source: TableSource,
    pub(crate) options: Rules,
    /// Where its files may be.
    pub(crate) table: TableRef,
}

impl Rewriter {
    /// Reads tables with `reader`, and keeps rewritten files in `engine`. It rewrites `n_rewrites` files at once, each
    /// with a thread of the reader and up to about 150 MiB.
    pub fn new(
        reader: Arc<TableReader>,
        engine: Engine,
        gateway: Arc<Gateway>,
        n_rewrites: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            reader,
            cache: Cache {
                engine,
                gateway,
                usage: Usage::default(),
                write_failed: Default::default(),
            },
            unstored: Unstored::new(),
            layouts: Layouts::new(),
            passes: Passes::new(n_rewrites),
            n_rewrites,
            rewrites: Arc::new(Semaphore::new(n_rewrites)),
            leases: Arc::new(Semaphore::new(2 * n_rewrites)),
            cluster: OnceLock::new(),
            footers: Semaphore::new(n_rewrites.max(FOOTERS_AT_ONCE_MIN)),
            plain_files: quick_cache::sync::Cache::new(FOOTERS_REMEMBERED),
            verdicts: quick_cache::sync::Cache::new(CHECKS_REMEMBERED),
            absent_columns: quick_cache::sync::Cache::new(FOOTERS_REMEMBERED),
            running: Default::default(),
            digests: quick_cache::sync::Cache::new(FOOTERS_REMEMBERED),
            references: quick_cache::sync::Cache::new(REFERENCES_REMEMBERED),
            listings: Listings::new(),
            retention: crate::retention::Retention::new(),
            history: History::new(),
        })
    }

    /// Files of one request that are looked up or wait for their rewrite at once.
    pub(crate) fn files_at_once(&self) -> usize {
        (2 * self.n_rewrites * self.cluster.get().map_or(1, Cluster::n_nodes))
            .clamp(FILES_AT_ONCE_MIN, CALLS_MAX)
    }

    pub fn reader(&self) -> &Arc<TableReader> {
        &self.reader
    }

    /// Starts the job that evicts what is too old, has lost its source or exceeds a lowered or shrunk size, while `is_leader` holds.
    pub fn start(
        self: &Arc<Self>,
        jobs: &mut JobSet,
        is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    ) {
        let state = (Arc::clone(self), is_leader);
        jobs.spawn("rewrite-cache", &state, |(rewriter, is_leader), job| async move {
            job.allow_long_rounds();
            let mut last = Progress::default();
            loop {
                let round = rewriter.maintain(&*is_leader, &mut last);
                job.round_after(SETTING_EVERY, round).await;
            }
        });
    }

    async fn maintain(
        &self,
        is_leader: &(dyn Fn() -> bool + Send + Sync),
        last: &mut Progress,
    ) -> Result<(), Failure> {
        self.unstored.clear_if_idle();
        if !is_leader() {
            return Ok(());
        }
        let metadata = self.cache.gateway.metadata();
        let view = metadata.control(Freshness::Confirmed).await?;
        let configured = lakeport_settings::SHARING_REWRITE_CACHE.get(&view);
        let limit = self.cache.affordable(configured);
        let is_in_use = view.bucket(BucketName::REWRITE_CACHE)?.is_some();
        let dropped = view.counters().last_drop_revision;
        let shares = view.sharing_revision();
        let wanted = (limit, view.settings_revision());
        let is_read_only = view.is_read_only();
        drop(view);
        let is_recent = |at: Instant| at.elapsed() < SWEEP_EVERY;
        let is_swept = last.evicted.is_some_and(|(old, at)| old == wanted && is_recent(at));
        if is_in_use && !is_swept {
            self.cache.sweep(limit).await?;
            last.evicted = Some((wanted, Instant::now()));
        }
        if last.dropped != dropped {
            self.erase_dropped().await?;
            last.dropped = dropped;
        }
        let is_due = |(old, at): (u64, Instant)| old != shares && at.elapsed() > NUMBERING_EVERY;
        if last.numbered.is_none_or(is_due) && !is_read_only {
            self.record_missing_numberings().await?;
            last.numbered = Some((shares, Instant::now()));
        }
        if !last.orphans.is_some_and(is_recent) {
            // Also after a failure: one unreadable entry must not make every round read all the others.
            last.orphans = Some(Instant::now());
            self.erase_orphans().await?;
        }
        Ok(())
    }

    /// Checks that a table can be read, and validates the columns and filters of `options` against
    /// its latest version. Returns the schema binding to store with them, and a report. A binding
    /// that `options` has is verified and kept. Fails with [`Error::InvalidView`] if the options
    /// don't fit.
    pub fn check<'a>(
        self: &'a Arc<Self>,
        source: &'a TableSource,
        options: &'a TableOptions,
    ) -> BoxFuture<'a, Result<(String, TableReport), Error>> {
        self.check_at(source, options, None)
    }

    /// As [`Self::check`], for a version that the live table need not have.
    pub fn check_at<'a>(
        self: &'a Arc<Self>,
        source: &'a TableSource,
        options: &'a TableOptions,
        head: Option<&'a Arc<Head>>,
    ) -> BoxFuture<'a, Result<(String, TableReport), Error>> {
        Box::pin(async move {
            let reader = &self.reader;
            let mut binding = options.schema_binding.clone();
            let report = if needs_view(options) || head.is_some() {
                let options = &Rules { head: head.cloned(), ..self.rules_of_owner(options)? };
                let (context, snapshot) = self.open_source(source, options, At::Latest).await?;
                let plan = if binding.is_empty() {
                    binding = self.bind(source, options, head, "", None, &[]).await?;
                    Plan::unbound(&snapshot, options)?
                } else {
                    context.plan(&snapshot).await?
                };
                context.check_specs(&plan, &snapshot).await?;
                reader.check_view(&snapshot, plan.is_plain).await?
            } else if let TableSource::Delta { bucket, location } = source {
                reader.check(&delta_table_ref(bucket, location, options)).await?
            } else {
                let state = self.in_catalog(source, |t| t.state(At::Latest)).await?;
                reader.check_iceberg(&state).await?
            };
            Ok((binding, report))
        })
    }

    /// The published version of a table that only its share still has: one that was dropped, or a Delta table that is
    /// shared by name and was written again.
    pub fn retained_head<'a>(
        self: &'a Arc<Self>,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<Option<Arc<Head>>, Error>> {
        Box::pin(async move {
            let is_retained = match (&table.source, &table.options.lineage) {
                _ if !table.is_held_back() => false,
                (TableSource::Uniform(source), _) => {
                    view.shared_entry(source)?.is_none()
                        && view.entry_for_recipients(table)?.is_some()
                }
                (source, Some(lineage)) if table.options.by_name => {
                    let live = self.identify(source, &table.options).await;
                    !live.is_ok_and(|(id, _)| id == lineage.table_id)
                }
                _ => false,
            };
            if !is_retained {
                return Ok(None);
            }
            let is_iceberg = matches!(table.source, TableSource::Uniform(_));
            match self.head(view, table).await {
                Err(Error::NotPublished { .. } | Error::NotATable { .. }) => Ok(None),
                head => Ok(head?.filter(|head| is_iceberg || !head.table_id.is_empty())),
            }
        })
    }

    /// Verifies the options of a shared table against the version that is the latest for its recipients. Fails with
    /// [`Error::InvalidView`] if that is closed.
    pub fn check_published<'a>(
        self: &'a Arc<Self>,
        view: &'a ControlView,
        table: &'a SharedTable,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !table.restrictions().withholds_columns_or_rows() {
                return Ok(());
            }
            // The owner has no properties, and the key of hash masks may not exist yet.
            let mut bare = table.clone();
            let nobody = Attributes::default();
            bare.options.masks.clear();
            bare.options.row_filter.clear();
            bare.options.partition_filter.clear();
            let mut resolved = self.resolve(view, uuid::Uuid::nil(), bare, &nobody).await?;
            let Rules { options, arguments, mask_key, .. } = self.rules_of_owner(&table.options)?;
            resolved.rules = Rules { options, arguments, mask_key, ..resolved.rules };
            let snapshot = self.published_snapshot(&resolved, At::Latest).await?;
            self.context(&table.source, &resolved.rules, &snapshot).plan(&snapshot).await.map(drop)
        })
    }

    /// Opens a version of a source table for planning or rewriting.
    pub(crate) async fn open_source(
        self: &Arc<Self>,
        source: &TableSource,
        options: &Rules,
        at: At,
    ) -> Result<(Arc<Context>, Arc<TableSnapshot>), Error> {
        let state = |found: CatalogTable<'_>| state_for_plan(found, options, at);
        let snapshot = self.snapshot(source, options, at, state).await?;
        Ok((self.context(source, options, &snapshot), snapshot))
    }

    pub(crate) fn context(
        self: &Arc<Self>,
        source: &TableSource,
        options: &Rules,
        snapshot: &TableSnapshot,
    ) -> Arc<Context> {
        let mut table = snapshot.table.clone();
        table.files_view = table
            .files_view
            .without_removed_by(lakeport_types::TimestampMs(options.promised.deleted_after_ms));
        Arc::new(Context {
            rewriter: Arc::clone(self),
            reader: Arc::clone(&self.reader),
            source: source.clone(),
            options: options.clone(),
            table,
        })
    }
}

/// A table without such options is only planned when its files are rewritten.
fn state_for_plan(found: CatalogTable<'_>, options: &Rules, at: At) -> Result<IcebergState, Error> {
    let found = options.catalog(found);
    if needs_view(options) { found.state(at) } else { found.for_rewrite().state(at) }
}

impl Context {
    pub(crate) async fn iceberg_state(&self, at: At) -> Result<IcebergState, Error> {
        let state = |found: CatalogTable<'_>| state_for_plan(found, &self.options, at);
        self.rewriter.in_catalog(&self.source, state).await
    }

    /// The plan for a version, unless a schema change has closed it.
    pub(crate) async fn plan(&self, snapshot: &TableSnapshot) -> Result<Plan, Error> {
        let plan = Plan::of(snapshot, &self.options)?;
        let options = &self.options;
        let history = &self.rewriter.history;
        history.verify(&self.reader, snapshot, &plan, options).await?;
        Ok(plan)
    }

    /// Refuses a partition filter that the partitions of an Iceberg table's older files don't decide.
    async fn check_specs(&self, plan: &Plan, snapshot: &Arc<TableSnapshot>) -> Result<(), Error> {
        if plan.is_plain || !plan.iceberg.as_ref().is_some_and(|r| r.has_several_specs()) {
            return Ok(());
        }
        let mut files = self.reader.files(snapshot).await?;
        while let Some(batch) = files.next().await.transpose()? {
            for row in batch.rows() {
                plan.decide_unread(&SourceFile::of(&row, None))?;
            }
        }
        Ok(())
    }
}
