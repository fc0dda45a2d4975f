//! A node's shard service and its clients.
//!
//! [`ShardStore`] is how the engine above reaches shards: by drive id, asynchronously, with a
//! deadline on every call and typed answers. [`LocalShards`] serves the drives of this node, which
//! may come, go and fail while it runs; [`ShardService`] serves them to other nodes, and [`ClusterShards`]
//! reaches the drives of all.
//!
//! **Invariant:** a drive that is absent, busy or late is *unknown*, never *empty*: no answer made
//! here can be taken for a proof that a shard does not exist.

mod error;
mod local;
mod remote;
mod status;
mod store;
pub mod suite;
pub mod testing;

pub use error::Error;
pub use lakeport_drive::{
    Answer, Blocks, Damage, DriveState, Purpose, ShardPlacement, ShardStat, Trailer,
    small_shard_footprint,
};
pub use lakeport_rpc::{QueueDelay, Stopwatch};
pub use local::{Limits, LocalShards};
pub use remote::{ClusterShards, ShardService};
pub use status::DriveStatus;
pub use store::{ShardStore, ShardWrite};
