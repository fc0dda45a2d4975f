//! One backup: freezes all groups at nearly the same moment, and streams them to the location.

use super::Backups;
use super::exports::{Exports, LEASE, Request};
use super::state::Run;
use crate::sealing::SealingKeys;
use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use lakeport_backup::{Changes, Probe, Recipient, Repository, Summary, Writer};
use lakeport_cluster::{ExportReader, GroupExport};
use lakeport_env::{Backoff, retry};
use lakeport_metadata::Plane;
use lakeport_metadata::control::{ClusterMap, ControlView, IndexGroup};
use lakeport_metadata::index::IndexMachine;
use lakeport_metadata::ranges::backup_stamp;
use lakeport_proto::control::NodeState;
use lakeport_proto::index::{GroupStatus, ListBodies, answer, query};
use lakeport_rpc::{Frame, Lane};
use lakeport_types::{BucketId, BucketName, IndexGroupId, NodeId, Secret};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

/// Attempts that accept no change of a bucket or table, and all attempts.
const QUIET_ATTEMPTS: u32 = 5;
const ATTEMPTS: u32 = 50;
const PAUSE: Duration = Duration::from_millis(50);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const CALL_RETRIES: Backoff = Backoff::constant(Duration::from_secs(1)).attempts(3);

pub(super) struct Job<'a> {
    backups: &'a Backups,
    run: &'a Run,
    /// Nodes that may have frozen a group for it.
    nodes: Mutex<BTreeSet<NodeId>>,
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
        Self { backups, run, nodes: Mutex::default() }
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
        let frozen = self.freeze().await?;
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
        let (mut n_objects, mut after) = (0, Bytes::new());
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
        let _paused = self.backups.engine.pause_range_moves().await;
        for attempt in 0..ATTEMPTS {
            if let Some(frozen) = self.try_freeze(attempt < QUIET_ATTEMPTS).await? {
                return Ok(frozen);
            }
            tokio::time::sleep(PAUSE * (1 + attempt / QUIET_ATTEMPTS)).await;
        }
        bail!(
            "buckets or table files were deleted, or key ranges moved, during each of {ATTEMPTS} attempts at a consistent snapshot"
        )
    }

    async fn try_freeze(&self, must_be_quiet: bool) -> Result<Option<Frozen>> {
        let backups = self.backups;
        let client = backups.node.client();
        let stamp = backup_stamp(&*client).await?;
        // A rotation may add a key or drop one meanwhile.
        let keys_before = backups.keys.encode();
        let control = backups.node.export(Plane::Control).await?;
        let control = control.context("this node has no up-to-date copy of control state")?;
        let keys = SealingKeys::decode(&format!("{keys_before},{}", backups.keys.encode()))?;
        let view = ControlView::new(control.rows(), 0)?;
        keys.select(&view.sealing_key()?.key_id)?;
        let map = view.map()?.context("the store is not initialised")?;
        let holders = map.index_groups.values().map(|group| self.freeze_group(group, &map));
        let frozen = Frozen {
            holders: try_join_all(holders).await?.into_iter().collect(),
            control,
            feature_level: map.cluster.feature_level,
            audit_archive: view.bucket(BucketName::AUDIT_ARCHIVE)?.map(|bucket| bucket.id),
            sealing_keys: Secret::new(keys.encode()),
        };
        // Otherwise a key range, or a reference across groups, may be in two snapshots or in none.
        if backup_stamp(&*client).await? != stamp {
            return Ok(None);
        }
        let later = backups.view().await?;
        let probes = match tokio::task::block_in_place(|| Changes::between(&view, &later))? {
            Changes::Rows(probes) if probes.is_empty() || !must_be_quiet => probes,
            _ => return Ok(None),
        };
        for probe in probes {
            if !Probe::succeeded(&self.query(&frozen, probe.group, probe.query).await?) {
                return Ok(None);
            }
        }
        Ok(Some(frozen))
    }

    /// Freezes a group on this node if it can, else on another voter.
    async fn freeze_group(
        &self,
        group: &IndexGroup,
        map: &ClusterMap,
    ) -> Result<(IndexGroupId, NodeId)> {
        let is_down =
            |node: &NodeId| map.nodes.get(node).is_none_or(|n| n.state != NodeState::NodeUp);
        let mut nodes = [&group.voters[..], &group.former_voters[..]].concat();
        nodes.sort_by_key(|node| (*node != self.backups.node.node(), is_down(node)));
        let mut reasons = Vec::new();
        for node in nodes {
            self.nodes.lock().insert(node);
            match self.ask(node, Request::Freeze(group.id), Bytes::new()).await {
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
        let (backups, id) = (self.backups, &self.run.id);
        let answer = match backups.peers.as_ref().filter(|_| node != backups.node.node()) {
            None => backups.exports.handle(id, request, body).await,
            Some(peers) => {
                let head = serde_json::to_vec(&(id, request))?.into();
                let (call, frame) = ((Exports::SERVICE, Exports::METHOD), Frame { head, body });
                let answer = peers.call(node, Lane::Calls, call, frame, CALL_TIMEOUT).await;
                answer.map(|frame| frame.body).map_err(|error| error.to_string())
            }
        };
        answer.map_err(|why| anyhow!("node {node}: {why}"))
    }
}
