//! `lakeport admin config`: settings that change while the store runs.

use crate::api::Api;
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, Setting, SettingValue};
use lakeport_diagnostics::Advice;
use lakeport_settings::changes::{effective_value, in_words};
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
    List(AliasArg),
    #[command(
        before_help = "Examples:\n  lakeport admin config get here delta_sharing.presigned_url_expiry"
    )]
    /// Show one setting
    Get(SettingArg),
    #[command(
        before_help = "Examples:\n  lakeport admin config set here delta_sharing.presigned_url_expiry 2h"
    )]
    /// Change a setting; takes effect immediately
    #[command(visible_alias = "set")]
    Update {
        #[command(flatten)]
        setting: SettingArg,
        /// New value. In a duration, m stands for minutes
        value: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin config reset here delta_sharing.presigned_url_expiry"
    )]
    /// Reset a setting to the value that a new store has
    #[command(visible_alias = "reset")]
    Delete(SettingArg),
}

#[derive(Args)]
struct SettingArg {
    /// Alias of the store
    alias: String,
    /// Setting name
    key: String,
}

pub(super) async fn run(args: ConfigArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List(AliasArg { alias }) => {
            let settings = list(&context.api(&alias)?).await?;
            for setting in &settings {
                warn_if_overridden(setting, context);
            }
            let headings = ["SETTING", "VALUE", "CHANGED BY", "CHANGED", "DESCRIPTION"];
            context.out.list("Setting", &settings, &headings, |setting| {
                vec![
                    setting.key.clone(),
                    value_text(setting),
                    setting.changed_by.clone().unwrap_or_default(),
                    setting.changed_at.clone().unwrap_or_default(),
                    setting.meaning.clone(),
                ]
            })
        }
        Verb::Get(SettingArg { alias, key }) => {
            let settings = list(&context.api(&alias)?).await?;
            let setting = settings.into_iter().find(|setting| setting.key == key);
            let setting = setting.ok_or(ClientError::NotFound { what: "setting", name: key })?;
            warn_if_overridden(&setting, context);
            context.out.verbatim("Setting", &setting, || value_text(&setting))
        }
        Verb::Update { setting, value } => put(setting, Some(value), context).await,
        Verb::Delete(setting) => put(setting, None, context).await,
    }
}

/// Sets a setting, or resets it for `None`. Warns if the server's environment overrides it.
async fn put(
    SettingArg { alias, key }: SettingArg,
    value: Option<String>,
    context: &Context,
) -> Result<(), ClientError> {
    let api = context.api_for(&alias, "setting", &key)?;
    let request = SettingValue { value };
    // Whoever may change a setting may not be allowed to list them.
    let read = async || list(&api).await.ok()?.into_iter().find(|setting| setting.key == key);
    let words = |setting: &Setting| in_words(&effective_value(&key, setting.value.as_deref()));
    let before = if context.change.dry_run { None } else { read().await };
    api.call(&api::PUT_SETTING, [&key], &request).await?;
    let after = read().await;
    let now = after.as_ref().map(words).or_else(|| request.value.as_deref().map(in_words));
    let now = now.unwrap_or_else(|| "its default".to_owned());
    let (mut object, done, stored) = match &request.value {
        Some(value) => {
            (json!({ "key": key, "value": value }), "is now", format!("{key} is stored as {now}"))
        }
        None => (json!({ "key": key }), "is reset to", format!("{key} is reset")),
    };
    let Some(variable) = after.and_then(|setting| setting.overridden_by) else {
        let was = before.map(|before| format!(" It was {}.", words(&before))).unwrap_or_default();
        return context.out.done("Setting", &object, &format!("{key} {done} {now}.{was}"));
    };
    context.out.warn(Advice::SettingOverridden, format!("the server's environment overrides it with {variable}: unset that on every node, and restart them"));
    object["overriddenBy"] = variable.into();
    context.out.done("Setting", &object, &format!("{stored}, but is not in effect."))
}

async fn list(api: &Api) -> Result<Vec<Setting>, ClientError> {
    Ok(api.get(&api::LIST_SETTINGS, []).await?.settings)
}

fn warn_if_overridden(setting: &Setting, context: &Context) {
    if let Some(variable) = &setting.overridden_by {
        context.out.warn(
            Advice::SettingOverridden,
            format!("the server's environment overrides {} with {variable}", setting.key),
        );
    }
}

fn value_text(setting: &Setting) -> String {
    setting.value.as_deref().unwrap_or("(default)").to_owned()
}
