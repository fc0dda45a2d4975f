//! `lakeport admin audit search --by-reader`: who read a table or a column.

use super::text::{plain, print_warnings};
use crate::local_time::local;
use crate::{ClientError, Context};
use lakeport_admin_api::{AuditReader, AuditReaders, ColumnExposure};

const HEADINGS: [&str; 9] =
    ["COLUMN", "READER", "TYPE", "TABLE", "THROUGH", "RECORDS", "FIRST", "LAST", "ADDRESSES"];

pub(super) fn print(
    context: &Context,
    found: &AuditReaders,
    column: Option<&str>,
) -> Result<(), ClientError> {
    let headings = &HEADINGS[usize::from(column.is_none())..];
    context.out.list("AuditReader", &found.readers, headings, cells)?;
    if let Some(column) = column.filter(|_| !found.readers.is_empty()).map(plain) {
        if !found.is_column_listed {
            context.out.note(&format!(
                "no record lists the column '{column}', so check its spelling: a reader of the table's files counts for any column"
            ));
        }
        if found.readers.iter().any(|row| row.column == Some(ColumnExposure::Unknown)) {
            context.out.note(&format!(
                "unknown: the record does not list '{column}'; the table lacked a column of this name then, or an earlier release wrote the record"
            ));
        }
    }
    print_warnings(context, &found.warnings)
}

fn cells(row: &AuditReader) -> Vec<String> {
    let column = row.column.as_ref().map(ToString::to_string);
    let cells = [
        row.reader.clone(),
        row.reader_type.clone(),
        row.source.clone(),
        row.through.join(","),
        row.records.to_string(),
        local(&row.first_at),
        local(&row.last_at),
        row.addresses.join(","),
    ];
    column.into_iter().chain(cells).map(|cell| plain(&cell)).collect()
}
