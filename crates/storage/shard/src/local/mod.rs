//! The drives of this node as a [`crate::ShardStore`].

mod limits;
mod shards;
mod slot;
mod write;

pub use limits::Limits;
pub use shards::LocalShards;
