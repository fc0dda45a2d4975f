//! The extent map: which shards are here, where their extents lie, and what each segment holds.
//!
//! It is a cache in a key-value store, as the extents on the drive are the truth, and it can be
//! made again from them. Its batches are written unsynced: what a crash takes from it is found
//! again by scanning the segments behind their marks. A mark says that every extent before it is
//! durable and is either in the map, or staged there, or dead; it is written synced, behind the
//! rows it vouches for. Changes are made one at a time, so the byte counts of the segments change
//! with the rows they count. Byte by byte in `docs/internals/formats/extent-map.md`.
//!
//! The store lies on the drive itself and hangs with it, so nobody who serves requests waits for
//! it: [`ExtentMap::look`], [`ExtentMap::ask`] and [`ExtentMap::change`] are the ways to it, and no
//! lock on what is in memory is held while the store is asked.

mod access;
mod attempt;
mod change;
mod extent_map;
mod lookup;
mod marks;
mod memory;
mod relocate;
mod rows;
mod segments;
mod staging;

pub(crate) use extent_map::{ExtentMap, Finished, Liveness};
pub(crate) use lookup::Lookup;
pub(crate) use marks::Mark;
#[cfg(test)]
pub(crate) use rows::{LiveShard, ShardRow, encode_stat};
pub(crate) use rows::{MapIdentity, SegmentRow, SegmentStatus, SegmentUse};
