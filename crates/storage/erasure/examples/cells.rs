//! What an upload pays for parity: whole stripes at once, beside cell by cell.
//!
//! `cargo run --release -p lakeport-erasure --example cells`. GB of data per second on one core,
//! median of five runs over data that no cache holds.

use lakeport_env::AlignedBuf;
use lakeport_erasure::Codec;
use lakeport_types::Geometry;
use std::time::Instant;

/// Data of one run: more than the last cache level of today's servers.
const RUN_BYTES: usize = 256 * 1024 * 1024;
const RUNS: usize = 5;

fn main() {
    println!("kernel {}", Codec::kernel_name());
    println!("geometry  cell KiB  stripes GB/s  cells GB/s  ratio");
    for (k, m) in [(2, 2), (4, 2), (8, 4), (12, 4)] {
        let geometry = Geometry::new(k, m).expect("a geometry");
        for cell in [64 * 1024, 1024 * 1024] {
            let (stripes, cells) = measure(geometry, cell);
            println!(
                "{geometry:>8}  {:>8}  {stripes:>12.1}  {cells:>10.1}  {:>5.2}",
                cell / 1024,
                stripes / cells
            );
        }
    }
}

fn measure(geometry: Geometry, cell: usize) -> (f64, f64) {
    let codec = Codec::new(geometry);
    let n_stripes = (RUN_BYTES / cell / geometry.k()).max(1);
    let data: Vec<AlignedBuf> = (0..n_stripes * geometry.k())
        .map(|n| AlignedBuf::from_slice(&vec![n.to_le_bytes()[0] | 1; cell]))
        .collect();
    let mut parity: Vec<AlignedBuf> = (0..geometry.m()).map(|_| AlignedBuf::zeroed(cell)).collect();
    let mut parity: Vec<&mut [u8]> = parity.iter_mut().map(|p| &mut **p).collect();
    let stripes = median(data.len() * cell, || {
        for stripe in data.chunks(geometry.k()) {
            let stripe: Vec<&[u8]> = stripe.iter().map(|c| &**c).collect();
            codec.encode(&stripe, &mut parity);
        }
    });
    let cells = median(data.len() * cell, || {
        for stripe in data.chunks(geometry.k()) {
            codec.accumulate_first(0, &stripe[0], &mut parity);
            for (column, cell) in stripe.iter().enumerate().skip(1) {
                codec.accumulate(column, cell, &mut parity);
            }
        }
    });
    (stripes, cells)
}

fn median(bytes: usize, mut run: impl FnMut()) -> f64 {
    run();
    let mut rates: Vec<f64> = (0..RUNS)
        .map(|_| {
            let started = Instant::now();
            run();
            bytes as f64 / started.elapsed().as_secs_f64() / 1e9
        })
        .collect();
    rates.sort_by(f64::total_cmp);
    rates[RUNS / 2]
}
