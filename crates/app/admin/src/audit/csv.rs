//! Audit records as CSV (RFC 4180) that is safe to open in a spreadsheet.

use lakeport_admin_api::AuditRecord;
use serde_json::Value;

/// Every field of a record, by its name in JSON.
const HEADINGS: [&str; 41] = [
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
];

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
        let json = serde_json::json!(record);
        add_line(HEADINGS.map(|heading| cell(&json[heading])));
    }
    csv
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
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
        document.add(&lakeport_admin_api::SEARCH_AUDIT);
        let document = serde_json::json!(document.build());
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
