use crate::keys::{SHARD_KEY_BYTES, parse_shard, shard as shard_key};
use lakeport_types::ShardId;

/// The ids of deleted shards, one behind the other.
pub(crate) fn encode_tombstones(shards: &[ShardId]) -> Vec<u8> {
    shards.iter().flat_map(|shard| shard_key(*shard)).collect()
}

/// Reads what [`encode_tombstones`] wrote; `None` unless there are exactly `count`.
pub(crate) fn decode_tombstones(bytes: &[u8], count: u64) -> Option<Vec<ShardId>> {
    let shards: Option<Vec<ShardId>> = bytes.chunks(SHARD_KEY_BYTES).map(parse_shard).collect();
    shards.filter(|s| s.len() as u64 == count)
}
