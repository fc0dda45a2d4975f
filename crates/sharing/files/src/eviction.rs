//! Keeps the cache within its size, by evicting the files that were written first.
//!
//! There is no shared counter. A node lists the cache when its own estimate exceeds the limit, or when it has written a
//! sixteenth of the limit since it last looked. So each other node can add that much unnoticed.

use crate::cache::{
    Cache, ENTRIES, ENTRY_REFRESH, Estimate, FILES, LEASES, MAPPINGS, PAGE, unavailable,
};
use lakeport_gateway::MAX_URL_TTL_S;
use lakeport_metadata::Freshness;
use lakeport_object::{BucketHandle, ListObjects};
use lakeport_table_read::Error;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::time::Duration;

/// The part of the limit that a node writes between two listings, and that an eviction frees beyond what it must.
const SLACK: u64 = 16;

/// The free space of the drives below which the cache shrinks.
const SHORT_PERCENT: u64 = 10;

/// Entries may take a sixteenth of the limit beside it, and at least this much. Those that a URL may name stay in any case.
/// Saved mappings may take as much again.
const ENTRY_BYTES_MIN: u64 = 64 << 20;

/// Copies of data that the owner has deleted go after this time at the latest.
const FILE_AGE_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// A lease that is this old belongs to a node that died.
const LEASE_AGE_MAX: Duration = Duration::from_secs(3_600);

/// Candidates for eviction that one listing collects, with about 150 bytes each.
const CANDIDATES_MAX: usize = 100_000;

/// Objects are ordered by their age, expired ones first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    is_current: bool,
    commit_order: u64,
    key: String,
    size: u64,
}

/// The cache's size limit: the configured one, or less while drives fill. `drives` has the free and total bytes of each.
///
/// The drive at the lower quartile decides, so that one full drive of many does not turn the cache off. The result is a power of
/// two, because each change of it costs a listing.
fn shrunk(configured: u64, mut drives: Vec<(u64, u64)>) -> u64 {
    drives.sort_unstable();
    match drives.get(drives.len().saturating_sub(1) / 4) {
        Some(&(free, total)) if free < total / 100 * SHORT_PERCENT => {
            let half = (free / 2).checked_ilog2().map_or(0, |bits| 1 << bits);
            configured.min(half)
        }
        _ => configured,
    }
}

impl Cache {
    /// The size limit that the drives' free space allows.
    pub fn affordable(&self, configured: u64) -> u64 {
        shrunk(configured, self.engine.drive_space())
    }

    /// Refuses a new file while the cache is shrunk: what it evicts would stay on the drives as garbage.
    pub(crate) async fn check_space(&self) -> Result<(), Error> {
        let limit = self.limit().await?;
        if self.affordable(limit) < limit {
            Err(unavailable("the drives are almost full"))
        } else {
            Ok(())
        }
    }

    /// Counts a new file, and evicts others if need be.
    pub(crate) async fn make_room(&self, id: &str, size: u64) -> Result<(), Error> {
        let limit = self.limit().await?;
        let mut usage = self.usage.0.lock().await;
        if let Some(estimate) = &mut *usage {
            estimate.written += size;
            let bytes = estimate.listed + estimate.written;
            metrics::gauge!("lakeport_sharing_rewrite_cache_bytes").set(bytes as f64);
            if estimate.written <= limit / SLACK && bytes <= limit {
                return Ok(());
            }
        }
        *usage = Some(self.trim_files(limit, &format!("{FILES}{id}")).await?);
        Ok(())
    }

    /// Evicts what exceeds `limit` or is too old.
    pub async fn sweep(&self, limit: u64) -> Result<(), Error> {
        let mut usage = self.usage.0.lock().await;
        *usage = Some(self.trim_files(limit, "").await?);
        drop(usage);
        self.trim_entries(ENTRY_BYTES_MIN.max(limit / SLACK)).await
    }

    /// Evicts old entries and saved mappings, and removes the leases of nodes that died.
    pub async fn trim_entries(&self, limit: u64) -> Result<(), Error> {
        let Some(bucket) = self.existing_bucket().await? else {
            return Ok(());
        };
        let view = self.gateway.metadata().control(Freshness::Confirmed).await;
        let now = self.gateway.clock().wall();
        let url_ttl = self.gateway.longest_url_ttl(&view.map_err(unavailable)?, now);
        let ages = url_ttl + ENTRY_REFRESH..Duration::from_secs(MAX_URL_TTL_S) + ENTRY_REFRESH;
        self.trim(&bucket, ENTRIES, limit, ages, "").await?;
        self.trim(&bucket, MAPPINGS, limit, Duration::ZERO..ENTRY_REFRESH, "").await?;
        self.trim(&bucket, LEASES, u64::MAX, Duration::ZERO..LEASE_AGE_MAX, "").await.map(drop)
    }

    async fn trim_files(&self, limit: u64, spared: &str) -> Result<Estimate, Error> {
        let mut listed = 0;
        if let Some(bucket) = self.existing_bucket().await? {
            listed = self.trim(&bucket, FILES, limit, Duration::ZERO..FILE_AGE_MAX, spared).await?;
        }
        metrics::gauge!("lakeport_sharing_rewrite_cache_bytes").set(listed as f64);
        Ok(Estimate { listed, written: 0 })
    }

    /// Returns the bytes that are left in the folder. Objects that are younger than `ages` stay, and older ones go.
    async fn trim(
        &self,
        bucket: &BucketHandle,
        folder: &str,
        limit: u64,
        ages: Range<Duration>,
        spared: &str,
    ) -> Result<u64, Error> {
        loop {
            let (mut bytes, oldest) = self.list(bucket, folder, &ages).await?;
            let is_all = oldest.len() < CANDIDATES_MAX;
            let goal = if bytes > limit { limit - limit / SLACK } else { limit };
            let mut keys = Vec::new();
            let mut is_done = is_all;
            for candidate in oldest.into_iter().filter(|c| c.key != spared) {
                if candidate.is_current && bytes <= goal {
                    is_done = true;
                    break;
                }
                bytes -= candidate.size;
                keys.push(candidate.key);
            }
            for keys in keys.chunks(PAGE.into()) {
                let n_evicted = Box::pin(self.delete_keys(keys)).await?;
                if folder == FILES {
                    metrics::counter!("lakeport_sharing_rewrite_evictions_total")
                        .increment(n_evicted);
                }
            }
            if is_done {
                return Ok(bytes);
            }
        }
    }

    /// The bytes in a folder, and its oldest objects in order.
    async fn list(
        &self,
        bucket: &BucketHandle,
        folder: &str,
        ages: &Range<Duration>,
    ) -> Result<(u64, Vec<Candidate>), Error> {
        let mut bytes = 0;
        let mut oldest = BinaryHeap::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let request = ListObjects {
                bucket,
                prefix: folder.to_owned(),
                delimiter: String::new(),
                after,
                max_keys: PAGE.into(),
            };
            let page = self.engine.list_objects(&request).await;
            let page = page.map_err(unavailable)?;
            let is_paused = self.gateway.metadata().clock().now().is_err();
            for object in page.objects {
                bytes += object.size;
                if self.age(&object) < ages.start {
                    continue;
                }
                oldest.push(Candidate {
                    is_current: is_paused || self.age(&object) <= ages.end,
                    commit_order: object.commit_order,
                    size: object.size,
                    key: object.key,
                });
                if oldest.len() > CANDIDATES_MAX {
                    oldest.pop();
                }
            }
            next = page.next_after;
        }
        Ok((bytes, oldest.into_sorted_vec()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_falls_with_the_free_space() {
        let limit = |free: &[u64]| shrunk(300, free.iter().map(|free| (*free, 10_000)).collect());
        assert_eq!(limit(&[]), 300);
        let falling = [5_000, 1_000, 999, 200, 1, 0].map(|free| limit(&[9_000, free]));
        assert_eq!(falling, [300, 300, 256, 64, 0, 0]);
        let mut many = [9_000; 16];
        many[..3].fill(0);
        assert_eq!(limit(&many), 300);
        many[3] = 0;
        assert_eq!(limit(&many), 0);
    }
}
