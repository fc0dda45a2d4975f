//! Pauses a node's transfers while uploads saturate its CPUs: `replication.upload_priority`.

use parking_lot::Mutex;
use std::fs::read_to_string;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The kernel counts hundredths of a second, so a shorter window says little.
const WINDOW: Duration = Duration::from_millis(200);
/// A longer one is not about the present.
const WINDOW_MAX: Duration = Duration::from_secs(1);
const SATURATED_PERCENT: u64 = 85;
/// With fewer uploads, the load has another cause.
const UPLOADS_PER_CPU: usize = 2;

/// Clock ticks of the CPUs that this process may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Ticks {
    busy: u64,
    all: u64,
}

impl Ticks {
    /// Zero if they can't be read, which is never saturated.
    fn read() -> Self {
        let [status, stat] = ["/proc/self/status", "/proc/stat"]
            .map(|path| read_to_string(path).unwrap_or_default());
        Self::parse(&status, &stat).unwrap_or_default()
    }

    fn parse(status: &str, stat: &str) -> Option<Self> {
        let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
        let mut allowed = Vec::new();
        for range in list.trim().split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            allowed.push(first.parse::<usize>().ok()?..=last.parse().ok()?);
        }
        let mut sum = Self::default();
        for (cpu, times) in
            stat.lines().filter_map(|line| line.strip_prefix("cpu")?.split_once(' '))
        {
            if cpu
                .parse::<usize>()
                .is_ok_and(|cpu| allowed.iter().any(|range| range.contains(&cpu)))
            {
                // The fourth and fifth are idle and iowait. Those after the eighth repeat others.
                for (at, ticks) in times.split_whitespace().take(8).enumerate() {
                    let ticks: u64 = ticks.parse().ok()?;
                    sum.all += ticks;
                    sum.busy += if matches!(at, 3 | 4) { 0 } else { ticks };
                }
            }
        }
        Some(sum)
    }

    fn is_saturated_since(self, before: Self) -> bool {
        self.busy.saturating_sub(before.busy) * 100
            > self.all.saturating_sub(before.all) * SATURATED_PERCENT
    }
}

/// The last reading, and whether transfers pause until the next.
#[derive(Default)]
pub(crate) struct Saturation(Mutex<Option<(Instant, Ticks, bool)>>);

impl Saturation {
    /// Returns how long it has paused, which is at most `allowed`.
    pub(super) async fn pause(&self, allowed: Duration, n_uploads: impl Fn() -> usize) -> Duration {
        let many = UPLOADS_PER_CPU * tokio::runtime::Handle::current().metrics().num_workers();
        let began = Instant::now();
        let mut paused = Duration::ZERO;
        while paused + WINDOW <= allowed
            && n_uploads() >= many
            && self.may_be_saturated(Instant::now(), Ticks::read)
        {
            sleep(WINDOW / 2).await;
            paused = began.elapsed();
        }
        paused
    }

    /// Without a recent reading, it takes one window to find out.
    fn may_be_saturated(&self, now: Instant, read: impl FnOnce() -> Ticks) -> bool {
        let mut last = self.0.lock();
        if let Some((_, _, known)) = last.filter(|(at, ..)| now < *at + WINDOW) {
            return known;
        }
        let ticks = read();
        let recent = last.filter(|(at, ..)| now < *at + WINDOW_MAX);
        let result = recent.is_none_or(|(_, before, _)| ticks.is_saturated_since(before));
        *last = Some((now, ticks, result));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_allowed_cpus_count() {
        let stat = "cpu  9 9 9 9\ncpu0 1 0 2 10 20 0 3 4 7 7\ncpu1 500 0 0 0\ncpu2 5 0 0 5\ncpu3 5 0 0 5\nintr 1";
        assert_eq!(
            Ticks::parse("Cpus_allowed_list:\t0,2-3\n", stat),
            Some(Ticks { busy: 20, all: 60 })
        );
        assert_eq!(Ticks::parse("", stat), None);
    }

    #[test]
    fn the_last_window_decides() {
        let saturation = Saturation::default();
        let start = Instant::now();
        let readings = [
            (0, 0, 0, true),
            (200, 10, 20, false),
            (300, 99, 30, false),
            (400, 29, 40, true),
            (600, 0, 0, false),
            (5_000, 0, 500, true),
        ];
        for (ms, busy, all, expected) in readings {
            assert_eq!(
                saturation
                    .may_be_saturated(start + Duration::from_millis(ms), || Ticks { busy, all }),
                expected,
                "{ms}"
            );
        }
    }

    #[tokio::test]
    async fn a_pause_needs_uploads_and_is_bounded() {
        let always = Saturation(Mutex::new(Some((
            Instant::now() + Duration::from_hours(1),
            Ticks::default(),
            true,
        ))));
        assert_eq!(always.pause(Duration::from_hours(1), || 1).await, Duration::ZERO);
        assert_eq!(always.pause(Duration::ZERO, || 100).await, Duration::ZERO);
        assert!(always.pause(2 * WINDOW, || 100).await >= WINDOW);
    }
}
