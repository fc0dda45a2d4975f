use super::types::numbers;
use std::cmp::Ordering;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum SimpleType {
    Boolean,
    /// `int`, of 32 bits.
    Int,
    /// `long`, of 64 bits.
    Long,
    Float,
    Double,
    /// `decimal(P, S)`
    Decimal {
        /// The number of digits.
        precision: u8,
        /// The number of digits after the decimal point.
        scale: u8,
    },
    Date,
    Time,
    /// `timestamp`: without time zone, in microseconds.
    Timestamp,
    /// `timestamptz`: an instant, in microseconds.
    TimestampTz,
    TimestampNs,
    TimestampTzNs,
    String,
    Uuid,
    /// `fixed[L]`
    Fixed,
    Binary,
    /// Everything else: `variant`, `geometry`, and types of later format versions.
    Other,
}

/// A value in the binary single-value serialization, such as a lower or upper bound.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SingleValue<'a> {
    Boolean(bool),
    /// An integer; the days, microseconds or nanoseconds of a date, time or timestamp.
    Number(i64),
    /// A `float` or `double`.
    Double(f64),
    /// The unscaled value of a decimal.
    Decimal(i128),
    /// A string. A bound may be truncated.
    Text(&'a str),
    Bytes(&'a [u8]),
}

impl SimpleType {
    /// Reads a type by its name in a schema.
    pub fn parse(name: &str) -> Self {
        let name = name.to_ascii_lowercase();
        match name.as_str() {
            "boolean" => Self::Boolean,
            "int" => Self::Int,
            "long" => Self::Long,
            "float" => Self::Float,
            "double" => Self::Double,
            "date" => Self::Date,
            "time" => Self::Time,
            "timestamp" => Self::Timestamp,
            "timestamptz" => Self::TimestampTz,
            "timestamp_ns" => Self::TimestampNs,
            "timestamptz_ns" => Self::TimestampTzNs,
            "string" => Self::String,
            "uuid" => Self::Uuid,
            "binary" => Self::Binary,
            _ if name.starts_with("fixed[") => Self::Fixed,
            _ => Self::decimal(&name).unwrap_or(Self::Other),
        }
    }

    fn decimal(name: &str) -> Option<Self> {
        let digits = numbers(name.strip_prefix("decimal")?.trim_start(), '(', ')')?;
        let [precision, scale] = digits[..] else {
            return None;
        };
        Some(Self::Decimal { precision: precision.try_into().ok()?, scale: scale.try_into().ok()? })
    }

    /// Reads a single value of a column that has this type now. It may have been written before a type promotion.
    /// `None` if it is malformed.
    pub fn read(self, bytes: &[u8]) -> Option<SingleValue<'_>> {
        let number = |widths: &[usize]| widths.contains(&bytes.len()).then(|| long(bytes));
        Some(match self {
            Self::Boolean => SingleValue::Boolean(*bytes.first()? != 0),
            Self::Int | Self::Date => SingleValue::Number(number(&[4])?),
            Self::Long => SingleValue::Number(number(&[4, 8])?),
            Self::Time
            | Self::Timestamp
            | Self::TimestampTz
            | Self::TimestampNs
            | Self::TimestampTzNs => SingleValue::Number(number(&[8])?),
            Self::Float | Self::Double => SingleValue::Double(match bytes.len() {
                4 => f32::from_le_bytes(*bytes.first_chunk()?).into(),
                8 if self == Self::Double => f64::from_le_bytes(*bytes.first_chunk()?),
                _ => return None,
            }),
            Self::Decimal { .. } => SingleValue::Decimal(big_endian(bytes)?),
            Self::String => SingleValue::Text(std::str::from_utf8(bytes).ok()?),
            Self::Uuid | Self::Fixed | Self::Binary => SingleValue::Bytes(bytes),
            Self::Other => return None,
        })
    }
}

/// Four or eight bytes, little-endian.
fn long(bytes: &[u8]) -> i64 {
    match (bytes.first_chunk(), bytes.first_chunk()) {
        (_, Some(eight)) => i64::from_le_bytes(*eight),
        (Some(four), None) => i32::from_le_bytes(*four).into(),
        (None, None) => 0,
    }
}

/// A two's-complement integer of up to 16 bytes.
fn big_endian(bytes: &[u8]) -> Option<i128> {
    let first = *bytes.first()?;
    let mut whole = [if first < 0x80 { 0 } else { 0xff }; 16];
    let start = whole.len().checked_sub(bytes.len())?;
    whole[start..].copy_from_slice(bytes);
    Some(i128::from_be_bytes(whole))
}

impl SingleValue<'_> {
    /// Compares two values of one column; `None` if they have no order.
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Boolean(a), Self::Boolean(b)) => Some(a.cmp(b)),
            (Self::Number(a), Self::Number(b)) => Some(a.cmp(b)),
            (Self::Double(a), Self::Double(b)) => a.partial_cmp(b),
            (Self::Decimal(a), Self::Decimal(b)) => Some(a.cmp(b)),
            (Self::Text(a), Self::Text(b)) => Some(a.as_bytes().cmp(b.as_bytes())),
            (Self::Bytes(a), Self::Bytes(b)) => Some(a.cmp(b)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_of_types() {
        let decimal = |precision, scale| SimpleType::Decimal { precision, scale };
        for (name, expected) in [
            ("long", SimpleType::Long),
            ("Timestamptz", SimpleType::TimestampTz),
            ("decimal(9, 2)", decimal(9, 2)),
            ("decimal(38,0)", decimal(38, 0)),
            ("decimal(9)", SimpleType::Other),
            ("fixed[16]", SimpleType::Fixed),
            ("geometry(srid:4326)", SimpleType::Other),
            ("variant", SimpleType::Other),
        ] {
            assert_eq!(SimpleType::parse(name), expected, "{name}");
        }
    }

    #[test]
    fn values_as_their_column_was_once() {
        let check = |kind: &str, bytes: &[u8], expected: Option<SingleValue<'_>>| {
            assert_eq!(SimpleType::parse(kind).read(bytes), expected, "{kind}");
        };
        check("int", &[0xfe, 255, 255, 255], Some(SingleValue::Number(-2)));
        check("long", &[2, 0, 0, 0], Some(SingleValue::Number(2)));
        check("long", &i64::MIN.to_le_bytes(), Some(SingleValue::Number(i64::MIN)));
        check("int", &[0; 8], None);
        check("timestamp", &[0; 4], None);
        check("double", &0.5_f32.to_le_bytes(), Some(SingleValue::Double(0.5)));
        check("float", &0.5_f64.to_le_bytes(), None);
        check("decimal(9, 2)", &[0xff], Some(SingleValue::Decimal(-1)));
        check("decimal(9, 2)", &[4, 210], Some(SingleValue::Decimal(1234)));
        check("decimal(38, 0)", &[0; 17], None);
        check("decimal(38, 0)", &[], None);
        check("string", "é".as_bytes(), Some(SingleValue::Text("é")));
        check("string", &[0xc3], None);
        check("boolean", &[1], Some(SingleValue::Boolean(true)));
        check("geometry", &[0; 16], None);
    }

    proptest! {
        #[test]
        fn decimals_in_as_few_bytes_as_they_need(number: i128) {
            let bytes = number.to_be_bytes();
            let sign = if number < 0 { 0xff } else { 0 };
            let start = (0..15).find(|at| {
                bytes[*at] != sign || (bytes[at + 1] ^ sign) >= 0x80
            });
            let kind = SimpleType::parse("decimal(38, 0)");
            let read = kind.read(&bytes[start.unwrap_or(15)..]);
            prop_assert_eq!(read, Some(SingleValue::Decimal(number)));
        }
    }
}
