//! The errors of retention.

use lakeport_table_read::{Error, StoreError};

/// Logs the cause, since whoever writes or reads an object can do nothing but try again.
pub(super) fn not_now(error: impl std::fmt::Display) -> lakeport_object::Error {
    tracing::warn!(%error, "the promised files of a shared table can't be determined");
    lakeport_object::Error::Unavailable { what: "the promised files of a shared table".to_owned() }
}

pub(super) fn unavailable(error: impl std::fmt::Display) -> Error {
    StoreError::Unavailable { what: format!("the retained files: {error}") }.into()
}
