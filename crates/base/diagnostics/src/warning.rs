//! Warnings. Each has a declared [`Advice`] code, and none predicts a leak, a loss or a wrong value:
//! such a hazard is avoided, refused, or needs a confirmation.

use crate::Advice;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display};
use std::ops::Deref;
use utoipa::ToSchema;

/// Advice about an operation that went ahead. The text ends with its code in brackets, as in `… [TokenExpiresSoon]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct Warning(String);

impl Warning {
    pub fn new(code: Advice, message: impl Display) -> Self {
        Self(format!("{message} [{}]", code.name()))
    }

    /// Returns the warning with `subject: ` in front.
    #[must_use]
    pub fn about(&self, subject: impl Display) -> Self {
        Self(format!("{subject}: {}", self.0))
    }

    /// Whether the warning has this code.
    pub fn is(&self, code: Advice) -> bool {
        self.parts().is_some_and(|(_, name)| name == code.name())
    }

    /// The text without its code.
    pub fn message(&self) -> &str {
        self.parts().map_or(&self.0, |(message, _)| message)
    }

    fn parts(&self) -> Option<(&str, &str)> {
        self.0.strip_suffix(']')?.rsplit_once(" [")
    }
}

impl Deref for Warning {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for Warning {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_warning_is_text_that_ends_with_its_code() {
        let warning = Warning::new(Advice::PartialResult, "a [b] is missing").about("t");
        assert_eq!(json!(warning), json!("t: a [b] is missing [PartialResult]"));
        assert_eq!(warning.message(), "t: a [b] is missing");
        assert!(warning.is(Advice::PartialResult));
        assert!(!warning.is(Advice::UnoptimisedBuild));
    }
}
