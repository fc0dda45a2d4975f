use super::faults::{Counters, ReadFault, WriteFault};
use lakeport_checksum::{BLOCK, Hash, block_hash, shard_root};
use lakeport_drive::{Answer, Blocks, Damage, ShardPlacement, ShardStat, Trailer};
use lakeport_env::AlignedBuf;
use lakeport_types::{PlacementGroupId, ShardId};
use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(super) struct MemShard {
    pub(super) data: Vec<u8>,
    pub(super) hashes: Vec<Hash>,
    pub(super) trailer: Trailer,
    pub(super) place: ShardPlacement,
}

/// Blocks that one read may have, as on a drive.
const MAX_READ_BLOCKS: u32 = 64;

#[derive(Default)]
pub(super) struct MemDrive {
    pub(super) shards: BTreeMap<ShardId, MemShard>,
    pub(super) deleted: BTreeSet<ShardId>,
    pub(super) epochs: HashMap<PlacementGroupId, u64>,
    pub(super) read_fault: Option<ReadFault>,
    pub(super) shard_faults: HashMap<ShardId, ReadFault>,
    pub(super) write_fault: Option<WriteFault>,
    pub(super) counters: Counters,
    pub(super) open_writers: usize,
    pub(super) capacity: u64,
    /// It is in another node.
    pub(super) is_far: bool,
}

impl MemDrive {
    pub(super) fn fault_of(&self, shard: ShardId) -> Option<ReadFault> {
        self.shard_faults.get(&shard).copied().or(self.read_fault)
    }

    pub(super) fn used(&self) -> u64 {
        self.shards.values().map(|s| s.data.len() as u64).sum()
    }

    pub(super) fn find(&self, shard: ShardId) -> Result<&MemShard, Answer> {
        match self.shards.get(&shard) {
            Some(found) => Ok(found),
            None if self.deleted.contains(&shard) => Err(Answer::Deleted),
            None => Err(Answer::Absent),
        }
    }

    pub(super) fn read(&self, shard: ShardId, first: u64, n: u32) -> Result<Blocks, Answer> {
        let found = self.find(shard)?;
        let shard_len = found.data.len() as u64;
        let from = usize::try_from(first).unwrap_or(usize::MAX);
        let to = from.saturating_add(n as usize).min(found.hashes.len());
        if n > MAX_READ_BLOCKS || from >= to {
            return Err(Answer::OutOfBounds { first_block: first, n_blocks: n, shard_len });
        }
        let end = (to * BLOCK).min(found.data.len());
        Ok(Blocks {
            data: AlignedBuf::from_slice(&found.data[from * BLOCK..end]),
            hashes: found.hashes[from..to].to_vec(),
            shard_len,
        })
    }

    /// Another shard of the drive, for a misdirected read.
    pub(super) fn some_other(&self, shard: ShardId) -> Option<ShardId> {
        self.shards.keys().copied().find(|other| *other != shard)
    }

    pub(super) fn verify(&self, shard: ShardId) -> Result<(), Answer> {
        let found = self.find(shard)?;
        let blocks = found.data.chunks(BLOCK).enumerate();
        for (number, bytes) in blocks {
            let hash = block_hash(&shard.write, shard.index, number as u64, bytes);
            if found.hashes.get(number) != Some(&hash) {
                return Err(Answer::corrupt(Damage::Block { block: number as u64 }));
            }
        }
        let len = found.data.len() as u64;
        let root = shard_root(&shard.write, shard.index, len, &found.hashes);
        if found.trailer.roots.get(usize::from(shard.index)) != Some(&root) {
            return Err(Answer::corrupt(Damage::Root));
        }
        Ok(())
    }

    pub(super) fn stat(&self, shard: ShardId) -> Result<ShardStat, Answer> {
        self.find(shard)
            .map(|found| ShardStat { place: found.place, shard_len: found.data.len() as u64 })
    }
}
