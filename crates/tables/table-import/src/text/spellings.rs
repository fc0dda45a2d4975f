//! Finds values that a type would make one although they are spelled differently, such as `1.1` and `1.10`, or `NA` and an
//! empty field.
//!
//! Equal numbers have the same magnitude and as many significant digits. So if a column writes all numbers of each such class
//! in one pattern, as programs do, no two spellings are one number. Only other columns need a [`Comparison`] of their values,
//! for which the files are read once more.

use super::number::Number;
use super::profile::{Example, Seen};
use super::{Cell, Origin};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// Most distinct numbers that are compared, in all columns together.
pub(super) const COMPARED_MAX: usize = 1 << 20;
/// Most spellings of null that are kept for a column.
const NULL_WORDS_MAX: usize = 4;
/// Numbers beyond these bounds share their classes, which limits how many there are.
const MAGNITUDE_MAX: i64 = 330;
const DIGITS_MAX: i64 = 40;

/// What equal numbers have in common.
#[derive(Clone, Copy, Debug)]
struct Class {
    magnitude: i16,
    n_digits: u8,
    is_negative: bool,
}

/// How one number is written.
#[derive(Clone, Copy)]
pub(super) struct Style {
    class: Class,
    /// A hash of the text without the values of its digits.
    pattern: u64,
}

/// How the numbers of a column are written.
#[derive(Clone, Debug, Default)]
pub(super) struct Styles {
    /// The first pattern of each class, sorted by [`Class::key`].
    patterns: Vec<(u32, u64)>,
    /// The first number whose class has another pattern too.
    mixed: Option<Example>,
    /// Whether a number has more digits than its double needs.
    has_surplus_digits: bool,
    /// Copies of the profile share it, so that the additional pass fills it for the original.
    comparison: Option<Arc<Mutex<Comparison>>>,
}

#[derive(Debug, Default)]
struct Comparison {
    limit: usize,
    /// Whether numbers are equal if their doubles are.
    is_by_double: bool,
    /// The hash of each number, and that of its first spelling.
    spellings: HashMap<u64, u64>,
    is_full: bool,
    clash: Option<Example>,
}

/// The ways in which a column says null.
#[derive(Clone, Debug, Default)]
pub(super) struct Nulls {
    /// Whether it has an empty field, or JSON's `null`.
    has_plain: bool,
    has_bare_empty: bool,
    has_quoted_empty: bool,
    /// The other spellings, such as `NA`.
    pub(super) words: Vec<Example>,
    /// The spellings that `--null` declares.
    pub(super) declared: Vec<Example>,
}

/// Which empty fields of a text column are empty text rather than null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Empty {
    None,
    /// Those in quotes, because others have none. PostgreSQL and DuckDB write that.
    Quoted,
    /// All, because nulls are `\N`. MySQL and Hive write that.
    All,
}

impl Class {
    fn key(self) -> u32 {
        let [high, low] = self.magnitude.to_be_bytes();
        u32::from_be_bytes([high, low, self.n_digits, self.is_negative.into()])
    }
}

impl Style {
    pub(super) fn of(number: &Number<'_>, text: &str) -> Self {
        let signed = |n: usize| n.cast_signed() as i64;
        let n_whole = number.whole_len();
        let n_written = n_whole + number.fraction.len();
        let first = number.digits().position(|digit| digit != b'0');
        let power: i64 = number.exponent.get(1..).and_then(|power| power.parse().ok()).unwrap_or(0);
        let (shift, magnitude, n_digits) = first.map_or((power, 0, 0), |first| {
            let n_last_zeros = number.digits().rev().position(|digit| digit != b'0').unwrap_or(0);
            let shift = signed(n_whole) - signed(first);
            (shift, shift.saturating_add(power), signed(n_written - first - n_last_zeros))
        });
        // The length and the other bytes with their positions say where the digits are. The shift tells 0.1e3 from 1.0e2.
        let mix = |hash: u64, value: u64| {
            (hash ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
        };
        let start = mix(mix(0, text.len() as u64), shift.cast_unsigned());
        let others = text.bytes().enumerate().filter(|(_, byte)| !byte.is_ascii_digit());
        let others = others.take(text.len() - n_written);
        let pattern =
            others.fold(start, |hash, (at, byte)| mix(hash, ((at as u64) << 8) | u64::from(byte)));
        let class = Class {
            magnitude: magnitude.clamp(-MAGNITUDE_MAX, MAGNITUDE_MAX).try_into().unwrap_or(0),
            n_digits: n_digits.min(DIGITS_MAX).try_into().unwrap_or(0),
            is_negative: number.is_negative,
        };
        Self { class, pattern }
    }
}

impl Styles {
    #[inline]
    pub(super) fn is_comparing(&self) -> bool {
        self.comparison.is_some()
    }

    /// Compares a number with the earlier ones, if a comparison has started.
    #[inline]
    pub(super) fn compare(&self, number: &Number<'_>, seen: Seen<'_>) {
        if let Some(comparison) = &self.comparison {
            comparison.lock().add(number, seen);
        }
    }

    /// Records how a number is written, until a comparison starts.
    pub(super) fn add(&mut self, number: &Number<'_>, style: Style, seen: Seen<'_>) {
        if !self.is_comparing() && self.mixed.is_none() {
            let key = style.class.key();
            match self.patterns.binary_search_by_key(&key, |(key, _)| *key) {
                Ok(at) => seen.note_if(self.patterns[at].1 != style.pattern, &mut self.mixed),
                Err(at) => self.patterns.insert(at, (key, style.pattern)),
            }
            if u32::from(style.class.n_digits) > f64::DIGITS && !number.exponent.is_empty() {
                self.has_surplus_digits = self.has_surplus_digits || !number.is_shortest_double();
            }
        }
    }

    /// Whether only a comparison can tell. `rounds` says that the column needs a double, which drops digits of some value.
    pub(super) fn needs_comparison(&self, rounds: bool) -> bool {
        self.mixed.is_some() || self.has_surplus_digits || rounds
    }

    /// From now on, [`Self::compare`] keeps the numbers.
    pub(super) fn start_comparison(&mut self, limit: usize, is_by_double: bool) {
        let comparison = Comparison { limit, is_by_double, ..Comparison::default() };
        self.comparison = Some(Arc::new(Mutex::new(comparison)));
    }

    /// Why two spellings would or may become one number.
    pub(super) fn merger(&self) -> Option<String> {
        let comparison = self.comparison.as_ref().map(|comparison| comparison.lock());
        if let Some(clash) = comparison.as_ref().and_then(|comparison| comparison.clash.as_ref()) {
            return Some(format!("{clash} and an earlier value are two spellings of one number"));
        }
        let is_open = comparison.is_none_or(|comparison| comparison.is_full);
        let mixed = self.mixed.as_ref().filter(|_| is_open)?;
        Some(format!(
            "{mixed} is written in another style than earlier numbers, which are too many to compare"
        ))
    }
}

impl Comparison {
    fn add(&mut self, number: &Number<'_>, seen: Seen<'_>) {
        if self.clash.is_some() {
            return;
        }
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let value = match self.is_by_double.then(|| number.to_double()).flatten() {
            Some(double) => double.to_bits(),
            None => hasher.hash_one(number.canonical()),
        };
        let spelling = hasher.hash_one(seen.text);
        let has_room = self.spellings.len() < self.limit;
        match self.spellings.entry(value) {
            Entry::Occupied(known) => seen.note_if(*known.get() != spelling, &mut self.clash),
            Entry::Vacant(slot) if has_room => {
                slot.insert(spelling);
            }
            Entry::Vacant(_) => self.is_full = true,
        }
    }
}

impl Nulls {
    pub(super) fn add_json(&mut self) {
        self.has_plain = true;
    }

    /// Adds a value that is null at least in columns that are not text.
    pub(super) fn add(&mut self, cell: Cell<'_>, seen: Seen<'_>) {
        // A workbook has no spellings of an empty cell.
        let is_csv = seen.position.delimiter.is_some();
        if is_csv && cell.text.is_empty() {
            self.has_bare_empty |= cell.origin == Origin::Bare;
            self.has_quoted_empty |= cell.origin == Origin::Quoted;
        }
        let is_blank = seen.text.is_empty() && cell.origin != Origin::String;
        if is_blank || (!is_csv && cell.is_empty_or_mark()) {
            self.has_plain = true;
        } else if self.words.len() < NULL_WORDS_MAX {
            seen.note_once(&mut self.words);
        }
    }

    pub(super) fn add_declared(&mut self, seen: Seen<'_>) {
        self.has_plain = true;
        if !seen.text.is_empty() {
            seen.note_once(&mut self.declared);
        }
    }

    /// The words that would become the same null as another spelling. `is_value` tells those that the type keeps.
    pub(super) fn merged(&self, is_value: impl Fn(&str) -> bool) -> Vec<&Example> {
        let words = Vec::from_iter(self.words.iter().filter(|word| !is_value(&word.text)));
        if words.len() + usize::from(self.has_plain) > 1 { words } else { Vec::new() }
    }

    pub(super) fn empty(&self) -> Empty {
        if self.words.iter().any(|word| word.text == r"\N") {
            Empty::All
        } else if self.has_bare_empty && self.has_quoted_empty {
            Empty::Quoted
        } else {
            Empty::None
        }
    }
}

impl Empty {
    /// Whether the cell is empty text.
    pub(super) fn keeps(self, cell: Cell<'_>) -> bool {
        cell.text.is_empty()
            && (self == Self::All || (self == Self::Quoted && cell.origin == Origin::Quoted))
    }
}

#[cfg(test)]
mod tests {
    use super::super::number::DecimalMark;
    use super::super::profile::Position;
    use super::*;

    fn add_all(styles: &mut Styles, texts: &[&str]) {
        let file = "a.csv".into();
        for (text, line) in texts.iter().zip(1..) {
            let number = Number::parse(text, DecimalMark::Point).unwrap();
            let seen = Seen { text, position: Position { file: &file, line, delimiter: None } };
            styles.add(&number, Style::of(&number, text), seen);
            styles.compare(&number, seen);
        }
    }

    #[test]
    fn columns_that_a_program_wrote_need_no_comparison() {
        for texts in [
            &["1.50", "2.25", "3.00", "10.10", "0.00", "-0.50"][..],
            &["1.5", "2.25", "3.0", "100.0", "1e-05", "1.2345678901234568e-05"],
            &["1", "999", "1,000", "20,000", "0"],
        ] {
            let mut styles = Styles::default();
            add_all(&mut styles, texts);
            assert!(!styles.needs_comparison(false), "{texts:?}");
        }
    }

    #[test]
    fn a_comparison_finds_two_spellings_or_says_that_it_is_full() {
        for (texts, limit, expected) in [
            (&["1.5", "2.25", "3.10", "1.5"][..], 3, ""),
            (&["1.5", "2.25", "3.10"], 2, "too many to compare"),
            (&["1.1", "1.9", "1.10"], 2, "'1.10' (a.csv, line 3) and an earlier"),
            (&["1", "1.0"], 9, "two spellings"),
            (&["0", "0.00"], 9, "two spellings"),
            (&["1000", "1,000"], 9, "two spellings"),
            (&[".5", "0.5"], 9, "two spellings"),
            (&["1e3", "1000"], 9, "two spellings"),
            (&["0.1e3", "1.0e2"], 9, "two spellings"),
            (&["1e-1", "1.0000000000000001e-1"], 9, "two spellings"),
        ] {
            let mut styles = Styles::default();
            add_all(&mut styles, texts);
            assert!(styles.needs_comparison(false), "{texts:?}");
            styles.start_comparison(limit, texts[0].contains('e'));
            add_all(&mut styles, texts);
            let found = styles.merger().unwrap_or_default();
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{texts:?}: {found}"
            );
        }
    }
}
