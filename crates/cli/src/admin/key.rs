//! `lakeport admin key`: access keys of users. A secret is shown once, when it is made.

use super::{items, read_input, text};
use crate::local_time::local;
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_types::parse_duration;
use reqwest::Method;
use serde_json::{Value, json};

/// Access keys of users
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin key create here alice --description \"laptop\"
  lakeport admin key create here alice --access-key alice-ci --secret-file secret.txt
  lakeport admin key update here AKEXAMPLE --disable
  lakeport admin key list here alice")]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(
        before_help = "Examples:\n  lakeport admin key list here\n  lakeport admin key list here alice"
    )]
    /// List the access keys of one user or of all users
    #[command(visible_alias = "ls")]
    List {
        /// Alias of the store
        alias: String,
        /// User name
        user: Option<String>,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin key create here alice --expires 90d\n  lakeport admin key create here alice --access-key alice-ci --secret-file secret.txt"
    )]
    /// Create an access key and print its secret, which is shown only once
    Create(CreateArgs),
    #[command(before_help = "Examples:\n  lakeport admin key update here AKEXAMPLE --disable")]
    /// Enable or disable an access key
    Update {
        /// Alias of the store
        alias: String,
        /// Access key ID
        key: String,
        /// Enable the key
        #[arg(long, required_unless_present = "disable")]
        enable: bool,
        /// Disable the key
        #[arg(long, conflicts_with = "enable")]
        disable: bool,
    },
    #[command(before_help = "Examples:\n  lakeport admin key delete here AKEXAMPLE")]
    /// Delete an access key
    #[command(visible_aliases = ["rm", "remove"])]
    Delete {
        /// Alias of the store
        alias: String,
        /// Access key ID
        key: String,
    },
}

#[derive(Args)]
struct CreateArgs {
    /// Alias of the store
    alias: String,
    /// User who owns the key
    user: String,
    /// Access key ID (default: generated)
    #[arg(long, value_name = "ID")]
    access_key: Option<String>,
    /// File with the secret key, or - for standard input (default: generated)
    #[arg(long, value_name = "FILE")]
    secret_file: Option<String>,
    /// Free-text description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Lifetime, such as 90d (default: never expires)
    #[arg(long, value_name = "LIFE")]
    expires: Option<String>,
}

pub(super) async fn run(args: KeyArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List { alias, user } => list(&parse_alias(&alias)?, user.as_deref(), context).await,
        Verb::Create(args) => create(args, context).await,
        Verb::Update {
            alias,
            key,
            enable,
            disable: _,
        } => {
            check_word("access key", &key)?;
            let api = context.api(&parse_alias(&alias)?)?;
            let body = json!({ "enabled": enable });
            api.send_only(Method::PUT, &["keys", &key, "status"], &body)
                .await?;
            let word = if enable { "enabled" } else { "disabled" };
            let object = json!({ "accessKey": key, "enabled": enable });
            context
                .out
                .done("AccessKey", &object, &format!("Access key '{key}' {word}."))
        }
        Verb::Delete { alias, key } => {
            check_word("access key", &key)?;
            context
                .api(&parse_alias(&alias)?)?
                .delete(&["keys", &key])
                .await?;
            let object = json!({ "accessKey": key });
            context.out.done(
                "AccessKeyDeleted",
                &object,
                &format!("Access key '{key}' deleted."),
            )
        }
    }
}

async fn list(alias: &str, user: Option<&str>, context: &Context) -> Result<(), ClientError> {
    let api = context.api(alias)?;
    let users = match user {
        Some(user) => {
            check_word("user", user)?;
            vec![api.get::<Value>(&["users", user]).await?]
        }
        None => items(&api.get::<Value>(&["users"]).await?, "users"),
    };
    let mut keys = Vec::new();
    for user in &users {
        let ids = items(user, "accessKeys");
        keys.extend(
            ids.into_iter()
                .map(|id| json!({ "accessKey": id, "user": user["name"] })),
        );
    }
    context
        .out
        .list("AccessKey", &keys, &["ACCESS KEY", "USER"], |key| {
            vec![text(key, "accessKey"), text(key, "user")]
        })
}

async fn create(args: CreateArgs, context: &Context) -> Result<(), ClientError> {
    check_word("user", &args.user)?;
    let mut asked = json!({ "description": args.description.unwrap_or_default() });
    if let Some(life) = args.expires {
        parse_duration(&life).map_err(|e| {
            ClientError::usage(
                format!("--expires: {e}"),
                "leave it out for a key without end",
            )
        })?;
        asked["expires"] = Value::String(life);
    }
    if let Some(id) = args.access_key {
        asked["accessKey"] = Value::String(id);
    }
    if let Some(path) = args.secret_file {
        let secret = read_input(&path)?.trim_end_matches(['\n', '\r']).to_owned();
        asked["secretKey"] = Value::String(secret);
    }
    let api = context.api(&parse_alias(&args.alias)?)?;
    let key: Value = api
        .send_for(Method::POST, &["users", &args.user, "keys"], &asked)
        .await?;
    context.out.result("AccessKey", &key, || created_text(&key))
}

fn created_text(key: &Value) -> String {
    let expires = key["expiresAt"]
        .as_str()
        .map_or_else(|| "never".to_owned(), local);
    [
        format!("Access key created for user '{}'.", text(key, "user")),
        format!("Access key: {}", text(key, "accessKey")),
        format!("Secret key: {}", text(key, "secretKey")),
        format!("Expires: {expires}"),
        "⚠️ Save the secret key securely. It won't be shown again.".to_owned(),
    ]
    .join("\n")
}
