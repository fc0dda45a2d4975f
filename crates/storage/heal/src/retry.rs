use lakeport_env::{Backoff, retry};
use lakeport_object::Error;
use lakeport_types::HasClass;
use std::time::Duration;

/// How long part of the metadata may be unavailable before a job that takes hours is aborted. It is
/// longer than a restart of one node or of the whole cluster.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15 * 60);
/// The delay between attempts, each of which already waits for an election.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Repeats `ask` while it fails with a retryable error, for up to [`RETRY_TIME_MAX`].
pub(crate) async fn with_retries<T, F>(ask: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let is_retryable = |error: &Error| {
        let is_retryable = error.class().is_retryable();
        if is_retryable {
            tracing::info!(%error, "request failed; retrying");
        }
        is_retryable
    };
    retry(Backoff::constant(RETRY_DELAY).within(RETRY_TIME_MAX), ask, is_retryable).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn retries_outlast_an_election() {
        let away = || Error::Unavailable { what: "index 3".to_owned() };
        let requested = Cell::new(0);
        let answer = with_retries(|| async {
            requested.set(requested.get() + 1);
            (requested.get() > 3).then_some(7).ok_or_else(away)
        });
        assert_eq!(answer.await.ok(), Some(7));
        let began = Instant::now();
        let never = with_retries(|| async { Err::<(), _>(away()) });
        assert!(never.await.is_err());
        assert!(began.elapsed() >= RETRY_TIME_MAX);
        // A permanent error is not retried.
        let began = Instant::now();
        let wrong = with_retries(|| async { Err::<(), _>(Error::NoSuchUpload) });
        assert!(wrong.await.is_err());
        assert!(began.elapsed() < RETRY_DELAY);
    }
}
