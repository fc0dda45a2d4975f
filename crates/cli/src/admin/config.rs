//! `lakeport admin config`: settings that change while the store runs.

use crate::api::Api;
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, Setting, SettingValue};
use serde_json::json;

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
            let headings = ["SETTING", "VALUE", "CHANGED BY", "CHANGED", "DESCRIPTION"];
            context
                .out
                .list("Setting", &settings, &headings, |setting| {
                    vec![
                        setting.key.clone(),
                        value_text(setting),
                        setting.changed_by.clone().unwrap_or_default(),
                        setting.changed_at.clone().unwrap_or_default(),
                        setting.meaning.clone(),
                    ]
                })
        }
        Verb::Get { alias, key } => {
            let settings = list(&open(&alias)?).await?;
            let setting = settings.into_iter().find(|setting| setting.key == key);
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
            let request = SettingValue {
                value: Some(value.clone()),
            };
            api.call(&api::PUT_SETTING, [&key], &request).await?;
            let text = format!("{key} is now {value}.");
            context
                .out
                .done("Setting", &json!({ "key": key, "value": value }), &text)
        }
        Verb::Delete { alias, key } => {
            check_word("setting", &key)?;
            open(&alias)?
                .call(&api::PUT_SETTING, [&key], &SettingValue::default())
                .await?;
            let text = format!("{key} is reset to its default.");
            context.out.done("Setting", &json!({ "key": key }), &text)
        }
    }
}

async fn list(api: &Api) -> Result<Vec<Setting>, ClientError> {
    Ok(api.get(&api::LIST_SETTINGS, []).await?.settings)
}

fn value_text(setting: &Setting) -> String {
    setting.value.as_deref().unwrap_or("(default)").to_owned()
}
