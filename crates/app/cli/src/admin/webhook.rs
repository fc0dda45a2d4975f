//! `lakeport admin webhook`: where events go.

use super::read_secret;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;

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
        Verb::Add { alias, name, url, token_file, tables, shares } => {
            let spec = api::WebhookSpec {
                url,
                token: read_secret(token_file.as_deref())?,
                tables,
                shares,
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
    )
}
