//! When the recipients of a share see commits.

use lakeport_proto::control::{self as row, publishing::Mode};
use lakeport_settings_core::parse;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Bytes of the name of a branch or tag. Every table of the share has a copy.
const REFERENCE_BYTES_MAX: usize = 255;

/// Which version of each table is the latest for recipients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Publishing {
    /// The table's own.
    #[default]
    Immediate,
    /// The one that the owner last published.
    Manual,
    /// The last one that is at least this old.
    Delayed(Duration),
    /// The snapshot of this Iceberg branch or tag.
    Reference(String),
}

impl From<Option<row::Publishing>> for Publishing {
    fn from(row: Option<row::Publishing>) -> Self {
        match row.and_then(|row| row.mode) {
            None => Self::Immediate,
            Some(Mode::Manual(_)) => Self::Manual,
            Some(Mode::DelaySecs(secs)) => Self::Delayed(Duration::from_secs(secs)),
            Some(Mode::Reference(name)) => Self::Reference(name),
        }
    }
}

impl From<Publishing> for row::Publishing {
    fn from(publishing: Publishing) -> Self {
        let mode = match publishing {
            Publishing::Immediate => None,
            Publishing::Manual => Some(Mode::Manual(true)),
            Publishing::Delayed(delay) => Some(Mode::DelaySecs(delay.as_secs())),
            Publishing::Reference(name) => Some(Mode::Reference(name)),
        };
        Self { mode }
    }
}

impl FromStr for Publishing {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.split_once(':')) {
            ("immediate", _) => Ok(Self::Immediate),
            ("manual", _) => Ok(Self::Manual),
            (_, Some(("delay", delay))) => parse::duration(delay, "1s", "366d").map(Self::Delayed),
            (_, Some(("ref", name))) if (1..=REFERENCE_BYTES_MAX).contains(&name.len()) => {
                Ok(Self::Reference(name.to_owned()))
            }
            _ => Err("expected immediate, manual, delay:DURATION or ref:BRANCH_OR_TAG".to_owned()),
        }
    }
}

impl fmt::Display for Publishing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Immediate => f.write_str("immediate"),
            Self::Manual => f.write_str("manual"),
            Self::Delayed(delay) => write!(f, "delay:{}", parse::interval_text(delay.as_secs())),
            Self::Reference(name) => write!(f, "ref:{name}"),
        }
    }
}

impl Publishing {
    /// As text, unless it is the default.
    pub fn text(&self) -> Option<String> {
        (*self != Self::Immediate).then(|| self.to_string())
    }
}
