use crate::error::{Error, Kind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The bytes of metadata that one permit stands for.
const PAGE: usize = 4 * 1024;

/// Smaller metadata is processed inline. That takes a millisecond or less, and moving it to another
/// thread would cost as much.
const INLINE_BYTES: usize = 128 * 1024;

/// How long a request waits for permits.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Processes large metadata on blocking threads, within a memory budget.
pub(crate) struct Workers {
    pages: Arc<Semaphore>,
    n_pages: usize,
}

impl Workers {
    /// Allows up to `text_bytes` of metadata at a time, which takes about five times as much
    /// memory. A larger file is processed alone.
    pub(crate) fn new(text_bytes: u64) -> Self {
        let n_pages = u32::try_from(text_bytes / PAGE as u64).unwrap_or(u32::MAX);
        let n_pages = n_pages.max(1) as usize;
        Self { pages: Arc::new(Semaphore::new(n_pages)), n_pages }
    }

    /// Runs `work`, which processes about `text_bytes` of JSON. Fails with [`Kind::NotNow`] if no
    /// memory became free in time, and with [`Kind::Internal`] if `work` panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        text_bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        if text_bytes < INLINE_BYTES {
            return Ok(work());
        }
        let pages = text_bytes.div_ceil(PAGE).min(self.n_pages);
        let pages = u32::try_from(pages).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.pages).acquire_many_owned(pages);
        let Ok(Ok(room)) = tokio::time::timeout(PERMIT_TIMEOUT, room).await else {
            let message = "the server is busy processing metadata, try again";
            return Err(Error::new(Kind::NotNow, message));
        };
        let work = move || {
            let done = work();
            drop(room);
            done
        };
        tokio::task::spawn_blocking(work).await.map_err(|error| {
            tracing::error!(%error, "a metadata task panicked or was cancelled");
            Error::new(Kind::Internal, "the metadata can't be processed")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT_BYTES_MAX: usize = 128 * 1024 * 1024;

    #[tokio::test(start_paused = true)]
    async fn work_is_limited_by_the_memory_budget() {
        let workers = Arc::new(Workers::new(TEXT_BYTES_MAX as u64));
        assert_eq!(workers.run(0, || 1).await, Ok(1));
        assert_eq!(workers.run(usize::MAX, || 2).await, Ok(2));
        let all = TEXT_BYTES_MAX / PAGE;
        let taken = workers.pages.acquire_many(u32::try_from(all).unwrap()).await;
        let refused = workers.run(INLINE_BYTES, || 3).await;
        assert_eq!(refused.unwrap_err().kind, Kind::NotNow);
        drop(taken);
        assert_eq!(workers.run(INLINE_BYTES, || 4).await, Ok(4));
    }
}
