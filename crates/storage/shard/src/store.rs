use crate::error::Error;
use crate::status::DriveStatus;
use async_trait::async_trait;
use lakeport_checksum::Hash;
use lakeport_drive::{Answer, Blocks, Purpose, ShardPlacement, ShardStat, Trailer};
use lakeport_env::AlignedBuf;
use lakeport_rpc::QueueDelay;
use lakeport_types::{DriveId, PlacementGroupId, ShardId, WriteId};
use std::time::Duration;

/// Shards on drives, wherever those drives are.
///
/// Every call names its drive and ends by a deadline. What a read can't find out is
/// [`Answer::Unknown`], never [`Answer::Absent`]: a drive that is not here, busy or silent says
/// nothing about the shards on it.
///
/// Implementations: [`crate::LocalShards`] for the drives of this node, [`crate::ClusterShards`] for those of all
/// nodes and [`crate::testing::MemShards`] for tests. All of them pass [`crate::suite`].
#[async_trait]
pub trait ShardStore: Send + Sync + 'static {
    /// Begins to write a shard. Nothing of it can be read before [`ShardWrite::finish`].
    /// [`Error::StaleEpoch`] and [`Error::Full`] (no space for this purpose) may come with an
    /// append instead.
    async fn begin(
        &self,
        drive: DriveId,
        shard: ShardId,
        place: ShardPlacement,
        purpose: Purpose,
    ) -> Result<Box<dyn ShardWrite>, Error>;

    /// Reads blocks of 64 KiB with the hashes the drive has for them, at most 64; fewer come back at
    /// the end of the shard. The reader verifies: the drive vouches only for having looked in the
    /// right place. Cancel safe.
    async fn read(
        &self,
        drive: DriveId,
        shard: ShardId,
        first_block: u64,
        n_blocks: u32,
    ) -> Result<Blocks, Answer>;

    async fn trailer(&self, drive: DriveId, shard: ShardId) -> Result<Trailer, Answer>;

    /// Whether a finished shard is there, from the drive's map alone.
    async fn stat(&self, drive: DriveId, shard: ShardId) -> Result<ShardStat, Answer>;

    /// Reads a whole shard and checks every block against its hash and the hashes against the root.
    async fn verify(&self, drive: DriveId, shard: ShardId) -> Result<(), Answer>;

    /// Deletes shards. Deleting what is not there succeeds.
    ///
    /// # Durability
    /// When `Ok`, no shard of the list comes back, also after a power cut.
    async fn delete(&self, drive: DriveId, shards: &[ShardId]) -> Result<(), Error>;

    /// Finished shards of a placement group in the order of their write ids, behind `after`: `max`
    /// of them, and then the rest of the last write. Fewer than `max` means that there are no more.
    async fn shards_of(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> Result<Vec<(ShardId, ShardStat)>, Answer>;

    /// Tells a drive the epochs of placement groups: from then on it refuses to begin writes of
    /// older ones. An epoch never goes back.
    ///
    /// # Durability
    /// When `Ok`, also after a power cut.
    async fn set_epochs(
        &self,
        drive: DriveId,
        epochs: &[(PlacementGroupId, u64)],
    ) -> Result<(), Error>;

    /// The drives that can be reached through this store, and how they are.
    fn drives(&self) -> Vec<DriveStatus>;

    /// How one of them is; `None` when it can't be reached, or it has no recent report. Large
    /// stores have tens of thousands, and each write asks about some.
    fn status(&self, drive: DriveId) -> Option<DriveStatus>;

    /// Whether a drive is in this node: what lies there comes without the network.
    fn is_here(&self, _drive: DriveId) -> bool {
        true
    }

    /// How long new transfers wait for the links to other nodes.
    fn queue_delay(&self) -> QueueDelay {
        QueueDelay::default()
    }

    /// The usual delay of a read on those links while they are congested, and otherwise zero.
    fn read_congestion(&self) -> Duration {
        Duration::ZERO
    }

    /// Asks how the drives of other nodes are, where [`Self::drives`] only remembers it; `false` where there
    /// is nobody to ask. Takes a second at most. Cancel safe.
    async fn refresh(&self) -> bool {
        false
    }
}

/// A shard being written. Dropping it aborts it.
#[async_trait]
pub trait ShardWrite: Send + Sync {
    /// Appends whole blocks of 64 KiB, at most 1 MiB of them; only the last append of a shard may
    /// end in a shorter block. `blocks` are the hashes of the blocks in order. Returns when the
    /// drive has taken the bytes over, which may be before they are written.
    ///
    /// Not cancel safe: after a dropped future the shard can only be aborted.
    async fn append(&mut self, data: AlignedBuf, blocks: Vec<Hash>) -> Result<(), Error>;

    /// Ends the shard.
    ///
    /// # Durability
    /// When `Ok`, data and trailer are flushed. After an error they may or may not be.
    async fn finish(self: Box<Self>, trailer: Trailer) -> Result<(), Error>;

    /// Gives the shard up and its space back.
    async fn abort(self: Box<Self>);
}
