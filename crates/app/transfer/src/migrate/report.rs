//! What a run tells its user: notes, blockers, differences, progress and totals. Findings are printed as they are made.

use lakeport_client::output::escaped;
use lakeport_client::{ClientError, Output};
use serde::Serialize;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::{Duration, Instant};

/// Differences that are printed as text. JSON has all.
const PRINTED_MAX: u64 = 100;
/// Between two lines of progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Totals {
    pub(super) copied_versions: u64,
    pub(super) copied_bytes: u64,
    pub(super) updated_versions: u64,
    pub(super) removed_versions: u64,
    pub(super) compared_versions: u64,
    pub(super) compared_identities: u64,
    pub(super) compared_requests: u64,
    pub(super) differences: u64,
}

pub(super) struct Report {
    pub(super) out: Output,
    pub(super) totals: RefCell<Totals>,
    /// The items of `--skip`, and whether the plan has met them.
    skipped: BTreeMap<String, Cell<bool>>,
    blocked: RefCell<BTreeSet<String>>,
    last_progress: Cell<Instant>,
}

impl Report {
    pub(super) fn new(out: Output, skipped: &[String]) -> Self {
        Self {
            out,
            totals: RefCell::default(),
            skipped: skipped.iter().map(|item| (item.clone(), Cell::new(false))).collect(),
            blocked: RefCell::default(),
            last_progress: Cell::new(Instant::now()),
        }
    }

    fn print(&self, kind: &str, item: &str, message: impl Display) {
        let line = json!({ "item": item, "message": message.to_string() });
        let text = || escaped(&format!("{}: {item}: {message}", kind.to_lowercase()), &[]);
        // Printing the result reports a broken output.
        let _ = self.out.result(&format!("Migration{kind}"), &line, text);
    }

    /// Something that the user should know, and that does not stop the run.
    pub(super) fn note(&self, item: &str, message: impl Display) {
        self.print("Note", item, message);
    }

    pub(super) fn skips(&self, item: &str) -> bool {
        let is_met = self.skipped.get(item);
        if is_met.is_some_and(|is_met| !is_met.replace(true)) {
            self.note(item, "skipped");
        }
        is_met.is_some()
    }

    /// Stops the run after the plan, unless the item is skipped.
    pub(super) fn block(&self, item: &str, message: impl Display) {
        if !self.skips(item) {
            self.block_always(item, message);
        }
    }

    pub(super) fn block_always(&self, item: &str, message: impl Display) {
        if self.blocked.borrow_mut().insert(item.to_owned()) {
            self.print("Blocker", item, message);
        }
    }

    pub(super) fn check_plan(&self) -> Result<(), ClientError> {
        if let Some((item, _)) = self.skipped.iter().find(|(_, is_met)| !is_met.get()) {
            let message = format!("--skip {item} matches nothing; nothing was changed");
            return Err(ClientError::usage(
                message,
                "remove it, or write the item as the plan does",
            ));
        }
        let blocked = self.blocked.borrow();
        let Some(first) = blocked.first() else {
            return Ok(());
        };
        let message = format!("blockers in the plan: {}; nothing was changed", blocked.len());
        let remedy = format!(
            "change each in one of the stores, or go on without it, as with --skip '{}'",
            escaped(first, &[]).replace('\'', r"'\''")
        );
        Err(ClientError::refused(501, "MigrationBlocked", &message).with_remedy(&remedy))
    }

    pub(super) fn difference(&self, item: &str, message: impl Display) {
        let mut totals = self.totals.borrow_mut();
        totals.differences += 1;
        if self.out.json || totals.differences <= PRINTED_MAX {
            self.print("Difference", item, message);
        } else if totals.differences == PRINTED_MAX + 1 {
            self.out.note("Further differences are only counted; --json prints all.");
        }
    }

    pub(super) fn is_equal(&self) -> bool {
        self.totals.borrow().differences == 0
    }

    /// Says now and then how far a step is that moves no bytes.
    pub(super) fn progress(&self, doing: &str, done: u64, total: Option<u64>) {
        if self.last_progress.get().elapsed() < PROGRESS_EVERY {
            return;
        }
        self.last_progress.set(Instant::now());
        if self.out.json {
            let line = json!({ "doing": doing, "done": done, "total": total });
            let _ = self.out.result("Progress", &line, String::new);
        } else {
            let of = total.map(|total| format!(" of {total}")).unwrap_or_default();
            self.out.note(&format!("{doing}: {done}{of}"));
        }
    }
}
