//! Tells the owner of a share how far the long listings of its tables have come with their copies.

use lakeport_table_read::TableSnapshot;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use tokio::time::Instant;
use uuid::Uuid;

/// A listing that has been running for a second or longer.
#[derive(Debug, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The shared table.
    pub table: Uuid,
    pub is_for_iceberg: bool,
    pub n_done: u64,
    /// The files of the whole table, if their number is known.
    pub n_files: Option<u64>,
    pub seconds: u64,
}

pub struct Progress {
    table: Option<Uuid>,
    is_for_iceberg: bool,
    source: Arc<TableSnapshot>,
    began: Instant,
    n_done: AtomicU64,
}

impl Progress {
    pub fn count_file(&self) {
        self.n_done.fetch_add(1, Relaxed);
    }
}

/// The listings of one node. Each ends when its [`Progress`] is dropped.
#[derive(Default)]
pub struct Running(Mutex<Vec<Weak<Progress>>>);

impl Running {
    pub fn begin(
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

    pub fn report(&self) -> Vec<CopyProgress> {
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
