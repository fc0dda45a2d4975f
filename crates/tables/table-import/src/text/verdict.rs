//! Decides from a column's [`Profile`] what type it gets and how its numbers and dates are read.

use super::TextOptions;
use super::choices::ColumnChoice;
use super::number::{DecimalMark, Number};
use super::profile::{Example, Numbers, Profile, Tally};
use super::spellings::Empty;
use super::temporal::{DateOrder, fitting_formats};
use crate::columns::{DIGITS_MAX, Kind};
use crate::notes::Notes;
use crate::problem::{Answer, Problem, type_option};
use lakeport_diagnostics::Advice;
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
    pub(super) empty: Empty,
}

impl Default for Reading {
    fn default() -> Self {
        Self { mark: DecimalMark::Point, order: None, empty: Empty::None }
    }
}

impl Reading {
    /// For values that were not profiled.
    pub(crate) fn given(options: &TextOptions) -> Self {
        Self { mark: options.decimal_mark.unwrap_or(DecimalMark::Point), ..Self::default() }
    }
}

/// One column, with all that its verdict depends on.
#[derive(Clone, Copy)]
pub(super) struct Case<'a> {
    pub(super) name: &'a str,
    /// Whether it is inside a column, where `--type` cannot name it.
    pub(super) is_nested: bool,
    pub(super) profile: &'a Profile,
    pub(super) conventions: Conventions,
    pub(super) options: &'a TextOptions,
}

/// Why a new column does not get the type that its values nearly have.
enum Obstacle {
    /// The type would change a value, which text does not.
    Change(Problem),
    /// The values have the type, but can be read in more than one way.
    Ambiguity(Problem),
}

impl Conventions {
    pub(super) fn learn(&mut self, profile: &Profile) {
        let [point, comma] = profile.numbers();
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
        let comma = self.numbers()[1];
        self.delimiters.contains(&Some(b',')) && comma.has_uneven_cents && comma.n_grouped == 0
    }
}

impl<'a> Case<'a> {
    /// The narrowest type that holds every value. If the column stays text although it nearly has a type, says why or asks.
    pub(super) fn infer(self, notes: &Notes) -> Kind {
        let profile = self.profile;
        if profile.n_values == 0 {
            let has_text = profile.has_blanks || profile.marker.is_some() || profile.nan.is_some();
            return if has_text { Kind::Text } else { Kind::Unknown };
        }
        match self.typed(notes) {
            Ok(kind) => return kind,
            Err(Obstacle::Ambiguity(question)) if !self.is_nested => self.ask(notes, question),
            Err(Obstacle::Ambiguity(problem) | Obstacle::Change(problem)) => {
                let Problem { message, remedy, .. } = problem;
                let text =
                    format!("column '{}' stays text: {message}. {}", self.name, sentence(&remedy));
                notes.warn(Advice::ColumnStaysText, text.trim_end().to_owned());
            }
        }
        Kind::Text
    }

    fn typed(self, notes: &Notes) -> Result<Kind, Obstacle> {
        let profile = self.profile;
        let mut mark = DecimalMark::Point;
        let kind = if profile.booleans.is_unanimous() {
            Kind::Boolean
        } else if profile.dates.iter().any(Tally::is_unanimous) {
            self.order().map_err(Obstacle::Ambiguity)?;
            match (profile.has_time, &profile.zoned) {
                (false, _) => Kind::Date,
                (true, None) => Kind::LocalTimestamp,
                (true, Some(_)) => Kind::Timestamp,
            }
        } else if profile.numbers().iter().any(|n| n.tally.is_unanimous()) {
            mark = self.mark().map_err(Obstacle::Ambiguity)?;
            self.number_kind(mark).map_err(Obstacle::Change)?
        } else {
            return self.near_miss().map_or(Ok(Kind::Text), Err);
        };
        // A doubt that keeps the column text makes the others moot.
        let doubts = self.doubts(&kind, mark).into_iter();
        match doubts.min_by_key(|doubt| doubt.answer.is_some()) {
            Some(doubt) if doubt.answer.is_some() => {
                Err(Obstacle::Ambiguity(self.type_question(doubt.message, &kind, doubt.answer)))
            }
            Some(doubt) if self.is_nested => Err(Obstacle::Change(Problem::new(doubt.message, ""))),
            Some(doubt) => {
                let convert = Answer::typed(self.name, &kind, "convert the column");
                Err(Obstacle::Change(Problem::question(doubt.message, [convert])))
            }
            None => {
                if kind.is_number() && !self.is_nested {
                    self.check_other_type(&kind, mark, notes);
                }
                Ok(kind)
            }
        }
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
        self.profile.numbers()[usize::from(mark == DecimalMark::Comma)]
    }

    pub(super) fn mark(self) -> Result<DecimalMark, Problem> {
        let profile = self.profile;
        let [point, comma] = profile.numbers().map(|n| n.tally.n_hits);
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
            self.question(
                format!("{example} is ambiguous: its separator may mark decimals or thousands"),
                mark_answers(example),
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
            (Ordering::Equal, Some(example), [false, false] | [true, true]) => Err(self.question(
                format!("{example} is ambiguous: the day or the month may come first"),
                format_answers(example),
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
        Ok(match (precision, u8::try_from(numbers.fraction)) {
            _ if numbers.has_exponents() => Kind::Double,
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
        })
    }

    /// Exports lose types: spreadsheets write dates as numbers of days, and pandas writes integers beside nulls as `1.0`.
    fn check_other_type(self, kind: &Kind, mark: DecimalMark, notes: &Notes) {
        let numbers = self.numbers(mark);
        let n_values = self.profile.n_values;
        let Some(first) = &self.profile.first else {
            return;
        };
        if numbers.n_serial_dates == n_values && names_date(self.name) {
            let question = Problem::question(
                format!("every value, such as {first}, may be a spreadsheet's number of a date"),
                [Answer::typed(self.name, kind, "import the numbers")],
            );
            self.ask(notes, question.or("format the column as dates and export it again"));
        } else if numbers.n_point_zero == n_values && n_values > 1 && !numbers.exceeds_long {
            let text = format!(
                "column '{}' is {kind}, but every value, such as {first}, is a whole number. Pass {} for integers, or {} \
                 to confirm",
                self.name,
                type_option(self.name, "long"),
                type_option(self.name, &kind.to_string())
            );
            notes.warn(Advice::ValuesAsWritten, text);
        }
    }

    /// The value that keeps a column from having the type that at least half of its values have.
    fn near_miss(self) -> Option<Obstacle> {
        let profile = self.profile;
        let [point, comma] = profile.numbers();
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
            let null = Answer::new("null", example.text.as_str(), "read it as null");
            let message = format!("{example} is not {what}");
            return Some(Obstacle::Change(Problem::question(message, [null])));
        }
        let first = profile.first.as_ref().filter(|_| tally.n_hits == 0)?;
        if profile.units.is_unanimous() {
            let remedy = "export the values without it to get numbers";
            return Some(Obstacle::Change(Problem::new(format!("{first} has a unit"), remedy)));
        }
        profile.short_dates.is_unanimous().then(|| {
            let message = format!("{first} may be a date with a two-digit year");
            Obstacle::Ambiguity(self.question(message, format_answers(first)))
        })
    }
}

/// Whether a column's name says that it holds dates.
fn names_date(name: &str) -> bool {
    let mut words = name.split(|c: char| !c.is_alphabetic());
    let is_it =
        |word: &str| ["date", "day", "datum"].iter().any(|one| one.eq_ignore_ascii_case(word));
    name.ends_with("Date") || words.any(is_it)
}

/// Each decimal separator under which the value is a number.
pub(super) fn mark_answers(example: &Example) -> Vec<Answer> {
    let answers = DecimalMark::BOTH.into_iter().filter_map(|mark| {
        let effect = format!("read {}", Number::parse(&example.text, mark)?.plain());
        Some(Answer::new("decimal-separator", mark.chars().0, effect))
    });
    answers.collect()
}

/// Each pattern under which the value is a date.
pub(super) fn format_answers(example: &Example) -> Vec<Answer> {
    let formats = fitting_formats(&example.text).into_iter();
    formats.map(|format| Answer::new("date-format", format, "")).collect()
}

fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(|c| c.to_ascii_uppercase());
    first.into_iter().chain(chars).collect()
}

#[cfg(test)]
mod tests {
    use super::super::profile::Position;
    use super::super::{Cell, Origin};
    use super::*;

    /// The type of a column with these values, and the question or warning if there is one.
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
        let case =
            Case { name: "x", is_nested: false, profile: &profile, conventions, options: &options };
        let kind = case.infer(&notes).to_string();
        let question = notes.check_answered().err();
        let question = question.map(|one| format!("? {}: {}", one.message, one.remedy));
        let warning = notes.warnings().first().map(ToString::to_string);
        (kind, question.or(warning).unwrap_or_default())
    }

    #[test]
    fn types() {
        let longest: &str = &"1".repeat(DIGITS_MAX.into());
        for (values, expected) in [
            (&["True", "FALSE", "NULL"][..], "boolean"),
            (&["0", " -17 ", "NA", "NA"], "long"),
            (&["0.5", "NaN", ""], "double"),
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
            (&["1996-01-02", "1996-01-02 03:04"], "timestamp"),
            (&["1996-01-02 03:04+01", "1996-01-02T03:04:05Z"], "timestamptz"),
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
            (&["01/02/2024"], b',', "--date-format '%d/%m/%Y', or --date-format '%m/%d/%Y'"),
            (&["1", "NA", ""], b',', "? column 'x': 'NA' (a.csv, line 3) would become null"),
            (&["true", "TRUE"], b',', "two spellings"),
            (&["1996-01-02 03:04", "1996-01-02 03:04Z"], b',', "has no time zone"),
            (&["1996-01-02 03:04:05.1234567"], b',', "below microseconds"),
            (&["13/01/2024", "01/13/2024"], b',', "line 3"),
            (&["12/25/24"], b',', "--date-format '%m/%d/%y'"),
            (&["1", "2", "#DIV/0!"], b',', "--null '#DIV/0!'"),
        ] {
            let (kind, warning) = infer(values, delimiter);
            assert!(kind == "string" && warning.contains(expected), "{values:?}: {kind} {warning}");
        }
    }
}
