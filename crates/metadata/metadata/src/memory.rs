use crate::control::{ControlMachine, ControlView};
use crate::index::IndexMachine;
use crate::{
    ApplyContext, ApplyError, ClockGuard, Freshness, MetadataClient, MetadataError, Overlay, Plane,
    StateMachine,
};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_env::{Clock, SystemClock};
use lakeport_kv::{Direction, Durability, Family, Kv, MemKv, WriteBatch};
use lakeport_proto::{control, index};
use lakeport_types::{IndexGroupId, TimestampMs};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Bound::Unbounded;
use std::sync::Arc;

const ROWS: Family = Family("rows");

/// A [`MetadataClient`] without Raft: the same state machines over rows in memory, one after the
/// other. For tests of the layers above.
///
/// The stamp of a command is the clock's wall time, but never before the last one.
///
/// # Durability
/// None: everything is gone with the value.
pub struct MemoryMetadata {
    control: Store,
    groups: Vec<Store>,
    clock: Arc<dyn Clock>,
    guard: Arc<ClockGuard>,
    faults: Mutex<VecDeque<Fault>>,
}

/// What the next proposal to an index group meets. Queries are never disturbed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// [`MetadataError::Unavailable`]; nothing is applied.
    Unavailable,
    /// [`MetadataError::OutcomeUnknown`], and the command is applied.
    UnknownApplied,
    /// [`MetadataError::OutcomeUnknown`], and the command is lost.
    UnknownLost,
}

impl MemoryMetadata {
    /// Empty metadata with index groups 0 to `n_index_groups - 1`, on the machine's clock.
    pub fn new(n_index_groups: u32) -> Self {
        Self::with_clock(n_index_groups, Arc::new(SystemClock::new()))
    }

    /// As [`Self::new`], on a clock that a test moves.
    pub fn with_clock(n_index_groups: u32, clock: Arc<dyn Clock>) -> Self {
        let group = |id| {
            let group = IndexGroupId(id);
            Store::new(Plane::Index(group), Box::new(IndexMachine::new(group)))
        };
        let guard = ClockGuard::new(clock.clone(), TimestampMs(0));
        guard.observe(None);
        Self {
            guard,
            control: Store::new(Plane::Control, Box::new(ControlMachine)),
            groups: (0..n_index_groups).map(group).collect(),
            clock,
            faults: Mutex::default(),
        }
    }

    /// An independent copy, in which each group has the state that it has in `source(plane)`.
    pub fn copy_from<'a>(source: impl Fn(Plane) -> &'a Self) -> Result<Self, MetadataError> {
        let first = source(Plane::Control);
        let n_groups = u32::try_from(first.groups.len()).unwrap_or(u32::MAX);
        let copy = Self::with_clock(n_groups, first.clock.clone());
        for store in copy.groups.iter().chain([&copy.control]) {
            let original = match store.plane {
                Plane::Control => &first.control,
                Plane::Index(group) => source(store.plane).group(group)?,
            };
            store.fill_from(original).map_err(|e| store.failed(&e))?;
        }
        Ok(copy)
    }

    /// Accepts the wall clock after a jump, as an operator does.
    pub fn confirm_clock(&self) {
        if let Some(row) = self.guard.confirmation() {
            self.guard.assume(row);
        }
    }

    /// Lets a coming proposal to an index group meet a fault; faults are met in this order.
    pub fn inject(&self, fault: Fault) {
        self.faults.lock().push_back(fault);
    }

    fn group(&self, group: IndexGroupId) -> Result<&Store, MetadataError> {
        let at = usize::try_from(group.0).unwrap_or(usize::MAX);
        self.groups.get(at).ok_or(MetadataError::NoSuchGroup { plane: Plane::Index(group) })
    }
}

#[async_trait]
impl MetadataClient for MemoryMetadata {
    fn clock(&self) -> &ClockGuard {
        &self.guard
    }

    async fn propose_index(
        &self,
        group: IndexGroupId,
        command: index::command::Kind,
    ) -> Result<index::outcome::Kind, MetadataError> {
        let store = self.group(group)?;
        let fault = self.faults.lock().pop_front();
        let plane = store.plane;
        let unknown = MetadataError::OutcomeUnknown { plane, reason: "injected" };
        match fault {
            Some(Fault::Unavailable) => {
                return Err(MetadataError::Unavailable { plane, reason: "injected" });
            }
            Some(Fault::UnknownLost) => return Err(unknown),
            Some(Fault::UnknownApplied) | None => {}
        }
        let command = IndexMachine::encode_timed(command, Some(self.guard.command_time()));
        let outcome = store.propose(&command, self.clock.wall())?;
        if fault.is_some() {
            return Err(unknown);
        }
        IndexMachine::decode_outcome(&outcome).map_err(|e| store.failed(&e))
    }

    async fn query_index(
        &self,
        group: IndexGroupId,
        query: index::query::Kind,
    ) -> Result<index::answer::Kind, MetadataError> {
        let store = self.group(group)?;
        let answer = store.query(&IndexMachine::encode_query(query))?;
        IndexMachine::decode_answer(answer).map_err(|e| store.failed(&e))
    }

    async fn propose_control(
        &self,
        command: control::command::Kind,
    ) -> Result<control::outcome::Kind, MetadataError> {
        let outcome = self.control.propose(&ControlMachine::encode(command), self.clock.wall())?;
        ControlMachine::decode_outcome(&outcome).map_err(|e| self.control.failed(&e))
    }

    async fn control(&self, _freshness: Freshness) -> Result<ControlView, MetadataError> {
        // The lock keeps the applied index and the snapshot together.
        let state = self.control.state.lock();
        let rows = self.control.kv.snapshot(ROWS).map_err(|e| self.control.failed(&e.into()))?;
        let view = ControlView::new(rows, state.index).map(|view| view.with_clock(&self.guard));
        view.map_err(|e| MetadataError::Corrupt { plane: Plane::Control, what: e.to_string() })
    }
}

struct Store {
    plane: Plane,
    machine: Box<dyn StateMachine>,
    kv: MemKv,
    state: Mutex<Applied>,
}

#[derive(Clone, Default)]
struct Applied {
    index: u64,
    stamp: TimestampMs,
    /// What stopped the machine, if anything did.
    stopped: Option<String>,
}

impl Store {
    fn new(plane: Plane, machine: Box<dyn StateMachine>) -> Self {
        Self { plane, machine, kv: MemKv::new(), state: Mutex::default() }
    }

    fn fill_from(&self, original: &Self) -> Result<(), ApplyError> {
        let state = original.state.lock();
        let mut batch = WriteBatch::new();
        for row in original.kv.rows(ROWS).scan(Unbounded, Unbounded, Direction::Forward) {
            let (key, value) = row?;
            batch.put(ROWS, key, value);
        }
        self.state.lock().clone_from(&state);
        Ok(self.kv.write(batch, Durability::Buffered)?)
    }

    fn propose(&self, command: &[u8], now: TimestampMs) -> Result<Vec<u8>, MetadataError> {
        let mut state = self.state.lock();
        if let Some(reason) = &state.stopped {
            return Err(MetadataError::Fatal { plane: self.plane, reason: reason.clone() });
        }
        let applied = self.apply(&mut state, command, now);
        applied.map_err(|e| {
            state.stopped = Some(e.to_string());
            self.failed(&e)
        })
    }

    fn apply(
        &self,
        state: &mut Applied,
        command: &[u8],
        now: TimestampMs,
    ) -> Result<Vec<u8>, ApplyError> {
        let rows = self.kv.rows(ROWS);
        let mut overlay = Overlay::new(&*rows);
        let ctx = ApplyContext {
            index: state.index + 1,
            term: 1,
            stamp: now.max(TimestampMs(state.stamp.0.saturating_add(1))),
        };
        let outcome = self.machine.apply(&mut overlay, ctx, command)?;
        let mut batch = WriteBatch::new();
        for (key, change) in overlay.into_changes() {
            match change {
                Some(value) => batch.put(ROWS, key, value),
                None => batch.delete(ROWS, key),
            }
        }
        self.kv.write(batch, Durability::Buffered)?;
        (state.index, state.stamp) = (ctx.index, ctx.stamp);
        Ok(outcome)
    }

    fn query(&self, query: &[u8]) -> Result<Bytes, MetadataError> {
        let rows = self.kv.snapshot(ROWS).map_err(|e| self.failed(&e.into()))?;
        let answer = self.machine.query(&*rows, query);
        answer.map(Bytes::from).map_err(|e| self.failed(&e))
    }

    fn failed(&self, e: &ApplyError) -> MetadataError {
        MetadataError::Corrupt { plane: self.plane, what: e.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::ManualClock;
    use lakeport_proto::index::{
        CreateBucket, GetBucket, answer::Kind as Answer, command::Kind as Command,
        outcome::Kind as Outcome, query::Kind as Query,
    };
    use std::time::Duration;

    const GROUP: IndexGroupId = IndexGroupId(1);

    fn create(bucket_id: u64) -> Command {
        Command::CreateBucket(CreateBucket {
            bucket_id,
            name: format!("bucket-{bucket_id}"),
            ..CreateBucket::default()
        })
    }

    async fn created_ms(metadata: &MemoryMetadata, bucket_id: u64) -> Option<u64> {
        let query = Query::GetBucket(GetBucket { bucket_id });
        match metadata.query_index(GROUP, query).await.unwrap() {
            Answer::Bucket(row) => Some(row.created_ms),
            Answer::Missing(_) => None,
            answer => panic!("{answer:?}"),
        }
    }

    #[tokio::test]
    async fn stamps_follow_the_clock_but_never_go_back() {
        let clock = Arc::new(ManualClock::at(TimestampMs(1_000)));
        let metadata = MemoryMetadata::with_clock(2, clock.clone());
        let outcome = metadata.propose_index(GROUP, create(1)).await.unwrap();
        assert!(matches!(outcome, Outcome::Bucket(_)));
        clock.set_wall(TimestampMs(5));
        metadata.propose_index(GROUP, create(2)).await.unwrap();
        clock.advance(Duration::from_secs(60));
        metadata.propose_index(GROUP, create(3)).await.unwrap();
        assert_eq!(created_ms(&metadata, 1).await, Some(1_000));
        assert_eq!(created_ms(&metadata, 2).await, Some(1_001));
        assert_eq!(created_ms(&metadata, 3).await, Some(60_005));
        let control = metadata.control(Freshness::Linearizable).await.unwrap();
        assert_eq!(control.index(), 0);
    }

    #[tokio::test]
    async fn faults_say_what_they_leave_behind() {
        let metadata = MemoryMetadata::new(2);
        let check = async |fault, expect_there| {
            metadata.inject(fault);
            let id = 10 + u64::from(expect_there);
            let error = metadata.propose_index(GROUP, create(id)).await.unwrap_err();
            assert_eq!(created_ms(&metadata, id).await.is_some(), expect_there);
            error
        };
        let plane = Plane::Index(GROUP);
        let reason = "injected";
        assert_eq!(
            check(Fault::Unavailable, false).await,
            MetadataError::Unavailable { plane, reason }
        );
        assert_eq!(
            check(Fault::UnknownLost, false).await,
            MetadataError::OutcomeUnknown { plane, reason }
        );
        assert_eq!(
            check(Fault::UnknownApplied, true).await,
            MetadataError::OutcomeUnknown { plane, reason }
        );
        let nowhere = metadata.propose_index(IndexGroupId(2), create(1)).await;
        assert!(matches!(nowhere, Err(MetadataError::NoSuchGroup { .. })));
    }
}
