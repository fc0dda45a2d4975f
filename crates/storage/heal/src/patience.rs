use lakeport_object::Error;
use lakeport_types::HasClass;
use std::time::Duration;
use tokio::time::Instant;

/// How long a part of the metadata may be away before work that takes hours is given up: longer than it takes to start
/// a node again, or all of them.
const PATIENCE: Duration = Duration::from_secs(15 * 60);
/// Between two attempts. Each of them waits for an election by itself.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Asks again for as long as the store can't answer now.
pub(crate) async fn patiently<T, F>(ask: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let until = Instant::now() + PATIENCE;
    loop {
        match ask().await {
            Err(error) if error.class().is_retryable() && Instant::now() < until => {
                tracing::info!(%error, "request failed; retrying");
                tokio::time::sleep(AGAIN_AFTER).await;
            }
            answer => return answer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn an_election_ends_nothing() {
        let away = || Error::Unavailable { what: "index 3".to_owned() };
        let requested = Cell::new(0);
        let answer = patiently(|| async {
            requested.set(requested.get() + 1);
            (requested.get() > 3).then_some(7).ok_or_else(away)
        });
        assert_eq!(answer.await.ok(), Some(7));
        let began = Instant::now();
        let never = patiently(|| async { Err::<(), _>(away()) });
        assert!(never.await.is_err());
        assert!(began.elapsed() >= PATIENCE);
        // What would never succeed is not tried again.
        let began = Instant::now();
        let wrong = patiently(|| async { Err::<(), _>(Error::NoSuchUpload) });
        assert!(wrong.await.is_err());
        assert!(began.elapsed() < AGAIN_AFTER);
    }
}
