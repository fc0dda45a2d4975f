//! Prints audit records, for `admin audit search` and `share activity --records`.

use crate::admin::human_bytes;
use crate::local_time::local;
use crate::{ClientError, Context};
use lakeport_admin_api::{
    AUDIT_PAGE_MAX, Access, AccessChange, AuditExport, AuditPage, AuditRecord, AuditWarning,
    AuditWarningKind,
};
use lakeport_diagnostics::Advice;
use serde_json::Value;
use std::collections::BTreeSet;

const HEADINGS: [&str; 10] =
    ["TIME", "WHO", "ACTION", "ON", "VERSION", "OUTCOME", "BYTES", "LATENCY", "ADDRESS", "DETAIL"];

const LIMIT_DEFAULT: u64 = 100;
/// Names of each list of columns that a row shows.
const COLUMNS_MAX: usize = 6;
/// Changes of a record that its row shows.
const CHANGES_MAX: usize = 3;

/// Text of a client, so that it can't move the cursor, break the line or reorder it.
pub(super) fn plain(text: &str) -> String {
    crate::output::escaped(text, &[])
}

/// A recipient in a summary. A token of a share is known by its description.
pub(super) fn recipient_text(name: &str, description: Option<&str>, is_removed: bool) -> String {
    let notes = Vec::from_iter(description.into_iter().chain(is_removed.then_some("removed")));
    if notes.is_empty() { name.to_owned() } else { format!("{name} ({})", notes.join(", ")) }
}

pub(super) fn millis(ms: f64) -> String {
    format!("{ms:.1} ms")
}

/// What is left of a page once its records are printed.
struct Printed {
    n_records: u64,
    next_page_token: Option<String>,
    warnings: Vec<AuditWarning>,
}

/// Prints up to `limit` records, or all for 0, a page at a time. `fetch` gets the page size and the page token.
pub(super) async fn print_records(
    context: &Context,
    limit: Option<u64>,
    fetch: impl AsyncFn(u32, Option<String>) -> Result<AuditPage, ClientError>,
) -> Result<(), ClientError> {
    let print = async |size, token| {
        let AuditPage { records, next_page_token, warnings } = fetch(size, token).await?;
        context.out.list("AuditRecord", &records, &HEADINGS, row)?;
        Ok(Printed { n_records: records.len() as u64, next_page_token, warnings })
    };
    print_pages(context, limit, print).await
}

/// As [`print_records`], but all records are the default.
pub(super) async fn print_csv(
    context: &Context,
    limit: Option<u64>,
    fetch: impl AsyncFn(u32, Option<String>) -> Result<AuditExport, ClientError>,
) -> Result<(), ClientError> {
    let print = async |size, token| {
        let AuditExport { csv, records, next_page_token, warnings } = fetch(size, token).await?;
        // Printing adds the last line feed again.
        if let Some(lines) = csv.strip_suffix('\n') {
            context.out.verbatim("AuditExport", &(), || lines.to_owned())?;
        }
        Ok(Printed { n_records: records, next_page_token, warnings })
    };
    print_pages(context, limit.or(Some(0)), print).await
}

async fn print_pages(
    context: &Context,
    limit: Option<u64>,
    print: impl AsyncFn(u32, Option<String>) -> Result<Printed, ClientError>,
) -> Result<(), ClientError> {
    let n_max = limit.unwrap_or(LIMIT_DEFAULT);
    let mut left = if n_max == 0 { u64::MAX } else { n_max };
    let mut token = None;
    let mut warnings = Vec::new();
    loop {
        let size = u32::try_from(left).map_or(AUDIT_PAGE_MAX, |left| left.min(AUDIT_PAGE_MAX));
        let page = print(size, token).await?;
        for warning in page.warnings {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        left = left.saturating_sub(page.n_records);
        token = page.next_page_token;
        if token.is_none() || left == 0 {
            break;
        }
    }
    if token.is_some() {
        let message = format!("these are only the newest {n_max} records; --limit 0 prints all");
        // A program that gave no limit takes the output for the whole result.
        if context.out.json && limit.is_none() {
            warnings.push(AuditWarning { node: None, kind: AuditWarningKind::Truncated, message });
        } else {
            context.out.note(&message);
        }
    }
    print_warnings(context, &warnings)
}

/// On stderr, and with `--json` also as objects.
pub(super) fn print_warnings(
    context: &Context,
    warnings: &[AuditWarning],
) -> Result<(), ClientError> {
    for warning in warnings {
        context.out.warn(Advice::AuditGap, plain(&warning.message));
        if context.out.json {
            let object = serde_json::json!({ "node": warning.node, "cause": warning.kind, "message": warning.message });
            context.out.result("AuditWarning", &object, String::new)?;
        }
    }
    Ok(())
}

/// The fields of what was created or removed, or those that changed.
fn change_text(change: &AccessChange) -> String {
    let fields = |access: &Option<Access>| {
        let json = serde_json::to_value(access).unwrap_or_default();
        let mut fields = json.as_object().cloned().unwrap_or_default();
        for name in ["sourceId", "bucketId", "binding", "policy"] {
            fields.remove(name);
        }
        fields
    };
    let text = |value: Option<&Value>| match value {
        None => "none".to_owned(),
        Some(Value::String(digest)) if digest.starts_with("sha256:") => {
            digest.chars().take(15).collect()
        }
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    let old = fields(&change.before);
    let new = fields(&change.after);
    let sign = match (&change.before, &change.after) {
        (None, _) => '+',
        (_, None) => '-',
        _ => '~',
    };
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let terms = names.into_iter().filter_map(|name| match (old.get(name), new.get(name)) {
        (old, new) if sign != '~' || (old == new && name == "source") => {
            Some(format!(" {name}={}", text(new.or(old))))
        }
        (old, new) => (old != new).then(|| format!(" {name}={}->{}", text(old), text(new))),
    });
    format!("{sign}{} {}{}", change.object, change.name, terms.collect::<String>())
}

fn columns_text(label: &str, names: &[String]) -> Option<String> {
    let (shown, rest) = names.split_at(names.len().min(COLUMNS_MAX));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!shown.is_empty()).then(|| format!("{label} {}{more}", shown.join(",")))
}

fn row(record: &AuditRecord) -> Vec<String> {
    let who = record.principal.as_ref().or(record.recipient.as_ref()).or(record.user.as_ref());
    let who = who.cloned().or_else(|| record.access_key.as_ref().map(|key| format!("key:{key}")));
    let on = match (&record.share, &record.schema, &record.table) {
        (Some(share), Some(schema), Some(table)) => format!("{share}.{schema}.{table}"),
        (Some(share), ..) => share.clone(),
        _ if record.through.is_some() => record.source.clone().unwrap_or_default(),
        _ => {
            record.path.as_ref().map(|path| format!("{} {path}", record.method)).unwrap_or_default()
        }
    };
    let status = record.http_status.map(|status| format!(" ({status})")).unwrap_or_default();
    let purpose = record.purpose.as_ref().map(ToString::to_string);
    let mut details = Vec::from_iter(record.through.clone().or(purpose));
    details.extend(record.reason.iter().chain(&record.detail).cloned());
    details.extend(columns_text("columns", &record.columns));
    details.extend(columns_text("masked", &record.masked_columns));
    details.extend(columns_text("withheld", &record.withheld_columns));
    let has_list = [&record.columns, &record.masked_columns, &record.withheld_columns]
        .iter()
        .any(|names| !names.is_empty());
    if let Some(others) =
        record.other_columns.as_ref().filter(|_| has_list && record.through.is_none())
    {
        details.push(format!("other columns {others}"));
    }
    details.extend(record.changes.iter().take(CHANGES_MAX).map(change_text));
    if record.changes.len() > CHANGES_MAX {
        let more = record.changes.len() - CHANGES_MAX;
        details.push(format!("{more} more changes (--json lists them)"));
    }
    let cells = [
        local(&record.time),
        who.unwrap_or_else(|| "-".to_owned()),
        record.action.clone().unwrap_or_else(|| record.api.clone()),
        on,
        record.version.map(|version| version.to_string()).unwrap_or_default(),
        format!("{}{status}", record.outcome),
        human_bytes(record.bytes),
        millis(record.latency_ms),
        record.address.clone().unwrap_or_default(),
        details.join("; "),
    ];
    cells.iter().map(|cell| plain(cell)).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(super::plain("é\n\x1b[2J\u{202e}"), "é\\n\\u{1b}[2J\\u{202e}");
    }
}
