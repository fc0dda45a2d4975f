//! Tells declarative edits, by `apply` or `PUT`, from those of other commands, so that a routine run undoes no emergency measure.
//!
//! The record of an edit names its editor, to which a declarative edit adds a suffix.

use crate::access::edits::NARROWED;
use crate::error::AdminError;
use crate::request::with_context;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::{ControlView, Recipient};

/// The suffix of an edit that a declaration asks for.
pub(super) const APPLIED: &str = " (apply)";
/// The suffix of an edit that leaves a recipient suspended until its properties and its shares have both changed.
pub(super) const INTERRUPTED: &str = " (apply, unfinished)";

/// Lines of one object that its sentence quotes.
const LINES_MAX: usize = 3;

/// Gives the next edits of this request a suffix.
pub(super) fn mark_edits(suffix: &str) {
    with_context(|context| {
        let editor = context.editor.trim_end_matches(APPLIED).trim_end_matches(INTERRUPTED);
        context.editor = format!("{editor}{suffix}");
        Some(())
    });
}

/// Whether `apply` has suspended a recipient only for a while, and nobody has changed it since.
pub(super) fn is_interrupted(
    view: &ControlView,
    recipient: &Recipient,
) -> Result<bool, AdminError> {
    if !recipient.is_suspended {
        return Ok(false);
    }
    let edits = view.edits_since(&Object::Recipient(recipient.id), recipient.revision - 1)?;
    Ok(edits.recorded.first().is_some_and(|last| last.edited_by.ends_with(INTERRUPTED)))
}

/// Describes how a declaration `widens` access to an object, if another command has narrowed it since it was last applied.
pub(super) fn undone_change(
    view: &ControlView,
    object: &Object,
    subject: &str,
    widens: &[String],
) -> Result<Option<String>, AdminError> {
    if widens.is_empty() {
        return Ok(None);
    }
    let edits = view.edits_since(object, 0)?.recorded.into_iter();
    let mut by_others = edits.take_while(|edit| {
        ![APPLIED, INTERRUPTED].iter().any(|suffix| edit.edited_by.ends_with(suffix))
    });
    if !by_others.any(|edit| edit.changes.iter().any(|line| line == NARROWED)) {
        return Ok(None);
    }
    let mut lines = widens[..widens.len().min(LINES_MAX)].join("; ");
    if let more @ 1.. = widens.len().saturating_sub(LINES_MAX) {
        lines = format!("{lines}; and {more} more");
    }
    Ok(Some(format!(
        "Another command has narrowed the access of {subject}, and the declaration widens it: {lines}."
    )))
}
