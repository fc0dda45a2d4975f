//! The condition of a shared table whose mirror needs an operator.

use super::derive::{Cause, Condition};
use crate::error::AdminError;
use crate::mirrors::{Place, Snapshot, may_see};
use lakeport_admin_api::{MirrorState, RemedyAction, TableRemedy};
use lakeport_gateway::Caller;
use lakeport_metadata::control::{ControlView, SharedState, SharedTable, TableStateRow};
use lakeport_settings::changes::duration_in_words;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Fault {
    Lagging,
    Failing,
    Stopped,
    Gone,
}

impl Fault {
    /// Without a snapshot, a table keeps the fault that is recorded.
    pub(crate) fn of(
        mirrors: Option<&Snapshot>,
        view: &ControlView,
        table: &SharedTable,
        recorded: &TableStateRow,
    ) -> Result<Option<Self>, AdminError> {
        let Some(mirrors) = mirrors else {
            let mut all = [Self::Lagging, Self::Failing, Self::Stopped, Self::Gone].into_iter();
            let conditions = &recorded.conditions;
            return Ok(all.find(|fault| conditions.iter().any(|one| one.cause == fault.name())));
        };
        Ok(mirrors.fault_of(view, &table.source)?.map(|state| match state {
            MirrorState::Lagging => Self::Lagging,
            MirrorState::Stopped => Self::Stopped,
            MirrorState::Gone => Self::Gone,
            _ => Self::Failing,
        }))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Lagging => "MirrorLagging",
            Self::Failing => "MirrorFailing",
            Self::Stopped => "MirrorStopped",
            Self::Gone => "MirrorGone",
        }
    }

    /// Events and lists of shares have this text, so it names neither the source nor the error.
    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::Lagging => "its mirror is far behind its source",
            Self::Failing => "its mirror keeps failing",
            Self::Stopped => "an error has stopped its mirror",
            Self::Gone => "the process that mirrors it is gone",
        }
    }

    pub(super) fn condition(self) -> Condition {
        let message = self.message().to_owned();
        Condition { state: SharedState::Stale, cause: Cause::Mirror(self), message }
    }

    pub(crate) fn remedies(self, place: &Place) -> Vec<TableRemedy> {
        let remedy = |text: &str, command| TableRemedy {
            action: RemedyAction::Manual,
            text: text.to_owned(),
            command,
            ..TableRemedy::default()
        };
        let show = remedy("To see the error and its remedy", Some(place.command()));
        let end = format!("{} --end", place.command());
        let end = remedy("If it is no longer meant to be mirrored", Some(end));
        match self {
            Self::Lagging => vec![
                remedy("Wait for it, or run its mirror with a higher --parallel", None),
                remedy("To see its lag", Some(place.command())),
            ],
            Self::Failing | Self::Stopped => vec![show, end],
            Self::Gone => {
                vec![remedy("Start `lakeport table mirror --follow` for it again", None), end]
            }
        }
    }

    /// The message with the table's source, lag and error, for a caller who may know them.
    pub(super) async fn in_full(
        self,
        caller: &Caller,
        mirrors: &Snapshot,
        place: &Place,
    ) -> Result<String, AdminError> {
        let mut text = self.message().to_owned();
        let Some(table) = mirrors.at(place).map(|one| one.shown()) else {
            return Ok(text);
        };
        if !may_see(caller, place).await? {
            return Ok(text);
        }
        let lag = table.lag_seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs);
        let lag = lag.map(|lag| format!(", lag {}", duration_in_words(lag))).unwrap_or_default();
        text = format!("{text} (source {}{lag})", table.source);
        if let Some(error) = table.error {
            text = format!("{text}: {}", error.message);
        }
        Ok(text)
    }
}
