//! The queue and its permits.

use crate::Party;
use crate::schedule::{Grant, Schedule};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The reserve is this part of a queue, unless its constructor names one.
const RESERVE_PART: usize = 4;

/// A semaphore that serves parties in turn.
///
/// The party that holds least is served first, and each party's requests in the order of their arrival. Anybody may use the
/// capacity. The reserve beyond it is for parties that hold nothing, or little compared with what is left.
#[derive(Clone)]
pub struct FairQueue(Arc<Shared>);

struct Shared {
    name: &'static str,
    capacity: usize,
    schedule: Mutex<Schedule<oneshot::Sender<Permit>>>,
}

impl FairQueue {
    /// Creates a queue for slots. Its reserve comes on top of `capacity`: a quarter of it, and at least one unit.
    /// `name` labels the metrics.
    pub fn new(name: &'static str, capacity: usize) -> Self {
        Self::with_reserve(name, capacity, capacity.div_ceil(RESERVE_PART))
    }

    /// Creates a queue that never gives out more than `total`, for memory. A quarter of that is the reserve.
    pub fn within(name: &'static str, total: usize) -> Self {
        let reserve = total / RESERVE_PART;
        Self::with_reserve(name, total - reserve, reserve)
    }

    /// Creates a queue that gives out at most `capacity + reserve`. A newcomer is sure to pass a party that never
    /// releases its permits only if it asks for no more than `reserve`.
    pub fn with_reserve(name: &'static str, capacity: usize, reserve: usize) -> Self {
        let capacity = capacity.max(1);
        let schedule = Mutex::new(Schedule::new(capacity, reserve));
        let queue = Self(Arc::new(Shared { name, capacity, schedule }));
        queue.in_use_gauge().increment(0.0);
        queue.waiting_gauge().increment(0.0);
        queue
    }

    /// Waits for `units`, or for the whole capacity if that is less. Cancel safe.
    ///
    /// As with any semaphore, tasks that hold a permit while they wait for another of the same queue can deadlock.
    pub async fn acquire(&self, party: &Party, units: usize) -> Permit {
        let units = units.min(self.0.capacity);
        let (receiver, number) = {
            let mut schedule = self.0.schedule.lock();
            if let Some(grant) = schedule.take(party, units) {
                drop(schedule);
                return self.permit(party.clone(), grant);
            }
            let (sender, receiver) = oneshot::channel();
            (receiver, schedule.push(party, units, sender))
        };
        self.waiting_gauge().increment(1.0);
        metrics::counter!("lakeport_queue_waits_total", "queue" => self.0.name).increment(1);
        let _waiting = Waiting { queue: self, party, number };
        receiver.await.expect("only this future cancels its request")
    }

    /// Returns a permit if [`Self::acquire`] would not wait. It refuses more than the capacity.
    pub fn try_acquire(&self, party: &Party, units: usize) -> Option<Permit> {
        let grant = self.0.schedule.lock().take(party, units)?;
        Some(self.permit(party.clone(), grant))
    }

    /// The most that one party may hold.
    pub fn capacity(&self) -> usize {
        self.0.capacity
    }

    /// The units that all parties hold.
    pub fn in_use(&self) -> usize {
        self.0.schedule.lock().in_use()
    }

    /// The units that this party holds.
    pub fn held(&self, party: &Party) -> usize {
        self.0.schedule.lock().held(party)
    }

    /// The number of this party's requests that wait.
    pub fn n_waiting(&self, party: &Party) -> usize {
        self.0.schedule.lock().n_waiting(party)
    }

    fn permit(&self, party: Party, grant: Grant) -> Permit {
        self.in_use_gauge().increment(grant.units as f64);
        Permit { queue: self.clone(), party, grant }
    }

    /// Makes a change that may free units, and serves whoever fits afterwards.
    fn change(&self, change: impl FnOnce(&mut Schedule<oneshot::Sender<Permit>>)) {
        let served: Vec<_> = {
            let mut schedule = self.0.schedule.lock();
            change(&mut schedule);
            std::iter::from_fn(|| schedule.serve()).collect()
        };
        // The lock is released first, because the permit of a request that was cancelled meanwhile is dropped here.
        for (party, grant, sender) in served {
            drop(sender.send(self.permit(party, grant)));
        }
    }

    fn in_use_gauge(&self) -> metrics::Gauge {
        metrics::gauge!("lakeport_queue_in_use", "queue" => self.0.name)
    }

    fn waiting_gauge(&self) -> metrics::Gauge {
        metrics::gauge!("lakeport_queue_waiting", "queue" => self.0.name)
    }
}

impl fmt::Debug for FairQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FairQueue").field(&self.0.name).finish()
    }
}

/// Takes a request out of the queue when its future ends or is dropped.
struct Waiting<'a> {
    queue: &'a FairQueue,
    party: &'a Party,
    number: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.queue.waiting_gauge().decrement(1.0);
        self.queue.change(|schedule| drop(schedule.cancel(self.party, self.number)));
    }
}

/// Units of a queue, which are released when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Permit {
    queue: FairQueue,
    party: Party,
    grant: Grant,
}

impl Permit {
    pub fn units(&self) -> usize {
        self.grant.units
    }

    pub fn party(&self) -> &Party {
        &self.party
    }

    /// Whether another party waits in this permit's queue.
    pub fn is_wanted_by_others(&self) -> bool {
        self.queue.0.schedule.lock().is_another_waiting(&self.party)
    }

    /// Adds `units` if that needs no wait, and returns whether it did.
    #[must_use]
    pub fn try_grow(&mut self, units: usize) -> bool {
        let Some(mut more) = self.queue.try_acquire(&self.party, units) else {
            return false;
        };
        let more = std::mem::take(&mut more.grant);
        self.grant.units += more.units;
        self.grant.overtaking += more.overtaking;
        true
    }

    /// Releases all but `units`.
    pub fn shrink_to(&mut self, units: usize) {
        let units = self.grant.units.saturating_sub(units);
        if units == 0 {
            return;
        }
        let released = Grant { units, overtaking: units.min(self.grant.overtaking) };
        self.grant.units -= released.units;
        self.grant.overtaking -= released.overtaking;
        self.queue.in_use_gauge().decrement(units as f64);
        self.queue.change(|schedule| schedule.release(&self.party, released));
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}
