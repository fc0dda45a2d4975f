//! The kinds of masks, and which of them reveal less than others.

use std::str::FromStr;

/// Bytes of a constant, which is repeated for every row in memory.
const CONSTANT_BYTES_MAX: usize = 256;

/// What recipients get instead of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mask {
    Null,
    /// This value.
    Constant(String),
    /// So many first and last characters. Of the others, digits become `n`, and all but `(),.-@` become `x`.
    Redact(usize, usize),
    /// A hash with the share's key.
    Hash,
    /// The beginning of its month, in UTC.
    Month,
    /// The beginning of its year.
    Year,
}

impl FromStr for Mask {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let count = |n: &str| n.parse().map_err(|_| format!("'{n}' is not a number of characters"));
        Ok(match (text, text.split_once(':')) {
            ("null", _) => Self::Null,
            ("redact", _) => Self::Redact(0, 0),
            ("hash", _) => Self::Hash,
            ("month", _) => Self::Month,
            ("year", _) => Self::Year,
            (_, Some(("first", n))) => Self::Redact(count(n)?, 0),
            (_, Some(("last", n))) => Self::Redact(0, count(n)?),
            (_, Some(("constant", value))) if value.len() <= CONSTANT_BYTES_MAX => {
                Self::Constant(value.to_owned())
            }
            (_, Some(("constant", _))) => {
                return Err(format!("a constant can have at most {CONSTANT_BYTES_MAX} bytes"));
            }
            _ => {
                return Err(
                    "expected null, constant:VALUE, redact, first:N, last:N, hash, month or year"
                        .to_owned(),
                );
            }
        })
    }
}

/// Whether the values under the mask `own` can be computed from those under `other`.
pub(crate) fn reveals_no_more(own: &str, other: &str) -> bool {
    match (own.parse(), other.parse()) {
        (Ok(Mask::Null), _) | (Ok(Mask::Year), Ok(Mask::Month)) => true,
        (Ok(Mask::Constant(_)), Ok(other)) => other != Mask::Null,
        (Ok(Mask::Redact(first, last)), Ok(Mask::Redact(other_first, other_last))) => {
            first <= other_first && last <= other_last
        }
        _ => own == other,
    }
}
