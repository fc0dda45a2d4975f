//! Decides how a column's values are read into its type, whether that was inferred, given, or is the table's.
//!
//! **Invariant:** a choice between two readings is a warning, unless an option, the column's own values or the table's first
//! import settle it.

use super::choices::ColumnChoice;
use super::number::{DecimalMark, Number, Oddity};
use super::temporal::DateOrder;
use super::verdict::{Case, Reading, format_options, sentence};
use crate::columns::Kind;
use crate::notes::Notes;
use crate::problem::{Problem, shell_word, type_option};

/// What happens to a value that the column's type would change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    /// `--type` names the column.
    Convert,
    /// An error if information is lost, or else a warning.
    Refuse,
    /// For folder names.
    Warn,
    /// A warning without an option: `--type` cannot name a nested field.
    WarnNested,
}

impl Case<'_> {
    /// How to read the values as `kind`, and what to store for later imports. Fails if the values
    /// can be read in two ways, or would lose information.
    pub(super) fn reading(
        self,
        kind: &Kind,
        policy: Policy,
        notes: &Notes,
    ) -> Result<(Reading, ColumnChoice), Problem> {
        let mut reading = Reading::default();
        let mut choice = ColumnChoice::default();
        let in_column = |problem: Problem| problem.at(format_args!("column '{}'", self.name));
        if kind.is_number() {
            reading.mark = self.mark().map_err(in_column)?;
            choice = self.report_mark(reading.mark, notes);
        } else if matches!(kind, Kind::Date | Kind::Timestamp | Kind::LocalTimestamp) {
            let order = self.order().map_err(in_column)?;
            reading.order = Some(order);
            choice = self.report_order(order, notes);
        }
        let allowed = self.stored().map(|stored| &stored.conversions);
        for doubt in self.doubts(kind, reading.mark) {
            let Problem { message, remedy } = doubt.problem;
            let text = format!("{message}, and the column is {kind}");
            match policy {
                Policy::Convert => {
                    choice.conversions.insert(doubt.conversion);
                }
                _ if allowed.is_some_and(|allowed| allowed.contains(&doubt.conversion)) => {}
                Policy::Refuse if doubt.is_lossy => {
                    let remedy = format!(
                        "correct the value, pass {} to keep it as text, or {remedy}",
                        type_option(self.name, "string")
                    );
                    return Err(in_column(Problem::new(text, remedy)));
                }
                Policy::WarnNested => self.warn(notes, &format!("{text}, so it is converted")),
                _ => self.warn(notes, &format!("{text}, so it is converted. To confirm, {remedy}")),
            }
        }
        for (name, text) in self.cautions(kind, reading, choice.guessed) {
            if policy == Policy::Convert {
                choice.conversions.insert(name.to_owned());
            } else if policy != Policy::WarnNested
                && !allowed.is_some_and(|allowed| allowed.contains(name))
            {
                let option = type_option(self.name, &kind.to_string());
                self.warn(notes, &format!("{text}, or pass {option} to confirm"));
            }
        }
        self.report_losses(kind, reading.mark, notes);
        Ok((reading, choice))
    }

    fn tell(self, notes: &Notes, text: &str) {
        notes.info(format!("Column '{}': {text}", self.name));
    }

    fn warn(self, notes: &Notes, text: &str) {
        notes.warn(format!("column '{}': {text}", self.name));
    }

    /// Shows by example how separators other than a plain decimal point are read.
    fn report_mark(self, mark: DecimalMark, notes: &Notes) -> ColumnChoice {
        let profile = self.profile;
        let numbers = self.numbers(mark);
        let is_given = self.options.decimal_mark.is_some();
        let guessed = !is_given && self.is_mark_guessed(mark);
        let example = profile.two_numbers.as_ref().or(numbers.punctuated.as_ref());
        let read = example.and_then(|example| {
            let number = Number::parse(&example.text, mark)?.plain();
            Some(format!("{example} is read as {number}"))
        });
        let (this, other) = mark.chars();
        match read {
            Some(read) if guessed => {
                let text = format!(
                    "{read}, which is a guess. Pass --decimal-separator {this} to confirm it, or else \
                     --decimal-separator {other} or {}",
                    type_option(self.name, "string")
                );
                self.warn(notes, &text);
            }
            Some(read) if mark == DecimalMark::Comma || numbers.n_grouped > 0 => {
                self.tell(notes, &read);
            }
            _ => {}
        }
        let is_known = is_given || profile.proves_mark() || profile.two_numbers.is_some();
        ColumnChoice {
            decimal_separator: is_known.then_some(mark),
            grouped: is_given || numbers.n_grouped > 0,
            guessed,
            ..ColumnChoice::default()
        }
    }

    fn is_mark_guessed(self, mark: DecimalMark) -> bool {
        let profile = self.profile;
        let numbers = self.numbers(mark);
        let is_usual = self.is_usual_mark(mark);
        // 205,310,411 is one number or three.
        let example = numbers.punctuated.as_ref();
        let has_commas = example.is_some_and(|example| example.text.contains(','));
        if mark == DecimalMark::Point && has_commas && numbers.fraction == 0 && !is_usual {
            return true;
        }
        if profile.two_numbers.is_none() {
            return false;
        }
        let stored = self.stored().and_then(|stored| stored.decimal_separator);
        let others_prove = |mark| self.conventions.marks == DecimalMark::BOTH.map(|m| m == mark);
        let others_differ =
            DecimalMark::BOTH.into_iter().any(|other| other != mark && others_prove(other));
        match stored {
            _ if profile.delimiters.len() > 1 => true,
            _ if profile.proves_mark() => stored.is_some_and(|stored| stored != mark),
            Some(_) => !is_usual || others_differ,
            // Only commas as delimiters and points in other columns together leave no doubt.
            None => {
                profile.delimiters != [Some(b',')]
                    || numbers.n_grouped > 0
                    || !others_prove(DecimalMark::Point)
            }
        }
    }

    fn report_order(self, order: DateOrder, notes: &Notes) -> ColumnChoice {
        let profile = self.profile;
        let is_proven = profile.dates[0].n_hits != profile.dates[1].n_hits;
        let stored = self.stored().and_then(|stored| stored.date_order);
        let others_differ = self.conventions.orders == DateOrder::BOTH.map(|other| other != order);
        let is_certain = if is_proven {
            stored.is_none_or(|stored| stored == order) && profile.delimiters.len() == 1
        } else {
            stored.is_some() && self.reliable().is_some() && !others_differ
        };
        if let Some(example) = &profile.two_dates {
            let read = match order {
                DateOrder::DayFirst => format!("{example} is read as day/month/year"),
                DateOrder::MonthFirst => format!("{example} is read as month/day/year"),
            };
            let options = sentence(&format_options(example));
            if is_certain {
                self.tell(notes, &read)
            } else {
                self.warn(notes, &format!("{read}, which is a guess. {options}"))
            }
        }
        ColumnChoice {
            date_order: (is_proven || profile.two_dates.is_some()).then_some(order),
            guessed: profile.two_dates.is_some() && !is_certain,
            ..ColumnChoice::default()
        }
    }

    /// What the type drops even if it was given.
    fn report_losses(self, kind: &Kind, mark: DecimalMark, notes: &Notes) {
        let profile = self.profile;
        let keep = type_option(self.name, "string");
        let has_time =
            matches!(kind, Kind::Date | Kind::Timestamp | Kind::LocalTimestamp | Kind::Time);
        if let Some(example) = profile.truncated.as_ref().filter(|_| has_time) {
            let text =
                format!("{example} is truncated to microseconds. Pass {keep} to keep every digit");
            self.warn(notes, &text);
        }
        let odd = self.numbers(mark).odd.iter();
        let mut currencies = odd.filter(|(oddity, _)| matches!(oddity, Oddity::Currency(_)));
        if kind.is_number()
            && let (Some((_, one)), Some((_, other))) = (currencies.next(), currencies.next())
        {
            let text = format!("{one} and {other} have different currencies, which are dropped");
            self.warn(notes, &text);
        }
        let keeps_nan = matches!(kind, Kind::Float | Kind::Double);
        let nan = profile.nan.as_ref().filter(|_| !keeps_nan);
        match (profile.marker.as_ref().or(nan), kind) {
            (Some(marker), Kind::Text | Kind::Binary) => {
                let word = shell_word(&marker.text);
                let text =
                    format!("{marker} is kept as text. Pass --null {word} to read it as null");
                self.tell(notes, &text);
            }
            (Some(marker), _) => self.tell(notes, &format!("{marker} is read as null")),
            (None, _) => {}
        }
    }
}
