//! `lakeport admin config`: settings that change while the store runs.

use super::{items, text};
use crate::api::Api;
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Value, json};

/// Settings that change while the store runs
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin config list here
  lakeport admin config set here delta_sharing.presigned_url_expiry 2h
  lakeport admin config reset here delta_sharing.presigned_url_expiry")]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin config list here")]
    /// List all settings with their descriptions
    #[command(visible_alias = "ls")]
    List {
        /// Alias of the store
        alias: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin config get here delta_sharing.presigned_url_expiry"
    )]
    /// Show one setting
    Get {
        /// Alias of the store
        alias: String,
        /// Setting name
        key: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin config set here delta_sharing.presigned_url_expiry 2h"
    )]
    /// Change a setting; takes effect immediately
    #[command(visible_alias = "set")]
    Update {
        /// Alias of the store
        alias: String,
        /// Setting name
        key: String,
        /// New value
        value: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin config reset here delta_sharing.presigned_url_expiry"
    )]
    /// Reset a setting to its default
    #[command(visible_alias = "reset")]
    Delete {
        /// Alias of the store
        alias: String,
        /// Setting name
        key: String,
    },
}

pub(super) async fn run(args: ConfigArgs, context: &Context) -> Result<(), ClientError> {
    let open = |alias: &str| context.api(&parse_alias(alias)?);
    match args.verb {
        Verb::List { alias } => {
            let settings = list(&open(&alias)?).await?;
            let headings = ["SETTING", "VALUE", "CHANGED BY", "CHANGED", "MEANING"];
            context
                .out
                .list("Setting", &settings, &headings, |setting| {
                    let [key, by, at, meaning] =
                        ["key", "changedBy", "changedAt", "meaning"].map(|f| text(setting, f));
                    vec![key, value_text(setting), by, at, meaning]
                })
        }
        Verb::Get { alias, key } => {
            let settings = list(&open(&alias)?).await?;
            let setting = settings
                .into_iter()
                .find(|setting| setting["key"] == key.as_str());
            let setting = setting.ok_or(ClientError::NotFound {
                what: "setting",
                name: key,
            })?;
            context
                .out
                .result("Setting", &setting, || value_text(&setting))
        }
        Verb::Update { alias, key, value } => {
            check_word("setting", &key)?;
            let api = open(&alias)?;
            api.send_only(Method::PUT, &["config", &key], &json!({ "value": value }))
                .await?;
            let text = format!("{key} is now {value}.");
            context
                .out
                .done("Setting", &json!({ "key": key, "value": value }), &text)
        }
        Verb::Delete { alias, key } => {
            check_word("setting", &key)?;
            open(&alias)?
                .send_only(Method::PUT, &["config", &key], &json!({}))
                .await?;
            let text = format!("{key} is back to its default.");
            context.out.done("Setting", &json!({ "key": key }), &text)
        }
    }
}

async fn list(api: &Api) -> Result<Vec<Value>, ClientError> {
    Ok(items(&api.get::<Value>(&["config"]).await?, "settings"))
}

fn value_text(setting: &Value) -> String {
    if setting["value"].is_null() {
        "(default)".to_owned()
    } else {
        text(setting, "value")
    }
}
