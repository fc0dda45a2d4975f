//! Questions about values that are stored as the file has them, but may not be what its author saw or meant.
//!
//! Unlike [`super::doubts`], they never change a column's type. `--type` confirms them, also for later imports.

use super::number::{DecimalMark, Number};
use super::temporal::{self, DateOrder};
use super::verdict::{Case, Reading};
use crate::columns::Kind;
use crate::problem::Problem;

impl Case<'_> {
    /// Each caution's name among the column's stored conversions, and its cause with the remedy other than `--type`.
    pub(super) fn cautions(self, kind: &Kind, reading: Reading) -> Vec<(&'static str, Problem)> {
        let profile = self.profile;
        let is_text = *kind == Kind::Text;
        let formatted =
            profile.disguised.as_ref().or(profile.decorated.as_ref().filter(|_| is_text));
        let formatted = formatted.map(|example| {
            Problem::new(
                format!("{example} has a number format with which Excel shows something else"),
                "save the sheet as CSV to import what it shows",
            )
        });
        // Exact types have a doubt about any exponent. Beside fractions, it is a measurement.
        let is_whole =
            matches!(kind, Kind::Float | Kind::Double) && !self.numbers(reading.mark).has_fractions;
        let shortened = profile.shortened.as_ref().filter(|_| is_text || is_whole);
        let shortened = shortened.map(|example| {
            Problem::new(
                format!("{example} may be an identifier that a spreadsheet rounded"),
                "import the workbook itself, or export the column with the number format 0",
            )
        });
        let contradicted = match reading.order {
            Some(order) => self.contradicted_order(order),
            None => self.contradicted_mark(reading.mark).filter(|_| kind.is_number()),
        };
        let all = [
            ("number-format", formatted),
            ("exponent", shortened),
            ("mixed-conventions", contradicted),
        ];
        all.into_iter().filter_map(|(name, text)| Some((name, text?))).collect()
    }

    fn contradicted_mark(self, mark: DecimalMark) -> Option<Problem> {
        let example = self.profile.two_numbers.as_ref()?;
        let number = Number::parse(&example.text, mark)?.plain();
        let (other, name) = match mark {
            DecimalMark::Point => (1, "commas"),
            DecimalMark::Comma => (0, "points"),
        };
        // With the option, the other column is the one that is asked about.
        (self.conventions.marks[other] && self.options.decimal_mark.is_none()).then(|| {
            Problem::new(
                format!("{example} would be {number}, but another column has decimal {name}"),
                "write all numbers in one way",
            )
        })
    }

    fn contradicted_order(self, order: DateOrder) -> Option<Problem> {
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
            Problem::new(
                format!("{example} would be {this}, but other dates have the {first} first"),
                "give the right pattern with --date-format",
            )
        })
    }
}
