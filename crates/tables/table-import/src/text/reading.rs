//! Decides how a column's values are read into its type, whether that was inferred, given, or is the table's.
//!
//! **Invariant:** a choice between two readings is a question, unless an option, the column's own values or the table's first
//! import settle it.

use super::choices::ColumnChoice;
use super::layout::is_typed;
use super::number::{DecimalMark, Number, Oddity};
use super::temporal::DateOrder;
use super::verdict::{Case, Reading, format_answers, mark_answers};
use crate::columns::Kind;
use crate::notes::Notes;
use crate::problem::{Answer, Problem, shell_word, type_option};
use lakeport_diagnostics::Advice;

impl Case<'_> {
    /// How to read the values as `kind`, and what to store for later imports. Asks if the values can be read in two ways, or
    /// would change. `is_given` says that `--type` names the column, which allows a change.
    pub(super) fn reading(
        self,
        kind: &Kind,
        is_given: bool,
        notes: &Notes,
    ) -> (Reading, ColumnChoice) {
        let mut reading = Reading::default();
        let settled = if kind.is_number() {
            self.mark().and_then(|mark| {
                reading.mark = mark;
                self.check_mark(mark, notes)
            })
        } else if matches!(kind, Kind::Date | Kind::Timestamp | Kind::LocalTimestamp) {
            self.order().and_then(|order| {
                reading.order = Some(order);
                self.check_order(order, notes)
            })
        } else {
            reading.empty = self.profile.nulls.empty();
            Ok(ColumnChoice::default())
        };
        let mut choice = match settled {
            Ok(choice) => choice,
            Err(question) => {
                self.ask(notes, question);
                return (reading, ColumnChoice::default());
            }
        };
        let numbers = self.numbers(reading.mark);
        choice.one_decimal = kind.is_number()
            && !is_given
            && reading.mark == DecimalMark::Point
            && numbers.n_one_decimal == self.profile.n_values
            && numbers.n_one_decimal > 1;
        // Returns whether a conversion still needs an answer.
        let mut is_open = |conversion: &str| {
            if is_given {
                choice.conversions.insert(conversion.to_owned());
            }
            !is_given && !self.allows(conversion)
        };
        for doubt in self.doubts(kind, reading.mark) {
            if is_open(&doubt.conversion) {
                let message = format!("{}, and the column is {kind}", doubt.message);
                self.ask(notes, self.type_question(message, kind, doubt.answer));
            }
        }
        for (name, Problem { message, remedy, .. }) in self.cautions(kind, reading) {
            if !self.is_nested && is_open(name) {
                let confirm = Answer::typed(self.name, kind, "import it so");
                self.ask(notes, Problem::question(message, [confirm]).or(remedy));
            }
        }
        let padded =
            self.profile.padded.as_ref().filter(|_| *kind == Kind::Text && !self.is_nested);
        if let Some(example) = padded.filter(|_| is_open("spaces")) {
            let text = format!(
                "column '{}': {example} has spaces around it, which are kept. Pass {} to confirm",
                self.name,
                type_option(self.name, "string")
            );
            notes.warn(Advice::ValuesAsWritten, text);
        }
        self.check_currencies(kind, reading.mark, notes);
        self.check_nulls(kind, &mut choice, notes);
        (reading, choice)
    }

    /// Whether the table's first import allowed a conversion.
    fn allows(self, conversion: &str) -> bool {
        self.stored().is_some_and(|stored| stored.conversions.contains(conversion))
    }

    /// Asks whether values are converted to `kind`.
    pub(super) fn type_question(
        self,
        message: String,
        kind: &Kind,
        other: Option<Answer>,
    ) -> Problem {
        let mut answers = Vec::from_iter(other);
        if !self.is_nested {
            let is_local = *kind == Kind::Timestamp && self.profile.local.is_some();
            let effect = if is_local { "read such times as UTC" } else { "convert it" };
            answers.push(Answer::typed(self.name, kind, effect));
            if is_local && self.profile.zoned.is_none() {
                let effect = "make it a column of times without a zone";
                answers.push(Answer::typed(self.name, Kind::LocalTimestamp, effect));
            }
        }
        self.question(message, answers)
    }

    /// A question that keeping the column as text answers too.
    pub(super) fn question(self, message: String, mut answers: Vec<Answer>) -> Problem {
        if !self.is_nested {
            answers.push(Answer::typed(self.name, Kind::Text, "keep it as text"));
        }
        if answers.is_empty() {
            return Problem::new(message, "correct the value: a nested field cannot be converted");
        }
        Problem::question(message, answers)
    }

    pub(super) fn ask(self, notes: &Notes, question: Problem) {
        notes.ask(question.at(format_args!("column '{}'", self.name)));
    }

    fn tell(self, notes: &Notes, text: &str) {
        notes.info(format!("Column '{}': {text}", self.name));
    }

    /// Fails if the mark is a guess. Shows by example how separators other than a plain decimal point are read.
    fn check_mark(self, mark: DecimalMark, notes: &Notes) -> Result<ColumnChoice, Problem> {
        let profile = self.profile;
        let numbers = self.numbers(mark);
        let is_given = self.options.decimal_mark.is_some();
        if let Some(example) = profile.two_numbers.as_ref().or(numbers.punctuated.as_ref()) {
            if !is_given && self.is_mark_guessed(mark) {
                let message =
                    format!("{example} is ambiguous: it can be read in more than one way");
                return Err(self.question(message, mark_answers(example)));
            }
            let number = Number::parse(&example.text, mark);
            if let Some(number) =
                number.filter(|_| mark == DecimalMark::Comma || numbers.n_grouped > 0)
            {
                self.tell(notes, &format!("{example} is read as {}", number.plain()));
            }
        }
        let is_known = is_given || profile.proves_mark() || profile.two_numbers.is_some();
        Ok(ColumnChoice {
            decimal_separator: is_known.then_some(mark),
            grouped: is_given || numbers.n_grouped > 0,
            ..ColumnChoice::default()
        })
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

    /// Fails if the order is a guess.
    fn check_order(self, order: DateOrder, notes: &Notes) -> Result<ColumnChoice, Problem> {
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
            if !is_certain {
                let message =
                    format!("{example} is ambiguous: the day or the month may come first");
                return Err(self.question(message, format_answers(example)));
            }
            let pattern = match order {
                DateOrder::DayFirst => "day/month/year",
                DateOrder::MonthFirst => "month/day/year",
            };
            self.tell(notes, &format!("{example} is read as {pattern}"));
        }
        Ok(ColumnChoice {
            date_order: (is_proven || profile.two_dates.is_some()).then_some(order),
            ..ColumnChoice::default()
        })
    }

    /// Amounts in different currencies are never made plain numbers, even with `--type`.
    fn check_currencies(self, kind: &Kind, mark: DecimalMark, notes: &Notes) {
        let odd = self.numbers(mark).odd.iter();
        let mut currencies = odd.filter(|(oddity, _)| matches!(oddity, Oddity::Currency(_)));
        if kind.is_number()
            && let (Some((_, one)), Some((_, other))) = (currencies.next(), currencies.next())
        {
            let message = format!("{one} and {other} have different currencies");
            self.ask(notes, self.question(message, Vec::new()));
        }
    }

    /// A remembered `--null` applies where its text can be no value, or where the column had it in the first import.
    fn check_nulls(self, kind: &Kind, choice: &mut ColumnChoice, notes: &Notes) {
        let profile = self.profile;
        let is_text = matches!(kind, Kind::Text | Kind::Binary);
        for example in profile.nulls.declared.iter().filter(|one| is_text || is_typed(&one.text)) {
            let conversion = format!("null-{}", example.text);
            if !self.options.stored.reuses_nulls {
                choice.conversions.insert(conversion);
            } else if !self.allows(&conversion) {
                let message =
                    format!("{example} may be a value, or null as in the table's first import");
                let answers = [
                    Answer::new("null", example.text.as_str(), "read it as null"),
                    Answer::new("null", r"\N", "keep it"),
                ];
                self.ask(notes, Problem::question(message, answers));
            }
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
