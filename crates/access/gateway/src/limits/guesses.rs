//! Throttles the guessing of tokens and secrets, by address.
//!
//! Only different wrong secrets count. A client that keeps sending one revoked token is not guessing, and must be told so
//! with a 401, because it would retry a 429 for minutes.

use super::bucket::Bucket;
use super::refusal::Refusal;
use crate::authn::issue_rate::network;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Wrong secrets that an address may send at once: many clients with revoked tokens may be behind it.
const BURST: f64 = 30.0;
/// And per second after that.
const PER_SECOND: f64 = 2.0;
/// Addresses and wrong secrets that are remembered. A forgotten address starts again with a full allowance.
const REMEMBERED: usize = 10_000;

pub(super) struct Guesses {
    addresses: Cache<IpAddr, Arc<Mutex<Bucket>>>,
    /// Keyed hashes of an address and a secret that it was refused.
    refused: Cache<u64, ()>,
    hasher: RandomState,
}

impl Default for Guesses {
    fn default() -> Self {
        Self {
            addresses: Cache::new(REMEMBERED),
            refused: Cache::new(REMEMBERED),
            hasher: RandomState::new(),
        }
    }
}

impl Guesses {
    pub(super) fn refused(
        &self,
        address: IpAddr,
        attempt: &[u8],
        now: Instant,
    ) -> Result<(), Duration> {
        let address = network(address);
        let attempt = self.hasher.hash_one((address, attempt));
        if self.refused.get(&attempt).is_some() {
            return Ok(());
        }
        let bucket = self.addresses.get(&address).unwrap_or_else(|| {
            let bucket = Arc::<Mutex<Bucket>>::default();
            self.addresses.insert(address, Arc::clone(&bucket));
            bucket
        });
        let mut bucket = bucket.lock();
        // A bucket with a rate below 1 holds one unit, which is the whole burst here.
        let wait = bucket.wait(1.0 / BURST, PER_SECOND / BURST, now);
        if !wait.is_zero() {
            Refusal::Guessing(wait).count();
            return Err(Duration::from_secs(wait.as_secs() + 1));
        }
        bucket.take(1.0 / BURST);
        self.refused.insert(attempt, ());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_secrets_count_and_repeated_ones_do_not() {
        let guesses = Guesses::default();
        let now = Instant::now();
        let passed = |address: &str, secrets: std::ops::Range<u32>, now| {
            let address = address.parse().unwrap();
            let passes = |n: &u32| guesses.refused(address, &n.to_be_bytes(), now).is_ok();
            secrets.filter(passes).count()
        };
        assert!((29..=30).contains(&passed("10.0.0.1", 0..100, now)));
        assert_eq!(passed("10.0.0.1", 0..10, now), 10);
        assert_eq!(passed("10.0.0.1", 100..200, now), 0);
        assert_eq!(passed("10.0.0.2", 100..110, now), 10);
        let later = now + Duration::from_millis(2_100);
        assert!((4..=5).contains(&passed("10.0.0.1", 200..300, later)));
    }
}
