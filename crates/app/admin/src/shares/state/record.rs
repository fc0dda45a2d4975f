//! Builds the records of tables' states, and proposes those that have changed.

use super::derive::{Absent, Condition};
use crate::error::AdminError;
use crate::json::print_time;
use crate::recipients::bytes_of;
use lakeport_admin_api as api;
use lakeport_gateway::Gateway;
use lakeport_metadata::control::limits::{COMMAND_BYTES_MAX, TABLE_STATE_BYTES_MAX};
use lakeport_metadata::control::{
    ControlView, SharedState, SharedTable, TABLE_STATES, TableStateRow, fold_name,
};
use lakeport_proto::control::{
    ColumnChange, RecordTableStates, TableCondition, TableName, command, outcome,
};
use lakeport_sharing_pipeline::Served;
use lakeport_types::TimestampMs;
use prost::Message;
use std::collections::BTreeSet;
use uuid::Uuid;

/// How long a table is in the state `changed` after a change of its columns: long enough for a weekly load to meet it.
pub(super) const CHANGED_FOR_MS: u64 = 7 * 24 * 3_600_000;
/// Changes of columns that are kept for one table.
const CHANGES_MAX: usize = 20;
/// Bytes of the names in one list of a change. Further names are only counted.
const LIST_BYTES_MAX: usize = 2 * 1024;
/// Bytes of the names of a table's columns. The changes of a wider table are not followed.
const COLUMNS_BYTES_MAX: usize = TABLE_STATE_BYTES_MAX / 2;
/// Characters of a recorded message. Summaries decode those of all tables that are not open.
const MESSAGE_CHARS_MAX: usize = 500;
/// Rows of one command, each of which may be an event.
const ROWS_MAX: usize = 200;

/// Gives a record the columns that recipients get now, and notes how they differ from the recorded ones.
pub(super) fn follow_columns(row: &mut TableStateRow, table: &SharedTable, served: &Served) {
    row.table_id = bytes_of(table.id);
    if served.columns.iter().map(|name| name.len() + 4).sum::<usize>() > COLUMNS_BYTES_MAX {
        row.columns.clear();
        return;
    }
    let before = std::mem::replace(&mut row.columns, served.columns.clone());
    if before.is_empty() {
        return;
    }
    // A view has names of its own, so any column that it loses may still be in its table.
    let in_source = BTreeSet::from_iter(&served.source_columns);
    let (withheld, removed): (Vec<_>, Vec<_>) = difference(&before, &served.columns)
        .partition(|name| table.options.view.is_some() || in_source.contains(name));
    let mut n_omitted = 0;
    let lists = [difference(&served.columns, &before).collect(), removed, withheld];
    let [added, removed, withheld] = lists.map(|mut names: Vec<String>| {
        let n_all = names.len();
        let mut bytes = 0;
        names.retain(|name| {
            bytes += name.len() + 4;
            bytes <= LIST_BYTES_MAX
        });
        n_omitted += (n_all - names.len()) as u64;
        names
    });
    let change = ColumnChange { seen_ms: 0, added, removed, withheld, n_omitted };
    if change != ColumnChange::default() {
        row.changes.push(change);
        row.changes.drain(..row.changes.len().saturating_sub(CHANGES_MAX));
    }
}

fn difference<'a>(names: &'a [String], others: &'a [String]) -> impl Iterator<Item = String> {
    let others = BTreeSet::from_iter(others);
    names.iter().filter(move |name| !others.contains(name)).cloned()
}

pub(super) fn shown(change: &ColumnChange) -> api::ColumnChange {
    api::ColumnChange {
        seen_at: print_time(TimestampMs(change.seen_ms)),
        added: change.added.clone(),
        removed: change.removed.clone(),
        withheld: change.withheld.clone(),
        omitted: Some(change.n_omitted).filter(|n| *n > 0),
    }
}

pub(super) fn with_conditions(
    row: TableStateRow,
    schema: &str,
    name: &str,
    conditions: &[Condition],
) -> TableStateRow {
    let recorded = conditions.iter().filter(|condition| condition.state != SharedState::Open);
    let recorded = recorded.map(|condition| TableCondition {
        state: condition.state.as_str().to_owned(),
        cause: condition.cause.name().to_owned(),
        message: condition.message.chars().take(MESSAGE_CHARS_MAX).collect(),
        n_recipients: condition.n_recipients().unwrap_or(0),
    });
    TableStateRow {
        schema: schema.to_owned(),
        name: name.to_owned(),
        conditions: recorded.collect(),
        ..row
    }
}

/// The records of one share that are to be replaced or deleted.
pub(super) struct Updates {
    share: Uuid,
    rows: Vec<TableStateRow>,
    forgotten: Vec<TableName>,
}

impl Updates {
    pub(super) fn of(share: Uuid) -> Self {
        Self { share, rows: Vec::new(), forgotten: Vec::new() }
    }

    pub(super) fn put(&mut self, recorded: &TableStateRow, row: TableStateRow) {
        if row != *recorded {
            self.rows.push(row);
        }
    }

    /// Records the absent tables, and forgets those of `recorded` whose names the share no longer has.
    pub(super) fn follow_names(
        &mut self,
        view: &ControlView,
        absent: &[Absent],
        recorded: &[TableStateRow],
    ) -> Result<(), AdminError> {
        let mut names = BTreeSet::new();
        for Absent { schema, name, condition } in absent {
            names.insert((fold_name(schema), fold_name(name)));
            let old = view.table_state(self.share, schema, name)?.unwrap_or_default();
            let conditions = std::slice::from_ref(condition);
            self.put(&old, with_conditions(old.clone(), schema, name, conditions));
        }
        for TableStateRow { schema, name, .. } in recorded {
            if !names.contains(&(fold_name(schema), fold_name(name)))
                && view.table(self.share, schema, name)?.is_none()
            {
                self.forgotten.push(TableName { schema: schema.clone(), table: name.clone() });
            }
        }
        Ok(())
    }

    /// Proposes the updates, if there are any and the store can record them. Returns whether it has.
    pub(super) async fn propose(
        mut self,
        gateway: &Gateway,
        view: &ControlView,
    ) -> Result<bool, AdminError> {
        let is_empty = |updates: &Self| updates.rows.is_empty() && updates.forgotten.is_empty();
        if is_empty(&self) || !can_record(view)? || crate::plan::is_planning() {
            return Ok(false);
        }
        while !is_empty(&self) {
            let forget =
                self.forgotten.split_off(self.forgotten.len().saturating_sub(ROWS_MAX / 2));
            let mut command =
                RecordTableStates { share_id: bytes_of(self.share), rows: Vec::new(), forget };
            let mut bytes = 0;
            while command.rows.len() < ROWS_MAX
                && bytes < COMMAND_BYTES_MAX / 4
                && let Some(row) = self.rows.pop()
            {
                bytes += row.encoded_len();
                command.rows.push(row);
            }
            let command = command::Kind::RecordTableStates(command);
            if let outcome::Kind::Refused(refused) =
                gateway.metadata().propose_control(command).await?
            {
                return Err(AdminError::refused(&refused, "the states of shared tables"));
            }
        }
        Ok(true)
    }
}

/// A standby shows the records of its primary.
pub(super) fn can_record(view: &ControlView) -> Result<bool, AdminError> {
    Ok(!view.is_read_only() && view.has_level(TABLE_STATES)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_metadata::control::TableSource;

    fn follow(row: &mut TableStateRow, columns: &[String], withheld: &[String]) {
        let table = SharedTable::new(Uuid::nil(), "s", "t", TableSource::at("lake", "t"));
        let served = Served {
            version: 0,
            columns: columns.to_vec(),
            source_columns: [columns, withheld].concat(),
            property_use: None,
        };
        follow_columns(row, &table, &served);
    }

    fn names(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn a_column_that_the_source_still_has_is_withheld() {
        let mut row = TableStateRow::default();
        follow(&mut row, &names("a b c"), &[]);
        follow(&mut row, &names("c b a"), &[]);
        assert_eq!(row.changes, []);
        follow(&mut row, &names("a d"), &names("c"));
        assert_eq!(shown(&row.changes[0]).summary(), "added d; removed b; withheld c");
    }

    #[test]
    fn a_record_stays_within_its_limit() {
        let mut row = TableStateRow::default();
        for round in 0..50 {
            let wide =
                |from: usize| Vec::from_iter((from..from + 4_000).map(|n| format!("{n:040}")));
            follow(&mut row, &wide(round * 4_000), &wide(round.saturating_sub(1) * 4_000)[..2_000]);
        }
        assert_eq!(row.changes.len(), CHANGES_MAX);
        let last = &row.changes[CHANGES_MAX - 1];
        let n_named = last.added.len() + last.removed.len() + last.withheld.len();
        assert_eq!(n_named as u64 + last.n_omitted, 8_000);
        assert!(row.encoded_len() < TABLE_STATE_BYTES_MAX - 32 * 1024);
    }
}
