//! One backup: takes snapshots of all groups that show one instant, and streams them to the location.
//!
//! Every group is frozen, and then asked whether it has committed anything since. If none has, the snapshots are the
//! state of the store between those two rounds, as a power cut would have left it. A short pause of writes lets this
//! succeed under load, but correctness does not depend on it: a pause that ends early only costs an attempt.

use super::Backups;
use super::exports::{Exports, LEASE, Request, UNCHANGED};
use super::state::Run;
use crate::sealing::SealingKeys;
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use lakeport_backup::{Recipient, Repository, Summary, Writer};
use lakeport_cluster::{ExportReader, GroupExport};
use lakeport_env::{Backoff, retry};
use lakeport_metadata::Plane;
use lakeport_metadata::control::{ClusterMap, ControlView, IndexGroup};
use lakeport_metadata::index::IndexMachine;
use lakeport_proto::control::NodeState;
use lakeport_proto::index::{GroupStatus, ListBodies, answer, query};
use lakeport_rpc::{Frame, Lane};
use lakeport_types::{BucketId, BucketName, IndexGroupId, NodeId, Secret};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The longest pause of writes in each attempt. A pause takes a few round trips, so only a fault or overload reaches this.
const PAUSE_LIMITS: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(3));
/// Between attempts, elections finish and the queues drain.
const CUT_RETRIES: Backoff =
    Backoff::doubling(Duration::from_secs(1), Duration::from_secs(10)).attempts(12);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const CALL_RETRIES: Backoff = Backoff::constant(Duration::from_secs(1)).attempts(3);

pub(super) struct Job<'a> {
    backups: &'a Backups,
    run: &'a Run,
    /// Nodes that may have frozen a group for it.
    nodes: Mutex<BTreeSet<NodeId>>,
    n_attempts: AtomicU32,
}

/// Snapshots of all groups that fit together.
struct Frozen {
    control: GroupExport,
    feature_level: u32,
    audit_archive: Option<BucketId>,
    sealing_keys: Secret<String>,
    holders: BTreeMap<IndexGroupId, NodeId>,
}

impl<'a> Job<'a> {
    pub(super) fn new(backups: &'a Backups, run: &'a Run) -> Self {
        Self { backups, run, nodes: Mutex::default(), n_attempts: AtomicU32::new(0) }
    }

    pub(super) async fn write(
        &self,
        repository: &Repository,
        recipient: &Recipient,
    ) -> Result<Summary> {
        let written = tokio::select! {
            written = self.stream(repository, recipient) => written,
            never = self.renew() => match never {},
        };
        self.tell_all(Request::Release).await;
        written
    }

    async fn renew(&self) -> Infallible {
        loop {
            tokio::time::sleep(LEASE / 8).await;
            self.tell_all(Request::Renew).await;
        }
    }

    async fn tell_all(&self, request: Request) {
        let nodes = self.nodes.lock().clone();
        join_all(nodes.iter().map(|node| self.ask(*node, request, Bytes::new()))).await;
    }

    async fn stream(&self, repository: &Repository, recipient: &Recipient) -> Result<Summary> {
        let frozen = Box::pin(self.freeze()).await?;
        let mut objects = 0;
        for group in frozen.holders.keys() {
            let status = query::Kind::GroupStatus(GroupStatus {});
            if let answer::Kind::Status(status) = self.query(&frozen, *group, status).await? {
                let n_hidden = self.n_archive_objects(&frozen, *group).await?;
                objects += status.n_objects.saturating_sub(n_hidden);
            }
        }
        let summary = Summary {
            id: self.run.id.clone(),
            cluster: self.backups.node.cluster(),
            created_ms: self.run.started_ms,
            feature_level: frozen.feature_level,
            index_groups: frozen.holders.keys().map(|group| group.0).collect(),
            objects,
            key_id: String::new(),
            parts: 0,
            bytes: 0,
        };
        let mut writer = Writer::new(repository, summary, recipient, self.backups.random.as_ref())?;
        let mut frames = frozen.control.frames();
        while let Some(frame) = tokio::task::block_in_place(|| frames.next()) {
            writer.frame(Plane::Control, &frame?).await?;
        }
        drop((frames, frozen.control));
        for (group, node) in &frozen.holders {
            self.copy(*group, *node, &mut writer).await?;
        }
        Ok(writer.finish(&frozen.sealing_keys).await?)
    }

    /// The objects of the audit archive in a group. They are backed up, but no user knows of them.
    async fn n_archive_objects(&self, frozen: &Frozen, group: IndexGroupId) -> Result<u64> {
        let Some(bucket) = frozen.audit_archive else {
            return Ok(0);
        };
        let mut n_objects = 0;
        let mut after = Bytes::new();
        loop {
            let ask = query::Kind::ListBodies(ListBodies {
                bucket_id: bucket.0,
                after,
                max: 1,
                ..ListBodies::default()
            });
            let answer::Kind::Bodies(page) = self.query(frozen, group, ask).await? else {
                return Ok(n_objects);
            };
            n_objects += page.n_objects;
            if page.next.is_empty() {
                return Ok(n_objects);
            }
            after = page.next;
        }
    }

    async fn copy(&self, group: IndexGroupId, node: NodeId, writer: &mut Writer<'_>) -> Result<()> {
        let plane = Plane::Index(group);
        let mut reader = ExportReader::new(plane);
        for number in 0.. {
            let frame = self.insist(node, Request::Frame(group, number), Bytes::new());
            let frame = frame.await.with_context(|| format!("reading {plane}"))?;
            if frame.is_empty() {
                break;
            }
            reader.frame(&frame)?;
            writer.frame(plane, &frame).await?;
        }
        Ok(reader.finish()?)
    }

    async fn freeze(&self) -> Result<Frozen> {
        let mut retries = CUT_RETRIES.start();
        loop {
            let error = match self.try_cut(PAUSE_LIMITS.pause(retries.n_failed())).await {
                Ok(frozen) => return Ok(frozen),
                Err(error) => error,
            };
            tracing::info!(
                error = format!("{error:#}"),
                "an attempt at a backup's snapshots failed"
            );
            if !retries.wait().await {
                return Err(error.context(
                    "no consistent snapshot could be taken (`lakeport admin cluster groups ALIAS` shows whether every group has a leader)",
                ));
            }
        }
    }

    /// One attempt at snapshots of one instant.
    async fn try_cut(&self, limit: Duration) -> Result<Frozen> {
        let map = self.backups.view().await?.map()?.context("the store is not initialised")?;
        // A node that is recorded as down may still lead a group.
        let nodes: Vec<NodeId> = map.nodes.keys().copied().collect();
        // An idle store needs no pause. In a busy one, this finds the nodes that answer before any client waits for them.
        let trial = self.freeze_all(&BTreeMap::new()).await?;
        if self.is_unchanged(&trial).await? {
            return Ok(trial);
        }
        let nodes = self.broadcast(&nodes, Request::Renew, limit).await;
        let started = Instant::now();
        let paused = async {
            self.broadcast(&nodes, Request::Pause(limit), limit).await;
            let frozen = self.freeze_all(&trial.holders).await?;
            ensure!(
                self.is_unchanged(&frozen).await?,
                "a leader changed, or did not pause its writes"
            );
            anyhow::Ok(frozen)
        };
        let frozen = timeout(limit, Box::pin(paused)).await;
        self.broadcast(&nodes, Request::Resume, limit).await;
        tracing::info!(
            seconds = started.elapsed().as_secs_f64(),
            "writes were paused for a backup"
        );
        frozen.map_err(|_| anyhow!("the groups did not answer within {limit:?}"))?
    }

    /// Returns the nodes that answered in time.
    async fn broadcast(&self, nodes: &[NodeId], request: Request, limit: Duration) -> Vec<NodeId> {
        let calls = nodes.iter().map(|node| timeout(limit, self.ask(*node, request, Bytes::new())));
        let answers = join_all(calls).await;
        let answered = nodes.iter().zip(answers).filter(|(_, answer)| matches!(answer, Ok(Ok(_))));
        answered.map(|(node, _)| *node).collect()
    }

    /// Whether no group has committed anything since it was frozen.
    async fn is_unchanged(&self, frozen: &Frozen) -> Result<bool> {
        let calls = frozen
            .holders
            .iter()
            .map(|(group, node)| self.ask(*node, Request::Verify(*group), Bytes::new()));
        let (control, answers) =
            futures::future::try_join(self.export_control(), try_join_all(calls)).await?;
        Ok(control.applied_index() == frozen.control.applied_index()
            && answers.iter().all(|answer| *answer == UNCHANGED))
    }

    async fn export_control(&self) -> Result<GroupExport> {
        let control = self.backups.node.export(Plane::Control).await?;
        control.context("this node has no up-to-date copy of control state")
    }

    /// Freezes control state, and then every index group, if possible on its `preferred` node.
    async fn freeze_all(&self, preferred: &BTreeMap<IndexGroupId, NodeId>) -> Result<Frozen> {
        let backups = self.backups;
        let attempt = self.n_attempts.fetch_add(1, Ordering::Relaxed);
        // A rotation may add a key or drop one meanwhile.
        let keys_before = backups.keys.encode();
        let control = self.export_control().await?;
        let keys = SealingKeys::decode(&format!("{keys_before},{}", backups.keys.encode()))?;
        let view = ControlView::new(control.rows(), 0)?;
        keys.select(&view.sealing_key()?.key_id)?;
        let map = view.map()?.context("the store is not initialised")?;
        let holders = map.index_groups.values().map(|group| {
            let first = preferred.get(&group.id).copied().unwrap_or(backups.node.node());
            self.freeze_group(group, &map, first, attempt)
        });
        Ok(Frozen {
            holders: try_join_all(holders).await?.into_iter().collect(),
            control,
            feature_level: map.cluster.feature_level,
            audit_archive: view.bucket(BucketName::AUDIT_ARCHIVE)?.map(|bucket| bucket.id),
            sealing_keys: Secret::new(keys.encode()),
        })
    }

    /// Freezes a group on `first` if it can, else on another voter.
    async fn freeze_group(
        &self,
        group: &IndexGroup,
        map: &ClusterMap,
        first: NodeId,
        attempt: u32,
    ) -> Result<(IndexGroupId, NodeId)> {
        let is_down =
            |node: &NodeId| map.nodes.get(node).is_none_or(|n| n.state != NodeState::NodeUp);
        let mut nodes = [&group.voters[..], &group.former_voters[..]].concat();
        nodes.sort_by_key(|node| (*node != first, is_down(node), map.is_witness(*node)));
        let mut reasons = Vec::new();
        for node in nodes {
            self.nodes.lock().insert(node);
            let body = Bytes::copy_from_slice(&attempt.to_be_bytes());
            match self.ask(node, Request::Freeze(group.id), body).await {
                Ok(_) => return Ok((group.id, node)),
                Err(error) => reasons.push(error.to_string()),
            }
        }
        bail!("no node can provide index group {}: {}", group.id, reasons.join("; "))
    }

    async fn query(
        &self,
        frozen: &Frozen,
        group: IndexGroupId,
        query: query::Kind,
    ) -> Result<answer::Kind> {
        let node = frozen.holders.get(&group);
        let node = node.with_context(|| format!("there is no index group {group}"))?;
        let query = Bytes::from(IndexMachine::encode_query(query));
        Ok(IndexMachine::decode_answer(self.insist(*node, Request::Query(group), query).await?)?)
    }

    async fn insist(&self, node: NodeId, request: Request, body: Bytes) -> Result<Bytes> {
        retry(CALL_RETRIES, || self.ask(node, request, body.clone()), |_| true).await
    }

    async fn ask(&self, node: NodeId, request: Request, body: Bytes) -> Result<Bytes> {
        let backups = self.backups;
        let id = &self.run.id;
        let answer = match backups.peers.as_ref().filter(|_| node != backups.node.node()) {
            None => backups.exports.handle(id, request, body).await,
            Some(peers) => {
                let head = serde_json::to_vec(&(id, request))?.into();
                let frame = Frame { head, body };
                let answer = peers
                    .call(node, Lane::Calls, Exports::SERVICE, Exports::METHOD, frame, CALL_TIMEOUT)
                    .await;
                answer.map(|frame| frame.body).map_err(|error| error.to_string())
            }
        };
        answer.map_err(|why| anyhow!("node {node}: {why}"))
    }
}
