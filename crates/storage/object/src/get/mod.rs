//! Reading: the record, the range, one read for each cell, and nothing unverified on the way out.

mod around;
mod block_cache;
mod body;
mod breaker;
mod cell;
mod hedge;
mod local_copy;
mod lookup;
mod object;
mod plan;
mod range;
mod read_ahead;
mod rebuild;
mod row;
mod shared_fetch;
mod slow_drives;
mod stripe;
mod target;
mod trailers;
mod upload;

pub(crate) use block_cache::BlockCache;
pub use body::ObjectBody;
pub(crate) use hedge::HedgeClock;
pub use object::{GetAnswer, GetRequest, HeadAnswer, ObjectRecord, PartInfo};
pub use range::RangeSpec;
pub use read_ahead::ReadAhead;
pub(crate) use rebuild::{CellRange, Reading, bytes_to_rebuild};
pub(crate) use row::{Miss, miss_of};
pub(crate) use shared_fetch::SharedFetches;
pub(crate) use slow_drives::SlowDrives;
pub(crate) use target::Target;
pub(crate) use trailers::{CheckedTrailer, TrailerCache};
