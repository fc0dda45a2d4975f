//! Audit records and usage as CSV (RFC 4180) that is safe to open in a spreadsheet.

use lakeport_admin_api::{AuditRecord, Usage, UsageCounts, UsageRow};
use serde_json::{Value, json};

/// Every field of a record, by its name in JSON.
const HEADINGS: [&str; 47] = [
    "time",
    "event",
    "principal",
    "recipient",
    "action",
    "outcome",
    "source",
    "share",
    "schema",
    "table",
    "user",
    "detail",
    "reason",
    "changes",
    "through",
    "columns",
    "maskedColumns",
    "withheldColumns",
    "otherColumns",
    "address",
    "api",
    "method",
    "path",
    "httpStatus",
    "resource",
    "version",
    "bytes",
    "latencyMs",
    "firstByteMs",
    "userAgent",
    "accessKey",
    "location",
    "sourceId",
    "shareId",
    "recipientId",
    "tokenId",
    "queryId",
    "requestId",
    "revision",
    "node",
    "id",
    "purpose",
    "tokenDescription",
    "filesListed",
    "bytesListed",
    "rowsListed",
    "filesWithoutRowCount",
];

/// The fields of a row of usage.
const USAGE_NAMES: [&str; 8] =
    ["period", "recipient", "description", "removed", "recipientId", "share", "schema", "table"];
const USAGE_COUNTS: [&str; 7] = [
    "queries",
    "filesListed",
    "bytesListed",
    "rowsListed",
    "filesWithoutRowCount",
    "queriesWithoutListing",
    "bytesDownloaded",
];

/// A report with its headings. Every line says whether the report is complete, so that a saved file still does.
pub(super) fn usage(usage: &Usage) -> String {
    let headings = [&["line"][..], &USAGE_NAMES, &USAGE_COUNTS, &["complete"]].concat();
    let mut csv = headings.join(",") + "\r\n";
    let mut add_line = |line: &str, row: Option<&UsageRow>, counts: UsageCounts| {
        let row = json!(row);
        let counts = json!(counts);
        let mut cells = vec![line.to_owned()];
        cells.extend(USAGE_NAMES.map(|name| cell(&row[name])));
        cells.extend(USAGE_COUNTS.map(|name| cell(&counts[name])));
        cells.push(usage.complete.to_string());
        csv.push_str(&cells.join(","));
        csv.push_str("\r\n");
    };
    for row in &usage.rows {
        add_line("usage", Some(row), row.counts);
    }
    for row in &usage.recipients {
        add_line("recipientTotal", Some(row), row.counts);
    }
    add_line("total", None, usage.total);
    csv
}

/// The lines of a page. Lists are written as JSON.
pub(super) fn lines(records: &[AuditRecord], has_headings: bool) -> String {
    let mut csv = String::new();
    let mut add_line = |cells: [String; HEADINGS.len()]| {
        csv.push_str(&cells.join(","));
        csv.push_str("\r\n");
    };
    if has_headings {
        add_line(HEADINGS.map(str::to_owned));
    }
    for record in records {
        let json = json!(record);
        add_line(HEADINGS.map(|heading| cell(&json[heading])));
    }
    csv
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => quoted(text),
        other => quoted(&other.to_string()),
    }
}

/// A text that a spreadsheet would take for a formula gets an apostrophe in front. So does a text that begins with one,
/// so that a reader can remove it again.
fn quoted(text: &str) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    let guard = if is_formula || text.starts_with(['\t', '\r', '\n', '\'']) { "'" } else { "" };
    // A terminal would act on control characters.
    let is_escaped = |c: char| c.is_control() && !matches!(c, '\t' | '\r' | '\n');
    let mut cell = format!("\"{guard}");
    for c in text.chars() {
        match c {
            '"' => cell.push_str("\"\""),
            _ if is_escaped(c) => cell.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => cell.push(c),
        }
    }
    cell + "\""
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_field_of_a_record_has_a_column() {
        let mut document = lakeport_admin_api::Document::default();
        document.add(&lakeport_admin_api::SEARCH_AUDIT, false);
        let document = json!(document.build());
        let fields = document["components"]["schemas"]["AuditRecord"]["properties"].as_object();
        let fields: BTreeSet<&str> = fields.unwrap().keys().map(String::as_str).collect();
        assert_eq!(fields, BTreeSet::from(HEADINGS));
    }

    #[test]
    fn no_cell_is_a_formula() {
        for (text, expected) in [
            ("=1+1", r#""'=1+1""#),
            (" @a", r#""' @a""#),
            ("'a", r#""''a""#),
            ("a,\"b\"\n=c", "\"a,\"\"b\"\"\n=c\""),
            ("\x1b[2J", r#""\u001b[2J""#),
        ] {
            assert_eq!(quoted(text), expected);
        }
    }
}
