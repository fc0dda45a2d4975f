//! The runner under paused time.

use lakeport_jobs::{Failure, Job, Round, Runner, State, Status, catch_panic};
use parking_lot::Mutex;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
/// Lets what is due at the same instant run first.
const MOMENT: Duration = Duration::from_millis(10);

fn status(runner: &Runner) -> Status {
    let [status] = runner.statuses().try_into().expect("one job");
    status
}

fn summary(runner: &Runner) -> (State, u64, u64) {
    let status = status(runner);
    (status.state, status.failures, status.restarts)
}

async fn count(rounds: Arc<AtomicU64>) -> Result<(), Failure> {
    rounds.fetch_add(1, SeqCst);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_job_that_panics_is_restarted_and_the_others_go_on() {
    let runner = Runner::new(|| unreachable!(), vec!["a".into(), "a".into()]);
    let [a, b]: [Arc<AtomicU64>; 2] = Default::default();
    let mut jobs = runner.job_set();
    jobs.every("b", SECOND, &b, count);
    jobs.every("a", SECOND, &a, count);
    // It panics at 1 s and at 3 s, and is started again at 4 s.
    sleep(4 * SECOND + MOMENT).await;
    let crashed = &runner.statuses()[0];
    assert_eq!((crashed.state, crashed.restarts), (State::Restarting, 2));
    assert_eq!(crashed.since_success, None, "being alive is no success");
    assert_eq!((a.load(SeqCst), b.load(SeqCst)), (0, 4));
    sleep(SECOND).await;
    let recovered = Status {
        name: "a".to_owned(),
        state: State::Ok,
        since_success: Some(MOMENT),
        failures: 2,
        restarts: 2,
    };
    assert_eq!(runner.statuses()[0], recovered);
    assert_eq!((a.load(SeqCst), b.load(SeqCst)), (1, 5));
}

#[tokio::test(start_paused = true)]
async fn the_back_off_doubles_up_to_a_minute_and_starts_over_after_a_stable_run() {
    let starts: Arc<Mutex<Vec<Instant>>> = Arc::default();
    let mut jobs = Runner::default().job_set();
    jobs.spawn("ends", &starts, |starts, _| async move {
        starts.lock().push(Instant::now());
        if starts.lock().len() == 10 {
            sleep(10 * MINUTE).await;
        }
    });
    sleep(20 * MINUTE).await;
    let starts = starts.lock();
    let gaps = starts.windows(2).map(|w| (w[1] - w[0]).as_millis());
    assert_eq!(
        gaps.take(11).collect::<Vec<_>>(),
        [500, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000, 600_500, 1_000]
    );
}

#[tokio::test(start_paused = true)]
async fn a_panic_releases_the_locks_that_the_round_held() {
    async fn round(state: Arc<tokio::sync::Mutex<u32>>) -> Result<(), Failure> {
        let mut rounds = state.lock().await;
        *rounds += 1;
        sleep(SECOND).await;
        assert!(*rounds > 1, "the first round panics");
        Ok(())
    }
    let runner = Runner::default();
    let mut jobs = runner.job_set();
    jobs.every("locks", SECOND, &Arc::default(), round);
    sleep(5 * SECOND + MOMENT).await;
    assert_eq!(summary(&runner), (State::Ok, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_job_is_failing_from_five_minutes_of_failures_until_a_round_completes() {
    let outcome = Arc::new(Mutex::new(Ok(Round::Pending)));
    let runner = Runner::default();
    let mut jobs = runner.job_set();
    jobs.every("flaky", MINUTE, &outcome, |outcome| std::future::ready(outcome.lock().clone()));
    sleep(MOMENT).await;
    let run = async |rounds: u32, result: Result<Round, Failure>| {
        *outcome.lock() = result;
        sleep(rounds * MINUTE).await;
        let status = status(&runner);
        let minutes = status.since_success.map(|age| age.as_secs() / 60);
        (status.state, status.failures, minutes)
    };
    assert_eq!(run(2, Ok(Round::Pending)).await, (State::Ok, 0, Some(0)));
    assert_eq!(run(5, Err("no".into())).await, (State::Ok, 5, Some(5)));
    assert_eq!(run(1, Err("no".into())).await, (State::Failing, 6, Some(6)));
    assert_eq!(run(1, Ok(Round::Pending)).await, (State::Ok, 6, Some(0)));
    // The polls between two attempts at slower work hide nothing.
    let failed = || Ok(Round::of(Err("no")));
    assert_eq!(run(1, failed()).await, (State::Ok, 7, Some(1)));
    assert_eq!(run(9, Ok(Round::Pending)).await, (State::Ok, 7, Some(10)));
    assert_eq!(run(1, failed()).await, (State::Failing, 8, Some(11)));
    assert_eq!(run(1, Ok(Round::Pending)).await, (State::Failing, 8, Some(12)));
    assert_eq!(run(1, Ok(Round::Done)).await, (State::Ok, 8, Some(0)));
    assert_eq!(status(&runner).restarts, 0);
}

#[tokio::test(start_paused = true)]
async fn a_round_that_hangs_is_stalled_but_a_long_round_or_a_wait_for_work_is_not() {
    let hang = pending::<Result<(), Failure>>;
    let runner = Runner::default();
    let mut jobs = runner.job_set();
    jobs.spawn("hangs", &(), move |(), job| async move {
        job.round_after(MINUTE, hang()).await;
    });
    jobs.spawn("long", &(), move |(), job| async move {
        job.allow_long_rounds();
        job.round(hang()).await;
    });
    jobs.spawn("waits", &(), |(), job| async move {
        job.idle(pending::<()>()).await;
    });
    let states = || -> Vec<State> { runner.statuses().iter().map(|s| s.state).collect() };
    sleep(30 * MINUTE + MOMENT).await;
    assert_eq!(states(), [State::Ok; 3]);
    sleep(MINUTE).await;
    assert_eq!(states(), [State::Stalled, State::Ok, State::Ok]);
    let ages: Vec<_> = runner.statuses().iter().map(|s| s.since_success).collect();
    assert_eq!(ages, [None, None, Some(MOMENT)]);
}

#[tokio::test(start_paused = true)]
async fn a_finite_job_is_restarted_until_it_returns() {
    let runner = Runner::new(|| unreachable!(), vec!["once".into()]);
    let rounds = Arc::<AtomicU64>::default();
    let mut jobs = runner.job_set();
    jobs.spawn_finite("once", &rounds, |rounds, job| async move {
        job.round(count(rounds)).await;
    });
    sleep(MOMENT).await;
    assert_eq!(summary(&runner), (State::Restarting, 1, 0));
    jobs.join().await;
    assert_eq!((rounds.load(SeqCst), runner.statuses()), (1, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn only_the_panic_of_an_essential_job_exits() {
    let exits = Arc::<AtomicU64>::default();
    let counted = Arc::clone(&exits);
    let exit = move || {
        counted.fetch_add(1, SeqCst);
    };
    let runner = Runner::new(exit, vec!["panics".into()]);
    for (name, expected) in [("returns", 0), ("panics", 1)] {
        let mut jobs = runner.job_set();
        jobs.spawn_essential(name, |job: Job| async move {
            job.round(count(Arc::default())).await;
        });
        jobs.join().await;
        assert_eq!(exits.load(SeqCst), expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_cancels_rounds_and_back_offs_at_once() {
    let runner = Runner::new(|| unreachable!(), vec!["crashes".into(); 100]);
    let held = Arc::<AtomicU64>::default();
    let start = || {
        let mut jobs = runner.job_set();
        jobs.every("crashes", SECOND, &held, count);
        jobs.every("works", SECOND, &held, |held| async move {
            sleep(60 * MINUTE).await;
            count(held).await
        });
        jobs
    };
    let jobs = start();
    sleep(10 * MINUTE).await;
    let began = Instant::now();
    jobs.shutdown().await;
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert_eq!(Arc::strong_count(&held), 1);
    drop(start());
    sleep(MOMENT).await;
    assert_eq!(Arc::strong_count(&held), 1);
    assert_eq!(runner.statuses(), []);
}

#[tokio::test(start_paused = true)]
async fn jobs_go_on_when_the_wait_for_them_is_given_up() {
    let rounds = Arc::<AtomicU64>::default();
    let mut jobs = Runner::default().job_set();
    jobs.every("slow", MINUTE, &rounds, count);
    assert!(timeout(SECOND, jobs.join()).await.is_err());
    sleep(MINUTE).await;
    assert_eq!(rounds.load(SeqCst), 1);
}

#[tokio::test]
async fn a_caught_panic_keeps_its_message() {
    let item = async |n: u32| {
        assert!(n != 1, "plain");
        assert!(n != 2, "table {n}");
        n
    };
    assert_eq!(catch_panic(item(0)).await, Ok(0));
    assert_eq!(catch_panic(item(1)).await, Err("panicked: plain".into()));
    assert_eq!(catch_panic(item(2)).await, Err("panicked: table 2".into()));
}

#[tokio::test(start_paused = true)]
async fn jobs_wake_together_whenever_they_started_and_however_long_they_work() {
    let runner = Runner::default();
    let wakes = Arc::<Mutex<Vec<Instant>>>::default();
    let mut jobs = runner.job_set();
    for pause in [SECOND, SECOND / 2, SECOND] {
        jobs.every("polls", pause, &wakes, |wakes| async move {
            wakes.lock().push(Instant::now());
            sleep(3 * MOMENT).await;
            Ok(())
        });
        sleep(7 * MOMENT).await;
    }
    sleep(2 * SECOND).await;
    let ms: Vec<_> = wakes.lock().iter().map(|at| (*at - runner.origin()).as_millis()).collect();
    assert_eq!(ms, [500, 1_000, 1_000, 1_000, 1_500, 2_000, 2_000, 2_000]);
}
