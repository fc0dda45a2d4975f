//! Shards on the drives of other nodes.

mod answers;
mod cluster_shards;
mod messages;
mod node;
mod service;
mod write;

pub use cluster_shards::ClusterShards;
pub use service::ShardService;
