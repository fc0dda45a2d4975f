//! Group commit: batches that arrive during a flush are flushed together. The first waiting writer
//! becomes the leader, commits the next group for all its writers, and passes leadership on.

use crate::{Durability, Error, WriteBatch};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::Arc;

/// A group stops growing at this size, because more would delay its writers by longer than a flush
/// takes.
const MAX_GROUP_BYTES: usize = 4 * 1024 * 1024;

/// The batches that wait to be committed. The number of writing threads bounds its length.
#[derive(Default)]
pub(super) struct GroupQueue {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Arc<Ticket>>,
    led: bool,
}

/// Batches that are committed as one.
pub(super) struct Group {
    pub(super) batch: WriteBatch,
    pub(super) durability: Durability,
    tickets: Vec<Arc<Ticket>>,
}

struct Ticket {
    batch: Mutex<WriteBatch>,
    bytes: usize,
    durability: Durability,
    slot: Mutex<WriterState>,
    changed: Condvar,
}

enum WriterState {
    Waits,
    Leads,
    Done(Result<(), Error>),
}

impl GroupQueue {
    /// Commits a batch, possibly grouped with others. `commit` runs for one group at a time, in
    /// order of arrival.
    pub(super) fn submit(
        &self,
        batch: WriteBatch,
        durability: Durability,
        commit: impl FnOnce(&mut Group) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let ticket = Arc::new(Ticket {
            bytes: batch.approximate_bytes(),
            batch: Mutex::new(batch),
            durability,
            slot: Mutex::new(WriterState::Waits),
            changed: Condvar::new(),
        });
        let leads = {
            let mut state = self.state.lock();
            state.waiting.push_back(ticket.clone());
            !std::mem::replace(&mut state.led, true)
        };
        if !leads && let Some(result) = ticket.wait() {
            return result;
        }
        let _lead = Lead(self);
        let mut group = self.next_group();
        let result = commit(&mut group);
        for other in &group.tickets {
            other.take_slot(WriterState::Done(result.clone()));
        }
        result
    }

    /// Takes batches from the front of the queue, starting with the leader's own.
    fn next_group(&self) -> Group {
        let mut state = self.state.lock();
        let mut group = Group {
            batch: WriteBatch::new(),
            durability: Durability::Buffered,
            tickets: Vec::new(),
        };
        while let Some(ticket) = state.waiting.front() {
            let bytes = group.batch.approximate_bytes() + ticket.bytes;
            if !group.tickets.is_empty() && bytes > MAX_GROUP_BYTES {
                break;
            }
            let ticket = state.waiting.pop_front().expect("front was there");
            group.batch.append(std::mem::take(&mut *ticket.batch.lock()));
            if ticket.durability == Durability::Synced {
                group.durability = Durability::Synced;
            }
            group.tickets.push(ticket);
        }
        group
    }
}

impl Group {
    pub(super) fn len(&self) -> usize {
        self.tickets.len()
    }
}

impl Drop for Group {
    /// Wakes the writers with an unknown outcome if the commit panicked.
    fn drop(&mut self) {
        for ticket in &self.tickets {
            let mut slot = ticket.slot.lock();
            if !matches!(*slot, WriterState::Done(_)) {
                *slot = WriterState::Done(Err(Error::WriteUnknown {
                    store: "mirror".into(),
                    reason: "the commit panicked".into(),
                }));
                ticket.changed.notify_one();
            }
        }
    }
}

/// Passes leadership on when dropped, so that a panicking commit doesn't block all writers forever.
struct Lead<'a>(&'a GroupQueue);

impl Drop for Lead<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        match state.waiting.front() {
            Some(next) => next.take_slot(WriterState::Leads),
            None => state.led = false,
        }
    }
}

impl Ticket {
    /// Waits for the outcome. Returns `None` if this writer becomes the leader instead.
    fn wait(&self) -> Option<Result<(), Error>> {
        let mut slot = self.slot.lock();
        loop {
            match &*slot {
                WriterState::Waits => self.changed.wait(&mut slot),
                WriterState::Leads => return None,
                WriterState::Done(result) => return Some(result.clone()),
            }
        }
    }

    fn take_slot(&self, slot: WriterState) {
        *self.slot.lock() = slot;
        self.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Family;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// If a leader panics, the writers in its group get an unknown outcome, and another writer
    /// leads the next group.
    #[test]
    fn a_panic_blocks_no_writer() {
        let queue = GroupQueue::default();
        let submit = |panics: bool| {
            queue.submit(WriteBatch::new(), Durability::Synced, |group| {
                // The other seven writers queue up before the first commit ends.
                while panics && queue.state.lock().waiting.len() + group.len() < 8 {
                    std::thread::yield_now();
                }
                assert!(!panics, "as asked for, with {} in the group", group.len());
                Ok(())
            })
        };
        let (panicked, others) = std::thread::scope(|scope| {
            let first = scope.spawn(|| submit(true));
            while !queue.state.lock().led {
                std::thread::yield_now();
            }
            let others: Vec<_> = (0..7).map(|_| scope.spawn(|| submit(false))).collect();
            let results: Vec<_> = others.into_iter().map(|t| t.join().unwrap()).collect();
            (first.join().is_err(), results)
        });
        assert!(panicked);
        // A batch that joined the first group before it was closed has an unknown outcome.
        let known = others.iter().filter(|result| result.is_ok()).count();
        assert!(known + 1 >= others.len(), "{others:?}");
    }

    #[test]
    fn every_batch_is_committed_once_and_in_groups() {
        const THREADS: u8 = 8;
        const EACH: u16 = 200;
        let queue = GroupQueue::default();
        let running = AtomicUsize::new(0);
        let groups = AtomicUsize::new(0);
        let committed = Mutex::new(Vec::new());
        std::thread::scope(|scope| {
            for thread in 0..THREADS {
                let queue = &queue;
                let running = &running;
                let groups = &groups;
                let committed = &committed;
                scope.spawn(move || {
                    for n in 0..EACH {
                        let mut batch = WriteBatch::new();
                        let key = [&[thread][..], &n.to_be_bytes()].concat();
                        batch.put(Family("f"), key, "v");
                        let result = queue.submit(batch, Durability::Synced, |group| {
                            assert_eq!(running.fetch_add(1, Ordering::SeqCst), 0);
                            groups.fetch_add(1, Ordering::SeqCst);
                            assert_eq!(group.batch.len(), group.len());
                            committed.lock().extend(group.batch.ops().to_vec());
                            std::thread::yield_now();
                            running.fetch_sub(1, Ordering::SeqCst);
                            match n {
                                7 => Err(Error::UnknownFamily { family: "x" }),
                                _ => Ok(()),
                            }
                        });
                        // The error may come from another thread that led the group with its own
                        // batch 7.
                        if let Err(error) = result {
                            assert_eq!(error, Error::UnknownFamily { family: "x" });
                        }
                    }
                });
            }
        });
        let committed = committed.into_inner();
        assert_eq!(committed.len(), usize::from(THREADS) * usize::from(EACH));
        // Each thread's batches are committed in order.
        for thread in 0..THREADS {
            let own: Vec<_> = committed
                .iter()
                .filter_map(|op| match op {
                    crate::Op::Put { key, .. } if key[0] == thread => Some(key.clone()),
                    _ => None,
                })
                .collect();
            assert!(own.is_sorted());
        }
        assert!(groups.into_inner() <= committed.len());
    }
}
