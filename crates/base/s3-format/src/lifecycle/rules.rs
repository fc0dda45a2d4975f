//! Which versions a rule selects, and when they expire.

use lakeport_types::TimestampMs;
use std::time::Duration;

pub const DAY: Duration = Duration::from_hours(24);

/// How the ID of a rule ends that also expires the files of Delta tables that are not shared.
const EXPIRES_DELTA_TABLES: &str = ":expire-delta-tables";

/// The objects that a rule applies to. All of its parts must match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The key starts with this.
    pub prefix: String,
    /// The object has all of these.
    pub tags: Vec<(String, String)>,
    /// Exclusive, in bytes.
    pub larger_than: Option<u64>,
    /// Exclusive, in bytes.
    pub smaller_than: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// This many days after they were written.
    Days(u32),
    /// All of them, from this time on.
    Date(TimestampMs),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// Unique in its bucket.
    pub id: String,
    /// A disabled rule counts only in a dry run that asks for it.
    pub is_enabled: bool,
    pub filter: Filter,
    /// Of current versions.
    pub expiry: Option<Expiry>,
    /// Whether a delete marker without any version behind it is removed at once.
    pub removes_markers: bool,
    /// Days after which a version is deleted, counted from when it became noncurrent.
    pub noncurrent_days: Option<u32>,
    /// The newest noncurrent versions that stay whatever their age.
    pub kept_noncurrent: u32,
    /// Days after which an incomplete multipart upload is aborted.
    pub upload_days: Option<u32>,
}

impl Filter {
    pub fn selects(&self, key: &str, size: u64) -> bool {
        key.starts_with(&self.prefix)
            && self.larger_than.is_none_or(|least| size > least)
            && self.smaller_than.is_none_or(|most| size < most)
    }

    pub fn selects_tags(&self, tags: &[(String, String)]) -> bool {
        self.tags.iter().all(|tag| tags.contains(tag))
    }
}

impl Expiry {
    /// When an object that was written at `since` expires. As in S3, that is rounded up to midnight UTC.
    pub fn at(self, since: TimestampMs, day: Duration) -> TimestampMs {
        match self {
            Self::Date(at) => at,
            Self::Days(days) if days == 0 || day != DAY => since.plus(day.saturating_mul(days)),
            Self::Days(days) => {
                let day_ms = DAY.as_secs() * 1_000;
                TimestampMs((since.0.div_ceil(day_ms) + u64::from(days)).saturating_mul(day_ms))
            }
        }
    }
}

impl Rule {
    /// Whether its owner has opted out of sparing Delta tables.
    pub fn expires_delta_tables(&self) -> bool {
        self.id.ends_with(EXPIRES_DELTA_TABLES)
    }

    /// Whether it does anything to versions, and not only to uploads.
    pub fn expires_versions(&self) -> bool {
        self.expiry.is_some() || self.removes_markers || self.noncurrent_days.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_end_at_the_next_midnight() {
        let at = |since_ms| Expiry::Days(3).at(TimestampMs(since_ms), DAY).0 / 86_400_000;
        assert_eq!([at(0), at(1), at(86_400_000), at(86_400_001)], [3, 4, 4, 5]);
    }

    #[test]
    fn size_limits_are_exclusive() {
        let filter = Filter { larger_than: Some(1), smaller_than: Some(3), ..Filter::default() };
        assert_eq!([1, 2, 3].map(|size| filter.selects("k", size)), [false, true, false]);
    }
}
