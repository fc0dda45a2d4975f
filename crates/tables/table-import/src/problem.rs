//! Errors in the input files, each with its remedy.

use crate::ImportError;

/// Longest value that a message quotes, in characters.
const QUOTED_CHARS_MAX: usize = 40;

/// Why a file cannot be imported, and what to do about it.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) message: String,
    pub(crate) remedy: String,
}

impl Problem {
    pub(crate) fn new(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { message: message.into(), remedy: remedy.into() }
    }

    /// A file that its own format's decoder rejects.
    pub(crate) fn damaged(cause: impl std::fmt::Display) -> Self {
        Self::new(
            format!("cannot read the file: {cause}"),
            "check that the file is complete, or export it again",
        )
    }

    /// Prefixes the message with a position, such as a line or a column.
    #[must_use]
    pub(crate) fn at(mut self, position: impl std::fmt::Display) -> Self {
        self.message = format!("{position}: {}", self.message);
        self
    }

    pub(crate) fn in_file(self, name: &str) -> ImportError {
        self.at(name).into()
    }
}

impl From<Problem> for ImportError {
    fn from(problem: Problem) -> Self {
        Self::InvalidFile { message: problem.message, remedy: problem.remedy }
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
    let is_plain = |c: char| c.is_alphanumeric() || "_=-./".contains(c);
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
    fn quoted_text_is_safe_to_print_and_paste() {
        assert_eq!(printable("a\x1b[31m\n"), r"a\u{1b}[31m\n");
        assert_eq!(printable(&"ä".repeat(50)), "ä".repeat(40) + "...");
        assert_eq!(type_option("id", "long"), "--type id=long");
        assert_eq!(type_option("it's", "long"), r"--type 'it'\''s=long'");
    }
}
