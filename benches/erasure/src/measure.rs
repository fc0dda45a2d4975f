//! The clock, the rounds and what is reported of them.

use crate::buffers::{Aligned, slices_mut};
use crate::case::{Case, Operation, Stripe};
use crate::contenders::{self, Contender};
use crate::isal::Isal;
use lakeport_erasure::Kernel;
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) struct Settings {
    pub(crate) rounds: usize,
    pub(crate) window: Duration,
    only: Option<String>,
}

impl Settings {
    pub(crate) fn from_args(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut settings = Self { rounds: 7, window: Duration::from_millis(15), only: None };
        while let Some(arg) = args.next() {
            let value = args.next().ok_or(format!("{arg} wants a value"))?;
            let number = || value.parse().map_err(|e| format!("{arg} {value}: {e}"));
            match &*arg {
                "--rounds" => settings.rounds = number()?,
                "--window-ms" => settings.window = Duration::from_millis(number()? as u64),
                "--only" => settings.only = Some(value),
                _ => return Err(format!("{arg} is not known")),
            }
        }
        if settings.rounds == 0 {
            return Err("--rounds wants at least 1".to_owned());
        }
        Ok(settings)
    }

    pub(crate) fn wants(&self, case: &Case) -> bool {
        self.only.as_ref().is_none_or(|o| case.name().contains(o))
    }
}

/// Runs all contenders of a case, and gives what they reached.
pub(crate) fn run(case: &Case, isal: Option<&Isal>, settings: &Settings) -> Value {
    let stripe = Stripe::new(case.geometry, case.shard_bytes);
    let n_outs = match case.operation {
        Operation::Encode | Operation::Update => case.geometry.m(),
        Operation::Decode(lost) => lost,
    };
    let cells = |n: usize| -> Vec<Aligned> {
        let cells = (0..n).map(|i| Aligned::random(case.shard_bytes, 1000 + i as u64));
        cells.collect()
    };
    let mut outs = cells(n_outs);
    let mut copies = cells(case.geometry.k());
    let expected = contenders::expected(case, &stripe);

    let mut all: Vec<Contender<'_>> = Kernel::available()
        .into_iter()
        .map(|kernel| contenders::ours(case, kernel, &stripe))
        .collect();
    all.extend(isal.map(|isal| contenders::isal(case, isal, &stripe)));
    all.extend(contenders::reed_solomon_simd(case, &stripe));
    all.push(contenders::memcpy(case, &stripe, &mut copies));

    let mut outs = slices_mut(&mut outs);
    let mut batches = Vec::new();
    for one in &mut all {
        outs.iter_mut().for_each(|out| out.fill(0xA5));
        (one.work)(&mut outs);
        let right = outs.iter().zip(&expected).all(|(out, right)| **out == **right);
        assert!(right || !one.same_code, "{}: {} is wrong", case.name(), one.name);
        batches.push(calibrate(one, &mut outs, settings.window));
    }

    let mut rates = vec![Vec::new(); all.len()];
    for round in 0..settings.rounds {
        let mut order: Vec<usize> = (0..all.len()).collect();
        if round % 2 == 1 {
            order.reverse();
        }
        for i in order {
            // Whatever the one before left in the caches is not this one's.
            (all[i].work)(&mut outs);
            let seconds = timed(&mut all[i], &mut outs, batches[i]);
            rates[i].push((batches[i] * case.data_bytes()) as f64 / seconds / 1e9);
        }
    }
    report(case, &all, rates)
}

fn report(case: &Case, all: &[Contender<'_>], rates: Vec<Vec<f64>>) -> Value {
    let ours = &rates[0];
    let mut line = format!("{:24}", case.name());
    let contenders: Vec<Value> = all
        .iter()
        .zip(&rates)
        .map(|(one, rates)| {
            let ratios: Vec<f64> = ours.iter().zip(rates).map(|(a, b)| a / b).collect();
            line += &format!("  {} {:.1}", one.name, median(rates));
            json!({
                "name": one.name,
                "gb_per_second": median(rates),
                "rounds": rates,
                "lakeport_over_this": median(&ratios),
                "lakeport_over_this_rounds": ratios,
            })
        })
        .collect();
    eprintln!("{line}");
    json!({
        "name": case.name(),
        "data": case.geometry.data,
        "parity": case.geometry.parity,
        "shard_bytes": case.shard_bytes,
        "contenders": contenders,
    })
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let mid = sorted.len() / 2;
    if sorted.len() % 2 == 1 { sorted[mid] } else { f64::midpoint(sorted[mid - 1], sorted[mid]) }
}

/// How often the work has to be done to fill a window.
fn calibrate(one: &mut Contender<'_>, outs: &mut [&mut [u8]], window: Duration) -> usize {
    let mut batch = 1;
    loop {
        let seconds = timed(one, outs, batch);
        if seconds >= window.as_secs_f64() / 4.0 {
            let scaled = batch as f64 * window.as_secs_f64() / seconds;
            return (scaled as usize).max(1);
        }
        batch *= 2;
    }
}

fn timed(one: &mut Contender<'_>, outs: &mut [&mut [u8]], batch: usize) -> f64 {
    let from = processor_time();
    for _ in 0..batch {
        (one.work)(outs);
        std::hint::black_box(&outs);
    }
    (processor_time() - from).as_secs_f64()
}

/// What this thread used of a processor so far: what others use does not count.
fn processor_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for the write, and the clock exists on every Linux.
    let failed = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    assert_eq!(failed, 0, "the clock of a thread can be read");
    let part = |n: i64| u64::try_from(n).expect("a clock is not negative");
    Duration::from_secs(part(time.tv_sec)) + Duration::from_nanos(part(time.tv_nsec))
}

/// Ties the thread to the core it runs on, so that its second-level cache stays its own.
pub(crate) fn stay_on_this_core() -> i32 {
    // SAFETY: no arguments; `set` is plain memory of the size that is given, written by the macros.
    unsafe {
        let core = libc::sched_getcpu();
        if let Ok(index) = usize::try_from(core) {
            let mut set: libc::cpu_set_t = std::mem::zeroed();
            libc::CPU_SET(index, &mut set);
            libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const set);
        }
        core
    }
}
