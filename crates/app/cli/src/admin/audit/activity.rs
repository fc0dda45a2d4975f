//! `lakeport share activity`: who accessed shares.

use super::text::{millis, plain, print_records, print_warnings, recipient_text};
use crate::admin::human_bytes;
use crate::local_time::local;
use crate::target::{parse_alias, parse_share};
use crate::{ClientError, Context};
use lakeport_admin_api::{
    self as api, ActivityQuery, ActivityRow, AuditPage, SourceReader, UsageQuery,
};
use lakeport_diagnostics::Advice;

const HEADINGS: [&str; 12] = [
    "FROM",
    "SHARE",
    "TABLE",
    "RECIPIENT",
    "QUERIES",
    "READS",
    "BYTES",
    "REFUSED",
    "VERSIONS",
    "READ P99",
    "LAST",
    "ADDRESSES",
];

pub(crate) const READER_HEADINGS: [&str; 8] =
    ["SHARE", "TABLE", "RECIPIENT", "SOURCE", "COLUMNS", "ROWS", "HISTORY", "CAN READ"];

/// Show who queried and downloaded shared tables, or each recipient's usage for an invoice
#[derive(clap::Args)]
#[command(
    override_usage = "lakeport share activity ALIAS[/SHARE] [OPTIONS]",
    before_help = "Examples:
  lakeport share activity here
  lakeport share activity here/analytics-share --table HR.employees --since 7d
  lakeport share activity here --source s3://analytics/payroll --column salary --since 30d
  lakeport share activity here --recipient acme --since 12h --interval 1h
  lakeport share activity here --usage month --since 2026-01 --until 2026-02 --csv
  lakeport share activity here/analytics-share --records --limit 0 --json",
    after_help = "TIME is a duration before now (12h, 7d), a date in UTC (2026-01-31), or RFC 3339 (2026-01-31T09:00:00+01:00).
With --usage it is a date or a month (2026-01) in UTC. The doctor's requests appear only with --records.
A warning says when a node could not be asked, or when records of the period were dropped or have expired.
This command is about recipients. `lakeport table access` and `lakeport admin audit search --by-reader` also show users."
)]
pub(crate) struct Args {
    /// Alias of the store, or ALIAS/SHARE
    #[arg(required = true, num_args = 1..=2, value_name = "ALIAS[/SHARE]")]
    target: Vec<String>,
    /// Only this share; it may have been removed since
    #[arg(long)]
    share: Option<String>,
    /// Only this table: TABLE or SCHEMA.TABLE
    #[arg(long)]
    table: Option<String>,
    /// The recipients of this table and their reads, under any name in any share: s3://BUCKET/PATH or [ALIAS/]WAREHOUSE/NAMESPACE/TABLE
    #[arg(long, value_name = "TABLE")]
    source: Option<String>,
    /// Only queries in which this column was visible or masked, or may have been; needs a share, --table or --source
    #[arg(long)]
    column: Option<String>,
    /// Only this recipient: its name or ID, or the ID or description of a share's token
    #[arg(long)]
    recipient: Option<String>,
    /// Start of the period (default: 7d, or this month with --usage)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// End of the period, which is left out (default: now)
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Split the summary into periods of this length, such as 1h or 1d
    #[arg(long, value_name = "DURATION", conflicts_with = "records")]
    interval: Option<String>,
    /// Print each request, newest first, instead of the summary
    #[arg(long, visible_alias = "raw")]
    records: bool,
    /// Most records to print; 0 prints all (default: 100)
    #[arg(long, requires = "records")]
    limit: Option<u64>,
    /// Print each recipient's usage by UTC day or month, with totals; it is kept for three years
    #[arg(
        long,
        value_name = "PERIOD",
        value_parser = ["day", "month"],
        conflicts_with_all = ["table", "source", "column", "interval", "records"]
    )]
    usage: Option<String>,
    /// Split the usage by table
    #[arg(long, requires = "usage")]
    by_table: bool,
    /// Print the usage as CSV
    #[arg(long, requires = "usage")]
    csv: bool,
}

pub(crate) async fn run(args: Args, context: &Context) -> Result<(), ClientError> {
    let (alias, share) = match &args.target[..] {
        [alias] if !alias.trim_end_matches('/').contains('/') => (parse_alias(alias)?, args.share),
        _ if args.share.is_some() => {
            return Err(ClientError::usage(
                "the share is named twice",
                "write ALIAS/SHARE, or ALIAS --share SHARE",
            ));
        }
        words => {
            let (name, _) = parse_share(words, 0, "ALIAS or ALIAS/SHARE")?;
            (name.alias, Some(name.share))
        }
    };
    if let Some(interval) = args.usage {
        let query = UsageQuery {
            since: args.since,
            until: args.until,
            interval: Some(interval.into()),
            share,
            recipient: args.recipient,
            by_table: args.by_table,
        };
        return super::usage::run(&alias, &query, args.csv, context).await;
    }
    let api = context.api(&alias)?;
    let query = ActivityQuery {
        share,
        table: args.table,
        source: crate::table_path::to_source(args.source, &alias, context).await?,
        column: args.column,
        recipient: args.recipient,
        since: args.since,
        until: args.until,
        interval: args.interval,
        records: args.records,
        ..ActivityQuery::default()
    };
    if args.records {
        let fetch = async |limit, page_token| {
            let query = ActivityQuery { limit: Some(limit), page_token, ..query.clone() };
            let found = api.call(&api::GET_SHARE_ACTIVITY, [], &query).await?;
            Ok(AuditPage {
                records: found.records,
                next_page_token: found.next_page_token,
                warnings: found.warnings,
            })
        };
        return print_records(context, args.limit, fetch).await;
    }
    let found = api.call(&api::GET_SHARE_ACTIVITY, [], &query).await?;
    if let Some(source) = &query.source {
        if !context.out.json {
            context.out.note(&format!(
                "recipients of {}; `lakeport table access` also lists users",
                plain(source)
            ));
        }
        context.out.list("SourceReader", &found.readers, &READER_HEADINGS, reader_cells)?;
    }
    if !context.out.json {
        let users = if query.source.is_some() {
            "; `lakeport admin audit search --source TABLE --by-reader` also has the reads of users"
        } else {
            ""
        };
        context.out.note(&format!("activity since {}{users}", local(&found.since)));
    }
    let mut headings = HEADINGS[usize::from(query.interval.is_none())..].to_vec();
    headings.extend(query.column.as_ref().map(|_| "COLUMN"));
    context.out.list("ShareActivity", &found.summary, &headings, cells)?;
    for advice in found.summary.iter().filter_map(|row| row.advice.as_deref()) {
        context.out.warn(Advice::SlowClient, plain(advice));
    }
    print_warnings(context, &found.warnings)
}

pub(crate) fn reader_cells(reader: &SourceReader) -> Vec<String> {
    let access = &reader.access;
    let is_table = reader.through == "table";
    let masked = match Vec::from_iter(access.masks.keys().map(String::as_str)).join(",") {
        names if names.is_empty() => names,
        names => format!(" (masked: {names})"),
    };
    let cells = [
        reader.share.clone(),
        format!("{}.{}", reader.schema, reader.table),
        match (&reader.recipient, &reader.description) {
            (Some(recipient), Some(description)) => format!("{recipient} ({description})"),
            (recipient, _) => recipient.clone().unwrap_or_else(|| "-".to_owned()),
        },
        access.source.clone().unwrap_or_default(),
        (if access.columns.is_empty() { "all".to_owned() } else { access.columns.join(",") })
            + (if access.excluded_columns.is_empty() {
                String::new()
            } else {
                format!(" except {}", access.excluded_columns.join(","))
            })
            .as_str()
            + masked.as_str(),
        if access.restrictions().filters.withholds_rows() {
            "filtered".to_owned()
        } else {
            "all".to_owned()
        },
        match (access.history, access.start_version) {
            (Some(false), _) => "off".to_owned(),
            (_, Some(start)) => format!("from {start}"),
            _ => "all".to_owned(),
        },
        match &reader.blocked {
            Some(why) => format!("no: {why}"),
            None if is_table => "yes".to_owned(),
            None => format!("its files, by {}", reader.through),
        },
    ];
    cells.iter().map(|cell| plain(cell)).collect()
}

fn cells(row: &ActivityRow) -> Vec<String> {
    let table = row.schema.as_ref().zip(row.table.as_ref());
    let recipient = match &row.recipient {
        Some(name) => recipient_text(name, row.description.as_deref(), row.recipient_removed),
        None => "(no valid credentials)".to_owned(),
    };
    let versions = match row.min_version.zip(row.max_version) {
        Some((min, max)) if min < max => format!("{min}-{max}"),
        versions => versions.map(|(version, _)| version.to_string()).unwrap_or_default(),
    };
    let cells = [
        row.share.clone(),
        table.map_or_else(|| "-".to_owned(), |(schema, table)| format!("{schema}.{table}")),
        recipient,
        row.queries.to_string(),
        row.reads.to_string(),
        human_bytes(row.bytes),
        (row.denied + row.throttled + row.failed).to_string(),
        versions,
        if row.reads > 0 { millis(row.read_latency.p99_ms) } else { String::new() },
        local(&row.last_at),
        row.addresses.join(","),
    ];
    let start = row.start.as_deref().map(local);
    let column = row.column.as_ref().map(ToString::to_string);
    start.into_iter().chain(cells.iter().chain(&column).map(|cell| plain(cell))).collect()
}
