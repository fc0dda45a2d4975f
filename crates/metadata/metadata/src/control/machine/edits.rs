//! Runs a command under a precondition, and records what it changed.

use super::change::{Applied, Change, check_basis};
use super::edit_level::level_of;
use super::nodes::require_level;
use super::{COMMAND_VERSION, check, dispatch};
use crate::control::edits::{EDIT_BYTES_MAX, revision_at, slot};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{Command, Edit};
use prost::Message;

pub(super) fn apply(change: &mut Change<'_>, edit: Edit) -> Applied {
    let command = Command::read(edit.command).ok().filter(|c| c.version == COMMAND_VERSION);
    let kind = command.and_then(|c| c.kind).filter(|kind| !matches!(kind, Kind::Edit(_)));
    let kind = kind.ok_or_else(|| check::invalid("an edit needs a command of another kind"))?;
    if let Some(level) = level_of(&kind) {
        require_level(change, level)?;
    }
    let current = revision_at(change.rows(), &edit.required_key)?;
    check_basis(edit.based_on.as_ref(), current, "the object")?;
    let mut record = edit.record.unwrap_or_default();
    let before = revision_at(change.rows(), &record.key)?.unwrap_or(0);
    let outcome = dispatch(change, kind)?;
    let after = revision_at(change.rows(), &record.key)?.unwrap_or(0);
    // That nothing has changed is known only for the revision that the proposer compared with.
    let is_reliable = record.previous_revision == before || !record.changes.is_empty();
    (record.previous_revision, record.revision, record.edited_ms) =
        (before, after, change.now_ms());
    if after > before && is_reliable && record.encoded_len() <= EDIT_BYTES_MAX {
        change.put(&slot(after), &record);
    }
    Ok(outcome)
}
