//! `lakeport admin webhook`: where events go.

use super::read_secret;
use crate::output::table;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use lakeport_types::parse_duration;
use std::time::Duration;

/// Webhooks for events
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin webhook add here/jobs https://jobs.example.net/events --tables
  lakeport admin webhook list here")]
pub(crate) struct WebhookArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Add a webhook, or change one and keep its backlog
    #[command(
        before_help = "Examples:\n  lakeport admin webhook add here/jobs https://jobs.example.net/events --token-file token.txt --tables"
    )]
    Add {
        /// Alias of the store
        alias: String,
        /// Name of the webhook, which is part of its ARN
        name: String,
        /// URL that accepts a POST of JSON
        url: String,
        /// File with its bearer token, or - for standard input
        #[arg(long, value_name = "FILE")]
        token_file: Option<String>,
        /// Send the commits of all Delta and Iceberg tables
        #[arg(long)]
        tables: bool,
        /// Send the changes of all shares, grants and tokens
        #[arg(long)]
        shares: bool,
        /// How long a request may take, up to 15m [default: 15s]
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        timeout: Option<Duration>,
        /// Whose values a record has where S3 and MinIO differ [default: s3]
        #[arg(long, value_parser = ["s3", "minio"])]
        format: Option<String>,
    },
    /// Set a failing event aside, so that the later events of its key are sent
    #[command(
        before_help = "Examples:\n  lakeport admin webhook skip here/jobs landing/broken.jpg"
    )]
    Skip {
        /// Alias of the store
        alias: String,
        /// Name of the webhook
        name: String,
        /// The event's key, as `webhook list` shows it
        key: String,
        /// Do so for every failing key that begins with KEY
        #[arg(long)]
        prefix: bool,
        /// Also set aside the events that now wait behind the failing one
        #[arg(long)]
        all: bool,
    },
    /// List the latest 1,000 events that were set aside; --json has their bodies
    #[command(before_help = "Examples:\n  lakeport admin webhook skipped here/jobs")]
    Skipped {
        /// Alias of the store
        alias: String,
        /// Name of the webhook
        name: String,
        /// Forget them instead
        #[arg(long)]
        clear: bool,
    },
    /// List the webhooks with their ARNs, backlogs and errors
    #[command(visible_alias = "ls", before_help = "Examples:\n  lakeport admin webhook list here")]
    List {
        /// Alias of the store
        alias: String,
    },
    /// Show a webhook
    #[command(before_help = "Examples:\n  lakeport admin webhook info here/jobs")]
    Info {
        /// Alias of the store
        alias: String,
        /// Name of the webhook
        name: String,
    },
    /// Remove a webhook, and drop its backlog
    #[command(
        visible_alias = "rm",
        before_help = "Examples:\n  lakeport admin webhook remove here/jobs"
    )]
    Remove {
        /// Alias of the store
        alias: String,
        /// Name of the webhook
        name: String,
    },
}

pub(super) async fn run(args: WebhookArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Add { alias, name, url, token_file, tables, shares, timeout, format } => {
            let spec = api::WebhookSpec {
                url,
                token: read_secret(token_file.as_deref())?,
                tables,
                shares,
                timeout_seconds: timeout.map(|timeout| timeout.as_secs()),
                format: format.filter(|format| format == "minio").map(|_| api::EventFormat::Minio),
            };
            let all = context
                .api_for(&alias, "webhook", &name)?
                .call(&api::PUT_WEBHOOK, [&name], &spec)
                .await?;
            let added =
                all.webhooks.into_iter().find(|webhook| webhook.name == name).unwrap_or_default();
            let text = format!(
                "Webhook {name} is set. For the events of a bucket:\n  mc event add {alias}/BUCKET {} --event put,delete",
                added.arn
            );
            context.out.done("Webhook", &added, &text)
        }
        Verb::Skip { alias, name, key, prefix, all } => {
            let wanted = api::SkipEvents { key, prefix, all };
            let found = context
                .api_for(&alias, "webhook", &name)?
                .call(&api::SKIP_EVENTS, [&name], &wanted)
                .await?;
            let behind = if all { ", with those that wait behind them" } else { "" };
            let text = match found.events.is_empty() {
                true => "No key with this prefix is failing.".to_owned(),
                false => format!(
                    "These events are set aside{behind}:\n{}",
                    table(&EVENT_HEADINGS, found.events.iter().map(event_row))
                ),
            };
            context.out.done("EventsSkipped", &found, &text)
        }
        Verb::Skipped { alias, name, clear } => {
            let client = context.api_for(&alias, "webhook", &name)?;
            if clear {
                client.call(&api::CLEAR_SKIPPED_EVENTS, [&name], &()).await?;
                let text = "The events that were set aside are forgotten.";
                return context.out.done(
                    "SkippedEventsCleared",
                    &serde_json::json!({ "name": name }),
                    text,
                );
            }
            let found = client.get(&api::LIST_SKIPPED_EVENTS, [&name]).await?;
            context.out.list("SkippedEvent", &found.events, &EVENT_HEADINGS, event_row)
        }
        Verb::List { alias } => list(&alias, None, context).await,
        Verb::Info { alias, name } => list(&alias, Some(&name), context).await,
        Verb::Remove { alias, name } => {
            context
                .api_for(&alias, "webhook", &name)?
                .call(&api::DELETE_WEBHOOK, [&name], &())
                .await?;
            context.out.done(
                "WebhookRemoved",
                &serde_json::json!({ "name": name }),
                &format!("Webhook {name} is removed."),
            )
        }
    }
}

const EVENT_HEADINGS: [&str; 4] = ["KEY", "EVENT", "TIME", "ERROR"];

fn event_row(event: &api::FailedEvent) -> Vec<String> {
    [&event.key, &event.event_name, &event.event_time, &event.error].map(String::clone).into()
}

async fn list(alias: &str, name: Option<&str>, context: &Context) -> Result<(), ClientError> {
    let all = context.api(alias)?.get(&api::LIST_WEBHOOKS, []).await?;
    context.out.list_or_item(
        name,
        "Webhook",
        &all.webhooks,
        &["NAME", "ARN", "ORIGIN", "EVENTS", "BACKLOG", "DROPPED", "STATE"],
        |webhook| {
            let events =
                [(true, "bucket rules"), (webhook.tables, "tables"), (webhook.shares, "shares")];
            let events: Vec<_> =
                events.into_iter().filter_map(|(is_on, name)| is_on.then_some(name)).collect();
            let state = webhook.error.clone().unwrap_or_else(|| "ok".to_owned());
            vec![
                webhook.name.clone(),
                webhook.arn.clone(),
                webhook.origin.clone(),
                events.join(", "),
                webhook.backlog.to_string(),
                webhook.dropped.to_string(),
                state,
            ]
        },
    )?;
    for webhook in &all.webhooks {
        if !webhook.failing.is_empty() && name.is_none_or(|name| name == webhook.name) {
            context.out.note(&format!(
                "\nFailing keys of {name}: {}\n{}\nTo set an event aside: lakeport admin webhook skip {alias}/{name} KEY",
                webhook.failing_keys,
                table(&EVENT_HEADINGS, webhook.failing.iter().map(event_row)),
                name = webhook.name,
            ));
        }
    }
    Ok(())
}
