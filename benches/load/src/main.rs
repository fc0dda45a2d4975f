//! A light load generator for S3, and for the Iceberg catalog: one thread and one plain socket for
//! each client, nothing copied that need not be, keys and bodies made beforehand. Prints one JSON
//! object.
//!
//! What it uses itself is reported beside what the server uses, since both share the machine.
//! Answers are checked: status and length always, every byte with `verify`. Any fault makes the exit
//! code 1.

mod args;
mod bodies;
mod catalog;
mod client;
mod connection;
mod disk;
mod list;
mod measured;
mod offer;
mod process;
mod sign;
mod transport;

use args::{Args, Operation};
use bodies::Bodies;
use client::{Seen, Shared};
use measured::{measured, side_by_side};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

fn main() {
    let mut words = std::env::args().skip(1).peekable();
    let report = match words.next_if_eq("catalog") {
        Some(_) => catalog::run(words),
        None => run(words),
    };
    match report {
        Ok(report) => {
            println!("{report}");
            if report["faults"].as_u64().is_some_and(|n| n > 0) {
                std::process::exit(1);
            }
        }
        Err(fault) => {
            eprintln!("{fault}");
            std::process::exit(1);
        }
    }
}

fn run(words: impl Iterator<Item = String>) -> Result<Value, String> {
    let args = Args::parse(words)?;
    match args.operation {
        Operation::Bucket => make_bucket(&args),
        Operation::Offer => Ok(offer::run(&args)),
        Operation::List => list(&args),
        Operation::DiskRead | Operation::DiskWrite => disk(&args).map_err(|e| e.to_string()),
        Operation::Files => files(&args).map_err(|e| e.to_string()),
        _ => Ok(load(&args)),
    }
}

fn make_bucket(args: &Args) -> Result<Value, String> {
    let mut signer = sign::Signer::new(&args.access_key, &args.secret_key, &args.address);
    let mut head = signer.head("PUT", &format!("/{}", args.bucket), "", sign::UNSIGNED);
    head += "content-length: 0\r\n\r\n";
    let mut said = Vec::new();
    let mut connection = connection::Connection::new(&args.address).with_tls(args.tls.clone());
    let answer = connection.exchange(&head, &[], &mut |part| said.extend_from_slice(part));
    let answer = answer.map_err(|e| e.to_string())?;
    match answer.status {
        200 | 409 => Ok(json!({ "status": answer.status })),
        status => Err(format!("status {status}: {}", String::from_utf8_lossy(&said))),
    }
}

/// The objects of `put`, byte by byte, as files that a static server gives out under the same path.
fn files(args: &Args) -> std::io::Result<Value> {
    let bodies = Bodies::new(args.size, args.signed_payload);
    for n in 0..args.keys {
        let key = client::key(args, n);
        let path = args.directory.join(key.trim_start_matches('/'));
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent)?;
        }
        std::fs::write(path, bodies.of(n))?;
    }
    Ok(json!({ "files": args.keys }))
}

fn load(args: &Args) -> Value {
    let counted = args.count.is_some() || args.operation == Operation::Verify;
    let mut args = args.clone();
    if counted {
        args.count = Some(args.count.unwrap_or(args.keys));
    }
    let bodies = Bodies::new(args.size, args.signed_payload);
    let begun = Instant::now();
    let until = begun + args.warmup + args.time;
    let shared = Shared {
        args: &args,
        bodies,
        next: AtomicU64::new(0),
        done: AtomicU64::new(0),
        measured_from: begun + args.warmup,
        // What has a count ends by it; the time is a bound only where it was given for that.
        until,
    };
    let client = |index| client::run(&shared, index);
    let warm_up = || std::thread::sleep(args.warmup);
    let tell = |from| {
        if counted {
            progress(&shared, from);
        }
    };
    let (seen, used, seconds) = side_by_side(args.clients, &args.pids, client, warm_up, tell);
    let mut report = summary(&args, seen, seconds);
    merge(&mut report, used);
    per_gb(&mut report);
    report
}

fn disk(args: &Args) -> std::io::Result<Value> {
    let files = (0..args.clients).map(|index| disk::prepare(args, index));
    let files = files.collect::<Result<Vec<_>, _>>()?;
    let until = Instant::now() + args.time;
    let client = |index: usize| disk::run(args, &files[index], index, until);
    let (seen, used, seconds) = side_by_side(args.clients, &args.pids, client, || (), |_| ());
    let seen = seen.into_iter().collect::<Result<Vec<_>, _>>()?;
    let mut report = summary(args, seen, seconds);
    merge(&mut report, used);
    Ok(report)
}

fn progress(shared: &Shared<'_>, from: Instant) {
    let done = shared.done.load(Ordering::Relaxed);
    let rate = done as f64 / from.elapsed().as_secs_f64();
    let resident = process::usage(&shared.args.pids).resident_bytes >> 20;
    let of = shared.args.count.unwrap_or(0);
    eprintln!("{done} of {of}, {rate:.0}/s, server {resident} MiB");
}

fn summary(args: &Args, seen: Vec<Seen>, seconds: f64) -> Value {
    let mut took: Vec<Duration> = Vec::new();
    let mut bytes = 0;
    let mut faults = 0;
    let mut told = Vec::new();
    for one in seen {
        took.extend(one.took);
        bytes += one.bytes;
        faults += one.n_faults;
        told.extend(one.told);
    }
    told.truncate(10);
    json!({
        "operation": format!("{:?}", args.operation).to_lowercase(),
        "size": args.size,
        "range_bytes": (args.operation == Operation::Range).then_some(args.range_bytes),
        "signed_payload": args.signed_payload,
        "clients": args.clients,
        "keys": args.keys,
        "seconds": seconds,
        "operations": took.len(),
        "operations_per_second": took.len() as f64 / seconds,
        "bytes": bytes,
        "gb_per_second": bytes as f64 / seconds / 1e9,
        "latency_us": latencies(took),
        "faults": faults,
        "told": told,
    })
}

fn latencies(mut took: Vec<Duration>) -> Value {
    took.sort_unstable();
    let at = |part: f64| {
        let last = took.len().saturating_sub(1) as f64;
        let index = (last * part).round() as usize;
        took.get(index).map(|t| t.as_secs_f64() * 1e6)
    };
    json!({ "p50": at(0.5), "p99": at(0.99), "p999": at(0.999), "max": at(1.0) })
}

fn list(args: &Args) -> Result<Value, String> {
    let (listed, used, seconds) = measured(&args.pids, |_| list::run(args));
    let listed = listed?;
    let mut report = json!({
        "operation": "list",
        "page": args.page,
        "keys": listed.keys,
        "pages": listed.pages.len(),
        "seconds": seconds,
        "keys_per_second": listed.keys as f64 / seconds,
        "bytes": listed.bytes,
        "page_latency_us": latencies(listed.pages),
        "faults": 0,
    });
    merge(&mut report, used);
    Ok(report)
}

fn merge(into: &mut Value, more: Value) {
    if let (Value::Object(into), Value::Object(more)) = (into, more) {
        into.extend(more);
    }
}

fn per_gb(report: &mut Value) {
    let number = |name: &str| report[name].as_f64().unwrap_or(0.0);
    let cpu = number("server_cpu_seconds");
    let bytes = number("bytes");
    let n = number("operations");
    report["server_cpu_seconds_per_gb"] = json!(cpu / bytes * 1e9);
    report["server_cpu_us_per_operation"] = json!(cpu / n * 1e6);
}
