use super::placed::Placed;
use super::references::{WriteRef, before};
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_types::{DriveId, PlacementGroupId, ShardId};
use std::collections::HashMap;

/// Shards that a drive is asked for at once.
const LISTED_AT_ONCE: usize = 1_000;

impl Engine {
    /// Which of some shards are not where these positions have them: for each write its own, as
    /// bits. The writes are a part of what [`Engine::references`] lists. The drives are asked for
    /// their lists, so that hundreds of writes take one question. Fails with [`Error::Unavailable`]
    /// if a drive does not say what it has.
    pub fn missing_at_home<'a>(
        &'a self,
        writes: &'a [WriteRef],
        placed: &'a Placed,
        shards: u32,
    ) -> BoxFuture<'a, Result<Vec<u32>, Error>> {
        Box::pin(async move {
            let mut missing = vec![0; writes.len()];
            for shard in (0..placed.group.geometry.width()).filter(|s| shards & (1 << s) != 0) {
                let Some(home) = placed.home(shard) else {
                    continue;
                };
                let there = self.lengths_on(home, placed.id(), writes).await?;
                for (write, missing) in writes.iter().zip(&mut missing) {
                    let stripes = &write.stripes;
                    let expected = stripes.layout.shard_len(shard);
                    let is_there = there.get(&stripes.shard(shard)) == Some(&expected);
                    if stripes.has_bytes(shard) && !is_there {
                        *missing |= 1 << shard;
                    }
                }
            }
            Ok(missing)
        })
    }

    /// The lengths of all shards that a drive has of these writes.
    async fn lengths_on(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        writes: &[WriteRef],
    ) -> Result<HashMap<ShardId, u64>, Error> {
        let mut lengths = HashMap::new();
        let (Some(first), Some(last)) = (writes.first(), writes.last()) else {
            return Ok(lengths);
        };
        let mut after = before(first.id());
        loop {
            let store = self.shards();
            let listed = store.shards_of(drive, group, after, LISTED_AT_ONCE).await;
            let listed = listed.map_err(|answer| Error::Unavailable {
                what: format!("could not list the shards of drive {drive}: {answer}"),
            })?;
            let is_all = listed.len() < LISTED_AT_ONCE;
            after = listed.last().map(|(shard, _)| shard.write);
            lengths.extend(listed.into_iter().map(|(id, stat)| (id, stat.shard_len)));
            if is_all || after >= Some(last.id()) {
                return Ok(lengths);
            }
        }
    }
}
