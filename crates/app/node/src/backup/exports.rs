//! Index groups that this node has frozen for a backup, which may run here or on another node.

use async_trait::async_trait;
use bytes::Bytes;
use lakeport_backup::BackupId;
use lakeport_cluster::{ClusterNode, Frames, GroupExport};
use lakeport_metadata::index::IndexMachine;
use lakeport_metadata::{Plane, StateMachine};
use lakeport_rpc::{Caller, Frame, Refusal, Service};
use lakeport_types::IndexGroupId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Frozen groups keep old rows alive, so those of a backup that has gone silent are released.
pub(super) const LEASE: Duration = Duration::from_mins(2);

pub(super) const UNCHANGED: &[u8] = b"unchanged";

/// What a backup asks of a node. Each may be repeated.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Request {
    /// Freezes a group, in place of an earlier attempt. The body is the attempt's number, if the sender counts them.
    Freeze(IndexGroupId),
    /// Answers [`UNCHANGED`] if the group has committed nothing since it was frozen.
    Verify(IndexGroupId),
    /// Delays the writes of the groups that the node leads, for at most this long.
    Pause(Duration),
    Resume,
    /// Answers the encoded query in the body from the frozen rows.
    Query(IndexGroupId),
    /// The frame with this number, which is the next or the last one. Empty after the end.
    Frame(IndexGroupId, u64),
    Renew,
    Release,
}

pub(super) struct Exports {
    node: Arc<ClusterNode>,
    backups: Mutex<BTreeMap<BackupId, Lease>>,
}

struct Lease {
    renewed: Instant,
    /// With the attempt that froze each.
    groups: BTreeMap<IndexGroupId, (u32, Arc<Mutex<Frozen>>)>,
}

struct Frozen {
    export: GroupExport,
    frames: Frames,
    sent: u64,
    last: Bytes,
}

impl Exports {
    pub(super) const SERVICE: &'static str = "backup";
    pub(super) const METHOD: &'static str = "export";

    pub(super) fn new(node: Arc<ClusterNode>) -> Self {
        Self { node, backups: Mutex::default() }
    }

    pub(super) fn release_expired(&self) {
        self.backups.lock().retain(|_, lease| lease.renewed.elapsed() < LEASE);
    }

    pub(super) async fn handle(
        &self,
        id: &BackupId,
        request: Request,
        body: Bytes,
    ) -> Result<Bytes, String> {
        if let Some(lease) = self.backups.lock().get_mut(id) {
            lease.renewed = Instant::now();
        }
        match request {
            Request::Freeze(group) => {
                let attempt = body.first_chunk().copied().map_or(0, u32::from_be_bytes);
                self.freeze(id, group, attempt).await?;
            }
            Request::Verify(group) => {
                let frozen_at = self.frozen(id, group)?.lock().export.applied_index();
                if self.export(group).await?.applied_index() == frozen_at {
                    return Ok(Bytes::from_static(UNCHANGED));
                }
            }
            Request::Pause(limit) => self.node.pause_writes(limit).await,
            Request::Resume => self.node.resume_writes(),
            Request::Query(group) => {
                let query = move |frozen: &mut Frozen| {
                    let answer = IndexMachine::new(group).query(&*frozen.export.rows(), &body);
                    answer.map(Bytes::from).map_err(|error| error.to_string())
                };
                return self.read(id, group, query).await;
            }
            Request::Frame(group, number) => {
                return self.read(id, group, move |frozen| frozen.frame(number)).await;
            }
            Request::Renew => {}
            Request::Release => drop(self.backups.lock().remove(id)),
        }
        Ok(Bytes::new())
    }

    async fn export(&self, group: IndexGroupId) -> Result<GroupExport, String> {
        let export = self.node.export(Plane::Index(group)).await;
        let export = export.map_err(|error| error.to_string())?;
        Ok(export.ok_or("it has no up-to-date copy")?)
    }

    async fn freeze(&self, id: &BackupId, group: IndexGroupId, attempt: u32) -> Result<(), String> {
        let export = self.export(group).await?;
        let frozen = Frozen { frames: export.frames(), export, sent: 0, last: Bytes::new() };
        let mut backups = self.backups.lock();
        let lease = backups
            .entry(id.clone())
            .or_insert_with(|| Lease { renewed: Instant::now(), groups: BTreeMap::new() });
        // The request of an abandoned attempt may arrive late, and must not replace a verified snapshot.
        if lease.groups.get(&group).is_none_or(|(latest, _)| *latest <= attempt) {
            lease.groups.insert(group, (attempt, Arc::new(Mutex::new(frozen))));
        }
        Ok(())
    }

    fn frozen(&self, id: &BackupId, group: IndexGroupId) -> Result<Arc<Mutex<Frozen>>, String> {
        let found = self.backups.lock().get(id).and_then(|lease| lease.groups.get(&group).cloned());
        Ok(found.ok_or("its snapshot is gone")?.1)
    }

    async fn read(
        &self,
        id: &BackupId,
        group: IndexGroupId,
        read: impl FnOnce(&mut Frozen) -> Result<Bytes, String> + Send + 'static,
    ) -> Result<Bytes, String> {
        let frozen = self.frozen(id, group)?;
        let reading = tokio::task::spawn_blocking(move || read(&mut frozen.lock()));
        reading.await.map_err(|error| error.to_string())?
    }
}

impl Frozen {
    fn frame(&mut self, number: u64) -> Result<Bytes, String> {
        if number == self.sent {
            let next = self.frames.next().transpose();
            self.last = next.map_err(|error| error.to_string())?.unwrap_or_default();
            self.sent += 1;
        }
        if self.sent.checked_sub(1) == Some(number) {
            Ok(self.last.clone())
        } else {
            Err(format!("frame {number} is not the next one"))
        }
    }
}

#[async_trait]
impl Service for Exports {
    async fn call(
        &self,
        _: Caller,
        _: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        let head = serde_json::from_slice(&request.head);
        let (id, requested): (BackupId, Request) =
            head.map_err(|error| Refusal::NotUnderstood(error.to_string()))?;
        let body = self.handle(&id, requested, request.body).await;
        Ok(Frame { head: Bytes::new(), body: body.map_err(Refusal::NotNow)? })
    }
}
