//! The one check for values that convert to a type but may change their meaning or digits on the way.
//!
//! With a doubt, a new column stays text, and a column that already has a type needs an answer. `--type` settles a doubt,
//! also for later imports into a table that it creates.

use super::is_nan;
use super::number::{DecimalMark, Oddity};
use super::profile::Example;
use super::values::other_moment;
use super::verdict::Case;
use crate::columns::Kind;
use crate::problem::Answer;

pub(super) struct Doubt {
    /// The name under which the conversion is stored with the table.
    pub(super) conversion: String,
    pub(super) message: String,
    /// An answer besides `--type` with the type. With one, a new column is asked about too.
    pub(super) answer: Option<Answer>,
}

/// Collects the doubts of one column.
#[derive(Default)]
struct Doubts(Vec<Doubt>);

impl Doubts {
    fn add(&mut self, example: Option<&Example>, conversion: &str, why: &str) {
        self.add_open(example, conversion, why, None);
    }

    fn add_open(
        &mut self,
        example: Option<&Example>,
        conversion: &str,
        why: &str,
        answer: Option<Answer>,
    ) {
        self.0.extend(example.map(|example| Doubt {
            conversion: conversion.to_owned(),
            message: format!("{example} {why}"),
            answer,
        }));
    }
}

impl Case<'_> {
    /// Why the values may not be meant as `kind`, or would change. `mark` matters only for numbers.
    pub(super) fn doubts(self, kind: &Kind, mark: DecimalMark) -> Vec<Doubt> {
        let profile = self.profile;
        let mut doubts = Doubts::default();
        match kind {
            Kind::Text | Kind::Binary => return doubts.0,
            Kind::Boolean => {
                let other = profile.booleans.first_miss.as_ref();
                doubts.add(other, "boolean", "is not a plain true or false");
            }
            Kind::Date | Kind::Time | Kind::Timestamp | Kind::LocalTimestamp => {
                self.time_doubts(kind, &mut doubts);
            }
            _ if kind.is_number() => {
                self.spelling_doubts(kind, mark, &mut doubts);
                self.rounding_doubts(kind, mark, &mut doubts);
                self.merger_doubts(mark, &mut doubts);
                self.separator_doubts(mark, &mut doubts);
            }
            _ => {}
        }
        let why = "and an earlier value are two spellings of one value";
        doubts.add(profile.respelled.as_ref(), "spellings", why);
        let keeps_nan = matches!(kind, Kind::Float | Kind::Double);
        for word in profile.nulls.merged(|word| keeps_nan && is_nan(word)) {
            let answer = Answer::new("null", word.text.as_str(), "read it as null in all columns");
            let why = "would become null, which the column also spells in another way";
            doubts.add_open(Some(word), &format!("null-{}", word.text), why, Some(answer));
        }
        doubts.0
    }

    fn time_doubts(self, kind: &Kind, doubts: &mut Doubts) {
        let profile = self.profile;
        doubts.add(profile.truncated.as_ref(), "nanoseconds", "has digits below microseconds");
        match kind {
            Kind::Timestamp => doubts.add(profile.local.as_ref(), "utc", "has no time zone"),
            Kind::LocalTimestamp => doubts.add(profile.zoned.as_ref(), "offset", "has a time zone"),
            Kind::Date => doubts.add(profile.offset.as_ref(), "offset", "has a UTC offset"),
            _ => {}
        }
        if matches!(kind, Kind::Timestamp | Kind::LocalTimestamp) {
            let best = profile.dates.iter().max_by_key(|tally| tally.n_hits);
            let other = best.and_then(|tally| tally.first_miss.as_ref());
            let other = other.filter(|example| other_moment(&example.text).is_some());
            doubts.add(other, "time-form", "is in a form whose time zone is not checked");
        }
    }

    fn merger_doubts(self, mark: DecimalMark, doubts: &mut Doubts) {
        let numbers = self.numbers(mark);
        let merger = numbers.styles.merger().filter(|_| numbers.tally.is_unanimous());
        doubts.0.extend(merger.map(|message| Doubt {
            conversion: "spellings".to_owned(),
            message,
            answer: None,
        }));
        if self.stored().is_some_and(|stored| stored.one_decimal) {
            let why =
                "may be a version number, since the table's first files had one decimal digit";
            doubts.add(numbers.tenth.as_ref(), "spellings", why);
        }
    }

    fn spelling_doubts(self, kind: &Kind, mark: DecimalMark, doubts: &mut Doubts) {
        let numbers = self.numbers(mark);
        for (oddity, example) in &numbers.odd {
            let currency;
            let (conversion, why) = match oddity {
                Oddity::LeadingZero => ("leading-zero", "has a leading zero"),
                Oddity::PlusSign => ("plus-sign", "has a plus sign"),
                Oddity::Currency(symbol) => {
                    currency = format!("currency-{symbol}");
                    (currency.as_str(), "has a currency symbol")
                }
                Oddity::Punctuation => ("label", "may be a label"),
                Oddity::Quoted => ("json-string", "is a JSON string"),
                Oddity::Padding => ("leading-zero", "has a leading zero"),
                Oddity::TextCell => ("text-cell", "is text in the workbook"),
            };
            doubts.add(Some(example), conversion, why);
        }
        let is_float = matches!(kind, Kind::Float | Kind::Double);
        if !(is_float && numbers.is_real()) {
            let why = "may be a code rather than a number with an exponent";
            doubts.add(numbers.code.as_ref(), "code", why);
        }
        if !is_float {
            // Spreadsheets save long identifiers as 1.23457E+15.
            let why = "has an exponent, so it may have been rounded";
            doubts.add(numbers.exponent.as_ref(), "exponent", why);
        }
    }

    fn rounding_doubts(self, kind: &Kind, mark: DecimalMark, doubts: &mut Doubts) {
        let numbers = self.numbers(mark);
        let [integer, fraction] = match kind {
            Kind::Double => &numbers.beyond_double,
            Kind::Float => &numbers.beyond_float,
            _ => return,
        };
        let why = format!("would lose digits as a {kind}");
        doubts.add(integer.as_ref(), "rounded-integer", &why);
        // Whoever writes exponents means doubles, whose last digits are often noise.
        if *kind == Kind::Float || !numbers.has_exponents() {
            doubts.add(fraction.as_ref(), "rounded-fraction", &why);
        }
    }

    fn separator_doubts(self, mark: DecimalMark, doubts: &mut Doubts) {
        let profile = self.profile;
        let numbers = self.numbers(mark);
        let Some(example) = &numbers.punctuated else {
            return;
        };
        if self.options.decimal_mark.is_some() || self.is_usual_mark(mark) {
            return;
        }
        // IP addresses, phone numbers and tax numbers have such groups in every value.
        let is_millions =
            profile.delimiters == [Some(b';')] && example.text.matches('.').count() == 2;
        if numbers.n_long_grouped == numbers.tally.n_hits && !numbers.is_real() && !is_millions {
            let why = "may be an identifier rather than a number with thousands separators";
            doubts.add(Some(example), "identifier", why);
        }
        if mark == DecimalMark::Comma && profile.may_be_lists() && !self.conventions.marks[1] {
            let answer = Answer::new("decimal-separator", ",", "read numbers");
            let why = "may be a list or a number with a decimal comma";
            doubts.add_open(Some(example), "list", why, Some(answer));
        }
    }
}
