//! Many seeds, each in a process of its own: a run is the same each time only if nothing ran before it.

use crate::Args;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::ops::Range;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// How often the progress is told, in seeds.
const TELL_EVERY: u64 = 50;

/// What came of all runs so far.
#[derive(Default)]
struct Tally {
    done: u64,
    found: u64,
}

/// Runs all seeds and tells what was found, with the command that shows it again.
///
/// Tells whether it is as it should be: nothing was found, or the mutant was.
pub(crate) fn run_all(args: &Args, seeds: Range<u64>) -> Result<bool> {
    let next = AtomicU64::new(seeds.start);
    let tally = Mutex::new(Tally::default());
    let n = seeds.end - seeds.start;
    let jobs = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let work = || -> Result<()> {
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                let is_enough = args.mutant.is_some() && tally.lock().found > 0;
                if seed >= seeds.end || is_enough {
                    return Ok(());
                }
                let found = run_one(args, seed)?;
                let mut tally = tally.lock();
                tally.done += 1;
                if let Some(found) = found {
                    tally.found += 1;
                    let arguments = arguments_of(args, seed).join(" ");
                    println!(
                        "{found}\n  again: cargo run --release -p lakeport-sim -- {arguments}"
                    );
                }
                if tally.done % TELL_EVERY == 0 {
                    println!("{} of {n} seeds, {} with findings", tally.done, tally.found);
                }
            }
        };
        let workers: Vec<_> = (0..args.jobs.unwrap_or(jobs)).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            worker.join().expect("a worker does not panic")?;
        }
        anyhow::Ok(())
    })?;
    let Tally { done, found } = tally.into_inner();
    println!("{done} seeds, {found} with findings");
    Ok(args.mutant.is_some() == (found > 0))
}

/// Runs one seed and returns its output, when that is a finding.
fn run_one(args: &Args, seed: u64) -> Result<Option<String>> {
    let mut child = Command::new(std::env::current_exe()?);
    child.args(arguments_of(args, seed));
    let output = child.output().context("a run can't be started")?;
    if output.status.success() {
        return Ok(None);
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    Ok(Some(format!("seed {seed}: {}\n{printed}{errors}", output.status)))
}

fn arguments_of(args: &Args, seed: u64) -> Vec<String> {
    let mut all = vec![format!("--seed={seed}"), format!("--steps={}", args.steps)];
    all.extend(args.sites.then(|| "--sites".to_owned()));
    all.extend(args.mutant.map(|mutant| format!("--mutant={mutant}")));
    all
}
