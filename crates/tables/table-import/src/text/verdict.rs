//! Decides from a column's [`Profile`] what type it gets and how its numbers and dates are read.

use super::TextOptions;
use super::choices::ColumnChoice;
use super::number::DecimalMark;
use super::profile::{Example, Numbers, Profile, Tally};
use super::temporal::{DateOrder, fitting_formats};
use crate::columns::{DIGITS_MAX, Kind};
use crate::notes::Notes;
use crate::problem::{Problem, shell_word, type_option};
use std::cmp::Ordering;

/// The decimal marks and date orders that some column proves. They settle columns that fit both.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conventions {
    pub(super) marks: [bool; 2],
    pub(super) orders: [bool; 2],
    /// The orders that single values prove. They settle nothing, but can contradict a reading.
    pub(super) seen_orders: [bool; 2],
}

/// How the values of one column are read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(super) mark: DecimalMark,
    /// Without one, dates such as 01/02/2024 are errors.
    pub(super) order: Option<DateOrder>,
}

impl Default for Reading {
    fn default() -> Self {
        Self { mark: DecimalMark::Point, order: None }
    }
}

impl Reading {
    /// For values that were not profiled.
    pub(crate) fn given(options: &TextOptions) -> Self {
        Self { mark: options.decimal_mark.unwrap_or(DecimalMark::Point), order: None }
    }
}

/// One column, with all that its verdict depends on.
#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub(super) name: &'a str,
    pub(super) profile: &'a Profile,
    pub(super) conventions: Conventions,
    pub(super) options: &'a TextOptions,
}

impl Conventions {
    pub(super) fn learn(&mut self, profile: &Profile) {
        let [point, comma] = &profile.numbers;
        let fits = [point, comma].map(|n| n.tally.is_unanimous());
        self.marks[0] |= fits == [true, false] && point.odd.is_empty();
        self.marks[1] |= fits == [false, true] && comma.fraction > 0 && !profile.may_be_lists();
        let fits = profile.dates.each_ref().map(Tally::is_unanimous);
        self.orders[0] |= fits == [true, false];
        self.orders[1] |= fits == [false, true];
        self.seen_orders = [0, 1].map(|at| self.seen_orders[at] || profile.seen_orders[at]);
    }
}

impl Profile {
    /// In a comma-delimited file, a quoted "1,2" is more often a list than a number, unless it looks like money.
    pub(super) fn may_be_lists(&self) -> bool {
        let comma = &self.numbers[1];
        self.delimiters.contains(&Some(b',')) && comma.has_uneven_cents && comma.n_grouped == 0
    }
}

impl<'a> Case<'a> {
    /// The narrowest type that holds every value. If the column stays text although it nearly has a type, says why.
    pub(super) fn infer(self, notes: &Notes) -> Kind {
        let profile = self.profile;
        if profile.n_values == 0 {
            let has_text = profile.has_blanks || profile.marker.is_some() || profile.nan.is_some();
            return if has_text { Kind::Text } else { Kind::Unknown };
        }
        let numbers = &profile.numbers;
        let kind = if profile.booleans.is_unanimous() {
            Ok(Kind::Boolean)
        } else if profile.dates.iter().any(Tally::is_unanimous) {
            self.order().map(|_| {
                if profile.has_time {
                    // Timestamps without a zone are taken as UTC: few recipients of a share can read local ones.
                    Kind::Timestamp
                } else {
                    Kind::Date
                }
            })
        } else if numbers.iter().any(|n| n.tally.is_unanimous()) {
            self.mark().and_then(|mark| {
                let kind = self.number_kind(mark)?;
                self.report_other_type(&kind, mark, notes);
                Ok(kind)
            })
        } else {
            self.near_miss().map_or(Ok(Kind::Text), Err)
        };
        kind.unwrap_or_else(|Problem { message, remedy }| {
            let text =
                format!("column '{}' stays text: {message}. {}", self.name, sentence(&remedy));
            notes.warn(text.trim_end().to_owned());
            Kind::Text
        })
    }

    /// How the table's first import read the column.
    pub(super) fn stored(self) -> Option<&'a ColumnChoice> {
        self.options.stored.column(self.name)
    }

    /// The same, unless it was a guess, or the files have another delimiter and so may come from another program.
    pub(super) fn reliable(self) -> Option<&'a ColumnChoice> {
        let is_alike = self.profile.delimiters == [self.options.stored.delimiter()];
        self.stored().filter(|stored| is_alike && !stored.guessed)
    }

    /// Whether the table's first files wrote the column's separators in the same way.
    pub(super) fn is_usual_mark(self, mark: DecimalMark) -> bool {
        self.reliable().is_some_and(|stored| {
            stored.decimal_separator == Some(mark)
                && (stored.grouped || self.numbers(mark).n_grouped == 0)
        })
    }

    pub(super) fn numbers(self, mark: DecimalMark) -> &'a Numbers {
        &self.profile.numbers[usize::from(mark == DecimalMark::Comma)]
    }

    pub(super) fn mark(self) -> Result<DecimalMark, Problem> {
        let profile = self.profile;
        let [point, comma] = profile.numbers.each_ref().map(|n| n.tally.n_hits);
        let by_values = if comma > point { DecimalMark::Comma } else { DecimalMark::Point };
        let (None, Some(example)) = (self.options.decimal_mark, &profile.two_numbers) else {
            return Ok(self.options.decimal_mark.unwrap_or(by_values));
        };
        let stored = self.stored().and_then(|stored| stored.decimal_separator);
        if let Some(stored) = stored.filter(|_| point == comma) {
            return Ok(stored);
        }
        let has_semicolons = profile.delimiters.contains(&Some(b';'));
        let mark = match (&profile.delimiters[..], self.conventions.marks) {
            // What one file proves does not hold for a file from another program.
            ([_, _, ..], [_, has_commas]) => {
                (!has_semicolons && !has_commas && point >= comma).then_some(DecimalMark::Point)
            }
            _ if point != comma => Some(by_values),
            ([Some(b',') | None], [_, has_commas]) => (!has_commas).then_some(DecimalMark::Point),
            (_, [true, false]) => Some(DecimalMark::Point),
            (_, [false, true]) => Some(DecimalMark::Comma),
            (_, [false, false]) if !has_semicolons && example.text.contains('.') => {
                Some(DecimalMark::Point)
            }
            _ => None,
        };
        mark.ok_or_else(|| {
            Problem::new(
                format!("{example} is ambiguous: its separator may mark decimals or thousands"),
                "pass --decimal-separator . or --decimal-separator ,",
            )
        })
    }

    pub(super) fn order(self) -> Result<DateOrder, Problem> {
        let [day_first, month_first] = self.profile.dates.each_ref().map(|tally| tally.n_hits);
        let stored = self.stored().and_then(|stored| stored.date_order);
        if let Some(stored) = stored.filter(|_| day_first == month_first) {
            return Ok(stored);
        }
        match (day_first.cmp(&month_first), &self.profile.two_dates, self.conventions.orders) {
            (Ordering::Less, ..) | (Ordering::Equal, Some(_), [false, true]) => {
                Ok(DateOrder::MonthFirst)
            }
            (Ordering::Equal, Some(example), [false, false] | [true, true]) => Err(Problem::new(
                format!("{example} is ambiguous: the day or the month may come first"),
                format_options(example),
            )),
            _ => Ok(DateOrder::DayFirst),
        }
    }

    fn number_kind(self, mark: DecimalMark) -> Result<Kind, Problem> {
        let numbers = self.numbers(mark);
        if numbers.n_infinite == numbers.tally.n_hits {
            return Ok(Kind::Text);
        }
        if let Some(example) = &numbers.tally.first_miss {
            let message = format!("{example} is not a number with the given --decimal-separator");
            let remedy = "leave the option out to detect the separator";
            return Err(Problem::new(message, remedy));
        }
        if let Some(example) = &numbers.out_of_range {
            let message = format!("{example} is out of range for a double");
            return Err(Problem::new(message, ""));
        }
        let precision = u8::try_from((numbers.whole + numbers.fraction).max(1));
        let fits_double = numbers.beyond_double.iter().all(Option::is_none);
        let kind = match (precision, u8::try_from(numbers.fraction)) {
            _ if numbers.needs_double || numbers.code.is_some() => Kind::Double,
            _ if numbers.fraction == 0 && !numbers.exceeds_long => Kind::Long,
            _ if !numbers.exceeds_long && fits_double => Kind::Double,
            (Ok(precision), Ok(scale)) if precision <= DIGITS_MAX => {
                Kind::Decimal { precision, scale }
            }
            _ => {
                let message = format!("its numbers need more than {DIGITS_MAX} digits");
                let option = type_option(self.name, "double");
                return Err(Problem::new(message, format!("pass {option} to round them")));
            }
        };
        match self.doubts(&kind, mark).into_iter().next() {
            Some(doubt) => Err(doubt.problem),
            None => Ok(kind),
        }
    }

    /// Exports lose types: spreadsheets write dates as numbers of days, and pandas writes integers beside nulls as `1.0`.
    fn report_other_type(self, kind: &Kind, mark: DecimalMark, notes: &Notes) {
        let numbers = self.numbers(mark);
        let n_values = self.profile.n_values;
        let Some(first) = &self.profile.first else {
            return;
        };
        let (what, remedy) = if numbers.n_serial_dates == n_values {
            let remedy = "Format the column as dates and export it again".to_owned();
            ("may be a spreadsheet's date", remedy)
        } else if numbers.n_point_zero == n_values && n_values > 1 && !numbers.exceeds_long {
            let remedy = format!("Pass {} for integers", type_option(self.name, "long"));
            ("is a whole number", remedy)
        } else {
            return;
        };
        notes.warn(format!(
            "column '{}' is {kind}, but every value, such as {first}, {what}. {remedy}, or pass {} to confirm",
            self.name,
            type_option(self.name, &kind.to_string())
        ));
    }

    /// The value that keeps a column from having the type that at least half of its values have.
    fn near_miss(self) -> Option<Problem> {
        let profile = self.profile;
        let [point, comma] = &profile.numbers;
        let [day_first, month_first] = &profile.dates;
        // Of equal tallies the last is taken.
        let tallies = [
            (&profile.booleans, "true or false"),
            (month_first, "a date in the form of the others"),
            (day_first, "a date in the form of the others"),
            (&comma.tally, "a number in the form of the others"),
            (&point.tally, "a number"),
        ];
        let (tally, what) = tallies.into_iter().max_by_key(|(tally, _)| tally.n_hits)?;
        if tally.n_hits * 2 >= profile.n_values {
            let example = tally.first_miss.as_ref()?;
            let remedy = if example.text.starts_with('-') {
                format!("if it means null, pass --null={}", shell_word(&example.text))
            } else {
                format!("if it means null, pass --null {}", shell_word(&example.text))
            };
            return Some(Problem::new(format!("{example} is not {what}"), remedy));
        }
        let first = profile.first.as_ref().filter(|_| tally.n_hits == 0)?;
        if profile.units.is_unanimous() {
            let remedy = "export the values without it to get numbers";
            return Some(Problem::new(format!("{first} has a unit"), remedy));
        }
        let message = format!("{first} may be a date with a two-digit year");
        let is_date =
            self.options.date_formats.is_empty() && !fitting_formats(&first.text).is_empty();
        is_date.then(|| Problem::new(message, format_options(first)))
    }
}

pub(super) fn format_options(example: &Example) -> String {
    let formats = fitting_formats(&example.text).into_iter();
    let options: Vec<String> = formats.map(|f| format!("--date-format '{f}'")).collect();
    if options.is_empty() {
        "pass --date-format with the pattern of the dates, such as '%d/%m/%Y'".to_owned()
    } else {
        format!("pass {}", options.join(" or "))
    }
}

pub(super) fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(|c| c.to_ascii_uppercase());
    first.into_iter().chain(chars).collect()
}

#[cfg(test)]
mod tests {
    use super::super::profile::Position;
    use super::super::{Cell, Origin};
    use super::*;

    /// The type of a column with these values, and the warning if there is one.
    fn infer(values: &[&str], delimiter: u8) -> (String, String) {
        let mut profile = Profile::default();
        let options = TextOptions::default();
        for (text, line) in values.iter().zip(2..) {
            let file = &"a.csv".into();
            let delimiter = Some(delimiter);
            let cell = Cell { text, origin: Origin::Bare };
            profile.add(cell, Position { file, line, delimiter }, &options);
        }
        let mut conventions = Conventions::default();
        let notes = Notes::default();
        conventions.learn(&profile);
        let case = Case { name: "x", profile: &profile, conventions, options: &options };
        (case.infer(&notes).to_string(), notes.warnings().concat())
    }

    #[test]
    fn types() {
        let longest: &str = &"1".repeat(DIGITS_MAX.into());
        for (values, expected) in [
            (&["True", "FALSE", "NULL"][..], "boolean"),
            (&["0", " -17 ", "NA", r"\N", "NaN", ""], "long"),
            (&["1.50", "1.250", "-inf"], "double"),
            (&["1e-3", "12E3"], "double"),
            (&["1e5", "2"], "double"),
            (&["1,234", "12"], "long"),
            (&["3,50", "4,20"], "double"),
            (&["999999999999999999.99", "1", "0.125"], "decimal(21,3)"),
            (&["12345678901234.56", "0.1"], "double"),
            (&["0.30000000000000004"], "double"),
            (&["0.10000000000000001", "1e-5"], "double"),
            (&["9007199254740993"], "long"),
            (&["9007199254740993", "0.5"], "decimal(17,1)"),
            (&["9223372036854775808", "1"], "decimal(19,0)"),
            (&["-0.0000000000000000"], "double"),
            (&["45356", "12"], "long"),
            (&["1.0", "1.5"], "double"),
            (&[longest], "decimal(38,0)"),
            (&["1996-01-02", "13/01/2024"], "date"),
            (&["1996-01-02", "1996-01-02T03:04:05Z"], "timestamptz"),
            (&["NA", "DE"], "string"),
            (&["Infinity"], "string"),
            (&["1.2.10", "größe"], "string"),
        ] {
            assert_eq!(infer(values, b','), (expected.to_owned(), String::new()), "{values:?}");
        }
    }

    #[test]
    fn text_with_a_reason() {
        for (values, delimiter, expected) in [
            (&["1", "007"][..], b',', "'007' (a.csv, line 3) has a leading zero"),
            (&["+4912345"], b',', "--type x=long"),
            (&["12E3", "123456"], b',', "may be a code"),
            (&["45E999", "1.5"], b',', "out of range"),
            (&["9007199254740993", "1e-5"], b',', "would lose digits"),
            (&["1.250", "980"], b';', "--decimal-separator"),
            (&["1,250"], b'\t', "--decimal-separator"),
            (&["1,2", "3,4"], b',', "may be a list"),
            (&["192.168.100.200"], b';', "identifier"),
            (&["555 123 456"], b',', "identifier"),
            (&["5%", "1,5 kg"], b';', "has a unit"),
            (&["$5.50"], b',', "--type x=double"),
            (&["01/02/2024"], b',', "--date-format '%d/%m/%Y' or --date-format '%m/%d/%Y'"),
            (&["13/01/2024", "01/13/2024"], b',', "line 3"),
            (&["12/25/24"], b',', "--date-format '%m/%d/%y'"),
            (&["1", "2", "#DIV/0!"], b',', "--null '#DIV/0!'"),
        ] {
            let (kind, warning) = infer(values, delimiter);
            assert!(kind == "string" && warning.contains(expected), "{values:?}: {kind} {warning}");
        }
    }
}
