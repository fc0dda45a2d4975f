use crate::error::{Error, Kind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Metadata, as text, that is worked on at a time. It takes some five times as much memory: so two of
/// the largest tables there may be take less than a gigabyte, and fifty of 2 MB go at once.
const TEXT_BYTES_MAX: usize = 128 * 1024 * 1024;

/// What a permit stands for.
const PAGE: usize = 4 * 1024;

/// Below this, reading or writing takes a millisecond or less, and handing it over would cost as much.
const IN_PLACE_BYTES: usize = 128 * 1024;

/// How long a request waits for its turn.
const PATIENCE: Duration = Duration::from_secs(10);

/// Does what takes long for large metadata on threads of its own, in a bounded amount of memory.
pub(crate) struct Workers {
    pages: Arc<Semaphore>,
}

impl Workers {
    pub(crate) fn new() -> Self {
        Self {
            pages: Arc::new(Semaphore::new(TEXT_BYTES_MAX / PAGE)),
        }
    }

    /// Runs `work` over metadata of about so many bytes of text.
    ///
    /// # Errors
    /// [`Kind::NotNow`] when there was no room in time; [`Kind::Internal`] when the work panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        text_bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        if text_bytes < IN_PLACE_BYTES {
            return Ok(work());
        }
        let pages = text_bytes.min(TEXT_BYTES_MAX).div_ceil(PAGE);
        let pages = u32::try_from(pages).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.pages).acquire_many_owned(pages);
        let Ok(Ok(room)) = tokio::time::timeout(PATIENCE, room).await else {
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

    #[tokio::test(start_paused = true)]
    async fn no_more_than_there_is_room_for() {
        let workers = Arc::new(Workers::new());
        assert_eq!(workers.run(0, || 1).await, Ok(1));
        assert_eq!(workers.run(usize::MAX, || 2).await, Ok(2));
        let all = TEXT_BYTES_MAX / PAGE;
        let taken = workers
            .pages
            .acquire_many(u32::try_from(all).unwrap())
            .await;
        let refused = workers.run(IN_PLACE_BYTES, || 3).await;
        assert_eq!(refused.unwrap_err().kind, Kind::NotNow);
        drop(taken);
        assert_eq!(workers.run(IN_PLACE_BYTES, || 4).await, Ok(4));
    }
}
