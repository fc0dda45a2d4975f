//! The audit log of a node: its parts, and the tasks that run them.

use crate::archive::Archive;
use crate::config::Config;
use crate::journal::{Journal, Limits, Sink, Stream};
use crate::record::Names;
use crate::recorder::{Recorder, Writer};
use crate::sinks::{self, TableAccess};
use crate::table_reads::TableReads;
use futures::future::BoxFuture;
use lakeport_gateway::Gateway;
use lakeport_jobs::{Failure, Job, JobSet, Runner};
use lakeport_metadata::control::ControlView;
use lakeport_rpc::Peers;
use lakeport_settings::{AUDIT_MAX_SIZE, AUDIT_RETENTION};
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// How often the configuration is read, and the journal flushed and trimmed.
const TICK: Duration = Duration::from_millis(500);
/// Records other than admin changes are flushed every so many ticks. Only a power loss needs that.
const TICKS_PER_SYNC: u64 = 4;
/// Searches at once on a node. Each holds a segment and its results in memory.
const SEARCHES_MAX: usize = 4;
/// How long a stop waits for the last records: one hung drive, and then another drive.
const STOP_WAIT: Duration = Duration::from_secs(8);

/// Returns the `lakeport` folders of the node's open drives.
pub type Homes = Arc<dyn Fn() -> Vec<PathBuf> + Send + Sync>;

pub struct Deps {
    /// Control state, the clock and the sealing key.
    pub gateway: Arc<Gateway>,
    pub node: NodeId,
    /// Whether it was started before, so that a missing journal is a gap.
    pub has_run_before: bool,
    /// Where records are stored.
    pub homes: Homes,
    /// The directories of `--meta-dir`, which are preferred to those.
    pub meta_dirs: Vec<PathBuf>,
    /// Of the node.
    pub memory_bytes: usize,
    /// The other nodes; `None` on a single node.
    pub peers: Option<Arc<Peers>>,
    /// Further certificate authorities for the webhook, a PEM file.
    pub ca_file: Option<PathBuf>,
}

#[derive(Clone)]
pub struct Audit(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) node: NodeId,
    pub(crate) has_run_before: bool,
    pub(crate) peers: Option<Arc<Peers>>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) journal: Journal,
    pub(crate) archive: Archive,
    pub(crate) recorder: Recorder,
    pub(crate) names: Names,
    pub(crate) table_reads: TableReads,
    pub(crate) is_enabled: AtomicBool,
    /// `None` until control state has been read.
    pub(crate) config: watch::Sender<Option<Arc<Config>>>,
    /// The index of the view that it was read from.
    config_index: Mutex<u64>,
    /// Tells sinks that there are new records.
    pub(crate) appended: watch::Sender<()>,
    pub(crate) errors: Mutex<BTreeMap<Sink, String>>,
    pub(crate) searches: Semaphore,
    /// Whether the journal has been loaded.
    pub(crate) is_open: AtomicBool,
}

pub struct Running {
    audit: Audit,
    writer: JobSet,
    jobs: JobSet,
}

impl Running {
    /// Writes the last records and stops. Call it after the last request.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.jobs.shutdown().await;
            self.audit.0.table_reads.release_view();
            self.audit.finish_archive().await;
            self.audit.0.recorder.stop();
            let close = async {
                self.writer.join().await;
                self.audit.0.journal.close().await;
            };
            if tokio::time::timeout(STOP_WAIT, close).await.is_err() {
                tracing::warn!("the audit log did not close in time");
            }
        })
    }
}

impl Audit {
    /// Nothing is read or written until [`Self::start`].
    pub fn new(deps: Deps) -> Self {
        Self(Arc::new(Shared {
            gateway: deps.gateway,
            node: deps.node,
            has_run_before: deps.has_run_before,
            peers: deps.peers,
            ca_file: deps.ca_file,
            journal: Journal::new(deps.homes, &deps.meta_dirs),
            archive: Archive::default(),
            recorder: Recorder::new(deps.memory_bytes),
            names: Names::new(),
            table_reads: TableReads::new(),
            is_enabled: AtomicBool::new(true),
            config: watch::Sender::new(None),
            config_index: Mutex::new(0),
            appended: watch::Sender::new(()),
            errors: Mutex::default(),
            searches: Semaphore::new(SEARCHES_MAX),
            is_open: AtomicBool::new(false),
        }))
    }

    /// Loads the journal and starts the jobs.
    pub fn start(&self, tables: TableAccess, runner: &Runner) -> BoxFuture<'_, Running> {
        let mut writer = runner.job_set();
        let mut jobs = runner.job_set();
        Box::pin(async move {
            for sink in Sink::ALL {
                metrics::counter!("lakeport_audit_dropped_total", "sink" => sink.name())
                    .increment(0);
            }
            self.0.archive.engine.get_or_init(|| tables.engine.clone());
            let opened = Writer::open(self.clone()).await;
            // A restart would lose the records in its memory unnoticed. A start of the process recovers admin changes.
            writer.spawn_essential("audit-writer", |job| opened.run(job));
            self.0.is_open.store(true, Relaxed);
            if let Some(view) = self.view(TICK).await {
                self.configure(&view);
                self.0.table_reads.follow(&view);
            }
            jobs.every("audit-config", TICK, self, Self::follow_config);
            jobs.spawn("audit-retention", self, Self::maintain);
            jobs.spawn("audit-archive", self, Self::keep_archive);
            if self.0.journal.is_on_flash() {
                jobs.every("audit-mirror", 2 * TICK, self, |audit| async move {
                    Ok(audit.0.journal.mirror().await?)
                });
            }
            sinks::start(&mut jobs, self, tables);
            Running { audit: self.clone(), writer, jobs }
        })
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.0.gateway.clock().wall().0
    }

    /// The time by which records expire; `None` while it is paused.
    pub(crate) fn cluster_time_ms(&self) -> Option<u64> {
        let now = self.0.gateway.metadata().clock().now();
        now.ok().map(|now| now.0)
    }

    pub(crate) fn config(&self) -> Option<Arc<Config>> {
        self.0.config.borrow().clone()
    }

    pub(crate) fn limits(&self) -> Limits {
        let config = self.config();
        Limits {
            max_bytes: config
                .as_ref()
                .map_or_else(|| AUDIT_MAX_SIZE.default_value(), |c| c.max_bytes),
            retention: config.map_or_else(
                || AUDIT_RETENTION.default_value(),
                |c| c.retention.at(self.now_ms()).unwrap_or(Duration::MAX),
            ),
        }
    }

    pub(crate) fn sinks(&self) -> Vec<Sink> {
        let Some(config) = self.config() else {
            return Vec::new();
        };
        let sinks = [
            config.file.is_some().then_some(Sink::File),
            config.webhook.is_some().then_some(Sink::Webhook),
            config.table.is_some().then_some(Sink::Table),
        ];
        sinks.into_iter().flatten().collect()
    }

    /// Takes over the configuration in a view, unless a later one has been seen.
    pub(crate) fn configure(&self, view: &ControlView) {
        let mut index = self.0.config_index.lock();
        if view.index() <= *index && self.config().is_some() {
            return;
        }
        if let Ok(Some(map)) = view.map() {
            self.0.archive.note_departures(&map, self.now_ms());
        }
        let Ok(config) = Config::read(view, self.0.gateway.sealer()) else {
            return;
        };
        // A node may get a new sealing key after the rows that are sealed with it.
        if !matches!(config.webhook, Some(Err(_))) {
            *index = view.index();
        }
        self.0.is_enabled.store(config.is_enabled, Relaxed);
        if self.0.is_open.load(Relaxed) {
            self.0.journal.set_enabled(config.is_enabled, self.now_ms());
        }
        if self.config().as_deref() != Some(&config) {
            self.0.config.send_replace(Some(Arc::new(config)));
        }
    }

    /// Notes whether the last attempt of a sink failed, and logs when that changes.
    pub(crate) fn set_error(&self, sink: Sink, error: Option<String>) {
        let mut errors = self.0.errors.lock();
        let name = sink.name();
        let Some(error) = error else {
            if errors.remove(&sink).is_some() {
                tracing::info!(sink = name, "the audit sink no longer fails");
            }
            return;
        };
        metrics::counter!("lakeport_audit_sink_errors_total", "sink" => name).increment(1);
        if !errors.contains_key(&sink) {
            tracing::warn!(sink = name, %error, "audit records can't be written; retrying");
        }
        errors.insert(sink, error);
    }

    /// Records that a sink has yet to receive.
    pub(crate) fn pending(&self, sink: Sink) -> u64 {
        match sink {
            Sink::Local => self.0.recorder.n_pending(),
            _ if self.sinks().contains(&sink) => self.0.journal.pending(sink),
            _ => 0,
        }
    }

    /// Apart from [`Self::maintain`], which a hung drive holds up.
    async fn follow_config(self) -> Result<(), Failure> {
        let view = self.view(TICK).await;
        if let Some(view) = &view {
            self.configure(view);
            self.0.table_reads.follow(view);
        }
        for sink in Sink::ALL {
            metrics::gauge!("lakeport_audit_pending_records", "sink" => sink.name())
                .set(self.pending(sink) as f64);
        }
        metrics::gauge!("lakeport_audit_stored_bytes").set(self.0.journal.totals().1 as f64);
        Ok(view.map(drop).ok_or("control state is not confirmed")?)
    }

    async fn maintain(self, job: Job) {
        let journal = &self.0.journal;
        for tick in 1..=u64::MAX {
            job.round_after(TICK, async {
                journal.discover().await;
                // The defaults might delete what the settings keep.
                if self.config().is_some() {
                    // During a pause nothing is old, and only the size limit applies.
                    let now_ms = self.cluster_time_ms().unwrap_or(0);
                    let is_archived = self.archived_requests();
                    journal.trim(self.limits(), &self.sinks(), now_ms, is_archived).await;
                    journal.expire_gaps(self.limits(), now_ms, &self.kept_gaps());
                }
                if tick % TICKS_PER_SYNC == 0 {
                    journal.sync(Stream::Requests).await;
                    journal.sync(Stream::Anonymous).await;
                    journal.save().await;
                }
                Ok(())
            })
            .await;
        }
    }
}
