//! Load on the Iceberg catalog: commits, tables that are loaded, lists of them. Prints one JSON object,
//! as the load on objects does.

mod api;
mod args;
mod client;
mod list;
mod table;

use crate::measured::{measured, side_by_side};
use crate::{latencies, merge, per_gb};
use args::{Args, Operation};
use client::{Done, Shared};
use serde_json::{Value, json};
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Runs `bench-load catalog …`.
///
/// # Errors
/// The catalog can't be reached, or answers nonsense. Faults of clients stand in the report.
pub(crate) fn run(words: impl Iterator<Item = String>) -> Result<Value, String> {
    let args = Args::parse(words)?;
    let token = api::token(&args)?;
    match args.operation {
        Operation::Namespace => api::make_namespace(&args, &token),
        Operation::List => list(&args, &token),
        _ => Ok(load(&args, &token)),
    }
}

fn list(args: &Args, token: &str) -> Result<Value, String> {
    let (listed, used, seconds) = measured(&args.pids, |_| list::run(args, token));
    let listed = listed?;
    let mut report = json!({
        "operation": "list",
        "page": args.page,
        "tables": listed.tables,
        "pages": listed.pages.len(),
        "seconds": seconds,
        "tables_per_second": listed.tables as f64 / seconds,
        "bytes": listed.bytes,
        "page_latency_us": latencies(listed.pages),
        "faults": 0,
    });
    merge(&mut report, used);
    Ok(report)
}

fn load(args: &Args, token: &str) -> Value {
    let shared =
        Shared { args, token, next: AtomicU64::new(0), start: Barrier::new(args.clients + 1) };
    let client = |index| client::run(&shared, index);
    let begin = || {
        shared.start.wait();
    };
    let tell = |from: Instant| {
        if args.operation == Operation::Create {
            let n_made = shared.next.load(Ordering::Relaxed).min(args.tables);
            let rate = n_made as f64 / from.elapsed().as_secs_f64();
            eprintln!("{n_made} of {} tables, {rate:.0}/s", args.tables);
        }
    };
    let (done, used, seconds) = side_by_side(args.clients, &args.pids, client, begin, tell);
    let mut report = summary(args, done, seconds);
    merge(&mut report, used);
    per_gb(&mut report);
    report
}

fn summary(args: &Args, done: Vec<Done>, seconds: f64) -> Value {
    let mut took = Vec::new();
    let mut told = Vec::new();
    let mut bytes = 0;
    let mut faults = 0;
    let mut conflicts = 0;
    for Done { seen, conflicts: n } in done {
        took.extend(seen.took);
        bytes += seen.bytes;
        faults += seen.n_faults;
        told.extend(seen.told);
        conflicts += n;
    }
    told.truncate(10);
    json!({
        "operation": format!("{:?}", args.operation).to_lowercase(),
        "nodes": args.addresses.len(),
        "clients": args.clients,
        "tables": args.tables,
        "snapshots": (args.operation == Operation::Append).then_some(args.snapshots),
        "rate": (args.rate > 0.0).then_some(args.rate),
        "known": args.known,
        "seconds": seconds,
        "operations": took.len(),
        "operations_per_second": took.len() as f64 / seconds,
        "conflicts": conflicts,
        "bytes": bytes,
        "latency_us": latencies(took),
        "faults": faults,
        "told": told,
    })
}
