//! Retries of a commit that lost a race.

use lakeport_env::{Backoff, SystemRandom};
use std::time::Duration;

/// Attempts of one commit. With the pauses they take about a minute, and get past a writer that commits every second.
pub const COMMIT_TRIES: u32 = 100;
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_millis(1_280));

/// Waits a random time before the next attempt, so that competing writers spread out.
pub async fn back_off(n_tries: u32) {
    tokio::time::sleep(BACKOFF.jittered_pause(n_tries, &SystemRandom)).await;
}
