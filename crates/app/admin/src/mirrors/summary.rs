//! Mirrored tables in health and metrics. Health may be read without credentials, so it only counts them.

use super::snapshot::Snapshot;
use lakeport_admin_api::MirrorState;
use lakeport_diagnostics::counted;
use lakeport_jobs::Gauges;
use std::cmp::Reverse;

/// Tables that have series of their own.
const SERIES_MAX: usize = 100;

fn count(snapshot: &Snapshot, state: &MirrorState) -> u64 {
    snapshot.tables().filter(|one| one.state() == *state).count() as u64
}

pub(super) fn problems(snapshot: &Snapshot) -> Vec<String> {
    let faults = [
        (MirrorState::Gone, "no process follows"),
        (MirrorState::Stopped, "an error has stopped"),
        (MirrorState::Failing, "rounds keep failing for"),
        (MirrorState::Lagging, "the source is far ahead of"),
    ];
    let mut lines = Vec::new();
    for (state, fault) in faults {
        if let n_tables @ 1.. = count(snapshot, &state) {
            lines.push(format!(
                "{fault} {}: `lakeport table mirrors ALIAS --stale` prints the cause and the remedy",
                counted(n_tables, "mirrored table")
            ));
        }
    }
    lines
}

pub(super) fn gauges(snapshot: &Snapshot) -> Gauges {
    use MirrorState::{Copying, Current, Failing, Gone, Idle, Lagging, Retrying, Stopped};
    let mut gauges = Gauges::default();
    for state in [Current, Copying, Retrying, Idle, Lagging, Failing, Stopped, Gone] {
        let n_tables = count(snapshot, &state) as f64;
        gauges.set("lakeport_mirrored_tables", &[("state", state.as_str())], n_tables);
    }
    let mut tables = Vec::from_iter(snapshot.tables());
    tables.sort_by_cached_key(|one| {
        let state = one.state();
        (!state.is_stale(), state == Idle, Reverse(one.lag_seconds()))
    });
    for one in tables.into_iter().take(SERIES_MAX) {
        let path = one.place().path();
        let table = ("table", path.as_str());
        let state = one.state();
        let code = one.table.error.as_ref().map_or("", |error| error.code.as_str());
        let source = one.table.source.as_str();
        let labels = [table, ("source", source), ("state", state.as_str()), ("error", code)];
        gauges.set("lakeport_mirrored_table_info", &labels, 1);
        if let Some(seconds) = one.lag_seconds() {
            gauges.set("lakeport_mirrored_table_lag_seconds", &[table], seconds as f64);
        }
    }
    gauges
}
