//! The drive through its public interface: over a simulated device and a store that can crash, and
//! in `backend` over folders of the disk as well.
#![expect(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "a test that can't go on has failed, and its numbers are small"
)]

mod backend;
mod concurrency;
mod corruption;
mod crash;
mod forgery;
mod format;
mod full;
mod half_done;
mod hanging_map;
mod losses;
mod many_segments;
mod model;
mod packed;
mod reclaim;
mod refusing_kv;
mod rig;
mod round_trip;
mod unknown;
