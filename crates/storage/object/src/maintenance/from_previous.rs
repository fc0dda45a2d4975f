use super::census::Depth;
use super::from_others::{place_of, trailer_of};
use crate::engine::Engine;
use crate::error::Error;
use crate::get::{CheckedTrailer, Miss, Target, miss_of};
use crate::limits::HEAL_MEMORY_WAIT;
use crate::stripes::all_block_bytes;
use lakeport_checksum::{BLOCK, n_blocks, roots_hash, shard_root, verify_blocks};
use lakeport_shard::{Blocks, Error as ShardError, Purpose, Trailer};
use lakeport_types::{DriveId, ShardId};

/// Blocks that are read and written at once: an append has no more.
const BLOCKS_AT_ONCE: u32 = 16;

/// Why a shard was not copied. It may still be rebuilt from others.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotCopied {
    /// The position does not move, or what its previous drive has was given up.
    #[error("no drive to copy from")]
    NoPrevious,
    /// The previous drive does not have what was written, or does not say.
    #[error("on the previous drive it is {}", .0.as_str())]
    Previous(Miss),
    #[error(transparent)]
    Home(#[from] ShardError),
    #[error(transparent)]
    Memory(#[from] Error),
}

impl Engine {
    /// Copies a shard home from the drive that its position moves away from, which costs a k-th of what
    /// rebuilding reads. Every block is checked against its hash, and all hashes against the record,
    /// before the shard is finished; and the copy is read again on its drive. Returns its length.
    pub(super) async fn copy_from_previous(
        &self,
        target: &Target,
        shard: u8,
    ) -> Result<u64, NotCopied> {
        let mut drives = target.group.drives_of(shard);
        let (Some(home), Some(previous)) = (drives.next(), drives.next()) else {
            return Err(NotCopied::NoPrevious);
        };
        let stripes = &target.stripes;
        let store = self.shards();
        let id = stripes.shard(shard);
        let len = stripes.layout.shard_len(shard);
        let hashes = all_block_bytes(stripes.layout.geometry, stripes.layout.size);
        let bytes = (BLOCKS_AT_ONCE as usize * BLOCK).saturating_add(hashes);
        let _memory = self.heal_memory().take(bytes, HEAL_MEMORY_WAIT).await?;

        let trailer = store.trailer(previous, id).await;
        let trailer = trailer.map_err(|answer| NotCopied::Previous(miss_of(&answer)))?;
        let trailer = vouched_for(target, shard, trailer).ok_or_else(damaged)?;
        let place = place_of(target);
        let mut writer = store.begin(home, id, place, Purpose::Heal).await?;
        let mut hashes = Vec::new();
        let mut first = 0;
        while first < n_blocks(len) {
            let blocks = self.read_to_copy(previous, id, first, len).await?;
            first += blocks.hashes.len() as u64;
            hashes.extend_from_slice(&blocks.hashes);
            writer.append(blocks.data, blocks.hashes).await?;
        }
        // Only all of a data shard's hashes together are vouched for. A writer that is dropped gives up.
        if trailer.roots.get(usize::from(shard))
            != Some(&shard_root(&id.write, shard, len, &hashes))
        {
            return Err(damaged());
        }
        writer.finish(trailer).await?;
        let found = self.check_on(target, home, shard, Depth::Verify).await;
        found.map_err(|miss| {
            NotCopied::Home(ShardError::Failed {
                drive: home,
                reason: format!("read-back verification failed: the shard is {}", miss.as_str()),
            })
        })?;
        Ok(len)
    }

    async fn read_to_copy(
        &self,
        drive: DriveId,
        shard: ShardId,
        first: u64,
        shard_len: u64,
    ) -> Result<Blocks, NotCopied> {
        let store = self.shards();
        let blocks = store.read(drive, shard, first, BLOCKS_AT_ONCE).await;
        let blocks = blocks.map_err(|answer| NotCopied::Previous(miss_of(&answer)))?;
        let left = shard_len - first * BLOCK as u64;
        let want = left.min(u64::from(BLOCKS_AT_ONCE) * BLOCK as u64);
        let is_whole = blocks.data.len() as u64 == want;
        if !is_whole || verify_blocks(shard, first, &blocks.data, &blocks.hashes).is_err() {
            return Err(damaged());
        }
        Ok(blocks)
    }
}

fn damaged() -> NotCopied {
    metrics::counter!("lakeport_bitrot_detected_total", "by" => "move").increment(1);
    NotCopied::Previous(Miss::Damaged)
}

/// The trailer of a shard, if the record vouches for its roots, and these for the hashes in it.
fn vouched_for(target: &Target, shard: u8, trailer: Trailer) -> Option<Trailer> {
    let stripes = &target.stripes;
    if shard >= stripes.layout.geometry.data {
        let checked = CheckedTrailer::check(stripes, trailer)?;
        return Some(trailer_of(target, &checked, shard));
    }
    let is_right = trailer.shard_len == stripes.layout.shard_len(shard)
        && roots_hash(&stripes.write, &trailer.roots) == stripes.roots_hash;
    is_right.then_some(trailer)
}
