//! `lakeport admin key`: access keys of users. A secret is shown once, when it is made.

use super::{read_input, read_secret};
use crate::api::{Basis, json_body};
use crate::expiry::parse_expiry;
use crate::local_time::local_or_never;
use crate::target::{check_expires, check_word};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

/// Access keys of users
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin key create here/alice --description \"laptop\"
  lakeport admin key create here/alice --access-key alice-ci --secret-file secret.txt
  lakeport admin key update here/AKEXAMPLE --disable
  lakeport admin key list here/alice")]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(
        before_help = "Examples:\n  lakeport admin key list here\n  lakeport admin key list here/alice"
    )]
    /// List the access keys of one user or of all users
    #[command(visible_alias = "ls")]
    List {
        /// Alias of the store
        alias: String,
        /// User name, or root
        user: Option<String>,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin key create here/alice --expires 90d --policy-file reports.json\n  lakeport admin key create here/alice --access-key alice-ci --secret-file secret.txt"
    )]
    /// Create an access key and print its secret, which is shown only once
    Create(CreateArgs),
    #[command(before_help = "Examples:\n  lakeport admin key describe here/AKEXAMPLE")]
    /// Show an access key and its policy
    #[command(visible_aliases = ["info", "get"])]
    Describe {
        /// Alias of the store
        alias: String,
        /// Access key ID
        key: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin key update here/AKEXAMPLE --disable\n  lakeport admin key update here/AKEXAMPLE --policy-file reports.json"
    )]
    /// Enable or disable an access key, or change its policy
    Update {
        /// Alias of the store
        alias: String,
        /// Access key ID
        key: String,
        #[command(flatten)]
        change: Change,
    },
    #[command(before_help = "Examples:\n  lakeport admin key delete here/AKEXAMPLE")]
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
    /// User who owns the key, ldap:NAME for a directory user, or root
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
    /// Lifetime (90d, 24h), last day in UTC (2030-06-30) or RFC 3339 time (default: never expires)
    #[arg(long, value_name = "DURATION|DATE", value_parser = parse_expiry)]
    expires: Option<String>,
    /// File with a policy document that limits the key (default: all permissions of its owner)
    #[arg(long, value_name = "FILE")]
    policy_file: Option<String>,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct Change {
    /// Enable the key
    #[arg(long)]
    enable: bool,
    /// Disable the key
    #[arg(long)]
    disable: bool,
    /// File with a policy document that limits the key, or - for standard input
    #[arg(long, value_name = "FILE")]
    policy_file: Option<String>,
    /// Remove the key's policy, which gives it all permissions of its owner
    #[arg(long)]
    clear_policy: bool,
}

pub(super) async fn run(args: KeyArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List { alias, user } => list(&alias, user.as_deref(), context).await,
        Verb::Create(args) => create(args, context).await,
        Verb::Describe { alias, key } => {
            let api = context.api_for(&alias, "access key", &key)?;
            let key = api.get(&api::GET_ACCESS_KEY, [&key]).await?;
            context.out.result("AccessKey", &key, || key_text(&key))
        }
        Verb::Update { alias, key, change } => update(&alias, &key, change, context).await,
        Verb::Delete { alias, key } => {
            let api = context.api_for(&alias, "access key", &key)?;
            api.call(&api::DELETE_ACCESS_KEY, [&key], &()).await?;
            let object = json!({ "accessKey": key });
            context.out.done("AccessKeyDeleted", &object, &format!("Access key '{key}' deleted."))
        }
    }
}

async fn update(
    alias: &str,
    key: &str,
    change: Change,
    context: &Context,
) -> Result<(), ClientError> {
    let api = context.api_for(alias, "access key", key)?;
    let (field, value, done) = if let Some(file) = &change.policy_file {
        let document = read_input(file)?.into_bytes();
        api.call_raw(&api::PUT_ACCESS_KEY_POLICY, [key], document, Basis::Any).await?;
        ("hasPolicy", true, "is limited by the new policy")
    } else if change.clear_policy {
        api.call(&api::DELETE_ACCESS_KEY_POLICY, [key], &()).await?;
        ("hasPolicy", false, "has all permissions of its owner")
    } else {
        let enabled = change.enable;
        api.call(&api::SET_ACCESS_KEY_STATUS, [key], &api::AccessKeyStatus { enabled }).await?;
        ("enabled", enabled, status(enabled))
    };
    let object = json!({ "accessKey": key, field: value });
    context.out.done("AccessKey", &object, &format!("Access key '{key}' {done}."))
}

fn status(enabled: bool) -> &'static str {
    if enabled { "enabled" } else { "disabled" }
}

fn key_text(key: &api::AccessKey) -> String {
    let lines = [
        format!("Access key: {}", key.access_key),
        format!("User: {}", key.user),
        format!("Status: {}", status(key.enabled)),
        format!("Description: {}", key.description),
        format!("Expires: {}", local_or_never(key.expires_at.as_deref())),
        match &key.policy {
            Some(policy) => format!("Policy: {policy:#}"),
            None => "Policy: none, so it has all permissions of its owner".to_owned(),
        },
    ];
    lines.join("\n")
}

/// A request with its policy as the user wrote it, for the server to validate.
#[derive(Serialize)]
struct NewKey {
    #[serde(flatten)]
    spec: api::AccessKeySpec,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<Box<RawValue>>,
}

fn read_policy(file: &str) -> Result<Box<RawValue>, ClientError> {
    match RawValue::from_string(read_input(file)?) {
        Ok(policy) if policy.get().starts_with('{') => Ok(policy),
        Ok(_) => Err(ClientError::malformed(file, "a policy is a JSON object")),
        Err(error) => Err(ClientError::malformed(file, error)),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct KeyLine<'a> {
    access_key: &'a str,
    user: &'a str,
}

async fn list(alias: &str, user: Option<&str>, context: &Context) -> Result<(), ClientError> {
    let api = context.api(alias)?;
    let users = match user {
        Some("root") => Vec::new(),
        Some(user) => {
            check_word("user", user)?;
            vec![api.get(&api::GET_USER, [user]).await?]
        }
        None => api.get(&api::LIST_USERS, []).await?.users,
    };
    let mut of_root = Vec::new();
    if matches!(user, None | Some("root")) {
        match api.get(&api::LIST_ACCESS_KEYS, ["root"]).await {
            Err(error) if user.is_none() && error.exit_code() == 4 => {
                context.out.warn(
                    Advice::PartialResult,
                    format!("the keys of the root are not listed: {error}"),
                );
            }
            listed => of_root = listed?.keys,
        }
    }
    let of_root =
        of_root.iter().map(|key| KeyLine { access_key: &key.access_key, user: &key.user });
    let mut keys: Vec<_> = of_root.collect();
    for user in &users {
        keys.extend(user.access_keys.iter().map(|id| KeyLine { access_key: id, user: &user.name }));
    }
    context.out.list("AccessKey", &keys, &["ACCESS KEY", "USER"], |key| {
        vec![key.access_key.to_owned(), key.user.to_owned()]
    })
}

async fn create(args: CreateArgs, context: &Context) -> Result<(), ClientError> {
    check_word("user", &args.user)?;
    check_expires(args.expires.as_deref())?;
    let policy = args.policy_file.as_deref().map(read_policy).transpose()?;
    let spec = api::AccessKeySpec {
        policy: None,
        access_key: args.access_key,
        secret_key: read_secret(args.secret_file.as_deref())?,
        description: args.description.unwrap_or_default(),
        expires: args.expires,
    };
    let api = context.api(&args.alias)?;
    let request = json_body(&NewKey { spec, policy })?;
    let key = api.call_raw(&api::CREATE_ACCESS_KEY, [&args.user], request, Basis::Any).await?;
    context.out.result("AccessKey", &key, || created_text(&key))
}

fn created_text(key: &api::AccessKeyIssued) -> String {
    let expires = local_or_never(key.expires_at.as_deref());
    [
        format!("Access key created for user '{}'.", key.user),
        format!("Access key: {}", key.access_key),
        format!("Secret key: {}", key.secret_key),
        format!("Expires: {expires}"),
        "⚠️ Save the secret key securely. It won't be shown again.".to_owned(),
    ]
    .join("\n")
}
