//! Ids, units and error classes: what every crate names and none owns.
//!
//! Nothing here does more than parse, print and calculate. A type belongs here only when a third
//! crate needs it.
//!
//! **Invariant:** names no component, opens nothing, keeps no state.

mod causes;
mod class;
pub mod delta_log;
mod duration;
mod geometry;
mod ids;
mod names;
mod range;
mod read_view;
mod secret;
mod size;
mod time;
mod write_id;
mod zone;

pub use causes::{causes, error_chain, root_cause};
pub use class::{ErrorClass, HasClass, UnreadableState};
pub use duration::{ParseDurationError, parse_duration};
pub use geometry::{BLOCK_BYTES, Geometry};
pub use ids::{
    BucketId, ClusterId, DriveId, IndexGroupId, NodeId, PlacementGroupId, PoolId, RequestId,
};
pub use names::{BucketName, MAX_KEY_BYTES, NameError, ObjectKey};
pub use range::ByteRange;
pub use read_view::ReadView;
pub use secret::Secret;
pub use size::{ParseSizeError, format_size, parse_size};
pub use time::TimestampMs;
pub use write_id::{ShardId, WriteId};
pub use zone::{InvalidZone, Zone};
