//! Tells the owner of a share how far the long listings of its tables have come with their copies.

use crate::delegate::holders;
use crate::rewriter::Rewriter;
use futures::future::join_all;
use lakeport_metadata::control::ControlView;
use lakeport_rpc::{Method, Refusal};
use lakeport_table_read::TableSnapshot;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

pub(crate) const REPORT: Method<(), Vec<CopyProgress>> = Method::new("share-rewrite", "progress");
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A listing that has been running for a second or longer.
#[derive(Debug, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The shared table.
    pub table: Uuid,
    pub is_for_iceberg: bool,
    pub n_done: u64,
    /// Those of the whole table, if that is known.
    pub n_files: Option<u64>,
    pub seconds: u64,
}

pub(crate) struct Progress {
    table: Option<Uuid>,
    is_for_iceberg: bool,
    source: Arc<TableSnapshot>,
    began: Instant,
    n_done: AtomicU64,
}

impl Progress {
    pub(crate) fn count_file(&self) {
        self.n_done.fetch_add(1, Relaxed);
    }
}

/// The listings of one node. Each ends when its [`Progress`] is dropped.
#[derive(Default)]
pub(crate) struct Running(Mutex<Vec<Weak<Progress>>>);

impl Running {
    pub(crate) fn begin(
        &self,
        table: Option<Uuid>,
        is_for_iceberg: bool,
        source: &Arc<TableSnapshot>,
    ) -> Arc<Progress> {
        let progress = Arc::new(Progress {
            table,
            is_for_iceberg,
            source: Arc::clone(source),
            began: Instant::now(),
            n_done: AtomicU64::new(0),
        });
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&progress));
        progress
    }

    fn report(&self) -> Vec<CopyProgress> {
        let describe = |progress: Arc<Progress>| {
            Some(CopyProgress {
                table: progress.table?,
                is_for_iceberg: progress.is_for_iceberg,
                n_done: progress.n_done.load(Relaxed),
                n_files: progress.source.known_totals().map(|totals| totals.n_files),
                seconds: Some(progress.began.elapsed().as_secs()).filter(|seconds| *seconds > 0)?,
            })
        };
        self.0.lock().iter().filter_map(Weak::upgrade).filter_map(describe).collect()
    }
}

pub(crate) async fn report(
    rewriter: Weak<Rewriter>,
    _: NodeId,
    (): (),
) -> Result<Vec<CopyProgress>, Refusal> {
    Ok(rewriter.upgrade().map(|rewriter| rewriter.running.report()).unwrap_or_default())
}

impl Rewriter {
    /// Of all nodes that respond within a second.
    pub async fn copy_progress(&self, view: &ControlView) -> Vec<CopyProgress> {
        let mut all = self.running.report();
        let mut calls = Vec::new();
        if let Some((cluster, holders)) = self.cluster.get().zip(holders(view).ok()) {
            for node in holders.nodes().iter().filter(|node| **node != cluster.node) {
                calls.push(REPORT.call(&cluster.peers, *node, &(), REPORT_TIMEOUT));
            }
        }
        all.extend(join_all(calls).await.into_iter().flatten().flatten());
        all
    }
}
