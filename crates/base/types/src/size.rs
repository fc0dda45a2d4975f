//! Sizes as users type them in settings, flags and requests.

const UNITS: [(&str, u64); 13] = [
    ("", 1),
    ("B", 1),
    ("kB", 10_u64.pow(3)),
    ("KB", 10_u64.pow(3)),
    ("MB", 10_u64.pow(6)),
    ("GB", 10_u64.pow(9)),
    ("TB", 10_u64.pow(12)),
    ("PB", 10_u64.pow(15)),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("PiB", 1 << 50),
];

/// A text that is not a whole number with a known unit, or whose bytes don't fit 64 bits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{0}' is not a size: use a whole number of B, kB, KB, MB, GB, TB, PB, KiB, MiB, GiB, TiB or \
     PiB, such as 500GB, and less than 16384PiB"
)]
pub struct ParseSizeError(pub String);

/// Parses `4096`, `100MB` (decimal) or `4 GiB` (binary) into bytes. Units are case-sensitive.
pub fn parse_size(text: &str) -> Result<u64, ParseSizeError> {
    let trimmed = text.trim();
    let (number, unit) = trimmed.split_at(trimmed.trim_end_matches(char::is_alphabetic).len());
    let unit = UNITS.iter().find(|(name, _)| *name == unit);
    unit.and_then(|(_, bytes)| number.trim().parse::<u64>().ok()?.checked_mul(*bytes))
        .ok_or_else(|| ParseSizeError(text.to_owned()))
}

/// Bytes in the largest binary unit that keeps them above one.
pub fn format_size(n: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let unit = (n.max(1).ilog2() / 10) as usize;
    if unit == 0 {
        return format!("{n} B");
    }
    // One digit after the point: rounding is for people only.
    let tenths = (u128::from(n) * 10) >> (10 * unit);
    format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4_096),
            ("7B", 7),
            ("2kB", 2_000),
            ("2KB", 2_000),
            (" 100 MB ", 100_000_000),
            ("3GB", 3_000_000_000),
            ("+1TB", 1_000_000_000_000),
            ("1PB", 1_000_000_000_000_000),
            ("64KiB", 65_536),
            ("1MiB", 1_048_576),
            ("4GiB", 4 << 30),
            ("1TiB", 1 << 40),
            ("16383PiB", 16_383 << 50),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn other_texts_and_overflow_are_refused() {
        let overflowing = ["16384PiB", "18446744073709551616"];
        let malformed = ["", "MB", "-1", "1.5GB", "1 0MB", "10Mbit", "1mb", "1G", "1é"];
        for bad in malformed.into_iter().chain(overflowing) {
            assert!(parse_size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_error_names_every_unit() {
        let message = parse_size("large").unwrap_err().to_string();
        let words: Vec<&str> = message.split([' ', ',']).collect();
        assert!(UNITS.iter().all(|(unit, _)| words.contains(unit)), "{message}");
    }
}
