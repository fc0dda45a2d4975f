use super::extent_map::ExtentMap;
use super::lookup::View;
use crate::answer::Answer;
use crate::error::Error;
use crate::limits::{MAP_CHANGES_AT_ONCE, MAP_LOOKS_AT_ONCE};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Permits for the threads that may wait for the store of a map.
///
/// All drives share those threads, and a drive that hangs keeps each one that asks it, also when
/// nobody waits for the answer any more. So a drive gets a few of them, the thread itself gives its
/// permit back, and a caller that gets none waits without occupying a thread.
pub(super) struct ThreadPermits {
    looks: Arc<Semaphore>,
    changes: Arc<Semaphore>,
}

impl Default for ThreadPermits {
    fn default() -> Self {
        Self {
            looks: Arc::new(Semaphore::new(MAP_LOOKS_AT_ONCE)),
            changes: Arc::new(Semaphore::new(MAP_CHANGES_AT_ONCE)),
        }
    }
}

impl ExtentMap {
    /// Looks up where a shard lies. What is in memory is answered on the spot, as a thread in
    /// between would cost several times the look itself; only who has to wait for the disk pays for
    /// one. Cancel safe.
    pub(crate) async fn look<T: Send + 'static>(
        self: &Arc<Self>,
        look: impl Fn(&View) -> Result<T, Answer> + Send + 'static,
    ) -> Result<T, Answer> {
        if let Some(view) = &self.in_memory {
            match look(view) {
                // Of rows that only the disk has nothing is known there.
                Err(Answer::Unknown { .. }) => {}
                answer => return answer,
            }
        }
        let looked = self.ask(move |map| Ok(look(&map.rows))).await;
        looked.unwrap_or_else(|error| Err(Answer::unknown(error)))
    }

    /// Asks the store for something that changes nothing. Cancel safe.
    pub(crate) async fn ask<T: Send + 'static>(
        self: &Arc<Self>,
        question: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.wait(&self.permits.looks, question).await
    }

    /// Changes the map, or makes its changes durable. When the future is dropped, the change is
    /// made or not, never in part.
    pub(crate) async fn change<T: Send + 'static>(
        self: &Arc<Self>,
        change: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.wait(&self.permits.changes, change).await
    }

    async fn wait<T: Send + 'static>(
        self: &Arc<Self>,
        permits: &Arc<Semaphore>,
        work: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        if self.kv.is_in_memory() {
            return work(self);
        }
        let permit = permits.clone().acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let map = self.clone();
        let waiting = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&map)
        });
        waiting
            .await
            .unwrap_or_else(|error| Err(Error::OutcomeUnknown { reason: error.to_string() }))
    }
}
