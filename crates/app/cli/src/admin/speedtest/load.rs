//! The requests of one client in one phase.

use super::nodes::Nodes;
use crate::store::{Ask, Service, Store, authority, chain};
use bytes::Bytes;
use lakeport_env::{Randomness, SystemRandom};
use reqwest::Method;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// How long the requests that are open at the end of a phase may take.
pub(super) const GRACE: Duration = Duration::from_secs(60);
/// Each has its latency kept.
const REQUESTS_MAX: usize = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "camelCase")]
pub(super) enum Operation {
    #[display("PUT")]
    Put,
    #[display("GET")]
    Get,
    #[display("shared, first read")]
    FirstSharedRead,
    #[display("shared, second read")]
    SecondSharedRead,
    /// The only one that reads an object more than once.
    #[display("shared, later reads")]
    LaterSharedReads,
}

impl Operation {
    pub(super) const ALL: [Self; 5] = [
        Self::Put,
        Self::Get,
        Self::FirstSharedRead,
        Self::SecondSharedRead,
        Self::LaterSharedReads,
    ];
}

/// The path of an object, or the URL of a shared file, and the node to ask.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) node: u64,
    pub(super) url: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) operation: Operation,
    pub(super) tasks: Vec<Task>,
    pub(super) size: u64,
    pub(super) concurrency: u16,
    pub(super) duration: Duration,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) done: Vec<Task>,
    /// The node and the seconds of each request that succeeded.
    pub(super) requests: Vec<(u64, f64)>,
    pub(super) n_failed: usize,
    pub(super) first_error: Option<String>,
    pub(super) seconds: f64,
    /// What the client has used of its CPUs, and of its fastest network interface.
    pub(super) cpu_share: f64,
    pub(super) link_share: f64,
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

fn link_bytes_per_second() -> Option<f64> {
    let speed = |link: std::fs::DirEntry| {
        std::fs::read_to_string(link.path().join("speed")).ok()?.trim().parse::<u32>().ok()
    };
    let megabits = std::fs::read_dir("/sys/class/net").ok()?.flatten().filter_map(speed).max();
    megabits.filter(|n| *n > 0).map(|n| f64::from(n) * 1e6 / 8.0)
}

impl Work {
    pub(super) async fn run(&self, nodes: &Nodes) -> Outcome {
        let operation = self.operation;
        let size = self.size;
        let repeats = self.operation == Operation::LaterSharedReads;
        let mut body =
            vec![
                0;
                if operation == Operation::Put { usize::try_from(size).unwrap_or(0) } else { 0 }
            ];
        SystemRandom.fill(&mut body);
        let body = Bytes::from(body);
        let mut running = JoinSet::new();
        let mut outcome = Outcome::default();
        let mut tasks =
            self.tasks.iter().cycle().take(if repeats { REQUESTS_MAX } else { self.tasks.len() });
        let began = Instant::now();
        let cpu_before = cpu_time();
        loop {
            while running.len() < self.concurrency.into()
                && began.elapsed() < self.duration
                && let Some(task) = tasks.next().cloned()
            {
                let store = nodes.store_of(task.node);
                let body = body.clone();
                let deadline = began + self.duration + GRACE;
                running.spawn(async move {
                    let sent_at = Instant::now();
                    let done =
                        timeout_at(deadline, request(&store, operation, &task.url, body, size))
                            .await;
                    done.map_err(|_| "no response in time".to_owned())?
                        .map(|()| (task, sent_at.elapsed()))
                });
            }
            match running
                .join_next()
                .await
                .map(|joined| joined.map_err(|error| error.to_string())?)
            {
                None => break,
                Some(Ok((task, took))) => {
                    outcome.requests.push((task.node, took.as_secs_f64()));
                    outcome.done.extend((!repeats).then_some(task));
                }
                Some(Err(error)) => {
                    outcome.n_failed += 1;
                    outcome.first_error.get_or_insert(error);
                }
            }
        }
        let seconds = began.elapsed().as_secs_f64().max(1e-6);
        let n_cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let rate = outcome.requests.len() as f64 * size as f64 / seconds;
        let cpu_share = (cpu_time() - cpu_before).as_secs_f64() / seconds / n_cpus as f64;
        Outcome {
            seconds,
            cpu_share,
            link_share: link_bytes_per_second().map_or(0.0, |most| rate / most),
            ..outcome
        }
    }
}

/// The error has no signed URL in it.
async fn request(
    store: &Store,
    operation: Operation,
    url: &str,
    body: Bytes,
    size: u64,
) -> Result<(), String> {
    let failed = |error: reqwest::Error| chain(&error.without_url());
    let (method, expected) =
        if operation == Operation::Put { (Method::PUT, 0) } else { (Method::GET, size) };
    let mut response = match url::Url::parse(url) {
        // As the balancer in front of the public address would forward it.
        Ok(signed) => {
            let path = &signed[url::Position::BeforePath..];
            let path = &path[path.find(super::BUCKET_PREFIX).unwrap_or(1)..];
            store
                .client()
                .get(format!("{}{path}", store.url()))
                .header("host", authority(&signed))
                .send()
                .await
                .map_err(failed)?
        }
        Err(_) => {
            let ask = Ask { service: Service::UnsignedPayload, body, ..Ask::s3(&method, url) };
            store.send(ask).await.map_err(|error| error.to_string())?
        }
    };
    let mut received = 0;
    while let Some(piece) = response.chunk().await.map_err(failed)? {
        received += piece.len() as u64;
    }
    match response.status() {
        status if status.is_success() && received == expected => Ok(()),
        status => Err(format!("{operation} got status {status} and {received} bytes")),
    }
}
