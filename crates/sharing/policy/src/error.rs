//! Constructors of the errors that all stages return.

use lakeport_table_read::Error;

/// Wraps a failure that no request or table should be able to cause.
pub fn internal(error: impl std::fmt::Display) -> Error {
    let what = error.to_string();
    Error::Internal { what }
}

/// Refuses options that do not fit their table.
pub fn invalid(what: String) -> Error {
    Error::InvalidView { what }
}
