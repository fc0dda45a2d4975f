use super::{GroupState, SnapshotData};
use crate::blocking::blocking;
use crate::types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig};
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, RaftSnapshotBuilder};
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// Entries applied in one batch of the store, so that their changes fit into memory and into a
/// batch even when a long log is replayed.
const APPLY_ENTRIES: usize = 256;
const APPLY_BYTES: usize = 4 * 1024 * 1024;

/// Up to here a batch is applied where it is: about a millisecond of work.
const INLINE_ENTRIES: usize = 16;
const INLINE_BYTES: usize = 256 * 1024;

/// A group's state as openraft drives it.
pub(crate) struct RaftMachine {
    state: Arc<GroupState>,
}

/// Marks the present state as a snapshot. Nothing is copied.
pub(crate) struct SnapshotMarker {
    state: Arc<GroupState>,
}

type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;

impl RaftMachine {
    pub(crate) fn new(state: Arc<GroupState>) -> Self {
        Self { state }
    }

    fn apply_chunk(&self, chunk: &mut Chunk) -> io::Result<()> {
        if chunk.entries.is_empty() {
            return Ok(());
        }
        let outcomes = if chunk.is_large() {
            blocking(|| self.state.apply(&chunk.entries))?
        } else {
            self.state.apply(&chunk.entries)?
        };
        for (responder, outcome) in chunk.responders.drain(..).zip(outcomes) {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        *chunk = Chunk::default();
        Ok(())
    }
}

#[derive(Default)]
struct Chunk {
    entries: Vec<Entry>,
    responders: Vec<Option<ApplyResponder<TypeConfig>>>,
    bytes: usize,
}

impl Chunk {
    fn push(&mut self, pending: EntryResponder<TypeConfig>) {
        let (entry, responder) = pending;
        if let Payload::Normal(batch) = &entry.payload {
            self.bytes += batch.encoded().len();
        }
        self.entries.push(entry);
        self.responders.push(responder);
    }

    /// Whether applying takes so long that other tasks should not wait behind it. For less, moving
    /// them to another thread costs more than it saves.
    fn is_large(&self) -> bool {
        self.entries.len() > INLINE_ENTRIES || self.bytes > INLINE_BYTES
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= APPLY_ENTRIES || self.bytes >= APPLY_BYTES
    }
}

impl RaftStateMachine<TypeConfig> for RaftMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotMarker;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.state.applied())
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut chunk = Chunk::default();
        while let Some(item) = entries.next().await {
            chunk.push(item?);
            if chunk.is_full() {
                self.apply_chunk(&mut chunk)?;
            }
        }
        self.apply_chunk(&mut chunk)
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        SnapshotMarker { state: self.state.clone() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let started = Instant::now();
        self.state.install(meta, snapshot)?;
        let plane = self.state.plane();
        metrics::histogram!("lakeport_raft_snapshot_duration_seconds", "group" => plane.to_string())
            .record(started.elapsed().as_secs_f64());
        tracing::info!(%plane, last = ?meta.last_log_id, "installed a snapshot");
        Ok(())
    }

    /// The state as it is now: it may be newer than the last marker, and is never older.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let (meta, snapshot) = blocking(|| self.state.snapshot())?;
        Ok(meta.last_log_id.is_some().then_some(Snapshot { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotMarker {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (meta, snapshot) = blocking(|| self.state.snapshot())?;
        Ok(Snapshot { meta, snapshot })
    }
}
