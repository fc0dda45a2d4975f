use crate::healer::Shared;
use lakeport_metadata::Freshness;
use lakeport_settings::HEAL_SPEED;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// A rate limiter in bytes per second, shared by all its callers.
///
/// A caller waits after its transfer, so one large shard goes at full speed and the work behind it
/// is delayed. The rate holds on average over minutes.
#[derive(Default)]
pub(crate) struct Pace {
    /// When the bytes counted so far are within the rate.
    paid: Mutex<Option<Instant>>,
}

/// Caps the wait for one transfer, however low the rate is.
const WAIT_MAX: Duration = Duration::from_secs(24 * 3_600);

impl Pace {
    /// Counts `bytes` and waits until they are within the rate. A rate of 0 means no limit.
    pub(crate) async fn keep(&self, bytes: u64, bytes_per_s: u64) {
        if let Some(until) = self.reserve(bytes, bytes_per_s) {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Counts `bytes` and returns the end of the wait, or `None` if there is no limit.
    fn reserve(&self, bytes: u64, bytes_per_s: u64) -> Option<Instant> {
        let ms = bytes.saturating_mul(1_000).checked_div(bytes_per_s)?;
        let mut paid = self.paid.lock();
        let now = Instant::now();
        let from = paid.map_or(now, |paid| paid.max(now));
        Some(*paid.insert(from + Duration::from_millis(ms).min(WAIT_MAX)))
    }
}

impl Shared {
    /// Counts `bytes` against `heal.speed`, and waits until they are within it.
    pub(crate) async fn keep_pace(&self, bytes: u64) {
        if let Some(until) = self.reserve_pace(bytes).await {
            tokio::time::sleep_until(until).await;
        }
    }

    /// As [`Self::keep_pace`], but returns the end of the wait; `None` when there is none.
    pub(crate) async fn reserve_pace(&self, bytes: u64) -> Option<Instant> {
        if bytes == 0 {
            return None;
        }
        let speed = match self.metadata.control(Freshness::Confirmed).await {
            Ok(view) => HEAL_SPEED.get(&view),
            Err(_) => HEAL_SPEED.default_value(),
        };
        self.pace.reserve(bytes, speed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_together_keep_the_speed() {
        let pace = Pace::default();
        let started = Instant::now();
        let work = (0..10).map(|_| pace.keep(1_000_000, 1_000_000));
        futures::future::join_all(work).await;
        assert_eq!(started.elapsed().as_secs(), 10);
        // Unused capacity does not accumulate.
        tokio::time::sleep(Duration::from_secs(100)).await;
        pace.keep(5_000_000, 1_000_000).await;
        assert_eq!(started.elapsed().as_secs(), 115);
        pace.keep(u64::MAX, 0).await;
        assert_eq!(started.elapsed().as_secs(), 115);
    }
}
