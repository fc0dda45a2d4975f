//! Measures synced writes: one RocksDB store, and mirrors of one to three copies.
//!
//! `cargo run --release -p lakeport-kv-rocksdb --example writes -- DIR [DIR...]`: the copies lie in the
//! directories given, taken in turn, so that each may be on a drive of its own.

use lakeport_kv::{Durability, Family, Kv, MirrorOptions, WriteBatch};
use lakeport_kv_rocksdb::{RocksKv, RocksMirrorOptions, RocksOptions, open_mirror};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const F: Family = Family("f");
const VALUE: [u8; 256] = [7; 256];
const RUN: Duration = Duration::from_secs(2);

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dirs: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    if dirs.is_empty() {
        return Err("usage: writes DIR [DIR...]".into());
    }
    println!(
        "{:<12} {:>8} {:>12} {:>10} {:>10}",
        "store", "writers", "writes/s", "p50 us", "p99 us"
    );
    let fresh = |name: &str, n: usize| {
        let dir = dirs[n % dirs.len()].join(format!("kv-writes-{name}-{n}"));
        let _ = std::fs::remove_dir_all(&dir);
        dir
    };
    let single = fresh("single", 0);
    let kv = RocksKv::open(&single, &[F], RocksOptions::default())?;
    measure("single", &kv);
    drop(kv);
    std::fs::remove_dir_all(single)?;
    for n_copies in 1..=3 {
        let name = format!("mirror-{n_copies}");
        let copies: Vec<PathBuf> = (0..n_copies).map(|n| fresh(&name, n)).collect();
        for dir in &copies {
            std::fs::create_dir(dir)?;
        }
        let options = MirrorOptions { initialize_if_blank: true, ..MirrorOptions::default() };
        let (kv, _) = open_mirror(
            copies.clone(),
            &[F],
            RocksMirrorOptions { mirror: options, ..RocksMirrorOptions::default() },
        )?;
        measure(&name, &kv);
        drop(kv);
        for dir in copies {
            std::fs::remove_dir_all(dir)?;
        }
    }
    Ok(())
}

fn measure(name: &str, kv: &dyn Kv) {
    for n_writers in [1, 8, 64] {
        let stop = AtomicBool::new(false);
        let mut times: Vec<u64> = std::thread::scope(|scope| {
            let write = |writer: u64| {
                let stop = &stop;
                move || {
                    let mut times = Vec::new();
                    let mut n = writer << 32;
                    while !stop.load(Ordering::Relaxed) {
                        let mut batch = WriteBatch::new();
                        // Spread over the key space, as hashes of names are.
                        batch.put(F, n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes(), VALUE);
                        let began = Instant::now();
                        kv.write(batch, Durability::Synced).expect("write");
                        times.push(u64::try_from(began.elapsed().as_micros()).expect("short"));
                        n += 1;
                    }
                    times
                }
            };
            let writers: Vec<_> = (0..n_writers).map(|w| scope.spawn(write(w))).collect();
            // Parking may end early, for no reason.
            let began = Instant::now();
            while let Some(left) = RUN.checked_sub(began.elapsed()) {
                std::thread::park_timeout(left);
            }
            stop.store(true, Ordering::Relaxed);
            let ended = writers.into_iter().map(|w| w.join().expect("writer"));
            ended.flatten().collect()
        });
        times.sort_unstable();
        let rate = times.len() as u64 * 1000 / u64::try_from(RUN.as_millis()).expect("short");
        let p50 = times[times.len() / 2];
        let p99 = times[times.len() * 99 / 100];
        println!("{name:<12} {n_writers:>8} {rate:>12} {p50:>10} {p99:>10}");
    }
}
