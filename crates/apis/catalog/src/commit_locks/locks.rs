//! Striped locks.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// With this many stripes two tables rarely share one. If they do, each waits for the other's
/// commits.
const STRIPES: usize = 4_096;

/// A fixed number of locks that covers any number of keys.
pub(crate) struct Locks {
    stripes: Vec<Arc<Mutex<()>>>,
    hasher: RandomState,
}

impl Locks {
    pub(crate) fn new() -> Self {
        Self { stripes: (0..STRIPES).map(|_| Arc::default()).collect(), hasher: RandomState::new() }
    }

    fn stripe_of<T: Hash>(&self, key: &T) -> usize {
        usize::try_from(self.hasher.hash_one(key) % self.stripes.len() as u64).unwrap_or(0)
    }

    pub(super) fn is_locked(&self, key: u64) -> bool {
        self.stripes[self.stripe_of(&key)].try_lock().is_err()
    }

    /// Locks all the given keys. Stripes are always taken in ascending order, which prevents
    /// deadlocks. Cancel safe.
    pub(crate) async fn lock<T: Hash>(&self, keys: &[T]) -> Vec<OwnedMutexGuard<()>> {
        let stripes: BTreeSet<usize> = keys.iter().map(|key| self.stripe_of(key)).collect();
        let mut guards = Vec::with_capacity(stripes.len());
        for stripe in stripes {
            let stripe = Arc::clone(&self.stripes[stripe]);
            guards.push(stripe.lock_owned().await);
        }
        guards
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn a_repeated_key_takes_one_lock() {
        let locks = Locks::new();
        let guards = locks.lock(&["a", "a"]).await;
        assert_eq!(guards.len(), 1);
        assert!(locks.lock(&["a"]).now_or_never().is_none());
        drop(guards);
        assert!(locks.lock(&["a"]).now_or_never().is_some());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn overlapping_locks_do_not_deadlock() {
        let locks = Arc::new(Locks::new());
        let tasks = (0..8_usize).map(|n| {
            let locks = Arc::clone(&locks);
            tokio::spawn(async move {
                for round in 0..200 {
                    let mut tables = [1, 2, 3, 4, 5];
                    tables.rotate_left((n + round) % 5);
                    let guards = locks.lock(&tables[..3]).await;
                    tokio::task::yield_now().await;
                    drop(guards);
                }
            })
        });
        futures::future::join_all(tasks).await;
    }
}
