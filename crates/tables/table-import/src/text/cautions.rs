//! Warnings about values that are stored as the file has them, but may not be what its author saw or meant.
//!
//! Unlike [`super::doubts`], they never change a column's type. `--type` confirms them, also for later imports.

use super::number::{DecimalMark, Number};
use super::temporal::{self, DateOrder};
use super::verdict::{Case, Reading};
use crate::columns::Kind;

impl Case<'_> {
    /// Each caution's name among the column's stored conversions, and its text with a remedy. `is_guess` says that the
    /// reading has a warning already.
    pub(super) fn cautions(
        self,
        kind: &Kind,
        reading: Reading,
        is_guess: bool,
    ) -> Vec<(&'static str, String)> {
        let profile = self.profile;
        let is_text = *kind == Kind::Text;
        let padded = profile.padded.as_ref().filter(|_| is_text);
        let padded = padded.map(|example| {
            format!("{example} has spaces around it, which are kept. Remove them from the file")
        });
        let formatted =
            profile.disguised.as_ref().or(profile.decorated.as_ref().filter(|_| is_text));
        let formatted = formatted.map(|example| {
            format!(
                "{example} is imported without its number format, with which Excel shows something else. Save the sheet as \
                 CSV to import what it shows"
            )
        });
        // Exact types have a doubt about any exponent. Beside fractions, it is a measurement.
        let is_whole =
            matches!(kind, Kind::Float | Kind::Double) && !self.numbers(reading.mark).has_fractions;
        let shortened = profile.shortened.as_ref().filter(|_| is_text || is_whole);
        let shortened = shortened.map(|example| {
            format!(
                "{example} may be an identifier that a spreadsheet rounded. Import the workbook itself, export the column \
                 with the number format 0"
            )
        });
        let contradicted = match reading.order {
            _ if is_guess => None,
            Some(order) => self.contradicted_order(order),
            None => self.contradicted_mark(reading.mark).filter(|_| kind.is_number()),
        };
        let all = [
            ("spaces", padded),
            ("number-format", formatted),
            ("exponent", shortened),
            ("mixed-conventions", contradicted),
        ];
        all.into_iter().filter_map(|(name, text)| Some((name, text?))).collect()
    }

    fn contradicted_mark(self, mark: DecimalMark) -> Option<String> {
        let example = self.profile.two_numbers.as_ref()?;
        let number = Number::parse(&example.text, mark)?.plain();
        let (other, name) = match mark {
            DecimalMark::Point => (1, "commas"),
            DecimalMark::Comma => (0, "points"),
        };
        // With the option, the other column is the one that gets a warning.
        (self.conventions.marks[other] && self.options.decimal_mark.is_none()).then(|| {
            format!("{example} is read as {number}, but another column has decimal {name}. Write all numbers in one way")
        })
    }

    fn contradicted_order(self, order: DateOrder) -> Option<String> {
        let example = self.profile.either_order.as_ref()?;
        // Points and `--date-format` take precedence over `order`.
        let read = temporal::parse(&example.text, Some(order), &self.options.date_formats)?;
        let day_first = temporal::parse(&example.text, Some(DateOrder::DayFirst), &[])?;
        let (other, this, first) = if read == day_first {
            (1, "day/month/year", "month")
        } else {
            (0, "month/day/year", "day")
        };
        self.conventions.seen_orders[other].then(|| {
            format!(
                "{example} is read as {this}, but other dates have the {first} first. Give the right pattern with \
                 --date-format"
            )
        })
    }
}
