//! Offers uploads and downloads at a fixed rate, whatever the server does with them, and counts how
//! each request ended. Without a rate, each connection sends its next request after the last response.
//!
//! Nothing is retried. A request that is due while all connections to its node are busy is not sent.

use crate::args::Args;
use crate::bodies::Bodies;
use crate::client::key;
use crate::connection::Connection;
use crate::list::text_of;
use crate::measured::measured;
use crate::sign::{Signer, UNSIGNED};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// How long open requests may take after the last one was due.
const DRAIN: Duration = Duration::from_secs(60);
/// A connection that was idle for longer is replaced, so that no request meets a server's idle time-out.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// The pause after a failure when there is no rate, so that a refused client doesn't spin.
const BACKOFF: Duration = Duration::from_millis(100);
/// Enough of a response body for an error's code and message.
const ERROR_BYTES: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Uploaded,
    Downloaded,
    /// 503 or 429.
    Refused,
    /// Any other status but 200.
    Failed,
    /// The connection ended or timed out after a 200.
    CutOff,
    NoResponse,
    /// A complete download with other bytes than were written.
    Corrupt,
}

struct Ended {
    outcome: Outcome,
    /// From when the request was due.
    took: Duration,
    /// The part of it that was delivered in the window: an upload counts when it is acknowledged,
    /// and a download as its bytes arrive, but only if it ends whole.
    delivered: f64,
    error: Option<String>,
}

struct Load {
    args: Args,
    bodies: Bodies,
    uploads: Bodies,
    window: Range<Instant>,
    sent: AtomicU64,
    ended: Sender<Ended>,
}

struct Client {
    load: Arc<Load>,
    signer: Signer,
    connection: Connection,
}

impl Client {
    fn new(load: &Arc<Load>, address: &str) -> Self {
        Self {
            load: Arc::clone(load),
            signer: Signer::new(&load.args.access_key, &load.args.secret_key, address),
            connection: Connection::new(address).with_tls(load.args.tls.clone()),
        }
    }

    /// Sends request number `n`, records how it ended, and returns whether it succeeded.
    fn request(&mut self, n: u64, due: Instant) -> bool {
        let Load { args, bodies, uploads, window, ended, .. } = &*self.load;
        let is_download = n.is_multiple_of(args.download_every);
        let (method, path, body, expected) = if is_download {
            let n = n / args.download_every % args.keys;
            ("GET", key(args, n), &[][..], bodies.of(n))
        } else {
            let path = format!("/{}/uploads-{}/{n:09}", args.bucket, std::process::id());
            ("PUT", path, uploads.of(n), &[][..])
        };
        let mut head = self.signer.head(method, &path, "", UNSIGNED);
        head += &format!("content-length: {}\r\n\r\n", body.len());
        let mut at = 0;
        let mut in_window = 0;
        let mut is_same = true;
        let mut start = Vec::new();
        let response = self.connection.exchange(&head, body, &mut |part| {
            is_same &= expected.get(at..at + part.len()) == Some(part);
            at += part.len();
            if window.contains(&Instant::now()) {
                in_window += part.len();
            }
            start.extend_from_slice(&part[..part.len().min(ERROR_BYTES - start.len())]);
        });
        let (outcome, error) = match response.map(|response| response.status) {
            Ok(200) if !is_download => (Outcome::Uploaded, None),
            Ok(200) if is_same && at == expected.len() => (Outcome::Downloaded, None),
            Ok(200) => (Outcome::Corrupt, Some(format!("{path} is not what was written"))),
            Ok(status @ (429 | 503)) => (Outcome::Refused, Some(describe(status, &start))),
            Ok(status) => (Outcome::Failed, Some(describe(status, &start))),
            Err(error) if self.connection.status() == Some(200) => {
                (Outcome::CutOff, Some(format!("cut off: {error}")))
            }
            Err(error) => (Outcome::NoResponse, Some(format!("no response: {error}"))),
        };
        let delivered = match outcome {
            Outcome::Uploaded if window.contains(&Instant::now()) => 1.0,
            Outcome::Downloaded => in_window as f64 / at.max(1) as f64,
            _ => 0.0,
        };
        let has_succeeded = error.is_none();
        let error = error.map(|error| format!("{method} {error}"));
        // After the drain time nobody listens.
        let _ = ended.send(Ended { outcome, took: due.elapsed(), delivered, error });
        has_succeeded
    }
}

fn describe(status: u16, body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body);
    let [code, message] = ["Code", "Message"].map(|name| text_of(&body, name).unwrap_or_default());
    format!("{status} {code}: {message}")
}

/// Takes a request's number, and when it was due.
type Worker = Sender<(u64, Instant)>;

/// The connections to one node, each with a thread. The one that was used last is reused first.
struct Pool<'a> {
    address: &'a str,
    unopened: usize,
    idle: Arc<Mutex<Vec<Worker>>>,
}

impl Pool<'_> {
    fn take(&mut self, load: &Arc<Load>) -> Option<Worker> {
        if let Some(worker) = self.idle.lock().expect("no holder panics").pop() {
            return Some(worker);
        }
        self.unopened = self.unopened.checked_sub(1)?;
        let (worker, requests): (Worker, _) = channel();
        let own = worker.clone();
        let idle = Arc::clone(&self.idle);
        let mut client = Client::new(load, self.address);
        spawn(move || {
            let mut used = Instant::now();
            for (n, due) in requests {
                if used.elapsed() > IDLE_MAX {
                    client.connection.close();
                }
                client.request(n, due);
                used = Instant::now();
                idle.lock().expect("no holder panics").push(own.clone());
            }
        });
        Some(worker)
    }
}

/// Sends evenly spaced requests to the nodes in turn, and returns how late it was for each one due.
fn open_loop(load: &Arc<Load>, begun: Instant, rate: f64) -> Vec<Duration> {
    let addresses = load.args.address.split(',');
    let unopened = load.args.clients.div_ceil(addresses.clone().count());
    let mut pools: Vec<_> =
        addresses.map(|address| Pool { address, unopened, idle: Arc::default() }).collect();
    let mut late = Vec::new();
    for (n, node) in (0_u64..).zip((0..pools.len()).cycle()) {
        let due = begun + Duration::from_secs_f64(n as f64 / rate);
        if due >= load.window.end {
            break;
        }
        sleep(until(due));
        late.push(due.elapsed());
        if let Some(worker) = pools[node].take(load) {
            load.sent.fetch_add(1, Relaxed);
            worker.send((n, due)).expect("workers end with the process");
        }
    }
    late
}

fn closed_loop(load: &Arc<Load>) {
    for address in load.args.address.split(',').cycle().take(load.args.clients) {
        let mut client = Client::new(load, address);
        spawn(move || {
            while Instant::now() < client.load.window.end {
                let n = client.load.sent.fetch_add(1, Relaxed);
                if !client.request(n, Instant::now()) {
                    sleep(BACKOFF);
                }
            }
        });
    }
}

fn until(time: Instant) -> Duration {
    time.saturating_duration_since(Instant::now())
}

pub(crate) fn run(args: &Args) -> Value {
    let bodies = Bodies::new(args.size, false);
    let uploads = Bodies::new(args.upload_size, false);
    let (ended, results) = channel();
    let begun = Instant::now();
    let window = begun + args.warmup..begun + args.warmup + args.time;
    let sent = AtomicU64::new(0);
    let load = Arc::new(Load { args: args.clone(), bodies, uploads, window, sent, ended });
    let mut late = Vec::new();
    let ((), used, seconds) = measured(&args.pids, |_| {
        match args.rate {
            Some(rate) => late = open_loop(&load, begun, rate),
            None => closed_loop(&load),
        }
        sleep(until(load.window.end));
    });
    let mut ended = Vec::new();
    while (ended.len() as u64) < load.sent.load(Relaxed)
        && let Ok(one) = results.recv_timeout(until(load.window.end + DRAIN))
    {
        ended.push(one);
    }
    let sent = load.sent.load(Relaxed);
    let mut report = json!({
        "seconds": seconds,
        "seconds_with_drain": begun.elapsed().as_secs_f64(),
        "sent": sent,
        "not_sent": (late.len() as u64).saturating_sub(sent),
        "unfinished": sent - ended.len() as u64,
        "generator_delay_us": crate::latencies(late),
    });
    crate::merge(&mut report, summary(args, &ended));
    crate::merge(&mut report, used);
    report
}

fn summary(args: &Args, ended: &[Ended]) -> Value {
    let with = |outcome| ended.iter().filter(move |one| one.outcome == outcome);
    let count = |outcome| with(outcome).count();
    let times = |outcome| crate::latencies(with(outcome).map(|one| one.took).collect());
    let mut errors = BTreeMap::<&str, u64>::new();
    for error in ended.iter().filter_map(|one| one.error.as_deref()) {
        *errors.entry(error).or_default() += 1;
    }
    let delivered: f64 = ended.iter().map(|one| one.delivered).sum();
    json!({
        "delivered_per_second": delivered / args.time.as_secs_f64(),
        "bytes": count(Outcome::Uploaded) * args.upload_size + count(Outcome::Downloaded) * args.size,
        "uploaded": count(Outcome::Uploaded),
        "downloaded": count(Outcome::Downloaded),
        "refused": count(Outcome::Refused),
        "failed": count(Outcome::Failed),
        "cut_off": count(Outcome::CutOff),
        "no_response": count(Outcome::NoResponse),
        "upload_us": times(Outcome::Uploaded),
        "download_us": times(Outcome::Downloaded),
        "refusal_us": times(Outcome::Refused),
        "errors": errors,
        "faults": count(Outcome::Corrupt),
        "told": with(Outcome::Corrupt).map(|one| &one.error).take(3).collect::<Vec<_>>(),
    })
}
