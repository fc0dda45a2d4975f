//! What a drive has noticed of its own damage, until its node has put that into the heal backlog.

use crate::drive::Drive;
use crate::error::Error;
use crate::health::DriveState;
use futures::future::BoxFuture;
use lakeport_types::{PlacementGroupId, ShardId};

/// Corrupt shards that wait to be collected, which happens every second. More than a segment of 1 GiB has extents, and
/// compaction reads one segment per round.
const CORRUPT_MAX: usize = 1 << 18;

/// What a stamp adds to the superblock's generation: more than all other changes between an opening and its first stamp.
const STAMP_STEP: u64 = 1 << 20;

/// One marking of a drive as unchecked. A check clears only the marking that it began with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unchecked(u64);

pub(crate) struct Losses {
    unchecked: Option<Unchecked>,
    corrupt: Vec<(PlacementGroupId, ShardId)>,
    /// The drive's last number when it was stamped.
    stamped_number: u64,
}

impl Losses {
    pub(crate) fn new(is_unchecked: bool) -> Self {
        Self {
            unchecked: is_unchecked.then_some(Unchecked(0)),
            corrupt: Vec::new(),
            stamped_number: 0,
        }
    }
}

impl Drive {
    /// Whether it was opened or written since [`Drive::stamp`].
    pub fn needs_stamp(&self) -> bool {
        self.losses.lock().stamped_number != self.numbers.last()
    }

    /// Raises the superblock's generation and returns it, to be kept outside the drive. A drive that is behind the `last` one
    /// was rolled back, for example to a disk snapshot, and is marked as unchecked.
    ///
    /// # Durability
    /// As [`Drive::mark_unchecked`].
    pub fn stamp(&self, last: u64) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            self.health.check_writable()?;
            let is_behind = self.superblock.lock().await.current().generation < last;
            if is_behind {
                tracing::warn!(drive = %self.identity().drive, "the drive was rolled back; checking it for lost shards");
                self.mark_unchecked().await?;
            }
            let mut superblock = self.superblock.lock().await;
            let number = self.numbers.last();
            let raised = superblock.current().generation.max(last) + STAMP_STEP;
            // On a full copy-on-write file system, even an overwrite can fail.
            if self.health.state() != DriveState::Full {
                superblock.update(&self.device, |s| s.generation = raised).await?;
            }
            self.losses.lock().stamped_number = number;
            Ok(superblock.current().generation)
        })
    }

    /// Set while the drive may have lost shards that the heal backlog does not list yet.
    pub fn unchecked(&self) -> Option<Unchecked> {
        self.losses.lock().unchecked
    }

    /// Records that the drive may have lost an unknown set of shards. It need not be ready.
    ///
    /// # Durability
    /// When `Ok`, also after a power cut. After an error the drive has failed.
    pub fn mark_unchecked(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut superblock = self.superblock.lock().await;
            self.losses.lock().unchecked = Some(Unchecked(superblock.current().generation));
            let marking = superblock.update(&self.device, |s| s.unchecked = true);
            marking.await
        })
    }

    /// Records that all losses up to `marking` are in the heal backlog. Does nothing if the drive was marked again since.
    ///
    /// # Durability
    /// As [`Drive::mark_unchecked`].
    pub fn mark_checked(&self, marking: Unchecked) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut superblock = self.superblock.lock().await;
            self.health.check_writable()?;
            if self.unchecked() == Some(marking) {
                let clearing = superblock.update(&self.device, |s| s.unchecked = false);
                clearing.await?;
                self.losses.lock().unchecked = None;
            }
            Ok(())
        })
    }

    /// Takes the shards that compaction has found corrupt. After a restart it finds them again.
    pub fn take_corrupt(&self) -> Vec<(PlacementGroupId, ShardId)> {
        std::mem::take(&mut self.losses.lock().corrupt)
    }

    pub(crate) fn note_corrupt(&self, group: PlacementGroupId, shard: ShardId) {
        let corrupt = &mut self.losses.lock().corrupt;
        if corrupt.len() < CORRUPT_MAX && corrupt.last() != Some(&(group, shard)) {
            corrupt.push((group, shard));
        }
    }
}
