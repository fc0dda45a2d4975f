use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// Counters of read times: four to each power of two of microseconds, up to about 70 seconds.
const BUCKETS: usize = 4 * 27;

/// After so many reads the 95th percentile is taken again and old counts fade to a half.
const WINDOW: u32 = 1_024;

/// So few reads say something already: a node that has just started must not wait long for a slow drive.
const FIRST_READS: u32 = 8;

/// The wait for a drive before anything is known of it: longer than a busy disk usually takes. Should all
/// drives be slower, hedges are rationed.
const FIRST_BOUND: Duration = Duration::from_millis(50);

/// Longest wait for a drive, in medians. One slow drive among eight moves the 95th percentile, and the
/// reads that waited for it would make the others wait longer.
const MEDIANS: u64 = 8;

/// Reads that hedges may add, in percent of all. When everything is slow, reading everything
/// several times makes it slower.
const HEDGED_PERCENT: i64 = 10;

/// Reads for hedges that are saved up while drives are fast.
const HEDGES_SAVED: i64 = 256;

/// The latest reads, which show at once when all drives get slower: larger reads, or longer queues. Hedging then only adds load.
const RECENT: usize = 16;

/// Shortest wait for a drive, in lower quartiles of those. A few slow drives do not move that.
const RECENT_QUARTILES: u64 = 4;

/// Each read takes one part in this many off the backoff, which halves it in about 700 reads.
const BACKOFF_DECAY: u64 = 1_024;

/// Learns how long drives take, and says when waiting has become unusual.
pub(crate) struct HedgeClock {
    floor: Duration,
    ceiling: Duration,
    counts: [AtomicU32; BUCKETS],
    n_reads: AtomicU32,
    bound_us: AtomicU64,
    recent_us: [AtomicU64; RECENT],
    /// The shortest wait after hedges that the drive beat. Busy CPUs delay reads too, and a hedge then only adds work.
    backoff_us: AtomicU64,
    /// Hundredths of reads that hedges may spend.
    allowance: AtomicI64,
}

impl HedgeClock {
    pub(crate) fn new(floor: Duration, ceiling: Duration) -> Self {
        Self {
            floor,
            ceiling: ceiling.max(floor),
            counts: std::array::from_fn(|_| AtomicU32::new(0)),
            n_reads: AtomicU32::new(0),
            bound_us: AtomicU64::new(micros(FIRST_BOUND.clamp(floor, ceiling.max(floor)))),
            recent_us: Default::default(),
            backoff_us: AtomicU64::new(0),
            allowance: AtomicI64::new(HEDGES_SAVED * 100),
        }
    }

    /// How long to wait for a drive before its bytes are sought elsewhere: twice the 95th
    /// percentile, but not many times what most reads take; longer while all reads are slow or hedges do not help; and
    /// within the limits of the settings.
    pub(crate) fn bound(&self) -> Duration {
        let mut recent = self.recent_us.each_ref().map(|us| us.load(Ordering::Relaxed));
        let (_, quartile, _) = recent.select_nth_unstable(RECENT / 4);
        let bound =
            quartile.saturating_mul(RECENT_QUARTILES).max(self.bound_us.load(Ordering::Relaxed));
        Duration::from_micros(bound.max(self.backoff_us.load(Ordering::Relaxed))).min(self.ceiling)
    }

    /// The drive responded before a hedge that was started at this bound.
    pub(crate) fn hedge_lost(&self, bound: Duration) {
        self.backoff_us.fetch_max(micros(self.ceiling.min(2 * bound)), Ordering::Relaxed);
    }

    /// A hedge had the bytes before the drive.
    pub(crate) fn hedge_won(&self) {
        self.reduce_backoff(2);
    }

    fn reduce_backoff(&self, parts: u64) {
        let reduced = |us: u64| (us > 0).then(|| us - us.div_ceil(parts));
        let _ = self.backoff_us.try_update(Ordering::Relaxed, Ordering::Relaxed, reduced);
    }

    pub(crate) fn record(&self, took: Duration) {
        self.reduce_backoff(BACKOFF_DECAY);
        self.counts[bucket_of(micros(took))].fetch_add(1, Ordering::Relaxed);
        if self.allowance.load(Ordering::Relaxed) < HEDGES_SAVED * 100 {
            self.allowance.fetch_add(HEDGED_PERCENT, Ordering::Relaxed);
        }
        let n = self.n_reads.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        self.recent_us[n as usize % RECENT].store(micros(took), Ordering::Relaxed);
        let is_early = n.is_power_of_two() && (FIRST_READS..WINDOW / 8).contains(&n);
        if is_early || n.is_multiple_of(WINDOW / 8) {
            self.learn(n.is_multiple_of(WINDOW));
        }
    }

    /// Takes a hedge that reads `n_shards` from the allowance, if that has enough.
    pub(crate) fn may_hedge(&self, n_shards: u8) -> bool {
        let cost = 100 * i64::from(n_shards);
        if self.allowance.fetch_sub(cost, Ordering::Relaxed) < cost {
            self.allowance.fetch_add(cost, Ordering::Relaxed);
            return false;
        }
        true
    }

    fn learn(&self, fade: bool) {
        let counts: Vec<u64> =
            self.counts.iter().map(|c| u64::from(c.load(Ordering::Relaxed))).collect();
        let total: u64 = counts.iter().sum();
        let percentile = |percent: u64| {
            let mut below = 0;
            let bucket = counts.iter().position(|n| {
                below += n;
                below * 100 >= total * percent
            });
            upper_edge(bucket.unwrap_or(BUCKETS - 1))
        };
        let bound = (2 * percentile(95)).min(MEDIANS * percentile(50));
        let bound = bound.clamp(micros(self.floor), micros(self.ceiling));
        self.bound_us.store(bound, Ordering::Relaxed);
        if fade {
            for (counter, n) in self.counts.iter().zip(counts) {
                let half = u32::try_from(n / 2).unwrap_or(u32::MAX);
                counter.store(half, Ordering::Relaxed);
            }
        }
    }
}

fn micros(d: Duration) -> u64 {
    u64::try_from(d.as_micros()).unwrap_or(u64::MAX)
}

/// Bucket `4 * e + q` holds times of `2^e * (1 + q/4)` microseconds and more; all below 4 are one.
fn bucket_of(us: u64) -> usize {
    let us = us.max(4);
    let exponent = us.ilog2();
    let quarter = (us >> (exponent - 2)) & 3;
    let bucket = 4 * u64::from(exponent) + quarter;
    usize::try_from(bucket).unwrap_or(usize::MAX).min(BUCKETS - 1)
}

/// The least time that is above all times of a bucket, in microseconds.
fn upper_edge(bucket: usize) -> u64 {
    let exponent = bucket / 4;
    let quarter = bucket as u64 % 4;
    ((4 + quarter + 1) << exponent).div_ceil(4)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn every_time_is_below_the_edge_of_its_bucket() {
        for us in (0..10_000).chain([1 << 20, (1 << 26) + 5]) {
            let edge = upper_edge(bucket_of(us));
            assert!(us < edge, "{us} {edge}");
            assert!(edge <= us.max(4) * 2, "{us} {edge}");
        }
    }

    #[test]
    fn the_bound_follows_the_drives() {
        let clock = HedgeClock::new(MS(1), MS(1_000));
        assert_eq!(clock.bound(), MS(50), "nothing is known");
        for _ in 0..8 {
            clock.record(MS(2));
        }
        assert!(clock.bound() <= MS(6), "a little is known soon");
        for n in 0..4_096u32 {
            clock.record(if n % 50 == 0 { MS(400) } else { MS(2) });
        }
        let bound = clock.bound();
        assert!(bound >= MS(4) && bound <= MS(8), "{bound:?}");
        for _ in 0..8_192 {
            clock.record(Duration::from_micros(20));
        }
        assert_eq!(clock.bound(), MS(1), "not below the floor");
    }

    /// One of six drives is slow, and has its reads awaited.
    #[test]
    fn a_slow_drive_does_not_make_the_others_wait() {
        let clock = HedgeClock::new(MS(1), MS(1_000));
        for n in 0..4_096u32 {
            clock.record(if n % 6 == 0 { MS(400) } else { MS(2) });
        }
        assert!(clock.bound() <= MS(24), "{:?}", clock.bound());
    }

    #[test]
    fn large_reads_after_many_small_ones_are_not_hedged() {
        let clock = HedgeClock::new(MS(10), MS(1_000));
        // The counter wraps on the way.
        clock.n_reads.store(u32::MAX - 2_047, Ordering::Relaxed);
        (0..4_096).for_each(|_| clock.record(MS(1)));
        (0..RECENT).for_each(|_| clock.record(MS(25)));
        assert_eq!(clock.bound(), MS(100));
        (0..RECENT / 2).for_each(|_| clock.record(MS(1)));
        assert_eq!(clock.bound(), MS(10));
    }

    #[test]
    fn lost_hedges_lengthen_the_wait_for_a_while() {
        let clock = HedgeClock::new(MS(10), MS(1_000));
        (0..64).for_each(|_| clock.record(MS(1)));
        (0..8).for_each(|_| clock.hedge_lost(MS(10)));
        assert_eq!(clock.bound(), MS(20), "one stall counts once");
        clock.hedge_lost(clock.bound());
        assert_eq!(clock.bound(), MS(40));
        clock.hedge_won();
        assert_eq!(clock.bound(), MS(20));
        (0..750).for_each(|_| clock.record(MS(1)));
        assert_eq!(clock.bound(), MS(10));
    }

    #[test]
    fn hedges_are_rationed() {
        let clock = HedgeClock::new(MS(1), MS(1_000));
        let taken = (0..1_000).filter(|_| clock.may_hedge(4)).count();
        assert_eq!(taken, 64);
        for _ in 0..1_200 {
            clock.record(MS(1));
        }
        let taken = (0..1_000).filter(|_| clock.may_hedge(12)).count();
        assert_eq!(taken, 10, "a tenth of the reads");
    }
}
