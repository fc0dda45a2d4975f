//! Prints audit records, for `admin audit search` and `share activity --records`.

use crate::admin::human_bytes;
use crate::local_time::local;
use crate::{ClientError, Context};
use lakeport_admin_api::{AUDIT_PAGE_MAX, AuditPage, AuditRecord, AuditWarning};

const HEADINGS: [&str; 10] = [
    "TIME", "WHO", "ACTION", "ON", "VERSION", "OUTCOME", "BYTES", "LATENCY", "ADDRESS", "DETAIL",
];

/// Text of a client, so that it can't move the cursor, break the line or reorder it.
pub(super) fn plain(text: &str) -> String {
    crate::output::escaped(text, &[])
}

pub(super) fn millis(ms: f64) -> String {
    format!("{ms:.1} ms")
}

/// Prints up to `limit` records, or all for 0, a page at a time. `fetch` gets the page size and the page token.
pub(super) async fn print_records(
    context: &Context,
    limit: u64,
    fetch: impl AsyncFn(u32, Option<String>) -> Result<AuditPage, ClientError>,
) -> Result<(), ClientError> {
    let mut left = if limit == 0 { u64::MAX } else { limit };
    let (mut token, mut warnings) = (None, Vec::new());
    loop {
        let size = u32::try_from(left).map_or(AUDIT_PAGE_MAX, |left| left.min(AUDIT_PAGE_MAX));
        let page = fetch(size, token).await?;
        context
            .out
            .list("AuditRecord", &page.records, &HEADINGS, row)?;
        for warning in page.warnings {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        left = left.saturating_sub(page.records.len() as u64);
        token = page.next_page_token;
        if token.is_none() || left == 0 {
            break;
        }
    }
    if token.is_some() {
        context.out.note(&format!(
            "these are the newest {limit} records; --limit 0 prints all"
        ));
    }
    print_warnings(context, &warnings)
}

/// On stderr, and with `--json` also as objects.
pub(super) fn print_warnings(
    context: &Context,
    warnings: &[AuditWarning],
) -> Result<(), ClientError> {
    for warning in warnings {
        context.out.warning(&plain(&warning.message));
        if context.out.json {
            let object = serde_json::json!({ "node": warning.node, "cause": warning.kind, "message": warning.message });
            context.out.result("AuditWarning", &object, String::new)?;
        }
    }
    Ok(())
}

fn row(record: &AuditRecord) -> Vec<String> {
    let who = record.recipient.as_ref().or(record.principal.as_ref());
    let who = who
        .cloned()
        .or_else(|| record.access_key.as_ref().map(|key| format!("key:{key}")));
    let on = match (&record.share, &record.schema, &record.table) {
        (Some(share), Some(schema), Some(table)) => format!("{share}.{schema}.{table}"),
        (Some(share), ..) => share.clone(),
        _ => record
            .path
            .as_ref()
            .map(|path| format!("{} {path}", record.method))
            .unwrap_or_default(),
    };
    let status = record
        .http_status
        .map(|status| format!(" ({status})"))
        .unwrap_or_default();
    let details: Vec<&str> = [&record.reason, &record.detail]
        .into_iter()
        .flatten()
        .map(String::as_str)
        .collect();
    let cells = [
        local(&record.time),
        who.unwrap_or_else(|| "-".to_owned()),
        record.action.clone().unwrap_or_else(|| record.api.clone()),
        on,
        record
            .version
            .map(|version| version.to_string())
            .unwrap_or_default(),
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
        assert_eq!(
            super::plain("é\n\x1b[2J\u{202e}"),
            "é\\n\\u{1b}[2J\\u{202e}"
        );
    }
}
