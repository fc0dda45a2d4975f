//! `lakeport share activity --usage`: what each recipient has used, for an invoice.

use super::text::{plain, print_warnings, recipient_text};
use crate::admin::human_bytes;
use crate::output::table;
use crate::{ClientError, Context};
use lakeport_admin_api::{self as api, Usage, UsageCounts, UsageQuery, UsageRow};

const COUNT_HEADINGS: [&str; 5] =
    ["QUERIES", "FILES LISTED", "ROWS LISTED", "BYTES LISTED", "DOWNLOADED"];

pub(super) async fn run(
    alias: &str,
    query: &UsageQuery,
    is_csv: bool,
    context: &Context,
) -> Result<(), ClientError> {
    if is_csv && context.out.json {
        return Err(ClientError::usage("--csv and --json are two formats", "pass one of them"));
    }
    let api = context.api(alias)?;
    if is_csv {
        let export = api.call(&api::EXPORT_SHARE_USAGE, [], query).await?;
        // Printing adds the last line feed again.
        let lines = export.csv.strip_suffix('\n').unwrap_or(&export.csv);
        context.out.verbatim("UsageExport", &(), || lines.to_owned())?;
        return print_warnings(context, &export.warnings);
    }
    let usage = api.call(&api::GET_SHARE_USAGE, [], query).await?;
    if !context.out.json {
        context
            .out
            .note(&format!("usage from {} until before {}, in UTC", usage.since, usage.until));
    }
    context.out.result("Usage", &usage, || text(&usage, query.by_table))?;
    if let Some(note) = unknown_note(&usage.total).filter(|_| !context.out.json) {
        context.out.note(&note);
    }
    print_warnings(context, &usage.warnings)
}

fn text(usage: &Usage, has_tables: bool) -> String {
    let line = |period: &str, recipient: String, name: String, counts: &UsageCounts| {
        let names = [period.to_owned(), recipient].into_iter().chain(has_tables.then_some(name));
        names.map(|name| plain(&name)).chain(count_cells(counts)).collect::<Vec<String>>()
    };
    let of_row = |row: &UsageRow| {
        let recipient = recipient_text(&row.recipient, row.description.as_deref(), row.removed);
        let names = [&row.share, &row.schema, &row.table].into_iter().flatten();
        let name = Vec::from_iter(names.map(String::as_str)).join(".");
        line(row.period.as_deref().unwrap_or("total"), recipient, name, &row.counts)
    };
    // With one row each, the recipients' totals would repeat the rows.
    let has_sums = usage.rows.len() > usage.recipients.len();
    let totals = usage.recipients.iter().filter(|_| has_sums);
    let total = line("total", "all recipients".to_owned(), String::new(), &usage.total);
    let mut headings = vec!["PERIOD", "RECIPIENT"];
    headings.extend(has_tables.then_some("TABLE"));
    headings.extend(COUNT_HEADINGS);
    table(&headings, usage.rows.iter().chain(totals).map(of_row).chain([total]))
}

/// A `+` marks a number that leaves out something unknown.
fn count_cells(counts: &UsageCounts) -> [String; COUNT_HEADINGS.len()] {
    let mark = |is_partial: bool| if is_partial { "+" } else { "" };
    let lacks_files = counts.queries_without_listing > 0;
    let lacks_rows = lacks_files || counts.files_without_row_count > 0;
    [
        counts.queries.to_string(),
        format!("{}{}", counts.files_listed, mark(lacks_files)),
        format!("{}{}", counts.rows_listed, mark(lacks_rows)),
        format!("{}{}", human_bytes(counts.bytes_listed), mark(lacks_files)),
        human_bytes(counts.bytes_downloaded),
    ]
}

fn unknown_note(total: &UsageCounts) -> Option<String> {
    let n_queries = total.queries_without_listing;
    let n_files = total.files_without_row_count;
    (n_queries > 0 || n_files > 0).then(|| {
        format!(
            "+: more by an unknown amount. Queries without a listing, such as Iceberg loads: {n_queries}. \
             Files without a row count: {n_files}"
        )
    })
}
