//! Stable codes, with parameters, for the errors, warnings and findings that a program must tell
//! apart: the console to say what to click, and the doctor and the CLI to choose a remedy.
//!
//! [`Code`] declares them. A [`Diagnostic`] carries one beside its message, in a JSON field or in
//! the [`header`]. [`clients`] lists the known clients, whose defects cause some of them.
//! A [`Warning`] can only be made with one of the codes of [`Advice`].
//!
//! **Invariant:** a code and its parameters keep their meaning, and a recipient's diagnostic says
//! nothing that its message does not.

mod advice;
pub mod clients;
mod code;
pub mod header;
mod warning;

pub use advice::Advice;
pub use code::Code;
pub use warning::Warning;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa::openapi::{Object, ObjectBuilder, Type};

/// Identifies the cause of an error, warning or finding, whose wording may change.
///
/// The admin API and the CLI's JSON have a list of them in the field `diagnostics`. Errors of S3,
/// Delta Sharing and the Iceberg catalog have that list as JSON in the response header
/// `lakeport-diagnostics`. Many messages have none: a client shows
/// the message unless it knows the code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Diagnostic {
    /// The name of a [`Code`], which may be one of a newer server.
    #[schema(schema_with = code_schema)]
    pub code: String,
    /// The values of the code's parameters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
    /// The passage of a message or warning that is worded for the command line, and that a client
    /// may replace with its own words. If it is absent, the client's words replace `remedy`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
}

/// The codes of messages that reach an API as plain text: from the table readers, from another
/// node, or from control state. Their advice has no parameters.
const IN_PLAIN_TEXT: [Code<'static>; 5] = [
    Code::FeatureLevelTooLow,
    Code::RewriteNeeded,
    Code::RowsDependOnRecipient,
    Code::TableClosed,
    Code::UnreadableColumn,
];

impl Diagnostic {
    /// For a message that contains [`Code::advice`].
    pub fn inline(code: Code<'_>) -> Self {
        Self { advice: code.advice(), ..code.into() }
    }

    /// The diagnostics of messages that were passed on as plain text. Each is recognised by the
    /// advice that its message took from [`Code::advice`], so rewording can't separate the two.
    pub fn find_in(texts: &[impl AsRef<str>]) -> impl Iterator<Item = Self> {
        let all = IN_PLAIN_TEXT.into_iter().map(Self::inline);
        all.filter(|one| texts.iter().any(|text| text.as_ref().contains(&one.advice)))
    }

    /// Whether it has this code, with any parameters.
    pub fn is(&self, code: Code<'_>) -> bool {
        self.code == code.name()
    }
}

impl From<Code<'_>> for Diagnostic {
    fn from(code: Code<'_>) -> Self {
        Self { code: code.name().to_owned(), parameters: code.parameters(), advice: String::new() }
    }
}

/// Quotes a user's text for a command that a message suggests. The result can be part of a longer word.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_-.:,@+=/".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// A count with its noun: "1 row", "2 rows".
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// The description lists the codes: clients generated from an `enum` would reject new ones.
fn code_schema() -> Object {
    ObjectBuilder::new().schema_type(Type::String).description(Some(code::DESCRIPTION)).build()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_has_the_code_its_parameters_and_its_advice() {
        assert_eq!(json!(Diagnostic::from(Code::TableClosed)), json!({"code": "TableClosed"}));
        let option = Diagnostic::inline(Code::ImportOption { option: "null" });
        let expected =
            json!({"code": "ImportOption", "parameters": {"option": "null"}, "advice": "--null"});
        assert_eq!(json!(option), expected);
    }

    #[test]
    fn advice_is_quoted_and_parameters_are_not() {
        let copy =
            Diagnostic::inline(Code::DeleteProtected { share: "a", schema: "$s", table: "it's" });
        assert!(copy.advice.contains(r" --table '$s'/'it'\''s' "), "{}", copy.advice);
        assert_eq!(copy.parameters["table"], "it's");
    }

    #[test]
    fn advice_is_found_in_a_message_that_was_wrapped() {
        for code in IN_PLAIN_TEXT {
            let texts = ["other".to_owned(), format!("table 't': cause; {}.", code.advice())];
            assert_eq!(Vec::from_iter(Diagnostic::find_in(&texts)), [Diagnostic::inline(code)]);
        }
        assert_eq!(Diagnostic::find_in(&["the table is closed"]).count(), 0);
    }
}
