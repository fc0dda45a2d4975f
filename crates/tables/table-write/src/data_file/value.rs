//! Single values as logs and manifests have them: bounds of columns, and values of partitions.

use chrono::{DateTime, Datelike};
use lakeport_iceberg_format::{SimpleType, SingleValue};
pub(super) use lakeport_table_read::low_level::shortest;

const DAY_MICROS: i64 = 86_400_000_000;

/// A value as text. `None` for a year outside 0 to 9999, which readers parse differently.
pub(super) fn text(kind: SimpleType, value: SingleValue<'_>) -> Option<String> {
    let time = |micros: i64, format: &str| {
        let time = DateTime::from_timestamp_micros(micros)?;
        let is_common = (0..=9_999).contains(&time.year());
        is_common.then(|| time.format(format).to_string())
    };
    Some(match (value, kind) {
        (SingleValue::Number(days), SimpleType::Date) => {
            time(days.checked_mul(DAY_MICROS)?, "%Y-%m-%d")?
        }
        (SingleValue::Number(n), SimpleType::Timestamp) => time(n, "%Y-%m-%dT%H:%M:%S%.6f")?,
        (SingleValue::Number(n), SimpleType::TimestampTz) => time(n, "%Y-%m-%dT%H:%M:%S%.6fZ")?,
        (SingleValue::Number(number), _) => number.to_string(),
        (SingleValue::Boolean(value), _) => value.to_string(),
        (SingleValue::Double(number), _) => format!("{number:?}").replace("inf", "Infinity"),
        (SingleValue::Decimal(digits), SimpleType::Decimal { scale, .. }) => {
            let sign = if digits < 0 { "-" } else { "" };
            let scale = usize::from(scale);
            let digits = format!("{:0width$}", digits.unsigned_abs(), width = scale + 1);
            let (whole, fraction) = digits.split_at(digits.len() - scale);
            let point = if fraction.is_empty() { "" } else { "." };
            format!("{sign}{whole}{point}{fraction}")
        }
        (SingleValue::Decimal(_), _) => return None,
        (SingleValue::Text(text), _) => text.to_owned(),
        (SingleValue::Bytes(bytes), _) => hex::encode(bytes),
    })
}

/// Shortens a bound of text or bytes to `length` characters or bytes. An upper bound is rounded up, and is `None` if no
/// value of that length is greater.
pub(super) fn truncate(
    kind: SimpleType,
    bound: &[u8],
    length: usize,
    is_upper: bool,
) -> Option<Vec<u8>> {
    match kind {
        SimpleType::String => {
            let mut chars = std::str::from_utf8(bound).ok()?.chars();
            let mut prefix: String = chars.by_ref().take(length).collect();
            if is_upper && chars.next().is_some() {
                let mut last = std::iter::from_fn(|| prefix.pop());
                let next = last.find_map(|last| (last..=char::MAX).nth(1))?;
                prefix.push(next);
            }
            Some(prefix.into_bytes())
        }
        SimpleType::Binary if bound.len() > length => {
            let mut prefix = bound[..length].to_vec();
            if is_upper {
                let next = std::iter::from_fn(|| prefix.pop()).find_map(|b| b.checked_add(1))?;
                prefix.push(next);
            }
            Some(prefix)
        }
        _ => Some(bound.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_bounds_still_bound_the_value() {
        let cut = |text: &str, is_upper| truncate(SimpleType::String, text.as_bytes(), 2, is_upper);
        assert_eq!(cut("ab", true), Some("ab".into()));
        assert_eq!(cut("äöü", true), Some("ä÷".into()));
        assert_eq!(cut("a\u{d7ff}x", true), Some("a\u{e000}".into()));
        assert_eq!(cut("a\u{10ffff}x", true), Some("b".into()));
        assert_eq!(cut("\u{10ffff}\u{10ffff}x", true), None);
        assert_eq!(cut("äöü", false), Some("äö".into()));
        let upper = |bytes: &[u8]| truncate(SimpleType::Binary, bytes, 2, true);
        assert_eq!(upper(&[1, 255, 0]), Some(vec![2]));
        assert_eq!(upper(&[255, 255, 0]), None);
        assert_eq!(upper(&[255, 255]), Some(vec![255, 255]));
    }

    #[test]
    fn decimals_keep_their_value_in_the_fewest_bytes() {
        for digits in [0, -1, 127, 128, -128, -129, i128::MAX, i128::MIN] {
            let bytes = digits.to_be_bytes();
            let read = SimpleType::parse("decimal(38, 2)").read(shortest(&bytes));
            assert_eq!(read, Some(SingleValue::Decimal(digits)));
        }
        assert_eq!(shortest(&128_i128.to_be_bytes()), [0, 128]);
        assert_eq!(shortest(&(-1_i128).to_be_bytes()), [0xff]);
    }
}
