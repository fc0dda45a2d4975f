//! The one check for values that convert to a type but may change their meaning or digits on the way.
//!
//! With a doubt, a new column stays text. A column that already has a type refuses the value if information would be lost, and
//! warns otherwise. `--type` settles a doubt, also for later imports into a table that it creates.

use super::number::{DecimalMark, Oddity};
use super::profile::Example;
use super::verdict::Case;
use crate::columns::Kind;
use crate::problem::{Problem, type_option};

pub(super) struct Doubt {
    /// The name under which the conversion is stored with the table.
    pub(super) conversion: String,
    pub(super) is_lossy: bool,
    pub(super) problem: Problem,
}

/// Collects the doubts of one column.
struct Doubts {
    remedy: String,
    all: Vec<Doubt>,
}

impl Doubts {
    fn add(&mut self, example: Option<&Example>, conversion: &str, is_lossy: bool, why: &str) {
        self.all.extend(example.map(|example| Doubt {
            conversion: conversion.to_owned(),
            is_lossy,
            problem: Problem::new(format!("{example} {why}"), self.remedy.as_str()),
        }));
    }
}

impl Case<'_> {
    /// Why the values may not be meant as `kind`, or would change. `mark` matters only for numbers.
    pub(super) fn doubts(self, kind: &Kind, mark: DecimalMark) -> Vec<Doubt> {
        let option = type_option(self.name, &kind.to_string());
        let mut doubts =
            Doubts { remedy: format!("pass {option} to convert the column"), all: Vec::new() };
        match kind {
            Kind::Boolean => {
                let other = self.profile.booleans.first_miss.as_ref();
                doubts.add(other, "boolean", false, "is not a plain true or false");
            }
            Kind::Date | Kind::LocalTimestamp => {
                let why = "has a UTC offset, which the type does not keep";
                doubts.add(self.profile.offset.as_ref(), "offset", false, why);
            }
            _ if kind.is_number() => {
                self.spelling_doubts(kind, mark, &mut doubts);
                self.rounding_doubts(kind, mark, &mut doubts);
                self.separator_doubts(mark, &mut doubts);
            }
            _ => {}
        }
        doubts.all
    }

    fn spelling_doubts(self, kind: &Kind, mark: DecimalMark, doubts: &mut Doubts) {
        let numbers = self.numbers(mark);
        for (oddity, example) in &numbers.odd {
            let currency;
            let (conversion, is_lossy, why) = match oddity {
                Oddity::LeadingZero => ("leading-zero", true, "has a leading zero"),
                Oddity::PlusSign => ("plus-sign", false, "has a plus sign"),
                Oddity::Currency(symbol) => {
                    currency = format!("currency-{symbol}");
                    (currency.as_str(), true, "has a currency symbol")
                }
                Oddity::Punctuation => ("label", false, "may be a label"),
                Oddity::Quoted => ("json-string", false, "is a JSON string"),
                Oddity::Padding => ("leading-zero", false, "has a leading zero"),
                Oddity::TextCell => ("text-cell", false, "is text in the workbook"),
            };
            doubts.add(Some(example), conversion, is_lossy, why);
        }
        let is_float = matches!(kind, Kind::Float | Kind::Double);
        if !(is_float && numbers.is_real()) {
            let why = "may be a code rather than a number with an exponent";
            doubts.add(numbers.code.as_ref(), "code", true, why);
        }
        if !is_float {
            // Spreadsheets save long identifiers as 1.23457E+15.
            let why = "has an exponent, so it may have been rounded";
            doubts.add(numbers.exponent.as_ref(), "exponent", false, why);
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
        doubts.add(integer.as_ref(), "rounded-integer", true, &why);
        // Whoever writes exponents means doubles, whose last digits are often noise.
        if *kind == Kind::Float || !(numbers.needs_double || numbers.code.is_some()) {
            doubts.add(fraction.as_ref(), "rounded-fraction", false, &why);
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
            doubts.add(Some(example), "identifier", false, why);
        }
        if mark == DecimalMark::Comma && profile.may_be_lists() && !self.conventions.marks[1] {
            doubts.remedy = "pass --decimal-separator , to read numbers".to_owned();
            let why = "may be a list or a number with a decimal comma";
            doubts.add(Some(example), "list", false, why);
        }
    }
}
