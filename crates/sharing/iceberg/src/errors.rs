//! Errors for recipients. They name no path, column or value that a table may withhold.

use lakeport_catalog::extension::{Error, Kind};
use lakeport_table_read::Error as TableError;
use lakeport_types::{ErrorClass, HasClass};

/// Translates an error without the paths, column names and values that a table may withhold. Those
/// are only logged.
#[allow(clippy::needless_pass_by_value, reason = "for map_err")]
pub(crate) fn explain(error: TableError) -> Error {
    let (kind, message) = match (&error, error.class()) {
        (TableError::Parameter { .. }, _) => return Error::new(Kind::Forbidden, error.to_string()),
        (TableError::NotPublished { .. } | TableError::Replaced, _) => {
            return Error::new(Kind::NoSuchTable, error.to_string());
        }
        (
            TableError::FilesOverwritten { .. }
            | TableError::RowsErased { .. }
            | TableError::CopyRefused { .. }
            | TableError::ChangesUnavailable { .. }
            | TableError::ChangesExpired { .. },
            _,
        ) => {
            return Error::new(Kind::Invalid, error.to_string());
        }
        (TableError::Deadline, _) => {
            (Kind::NotNow, "this large table is still being prepared: try again in a minute")
        }
        (TableError::InvalidView { .. }, _) => {
            (Kind::Invalid, "the table is closed, because its schema has changed: ask its provider")
        }
        (_, ErrorClass::InvalidInput) => (
            Kind::Invalid,
            "the table can't be read: ask its provider, whose server log has the cause",
        ),
        (_, ErrorClass::NotFound) => (Kind::NoSuchTable, "the shared table has no data"),
        (_, ErrorClass::Unavailable | ErrorClass::Throttled) => {
            (Kind::NotNow, "the table can't be read now, try again")
        }
        _ => (Kind::Internal, "the table can't be read"),
    };
    tracing::warn!(%error, "a shared table can't be served to Iceberg clients");
    Error::new(kind, message)
}

/// Translates a failure to replace the files of an unrestricted Iceberg table.
pub(crate) fn unreplaced(error: TableError) -> Error {
    match error {
        TableError::Unsupported { what } => Error::invalid(format!(
            "the table's deleted rows or dropped columns can't be left out of its files: {what}. Ask its provider \
             to compact the table, or to share all its history"
        )),
        error => explain(error),
    }
}

/// Removes the table's name and location from an error. The original is logged.
pub(crate) fn unnamed(error: Error) -> Error {
    tracing::warn!(%error, "a shared table can't be read");
    match error.kind {
        Kind::Gone => Error::new(Kind::Gone, "the shared table has no data"),
        Kind::NotNow => Error::new(error.kind, "the table can't be read now, try again"),
        Kind::NoSuchWarehouse | Kind::NoSuchFile => {
            Error::new(Kind::NoSuchTable, "the shared table has no data")
        }
        _ => Error::new(Kind::Internal, "the table can't be read"),
    }
}

/// Translates the failure to generate a file for the S3 API.
pub(crate) fn class_of(error: &Error) -> ErrorClass {
    match error.kind {
        Kind::NotNow | Kind::Internal => ErrorClass::Unavailable,
        Kind::Forbidden => ErrorClass::Forbidden,
        _ => ErrorClass::NotFound,
    }
}

pub(crate) fn no_such_file() -> Error {
    Error::new(Kind::NoSuchFile, "the table has no such file")
}

/// Whether a later attempt may succeed.
pub(crate) fn is_transient(error: &TableError) -> bool {
    matches!(error, TableError::Deadline | TableError::Busy)
        || matches!(error.class(), ErrorClass::Unavailable | ErrorClass::Throttled)
}

pub(crate) fn removes_rows(version: u64) -> TableError {
    TableError::ChangesUnavailable {
        version,
        why: "they are not known to be only appends".to_owned(),
    }
}
