use super::census::Depth;
use super::from_previous::NotCopied;
use super::placed::Placed;
use super::references::WriteRef;
use crate::engine::Engine;
use crate::error::Error;
use crate::get::{Miss, Target};
use crate::stripes::all_bits;
use crate::task::apart;
use futures::future::BoxFuture;
use lakeport_env::Mutant;
use lakeport_metadata::Freshness;
use lakeport_proto::index::{self, command, outcome};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// Bit i: shard i is now where it belongs.
    pub healed: u32,
    /// Bit i: it was written there just now.
    pub written: u32,
    /// Bit i: shard i still is not; its drive failed or does not answer.
    pub left: u32,
    /// Bytes written.
    pub bytes: u64,
}

impl Engine {
    /// Writes shards of a write again where they belong: copied from the drive that their position moves
    /// away from, if it has them good, and else made from any k others. What is made is checked
    /// against the hashes that the record vouches for before it is finished, and read again on its
    /// drive afterwards. Shards that turn out to be there are left as they are.
    ///
    /// # Durability
    /// Shards in `healed` are flushed, and removed from the heal backlog of the home group.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when too much is lost, [`Error::Unavailable`] when drives that may have
    /// what is needed don't answer. Nothing is struck off then.
    pub fn rebuild_write<'a>(
        &'a self,
        write: &'a WriteRef,
        shards: u32,
    ) -> BoxFuture<'a, Result<Rebuilt, Error>> {
        Box::pin(async move {
            let target = self.target_of(write, Freshness::Linearizable).await?;
            let healing = self.heal_write(target.clone(), shards, Some(Depth::Verify));
            let rebuilt = healing.await?;
            // These may have entered the backlog after the write was listed.
            let recorded_since = rebuilt.healed & target.stripes.flushed;
            if recorded_since != 0 {
                self.pay(&target, recorded_since).await?;
            }
            Ok(rebuilt)
        })
    }

    /// As [`Engine::rebuild_write`], of shards that certainly are not where the positions of one epoch have
    /// them: nobody looks whether they are. Nor are they read again, just as what clients write: that would
    /// take half of what a disk can do, and the next scrub does it.
    pub fn rebuild_missing<'a>(
        &'a self,
        write: &'a WriteRef,
        placed: &'a Placed,
        shards: u32,
    ) -> BoxFuture<'a, Result<Rebuilt, Error>> {
        Box::pin(async move { self.heal_write(write.placed(placed), shards, None).await })
    }

    async fn heal_write(
        &self,
        target: Target,
        shards: u32,
        look: Option<Depth>,
    ) -> Result<Rebuilt, Error> {
        let result = self.bring_apart(target, shards, look).await?;
        metrics::counter!("lakeport_heal_objects_total", "result" => result.label()).increment(1);
        Ok(result)
    }

    /// As [`Engine::rebuild_write`], by the positions of one epoch. `depth` says how closely a shard is
    /// looked at that is there already.
    pub fn bring_home<'a>(
        &'a self,
        write: &'a WriteRef,
        placed: &'a Placed,
        shards: u32,
        depth: Depth,
    ) -> BoxFuture<'a, Result<Rebuilt, Error>> {
        Box::pin(async move {
            let target = write.placed(placed);
            self.bring_apart(target, shards, Some(depth)).await
        })
    }

    /// In a task of its own: hashing and rebuilding many writes takes many cores.
    async fn bring_apart(
        &self,
        target: Target,
        shards: u32,
        look: Option<Depth>,
    ) -> Result<Rebuilt, Error> {
        let engine = self.clone();
        let bringing = async move { engine.bring(&target, shards, look).await };
        apart("healing a write", bringing).await
    }

    /// Whether the drives that these positions move away from certainly have nothing of a write: then
    /// letting go of them loses nothing, even of a write that can't be healed.
    pub fn is_off_previous<'a>(
        &'a self,
        write: &'a WriteRef,
        placed: &'a Placed,
        shards: u32,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            for shard in (0..write.geometry().width()).filter(|shard| shards & (1 << shard) != 0) {
                let Some(previous) = placed.previous(shard) else {
                    continue;
                };
                let store = self.shards();
                let stat = store.stat(previous, write.stripes.shard(shard)).await;
                if !stat.is_err_and(|answer| answer.is_gone()) {
                    return false;
                }
            }
            true
        })
    }

    async fn bring(
        &self,
        target: &Target,
        shards: u32,
        look: Option<Depth>,
    ) -> Result<Rebuilt, Error> {
        let geometry = target.stripes.layout.geometry;
        let mut result = Rebuilt::default();
        let mut missing = Vec::new();
        for shard in (0..geometry.width()).filter(|shard| shards & (1 << shard) != 0) {
            let found = match look {
                Some(depth) => self.check_home(target, shard, depth).await,
                None => Err(Miss::Absent),
            };
            match found {
                Ok(()) => result.healed |= 1 << shard,
                Err(Miss::Unknown) => result.left |= 1 << shard,
                Err(Miss::Absent | Miss::Damaged) => {
                    match self.copy_from_previous(target, shard).await {
                        Ok(bytes) => {
                            result.healed |= 1 << shard;
                            result.written |= 1 << shard;
                            result.bytes += bytes;
                        }
                        Err(error) => {
                            if !matches!(error, NotCopied::NoPrevious) {
                                let write = target.stripes.write;
                                tracing::debug!(%write, shard, %error, "a shard was not copied");
                            }
                            missing.push(shard);
                        }
                    }
                }
            }
        }
        if !missing.is_empty() {
            let rebuilt =
                self.rebuild_from_others(target, &missing, look.is_some(), &mut result).await;
            // The rebuild of a drive retries by itself, but passes over what is lost.
            if look.is_some() || matches!(rebuilt, Err(Error::Corrupt { .. })) {
                self.record_unhealed(target, &missing, result.healed).await;
            }
            rebuilt?;
        }
        if Mutant::ForgivenDebts.is_on() {
            result.healed |= std::mem::take(&mut result.left);
        }
        let paid = result.healed & all_bits(geometry) & !target.stripes.flushed;
        if paid != 0 {
            self.pay(target, paid).await?;
        }
        Ok(result)
    }

    /// Puts shards into the heal backlog that are still missing and that no previous drive may have.
    async fn record_unhealed(&self, target: &Target, missing: &[u8], healed: u32) {
        let missing = missing.iter().copied();
        let lost = missing.filter(|shard| target.group.only_drive_of(*shard).is_some());
        let lost = lost.fold(0u32, |bits, shard| bits | (1 << shard));
        let write = target.stripes.write;
        let news = lost & !healed & target.stripes.flushed;
        if news != 0
            && let Err(error) = self.record_damage(&[(write, news)]).await
        {
            tracing::warn!(%write, %error, "could not add missing shards to the heal backlog");
        }
    }

    /// Whether a shard is where it belongs; one without bytes always is.
    async fn check_home(&self, target: &Target, shard: u8, depth: Depth) -> Result<(), Miss> {
        match target.group.drives_of(shard).next() {
            Some(home) if target.stripes.has_bytes(shard) => {
                self.check_on(target, home, shard, depth).await
            }
            _ => Ok(()),
        }
    }

    /// Removes shards from the heal backlog, unless the shards were written under a map that is over.
    async fn pay(&self, target: &Target, paid: u32) -> Result<(), Error> {
        let group = self.placement(target.group.id, Freshness::Linearizable).await?;
        if group.epoch != target.group.epoch {
            return Ok(());
        }
        let write = target.stripes.write;
        let pay = command::Kind::MarkHealed(index::MarkHealed {
            paid: vec![index::DegradedWrite {
                write_id: write.to_bytes().to_vec().into(),
                placement_group: target.group.id.0,
                flushed: paid & all_bits(target.stripes.layout.geometry),
            }],
        });
        match self.metadata().propose_index(write.group, pay).await? {
            outcome::Kind::Done(_) => Ok(()),
            outcome::Kind::Refused(refused) => Err(Error::of_refusal(&refused, "")),
            other => Err(Error::unexpected("Done", &other)),
        }
    }
}

impl Rebuilt {
    fn label(&self) -> &'static str {
        match self.left {
            0 => "ok",
            _ => "partial",
        }
    }
}
