//! Queues the missing copies of each source file, so that one pass over it serves all that are waiting.
//!
//! A queue has one task, which goes on when a client gives up, whose next attempt then finds the file. In a cluster the queue of a large
//! file takes the lease of its first copy. At worst another node writes the same bytes for one of the others.
//!
//! A queue asks for its permits in the names of all parties that wait in it, and takes the first that it gets. So a recipient
//! with little work never waits behind the other files of a busy one that wants the same source.

use crate::cache::LEASES;
use crate::entry::Entry;
use crate::job::{Job, count};
use crate::packs;
use crate::resources::Resources;
use crate::split::{Memory, split};
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use lakeport_env::Backoff;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use lakeport_object::Precondition;
use lakeport_sharing_policy::{internal, schema};
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::LocalTimes;
use lakeport_table_read::low_level::{Cancel, REWRITE_DEADLINE};
use lakeport_table_write::IcebergReader;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};

/// Copies of one pass. With more, decoding is a negligible part of its work, and the first ones would only wait longer.
pub const COPIES_PER_PASS: usize = 256;

/// Memory that all passes of a node can borrow from, for each rewrite that it may run.
pub const POOL_BYTES_PER_REWRITE: usize = 128 << 20;

/// Memory that a pass always has, as a single rewrite has for its row group.
const OWN_BYTES: usize = 32 << 20;

/// How long the first copy under a filter on the recipient waits for those of other recipients.
const LINGER: Duration = Duration::from_millis(20);

/// The smallest source that gets a lease. Queries meet at a file's owner, so two nodes seldom write the same copy, and for a
/// smaller file that costs less than two more commits for every copy.
const LEASED_BYTES_MIN: u64 = 16 << 20;

/// How often the node that rewrites a file renews its lease.
const LEASE_RENEWAL: Duration = Duration::from_secs(3);

/// A lease that has not changed for this long is taken over.
const LEASE_TTL: Duration = Duration::from_secs(15);

/// The pause between two looks at another node's lease.
const POLL: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_secs(1));

type Outcome = Result<Entry, Error>;

/// A missing copy, and the requests that wait for it.
struct Wanted {
    job: Arc<Job>,
    needs_file: bool,
    requests: Vec<Request>,
}

struct Request {
    party: Party,
    reply: oneshot::Sender<Outcome>,
}

impl Wanted {
    fn reply(self, outcome: &Outcome) {
        for request in self.requests {
            let _ = request.reply.send(outcome.clone());
        }
    }

    fn parties(&self) -> impl Iterator<Item = &Party> {
        self.requests.iter().map(|request| &request.party)
    }
}

/// The missing copies of one source file.
#[derive(Default)]
struct Waiting {
    copies: Vec<Wanted>,
    /// Wakes the queue's task when a request has joined.
    joined: Arc<Notify>,
}

/// Adds a copy to a queue, which has each at most once, and none that nobody waits for.
fn push(queue: &mut Vec<Wanted>, new: Wanted) {
    prune(queue);
    match queue.iter_mut().find(|old| old.job.id == new.job.id) {
        Some(old) => {
            old.needs_file |= new.needs_file;
            old.requests.extend(new.requests);
        }
        None => queue.push(new),
    }
}

fn prune(queue: &mut Vec<Wanted>) {
    queue.retain_mut(|wanted| {
        wanted.requests.retain(|request| !request.reply.is_closed());
        !wanted.requests.is_empty()
    });
}

/// The queues of a node. One exists for as long as its task runs.
pub(crate) struct Passes {
    resources: Arc<Resources>,
    queues: Mutex<HashMap<blake3::Hash, Waiting>>,
    pool: FairQueue,
}

impl Job {
    /// Returns a key that is equal for jobs that decode the same values into the same positions, whatever their filters and masks.
    fn queue_key(&self) -> blake3::Hash {
        let plan = &self.plan;
        let file = &self.file;
        // Without a filter, a copy is as large as its source, and may need no decoding.
        if file.trim.is_some() || plan.conditions.is_empty() {
            return blake3::hash(self.name.as_bytes());
        }
        let read = plan.read.iter().map(|at| (at, schema::cache_key(&plan.fields[*at])));
        let all = serde_json::json!([
            self.name.strip_suffix(self.id.as_str()),
            (&self.bucket, &self.object.key, self.identity, self.modified_ms),
            format!("{:?}", self.context.table.files_view),
            (&file.partition_values, &file.origin, file.is_change_data),
            (plan.table_id(), plan.fields.len(), Vec::from_iter(read), &plan.partitions),
            plan.times == LocalTimes::Kept,
            plan.iceberg.as_ref().map(IcebergReader::fallbacks),
        ]);
        blake3::hash(all.to_string().as_bytes())
    }
}

impl Passes {
    pub(crate) fn new(resources: &Arc<Resources>) -> Self {
        let n_rewrites = resources.permits.n_rewrites;
        let pool = FairQueue::within("pass_memory", n_rewrites * POOL_BYTES_PER_REWRITE);
        Self { resources: Arc::clone(resources), queues: Mutex::default(), pool }
    }

    /// Queues these copies together for the current party, and returns their entries. With `needs_file`, a copy is also written if it has an entry.
    pub(crate) async fn write_copies(
        self: &Arc<Self>,
        jobs: Vec<Arc<Job>>,
        needs_file: bool,
    ) -> Vec<Outcome> {
        let outcomes = join_all(self.enqueue(jobs, needs_file)).await.into_iter();
        outcomes.map(|one| one.unwrap_or_else(|_| Err(internal("a rewrite panicked")))).collect()
    }

    fn enqueue(
        self: &Arc<Self>,
        jobs: Vec<Arc<Job>>,
        needs_file: bool,
    ) -> Vec<oneshot::Receiver<Outcome>> {
        let keys: Vec<_> = jobs.iter().map(|job| job.queue_key()).collect();
        let mut queues = self.queues.lock();
        let mut outcomes = Vec::new();
        for (key, job) in keys.into_iter().zip(jobs) {
            let queue = queues.entry(key).or_insert_with(|| {
                let values = &job.context.options.arguments;
                let lingers = !(values.properties.is_empty() && values.claims.is_empty());
                let waiting = Waiting::default();
                let joined = Arc::clone(&waiting.joined);
                tokio::spawn(Queue { passes: Arc::clone(self), key, joined }.run(lingers).boxed());
                waiting
            });
            let (reply, outcome) = oneshot::channel();
            let requests = vec![Request { party: Party::current(), reply }];
            push(&mut queue.copies, Wanted { job, needs_file, requests });
            queue.joined.notify_one();
            outcomes.push(outcome);
        }
        outcomes
    }
}

struct Queue {
    passes: Arc<Passes>,
    key: blake3::Hash,
    joined: Arc<Notify>,
}

impl Queue {
    fn edit<T>(&self, edit: impl FnOnce(&mut Vec<Wanted>) -> T) -> T {
        let mut queues = self.passes.queues.lock();
        let queue = &mut queues.entry(self.key).or_default().copies;
        prune(queue);
        edit(queue)
    }

    /// The first copy, which stays queued, and whether its file is needed. If there is none, the queue ends.
    fn first(&self) -> Option<(Arc<Job>, bool)> {
        let mut queues = self.passes.queues.lock();
        let mut queue = queues.remove(&self.key)?;
        prune(&mut queue.copies);
        let first = queue.copies.first().map(|first| (Arc::clone(&first.job), first.needs_file))?;
        queues.insert(self.key, queue);
        Some(first)
    }

    /// Waits for a permit for any party in the queue, also one that joins meanwhile. `None` if nobody waits any more.
    async fn acquire(&self, permits: &FairQueue) -> Option<Permit> {
        let mut asking = HashSet::new();
        let mut requests = FuturesUnordered::new();
        loop {
            self.edit(|queue| {
                for party in queue.iter().flat_map(Wanted::parties) {
                    if asking.insert(party.clone()) {
                        let party = party.clone();
                        requests.push(async move { permits.acquire(&party, 1).await });
                    }
                }
            });
            tokio::select! {
                permit = requests.next() => return permit,
                () = self.joined.notified() => {}
            }
        }
    }

    async fn run(self, lingers: bool) {
        if lingers {
            sleep(LINGER).await;
        }
        while let Some((first, needs_file)) = self.first() {
            let turn = AssertUnwindSafe(self.turn(&first, needs_file).boxed()).catch_unwind();
            if let Err(error) = turn.await.unwrap_or_else(|_| Err(internal("a rewrite panicked"))) {
                let failed = Err(error);
                self.edit(std::mem::take).into_iter().for_each(|wanted| wanted.reply(&failed));
            }
        }
    }

    /// Serves the first copies. An error is for all that are still queued.
    async fn turn(&self, first: &Job, needs_file: bool) -> Result<(), Error> {
        let resources = &self.passes.resources;
        let cache = &self.passes.resources.cache;
        cache.check_space().await?;
        if resources.cluster.get().is_none() || first.object.size < LEASED_BYTES_MIN {
            if let Some(_permit) = self.acquire(&resources.permits.leases).boxed().await {
                self.pass().boxed().await;
            }
            return Ok(());
        }
        let Some(precondition) = self.await_lease(first, needs_file).boxed().await? else {
            return Ok(());
        };
        let _permit = self.acquire(&resources.permits.leases).boxed().await;
        if self.edit(|queue| queue.is_empty()) || !cache.lease(&first.name, precondition).await? {
            return Ok(());
        }
        let renew = async {
            loop {
                sleep(LEASE_RENEWAL).await;
                let held = Precondition { if_match_any: true, ..Precondition::default() };
                if let Err(error) = cache.lease(&first.name, held).await {
                    tracing::debug!(%error, "failed to renew the lease of a rewrite");
                }
            }
        };
        tokio::select! {
            () = self.pass().boxed() => {}
            never = renew => never,
        }
        if let Err(error) = cache.delete(LEASES, &first.name).await {
            tracing::debug!(%error, "failed to release the lease of a rewrite");
        }
        Ok(())
    }

    /// The precondition for taking a copy's lease, once that is free or stale. `None` if another node has written the copy.
    async fn await_lease(
        &self,
        job: &Job,
        needs_file: bool,
    ) -> Result<Option<Precondition>, Error> {
        let mut polls = POLL.start();
        let mut seen: Option<(String, Instant)> = None;
        loop {
            if let Some(entry) = job.cached(needs_file).await? {
                let is_served = |w: &Wanted| w.job.id == job.id && w.needs_file == needs_file;
                let served =
                    self.edit(|all| all.iter().position(is_served).map(|at| all.remove(at)));
                if let Some(served) = served {
                    served.reply(&Ok(entry));
                }
                return Ok(None);
            }
            let Some(lease) = self.passes.resources.cache.head(LEASES, &job.name).await? else {
                return Ok(Some(Precondition {
                    if_none_match_any: true,
                    ..Precondition::default()
                }));
            };
            let known = seen.take().filter(|(etag, _)| *etag == lease.etag);
            let (etag, since) = known.unwrap_or((lease.etag, Instant::now()));
            if since.elapsed() > LEASE_TTL {
                return Ok(Some(Precondition { if_match: vec![etag], ..Precondition::default() }));
            }
            seen = Some((etag, since));
            polls.wait().await;
        }
    }

    /// Copies can join until a thread is free, so the busier the node, the more share a pass.
    async fn pass(&self) {
        let rewrites = &self.passes.resources.permits.rewrites;
        let Some(permit) = self.acquire(rewrites).boxed().await else {
            return;
        };
        let party = permit.party().clone();
        let taken: Vec<Wanted> = self.edit(|queue| {
            // The last copies may be left for another pass, so those of the permit's party come first.
            queue.sort_by_key(|wanted| !wanted.parties().any(|own| *own == party));
            queue.drain(..queue.len().min(COPIES_PER_PASS)).collect()
        });
        let lookups: Vec<_> = taken.iter().map(|w| w.job.cached(w.needs_file).boxed()).collect();
        let found = join_all(lookups).await;
        let mut missing = Vec::new();
        for (wanted, found) in taken.into_iter().zip(found) {
            match found.transpose() {
                Some(outcome) => wanted.reply(&outcome),
                None => missing.push(wanted),
            }
        }
        let (single, mut permit) = match missing.len() {
            0 | 1 => (missing, Some(permit)),
            _ => (party.scope(self.write_together(missing, permit).boxed()).await, None),
        };
        // Each further one waits in the name of its own party.
        let writes = single.into_iter().map(|wanted| {
            let permit = permit.take();
            let write = async move {
                let permit = match permit {
                    Some(permit) => permit,
                    None => rewrites.acquire(&wanted.requests[0].party, 1).await,
                };
                let outcome = permit.party().clone().scope(wanted.job.run(permit).boxed()).await;
                wanted.reply(&outcome);
            };
            write.boxed()
        });
        join_all(Vec::from_iter(writes)).await;
    }

    /// Returns the copies that must be written one by one: one that is too large for memory, or all after an error, so that
    /// each gets only its own.
    async fn write_together(&self, mut copies: Vec<Wanted>, permit: Permit) -> Vec<Wanted> {
        let jobs: Vec<Arc<Job>> = copies.iter().map(|wanted| Arc::clone(&wanted.job)).collect();
        let began = Instant::now();
        let mut memory = Memory::new(OWN_BYTES, &self.passes.pool);
        let work = move |cancel: &Cancel| {
            let files = split(&jobs, &mut memory, cancel)?;
            Ok((Vec::from_iter(jobs.into_iter().zip(files)), memory))
        };
        let result = self.passes.resources.reader.run_blocking(REWRITE_DEADLINE, work).await;
        drop(permit);
        let (members, _memory) = match result {
            Ok(done) => done,
            Err(error @ (Error::Busy | Error::Store(_))) => {
                let failed = Err(error);
                copies.into_iter().for_each(|wanted| wanted.reply(&failed));
                return Vec::new();
            }
            Err(error) => {
                tracing::debug!(%error, "failed to rewrite a file for several recipients at once");
                return copies;
            }
        };
        let deferred = copies.split_off(members.len().max(1));
        self.edit(|queue| {
            for later in std::mem::replace(queue, deferred) {
                push(queue, later);
            }
        });
        if members.is_empty() {
            return copies;
        }
        let stored = packs::store(members).boxed().await;
        let each = began.elapsed().div_f64(copies.len() as f64);
        for (at, wanted) in copies.into_iter().enumerate() {
            let outcome = stored.as_ref().map(|entries| entries[at].clone()).map_err(Error::clone);
            count(outcome.as_ref().ok().map(|entry| entry.size), each);
            wanted.reply(&outcome);
        }
        Vec::new()
    }
}
