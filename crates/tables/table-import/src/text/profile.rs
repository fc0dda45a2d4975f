//! What the values of a column look like, gathered over all files in constant memory.
//!
//! Numbers are tallied under both decimal marks and dates under both orders of day and month. [`super::verdict`] decides.

use super::number::{DecimalMark, FLOAT_DIGITS, Number, Oddity, has_unit, infinity, is_shortened};
use super::patterns::{Pattern, Patterns};
use super::spellings::{Nulls, Style, Styles};
use super::temporal::{self, DateOrder};
use super::xlsx::Shown;
use super::{Cell, Origin, TextOptions, is_nan, is_null_marker, trim};
use crate::problem::printable;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// After this many values that do not fit a type, and fewer that do, the type is no longer tried.
const MISSES_MAX: u64 = 200;
/// The years 2000 to 2039 in the days that spreadsheets count.
const SERIAL_DATES: Range<u32> = 36_526..51_136;

#[derive(Clone, Copy)]
pub(super) struct Position<'a> {
    pub(super) file: &'a Arc<str>,
    /// 0 for a folder's name.
    pub(super) line: u64,
    /// Of a CSV file.
    pub(super) delimiter: Option<u8>,
}

/// A value that a message quotes.
#[derive(Clone, Debug)]
pub(super) struct Example {
    file: Arc<str>,
    line: u64,
    pub(super) text: String,
}

/// How many values fit one reading.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub(super) n_hits: u64,
    n_misses: u64,
    pub(super) first_miss: Option<Example>,
}

/// The values that are numbers under one decimal mark.
#[derive(Clone, Debug, Default)]
pub(super) struct Numbers {
    pub(super) tally: Tally,
    /// Most digits before and after the decimal mark.
    pub(super) whole: usize,
    pub(super) fraction: usize,
    /// Whether a value needs a floating-point type: an exponent that is no code, an infinity or a negative zero.
    pub(super) needs_double: bool,
    /// Whether a value is not a whole number.
    pub(super) has_fractions: bool,
    pub(super) exceeds_long: bool,
    pub(super) n_infinite: u64,
    /// Values with a thousands separator, and with more than one.
    pub(super) n_grouped: u64,
    pub(super) n_long_grouped: u64,
    /// Values in [`SERIAL_DATES`], and values that end in `.0`.
    pub(super) n_serial_dates: u64,
    pub(super) n_point_zero: u64,
    /// Values with one decimal digit, and the first one such as `1.10`.
    pub(super) n_one_decimal: u64,
    pub(super) tenth: Option<Example>,
    pub(super) styles: Styles,
    /// Whether a fraction has other than two digits.
    pub(super) has_uneven_cents: bool,
    /// The first value with a decimal mark or separator.
    pub(super) punctuated: Option<Example>,
    /// The first value with each oddity.
    pub(super) odd: Vec<(Oddity, Example)>,
    pub(super) code: Option<Example>,
    /// A value with an exponent that is no code.
    pub(super) exponent: Option<Example>,
    /// An integer and a fraction that the type would round.
    pub(super) beyond_double: [Option<Example>; 2],
    pub(super) beyond_float: [Option<Example>; 2],
    pub(super) out_of_range: Option<Example>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Profile {
    /// Values that are neither null, blank nor a null marker.
    pub(super) n_values: u64,
    pub(super) has_blanks: bool,
    /// A value with spaces around it.
    pub(super) padded: Option<Example>,
    pub(super) marker: Option<Example>,
    pub(super) nan: Option<Example>,
    pub(super) nulls: Nulls,
    pub(super) booleans: Tally,
    /// The first spellings of true, false and the two infinities, and the first value that has another one.
    words: [Option<String>; 4],
    pub(super) respelled: Option<Example>,
    /// The numbers under the decimal point, and under the comma. That is `None` for as long as it would be the same.
    point: Numbers,
    comma: Option<Box<Numbers>>,
    /// The first value that is a different number under each mark.
    pub(super) two_numbers: Option<Example>,
    /// Values such as `12 kg` or `5%`, counted for as long as numbers are tried.
    pub(super) units: Tally,
    /// In the order of [`DateOrder::BOTH`].
    pub(super) dates: [Tally; 2],
    pub(super) two_dates: Option<Example>,
    /// Dates with a year of two digits, counted for as long as dates are tried.
    pub(super) short_dates: Tally,
    /// Whatever the options say: a date that exists in both orders, and whether some date exists in only one.
    pub(super) either_order: Option<Example>,
    pub(super) seen_orders: [bool; 2],
    /// A value such as `4.00638E+12`.
    pub(super) shortened: Option<Example>,
    /// Numbers of a workbook, by how they are [`Shown`].
    pub(super) decorated: Option<Example>,
    pub(super) disguised: Option<Example>,
    pub(super) has_time: bool,
    /// A timestamp with digits below microseconds.
    pub(super) truncated: Option<Example>,
    /// A date or timestamp with a zone, and one without.
    pub(super) zoned: Option<Example>,
    pub(super) local: Option<Example>,
    /// A timestamp with an offset from UTC.
    pub(super) offset: Option<Example>,
    pub(super) first: Option<Example>,
    /// The delimiters of the files that have the column; `None` for JSON and workbooks.
    pub(super) delimiters: Vec<Option<u8>>,
    /// The patterns that have passed all checks, since dates are no longer tried.
    patterns: Patterns,
}

impl fmt::Display for Example {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "'{}' ({})", self.text, self.file),
            line => write!(f, "'{}' ({}, line {line})", self.text, self.file),
        }
    }
}

/// A value without the white space around it, and where it stands.
#[derive(Clone, Copy)]
pub(super) struct Seen<'a> {
    pub(super) text: &'a str,
    pub(super) position: Position<'a>,
}

impl Seen<'_> {
    #[cold]
    fn example(self) -> Example {
        Example {
            file: Arc::clone(self.position.file),
            line: self.position.line,
            text: printable(self.text),
        }
    }

    fn oddity(self, number: &Number<'_>, origin: Origin) -> Option<Oddity> {
        match (number.oddity, origin) {
            (Some(Oddity::LeadingZero), Origin::Literal) => Some(Oddity::Padding),
            (None, Origin::String) => Some(Oddity::Quoted),
            (None, Origin::Quoted) if self.position.delimiter.is_none() => {
                let is_same = !number.fraction.ends_with('0')
                    && number.exponent.is_empty()
                    && number.plain() == self.text.replace(',', ".");
                (!is_same).then_some(Oddity::TextCell)
            }
            (oddity, _) => oddity,
        }
    }

    /// Adds the value to `all` unless that has its text.
    pub(super) fn note_once(self, all: &mut Vec<Example>) {
        let is_it = |known: &Example| known.text == self.text;
        let is_shown_as = |text: String| all.iter().any(|known| known.text == text);
        if !all.iter().any(is_it) && !is_shown_as(printable(self.text)) {
            all.push(self.example());
        }
    }

    /// Fills `slot` if this is the first value for which the condition holds.
    #[inline]
    pub(super) fn note_if(self, condition: bool, slot: &mut Option<Example>) {
        if condition && slot.is_none() {
            *slot = Some(self.example());
        }
    }
}

impl Tally {
    #[inline]
    fn add(&mut self, is_hit: bool, seen: Seen<'_>) {
        self.n_hits += u64::from(is_hit);
        self.n_misses += u64::from(!is_hit);
        seen.note_if(!is_hit, &mut self.first_miss);
    }

    /// Whether every value fits.
    pub(super) fn is_unanimous(&self) -> bool {
        self.n_hits > 0 && self.n_misses == 0
    }

    fn is_hopeless(&self) -> bool {
        self.n_misses > MISSES_MAX.max(self.n_hits)
    }
}

impl Numbers {
    pub(super) fn is_real(&self) -> bool {
        self.fraction > 0 || self.needs_double
    }

    /// Whether a column of these numbers is a double however many digits they have.
    pub(super) fn has_exponents(&self) -> bool {
        self.needs_double || self.code.is_some()
    }

    pub(super) fn needs_comparison(&self) -> bool {
        let rounds = self.has_exponents() && self.beyond_double[1].is_some();
        self.tally.is_unanimous() && self.styles.needs_comparison(rounds)
    }

    fn add(&mut self, number: Option<(&Number<'_>, Style)>, origin: Origin, seen: Seen<'_>) {
        let Some((number, style)) = number else {
            return self.tally.add(false, seen);
        };
        self.add_pattern(number, style, origin, seen);
        self.add_digits(number, seen);
    }

    /// Runs the checks that find nothing new in a plain number whose [`Pattern`] they have seen.
    fn add_pattern(&mut self, number: &Number<'_>, style: Style, origin: Origin, seen: Seen<'_>) {
        self.styles.add(number, style, seen);
        if let Some(oddity) = seen.oddity(number, origin)
            && self.odd.iter().all(|(known, _)| *known != oddity)
        {
            self.odd.push((oddity, seen.example()));
        }
        let n_fraction = number.fraction.len();
        seen.note_if(number.separator.is_some() || n_fraction > 0, &mut self.punctuated);
        seen.note_if(matches!(number.fraction.as_bytes(), [b'1'..=b'9', b'0']), &mut self.tenth);
        self.has_uneven_cents |= !matches!(n_fraction, 0 | 2);
        self.has_fractions = self.has_fractions
            || ((n_fraction > 0 || !number.exponent.is_empty())
                && !is_shortened(seen.text)
                && number.scaled(0).is_none());
        self.whole = self.whole.max(number.n_whole_digits());
        self.fraction = self.fraction.max(n_fraction);
        if number.exponent.is_empty() {
            self.needs_double |= n_fraction == 0 && number.is_negative && number.is_zero();
        } else {
            seen.note_if(!number.is_code(), &mut self.exponent);
            self.needs_double |= !number.is_code();
            seen.note_if(number.is_code(), &mut self.code);
            seen.note_if(number.to_double().is_none(), &mut self.out_of_range);
        }
    }

    /// Counts a number, and checks the values of its digits if they can show anything new.
    #[inline(always)]
    fn add_digits(&mut self, number: &Number<'_>, seen: Seen<'_>) {
        let n_fraction = number.fraction.len();
        self.tally.n_hits += 1;
        self.n_point_zero += u64::from(number.fraction == "0");
        self.n_one_decimal += u64::from(n_fraction == 1);
        let n_written = number.whole.len() + n_fraction;
        let knows_float = self.beyond_float[usize::from(n_fraction > 0)].is_some();
        let is_short = n_written <= if knows_float { f64::DIGITS as usize } else { FLOAT_DIGITS };
        let is_plain =
            number.separator.is_none() && number.oddity.is_none() && number.exponent.is_empty();
        let may_be_serial = matches!(number.whole.as_bytes(), [b'3'..=b'5', _, _, _, _]);
        if !is_short || !is_plain || may_be_serial || self.styles.is_comparing() {
            self.check_digits(*number, seen);
        }
    }

    #[inline(never)]
    fn check_digits(&mut self, number: Number<'_>, seen: Seen<'_>) {
        self.styles.compare(&number, seen);
        if let Some(separator) = number.separator {
            self.n_grouped += 1;
            let is_long = separator != ',' && number.whole.matches(separator).count() > 1;
            self.n_long_grouped += u64::from(is_long);
        }
        let n_fraction = number.fraction.len();
        let n_whole = number.n_whole_digits();
        let may_be_serial = !number.is_negative && n_whole == 5;
        let is_serial = |days: u32| SERIAL_DATES.contains(&days);
        self.n_serial_dates +=
            u64::from(may_be_serial && number.whole.parse().is_ok_and(is_serial));
        let slot = usize::from(n_fraction > 0 || !number.exponent.is_empty());
        let beyond_float = &mut self.beyond_float[slot];
        seen.note_if(beyond_float.is_none() && !number.fits_float(), beyond_float);
        if number.exponent.is_empty() {
            let is_long = || number.scaled(0).is_some_and(|n| i64::try_from(n).is_ok());
            self.exceeds_long |= n_fraction == 0 && n_whole > 18 && !is_long();
            let beyond_double = &mut self.beyond_double[slot];
            seen.note_if(beyond_double.is_none() && !number.fits_double(), beyond_double);
        }
    }
}

impl Profile {
    /// Returns the numbers in the order of [`DecimalMark::BOTH`].
    pub(super) fn numbers(&self) -> [&Numbers; 2] {
        [&self.point, self.comma.as_deref().unwrap_or(&self.point)]
    }

    /// Returns the numbers under each mark, which are tallied separately from now on.
    pub(super) fn numbers_mut(&mut self) -> [&mut Numbers; 2] {
        let comma = self.comma.get_or_insert_with(|| Box::new(self.point.clone()));
        [&mut self.point, &mut **comma]
    }

    /// Whether some value is a number under only one decimal mark.
    pub(super) fn proves_mark(&self) -> bool {
        let [point, comma] = self.numbers();
        point.tally.n_hits != comma.tally.n_hits
    }

    #[inline(always)]
    pub(super) fn add(&mut self, cell: Cell<'_>, position: Position<'_>, options: &TextOptions) {
        if !self.tries_dates()
            && let Some(number) = Number::parse_plain(cell.text)
            && !options.declares_null(cell)
        {
            let pattern = Pattern::of(&number, cell.origin, position.delimiter);
            if self.patterns.contains(pattern) {
                return self.add_alike(&number, cell.origin, Seen { text: cell.text, position });
            }
            self.patterns.insert(pattern);
        }
        self.add_any(cell, position, options);
    }

    /// Whether the next value is tried as a date. Once it is not, no later one is.
    #[inline(always)]
    fn tries_dates(&self) -> bool {
        !self.dates[0].is_hopeless() || !self.dates[1].is_hopeless()
    }

    /// The same for numbers.
    #[inline(always)]
    fn tries_numbers(&self) -> bool {
        !self.point.tally.is_hopeless() || !self.numbers()[1].tally.is_hopeless()
    }

    /// Has the effect of [`Self::add_any`] for a plain number whose pattern that has seen.
    #[inline(always)]
    fn add_alike(&mut self, number: &Number<'_>, origin: Origin, seen: Seen<'_>) {
        self.n_values += 1;
        self.booleans.n_misses += 1;
        if !self.tries_numbers() {
            return;
        }
        self.units.n_misses += 1;
        self.point.add_digits(number, seen);
        let Some(comma) = &mut self.comma else { return };
        if origin == Origin::Literal || number.fraction.is_empty() {
            comma.add_digits(number, seen);
        } else if number.fraction.len() == 3
            && let Some(grouped) = Number::parse(seen.text, DecimalMark::Comma)
        {
            comma.add_digits(&grouped, seen);
        } else {
            comma.tally.n_misses += 1;
        }
    }

    /// Runs every check on a value.
    #[inline(never)]
    fn add_any(&mut self, cell: Cell<'_>, position: Position<'_>, options: &TextOptions) {
        let text = trim(cell.text);
        let seen = Seen { text, position };
        if options.declares_null(cell) {
            self.nulls.add_declared(seen);
            return;
        }
        if cell.is_empty_or_mark() {
            self.nulls.add(cell, seen);
            return;
        }
        let is_marker = is_null_marker(text);
        let is_nan = is_nan(text);
        seen.note_if(is_marker, &mut self.marker);
        seen.note_if(is_nan, &mut self.nan);
        self.has_blanks |= text.is_empty();
        if text.is_empty() || is_marker || is_nan {
            self.nulls.add(cell, seen);
            return;
        }
        self.n_values += 1;
        seen.note_if(true, &mut self.first);
        seen.note_if(cell.origin != Origin::Literal && is_shortened(text), &mut self.shortened);
        let is_padded = cell.text.starts_with(' ') || cell.text.ends_with(' ');
        seen.note_if(is_padded, &mut self.padded);
        if !self.delimiters.contains(&position.delimiter) {
            self.delimiters.push(position.delimiter);
        }
        let is_boolean = text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false");
        self.booleans.add(is_boolean && cell.origin != Origin::String, seen);
        if is_boolean {
            self.add_word(usize::from(text.starts_with(['f', 'F'])), seen);
        }
        if self.tries_numbers() {
            self.add_number(seen, cell.origin);
        }
        if self.tries_dates() {
            self.add_date(seen, options);
        }
        let time = temporal::time_of_day(text);
        seen.note_if(time.is_some_and(|(_, is_cut)| is_cut), &mut self.truncated);
    }

    pub(super) fn add_shown(&mut self, shown: Shown, text: &str, position: Position<'_>) {
        let seen = Seen { text, position };
        seen.note_if(shown == Shown::Decorated, &mut self.decorated);
        seen.note_if(shown == Shown::Disguised, &mut self.disguised);
    }

    fn add_word(&mut self, meaning: usize, seen: Seen<'_>) {
        let first = self.words[meaning].get_or_insert_with(|| seen.text.to_owned());
        seen.note_if(first.as_str() != seen.text, &mut self.respelled);
    }

    #[inline(never)]
    fn add_number(&mut self, seen: Seen<'_>, origin: Origin) {
        if let Some(value) = infinity(seen.text) {
            self.add_word(2 + usize::from(value < 0.0), seen);
            for numbers in self.numbers_mut() {
                numbers.tally.add(true, seen);
                numbers.n_infinite += 1;
                numbers.needs_double = true;
            }
            return;
        }
        let text = seen.text;
        let point = Number::parse(text, DecimalMark::Point);
        let styled_point = point.as_ref().map(|number| (number, Style::of(number, text)));
        let has_one_reading = origin == Origin::Literal
            || point.as_ref().is_some_and(|number| number.whole_len() == text.len())
            || !text.bytes().any(|byte| matches!(byte, b'.' | b','));
        if has_one_reading {
            self.units.add(point.is_none() && has_unit(text), seen);
            self.point.add(styled_point, origin, seen);
            if let Some(comma) = &mut self.comma {
                comma.add(styled_point, origin, seen);
            }
            return;
        }
        let comma = Number::parse(text, DecimalMark::Comma);
        let styled_comma = comma.as_ref().map(|number| (number, Style::of(number, text)));
        self.units.add(point.is_none() && comma.is_none() && has_unit(text), seen);
        seen.note_if(point.is_some() && comma.is_some() && point != comma, &mut self.two_numbers);
        let [under_point, under_comma] = self.numbers_mut();
        under_point.add(styled_point, origin, seen);
        under_comma.add(styled_comma, origin, seen);
    }

    fn add_date(&mut self, seen: Seen<'_>, options: &TextOptions) {
        match temporal::possible_orders(seen.text) {
            Some([true, true]) => seen.note_if(true, &mut self.either_order),
            Some([true, false]) => self.seen_orders[0] = true,
            Some([false, true]) => self.seen_orders[1] = true,
            _ => {}
        }
        let parse = |order| temporal::parse(seen.text, Some(order), &options.date_formats);
        let day_first = parse(DateOrder::DayFirst);
        let mut start = seen.text.bytes().take(3);
        let month_first = if start.any(|byte| matches!(byte, b'/' | b'-')) {
            parse(DateOrder::MonthFirst)
        } else {
            day_first
        };
        let are_two = day_first.is_some() && month_first.is_some() && day_first != month_first;
        seen.note_if(are_two, &mut self.two_dates);
        for (tally, moment) in self.dates.iter_mut().zip([day_first, month_first]) {
            tally.add(moment.is_some(), seen);
        }
        let moment = day_first.or(month_first);
        if moment.is_none() && self.short_dates.first_miss.is_none() {
            let formats = temporal::fitting_formats(seen.text);
            self.short_dates.add(formats.iter().any(|format| format.contains('y')), seen);
        }
        if let Some(moment) = moment {
            seen.note_if(moment.has_zone, &mut self.zoned);
            seen.note_if(!moment.has_zone, &mut self.local);
            self.has_time |= moment.has_time;
            seen.note_if(moment.is_truncated, &mut self.truncated);
            seen.note_if(moment.has_offset, &mut self.offset);
        }
    }
}

#[cfg(test)]
mod tests;
