//! The line that is printed about a table.

use super::Mirror;
use super::round::{Round, State};
use lakeport_client::ClientError;
use lakeport_types::format_size;
use serde_json::json;
use std::time::Duration;

const INDENT: &str = "         ";

pub(super) struct Line<'a> {
    pub(super) name: &'a str,
    pub(super) round: &'a Round,
    pub(super) state: State,
    pub(super) error: Option<&'a ClientError>,
    /// Whether the table's previous line had this state too.
    pub(super) is_repeated: bool,
}

impl Line<'_> {
    pub(super) fn print(&self, mirror: &Mirror<'_>) -> Result<(), ClientError> {
        let Self { name, round, .. } = self;
        let out = mirror.context.out;
        let state = self.state.word();
        let lag = round.behind_since_ms.get().map(|since_ms| {
            Duration::from_millis(mirror.now_ms().saturating_sub(since_ms)).as_secs_f64()
        });
        let mut object = json!(round);
        object["table"] = (*name).into();
        object["state"] = state.into();
        object["lagSeconds"] = lag.into();
        let Some(error) = self.error else {
            if !round.warnings.borrow().is_empty() {
                object["warnings"] = json!(*round.warnings.borrow());
            }
            let text = format!("{state:<8} {name}: {}", counts(round, lag));
            return out.done("MirrorRound", &object, &text);
        };
        object["status"] = "error".into();
        object["error"] = error.to_json()["error"].take();
        let remedy = error.remedy();
        let details = match self.state {
            // Under a writer that keeps committing, every round ends so.
            State::Unconfirmed if self.is_repeated => counts(round, lag),
            State::Unconfirmed => {
                format!("{}\n{INDENT}{error}\n{INDENT}{remedy}", counts(round, lag))
            }
            State::Waiting if mirror.args.follow => error.to_string(),
            _ => format!("{error}\n{INDENT}{remedy}"),
        };
        let text = format!("{:<8} {name}: {}", state.to_uppercase(), details.trim_end());
        out.result("MirrorRound", &object, || text)
    }
}

fn counts(round: &Round, lag: Option<f64>) -> String {
    let commits = round.commits.get();
    let files = round.files.get();
    let bytes = format_size(round.bytes.get());
    let mut parts = vec![format!("commits {commits}, files {files} ({bytes})")];
    parts.extend(
        Some(round.pending_files.get()).filter(|n| *n > 0).map(|n| format!("at least {n} to go")),
    );
    parts
        .extend(Some(round.deleted_files.get()).filter(|n| *n > 0).map(|n| format!("deleted {n}")));
    parts.extend(lag.map(|seconds| format!("lag {seconds:.1} s")));
    parts.join(", ")
}
