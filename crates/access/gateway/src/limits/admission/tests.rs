//! Simulated loads on a paused clock.

use super::*;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use tokio::sync::Semaphore;
use tokio::time::sleep;

const MIB: usize = 1 << 20;
const CONFIG: Config = Config {
    turns: Some(2),
    concurrency: 32,
    max_delay: Duration::from_secs(1),
    queue_bytes: 32 * MIB,
};

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// A server whose workers take requests in the order of their admission.
struct Node {
    class: RequestClass,
    admission: Admission,
    workers: Semaphore,
    /// What each tick is told.
    inputs: Mutex<(Option<Config>, Duration)>,
}

/// The times that a request waited for its admission and then for its response; `None` if it was refused.
type Outcome = Option<(Duration, Duration)>;

impl Node {
    async fn start(n_workers: usize) -> Arc<Self> {
        Self::start_class(RequestClass::Download, n_workers).await
    }

    async fn start_class(class: RequestClass, n_workers: usize) -> Arc<Self> {
        let node = Arc::new(Self {
            class,
            admission: Admission::default(),
            workers: Semaphore::new(n_workers),
            inputs: Mutex::new((Some(CONFIG), Duration::ZERO)),
        });
        let ticking = Arc::clone(&node);
        tokio::spawn(async move {
            loop {
                let (config, link_delay) = *ticking.inputs.lock();
                ticking.admission.tick(class, config, link_delay);
                sleep(TICK).await;
            }
        });
        sleep(ms(1)).await;
        node
    }

    async fn enter(&self, tenant: TenantId) -> Option<Ticket> {
        self.admission.enter(self.class, tenant, Arrival::default()).await
    }

    async fn request(&self, tenant: TenantId, cost: Duration) -> Outcome {
        self.request_as(tenant, Arrival::default(), cost).await
    }

    async fn request_as(&self, tenant: TenantId, arrival: Arrival, cost: Duration) -> Outcome {
        let arrived = Instant::now();
        let Some(ticket) = self.admission.enter(self.class, tenant, arrival).await else {
            assert_eq!(arrived.elapsed(), Duration::ZERO, "refusals are immediate");
            return None;
        };
        let waited = arrived.elapsed();
        let _worker = self.workers.acquire().await.unwrap();
        sleep(cost).await;
        ticket.respond(Response::default());
        Some((waited, arrived.elapsed() - waited))
    }

    /// Offers `n` requests at a fixed rate per second, whatever becomes of them.
    async fn offer(
        self: &Arc<Self>,
        tenant: TenantId,
        n: u32,
        rate: u32,
        cost: Duration,
    ) -> Vec<Outcome> {
        let requests = (0..n).map(|i| {
            let node = Arc::clone(self);
            tokio::spawn(async move {
                sleep(ms(1_000) * i / rate).await;
                node.request(tenant, cost).await
            })
        });
        join_all(requests).await.into_iter().map(Result::unwrap).collect()
    }

    /// Requests that are admitted and never end.
    async fn hold(&self, tenant: TenantId, n: usize) -> Vec<Ticket> {
        let tickets = join_all((0..n).map(|_| self.enter(tenant))).await;
        tickets.into_iter().map(Option::unwrap).collect()
    }

    /// Queued, running, long, and waiting for the client.
    fn counts(&self) -> [usize; 4] {
        self.admission.gate(self.class).lock().counts().map(|(_, n)| n)
    }
}

fn longest_wait(outcomes: &[Outcome]) -> Duration {
    outcomes.iter().map(|outcome| outcome.expect("it was refused").0).max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn four_times_the_capacity_is_served_at_capacity_with_a_bounded_delay() {
    for (n_workers, cost_ms, capacity) in [(1, 25, 40), (2, 10, 200), (100, 100, 1_000)] {
        let node = Node::start(n_workers).await;
        let outcomes = node.offer(1, 4 * capacity * 20, 4 * capacity, ms(cost_ms)).await;
        let steady: Vec<_> = outcomes[outcomes.len() / 2..].iter().flatten().collect();
        assert!(steady.len() >= 9 * capacity as usize, "{capacity}: {}", steady.len());
        assert!(steady.iter().all(|(waited, _)| *waited < ms(2_000)), "{capacity}");
        assert!(outcomes.iter().flatten().all(|(_, ran)| *ran < ms(1_000)), "{capacity}");
        assert_eq!(node.counts(), [0; 4]);
        let afterwards = node.offer(1, 20, capacity / 2, ms(cost_ms)).await;
        assert_eq!(longest_wait(&afterwards), Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_queued_and_runs_a_few_at_a_time() {
    let outcomes = Node::start(1).await.offer(1, 600, 10_000, ms(20)).await;
    assert!(outcomes.iter().all(|outcome| outcome.unwrap().1 < ms(1_000)));
}

#[tokio::test(start_paused = true)]
async fn floods_share_equally_and_a_modest_principal_does_not_wait() {
    let node = Node::start(2).await;
    let (large, small, modest) = tokio::join!(
        node.offer(1, 30 * 600, 600, ms(10)),
        node.offer(2, 30 * 200, 200, ms(10)),
        node.offer(3, 30 * 10, 10, ms(10)),
    );
    assert_eq!(longest_wait(&modest), Duration::ZERO);
    let [large, small] = [large, small].map(|all| all[all.len() / 2..].iter().flatten().count());
    assert!(large.abs_diff(small) < large / 10, "{large} and {small}");
}

#[tokio::test(start_paused = true)]
async fn a_crowd_with_one_request_each_is_refused_on_arrival() {
    let node = &Node::start(1).await;
    let requests = (0..3_000).map(|tenant| async move {
        sleep(ms(5 * tenant)).await;
        node.request(tenant, ms(20)).await
    });
    let outcomes = join_all(requests).await;
    assert!(outcomes.iter().flatten().count() >= 15 * 50 && outcomes.contains(&None));
}

#[tokio::test(start_paused = true)]
async fn sixty_four_clients_are_not_refused_however_slow_the_server_is() {
    use RequestClass::{Download, Upload};
    for (class, cost_ms) in [(Download, 10), (Download, 200), (Download, 3_000), (Upload, 3_000)] {
        let node = Node::start_class(class, 1).await;
        let client = async || {
            for _ in 0..10 {
                assert!(node.request(1, ms(cost_ms)).await.is_some(), "{cost_ms} ms");
            }
        };
        join_all((0..64).map(|_| client())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stall_under_a_light_load_refuses_nothing() {
    let node = Node::start_class(RequestClass::Upload, 1).await;
    let election = async {
        sleep(ms(2_000)).await;
        node.request(2, ms(3_000)).await
    };
    let (outcomes, _) = tokio::join!(node.offer(1, 1_500, 150, ms(2)), election);
    assert!(longest_wait(&outcomes) < ms(3_500));
}

#[tokio::test(start_paused = true)]
async fn hung_requests_lose_their_slots() {
    let node = Node::start(1).await;
    let _hung = node.hold(1, 32).await;
    assert!(longest_wait(&node.offer(1, 500, 200, ms(1)).await) < ms(1_500));
    assert_eq!(node.counts(), [0, 0, 32, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_congested_link_refuses_only_those_who_fill_it() {
    let node = Node::start(1).await;
    let mut transfers = node.hold(1, 70).await;
    node.inputs.lock().1 = ms(6_000);
    sleep(TICK).await;
    assert!(node.request(1, ms(1)).await.is_some(), "one sample may be a pause");
    sleep(4 * TICK).await;
    assert!(node.request(1, ms(1)).await.is_none());
    assert!(node.request(2, ms(1)).await.is_some());
    transfers.truncate(64);
    assert!(node.request(1, ms(1)).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn expired_leases_do_not_let_a_burst_onto_congested_links() {
    let node = Node::start(1).await;
    let _running = node.hold(1, 32).await;
    let mut queued: Vec<_> = (0..200).map(|_| node.enter(1).boxed()).collect();
    assert!(queued.iter_mut().all(|request| request.now_or_never().is_none()));
    node.inputs.lock().1 = ms(6_000);
    sleep(ms(15_000)).await;
    assert_eq!(node.counts(), [232 - 65, 0, 65, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_queue_is_bounded_forgets_cancelled_requests_and_opens_when_turned_off() {
    let node = Node::start(1).await;
    let _running = node.hold(1, 32).await;
    let mut queued: Vec<_> = (0..4_096).map(|_| node.enter(1).boxed()).collect();
    assert!(queued.iter_mut().all(|request| request.now_or_never().is_none()));
    assert!(node.request(1, ms(1)).await.is_none());
    queued.truncate(100);
    assert_eq!(node.counts(), [100, 32, 0, 0]);
    node.inputs.lock().0 = None;
    sleep(2 * TICK).await;
    assert_eq!(node.counts(), [0, 132, 0, 0]);
    assert!(join_all(queued).await.into_iter().all(|ticket| ticket.unwrap().has_waited()));
}

#[tokio::test(start_paused = true)]
async fn queued_bodies_are_bounded_and_one_principal_leaves_room_for_others() {
    let node = Node::start(1).await;
    let _running = node.hold(0, 32).await;
    let _borrowed = join_all((100..132).map(|tenant| node.enter(tenant))).await;
    let enter = |tenant, buffered_bytes| {
        let arrival = Arrival { buffered_bytes, ..Arrival::default() };
        let mut request = node.admission.enter(node.class, tenant, arrival).boxed();
        let is_queued = (&mut request).now_or_never().is_none();
        is_queued.then_some(request)
    };
    // Twice, because requests that leave give their room back.
    for _ in 0..2 {
        let flood = |tenant| (0..100).filter_map(|_| enter(tenant, MIB)).collect::<Vec<_>>();
        let queued: Vec<_> = (0..7).map(flood).collect();
        assert_eq!(queued.iter().map(Vec::len).collect::<Vec<_>>(), [16, 8, 4, 2, 1, 1, 0]);
        assert!(enter(0, 0).is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn drives_that_take_seconds_to_flush_get_no_more_uploads_than_they_complete() {
    // Each flush takes three seconds and completes 16 uploads.
    let node = Node::start_class(RequestClass::Upload, 16).await;
    let burst = join_all((0..48).map(|_| node.request(1, ms(3_000))));
    let (_, outcomes) = tokio::join!(burst, node.offer(1, 120 * 16, 16, ms(3_000)));
    assert!(outcomes[..6 * 16].contains(&None));
    assert!(outcomes.iter().flatten().all(|(_, ran)| *ran < ms(15_000)));
    assert!(outcomes.iter().flatten().count() >= 36 * 16);
}

#[tokio::test(start_paused = true)]
async fn file_urls_wait_where_other_requests_are_refused() {
    for link_delay in [ms(0), ms(6_000)] {
        let node = &Node::start(1).await;
        node.inputs.lock().1 = link_delay;
        let reads = (0..2_000).map(|n| async move {
            sleep(ms(5 * n)).await;
            node.request_as(1, Arrival::FILE_URL, ms(20)).await
        });
        let others = async {
            sleep(ms(9_000)).await;
            (node.request(1, ms(20)).await, node.request(2, ms(20)).await)
        };
        let (reads, (same, modest)) = tokio::join!(join_all(reads), others);
        assert!(longest_wait(&reads) > WAIT_MAX);
        assert!(reads.iter().flatten().all(|(_, ran)| *ran < ms(1_000)));
        assert_eq!((same, longest_wait(&[modest])), (None, Duration::ZERO));
    }
}

/// One byte, and then nothing.
fn stalling_body() -> Body {
    let first = stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(b"x"))]);
    Body::from_stream(first.chain(stream::pending()))
}

#[tokio::test(start_paused = true)]
async fn a_transfer_has_a_slot_only_while_the_server_is_waited_for() {
    let node = Node::start(1).await;
    let ticket = node.hold(1, 1).await.remove(0);
    let mut upload = RequestBody::new(&http::Request::new(()).into_parts().0, stalling_body());
    upload.report_to(&ticket);
    assert!(upload.frame().await.is_some());
    for (pause_ms, counts) in [(50, [0, 1, 0, 0]), (100, [0, 0, 0, 1])] {
        assert!(timeout(ms(pause_ms), upload.frame()).await.is_err());
        assert_eq!(node.counts(), counts);
    }
    drop(ticket);

    let ticket = node.hold(1, 1).await.remove(0);
    let mut download = ticket.respond(Response::new(stalling_body())).into_body();
    assert!(download.frame().await.is_some());
    assert_eq!(node.counts(), [0, 0, 0, 1]);
    assert!(download.frame().now_or_never().is_none());
    assert_eq!(node.counts(), [0, 1, 0, 0]);
    drop(download);
    assert_eq!(node.counts(), [0; 4]);
}

#[tokio::test]
async fn only_the_bytes_that_were_read_count_as_buffered() {
    let body = RequestBody::new(&http::Request::new(()).into_parts().0, stalling_body());
    assert_eq!(body.arrival().buffered_bytes, 0);
    assert!(body.clone().frame().await.is_some());
    assert_eq!(body.arrival().buffered_bytes, 1);
}

#[tokio::test]
async fn each_api_is_refused_in_its_own_format() {
    for (format, status, code) in [
        (ErrorFormat::S3, 503, "<Code>SlowDown</Code>"),
        (ErrorFormat::DeltaSharing, 429, "RESOURCE_EXHAUSTED"),
        (ErrorFormat::Iceberg { is_change: false }, 503, "ServiceUnavailableException"),
        (ErrorFormat::Iceberg { is_change: true }, 429, "TooManyRequestsException"),
    ] {
        let (parts, body) = refusal::overloaded(format).into_parts();
        assert_eq!(parts.status.as_u16(), status);
        assert_eq!(parts.headers["retry-after"], "1");
        let body = body.collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&body).contains(code), "{body:?}");
    }
}

const QUERY: Arrival = Arrival { buffered_bytes: 0, is_file_url: false, is_query: true };

#[tokio::test(start_paused = true)]
async fn a_flood_of_queries_uses_all_cpus_and_delays_no_other_recipient() {
    let node = Node::start_class(RequestClass::Table, 2).await;
    let flood = join_all((0..60).map(|_| node.request_as(1, QUERY, ms(10))));
    let quiet = sleep(ms(25)).then(|()| node.request_as(2, QUERY, ms(10)));
    let (flood, quiet) = tokio::join!(flood, quiet);
    assert!(matches!(quiet, Some((Duration::ZERO, took)) if took <= ms(20)), "{quiet:?}");
    assert!(longest_wait(&flood) <= ms(300));
}

#[tokio::test(start_paused = true)]
async fn long_queries_lose_their_turns() {
    let node = Node::start_class(RequestClass::Table, 10).await;
    let all = join_all((0..10).map(|_| node.request_as(1, QUERY, ms(60_000)))).await;
    assert_eq!(longest_wait(&all), 4 * TURN);
}

#[tokio::test(start_paused = true)]
async fn downloads_give_way_only_during_a_query_and_for_a_small_part_of_the_time() {
    let node = Node::start_class(RequestClass::Table, 2).await;
    let pause = async |tenant| {
        let began = Instant::now();
        node.admission.precedence.give_way(tenant).await;
        began.elapsed()
    };
    let beside = async |cost| futures::join!(node.request_as(2, QUERY, cost), pause(1), pause(2));
    for (cost, expected) in [(ms(10), ms(10)), (ms(900), TURN)] {
        let (_, of_other, of_same) = beside(cost).await;
        assert_eq!([of_other, of_same, pause(1).await], [expected, ms(0), ms(0)]);
    }
    let mut paused = Duration::ZERO;
    for _ in 0..10_000 {
        paused += beside(ms(10)).await.1;
    }
    assert!((ms(3_900)..ms(4_300)).contains(&paused), "{paused:?}");
}

#[test]
fn default_limits_follow_the_drives() {
    let limits = |cpus, n| RequestClass::ALL.map(|class| class.default_concurrency(cpus, n));
    assert_eq!(limits(128, 12), [2_048, 192, 2_048, 2_048]);
    assert_eq!(limits(4, 24), [96, 64, 64, 64]);
}
