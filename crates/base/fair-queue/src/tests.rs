use crate::schedule::{Grant, Schedule};
use crate::{FairQueue, Party, Permit};
use futures::FutureExt;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

fn party(n: usize) -> Party {
    Party::recipient(Uuid::from_u128(n as u128))
}

/// Takes single units until the queue refuses.
fn take_all(queue: &FairQueue, party: &Party) -> Vec<Permit> {
    std::iter::from_fn(|| queue.try_acquire(party, 1)).collect()
}

/// Queues a request that must wait.
fn wait(queue: &FairQueue, n: usize, units: usize) -> BoxFuture<'_, Permit> {
    let mut request = async move { queue.acquire(&party(n), units).await }.boxed();
    assert!((&mut request).now_or_never().is_none());
    request
}

#[test]
fn a_party_that_is_alone_gets_the_capacity_and_leaves_the_reserve() {
    for capacity in [1, 2, 3, 128] {
        let queue = FairQueue::new("test", capacity);
        let held = take_all(&queue, &party(0));
        assert_eq!(held.len(), capacity);
        let _waiting = wait(&queue, 0, 1);
        assert!(queue.try_acquire(&party(1), 1).is_some());
    }
}

#[test]
fn greedy_parties_get_ever_less_of_the_reserve() {
    let queue = FairQueue::within("test", 128);
    let held: Vec<_> = (0..11).map(|n| take_all(&queue, &party(n))).collect();
    let counts: Vec<_> = held.iter().map(Vec::len).collect();
    assert_eq!(counts, [96, 10, 7, 5, 3, 2, 1, 1, 1, 1, 1]);
    assert_eq!(queue.in_use(), 128);
    assert!(queue.try_acquire(&party(11), 1).is_none());
}

#[test]
fn a_party_that_began_in_the_reserve_does_not_keep_it() {
    let queue = FairQueue::new("test", 2);
    let first = take_all(&queue, &party(0));
    let _in_reserve = take_all(&queue, &party(1));
    drop(first);
    let _more = take_all(&queue, &party(1));
    assert_eq!(queue.held(&party(1)), 2);
    assert!(queue.try_acquire(&party(2), 1).is_some());
}

#[test]
fn parties_take_turns() {
    let queue = FairQueue::with_reserve("test", 1, 0);
    let mut permit = queue.try_acquire(&party(0), 1).unwrap();
    let mut requests: Vec<_> = [0, 0, 0, 1, 1, 2].map(|n| wait(&queue, n, 1)).into();
    for expected in [0, 1, 2, 0, 1, 0] {
        drop(permit);
        let mut polled = requests.iter_mut().map(|request| request.now_or_never()).enumerate();
        let (i, served) = polled.find(|(_, served)| served.is_some()).unwrap();
        drop(requests.remove(i));
        permit = served.unwrap();
        assert_eq!(permit.party(), &party(expected));
    }
}

#[test]
fn small_requests_pass_a_large_one_but_do_not_starve_it() {
    let queue = FairQueue::within("test", 100);
    let earlier = queue.try_acquire(&party(0), 50).unwrap();
    let large = wait(&queue, 1, usize::MAX);
    let small: Vec<_> = (2..100).filter_map(|n| queue.try_acquire(&party(n), 1)).collect();
    assert_eq!(small.len(), 25);
    drop(earlier);
    assert_eq!(large.now_or_never().unwrap().units(), 75);
}

#[test]
fn a_cancelled_request_frees_its_place_and_its_units() {
    let queue = FairQueue::with_reserve("test", 4, 0);
    let held = queue.try_acquire(&party(0), 2).unwrap();
    let large = wait(&queue, 1, 4);
    let small = wait(&queue, 2, 2);
    drop(large);
    assert_eq!(queue.held(&party(2)), 2);
    drop((small, held));
    assert_eq!(queue.in_use(), 0);
}

#[test]
fn a_permit_grows_and_shrinks() {
    let queue = FairQueue::within("test", 100);
    let mut permit = queue.try_acquire(&party(0), 0).unwrap();
    assert!(permit.try_grow(75));
    assert!(!permit.try_grow(1));
    assert!(!permit.is_wanted_by_others());
    let request = wait(&queue, 1, 60);
    assert!(permit.is_wanted_by_others());
    permit.shrink_to(40);
    assert_eq!(request.now_or_never().unwrap().units(), 60);
    assert_eq!(queue.in_use(), 40);
    assert!(queue.try_acquire(&party(2), 76).is_none());
}

#[test]
fn the_current_party_is_that_of_the_scope() {
    assert_eq!(Party::current(), Party::NODE);
    assert_eq!(party(1).enter(Party::current), party(1));
    assert_eq!(party(2).scope(async { Party::current() }).now_or_never(), Some(party(2)));
    let address = |text: &str| Party::address(text.parse().unwrap());
    assert_eq!(address("2001:db8::1"), address("2001:db8::2"));
    assert_eq!(address("::ffff:192.0.2.1"), address("192.0.2.1"));
    assert_ne!(address("192.0.2.1"), address("192.0.2.2"));
}

/// A schedule under random requests, beside a record of what it gave out.
struct Model {
    schedule: Schedule<u64>,
    capacity: usize,
    reserve: usize,
    held: Vec<(Party, Grant)>,
    /// The party, the schedule's number and the step of each request that waits.
    waiting: Vec<(Party, u64, u64)>,
}

impl Model {
    fn request(&mut self, party: Party, units: usize, step: u64) {
        let mut others = self.held.iter().map(|(p, _)| p).chain(self.waiting.iter().map(|w| &w.0));
        let faces_one_party = match others.next() {
            Some(first) => *first != party && others.all(|other| other == first),
            None => true,
        };
        if let Some(grant) = self.schedule.take(&party, units) {
            self.held.push((party, grant));
            return;
        }
        assert!(!faces_one_party || units > self.reserve, "one party blocks a newcomer");
        let number = self.schedule.push(&party, units, step);
        self.waiting.push((party, number, step));
        assert!(self.schedule.serve().is_none(), "a request that fits was refused");
    }

    fn serve(&mut self) {
        while let Some((party, grant, step)) = self.schedule.serve() {
            let first = self.waiting.iter().position(|waiting| waiting.0 == party).unwrap();
            assert_eq!(self.waiting.remove(first).2, step, "a party's requests keep their order");
            self.held.push((party, grant));
        }
        let in_use: usize = self.held.iter().map(|(_, grant)| grant.units).sum();
        assert_eq!(self.schedule.in_use(), in_use);
        assert!(in_use <= self.capacity + self.reserve);
        assert!(self.held.iter().all(|(party, _)| self.schedule.held(party) <= self.capacity));
        assert!(self.waiting.is_empty() || in_use > 0, "requests wait for an idle queue");
    }

    fn release(&mut self, i: usize) {
        let (party, grant) = self.held.remove(i);
        self.schedule.release(&party, grant);
    }
}

#[test]
fn random_histories_keep_the_invariants() {
    for seed in 0..500 {
        let mut random = StdRng::seed_from_u64(seed);
        let capacity = random.random_range(1..40);
        let reserve = random.random_range(0..=capacity);
        let n_parties = random.random_range(1..6);
        let schedule = Schedule::new(capacity, reserve);
        let mut model = Model { schedule, capacity, reserve, held: vec![], waiting: vec![] };
        for step in 0..200 {
            match random.random_range(0..10) {
                0..5 if !model.held.is_empty() => {
                    model.release(random.random_range(0..model.held.len()));
                }
                5 if !model.waiting.is_empty() => {
                    let i = random.random_range(0..model.waiting.len());
                    let (party, number, step) = model.waiting.remove(i);
                    assert_eq!(model.schedule.cancel(&party, number), Some(step));
                }
                _ => {
                    let most = random.random_range(1..=capacity);
                    let party = party(random.random_range(0..n_parties));
                    model.request(party, random.random_range(1..=most), step);
                }
            }
            model.serve();
        }
        while !model.held.is_empty() {
            model.release(0);
            model.serve();
        }
        assert!(model.schedule.is_empty(), "seed {seed}");
    }
}
