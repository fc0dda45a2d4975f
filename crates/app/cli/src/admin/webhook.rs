//! `lakeport admin webhook`: where events go.

use super::read_secret;
use crate::output::table;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use lakeport_types::parse_duration;
use std::time::Duration;

/// Webhooks and Kafka targets for events
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin webhook add here/jobs https://jobs.example.net/events --tables
  lakeport admin webhook add-kafka here/stream --brokers kafka1:9092 --topic events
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
    /// Add a Kafka target, or change one and keep its backlog
    #[command(
        before_help = "Examples:\n  lakeport admin webhook add-kafka here/stream --brokers kafka1:9093,kafka2:9093 --topic events --tls"
    )]
    AddKafka(Box<KafkaArgs>),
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
    /// List the webhooks and Kafka targets with their ARNs, backlogs and errors
    #[command(visible_alias = "ls", before_help = "Examples:\n  lakeport admin webhook list here")]
    List {
        /// Alias of the store
        alias: String,
    },
    /// Show a webhook or Kafka target
    #[command(before_help = "Examples:\n  lakeport admin webhook info here/jobs")]
    Info {
        /// Alias of the store
        alias: String,
        /// Name of the webhook
        name: String,
    },
    /// Remove a webhook or Kafka target, and drop its backlog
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

#[derive(Args)]
struct KafkaArgs {
    /// Alias of the store
    alias: String,
    /// Name of the target, which is part of its ARN
    name: String,
    /// Bootstrap brokers, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    brokers: Vec<String>,
    /// Topic that gets the events
    #[arg(long)]
    topic: String,
    /// Connect with TLS; implied by --tls-ca and --tls-cert
    #[arg(long)]
    tls: bool,
    /// PEM file with the CA of the brokers
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<String>,
    /// PEM file with a client certificate chain
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<String>,
    /// PEM file with the key of the client certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<String>,
    /// Authenticate with SASL as this user
    #[arg(long, value_name = "NAME", requires = "sasl_password_file")]
    sasl_username: Option<String>,
    /// File with the SASL password, or - for standard input
    #[arg(long, value_name = "FILE", requires = "sasl_username")]
    sasl_password_file: Option<String>,
    /// SASL mechanism [default: plain]
    #[arg(long, value_name = "NAME", ignore_case = true, requires = "sasl_username")]
    #[arg(value_parser = ["plain", "scram-sha-256", "scram-sha-512"])]
    sasl_mechanism: Option<String>,
    /// Send the commits of all Delta and Iceberg tables
    #[arg(long)]
    tables: bool,
    /// Send the changes of all shares, grants and tokens
    #[arg(long)]
    shares: bool,
    /// How long a request may take, up to 15m [default: 15s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Whose values a record has where S3 and MinIO differ [default: minio]
    #[arg(long, value_parser = ["s3", "minio"])]
    format: Option<String>,
}

impl KafkaArgs {
    fn spec(&self) -> Result<api::WebhookSpec, ClientError> {
        // Editors on Windows begin a file with a byte order mark.
        let read = |path: &Option<String>| {
            read_secret(path.as_deref()).map(|text| text.map(|text| text.replace('\u{feff}', "")))
        };
        let tls = api::KafkaTls {
            ca: read(&self.tls_ca)?,
            client_certificate: read(&self.tls_cert)?,
            client_key: read(&self.tls_key)?,
        };
        let mechanism = match self.sasl_mechanism.as_deref().map(str::to_lowercase).as_deref() {
            Some("scram-sha-256") => api::SaslMechanism::ScramSha256,
            Some("scram-sha-512") => api::SaslMechanism::ScramSha512,
            _ => api::SaslMechanism::Plain,
        };
        let credentials = self.sasl_username.clone().zip(read(&self.sasl_password_file)?);
        let kafka = api::KafkaSpec {
            brokers: self.brokers.iter().map(|broker| broker.trim().to_owned()).collect(),
            topic: self.topic.clone(),
            tls: (self.tls || self.tls_ca.is_some() || self.tls_cert.is_some()).then_some(tls),
            sasl: credentials.map(|(username, password)| api::KafkaSasl {
                mechanism,
                username,
                password,
            }),
        };
        Ok(api::WebhookSpec {
            tables: self.tables,
            shares: self.shares,
            timeout_seconds: self.timeout.map(|timeout| timeout.as_secs()),
            format: (self.format.as_deref() == Some("s3")).then_some(api::EventFormat::S3),
            kafka: Some(kafka),
            ..api::WebhookSpec::default()
        })
    }
}

async fn add(
    alias: &str,
    name: &str,
    spec: &api::WebhookSpec,
    context: &Context,
) -> Result<(), ClientError> {
    let all =
        context.api_for(alias, "webhook", name)?.call(&api::PUT_WEBHOOK, [name], spec).await?;
    let added = all.webhooks.into_iter().find(|webhook| webhook.name == name).unwrap_or_default();
    let state = match (&added.kafka, &added.error) {
        (None, _) => format!("Webhook {name} is set. "),
        (Some(_), None) => format!("Kafka target {name} is set, and its topic was found. "),
        (Some(_), Some(error)) => format!(
            "Kafka target {name} is set, but its events wait until this is fixed:\n  {error}\n"
        ),
    };
    let text = format!(
        "{state}For the events of a bucket:\n  mc event add {alias}/BUCKET {} --event put,delete",
        added.arn
    );
    context.out.done("Webhook", &added, &text)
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
                kafka: None,
            };
            add(&alias, &name, &spec, context).await
        }
        Verb::AddKafka(args) => add(&args.alias, &args.name, &args.spec()?, context).await,
        Verb::Skip { alias, name, key, prefix, all } => {
            let wanted = api::SkipEvents { key, prefix, all };
            let found = context
                .api_for(&alias, "webhook", &name)?
                .call(&api::SKIP_EVENTS, [&name], &wanted)
                .await?;
            let behind = if all { ", with those that wait behind them" } else { "" };
            let text = if found.events.is_empty() {
                "No key with this prefix is failing.".to_owned()
            } else {
                format!(
                    "These events are set aside{behind}:\n{}",
                    table(&EVENT_HEADINGS, found.events.iter().map(event_row))
                )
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
