//! Fits a backup to the drives that survive.
//!
//! Each node describes its drives in a [`Survey`]. From the backup and all surveys every node computes the same
//! [`Plan`]: the cluster map as the drives are now, and the voters of each group. The surveys also have the nodes'
//! audit journals, from which a [`Replay`] repeats the revocations and locks that the backup lacks.

mod erasures;
mod journal;
mod new_drives;
mod plan;
mod positions;
mod replay;
mod survey;
#[cfg(test)]
mod tests;

pub use erasures::erasure_detail;
pub use journal::Journal;
pub use new_drives::{NewDrives, drives_of_node};
pub use plan::{Findings, PendingRestore, Plan, latest_restore};
pub use replay::{LockReplay, Replay, Replayed, Restriction};
pub use survey::{GroupOnDrive, Survey, SurveyedDrive};

use crate::error::Error;
use crate::key::BackupKey;
use crate::manifest::{BackupId, Summary};
use crate::repository::Repository;
use futures::future::LocalBoxFuture;
use std::path::PathBuf;

/// The drives of a stopped node, as on the server's command line.
#[derive(Clone, Debug)]
pub struct StoppedNode {
    /// Drive directories; `{1...4}` is a range.
    pub drives: Vec<String>,
    /// Directories of the metadata, if it is not on the drives.
    pub meta_dirs: Vec<PathBuf>,
}

/// A restore of one node.
pub struct Request {
    pub node: StoppedNode,
    pub repository: Repository,
    /// The backup; by default the newest one of the drives' store.
    pub id: Option<BackupId>,
    pub key: BackupKey,
    /// The surveys of all surviving nodes. A single node needs none.
    pub surveys: Vec<Survey>,
    /// Whether metadata that is still there may be replaced.
    pub overwrite_metadata: bool,
    /// Whether nodes of the backup may be without a survey.
    pub allow_missing_nodes: bool,
    /// Whether to repeat the revocations and locks since the backup.
    pub replay: bool,
    /// Whether to change anything.
    pub apply: bool,
}

/// What a restore did, or would do.
#[derive(Clone, Debug)]
pub struct Report {
    pub backup: Summary,
    /// Identifies the plan. It must be the same on all nodes.
    pub plan: String,
    pub node: u64,
    /// What the backup has, and how the drives differ from it.
    pub findings: Findings,
    /// The revocations and locks since the backup.
    pub replayed: Replayed,
}

/// Works on the drives of a stopped node. The binary gives this to the CLI, which knows nothing of drives.
pub trait Restorer {
    fn survey<'a>(&'a self, node: &'a StoppedNode) -> LocalBoxFuture<'a, Result<Survey, Error>>;

    /// Verifies the whole backup, and formats empty drives as those of one of its nodes if the request says so.
    fn format<'a>(
        &'a self,
        request: &'a Request,
        node: Option<u64>,
    ) -> LocalBoxFuture<'a, Result<NewDrives, Error>>;

    /// Verifies the whole backup, plans the restore, and applies it if the request says so.
    fn restore(&self, request: Request) -> LocalBoxFuture<'_, Result<Report, Error>>;
}
