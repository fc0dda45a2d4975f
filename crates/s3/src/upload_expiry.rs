//! The background task that aborts expired multipart uploads.

use crate::ops::upload_expiries;
use lakeport_object::Engine;
use lakeport_types::IndexGroupId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Shortest pause between two passes over the buckets.
const PAUSE: Duration = Duration::from_secs(30);
/// With many buckets the pause is this many times as long as a pass.
const PAUSE_PER_PASS: u32 = 50;

/// Aborts expired uploads in the index groups that `is_mine` at the time. Runs until it is dropped.
pub async fn expire_uploads(engine: Engine, is_mine: impl Fn(IndexGroupId) -> bool + Send + Sync) {
    let mut pause = PAUSE;
    loop {
        sleep(pause).await;
        let started = Instant::now();
        if let Err(error) = engine.expire_uploads(&is_mine, upload_expiries).await {
            tracing::debug!(%error, "can't expire multipart uploads");
        }
        pause = (started.elapsed() * PAUSE_PER_PASS).clamp(PAUSE, Duration::from_hours(1));
    }
}
