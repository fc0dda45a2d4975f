//! Numbers as people write them: with a decimal point or comma, thousands separators, and the signs of accounting.

use super::search::value_of;
use super::{is_digits, split_digits};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::ops::Neg;
use std::str::FromStr;

/// A float tells all numbers apart that are written with so many digits and no exponent.
pub(super) const FLOAT_DIGITS: usize = 7;
/// A `u64` holds every number of so many digits.
const U64_DIGITS: usize = 19;
/// Longest text of a plain number. An `i128` holds its digits.
const PLAIN_BYTES_MAX: usize = 38;
const CURRENCIES: [char; 5] = ['$', '€', '£', '¥', '₹'];
/// Thousands separators beside either decimal mark: spaces, no-break spaces and Swiss apostrophes.
const GROUPING: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];

/// What separates the whole part from the fraction. The other one of the two may separate thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecimalMark {
    /// `1,234.5`
    #[serde(rename = ".")]
    Point,
    /// `1.234,5`
    #[serde(rename = ",")]
    Comma,
}

/// A way of writing that a number column would not preserve. Such values convert only when the type is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Oddity {
    LeadingZero,
    PlusSign,
    Currency(char),
    /// `(12)`, `12-` or `12.`
    Punctuation,
    /// A string in JSON.
    Quoted,
    /// Leading zeros that only a workbook's number format adds.
    Padding,
    /// A text cell of a workbook that a number would spell differently, such as `1.10`.
    TextCell,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Number<'a> {
    pub(super) is_negative: bool,
    /// The text without its sign and currency.
    unsigned: &'a str,
    /// The digits before the decimal mark, with their thousands separators.
    pub(super) whole: &'a str,
    pub(super) fraction: &'a str,
    /// From the `e` on; may be empty.
    pub(super) exponent: &'a str,
    pub(super) separator: Option<char>,
    pub(super) oddity: Option<Oddity>,
}

impl DecimalMark {
    pub(super) const BOTH: [Self; 2] = [Self::Point, Self::Comma];

    /// The decimal mark, and the thousands separator that goes with it.
    pub(super) fn chars(self) -> (char, char) {
        match self {
            Self::Point => ('.', ','),
            Self::Comma => (',', '.'),
        }
    }
}

impl<'a> Number<'a> {
    pub(super) fn parse(text: &'a str, mark: DecimalMark) -> Option<Self> {
        let (is_negative, text, mut oddity) = unsigned(text);
        let (mark, thousands) = mark.chars();
        let (first, rest) = split_digits(text);
        let separator = rest.chars().next().filter(|c| *c != mark && !matches!(c, 'e' | 'E'));
        let rest = match separator {
            None => rest,
            Some(c) if c == thousands || GROUPING.contains(&c) => after_groups(first, rest, c)?,
            Some(_) => return None,
        };
        let whole = &text[..text.len() - rest.len()];
        let mut chars = rest.chars();
        let has_mark = chars.next() == Some(mark);
        let (fraction, exponent) = if has_mark { split_digits(chars.as_str()) } else { ("", rest) };
        if whole.is_empty() && (mark != '.' || fraction.is_empty()) {
            return None;
        }
        if !exponent.is_empty() {
            let power = exponent.strip_prefix(['e', 'E'])?;
            if !is_digits(power.strip_prefix(['+', '-']).unwrap_or(power)) {
                return None;
            }
        }
        if oddity == Some(Oddity::Punctuation) && !fraction.is_empty() {
            oddity = None;
        }
        if whole.len() > 1 && whole.starts_with('0') {
            oddity = Some(Oddity::LeadingZero);
        } else if has_mark && fraction.is_empty() {
            oddity = Some(Oddity::Punctuation);
        }
        Some(Self { is_negative, unsigned: text, whole, fraction, exponent, separator, oddity })
    }

    /// Reads only numbers as programs write them, such as `-12.50`: no leading zero, separator, exponent or symbol. The result
    /// is that of [`Self::parse`] with a decimal point.
    #[inline(always)]
    pub(super) fn parse_plain(text: &'a str) -> Option<Self> {
        if text.len() > PLAIN_BYTES_MAX {
            return None;
        }
        let unsigned = if let [b'-', ..] = text.as_bytes() { &text[1..] } else { text };
        let (whole, rest) = split_digits(unsigned);
        let fraction = match rest.as_bytes() {
            [] => "",
            [b'.', ..] if is_digits(&rest[1..]) => &rest[1..],
            _ => return None,
        };
        matches!(whole.as_bytes(), [b'0'] | [b'1'..=b'9', ..]).then_some(Self {
            is_negative: unsigned.len() < text.len(),
            unsigned,
            whole,
            fraction,
            exponent: "",
            separator: None,
            oddity: None,
        })
    }

    fn whole_digits(&self) -> impl DoubleEndedIterator<Item = u8> {
        self.whole.bytes().filter(u8::is_ascii_digit)
    }

    /// Returns the digits before and after the decimal mark.
    pub(super) fn digits(&self) -> impl DoubleEndedIterator<Item = u8> {
        self.whole_digits().chain(self.fraction.bytes())
    }

    /// Counts the digits before the decimal mark, with leading zeros.
    #[inline]
    pub(super) fn whole_len(&self) -> usize {
        if self.separator.is_some() { self.whole_digits().count() } else { self.whole.len() }
    }

    /// Counts the digits before the decimal mark, without leading zeros.
    #[inline]
    pub(super) fn n_whole_digits(&self) -> usize {
        self.whole_len() - self.whole.bytes().take_while(|digit| *digit == b'0').count()
    }

    /// Spells the number as Rust reads and writes numbers.
    pub(super) fn plain(&self) -> String {
        let mut text = String::with_capacity(self.unsigned.len() + 2);
        text.extend(self.is_negative.then_some('-'));
        text.extend(self.whole_digits().map(char::from));
        if self.whole.is_empty() {
            text.push('0');
        }
        if !self.fraction.is_empty() {
            text.push('.');
            text.push_str(self.fraction);
        }
        text + self.exponent
    }

    /// The same without the zeros that do not change it.
    pub(super) fn canonical(&self) -> String {
        let whole = self.whole.trim_start_matches('0');
        Self { whole, fraction: self.fraction.trim_end_matches('0'), ..*self }.plain()
    }

    /// Whether it has the fewest digits that give its double.
    pub(super) fn is_shortest_double(&self) -> bool {
        let digits: String = self.digits().map(char::from).collect();
        self.to_double().is_some_and(|double| {
            let shortest = format!("{:e}", double.abs()).replace('.', "");
            shortest.split('e').next() == Some(digits.trim_matches('0'))
        })
    }

    /// Returns the nearest float or double. Only a number with separators or a decimal comma is spelled again for that.
    pub(super) fn nearest<T: FromStr + Neg<Output = T>>(&self) -> Option<T> {
        let has_comma = self.unsigned.as_bytes().get(self.whole.len()) == Some(&b',');
        if has_comma || self.separator.is_some() {
            return self.plain().parse().ok();
        }
        let value: T = self.unsigned.parse().ok()?;
        Some(if self.is_negative { -value } else { value })
    }

    /// The nearest double, unless the number is too large or too small for one.
    pub(super) fn to_double(self) -> Option<f64> {
        let value: f64 = self.nearest()?;
        (value.is_finite() && (value != 0.0 || self.is_zero())).then_some(value)
    }

    pub(super) fn is_zero(&self) -> bool {
        self.n_whole_digits() == 0 && self.fraction.bytes().all(|digit| digit == b'0')
    }

    /// The number times ten to the power of `scale`, if that is an integer and fits.
    pub(super) fn scaled(&self, scale: i8) -> Option<i128> {
        let power: i64 = self.exponent.get(1..).map_or(Ok(0), str::parse).ok()?;
        let fraction = self.fraction.trim_end_matches('0');
        let mut digits = self.whole_digits().chain(fraction.bytes()).map(|digit| digit - b'0');
        let value: i128 = if self.whole.len() + fraction.len() <= U64_DIGITS {
            digits.fold(0_u64, |value, digit| value * 10 + u64::from(digit)).into()
        } else {
            digits
                .try_fold(0_i128, |value, digit| value.checked_mul(10)?.checked_add(digit.into()))?
        };
        let shift = i64::from(scale) - i64::try_from(fraction.len()).ok()?;
        let shift = shift.checked_add(power)?;
        let factor = 10_i128.checked_pow(u32::try_from(shift.unsigned_abs()).ok()?)?;
        let value = if shift >= 0 {
            value.checked_mul(factor)?
        } else {
            (value % factor == 0).then(|| value / factor)?
        };
        Some(if self.is_negative { -value } else { value })
    }

    /// Whether a double keeps every digit of a number without an exponent.
    #[inline]
    pub(super) fn fits_double(&self) -> bool {
        self.whole.len() + self.fraction.len() <= f64::DIGITS as usize || self.survives_double()
    }

    fn survives_double(&self) -> bool {
        let fraction = self.fraction.trim_end_matches('0');
        let n_digits = self.whole.len() + fraction.len();
        let has_leading_zero = self.oddity == Some(Oddity::LeadingZero);
        // Integers of 16 digits that start below 9 are less than 2^53.
        let is_exact = fraction.is_empty() && n_digits == 16 && !self.whole.starts_with('9');
        if !has_leading_zero && (is_exact || n_digits <= f64::DIGITS as usize) {
            return true;
        }
        let Some(value) = self.nearest::<f64>() else {
            return false;
        };
        let mut shortest = String::with_capacity(self.unsigned.len() + 8);
        // Writing to a string can't fail.
        let _ = write!(shortest, "{value}");
        shortest == Self { fraction, ..*self }.plain()
    }

    /// Whether a float keeps every digit.
    #[inline]
    pub(super) fn fits_float(&self) -> bool {
        let n_digits = self.whole.len() + self.fraction.len();
        (n_digits <= FLOAT_DIGITS && self.exponent.is_empty()) || self.survives_float()
    }

    fn survives_float(&self) -> bool {
        let (Some(float), Some(double)) = (self.nearest::<f32>(), self.to_double()) else {
            return false;
        };
        f64::from(float) == double || float.to_string().parse::<f64>() == Ok(double)
    }

    /// Whether it looks like a product code, such as `12E3`. Programs write `1.2E4`, `12e+3` or `1e5`.
    pub(super) fn is_code(&self) -> bool {
        let is_unsigned = self.exponent.get(1..).is_some_and(is_digits);
        let is_normalised = self.exponent.starts_with('e') && self.whole.len() == 1;
        is_unsigned && self.fraction.is_empty() && !is_normalised
    }
}

/// Whether a value is written as spreadsheets shorten integers of 12 digits or more, such as `4.00638E+12`.
#[inline]
pub(super) fn is_shortened(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [b'1'..=b'9', .., b'E', b'+', _, _] | [b'1'..=b'9', .., b'E', b'+', b'0', _, _]
    ) && DecimalMark::BOTH.into_iter().filter_map(|mark| Number::parse(text, mark)).any(|number| {
        let power = number.exponent.get(2..).and_then(|power| power.parse::<usize>().ok());
        number.whole.len() == 1 && power.is_some_and(|power| power > number.fraction.len().max(10))
    })
}

/// The fast path for short integers as programs write them.
#[inline(always)]
pub(super) fn plain_integer(text: &str) -> Option<i64> {
    match text.as_bytes() {
        [b'-', digits @ ..] => Some(-value_of(digits)?.cast_signed()),
        digits => Some(value_of(digits)?.cast_signed()),
    }
}

/// Infinity as programs write it.
pub(super) fn infinity(text: &str) -> Option<f64> {
    let word = text.strip_prefix(['+', '-']).unwrap_or(text);
    let is_infinite = word.eq_ignore_ascii_case("inf") || word.eq_ignore_ascii_case("infinity");
    is_infinite.then(|| text.parse().ok()).flatten()
}

/// Whether a value is a number followed by `%`, or by a space and a short word.
pub(super) fn has_unit(text: &str) -> bool {
    let number = text.strip_suffix('%').or_else(|| {
        let (number, unit) = text.rsplit_once([' ', '\u{a0}'])?;
        (unit.chars().count() <= 3).then_some(number)
    });
    number.is_some_and(|number| {
        let mut marks = DecimalMark::BOTH.into_iter();
        marks.any(|mark| Number::parse(number.trim_end(), mark).is_some())
    })
}

/// Removes the sign and any currency symbol. Returns whether the number is negative.
#[inline]
fn unsigned(text: &str) -> (bool, &str, Option<Oddity>) {
    match text.as_bytes() {
        [b'0'..=b'9'] | [b'0'..=b'9', .., b'0'..=b'9'] => (false, text, None),
        [b'-', b'0'..=b'9'] | [b'-', b'0'..=b'9', .., b'0'..=b'9'] => (true, &text[1..], None),
        _ => undecorated(text),
    }
}

/// Does the work of [`unsigned`] for a text that starts or ends with a symbol.
fn undecorated(text: &str) -> (bool, &str, Option<Oddity>) {
    let mut oddity = None;
    let mut without_currency = |text| {
        let rest = str::strip_prefix(text, CURRENCIES).or(str::strip_suffix(text, CURRENCIES));
        let symbol = rest.and_then(|_| str::chars(text).find(|c| CURRENCIES.contains(c)));
        oddity = oddity.or(symbol.map(Oddity::Currency));
        rest.map_or(text, str::trim)
    };
    let text = without_currency(text);
    let in_brackets = text.strip_prefix('(').and_then(|t| t.strip_suffix(')'));
    let (is_negative, text, sign) = if let Some(rest) = text.strip_prefix(['-', '−']) {
        (true, rest, None)
    } else if let Some(rest) = in_brackets.or(text.strip_suffix('-')) {
        (true, rest, Some(Oddity::Punctuation))
    } else if let Some(rest) = text.strip_prefix('+') {
        (false, rest, Some(Oddity::PlusSign))
    } else {
        (false, text, None)
    };
    let text = without_currency(text);
    (is_negative, text, oddity.or(sign))
}

/// Returns what follows the groups of digits in `rest`, which come after the digits `first`. They must be groups of three, or
/// India's groups of two before the last three.
fn after_groups<'a>(first: &str, mut rest: &'a str, separator: char) -> Option<&'a str> {
    if !(1..=3).contains(&first.len()) || first.starts_with('0') {
        return None;
    }
    let mut inner_len = None;
    let mut last_len = None;
    let mut chars = rest.chars();
    while chars.next() == Some(separator) {
        let (group, more) = split_digits(chars.as_str());
        if let Some(len) = last_len.replace(group.len())
            && *inner_len.get_or_insert(len) != len
        {
            return None;
        }
        rest = more;
        chars = rest.chars();
    }
    let is_indian = inner_len == Some(2) && separator == ',' && first.len() <= 2;
    (last_len == Some(3) && (inner_len.is_none_or(|len| len == 3) || is_indian)).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_readings() {
        for (text, point, comma) in [
            ("17", Some("17"), Some("17")),
            ("1.250", Some("1.250"), Some("1250")),
            ("1,250", Some("1250"), Some("1.250")),
            ("0,250", None, Some("0.250")),
            ("1234.567", Some("1234.567"), None),
            ("-1,234.5", Some("-1234.5"), None),
            ("1.234,5", None, Some("1234.5")),
            ("1\u{a0}234,5", None, Some("1234.5")),
            ("1'234.5", Some("1234.5"), None),
            ("12,34,567", Some("1234567"), None),
            ("−.5", Some("-0.5"), None),
            ("(17.75)", Some("-17.75"), None),
            ("17,75-", None, Some("-17.75")),
            ("-$1,200.5", Some("-1200.5"), None),
            ("3,50 €", None, Some("3.50")),
            ("1,5E-3", None, Some("1.5E-3")),
            ("1.2.3", None, None),
            ("1,2,3", None, None),
            ("--1", None, None),
            ("1e", None, None),
            ("e5", None, None),
            (".", None, None),
            ("-", None, None),
            ("", None, None),
        ] {
            let found = DecimalMark::BOTH.map(|mark| Number::parse(text, mark).map(|n| n.plain()));
            let found = found.each_ref().map(Option::as_deref);
            assert_eq!(found, [point, comma], "{text}");
        }
    }

    #[test]
    fn short_numbers_survive_a_float() {
        // The gaps between floats are widest just below a power of ten.
        for digits in (9_995_000..10_000_000).chain((1..10_000_000).step_by(9_973)) {
            for at in 0..=FLOAT_DIGITS {
                let mut text = format!("{digits:07}");
                text.insert(at, '.');
                let float = text.parse::<f32>().unwrap();
                assert_eq!(float.to_string().parse::<f64>(), text.parse::<f64>(), "{text}");
            }
        }
    }

    #[test]
    fn scaling_never_rounds() {
        for (text, scale, expected) in [
            ("1.50", 1, Some(15)),
            ("1.55", 1, None),
            ("15e-2", 1, None),
            ("-1.5e3", 0, Some(-1500)),
            ("1500e-2", 0, Some(15)),
            ("007", 2, Some(700)),
            ("1e99", 0, None),
            ("1e99999999999999999999", 0, None),
        ] {
            let number = Number::parse(text, DecimalMark::Point).unwrap();
            assert_eq!(number.scaled(scale), expected, "{text}");
        }
    }
}
