//! `lakeport admin audit`: search the audit log, show its state, and configure the webhook.

pub(crate) mod activity;
mod readers;
mod text;
mod usage;

use super::{human_bytes, read_input};
use crate::local_time::local;
use crate::output::table;
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, AuditQuery, AuditStatus, AuditWebhook};
use lakeport_diagnostics::Advice;
use serde_json::json;
use text::{plain, print_csv, print_records};

/// The audit log: admin changes, logins, denials, and the reads of users and recipients
#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport admin audit search here --event admin --since 24h
  lakeport admin audit status here
  lakeport admin audit webhook set here https://logs.example.net/lakeport --token-file token.txt
  lakeport admin config set here audit.file /var/log/lakeport/audit.jsonl
  lakeport admin config set here audit.table system/access/audit",
    after_help = "Each node keeps its records without any set-up, within the settings audit.retention and audit.max_size.
The settings audit.file and audit.table also send them to a file of JSON lines and to an Iceberg table."
)]
pub(crate) struct AuditArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Search the records of all nodes, newest first
    #[command(visible_aliases = ["list", "ls"])]
    Search(Box<SearchArgs>),
    /// Show the sinks, and each node's stored, pending and dropped records
    #[command(before_help = "Examples:\n  lakeport admin audit status here")]
    Status(AliasArg),
    /// Send records to a webhook
    #[command(
        subcommand,
        before_help = "Examples:
  lakeport admin audit webhook set here https://logs.example.net/lakeport --token-file token.txt
  lakeport admin audit webhook remove here"
    )]
    Webhook(WebhookVerb),
}

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport admin audit search here --event admin --principal alice
  lakeport admin audit search here --outcome denied --since 1h
  lakeport admin audit search here --source lake/hr/employees --column salary --since 30d --by-reader
  lakeport admin audit search here --since 2026-01-01 --until 2026-02-01 --csv > january.csv",
    after_help = "TIME is a duration before now (12h, 7d), a date in UTC (2026-01-31), or RFC 3339 (2026-01-31T09:00:00+01:00).
A warning says when records are or may be missing."
)]
struct SearchArgs {
    /// Alias of the store
    alias: String,
    /// Only these kinds of request; table is a user's read of a table, and access is any other request that was denied or throttled
    #[arg(long, value_delimiter = ',', value_parser = ["admin", "login", "query", "metadata", "read", "table", "access", "lifecycle"])]
    event: Vec<String>,
    /// Only this outcome
    #[arg(long, value_parser = ["success", "denied", "throttled", "failed", "aborted", "unknown"])]
    outcome: Option<String>,
    /// Only this action, such as admin:CreateUser
    #[arg(long)]
    action: Option<String>,
    /// Only this user or access key ID
    #[arg(long, visible_alias = "user")]
    principal: Option<String>,
    /// Only this recipient: its name, or a token ID
    #[arg(long)]
    recipient: Option<String>,
    /// Only this share
    #[arg(long)]
    share: Option<String>,
    /// Only this table, by its name in the record: TABLE, SCHEMA.TABLE, or all that the column ON shows
    #[arg(long)]
    table: Option<String>,
    /// Only this table under any of its names, for users and in any share: s3://BUCKET/PATH or [ALIAS/]WAREHOUSE/NAMESPACE/TABLE
    #[arg(long, value_name = "TABLE")]
    source: Option<String>,
    /// Only reads in which this column was visible or masked, or may have been; needs --source, --table or --share
    #[arg(long)]
    column: Option<String>,
    /// Only records with this text in their detail, changes, reason, action, path or target
    #[arg(long)]
    text: Option<String>,
    /// Only this client IP address
    #[arg(long)]
    address: Option<String>,
    /// Only this x-request-id; that of a query also finds its downloads
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Start of the period (default: the oldest record)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// End of the period (default: now)
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Most records to print; 0 prints all (default: 100, and all with --csv)
    #[arg(long)]
    limit: Option<u64>,
    /// Print a row for each user or recipient who read a table, instead of the records
    #[arg(long, conflicts_with_all = ["limit", "csv"])]
    by_reader: bool,
    /// Print the records as CSV, with all their fields
    #[arg(long)]
    csv: bool,
}

#[derive(Subcommand)]
enum WebhookVerb {
    /// Set or replace the webhook. Each node posts its stored and new records as JSON lines, at least once
    #[command(before_help = "Examples:
  lakeport admin audit webhook set here https://logs.example.net/lakeport --token-file token.txt")]
    Set {
        /// Alias of the store
        alias: String,
        /// Where to post the records
        url: String,
        /// File with a bearer token, or with a whole Authorization header such as "Splunk TOKEN"; - is standard input
        #[arg(long, value_name = "FILE")]
        token_file: Option<String>,
    },
    /// Show the webhook and its backlog, as `audit status` does
    #[command(before_help = "Examples:\n  lakeport admin audit webhook info here")]
    Info(AliasArg),
    /// Stop sending records, and forget the URL and the token
    #[command(
        visible_alias = "rm",
        before_help = "Examples:\n  lakeport admin audit webhook remove here"
    )]
    Remove(AliasArg),
}

pub(super) async fn run(args: AuditArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Search(args) => search(*args, context).await,
        Verb::Status(AliasArg { alias }) | Verb::Webhook(WebhookVerb::Info(AliasArg { alias })) => {
            let status = context.api(&alias)?.get(&api::GET_AUDIT_STATUS, []).await?;
            context.out.result("AuditStatus", &status, || status_text(&status))?;
            for warning in &status.warnings {
                context.out.warn(Advice::AuditGap, plain(&warning.message));
            }
            Ok(())
        }
        Verb::Webhook(WebhookVerb::Set { alias, url, token_file }) => {
            let token = token_file.as_deref().map(read_input).transpose()?;
            let token = token.map(|token| token.trim().to_owned());
            let api = context.api(&alias)?;
            let webhook = AuditWebhook { url, token };
            api.call(&api::PUT_AUDIT_WEBHOOK, [], &webhook).await?;
            let text = format!(
                "The webhook is set. `lakeport admin audit status {alias}` shows whether it takes the records."
            );
            context.out.done("AuditWebhook", &json!({ "configured": true }), &text)
        }
        Verb::Webhook(WebhookVerb::Remove(AliasArg { alias })) => {
            let api = context.api(&alias)?;
            api.get(&api::DELETE_AUDIT_WEBHOOK, []).await?;
            context.out.done(
                "AuditWebhook",
                &json!({ "configured": false }),
                "The webhook is removed.",
            )
        }
    }
}

async fn search(args: SearchArgs, context: &Context) -> Result<(), ClientError> {
    if args.csv && context.out.json {
        return Err(ClientError::usage("--csv and --json are two formats", "pass one of them"));
    }
    let api = context.api(&args.alias)?;
    let query = AuditQuery {
        since: args.since,
        until: args.until,
        events: args.event.into_iter().map(Into::into).collect(),
        outcome: args.outcome.map(Into::into),
        action: args.action,
        principal: args.principal,
        recipient: args.recipient,
        share: args.share,
        table: args.table,
        source: crate::table_path::to_source(args.source, &args.alias, context).await?,
        column: args.column,
        text: args.text,
        address: args.address,
        request_id: args.request_id,
        ..AuditQuery::default()
    };
    if args.by_reader {
        let found = api.call(&api::LIST_AUDIT_READERS, [], &query).await?;
        return readers::print(context, &found, query.column.as_deref());
    }
    let page = |limit, page_token| AuditQuery { limit: Some(limit), page_token, ..query.clone() };
    if args.csv {
        let fetch =
            async |limit, token| api.call(&api::EXPORT_AUDIT, [], &page(limit, token)).await;
        return print_csv(context, args.limit, fetch).await;
    }
    let fetch = async |limit, token| api.call(&api::SEARCH_AUDIT, [], &page(limit, token)).await;
    print_records(context, args.limit, fetch).await
}

fn status_text(status: &AuditStatus) -> String {
    let or_off = |sink: &Option<String>| plain(sink.as_deref().unwrap_or("off"));
    let retention = match status.retention_seconds {
        seconds if seconds % 86_400 == 0 => format!("{}d", seconds / 86_400),
        seconds => format!("{seconds}s"),
    };
    let mut rows = Vec::new();
    for node in &status.nodes {
        for sink in &node.sinks {
            let stored = match (sink.name.as_str(), &node.oldest) {
                ("local", Some(oldest)) => format!(
                    "{} records, {}, since {}",
                    node.records,
                    human_bytes(node.bytes),
                    local(oldest)
                ),
                _ => "ok".to_owned(),
            };
            let state =
                sink.error.as_deref().map_or(stored, |error| format!("failing: {}", plain(error)));
            rows.push(vec![
                node.node.to_string(),
                sink.name.clone(),
                sink.pending.to_string(),
                sink.dropped.to_string(),
                state,
            ]);
        }
    }
    format!(
        "Recording  {}\nRetention  {retention}, at most {} on each node\nFile       {}\nWebhook    {}\nTable      {}\n\n{}",
        if status.enabled { "on" } else { "admin changes only" },
        human_bytes(status.max_bytes),
        or_off(&status.file),
        or_off(&status.webhook),
        or_off(&status.table),
        table(&["NODE", "SINK", "PENDING", "DROPPED", "STATE"], rows.into_iter()),
    )
}
