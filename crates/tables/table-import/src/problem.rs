//! Errors in the input files, each with its remedy.

use crate::ImportError;
use std::fmt::{self, Display};

/// Longest value that a message quotes, in characters.
const QUOTED_CHARS_MAX: usize = 40;

/// Why a file cannot be imported, and what to do about it.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) message: String,
    pub(crate) remedy: String,
    /// The options that settle it, if it is a question.
    pub(crate) answers: Vec<Answer>,
}

/// An option of the import that settles a question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The option's name, without dashes.
    pub option: &'static str,
    /// `None` for a switch.
    pub value: Option<String>,
    /// What it does, as it follows "to": "leave them out". Empty if the value says it.
    pub effect: String,
}

impl Answer {
    pub(crate) fn new(
        option: &'static str,
        value: impl Into<String>,
        effect: impl Into<String>,
    ) -> Self {
        Self { option, value: Some(value.into()), effect: effect.into() }
    }

    pub(crate) fn switch(option: &'static str, effect: impl Into<String>) -> Self {
        Self { option, value: None, effect: effect.into() }
    }

    /// Gives a column a type.
    pub(crate) fn typed(column: &str, kind: impl Display, effect: impl Into<String>) -> Self {
        Self::new("type", format!("{column}={kind}"), effect)
    }
}

impl Display for Answer {
    /// The option, ready to paste, and its effect.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--{}", self.option)?;
        if let Some(value) = &self.value {
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            let word = shell_word(value);
            write!(f, "{separator}{}", word.replace(char::is_control, "?"))?;
        }
        if !self.effect.is_empty() {
            write!(f, " to {}", self.effect)?;
        }
        Ok(())
    }
}

impl Problem {
    pub(crate) fn new(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { message: message.into(), remedy: remedy.into(), answers: Vec::new() }
    }

    /// Something that the file leaves open. The remedy lists the answers.
    pub(crate) fn question(
        message: impl Into<String>,
        answers: impl IntoIterator<Item = Answer>,
    ) -> Self {
        let answers = Vec::from_iter(answers);
        let listed = Vec::from_iter(answers.iter().map(Answer::to_string));
        Self { message: message.into(), remedy: format!("pass {}", listed.join(", or ")), answers }
    }

    /// Adds a remedy that is no answer, such as a change of the file.
    #[must_use]
    pub(crate) fn or(mut self, remedy: impl Display) -> Self {
        self.remedy = format!("{}, or {remedy}", self.remedy);
        self
    }

    /// A file that its own format's decoder rejects.
    pub(crate) fn damaged(cause: impl Display) -> Self {
        Self::new(
            format!("cannot read the file: {cause}"),
            "check that the file is complete, or export it again",
        )
    }

    /// Prefixes the message with a position, such as a line or a column.
    #[must_use]
    pub(crate) fn at(mut self, position: impl Display) -> Self {
        self.message = format!("{position}: {}", self.message);
        self
    }

    pub(crate) fn in_file(self, name: &str) -> ImportError {
        self.at(name).into()
    }
}

impl From<Problem> for ImportError {
    fn from(problem: Problem) -> Self {
        let Problem { message, remedy, answers } = problem;
        Self::InvalidFile { message, remedy, answers }
    }
}

/// Text from a file, shortened and with control characters escaped so that a terminal can show it.
pub fn printable(text: &str) -> String {
    let mut rendered = String::new();
    for (at, c) in text.chars().enumerate() {
        match c {
            _ if at == QUOTED_CHARS_MAX => return rendered + "...",
            c if c.is_control() => rendered.extend(c.escape_debug()),
            c => rendered.push(c),
        }
    }
    rendered
}

/// A word as it must be typed in a shell.
pub(crate) fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_=-./,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// The option that gives a column a type, ready to paste.
pub(crate) fn type_option(column: &str, type_name: &str) -> String {
    format!("--type {}", shell_word(&format!("{column}={type_name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_name_the_file_and_keep_their_remedy() {
        let error = Problem::new("bad", "fix it").at("line 2").in_file("a.csv");
        assert_eq!(error.to_string(), "a.csv: line 2: bad");
        assert!(matches!(error, ImportError::InvalidFile { remedy, .. } if remedy == "fix it"));
    }

    #[test]
    fn the_remedy_of_a_question_lists_its_answers() {
        let answers = [
            Answer::typed("a b", "long", "convert it"),
            Answer::new("null", "-", ""),
            Answer::switch("header", "skip it"),
        ];
        assert_eq!(
            Problem::question("why", answers).or("fix it").remedy,
            "pass --type 'a b=long' to convert it, or --null=-, or --header to skip it, or fix it"
        );
    }

    #[test]
    fn quoted_text_is_safe_to_print_and_paste() {
        assert_eq!(printable("a\x1b[31m\n"), r"a\u{1b}[31m\n");
        assert_eq!(printable(&"ä".repeat(50)), "ä".repeat(40) + "...");
        assert_eq!(type_option("id", "long"), "--type id=long");
        assert_eq!(type_option("it's", "long"), r"--type 'it'\''s=long'");
    }
}
