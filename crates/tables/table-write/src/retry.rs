//! Retries of a commit that lost a race.

use lakeport_env::{Randomness, SystemRandom};
use std::time::Duration;

/// Attempts of one commit. With the pauses they take about a minute, and get past a writer that commits every second.
pub const COMMIT_TRIES: u32 = 100;

/// Waits a random time before the next attempt, so that competing writers spread out.
pub async fn back_off(n_tries: u32) {
    let longest_ms = 20 << n_tries.min(6);
    tokio::time::sleep(Duration::from_millis(SystemRandom.next_u64() % longest_ms)).await;
}
