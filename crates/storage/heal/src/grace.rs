//! How long garbage waits before its shards go.
//!
//! As long as an operator says, so that reads and URLs begun before an object went come to their
//! end. While space is short it waits less: a store that refuses writes hurts more than a download
//! that is cut off. A read never gets other bytes than those of its version.

use std::time::Duration;

/// With less free on the fullest drive, garbage waits for [`SHORT_GRACE`] at most.
const SHORT_PERCENT: u64 = 10;
/// Most downloads are over.
const SHORT_GRACE: Duration = Duration::from_secs(5 * 60);
/// With less free, it waits for [`SCARCE_GRACE`] at most. Well above the 2 % at which new writes
/// begin to avoid a drive: what is deleted has to be compacted before others can have its space.
const SCARCE_PERCENT: u64 = 5;
/// Enough for reads of tables and small objects.
const SCARCE_GRACE: Duration = Duration::from_secs(60);
/// How often garbage is looked for while space is short.
const SHORT_PAUSE: Duration = Duration::from_secs(10);

/// How much space there is for new shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    Ample,
    Short,
    Scarce,
}

impl Space {
    /// Judges by the fullest drive, in percent free; a drive that nobody can ask says nothing.
    pub(crate) fn of(least_free_percent: Option<u64>) -> Self {
        match least_free_percent {
            Some(percent) if percent < SCARCE_PERCENT => Self::Scarce,
            Some(percent) if percent < SHORT_PERCENT => Self::Short,
            _ => Self::Ample,
        }
    }

    /// How long garbage waits that would wait for `usual` otherwise.
    pub(crate) fn grace(self, usual: Duration) -> Duration {
        match self {
            Self::Ample => usual,
            Self::Short => usual.min(SHORT_GRACE),
            Self::Scarce => usual.min(SCARCE_GRACE),
        }
    }

    /// How long to wait before garbage is looked for again.
    pub(crate) fn pause(self, usual: Duration) -> Duration {
        match self {
            Self::Ample => usual,
            Self::Short | Self::Scarce => usual.min(SHORT_PAUSE),
        }
    }
}

/// How long garbage waits if space is short, in which case nothing is kept for backups either.
pub fn shortened_grace(least_free_percent: Option<u64>, usual: Duration) -> Option<Duration> {
    let space = Space::of(least_free_percent);
    (space != Space::Ample).then(|| space.grace(usual))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn garbage_waits_less_the_less_space_there_is() {
        let hour = Duration::from_secs(3_600);
        let check = |percent, grace_s, pause_s| {
            let space = Space::of(percent);
            assert_eq!(space.grace(hour).as_secs(), grace_s, "{percent:?}");
            assert_eq!(space.pause(hour).as_secs(), pause_s, "{percent:?}");
        };
        check(None, 3_600, 3_600);
        check(Some(100), 3_600, 3_600);
        check(Some(10), 3_600, 3_600);
        check(Some(9), 300, 10);
        check(Some(5), 300, 10);
        check(Some(4), 60, 10);
        check(Some(0), 60, 10);
        let short = Duration::from_secs(2);
        let scarce = Space::Scarce;
        assert_eq!((scarce.grace(short), scarce.pause(short)), (short, short));
    }
}
