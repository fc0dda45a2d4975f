//! One verified read of one shard.

use super::target::Target;
use crate::engine::Engine;
use crate::heal_notes::{Finding, HealNote};
use lakeport_checksum::verify_blocks;
use lakeport_env::{AlignedBuf, Mutant};
use lakeport_shard::{Answer, Stopwatch};
use lakeport_types::{DriveId, ShardId};
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Miss {
    /// No drive that may have it has it: known for certain.
    Absent,
    /// A drive has it, and it is not what was written: known for certain.
    Damaged,
    /// A drive that may have it did not say: nothing is known.
    Unknown,
}

impl Miss {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Absent => "absent",
            Self::Damaged => "damaged",
            Self::Unknown => "unknown",
        }
    }

    /// The worse for a shard that several drives may have: one that may have it and does not say
    /// outweighs those that say no.
    fn and(self, other: Self) -> Self {
        self.max(other)
    }
}

impl Engine {
    /// Reads whole blocks of a shard from whichever drive has them: the first, and how many. They are
    /// checked block by block, unless the caller does. What is wrong with the shard is noted for heal.
    pub(crate) async fn read_row(
        &self,
        target: &Target,
        shard: u8,
        first_block: u64,
        n_blocks: u32,
        is_checked: bool,
    ) -> Result<AlignedBuf, Miss> {
        let id = target.stripes.shard(shard);

        let mut miss = Miss::Absent;
        for drive in target.group.drives_of(shard) {
            let read = self.read_from(drive, target, id, first_block, n_blocks, is_checked);
            match read.await {
                Ok(data) => return Ok(data),
                Err(found) => miss = miss.and(found),
            }
        }
        self.note(target, shard, miss);
        Err(miss)
    }

    async fn read_from(
        &self,
        drive: DriveId,
        target: &Target,
        shard: ShardId,
        first_block: u64,
        n_blocks: u32,
        is_checked: bool,
    ) -> Result<AlignedBuf, Miss> {
        let shard_len = target.stripes.layout.shard_len(shard.index);
        let started = Instant::now();
        let store = self.shards();
        let blocks = match store.read(drive, shard, first_block, n_blocks).await {
            Ok(blocks) => blocks,
            Err(answer) => {
                if self.is_unreadable(drive, &answer) {
                    // Heal reads it again, and rewrites it if the error repeats.
                    self.note(target, shard.index, Miss::Absent);
                }
                return Err(miss_of(&answer));
            }
        };
        let block = lakeport_checksum::BLOCK as u64;
        let start = first_block * block;
        let want = shard_len.saturating_sub(start).min(u64::from(n_blocks) * block);
        let is_right_size = blocks.shard_len == shard_len && blocks.data.len() as u64 == want;
        let is_right = || {
            verify_blocks(shard, first_block, &blocks.data, &blocks.hashes).is_ok()
                || Mutant::UnverifiedReads.is_on()
        };
        if !is_right_size || is_checked && !is_right() {
            metrics::counter!("lakeport_bitrot_detected_total", "by" => "read").increment(1);
            tracing::warn!(%drive, %shard, first_block, "checksum mismatch on read");
            return Err(Miss::Damaged);
        }
        // What a drive takes that nobody waits for says nothing of the others.
        if !self.slow_drives().is_shunned(drive) {
            self.hedge().record(started.elapsed().saturating_sub(Stopwatch::current().queued()));
        }
        Ok(blocks.data)
    }

    /// Tells heal of a shard that is certainly missing or bad. Silence of a drive is the business of
    /// those who watch drives.
    pub(crate) fn note(&self, target: &Target, shard: u8, miss: Miss) {
        let finding = match miss {
            _ if !target.stripes.is_flushed(shard) => Finding::Degraded,
            Miss::Absent => Finding::Missing,
            Miss::Damaged => Finding::Damaged,
            Miss::Unknown => return,
        };
        self.notes().push(HealNote {
            write: target.stripes.write,
            group: target.stripes.group,
            shard,
            finding,
        });
    }
}

pub(crate) fn miss_of(answer: &Answer) -> Miss {
    match answer {
        Answer::Absent | Answer::Deleted => Miss::Absent,
        // Shorter than the record says is not what was written.
        Answer::Corrupt { .. } | Answer::OutOfBounds { .. } => Miss::Damaged,
        Answer::Unknown { .. } | Answer::Failed { .. } => Miss::Unknown,
    }
}
