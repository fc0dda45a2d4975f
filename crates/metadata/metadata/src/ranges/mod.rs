//! One bucket over many index groups: the range map, and all that takes steps in more than one group.
//!
//! The functions here keep no state. Each reads where things stand from the groups, so any node may call it, at the same
//! time as others and after any crash. The design is in `docs/internals/adr/0021-bucket-ranges.md`.
//!
//! **Invariants:** at most one group answers for a key. A row is written only while all that it names is held at its home.

mod bodies;
mod bucket;
mod call;
mod driver;
mod folders;
mod holds;
mod listing;
mod map;
mod measure;
#[cfg(test)]
mod tests;

pub use bodies::{list_bodies, move_part, refresh_flushed, scan_bodies, set_home};
pub use bucket::{close_bucket, prepare_quota, raise_order, reopen_bucket, sync_settings, usage};
pub use call::RangeError;
pub use driver::{Progress, abort_move, advance, begin_move, is_catching_up};
pub use folders::FolderMark;
pub use holds::{Origin, commit_shared, deliver_releases};
pub use lakeport_proto::control::MovePhase;
pub use listing::list;
pub use map::{RANGES_MAX, Range, RangeMap, RangeMove, prefix_range};
pub use measure::{Measured, is_empty, measure};
