use crate::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes of memory that many requests share, counted in pages so that any budget fits a semaphore.
#[derive(Clone)]
pub(crate) struct Budget {
    pages: Arc<Semaphore>,
    total_pages: u32,
    /// Counts the waits in [`Self::take_in_turn`] that have succeeded.
    served: Arc<AtomicU64>,
    name: &'static str,
}

const PAGE: usize = 4 * 1024;

/// Part of a budget, given back when dropped.
pub(crate) struct Share {
    permit: OwnedSemaphorePermit,
}

impl Share {
    /// Splits off a share of `bytes`, or of all that is left.
    pub(crate) fn split(&mut self, bytes: usize) -> Option<Self> {
        let pages = self.permit.num_permits().min(pages_of(bytes) as usize);
        self.permit.split(pages).map(|permit| Self { permit })
    }

    /// Gives back what `bytes` don't need.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let spare = self.permit.num_permits().saturating_sub(pages_of(bytes) as usize);
        drop(self.permit.split(spare));
    }
}

impl Budget {
    pub(crate) fn new(name: &'static str, bytes: usize) -> Self {
        let total_pages = pages_of(bytes).max(1);
        Self {
            pages: Arc::new(Semaphore::new(total_pages as usize)),
            total_pages,
            served: Arc::default(),
            name,
        }
    }

    /// Waits, in order of arrival, until `bytes` are free. A request larger than the whole budget
    /// gets all of it.
    pub(crate) async fn take(&self, bytes: usize, max_wait: Duration) -> Result<Share, Error> {
        let want = pages_of(bytes).min(self.total_pages);
        let permit = Arc::clone(&self.pages).acquire_many_owned(want);
        match tokio::time::timeout(max_wait, permit).await {
            Ok(Ok(permit)) => Ok(Share { permit }),
            Ok(Err(_)) | Err(_) => Err(Error::Busy { limit: self.name }),
        }
    }

    /// As [`Self::take`], but keeps waiting while the queue ahead moves at least once in
    /// `max_wait`, or while `is_progressing`.
    pub(crate) async fn take_in_turn(
        &self,
        bytes: usize,
        max_wait: Duration,
        is_progressing: impl Fn() -> bool,
    ) -> Result<Share, Error> {
        let want = pages_of(bytes).min(self.total_pages);
        let mut permit = pin!(Arc::clone(&self.pages).acquire_many_owned(want));
        loop {
            let served = self.served.load(Ordering::Relaxed);
            match tokio::time::timeout(max_wait, &mut permit).await {
                Ok(Ok(permit)) => {
                    self.served.fetch_add(1, Ordering::Relaxed);
                    return Ok(Share { permit });
                }
                Err(_) if self.served.load(Ordering::Relaxed) != served || is_progressing() => {}
                Ok(Err(_)) | Err(_) => return Err(Error::Busy { limit: self.name }),
            }
        }
    }

    pub(crate) fn total_bytes(&self) -> usize {
        self.total_pages as usize * PAGE
    }

    /// Whether more than half of the budget is in use.
    pub(crate) fn is_tight(&self) -> bool {
        self.pages.available_permits() < self.total_pages as usize / 2
    }

    /// A part of the budget if that leaves half of it free: for those who can do with less.
    pub(crate) fn try_take_spare(&self, bytes: usize) -> Option<Share> {
        self.try_take_leaving(bytes, self.total_bytes() / 2)
    }

    /// A part of the budget if that leaves `reserve` bytes free.
    pub(crate) fn try_take_leaving(&self, bytes: usize, reserve: usize) -> Option<Share> {
        let free = self.pages.available_permits();
        let left = free.checked_sub(pages_of(bytes) as usize)?;
        (left >= reserve / PAGE).then_some(())?;
        self.try_take(bytes)
    }

    /// A part of the budget if it is free right now.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<Share> {
        let want = pages_of(bytes).min(self.total_pages);
        let permit = Arc::clone(&self.pages).try_acquire_many_owned(want).ok()?;
        Some(Share { permit })
    }
}

fn pages_of(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(PAGE)).unwrap_or(u32::MAX >> 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_without_room_waits_and_then_is_refused() {
        let budget = Budget::new("test", 4 * PAGE);
        let all = budget.take(usize::MAX, Duration::ZERO).await;
        assert!(all.is_ok(), "a request above the whole budget gets all of it");
        let refused = budget.take(1, Duration::from_secs(1)).await;
        assert!(matches!(refused, Err(Error::Busy { limit: "test" })));
        assert!(budget.try_take(1).is_none());
        drop(all);
        assert!(budget.take(PAGE, Duration::ZERO).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_that_moves_is_waited_for_to_its_end() {
        let budget = Budget::new("test", PAGE);
        let second = Duration::from_secs(1);
        let turns = (0..20).map(|_| async {
            let _share = budget.take_in_turn(PAGE, 2 * second, || false).await?;
            tokio::time::sleep(second).await;
            Ok::<(), Error>(())
        });
        futures::future::try_join_all(turns).await.unwrap();
        let _all = budget.try_take(PAGE).unwrap();
        assert!(budget.take_in_turn(PAGE, second, || false).await.is_err());
        let behind_a_link = budget.take_in_turn(PAGE, second, || true);
        assert!(tokio::time::timeout(60 * second, behind_a_link).await.is_err());
    }

    #[test]
    fn a_share_can_be_given_back_in_part() {
        let budget = Budget::new("test", 10 * PAGE);
        let mut share = budget.try_take(8 * PAGE).unwrap();
        assert!(budget.try_take(3 * PAGE).is_none());
        share.shrink_to(PAGE + 1);
        assert!(budget.try_take(9 * PAGE).is_none());
        assert!(budget.try_take(8 * PAGE).is_some());
        share.shrink_to(5 * PAGE);
        assert!(budget.try_take(8 * PAGE).is_some(), "nothing was taken");
        drop(share);
        assert!(budget.try_take(10 * PAGE).is_some());
    }

    #[test]
    fn what_is_spare_leaves_half() {
        let budget = Budget::new("test", 10 * PAGE);
        let first = budget.try_take_spare(3 * PAGE);
        assert!(first.is_some());
        assert!(budget.try_take_spare(3 * PAGE).is_none());
        assert!(budget.try_take(3 * PAGE).is_some());
        drop(first);
        assert!(budget.try_take_spare(5 * PAGE).is_some());
        assert!(budget.try_take_spare(usize::MAX).is_none());
    }
}
