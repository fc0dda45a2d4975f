//! Pauses between attempts, and limits on them. What may be retried is the caller's rule.
//!
//! Time is tokio's, and jitter comes from the caller's [`Randomness`], so a simulation stays
//! deterministic.

use crate::Randomness;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A retry policy. It has no limit unless it is given one.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    attempts_max: Option<u32>,
    time_max: Option<Duration>,
}

impl Backoff {
    /// Pauses that double from `first` up to `max`.
    pub const fn doubling(first: Duration, max: Duration) -> Self {
        Self { first, max, attempts_max: None, time_max: None }
    }

    /// The same pause every time.
    pub const fn constant(pause: Duration) -> Self {
        Self::doubling(pause, pause)
    }

    /// Limits the attempts, including the first.
    pub const fn attempts(self, max: u32) -> Self {
        Self { attempts_max: Some(max), ..self }
    }

    /// Allows no retry after an attempt that ends `time` or more after the start.
    pub const fn within(self, time: Duration) -> Self {
        Self { time_max: Some(time), ..self }
    }

    /// The pause that follows `n_earlier` others, for a caller that keeps its own schedule.
    pub fn pause(&self, n_earlier: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(n_earlier)).min(self.max)
    }

    /// A random number of milliseconds below [`Self::pause`], so that competitors spread out.
    pub fn jittered_pause(&self, n_earlier: u32, random: &dyn Randomness) -> Duration {
        let bound_ms = u64::try_from(self.pause(n_earlier).as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(random.next_u64() % bound_ms.max(1))
    }

    /// Starts counting attempts and time. Call it before the first attempt.
    pub fn start(self) -> Retries {
        let deadline = self.time_max.and_then(|time| Instant::now().checked_add(time));
        Retries { backoff: self, deadline, n_failed: 0 }
    }
}

/// The progress of one operation under a [`Backoff`], for a loop that [`retry`] can't express.
#[derive(Debug)]
pub struct Retries {
    backoff: Backoff,
    deadline: Option<Instant>,
    n_failed: u32,
}

impl Retries {
    pub fn n_failed(&self) -> u32 {
        self.n_failed
    }

    /// Counts a failed attempt, and returns the pause before the next one, or `None` at a limit.
    pub fn next_pause(&mut self) -> Option<Duration> {
        let pause = self.backoff.pause(self.n_failed);
        self.n_failed = self.n_failed.saturating_add(1);
        let is_over = self.backoff.attempts_max.is_some_and(|max| self.n_failed >= max)
            || self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        (!is_over).then_some(pause)
    }

    /// Counts a failed attempt and sleeps until the next one. Returns `false` at a limit.
    pub async fn wait(&mut self) -> bool {
        let Some(pause) = self.next_pause() else {
            return false;
        };
        sleep(pause).await;
        true
    }
}

/// Repeats an operation until it succeeds, `should_retry` refuses, or a limit is reached. The error
/// is that of the last attempt, and says nothing about earlier ones. A caller for whom an earlier
/// unknown outcome matters must remember it, in a loop with [`Retries`].
pub async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    backoff: Backoff,
    mut operation: impl FnMut() -> F,
    mut should_retry: impl FnMut(&E) -> bool,
) -> Result<T, E> {
    let mut retries = backoff.start();
    loop {
        let pause = match operation().await {
            Ok(value) => return Ok(value),
            Err(error) => retries.next_pause().filter(|_| should_retry(&error)).ok_or(error)?,
        };
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SeededRandom;
    use std::future::ready;

    const SECOND: Duration = Duration::from_secs(1);
    const DOUBLING: Backoff = Backoff::doubling(SECOND, Duration::from_secs(5));

    #[test]
    fn pauses_double_up_to_the_maximum() {
        let pauses = [0, 1, 2, 3, 64, u32::MAX].map(|n| DOUBLING.pause(n).as_secs());
        assert_eq!(pauses, [1, 2, 4, 5, 5, 5]);
        assert_eq!(Backoff::constant(SECOND).pause(9), SECOND);
    }

    #[test]
    fn jitter_stays_below_the_pause_and_follows_the_seed() {
        let draw = |seed| {
            let random = SeededRandom::new(seed);
            (0..20).map(|n| DOUBLING.jittered_pause(n, &random)).collect::<Vec<_>>()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        assert!(draw(1).into_iter().zip(0..).all(|(pause, n)| pause < DOUBLING.pause(n)));
        let none = Backoff::constant(Duration::ZERO);
        assert_eq!(none.jittered_pause(0, &SeededRandom::new(1)), Duration::ZERO);
    }

    /// Retries an operation whose tenth attempt succeeds. Returns the number of the last attempt,
    /// and the seconds that have passed.
    async fn run(backoff: Backoff, fatal: u32) -> (Result<u32, u32>, u64) {
        let began = Instant::now();
        let mut n = 0;
        let attempt = || {
            n += 1;
            ready(if n == 10 { Ok(n) } else { Err(n) })
        };
        let result = retry(backoff, attempt, |error| *error != fatal).await;
        (result, began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn retries_end_at_a_success_a_fatal_error_or_a_limit() {
        assert_eq!(run(DOUBLING, 0).await, (Ok(10), 37));
        assert_eq!(run(DOUBLING, 2).await, (Err(2), 1));
        assert_eq!(run(DOUBLING.attempts(1), 0).await, (Err(1), 0));
        assert_eq!(run(DOUBLING.attempts(3), 0).await, (Err(3), 3));
        assert_eq!(run(DOUBLING.within(6 * SECOND), 0).await, (Err(4), 7));
        assert_eq!(run(DOUBLING.within(Duration::MAX), 0).await, (Ok(10), 37));
    }
}
