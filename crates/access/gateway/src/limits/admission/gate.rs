//! The concurrency limit and the fair queue of one class of requests. It has no I/O and is told the time.
//!
//! A request holds a slot while the server works for it, and none while the server waits for its client. Work is
//! measured in *steps*: a completed request, or [`STEP_BYTES`] of a body. By Little's law, a limit of
//! `steps per second × STEP_LATENCY` holds the latency of a step at that target, whichever resource is the bottleneck.

use super::{Arrival, RequestClass};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The size of a cell, which is the unit in which data is read and written.
pub(super) const STEP_BYTES: usize = 1 << 20;
/// Long enough for drives and Raft to batch, and a quarter of the shortest deadline between nodes.
const STEP_LATENCY: Duration = Duration::from_millis(250);
/// One client with an ordinary connection pool is not an overload, however slow the machine is.
const LIGHT_LOAD_MIN: usize = 64;
/// A queue that empties within this time is a burst, and nothing is refused. A severe one gets half of it.
const BURST: Duration = Duration::from_secs(2);
/// A delay of this multiple of [`Config::max_delay`] is severe.
const SEVERE: u32 = 5;
/// A longer gap between two steps is a stall, such as an election, and does not count towards [`BURST`].
const GAP_MAX: Duration = Duration::from_millis(100);
/// A request without progress loses its slot after this time, so that hung and long requests can't block the class.
const LEASE: Duration = Duration::from_secs(5);
/// The lease of an upload is the drives' deadline for a flush. A shorter one would admit more than slow drives complete.
const UPLOAD_LEASE: Duration = Duration::from_secs(15);
/// Uploads that are backlogged for this long are an overload even without progress, because no election takes so long.
/// Slow drives complete them in rare batches, which look like a series of stalls.
const UPLOAD_STALL_MAX: Duration = Duration::from_secs(5);
/// A request also loses its slot when one that began this much later has completed: the two don't wait in the same queue.
const OVERTAKEN_BY: Duration = Duration::from_secs(1);
/// The most requests that may wait ahead of a new one, unless the limit is higher. It bounds memory during a stall.
const QUEUE_MAX: usize = 4_096;
/// The links count as congested when this many consecutive ticks have found them so.
const LINK_SAMPLES: usize = 4;
/// A recipient's query that takes longer is waiting or large, and no longer keeps its recipient's next one from starting.
pub(super) const TURN: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(super) struct Config {
    /// The queries of one recipient that may be in their [`TURN`]. More than there are CPUs would only delay those of others.
    pub(super) turns: Option<usize>,
    /// The lowest concurrency limit.
    pub(super) concurrency: usize,
    /// The expected queue delay above which requests are refused.
    pub(super) max_delay: Duration,
    /// The most memory that the bodies of queued requests may hold.
    pub(super) queue_bytes: usize,
}

impl Config {
    /// Up to this many requests, none is refused on arrival.
    fn light_load(self) -> usize {
        LIGHT_LOAD_MIN.max(2 * self.concurrency)
    }
}

/// Why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overload {
    Delay,
    Network,
    QueueFull,
    TimedOut,
}

impl Overload {
    pub(super) const ALL: [Self; 4] = [Self::Delay, Self::Network, Self::QueueFull, Self::TimedOut];

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Delay => "delay",
            Self::Network => "network",
            Self::QueueFull => "queue_full",
            Self::TimedOut => "timeout",
        }
    }
}

/// A hash of the party whose requests share one queue.
pub(super) type TenantId = u64;
pub(super) type TicketId = u64;

#[derive(Clone, Copy, Default)]
struct Tenant {
    /// Requests that are queued or running.
    pending: usize,
    queued: usize,
    queued_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// With the bytes of its body that are in memory.
    Queued(usize),
    /// With the time of its last progress.
    Running(Instant),
    WaitingForClient,
}

/// Events per second, as an exponential moving average with a time constant of one second.
struct Rate {
    value: f64,
    at: Instant,
}

impl Rate {
    fn get(&self, now: Instant) -> f64 {
        self.value * (-(now - self.at).as_secs_f64()).exp()
    }

    fn add(&mut self, n: usize, now: Instant) {
        *self = Self { value: self.get(now) + n as f64, at: now.max(self.at) };
    }
}

pub(super) struct Gate {
    class: RequestClass,
    /// `None` admits everything.
    config: Option<Config>,
    last_id: TicketId,
    requests: HashMap<TicketId, (TenantId, State)>,
    /// Those with pending requests.
    tenants: HashMap<TenantId, Tenant>,
    /// For each recipient with queries, those in their turn, and when that ends.
    turns: HashMap<TenantId, Vec<(TicketId, Instant)>>,
    pending: usize,
    /// Running requests whose lease has not ended, by their last progress.
    slots: BTreeSet<(Instant, TicketId)>,
    queue: BTreeMap<(TenantId, TicketId), oneshot::Sender<()>>,
    queued_bytes: usize,
    last_served: TenantId,
    /// When a request last joined an empty queue.
    backlogged_since: Instant,
    /// How long work has progressed since the queue was last empty.
    backlogged_for: Duration,
    steps: Rate,
    admissions: Rate,
    has_dequeued_since_tick: bool,
    link_delays: [Duration; LINK_SAMPLES],
}

impl Gate {
    pub(super) fn new(class: RequestClass, now: Instant) -> Self {
        Self {
            class,
            config: None,
            last_id: 0,
            requests: HashMap::new(),
            tenants: HashMap::new(),
            turns: HashMap::new(),
            pending: 0,
            slots: BTreeSet::new(),
            queue: BTreeMap::new(),
            queued_bytes: 0,
            last_served: 0,
            backlogged_since: now,
            backlogged_for: Duration::ZERO,
            steps: Rate { value: 0.0, at: now },
            admissions: Rate { value: 0.0, at: now },
            has_dequeued_since_tick: false,
            link_delays: [Duration::ZERO; LINK_SAMPLES],
        }
    }

    /// Admits, queues or refuses a request. A queued one may start when the receiver resolves.
    pub(super) fn arrive(
        &mut self,
        tenant: TenantId,
        arrival: Arrival,
        now: Instant,
    ) -> Result<(TicketId, Option<oneshot::Receiver<()>>), Overload> {
        let must_wait = self.decide(tenant, arrival, now)?;
        if arrival.is_query {
            self.turns.entry(tenant).or_default();
        }
        self.last_id += 1;
        let id = self.last_id;
        self.requests.insert(id, (tenant, State::WaitingForClient));
        if !must_wait {
            self.start(tenant, id, now);
            return Ok((id, None));
        }
        let (sender, receiver) = oneshot::channel();
        if self.queue.is_empty() {
            self.backlogged_since = now;
        }
        self.queue.insert((tenant, id), sender);
        self.set(id, State::Queued(arrival.buffered_bytes));
        Ok((id, Some(receiver)))
    }

    /// Whether a tenant may start another request, as far as its turns are concerned.
    fn has_turn(&self, tenant: TenantId, now: Instant) -> bool {
        let running = self.turns.get(&tenant).into_iter().flatten().filter(|(_, end)| now < *end);
        self.config.and_then(|config| config.turns).is_none_or(|most| running.count() < most)
    }

    /// Whether recipients take turns, and this one has a single query.
    pub(super) fn has_one_query(&self, tenant: TenantId) -> bool {
        self.config.is_some_and(|config| config.turns.is_some())
            && self.turns.get(&tenant).is_some_and(|turns| turns.len() == 1)
            && self.tenants.get(&tenant).is_some_and(|own| own.pending == 1)
    }

    /// Whether a new request must wait.
    fn decide(&self, tenant: TenantId, arrival: Arrival, now: Instant) -> Result<bool, Overload> {
        let Some(config) = self.config else {
            return Ok(false);
        };
        let own = self.tenants.get(&tenant).copied().unwrap_or_default();
        let n_tenants = self.tenants.len() + usize::from(own.pending == 0);
        let has_share_of = |total: usize| own.pending * n_tenants >= total;
        let light_load = config.light_load();
        let max_delay = config.max_delay;

        let is_congested = self.link_delay() > max_delay && self.pending > light_load;
        let fills_links = is_congested && has_share_of(self.pending);
        if fills_links && !arrival.is_file_url {
            return Err(Overload::Network);
        }

        let limit = self.limit(now);
        let running = self.slots.len();
        // Slots can't be taken back, so a tenant below its share borrows one.
        let may_borrow = own.queued == 0 && !has_share_of(limit) && running < 2 * limit;
        let is_next = running < limit && self.next_queued(now).is_none();
        if !fills_links && (is_next || may_borrow) && self.has_turn(tenant, now) {
            return Ok(false);
        }

        let ahead = self.queue.len().min((own.queued + 1) * n_tenants);
        // No tenant may hold more memory than is still free, so one flood leaves room for the others.
        let free_bytes = config.queue_bytes.saturating_sub(self.queued_bytes);
        let lacks_memory = arrival.buffered_bytes > free_bytes.saturating_sub(own.queued_bytes);
        if ahead >= QUEUE_MAX.max(limit) || lacks_memory {
            return Err(Overload::QueueFull);
        }
        if arrival.is_file_url {
            return Ok(true);
        }
        let backlog_age = self.backlog_age(now);
        let exceeds =
            |delay: Duration| ahead as f64 > self.admissions.get(now) * delay.as_secs_f64();
        let is_severe = backlog_age >= BURST / 2 && exceeds(max_delay * SEVERE);
        let is_overloaded = is_severe || backlog_age >= BURST && exceeds(max_delay);
        // Among very many tenants, even one request of each is too much.
        let is_a_cause = has_share_of(light_load) || is_severe && ahead > light_load;
        if is_overloaded && is_a_cause && running + self.queue.len() > light_load {
            return Err(Overload::Delay);
        }
        Ok(true)
    }

    /// How long the queue has not been empty, without stalls.
    fn backlog_age(&self, now: Instant) -> Duration {
        let age = now - self.backlogged_since;
        match self.class {
            RequestClass::Upload if age >= UPLOAD_STALL_MAX && !self.queue.is_empty() => age,
            _ => self.backlogged_for,
        }
    }

    /// Records the steps that an admitted request has made, and who it waits for now. It gets its slot back without
    /// waiting, because it may hold memory that the other requests need.
    pub(super) fn progress(&mut self, id: TicketId, steps: usize, is_running: bool, now: Instant) {
        self.set(id, if is_running { State::Running(now) } else { State::WaitingForClient });
        self.count_steps(steps, now);
        self.dispatch(now);
    }

    /// Forgets a request. `began` is the time of its admission if it got a response, and `None` if it was cancelled.
    pub(super) fn leave(&mut self, id: TicketId, began: Option<Instant>, now: Instant) {
        self.set(id, State::WaitingForClient);
        if let Some(turns) = self.requests.remove(&id).and_then(|(of, _)| self.turns.get_mut(&of)) {
            turns.retain(|(running, _)| *running != id);
        }
        if let Some(began) = began {
            self.count_steps(1, now);
            self.expire(began, OVERTAKEN_BY.max(now - began));
        }
        self.dispatch(now);
    }

    /// Takes the current settings and the queue delay of the links to other nodes. Must be called periodically.
    pub(super) fn tick(&mut self, config: Option<Config>, link_delay: Duration, now: Instant) {
        self.config = config;
        self.turns.retain(|tenant, turns| !turns.is_empty() || self.tenants.contains_key(tenant));
        self.link_delays.rotate_right(1);
        self.link_delays[0] = link_delay;
        self.expire(now, if self.class == RequestClass::Upload { UPLOAD_LEASE } else { LEASE });
        self.dispatch(now);
        // A probe: if the running requests are merely long or hung, it overtakes them.
        let has_room = config.is_some_and(|c| self.slots.len() < c.light_load());
        if !self.has_dequeued_since_tick && has_room && !self.are_links_full() {
            self.dequeue(now);
        }
        self.has_dequeued_since_tick = false;
    }

    #[allow(clippy::cast_possible_truncation, reason = "the cast saturates")]
    pub(super) fn limit(&self, now: Instant) -> usize {
        let measured = (self.steps.get(now) * STEP_LATENCY.as_secs_f64()) as usize;
        self.config.map_or(usize::MAX, |config| measured.max(config.concurrency))
    }

    pub(super) fn link_delay(&self) -> Duration {
        self.link_delays.into_iter().min().unwrap_or_default()
    }

    /// The number of requests in each state, with its label in metrics.
    pub(super) fn counts(&self) -> [(&'static str, usize); 4] {
        let queued = self.queue.len();
        let running = self.slots.len();
        [
            ("queued", queued),
            ("running", running),
            ("long", self.pending - queued - running),
            ("client", self.requests.len() - self.pending),
        ]
    }

    fn count_steps(&mut self, n: usize, now: Instant) {
        if n > 0 {
            self.backlogged_for += GAP_MAX.min(now - self.steps.at);
            self.steps.add(n, now);
        }
    }

    /// Frees the slots of requests that had made no progress for `age` at the time `at`.
    fn expire(&mut self, at: Instant, age: Duration) {
        while self.slots.first().is_some_and(|(since, _)| *since + age <= at) {
            self.slots.pop_first();
        }
    }

    /// Whether the queue must wait for the links. Requests that have outlasted their lease still use those.
    fn are_links_full(&self) -> bool {
        let started = self.pending - self.queue.len();
        self.config.is_some_and(|c| self.link_delay() > c.max_delay && started > c.light_load())
    }

    pub(super) fn dispatch(&mut self, now: Instant) {
        while !self.queue.is_empty() && self.slots.len() < self.limit(now) && !self.are_links_full()
        {
            if !self.dequeue(now) {
                break;
            }
        }
        if self.queue.is_empty() {
            self.backlogged_for = Duration::ZERO;
        }
    }

    /// The oldest request of the next tenant that may start one, round robin.
    fn next_queued(&self, now: Instant) -> Option<(TenantId, TicketId)> {
        let after = |&(tenant, _): &(TenantId, TicketId)| {
            let later = self.queue.range((Excluded((tenant, TicketId::MAX)), Unbounded));
            later.chain(&self.queue).map(|(key, _)| *key).next()
        };
        let oldest = std::iter::successors(after(&(self.last_served, 0)), after);
        oldest.take(self.tenants.len()).find(|(tenant, _)| self.has_turn(*tenant, now))
    }

    /// Starts that request, and returns whether there is one.
    fn dequeue(&mut self, now: Instant) -> bool {
        let next = self.next_queued(now);
        if let Some((tenant, id)) = next {
            (self.last_served, self.has_dequeued_since_tick) = (tenant, true);
            self.start(tenant, id, now);
        }
        next.is_some()
    }

    fn start(&mut self, tenant: TenantId, id: TicketId, now: Instant) {
        if let Some(turns) = self.turns.get_mut(&tenant) {
            turns.retain(|(_, end)| now < *end);
            turns.push((id, now + TURN));
        }
        self.admissions.add(1, now);
        self.set(id, State::Running(now));
    }

    /// Changes the state of a request, unless it has left, and everything that is derived from that.
    fn set(&mut self, id: TicketId, new: State) {
        let Some((tenant_id, state)) = self.requests.get_mut(&id) else {
            return;
        };
        let tenant_id = *tenant_id;
        let old = std::mem::replace(state, new);
        let tenant = self.tenants.entry(tenant_id).or_default();
        match old {
            State::Queued(bytes) => {
                tenant.queued -= 1;
                tenant.queued_bytes -= bytes;
                self.queued_bytes -= bytes;
                // Dropping the sender wakes the request.
                self.queue.remove(&(tenant_id, id));
            }
            State::Running(since) => {
                self.slots.remove(&(since, id));
            }
            State::WaitingForClient => {
                tenant.pending += 1;
                self.pending += 1;
            }
        }
        match new {
            State::Queued(bytes) => {
                tenant.queued += 1;
                tenant.queued_bytes += bytes;
                self.queued_bytes += bytes;
            }
            State::Running(since) => {
                self.slots.insert((since, id));
            }
            State::WaitingForClient => {
                tenant.pending -= 1;
                self.pending -= 1;
            }
        }
        if tenant.pending == 0 {
            self.tenants.remove(&tenant_id);
        }
    }
}
