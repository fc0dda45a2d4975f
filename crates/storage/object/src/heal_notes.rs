use crate::limits::HEAL_NOTES;
use lakeport_types::{PlacementGroupId, WriteId};
use parking_lot::Mutex;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use tokio::sync::Notify;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HealNote {
    pub write: WriteId,
    pub group: PlacementGroupId,
    pub shard: u8,
    pub finding: Finding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Finding {
    Missing,
    /// Bytes that are not those written.
    Damaged,
    /// Not flushed when its write was committed.
    Degraded,
}

impl Finding {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Damaged => "damaged",
            Self::Degraded => "debt",
        }
    }
}

/// A bounded queue of notes to heal, each once. A note that finds it full is dropped and counted:
/// what it says is found again by the scan of degraded writes, by the next read, or by a heal.
#[derive(Clone, Default)]
pub struct HealNotes {
    queue: Arc<Queue>,
}

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    arrived: Notify,
}

#[derive(Default)]
struct State {
    order: VecDeque<HealNote>,
    known: HashSet<HealNote>,
}

impl HealNotes {
    /// Queues a note, unless it waits already.
    pub fn push(&self, note: HealNote) {
        {
            let mut state = self.queue.state.lock();
            if state.known.contains(&note) {
                return;
            }
            // What the heal backlog lists already must not crowd out new damage.
            let limit = match note.finding {
                Finding::Degraded => HEAL_NOTES / 2,
                Finding::Missing | Finding::Damaged => HEAL_NOTES,
            };
            if state.order.len() >= limit {
                metrics::counter!("lakeport_heal_notes_dropped_total").increment(1);
                return;
            }
            state.known.insert(note);
            state.order.push_back(note);
        }
        self.queue.arrived.notify_one();
    }

    /// The oldest note, if there is one.
    pub fn try_next(&self) -> Option<HealNote> {
        let mut state = self.queue.state.lock();
        let note = state.order.pop_front()?;
        state.known.remove(&note);
        Some(note)
    }

    /// Waits for a note. Cancel safe.
    pub async fn next(&self) -> HealNote {
        loop {
            let arrived = self.queue.arrived.notified();
            if let Some(note) = self.try_next() {
                return note;
            }
            arrived.await;
        }
    }

    pub fn len(&self) -> usize {
        self.queue.state.lock().order.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
