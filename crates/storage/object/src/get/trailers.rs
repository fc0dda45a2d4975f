use super::row::{Miss, miss_of};
use super::target::Target;
use crate::engine::Engine;
use crate::stripes::Stripes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_checksum::{BLOCK, Hash, n_blocks, roots_hash, shard_root};
use lakeport_shard::{Stopwatch, Trailer};
use lakeport_types::{DriveId, WriteId};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// Roots and block hashes of all shards of a write, proven to be those that its record vouches for.
pub(crate) struct CheckedTrailer {
    pub(crate) roots: Vec<Hash>,
    pub(crate) all_blocks: Vec<Vec<Hash>>,
}

impl CheckedTrailer {
    /// Checks a parity shard's trailer: its roots against the record, its block hashes against the
    /// roots. `None` when anything does not fit.
    pub(crate) fn check(stripes: &Stripes, trailer: Trailer) -> Option<Self> {
        let layout = &stripes.layout;
        let width = usize::from(layout.geometry.width());
        if trailer.roots.len() != width || trailer.all_blocks.len() != width {
            return None;
        }
        if roots_hash(&stripes.write, &trailer.roots) != stripes.roots_hash {
            return None;
        }
        let numbered = trailer.all_blocks.iter().zip(&trailer.roots).zip(0u8..);
        for ((blocks, root), shard) in numbered {
            let len = layout.shard_len(shard);
            let fits = blocks.len() as u64 == n_blocks(len)
                && shard_root(&stripes.write, shard, len, blocks) == *root;
            if !fits {
                return None;
            }
        }
        Some(Self { roots: trailer.roots, all_blocks: trailer.all_blocks })
    }
}

impl CheckedTrailer {
    /// The hashes of `len` bytes of a shard; fewer when it has not so many, which no bytes match.
    pub(crate) fn hashes_of(&self, shard: u8, first_block: u64, len: usize) -> &[Hash] {
        let all = &self.all_blocks[usize::from(shard)];
        let from = usize::try_from(first_block).unwrap_or(usize::MAX).min(all.len());
        let to = from.saturating_add(len.div_ceil(BLOCK)).min(all.len());
        &all[from..to]
    }
}

/// Trailers of writes that were read degraded, bounded in bytes.
pub(crate) struct TrailerCache {
    cache: Cache<WriteId, Arc<CheckedTrailer>, ByHashes>,
}

#[derive(Clone)]
struct ByHashes;

impl Weighter<WriteId, Arc<CheckedTrailer>> for ByHashes {
    fn weight(&self, _: &WriteId, trailer: &Arc<CheckedTrailer>) -> u64 {
        let hashes: usize = trailer.all_blocks.iter().map(Vec::len).sum();
        (32 * (hashes + trailer.roots.len()) + 128) as u64
    }
}

impl TrailerCache {
    /// A 1 GiB object has about 1 MiB of trailers.
    pub(crate) fn new(bytes: usize) -> Self {
        // An estimate of entries, for sizing only: those of 16 MiB objects.
        let estimate = 1_024;
        Self { cache: Cache::with_weighter(estimate, bytes as u64, ByHashes) }
    }
}

impl Engine {
    /// The checked trailer of a write, from the first parity shard that has a good one. While one keeps us
    /// waiting, the next is asked as well.
    pub(crate) async fn checked_trailer(
        &self,
        target: &Target,
    ) -> Result<Arc<CheckedTrailer>, Miss> {
        let stripes = &target.stripes;
        if let Some(known) = self.trailers().cache.get(&stripes.write) {
            return Ok(known);
        }
        let store = self.shards();
        let mut locations = self.trailer_locations(target).into_iter();
        let mut requested = FuturesUnordered::new();
        let mut worst = Miss::Absent;
        loop {
            let mut latest = Vec::new();
            if let Some((shard, drive)) = locations.next() {
                let watch = Stopwatch::start();
                let trailer = watch.scope(store.trailer(drive, stripes.shard(shard)));
                requested.push(async move { (shard, trailer.await) });
                latest.push((shard, watch));
            }
            let next = tokio::select! {
                biased;
                next = requested.next() => next,
                () = self.next_late(&mut latest, self.hedge().bound()) => continue,
            };
            let miss = match next {
                None => return Err(worst),
                Some((shard, Ok(trailer))) => match CheckedTrailer::check(stripes, trailer) {
                    Some(checked) => {
                        let checked = Arc::new(checked);
                        let cache = &self.trailers().cache;
                        cache.insert(stripes.write, Arc::clone(&checked));
                        return Ok(checked);
                    }
                    None => {
                        self.note(target, shard, Miss::Damaged);
                        Miss::Damaged
                    }
                },
                Some((_, Err(answer))) => miss_of(&answer),
            };
            worst = worst.max(miss);
        }
    }

    /// Parity shards and the drives that may have them, likeliest first.
    fn trailer_locations(&self, target: &Target) -> Vec<(u8, DriveId)> {
        let geometry = target.stripes.layout.geometry;
        let mut parity: Vec<u8> = (geometry.data..geometry.width()).collect();
        parity.sort_by_key(|shard| {
            let is_degraded = !target.stripes.is_flushed(*shard);
            let is_slow = self.is_on_slow_drive(target, *shard);
            (is_degraded, is_slow, self.is_far(target, *shard))
        });
        let locations = parity.into_iter().flat_map(|shard| {
            let drives = target.group.drives_of(shard);
            drives.map(move |drive| (shard, drive))
        });
        locations.collect()
    }
}
