//! Removes the bytes of erased versions from the drives.
//!
//! An erasure only removes rows. The leader waits until their bodies have become garbage, and until that is collected. Each
//! node then punches all dead extents. Small objects are stored in rows, so it also truncates its Raft logs and compacts its
//! metadata.
//!
//! **Invariant:** an erasure is marked as purged only when every node has done all that after the collection.

use super::Space;
use lakeport_jobs::{Failure, Job};
use lakeport_kv::Kv;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ClusterMap;
use lakeport_proto::control::{ErasureRow, NodeState, Purge};
use std::cell::Cell;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_secs(2);
/// Snapshots and scans of the metadata that began before a purge get 30 seconds.
const READERS_POLL: Duration = Duration::from_millis(50);
const READERS_POLLS_MAX: u32 = 600;

impl Space {
    pub(super) async fn purge(self, job: Job) {
        job.allow_long_rounds();
        let mut seen = Vec::new();
        loop {
            let began = Instant::now();
            job.round(self.purge_round(&mut seen)).await;
            job.idle(job.pause(began.elapsed().max(EVERY))).await;
        }
    }

    /// `seen` has the erasures of the round before. A newer one may still be deleting copies in its request.
    async fn purge_round(&self, seen: &mut Vec<u64>) -> Result<(), Failure> {
        let view = self.metadata.control(Freshness::Confirmed).await?;
        let Some(map) = view.map()? else {
            return Ok(());
        };
        let mut rows = view.erasures(0)?;
        let is_standby = view.is_read_only();
        // A view would keep the erased rows from being compacted.
        drop(view);
        rows.retain(|row| {
            row.applied_ms != 0 && !row.purge.as_ref().is_some_and(|purge| purge.is_done)
        });
        let before = std::mem::replace(seen, rows.iter().map(|row| row.id).collect());
        rows.retain(|row| before.contains(&row.id));
        if self.is_leader() && !rows.is_empty() {
            self.advance(&map, &mut rows, is_standby).await?;
        }
        let node = self.node.node().0;
        rows.retain(|row| {
            row.purge
                .as_ref()
                .is_some_and(|purge| purge.is_collected && !purge.nodes.contains(&node))
        });
        if !rows.is_empty() {
            self.purge_node(&map).await?;
        }
        for mut row in rows {
            let purge = row.purge.get_or_insert_default();
            purge.nodes.push(node);
            purge.is_done = has_all_nodes(&map, purge);
            self.engine.record_erasure(row, Vec::new()).await?;
        }
        Ok(())
    }

    async fn advance(
        &self,
        map: &ClusterMap,
        rows: &mut [ErasureRow],
        is_standby: bool,
    ) -> Result<(), Failure> {
        // A standby rewrites files for its own recipients.
        for row in rows.iter().filter(|row| is_standby && row.purge.is_none()) {
            self.sharing.history.erasure.erase_copies_under(&row.bucket, &row.prefix).await?;
        }
        let groups = self.engine.space_of_groups(1).await?;
        let now_ms = groups.iter().map(|group| group.last_stamp_ms).max().unwrap_or(0).max(1);
        for row in rows {
            let mut purge = row.purge.clone().unwrap_or_default();
            let applied_ms = row.applied_ms.max(row.at_ms);
            if purge.released_ms != 0 {
                purge.is_collected |= groups
                    .iter()
                    .all(|group| group.garbage_since_ms.is_none_or(|ms| ms > purge.released_ms));
            } else if groups.iter().all(|group| {
                !group.is_releasing && group.backlog_since_ms.is_none_or(|ms| ms > applied_ms)
            }) {
                purge.released_ms = now_ms;
            }
            if purge.is_collected && !row.purge.as_ref().is_some_and(|before| before.is_collected) {
                self.engine.drop_released_parts(purge.released_ms).await?;
            }
            purge.is_done = has_all_nodes(map, &purge);
            if row.purge.replace(purge) != row.purge {
                self.engine.record_erasure(row.clone(), Vec::new()).await?;
            }
        }
        Ok(())
    }

    async fn purge_node(&self, map: &ClusterMap) -> Result<(), Failure> {
        for (id, known) in &map.drives {
            if known.node == self.node.node() && !known.is_given_up() {
                let drive = self.drives.shards().drive(*id).ok_or_else(|| {
                    format!("drive {} is offline: bring it back, or replace it", known.label)
                })?;
                drive.purge().await.map_err(|error| format!("drive {}: {error}", known.label))?;
            }
        }
        self.node.purge_logs().await?;
        let kv = Arc::clone(&self.kv);
        let n_waits = Cell::new(0);
        // The thread stops waiting when this call is dropped, as at a shutdown.
        let (_waiting, dropped) = mpsc::channel::<()>();
        let wait = move || {
            dropped.recv_timeout(READERS_POLL) == Err(RecvTimeoutError::Timeout)
                && n_waits.replace(n_waits.get() + 1) < READERS_POLLS_MAX
        };
        Ok(tokio::task::spawn_blocking(move || kv.purge(&wait)).await??)
    }
}

fn has_all_nodes(map: &ClusterMap, purge: &Purge) -> bool {
    map.nodes
        .values()
        .all(|node| node.state == NodeState::NodeRemoved || purge.nodes.contains(&node.id.0))
}
