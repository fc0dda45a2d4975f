//! Shares items out over the nodes, each of which reads and sends its own.

use super::{Link, Session};
use crate::error::{Error, Result};
use crate::node::{Replication, lanes, map_of, run_all};
use crate::peers::TRANSFER;
use crate::target::Items;
use crate::versions::Loaded;
use crate::wire::{Action, Batch, Item, Transfer};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use lakeport_metadata::index::limits::MAX_FOUND_VERSIONS;
use lakeport_metadata::index::pointer_folder;
use lakeport_object::BodyStream;
use lakeport_proto::control::NodeState;
use lakeport_settings::REPLICATION_UPLOAD_PRIORITY;
use lakeport_types::NodeId;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A batch ends at this size, so that large objects go side by side.
const BATCH_BYTES: u64 = 16 << 20;
/// Each is one connection.
const BATCHES_PER_NODE: usize = 8;
/// How long a node gets no work after it has failed.
const AVOID_FOR: Duration = Duration::from_secs(20);
/// The largest object may be in a batch. A stalled one fails by itself.
const TRANSFER_TIME_MAX: Duration = Duration::from_hours(48);
/// Pieces that wait for the bandwidth limit, and how far a sender may catch up after a pause.
const PIECE_BYTES: usize = 64 << 10;
const BURST: Duration = Duration::from_millis(100);

fn batches(items: Vec<Item>) -> Vec<Vec<Item>> {
    let (mut batches, mut bytes) = (Vec::<Vec<Item>>::new(), 0);
    for item in items {
        let size = if item.is_put() { item.size } else { 0 };
        bytes += size;
        match batches.last_mut() {
            Some(last) if last.len() < MAX_FOUND_VERSIONS && bytes <= BATCH_BYTES => {
                last.push(item)
            }
            _ => {
                bytes = size;
                batches.push(vec![item]);
            }
        }
    }
    batches
}

impl Session<'_> {
    /// Sends what a listing has found, in any order.
    pub(super) async fn send_as(&self, action: Action, items: Vec<Item>) -> Result<()> {
        let items = items.into_iter().map(|item| Item {
            action: action.into(),
            object: None,
            parts: Vec::new(),
            ..item
        });
        self.send(items.collect(), false).await
    }

    /// Ordered items keep their order within each folder.
    pub(super) async fn send(&self, items: Vec<Item>, is_ordered: bool) -> Result<()> {
        if items.is_empty() {
            return Ok(());
        }
        let nodes = self.nodes().await?;
        let at_once = BATCHES_PER_NODE * nodes.len();
        let batches = match is_ordered {
            true => lanes(at_once, items, |item| pointer_folder(&item.key).unwrap_or_default()),
            false => batches(items),
        };
        let bandwidth = self.config().bandwidth.div_ceil(nodes.len().min(batches.len()) as u64);
        let mut work = Vec::new();
        for (items, node) in batches.into_iter().zip(nodes.into_iter().cycle()) {
            let batch = Batch { session: self.state.session, is_ordered, n_items: 0 };
            work.push(
                self.transfer_on(
                    node,
                    Transfer {
                        replica: self.link.config.name().to_owned(),
                        batch,
                        items,
                        bandwidth,
                        pause_max_ms: 0,
                    },
                )
                .boxed(),
            );
        }
        run_all(at_once, work).await.map(drop)
    }

    /// The nodes to use, beginning at a random one.
    async fn nodes(&self) -> Result<Vec<NodeId>> {
        let map = map_of(&self.node.recent_view().await?)?;
        let mut failed = self.link.failed.lock();
        failed.retain(|_, at| at.elapsed() < AVOID_FOR);
        let up = map
            .nodes
            .values()
            .filter(|node| node.state == NodeState::NodeUp && !failed.contains_key(&node.id));
        let mut nodes: Vec<NodeId> = up.map(|node| node.id).collect();
        if nodes.is_empty() {
            nodes.push(self.node.deps.node);
        }
        let first = usize::from(u16::from_le_bytes(self.node.random())) % nodes.len();
        nodes.rotate_left(first);
        Ok(nodes)
    }

    async fn transfer_on(&self, node: NodeId, mut transfer: Transfer) -> Result<()> {
        let lag_max = REPLICATION_UPLOAD_PRIORITY.get(&self.node.recent_view().await?);
        if let Some(lag_max) = lag_max.filter(|_| self.checkpoint.comparison.is_none()) {
            let lag_ms = self.node.now_ms().saturating_sub(self.checkpoint.as_of_ms);
            transfer.pause_max_ms = (lag_max.as_secs() * 1_000).saturating_sub(lag_ms);
        }
        let result = match node == self.node.deps.node {
            true => self.node.transfer(transfer).await,
            false => {
                self.node.ask(node, TRANSFER, transfer.encode_to_vec(), TRANSFER_TIME_MAX).await
            }
        };
        result.inspect_err(|_| {
            self.link.failed.lock().insert(node, Instant::now());
        })
    }
}

impl Replication {
    /// Sends one batch from this node.
    pub(crate) async fn transfer(self: &Arc<Self>, transfer: Transfer) -> Result<()> {
        let allowed = Duration::from_millis(transfer.pause_max_ms);
        if !self.saturation.pause(allowed, || self.deps.engine.n_uploads()).await.is_zero() {
            metrics::counter!("lakeport_replication_paused_batches_total", "replica" => transfer.replica.clone()).increment(1);
        }
        let link = self.link(&self.view().await?, &transfer.replica)?;
        let (found, mut items) = (self.find(&transfer.items).await?, Vec::new());
        for (mut item, version) in transfer.items.into_iter().zip(found) {
            item.object = version.object;
            match (item.action(), &mut item.object) {
                // Its bucket was deleted, or the log has overflowed. No pointer may follow it.
                (Action::Put, None) => {
                    return Err(
                        Error::failed("it was deleted before it was sent").about(item.path())
                    );
                }
                // Its removal may have been sent already.
                (Action::Put, Some(marker))
                    if marker.delete_marker
                        && !marker.is_null_version
                        && version.removed_order > 0
                        && !transfer.batch.is_ordered =>
                {
                    continue;
                }
                (Action::Repair | Action::Update, None) => continue,
                (Action::Update, Some(object)) => object.body = None,
                _ => {}
            }
            items.push(item);
        }
        let (n_items, bytes) = (
            items.len() as u64,
            items.iter().filter(|item| item.is_put()).map(|item| item.size).sum(),
        );
        let pacer = Pacer { link: Arc::clone(&link), bandwidth: transfer.bandwidth };
        link.target
            .apply(Batch { n_items, ..transfer.batch }, pacer.load_all(Arc::clone(self), items))
            .await?;
        metrics::counter!("lakeport_replication_sent_changes_total", "replica" => transfer.replica.clone()).increment(n_items);
        metrics::counter!("lakeport_replication_sent_bytes_total", "replica" => transfer.replica)
            .increment(bytes);
        Ok(())
    }
}

/// Keeps this node within its part of a replica's bandwidth.
#[derive(Clone)]
struct Pacer {
    link: Arc<Link>,
    bandwidth: u64,
}

impl Pacer {
    fn load_all(self, node: Arc<Replication>, items: Vec<Item>) -> Items {
        Box::pin(stream::iter(items).then(move |item| self.clone().load(Arc::clone(&node), item)))
    }

    async fn load(self, node: Arc<Replication>, item: Item) -> Result<Loaded> {
        let mut loaded = node.load(item).await?;
        if self.bandwidth > 0 {
            loaded.bodies = loaded.bodies.into_iter().map(|body| self.clone().pace(body)).collect();
            let bytes = loaded.item.encoded_len();
            self.wait(bytes).await;
        }
        Ok(loaded)
    }

    fn wait(&self, bytes: usize) -> tokio::time::Sleep {
        let (mut next, now) = (self.link.next_send.lock(), Instant::now());
        *next = (*next).max(now.checked_sub(BURST).unwrap_or(now))
            + Duration::from_secs_f64(bytes as f64 / self.bandwidth as f64);
        tokio::time::sleep_until(*next)
    }

    fn pace(self, body: BodyStream) -> BodyStream {
        let pieces = body.flat_map(|bytes| {
            stream::iter(match bytes {
                Ok(bytes) => {
                    bytes.chunks(PIECE_BYTES).map(|piece| Ok(bytes.slice_ref(piece))).collect()
                }
                Err(error) => vec![Err(error)],
            })
        });
        Box::pin(
            pieces
                .then(move |piece| self.wait(piece.as_ref().map_or(0, Bytes::len)).map(|()| piece)),
        )
    }
}
