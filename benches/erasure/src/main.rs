//! Reed-Solomon on one core: Lakeport's kernels beside ISA-L, `reed-solomon-simd` and `memcpy`.
//!
//! ```text
//! ISAL_DIR=/path/with/libisal.so bench-erasure [--rounds 7] [--window-ms 15] [--only 8+4]
//! ```
//! Prints JSON to standard output and progress to standard error. One round measures every contender
//! of a case once, in an order that turns around from round to round; ratios are made within a round,
//! so that what else the machine does hits both sides. Times are of the thread's own processor clock,
//! and the thread stays on one core. GB/s are 10^9 bytes of *data* (k shards) a second.
//!
//! Every contender works on the same 4 KiB aligned input. Lakeport and ISA-L are given the same
//! coefficients and have to give the same bytes, which is checked in every case. Decoding matrices
//! are prepared outside of the clock for ISA-L; Lakeport is called as the store calls it, and finds
//! them in its cache.

mod buffers;
mod case;
mod contenders;
mod isal;
mod measure;

use case::{Case, Operation};
use lakeport_types::Geometry;
use measure::Settings;
use serde_json::json;

const GEOMETRIES: [(u8, u8); 3] = [(4, 2), (8, 4), (12, 4)];
const SHARD_BYTES: [usize; 2] = [64 << 10, 1 << 20];

fn main() {
    let settings = Settings::from_args(std::env::args().skip(1)).unwrap_or_else(|fault| {
        eprintln!("{fault}");
        std::process::exit(2);
    });
    let core = measure::stay_on_this_core();
    let isal = isal::Isal::from_env();
    if let Err(why) = &isal {
        eprintln!("ISA-L is skipped: {why}");
    }
    let isal = isal.ok();

    let mut results = Vec::new();
    for (k, m) in GEOMETRIES {
        let geometry = Geometry::new(k, m).expect("these geometries are allowed");
        for shard_bytes in SHARD_BYTES {
            let mut operations = vec![Operation::Encode, Operation::Update];
            operations.extend([1, usize::from(m)].map(Operation::Decode));
            for operation in operations {
                let case = Case { geometry, shard_bytes, operation };
                if settings.wants(&case) {
                    results.push(measure::run(&case, isal.as_ref(), &settings));
                }
            }
        }
    }
    let report = json!({
        "kernel": lakeport_erasure::Codec::kernel_name(),
        "isal": isal.as_ref().map(|i| i.origin()),
        "core": core,
        "rounds": settings.rounds,
        "window_ms": settings.window.as_millis() as u64,
        "cases": results,
    });
    println!("{report:#}");
}
