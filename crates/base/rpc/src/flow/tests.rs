//! The window over simulated links, on a paused clock.

use super::{Direction, Stopwatch, Window};
use crate::client::Pulse;
use futures::future::join_all;
use futures::{FutureExt, poll};
use lakeport_env::Priority;
use lakeport_types::{DriveId, NodeId};
use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use uuid::Uuid;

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
        let permit = self.window.acquire(peer, None, bytes, priority, &watch).await;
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
    let window = Window::new(Direction::Write);
    let watch = Stopwatch::start();
    let acquire = |priority| Box::pin(window.acquire(NodeId(1), None, 8 * CELL, priority, &watch));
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
    let window = Window::new(Direction::Read);
    let hung = Stopwatch::start();
    let next = Stopwatch::start();
    let _permit = window.acquire(NodeId(1), None, 8 * CELL, CLIENT, &hung).await;
    timeout(MS(1_000), window.acquire(NodeId(1), None, CELL, CLIENT, &next)).await.unwrap();
    assert!(hung.elapsed() >= MS(500));
    assert_eq!(next.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn one_slow_peer_is_timed_and_does_not_block_the_others() {
    let link = Link::new(Direction::Write, 10_000 * MBIT);
    let window = &link.window;
    let slow = NodeId(9);
    let watch = Stopwatch::start();
    let _permit = window.acquire(slow, None, 64 * CELL, CLIENT, &watch).await;
    let mut queued = pin!(window.acquire(slow, None, CELL, CLIENT, &watch));
    assert!(poll!(&mut queued).is_pending());
    assert!(link.load(1, CELL, CLIENT, MS(500)).await >= 95);
    assert!(watch.elapsed() >= MS(500));
    assert_eq!(window.queue_delay(), Duration::ZERO);
}

/// Reads a cell from a drive that takes `time`. It checks its stopwatch as a hedged read does.
async fn read(window: &Arc<Window>, drive: u128, time: Duration, n_started: &Cell<u32>) {
    let drive = DriveId(Uuid::from_u128(drive));
    let watch = Stopwatch::start();
    let mut read = pin!(async {
        let permit = window.acquire(NodeId(1), Some(drive), CELL, CLIENT, &watch).await;
        n_started.set(n_started.get() + 1);
        sleep(time).await;
        permit.complete(CELL);
    });
    while timeout(MS(10), &mut read).await.is_err() {
        watch.elapsed();
    }
}

#[tokio::test(start_paused = true)]
async fn hung_drives_do_not_delay_the_other_drives_of_their_node() {
    for n_hung in 1..=3 {
        let window = &Window::new(Direction::Read);
        let n_started = &Cell::new(0);
        // A backlog at first, and then a new read every 50 ms.
        let hung = join_all((0..100u64).map(|n| async move {
            sleep(MS(50 * n.saturating_sub(40))).await;
            read(window, u128::from(n) % n_hung, MS(60_000), n_started).await;
        }));
        let healthy = async {
            for _ in 0..100 {
                sleep(MS(30)).await;
                timeout(MS(150), read(window, 9, MS(2), n_started)).await.unwrap();
            }
        };
        tokio::select! {
            _ = hung => panic!("a hung drive responded"),
            () = healthy => assert!(window.latency(NodeId(1)) < MS(5)),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_that_delivers_nothing_gets_only_a_few_probes() {
    let window = Window::new(Direction::Read);
    let n_started = Cell::new(0);
    let reads = (0..24).map(|drive| read(&window, drive, MS(60_000), &n_started));
    timeout(MS(450), join_all(reads)).await.unwrap_err();
    assert_eq!(n_started.get(), 4);
}

#[tokio::test(start_paused = true)]
async fn the_reads_of_a_drive_take_room_again_once_it_responds() {
    let window = Window::new(Direction::Read);
    let n_started = Cell::new(0);
    let slow = || join_all((0..20).map(|_| read(&window, 1, MS(200), &n_started)));
    let both = futures::future::join(slow(), read(&window, 2, MS(2), &n_started));
    timeout(MS(300), both).await.unwrap();
    n_started.set(0);
    timeout(MS(100), slow()).await.unwrap_err();
    assert!(n_started.get() <= 3, "{n_started:?}");
}

#[tokio::test(start_paused = true)]
async fn a_frozen_peer_is_timed_although_the_others_are_busy() {
    for (others_ms, is_heard, is_timed) in
        [(40, false, true), (40, true, false), (500, false, false)]
    {
        let window = Window::new(Direction::Write);
        let watch = Stopwatch::start();
        let pulse = Pulse::new();
        let other = window.acquire(NodeId(1), None, CELL, CLIENT, &watch).await;
        sleep(MS(others_ms)).await;
        other.complete(CELL);

        window.set_pulse(NodeId(2), &pulse);
        let _permit = window.acquire(NodeId(2), None, CELL, CLIENT, &watch).await;
        watch.restart();
        watch.progress();
        for _ in 0..2 {
            if is_heard {
                pulse.beat();
            }
            pulse.ask();
            sleep(MS(350)).await;
        }
        assert_eq!(watch.elapsed() >= MS(700), is_timed, "{others_ms}, {is_heard}");
    }
}
