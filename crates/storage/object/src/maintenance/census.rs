use super::references::WriteRef;
use crate::engine::Engine;
use crate::error::Error;
use crate::get::{Miss, Target, miss_of};
use crate::task::apart;
use futures::future::BoxFuture;
use lakeport_checksum::roots_hash;
use lakeport_metadata::Freshness;
use lakeport_types::{DriveId, PlacementGroupId};

/// Every shard of a write, as bits.
const ALL: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The drives' maps are asked.
    Stat,
    /// Every byte is read on its drive, and checked up to the hash in the record.
    Verify,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardCheck {
    /// Its position in the placement group.
    pub shard: u8,
    /// The drive it belongs to.
    pub drive: DriveId,
    pub finding: ShardFinding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ShardFinding {
    /// It is where it belongs.
    Good,
    /// It has no bytes, so there is nothing to lose.
    Empty,
    /// It is on the drive that the position moves away from.
    OnPrevious,
    /// It is certainly nowhere.
    Missing,
    /// It is not what was written.
    Damaged,
    /// A drive that may have it does not say.
    Unknown,
}

impl ShardFinding {
    /// Whether it is where it belongs, or need not be anywhere.
    pub fn is_well(self) -> bool {
        matches!(self, Self::Good | Self::Empty)
    }

    pub fn needs_heal(self) -> bool {
        matches!(self, Self::Missing | Self::Damaged | Self::OnPrevious)
    }
}

impl Engine {
    /// Looks at every shard of a write. Those found missing or damaged go into the heal backlog.
    pub fn census<'a>(
        &'a self,
        write: &'a WriteRef,
        depth: Depth,
    ) -> BoxFuture<'a, Result<Vec<ShardCheck>, Error>> {
        Box::pin(async move {
            let checks = self.check_write(write, depth).await?;
            let is_lost = |check: &&ShardCheck| {
                matches!(check.finding, ShardFinding::Missing | ShardFinding::Damaged)
            };
            let lost = checks.iter().filter(is_lost);
            let lost = lost.fold(0u32, |bits, check| bits | (1 << check.shard));
            if lost & !write.backlog() != 0 {
                let group = write.placement_group();
                let news = lost & !write.backlog() & !self.being_rebuilt(group).await;
                if news != 0 {
                    self.report_damage(&[(group, write.id(), news)]).await;
                }
            }
            Ok(checks)
        })
    }

    /// Positions whose drive was given up, as bits. The map counts them as lost, and their rebuild covers all writes.
    async fn being_rebuilt(&self, group: PlacementGroupId) -> u32 {
        let Ok(map) = self.map(Freshness::Confirmed).await else {
            return 0;
        };
        let group = map.placement_groups.get(&group);
        let positions = group.iter().flat_map(|group| &group.positions).zip(0u32..);
        let given_up = positions.filter(|(position, _)| map.source(position).is_none());
        given_up.fold(0, |bits, (_, shard)| bits | (1 << shard))
    }

    async fn check_write(&self, write: &WriteRef, depth: Depth) -> Result<Vec<ShardCheck>, Error> {
        let target = self.target_of(write, Freshness::Confirmed).await?;
        let mut checks = self.check_all(&target, depth, ALL).await?;
        if checks.iter().all(|check| check.finding.is_well()) {
            return Ok(checks);
        }
        // What is not where it was may have moved.
        let newest = self.target_of(write, Freshness::Linearizable).await?;
        if newest.group.positions != target.group.positions {
            return self.check_all(&newest, depth, ALL).await;
        }
        // And silence may only mean that a connection had broken before, which is found by whoever uses it next.
        // The others have answered: while a node is down, asking them too would have all there is read twice.
        let silent = checks.iter().filter(|c| c.finding == ShardFinding::Unknown);
        let silent = silent.fold(0u32, |bits, check| bits | (1 << check.shard));
        if silent != 0 {
            for again in self.check_all(&newest, depth, silent).await? {
                checks[usize::from(again.shard)] = again;
            }
        }
        Ok(checks)
    }

    /// Looks at some shards, as bits. In a task of its own: hashing what many writes have takes many cores.
    async fn check_all(
        &self,
        target: &Target,
        depth: Depth,
        shards: u32,
    ) -> Result<Vec<ShardCheck>, Error> {
        let engine = self.clone();
        let target = target.clone();
        let checking = async move { Ok(engine.check_each(&target, depth, shards).await) };
        apart("verifying a write", checking).await
    }

    async fn check_each(&self, target: &Target, depth: Depth, shards: u32) -> Vec<ShardCheck> {
        let positions = target.group.positions.iter().zip(0u8..);
        let positions = positions.filter(|(_, shard)| shards & (1 << shard) != 0);
        let checks = positions.map(|(position, shard)| async move {
            ShardCheck {
                shard,
                drive: position.drive,
                finding: self.check_shard(target, shard, depth).await,
            }
        });
        futures::future::join_all(checks).await
    }

    async fn check_shard(&self, target: &Target, shard: u8, depth: Depth) -> ShardFinding {
        if !target.stripes.has_bytes(shard) {
            return ShardFinding::Empty;
        }
        let mut drives = target.group.drives_of(shard);
        let Some(home) = drives.next() else {
            return ShardFinding::Unknown;
        };
        let at_home = match self.check_on(target, home, shard, depth).await {
            Ok(()) => return ShardFinding::Good,
            Err(miss) => miss,
        };
        for previous in drives {
            match self.check_on(target, previous, shard, depth).await {
                Ok(()) => return ShardFinding::OnPrevious,
                Err(Miss::Unknown) => return ShardFinding::Unknown,
                Err(Miss::Absent | Miss::Damaged) => {}
            }
        }
        match at_home {
            Miss::Absent => ShardFinding::Missing,
            Miss::Damaged => ShardFinding::Damaged,
            Miss::Unknown => ShardFinding::Unknown,
        }
    }

    /// Whether a drive has a shard as its record vouches for it.
    pub(super) async fn check_on(
        &self,
        target: &Target,
        drive: DriveId,
        shard: u8,
        depth: Depth,
    ) -> Result<(), Miss> {
        let store = self.shards();
        let stripes = &target.stripes;
        let id = stripes.shard(shard);
        let expected = stripes.layout.shard_len(shard);
        if depth == Depth::Stat {
            let stat = store.stat(drive, id).await.map_err(|a| miss_of(&a))?;
            return if stat.shard_len == expected { Ok(()) } else { Err(Miss::Damaged) };
        }
        // The drive proves the bytes up to the root in the trailer; the trailer's roots must be
        // those that the record vouches for.
        let mut verified = store.verify(drive, id).await;
        if matches!(&verified, Err(answer) if self.is_unreadable(drive, answer)) {
            // Only an error that repeats is a bad sector.
            verified = store.verify(drive, id).await;
        }
        verified.map_err(|answer| {
            if self.is_unreadable(drive, &answer) { Miss::Damaged } else { miss_of(&answer) }
        })?;
        let trailer = store.trailer(drive, id).await.map_err(|a| miss_of(&a))?;
        let is_right = trailer.shard_len == expected
            && roots_hash(&stripes.write, &trailer.roots) == stripes.roots_hash;
        if !is_right {
            return Err(Miss::Damaged);
        }
        Ok(())
    }
}
