//! Converts one value of Spark's legacy calendar to the Gregorian one with the same local date and time.

use arrow::array::timezone::Tz;
use chrono::{DateTime, NaiveDate, Offset, TimeZone};

const DAY_SECONDS: i64 = 86_400;
/// 1582-10-15, in days since 1970.
const FIRST_GREGORIAN_DAY: i64 = -141_427;
/// The first of March of the Julian year 0. Years that are counted from it end with their leap day.
const JULIAN_ORIGIN: i64 = -719_470;
/// The start of 1900 in UTC. Before it, Java's legacy classes give a zone today's standard offset.
const FIRST_MODERN_SECOND: i64 = -2_208_988_800;
/// Zones whose history the IANA database has revised since Spark fixed its conversion tables. For all other zones that are
/// accepted here, the results equal those of Spark 3.5.7 and 4.1.2. Compare them again when `chrono-tz` is updated.
const REVISED_ZONES: &str = "Africa/Blantyre Africa/Bujumbura Africa/Gaborone Africa/Harare Africa/Kigali \
    Africa/Lubumbashi Africa/Lusaka Africa/Maputo America/Matamoros America/Nipigon America/Rainy_River \
    America/Thunder_Bay America/Yellowknife Antarctica/Casey Asia/Choibalsan Asia/Manila Europe/Uzhgorod \
    Europe/Zaporozhye CET EET MET WET CST6CDT EST5EDT MST7MDT PST8PDT EST HST MST";

/// What a value counts since 1970.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Days,
    PerSecond(i64),
}

impl Unit {
    pub(super) const MILLIS: Self = Self::PerSecond(1_000);
    pub(super) const MICROS: Self = Self::PerSecond(1_000_000);
    pub(super) const NANOS: Self = Self::PerSecond(1_000_000_000);

    /// Whether both calendars agree on this and all later values, in every time zone.
    pub(super) fn is_modern(self, value: i64) -> bool {
        match self {
            Self::Days => value >= FIRST_GREGORIAN_DAY,
            Self::PerSecond(ticks) => value >= FIRST_MODERN_SECOND * ticks,
        }
    }
}

/// The time zone of the writer's session. Offsets are in seconds.
#[derive(Clone, Copy)]
pub(super) enum Zone {
    Fixed(i64),
    Region { rules: Tz, standard: i64 },
    Unknown,
}

impl Zone {
    pub(super) fn parse(id: &str) -> Self {
        // Java's legacy classes know an offset only after "GMT", and take other spellings for UTC.
        let bare = id.trim_start_matches("UTC").trim_start_matches("UT");
        if matches!(bare, "" | "Z" | "Etc/UTC" | "GMT") || bare.starts_with(['+', '-']) {
            return Self::Fixed(0);
        }
        Self::fixed(id).or_else(|| Self::region(id)).unwrap_or(Self::Unknown)
    }

    /// Parses `GMT+8` or `GMT-03:30`.
    fn fixed(id: &str) -> Option<Self> {
        let offset = id.strip_prefix("GMT")?;
        let (hours, minutes) = offset.split_once(':').unwrap_or((offset, "0"));
        let hours = hours.parse::<i8>().ok()?;
        let minutes = minutes.parse::<u8>().ok()?;
        let seconds = i64::from(hours).abs() * 3_600 + i64::from(minutes) * 60;
        (hours.unsigned_abs() <= 18).then_some(Self::Fixed(if offset.starts_with('-') {
            -seconds
        } else {
            seconds
        }))
    }

    /// `None` also if the standard offset changed since Spark 3 was written, because the writer may have used either.
    fn region(id: &str) -> Option<Self> {
        if REVISED_ZONES.split(' ').any(|zone| zone == id) {
            return None;
        }
        let rules: Tz = id.parse().ok()?;
        let standard_in = |year: i32| {
            let offset = |month: u32| {
                let time = NaiveDate::from_ymd_opt(year, month, 1)?.and_hms_opt(0, 0, 0)?;
                Some(i64::from(rules.offset_from_utc_datetime(&time).fix().local_minus_utc()))
            };
            Some(offset(1)?.min(offset(7)?))
        };
        let standard = standard_in(2018)?;
        let is_stable = (2019..=2030).all(|year| standard_in(year) == Some(standard));
        is_stable.then_some(Self::Region { rules, standard })
    }

    /// `None` if the result depends on an unknown zone, or is out of range.
    pub(super) fn rebase(self, value: i64, unit: Unit) -> Option<i64> {
        match unit {
            _ if unit.is_modern(value) => Some(value),
            Unit::Days => Some(value + shift_in_days(value)),
            Unit::PerSecond(ticks) => {
                let shift = self.shift_in_seconds(value.div_euclid(ticks))?;
                value.checked_add(shift.checked_mul(ticks)?)
            }
        }
    }

    fn shift_in_seconds(self, second: i64) -> Option<i64> {
        let of_date = |local: i64| shift_in_days(local.div_euclid(DAY_SECONDS)) * DAY_SECONDS;
        match self {
            Self::Unknown => None,
            Self::Fixed(offset) => Some(of_date(second + offset)),
            Self::Region { rules, standard } => {
                let local = second + standard + of_date(second + standard);
                let offset_at = |local: i64| {
                    let local = DateTime::from_timestamp(local, 0)?.naive_utc();
                    rules.offset_from_local_datetime(&local).latest()
                };
                // A local time that the zone skipped has the offset from before the gap.
                let offset = offset_at(local).or_else(|| offset_at(local - 2 * DAY_SECONDS))?;
                Some(local - i64::from(offset.fix().local_minus_utc()) - second)
            }
        }
    }
}

/// The calendars agree in the third century, and drift by a day in three centuries out of four. A leap day that only the
/// Julian calendar has becomes the first of March.
fn shift_in_days(day: i64) -> i64 {
    if day >= FIRST_GREGORIAN_DAY {
        return 0;
    }
    let year = (4 * (day - JULIAN_ORIGIN) + 3).div_euclid(1_461);
    2 - year.div_euclid(100) + year.div_euclid(400)
}
