//! Many seeds, each in a process of its own: a run is the same each time only if nothing ran before it.

use crate::Args;
use anyhow::{Context, Result};
use lakeport_sim::Mutant;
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
                    println!("{found}\n  again: {}", command_of(seed, args.steps, args.mutant));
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
    child.args(["--seed", &seed.to_string()]);
    child.args(["--steps", &args.steps.to_string()]);
    if let Some(mutant) = args.mutant {
        child.args(["--mutant", &mutant.to_string()]);
    }
    let output = child.output().context("a run can't be started")?;
    if output.status.success() {
        return Ok(None);
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    Ok(Some(format!("seed {seed}: {}\n{printed}{errors}", output.status)))
}

fn command_of(seed: u64, steps: u32, mutant: Option<Mutant>) -> String {
    let mutant = mutant.map(|mutant| format!(" --mutant {mutant}"));
    let mutant = mutant.unwrap_or_default();
    format!("cargo run --release -p lakeport-sim -- --seed {seed} --steps {steps}{mutant}")
}
