//! Finds the copy of a source file in the cache, or has it written by this node or by the owner of the file.

use crate::delegate::{CopyReply, CopyRequest, DELEGATED_BYTES_MIN, holders};
use crate::entry::{Entry, Written};
use crate::job::Job;
use crate::passes::Passes;
use crate::progress::{CopyProgress, Running};
use crate::resources::Resources;
use crate::saved::Saver;
use futures::future::join_all;
use lakeport_fair_queue::Party;
use lakeport_metadata::control::ControlView;
use lakeport_rpc::Method;
use lakeport_table_read::{Error, StoreError};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Arc;
use std::time::Duration;

pub const REPORT: Method<(), Vec<CopyProgress>> = Method::new("share-rewrite", "progress");

const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Writes copies, and tracks the listings that wait for them. There is one per process.
pub struct Copier {
    pub resources: Arc<Resources>,
    pub(crate) passes: Arc<Passes>,
    pub running: Running,
    pub saver: Saver,
}

impl Copier {
    pub fn new(resources: &Arc<Resources>) -> Arc<Self> {
        Arc::new(Self {
            resources: Arc::clone(resources),
            passes: Arc::new(Passes::new(resources)),
            running: Running::default(),
            saver: Saver::default(),
        })
    }

    /// Returns the entry of a copy, and whether the cache has that for the life of a URL.
    pub async fn entry(&self, job: &Arc<Job>) -> Result<(Entry, bool), Error> {
        let reply = match Box::pin(self.ask_owner(job)).await {
            Ok(reply) => reply,
            Err(error) => {
                tracing::debug!(%error, "another node failed to rewrite a file");
                None
            }
        };
        let reply = match reply {
            Some(reply) => reply,
            None => self.write_here(job).await?,
        };
        match reply {
            CopyReply::Stored(entry) => Ok((*entry, true)),
            CopyReply::Unstored(written) => Ok((job.entry_of(written).await?, false)),
            CopyReply::Faulty(error) => Err(error),
        }
    }

    /// Finds or writes a copy on this node, for its own query or another node's. After an error, another node may succeed.
    pub async fn write_here(&self, job: &Arc<Job>) -> Result<CopyReply, Error> {
        let reply = match self.ensure(job, false).await {
            Err(Error::Store(StoreError::Unavailable { what })) => {
                tracing::debug!(what, "listing a rewritten file without the cache");
                // An old entry that could not be refreshed saves the rewrite.
                match Box::pin(self.resources.cache.entry(&job.name)).await {
                    Ok(Some((old, _))) => Ok(CopyReply::Unstored(old.into())),
                    _ => job.measure().await.map(CopyReply::Unstored),
                }
            }
            stored => stored.map(|entry| CopyReply::Stored(Box::new(entry))),
        };
        match reply {
            Err(error) if error.class() == ErrorClass::InvalidInput => Ok(CopyReply::Faulty(error)),
            reply => reply,
        }
    }

    /// Gets, in a cluster, the entry of a large file from the cache or from the file's owner.
    async fn ask_owner(&self, job: &Job) -> Result<Option<CopyReply>, Error> {
        let resources = &self.resources;
        let rules = &job.context.options;
        let cluster = resources.cluster.get().filter(|_| job.object.size >= DELEGATED_BYTES_MIN);
        let Some((cluster, table)) = cluster.zip(rules.table_id) else {
            return Ok(None);
        };
        if let Some(entry) = job.cached(false).await? {
            return Ok(Some(CopyReply::Stored(Box::new(entry))));
        }
        let entry = job.entry_of(Written::default()).await?;
        cluster
            .delegate(
                &resources.cache.gateway,
                CopyRequest {
                    table,
                    is_for_iceberg: rules.is_for_iceberg,
                    id: job.id.clone(),
                    entry,
                    party: Some(Party::current()),
                },
            )
            .await
    }

    /// Returns the entry of a copy, after rewriting the file if there is none. With `needs_file`, also if only the file was evicted.
    pub async fn ensure(&self, job: &Arc<Job>, needs_file: bool) -> Result<Entry, Error> {
        if let Some(entry) = job.cached(needs_file).await? {
            return Ok(entry);
        }
        let written = self.write_copies(vec![Arc::clone(job)], needs_file);
        let entry = written.await.pop().unwrap_or(Err(Error::Cancelled))?;
        // A pass may have read the entry for an earlier request, so that says nothing of its object now.
        Ok(Entry { stored: None, ..entry })
    }

    /// Writes these copies on this node, in as few passes as possible, and returns their entries. With `needs_file`, a copy is
    /// also written if it has an entry.
    pub async fn write_copies(
        &self,
        jobs: Vec<Arc<Job>>,
        needs_file: bool,
    ) -> Vec<Result<Entry, Error>> {
        self.passes.write_copies(jobs, needs_file).await
    }

    /// Returns the long listings of all nodes that respond within a second.
    pub async fn copy_progress(&self, view: &ControlView) -> Vec<CopyProgress> {
        let mut all = self.running.report();
        let mut calls = Vec::new();
        if let Some((cluster, holders)) = self.resources.cluster.get().zip(holders(view).ok()) {
            for node in holders.nodes().iter().filter(|node| **node != cluster.node) {
                calls.push(REPORT.call(&cluster.peers, *node, &(), REPORT_TIMEOUT));
            }
        }
        all.extend(join_all(calls).await.into_iter().flatten().flatten());
        all
    }
}
