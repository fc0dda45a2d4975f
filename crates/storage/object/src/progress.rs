//! A time-out for requests that counts from their last progress, not from their start.

use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

tokio::task_local! {
    /// When the current request last made progress; `None` while it waits for its client.
    static LAST: Arc<Mutex<Option<Instant>>>;
}

/// Runs `work`, and drops it when it has made no progress for `limit`. The outcome of a write is unknown then.
pub async fn until_stalled<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let last = Arc::new(Mutex::new(Some(Instant::now())));
    let mut work = pin!(LAST.scope(Arc::clone(&last), work));
    loop {
        let since = *last.lock();
        let deadline = since.unwrap_or_else(Instant::now) + limit;
        if let Ok(done) = timeout_at(deadline, &mut work).await {
            return Some(done);
        }
        if since.is_some() && *last.lock() == since {
            return None;
        }
    }
}

/// Waits for a part of the request body, which must have a time-out of its own. Its arrival is progress.
pub async fn receiving<T>(part: impl Future<Output = T>) -> T {
    set(None);
    let part = part.await;
    advance();
    part
}

pub(crate) fn advance() {
    set(Some(Instant::now()));
}

fn set(to: Option<Instant>) {
    // Background work has no time-out of this kind.
    let _ = LAST.try_with(|last| *last.lock() = to);
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const LIMIT: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn the_time_out_counts_from_the_last_progress() {
        let started = Instant::now();
        let work = async {
            for _ in 0..100 {
                sleep(LIMIT / 2).await;
                advance();
            }
            receiving(sleep(LIMIT * 7 / 2)).await;
            std::future::pending::<()>().await;
        };
        assert_eq!(until_stalled(LIMIT, work).await, None);
        assert_eq!(started.elapsed().as_secs(), 500 + 35 + 10);
        assert_eq!(until_stalled(LIMIT, async { 5 }).await, Some(5));
    }
}
