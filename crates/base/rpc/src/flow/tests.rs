//! The window over simulated links, on a paused clock.

use super::{Direction, Stopwatch, Window};
use futures::future::join_all;
use futures::{FutureExt, poll};
use lakeport_env::Priority;
use lakeport_types::NodeId;
use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const CELL: u64 = 1 << 20;
const MBIT: u64 = 125_000;
const MS: fn(u64) -> Duration = Duration::from_millis;
const CLIENT: Priority = Priority::Client { deferred: Duration::ZERO };

/// One link for all peers, with a buffer that never overflows.
struct Link {
    window: Arc<Window>,
    rate: Cell<u64>,
    free_at: Cell<Instant>,
    longest_queue: Cell<Duration>,
}

impl Link {
    fn new(direction: Direction, rate: u64) -> Self {
        Self {
            window: Window::new(direction),
            rate: Cell::new(rate),
            free_at: Cell::new(Instant::now()),
            longest_queue: Cell::default(),
        }
    }

    async fn transfer(&self, peer: NodeId, bytes: u64, priority: Priority) {
        let watch = Stopwatch::start();
        let permit = self.window.acquire(peer, bytes, priority, &watch).await;
        let start = self.free_at.get().max(Instant::now());
        self.longest_queue.set(self.longest_queue.get().max(start - Instant::now()));
        let end = start + Duration::from_nanos(bytes * 1_000_000_000 / self.rate.get());
        self.free_at.set(end);
        while Instant::now() <= end {
            watch.progress();
            sleep_until(end.min(Instant::now() + MS(100)) + MS(2)).await;
        }
        permit.complete(bytes);
    }

    /// Runs 16 clients for each peer, and returns the percentage of the link's capacity that they got.
    async fn load(&self, n_peers: usize, bytes: u64, priority: Priority, time: Duration) -> u128 {
        let delivered = &Cell::new(0);
        let peers = (1..).map(NodeId).take(n_peers).flat_map(|peer| [peer; 16]);
        let clients = peers.map(|peer| async move {
            loop {
                self.transfer(peer, bytes, priority).await;
                delivered.set(delivered.get() + bytes);
            }
        });
        let _: Result<Vec<()>, _> = timeout(time, join_all(clients)).await;
        u128::from(delivered.get()) * 100_000 / (u128::from(self.rate.get()) * time.as_millis())
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_link_is_filled_from_a_cold_start() {
    for direction in [Direction::Read, Direction::Write] {
        let used = Link::new(direction, 100_000 * MBIT).load(7, CELL, CLIENT, MS(500)).await;
        assert!(used >= 95, "{used}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_is_full_and_its_queue_is_short_with_any_number_of_peers() {
    for (n_peers, bytes, queue_max) in [(3, CELL, 1_100), (31, CELL, 1_100), (31, CELL / 16, 300)] {
        for direction in [Direction::Read, Direction::Write] {
            let link = Link::new(direction, 16 * MBIT);
            let (used, first) =
                tokio::join!(link.load(n_peers, bytes, CLIENT, MS(90_000)), async {
                    sleep(MS(60_000)).await;
                    link.longest_queue.take()
                });
            let queue_max = if direction == Direction::Write { 1_100 } else { queue_max };
            let later = link.longest_queue.get();
            assert!(
                used >= 95 && first < MS(4_000) && later < MS(queue_max),
                "{n_peers} x {bytes}: {used}, {first:?}, {later:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_window_follows_a_link_that_changes_its_speed() {
    let link = Link::new(Direction::Read, 10_000 * MBIT);
    link.load(3, CELL, CLIENT, MS(500)).await;
    link.rate.set(100 * MBIT);
    link.load(3, CELL, CLIENT, MS(10_000)).await;
    sleep_until(link.free_at.get()).await;
    link.longest_queue.take();
    link.load(3, CELL, CLIENT, MS(10_000)).await;
    assert!(link.longest_queue.get() < MS(400), "{:?}", link.longest_queue);
    sleep_until(link.free_at.get()).await;
    link.rate.set(10_000 * MBIT);
    assert!(link.load(3, CELL, CLIENT, MS(500)).await >= 95);
}

#[tokio::test(start_paused = true)]
async fn background_work_yields_and_does_not_starve() {
    let link = Link::new(Direction::Read, 100 * MBIT);
    let load = |priority| link.load(3, CELL, priority, MS(60_000));
    let (background, clients) = tokio::join!(load(Priority::Background), load(CLIENT));
    assert!((10..=15).contains(&background) && clients >= 84, "{background}, {clients}");
    assert!(load(Priority::Background).await >= 95);
}

#[tokio::test(start_paused = true)]
async fn started_transfers_go_first_and_cancelled_ones_leave_nothing_behind() {
    let (window, watch) = (Window::new(Direction::Write), Stopwatch::start());
    let acquire = |priority| Box::pin(window.acquire(NodeId(1), 8 * CELL, priority, &watch));
    let first = acquire(CLIENT).await;
    let mut waiters = [CLIENT.deferred(Priority::NEW_TRANSFER), CLIENT, CLIENT].map(acquire);
    for waiter in &mut waiters {
        assert!(poll!(waiter).is_pending());
    }
    sleep(MS(100)).await;
    assert!(window.queue_delay() >= MS(100));
    assert_eq!(watch.elapsed(), Duration::ZERO);
    let [mut new, gone, mut started] = waiters;
    drop(first);
    drop(gone);
    assert!(poll!(&mut new).is_pending());
    drop(new);
    assert!(poll!(&mut started).is_ready());
    assert_eq!(window.queue_delay(), Duration::ZERO);
    assert!(acquire(CLIENT).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_hung_drive_is_timed_and_loses_its_room() {
    let (window, hung, next) =
        (Window::new(Direction::Read), Stopwatch::start(), Stopwatch::start());
    let _permit = window.acquire(NodeId(1), 8 * CELL, CLIENT, &hung).await;
    timeout(MS(1_000), window.acquire(NodeId(1), CELL, CLIENT, &next)).await.unwrap();
    assert!(hung.elapsed() >= MS(500));
    assert_eq!(next.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn one_slow_peer_is_timed_and_does_not_block_the_others() {
    let link = Link::new(Direction::Write, 10_000 * MBIT);
    let (window, slow, watch) = (&link.window, NodeId(9), Stopwatch::start());
    let _permit = window.acquire(slow, 64 * CELL, CLIENT, &watch).await;
    let mut queued = pin!(window.acquire(slow, CELL, CLIENT, &watch));
    assert!(poll!(&mut queued).is_pending());
    assert!(link.load(1, CELL, CLIENT, MS(500)).await >= 95);
    assert!(watch.elapsed() >= MS(500));
    assert_eq!(window.queue_delay(), Duration::ZERO);
}
