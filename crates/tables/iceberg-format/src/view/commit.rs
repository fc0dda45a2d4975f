use super::draft::Draft;
use super::{ViewMetadata, ViewRequirement, ViewUpdate};
use crate::error::Error;
use crate::json::check_length;
use crate::requirement::same_uuid;
use lakeport_types::TimestampMs;

#[derive(Clone, Debug, PartialEq)]
pub enum CommittedView {
    /// The updates change nothing. The response is the current metadata, and no file is written.
    Unchanged,
    /// The content of the view's new metadata file.
    Changed(Box<ViewMetadata>),
}

/// Builds the next metadata of a view, as [`crate::commit`] does for tables.
pub fn commit_view(
    current: Option<&ViewMetadata>,
    requirements: &[ViewRequirement],
    updates: &[ViewUpdate],
    now: TimestampMs,
) -> Result<CommittedView, Error> {
    let current = current.ok_or(Error::NotFound)?;
    for ViewRequirement(uuid) in requirements {
        same_uuid("view UUID", *uuid, current.uuid)?;
    }
    let view = updated(current, updates, now)?;
    Ok(if view == *current {
        CommittedView::Unchanged
    } else {
        CommittedView::Changed(Box::new(view))
    })
}

/// `base` after `updates`.
pub(super) fn updated(
    base: &ViewMetadata,
    updates: &[ViewUpdate],
    now: TimestampMs,
) -> Result<ViewMetadata, Error> {
    let mut draft = Draft::new(base, now);
    for (at, update) in updates.iter().enumerate() {
        let applied = draft.apply(update);
        applied.map_err(|e| e.within(format_args!("updates[{at}]")))?;
    }
    let view = draft.finish()?;
    check_length(view.to_json())?;
    Ok(view)
}
