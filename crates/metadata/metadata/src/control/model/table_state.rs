//! The states of a shared table.

pub use lakeport_proto::control::TableStateRow;

/// What recipients get of a shared table. The gravest state sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SharedState {
    /// Recipients are refused it, against its owner's intent.
    Closed,
    /// It is in the share, but not offered to recipients yet.
    Withheld,
    /// Recipients get an older state of it than its owner intends.
    Stale,
    /// Recipients have recently gained or lost columns.
    Changed,
    Open,
}

impl SharedState {
    pub const NOT_OPEN: [Self; 4] = [Self::Closed, Self::Withheld, Self::Stale, Self::Changed];

    /// Its name in rows, events, metrics and APIs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Withheld => "withheld",
            Self::Stale => "stale",
            Self::Changed => "changed",
            Self::Open => "open",
        }
    }

    pub fn named(name: &str) -> Self {
        Self::NOT_OPEN.into_iter().find(|state| state.as_str() == name).unwrap_or(Self::Open)
    }

    /// The state of a row's gravest condition.
    pub fn of(row: &TableStateRow) -> Self {
        row.conditions.first().map_or(Self::Open, |condition| Self::named(&condition.state))
    }
}
