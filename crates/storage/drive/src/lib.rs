//! One drive: segments, extents, and the truth about them.
//!
//! A drive keeps shards: bytes that are written once, named by a write id and an index, read by
//! blocks of 64 KiB, and deleted. Shards are appended as extents to preallocated segments; a map in
//! a key-value store says where they are, and can be made again from the extents. The device is
//! handed in as a [`lakeport_env::DriveIo`], the store as a [`lakeport_kv::Kv`], so that a test can
//! hand in ones that tear, lie and forget.
//!
//! The formats are described byte by byte in `docs/internals/formats/superblock.md`, `segment.md` and
//! `extent-map.md`, the reasons in `docs/internals/adr/0004-segment-store.md`.
//!
//! **Invariants:** what was acknowledged is durable, and stays readable until it is deleted or the
//! medium loses it. What was not acknowledged is gone or whole. A failed sync fails the drive for
//! good. Unknown and failed are never told as absent. No bytes of a user can pass as a header.
//! Nothing here knows buckets, objects or placement; it formats nothing that may hold data.

mod answer;
mod append;
mod audit;
mod checkpoint;
mod delete;
mod device;
mod drive;
mod epochs;
mod error;
mod extent;
mod file_handle;
#[cfg(test)]
mod golden;
mod hardware;
mod health;
mod in_flight;
mod keyring;
mod keys;
mod limits;
mod losses;
mod maintenance;
mod map;
mod numbers;
mod reader;
mod reclaim;
mod recovery;
mod seal;
mod sealed_page;
mod segment;
mod segment_table;
mod settings;
mod shard;
mod space;
mod sparse;
mod superblock;
mod superblock_file;
mod under_way;
mod writer;

pub use answer::{Answer, Damage};
pub use drive::Drive;
pub use error::Error;
pub use extent::small_shard_footprint;
pub use hardware::Hardware;
pub use health::DriveState;
pub use keys::FAMILIES;
pub use limits::{
    HOLD_BYTES, MAX_BYTES_IN_FLIGHT, MAX_EXTENT_BYTES, MAX_READ_BLOCKS, MAX_SHARD_BYTES,
    MAX_TRAILER_BYTES, MAX_WRITERS,
};
pub use losses::Unchecked;
pub use maintenance::MaintenanceRound;
pub use settings::{Expect, Identity, Settings};
pub use shard::{Blocks, Purpose, ShardPlacement, ShardStat, Trailer};
pub use space::DriveSpace;
pub use sparse::add_sparse_segments;
pub use writer::ShardWriter;

#[doc(hidden)]
pub use extent::fuzz_extent;
