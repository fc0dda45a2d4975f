use super::{BLOCK, Layout};

/// A range of a shard, rounded out to the blocks that have to be read to verify it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockSpan {
    /// Number of the first block in its shard.
    pub first_block: u64,
    /// Blocks, the short one at the end of the shard included.
    pub n_blocks: u32,
    /// Where the first block begins in the shard.
    pub shard_offset: u64,
    pub len: u64,
    /// Bytes in front of those asked for.
    pub skip: u32,
}

/// A read that helps to rebuild part of a lost cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CellRead {
    /// Shard to read, data or parity.
    pub shard: u8,
    /// Where to read in it.
    pub shard_offset: u64,
    /// Bytes that are there, at most those asked for. What is missing counts as zeroes; with 0 the
    /// cell is absent here, and known without a read.
    pub len: u32,
}

impl Layout {
    /// The whole blocks of a shard that hold `len` bytes from `shard_offset` on, up to the end of
    /// the shard. No block when the range is empty or behind the end.
    pub fn blocks(&self, shard: u8, shard_offset: u64, len: u32) -> BlockSpan {
        let block = u64::from(BLOCK);
        let shard_len = self.shard_len(shard);
        let start = shard_offset.min(shard_len);
        let end = start.saturating_add(u64::from(len)).min(shard_len);
        let first_block = start / block;
        let past_last = if end > start { end.div_ceil(block) } else { first_block };
        let rounded_start = first_block * block;
        let rounded_end = (past_last * block).min(shard_len).max(rounded_start);
        BlockSpan {
            first_block,
            n_blocks: u32::try_from(past_last - first_block).expect("len is below 2^32"),
            shard_offset: rounded_start,
            len: if past_last > first_block { rounded_end - rounded_start } else { 0 },
            skip: u32::try_from(start - rounded_start).expect("less than a block"),
        }
    }

    /// The reads of which any k, those with `len` 0 counted, rebuild bytes
    /// `[offset_in_cell, offset_in_cell + len)` of the cell of `lost` in `stripe`: the same bytes
    /// of every other shard's cell, data shards first.
    ///
    /// Round the range out with [`Layout::blocks`] first: cells begin on blocks, so the same blocks
    /// are whole in all of them, and what is rebuilt can be verified as well.
    pub fn rebuild_reads(
        &self,
        stripe: u64,
        lost: u8,
        offset_in_cell: u32,
        len: u32,
    ) -> impl Iterator<Item = CellRead> + use<> {
        let layout = *self;
        let shards = (0..layout.geometry.width()).filter(move |shard| *shard != lost);
        shards.map(move |shard| {
            let available = layout.shard_cell_len(stripe, shard);
            CellRead {
                shard,
                shard_offset: layout.cell_offset(stripe).saturating_add(u64::from(offset_in_cell)),
                len: available.saturating_sub(offset_in_cell).min(len),
            }
        })
    }
}
