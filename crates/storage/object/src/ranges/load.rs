//! A sample of the keys that this node writes, from which the balancer finds hot ranges.

use lakeport_types::BucketName;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Up to 2 MB with the longest keys.
const SAMPLES_MAX: usize = 2_048;

/// Every `stride`th write. When it is full, every other one is dropped and the stride doubles.
#[derive(Debug, Default)]
pub(super) struct Sample {
    pub(super) keys: Vec<(BucketName, String)>,
    pub(super) n_writes: u64,
    stride_log2: u32,
}

#[derive(Default)]
pub(super) struct WriteSamples {
    is_on: AtomicBool,
    sample: Mutex<Sample>,
}

impl WriteSamples {
    pub(super) fn record(&self, bucket: &BucketName, key: &str) {
        if !self.is_on.load(Ordering::Relaxed) {
            return;
        }
        let mut sample = self.sample.lock();
        sample.n_writes += 1;
        if sample.n_writes.trailing_zeros() < sample.stride_log2 {
            return;
        }
        sample.keys.push((bucket.clone(), key.to_owned()));
        if sample.keys.len() == SAMPLES_MAX {
            sample.keys = sample.keys.drain(..).skip(1).step_by(2).collect();
            sample.stride_log2 += 1;
        }
    }

    /// Returns what was recorded since the last call, and sets whether recording goes on.
    pub(super) fn take(&self, keeps_on: bool) -> Sample {
        self.is_on.store(keeps_on, Ordering::Relaxed);
        std::mem::take(&mut *self.sample.lock())
    }
}

/// The shallowest folder boundary between the first and the third quartile of sorted keys.
pub(super) fn middle_folder<'k>(keys: &[&'k str]) -> Option<&'k str> {
    let low = *keys.get(keys.len() / 4)?;
    let high = *keys.get(keys.len() * 3 / 4)?;
    let middle = keys[keys.len() / 2];
    let folders = |key: &'k str| key.match_indices('/').map(move |(at, _)| &key[..=at]);
    folders(middle)
        .chain(folders(high))
        .filter(|folder| *folder > low)
        .min_by_key(|folder| folder.matches('/').count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_bounded_and_covers_the_whole_period() {
        let samples = WriteSamples::default();
        let bucket = BucketName::new("lake").unwrap();
        samples.record(&bucket, "before");
        assert_eq!(samples.take(true).n_writes, 0);
        for n in 0..100_000 {
            samples.record(&bucket, if n < 50_000 { "early" } else { "late" });
        }
        let sample = samples.take(false);
        assert_eq!(sample.n_writes, 100_000);
        assert!((SAMPLES_MAX / 2..SAMPLES_MAX).contains(&sample.keys.len()));
        let n_early = sample.keys.iter().filter(|(_, key)| key == "early").count();
        assert!(n_early.abs_diff(sample.keys.len() / 2) <= 1);
    }

    #[test]
    fn load_is_split_between_folders() {
        assert_eq!(middle_folder(&["a/d/1", "a/d/2", "b/d/1", "b/d/2"]), Some("b/"));
        assert_eq!(middle_folder(&["t/1/a", "t/1/b", "t/1/c", "t/2/a"]), Some("t/2/"));
        assert_eq!(middle_folder(&["t/a", "t/b", "t/c", "t/d"]), None);
        assert_eq!(middle_folder(&[]), None);
    }
}
