//! `lakeport admin user`: users and the policies attached to them.

use super::{items, text};
use crate::api::{Api, Basis};
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

/// Users
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin user create here alice --policy readwrite
  lakeport admin user update here alice --policy readonly
  lakeport admin user update here alice --disable
  lakeport admin user list here")]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin user list here")]
    /// List users
    #[command(visible_alias = "ls")]
    List {
        /// Alias of the store
        alias: String,
    },
    #[command(before_help = "Examples:\n  lakeport admin user get here alice")]
    /// Show a user
    #[command(visible_aliases = ["info", "describe"])]
    Get(NameArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin user create here alice --policy readwrite --description \"Alice, analytics\""
    )]
    /// Create a user; give them a key with `lakeport admin key create`
    Create(ChangeArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin user update here alice --policy readonly\n  lakeport admin user update here alice --disable"
    )]
    /// Change the given fields and keep the others
    Update(ChangeArgs),
    #[command(before_help = "Examples:\n  lakeport admin user delete here alice")]
    /// Delete a user and their access keys
    #[command(visible_aliases = ["rm", "remove"])]
    Delete(NameArgs),
}

#[derive(Args)]
struct NameArgs {
    /// Alias of the store
    alias: String,
    /// User name
    name: String,
}

#[derive(Args)]
struct ChangeArgs {
    /// Alias of the store
    alias: String,
    /// User name
    name: String,
    /// Policy to attach (repeatable); replaces the current policies
    #[arg(long, value_name = "POLICY")]
    policy: Vec<String>,
    /// Detach all policies
    #[arg(long, conflicts_with = "policy")]
    no_policy: bool,
    /// Free-text description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Enable the user
    #[arg(long)]
    enable: bool,
    /// Disable the user and all their keys
    #[arg(long, conflicts_with = "enable")]
    disable: bool,
}

pub(super) async fn run(args: UserArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List { alias } => {
            let answer: Value = context.api(&parse_alias(&alias)?)?.get(&["users"]).await?;
            let headings = ["USER", "ENABLED", "POLICIES", "KEYS", "DESCRIPTION"];
            context
                .out
                .list("User", &items(&answer, "users"), &headings, |user| {
                    let n_keys = items(user, "accessKeys").len().to_string();
                    let [name, enabled, policies, description] =
                        ["name", "enabled", "policies", "description"].map(|f| text(user, f));
                    vec![name, enabled, policies, n_keys, description]
                })
        }
        Verb::Get(args) => {
            let api = open(&args.alias, &args.name, context)?;
            let user = get(&api, &args.name).await?;
            context.out.result("User", &user, || user_text(&user))
        }
        Verb::Create(args) => {
            let api = open(&args.alias, &args.name, context)?;
            let done = format!("User '{}' created.", args.name);
            put(&api, &args, &json!({}), Basis::Absent, &done, context).await
        }
        Verb::Update(args) => {
            let api = open(&args.alias, &args.name, context)?;
            let now = get(&api, &args.name).await?;
            let done = format!("User '{}' updated.", args.name);
            put(&api, &args, &now, Basis::of(&now), &done, context).await
        }
        Verb::Delete(args) => {
            let api = open(&args.alias, &args.name, context)?;
            api.delete(&["users", &args.name]).await?;
            let text = format!("User '{}' deleted.", args.name);
            context
                .out
                .done("UserDeleted", &json!({ "name": args.name }), &text)
        }
    }
}

fn open(alias: &str, name: &str, context: &Context) -> Result<Api, ClientError> {
    check_word("user", name)?;
    context.api(&parse_alias(alias)?)
}

async fn get(api: &Api, name: &str) -> Result<Value, ClientError> {
    api.get(&["users", name]).await
}

async fn put(
    api: &Api,
    args: &ChangeArgs,
    now: &Value,
    basis: Basis,
    done: &str,
    context: &Context,
) -> Result<(), ClientError> {
    let path = ["users", &args.name];
    let user: Value = api.put_for(&path, &wanted(args, now), basis).await?;
    context.out.done("User", &user, done)
}

/// The whole user as it shall be, out of what it is and what is to change.
fn wanted(args: &ChangeArgs, now: &Value) -> Value {
    let policies = if args.no_policy || !args.policy.is_empty() {
        json!(args.policy)
    } else {
        Value::Array(items(now, "policies"))
    };
    let is_enabled = now["enabled"].as_bool().unwrap_or(true);
    json!({
        "policies": policies,
        "description": args.description.clone().unwrap_or_else(|| text(now, "description")),
        "enabled": args.enable || (is_enabled && !args.disable),
    })
}

fn user_text(user: &Value) -> String {
    let fields = [
        ("User", "name"),
        ("Enabled", "enabled"),
        ("Policies", "policies"),
        ("Access keys", "accessKeys"),
        ("Description", "description"),
        ("Created", "createdAt"),
        ("Updated", "updatedAt"),
    ];
    fields
        .map(|(label, field)| format!("{label}: {}", text(user, field)))
        .join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args() -> ChangeArgs {
        ChangeArgs {
            alias: "a".into(),
            name: "u".into(),
            policy: Vec::new(),
            no_policy: false,
            description: None,
            enable: false,
            disable: false,
        }
    }

    #[test]
    fn only_what_is_given_changes() {
        let now = json!({ "policies": ["p"], "description": "d", "enabled": false });
        assert_eq!(wanted(&args(), &now), now);
        let change = ChangeArgs {
            policy: vec!["q".into()],
            enable: true,
            ..args()
        };
        let expected = json!({ "policies": ["q"], "description": "d", "enabled": true });
        assert_eq!(wanted(&change, &now), expected);
        let change = ChangeArgs {
            no_policy: true,
            description: Some(String::new()),
            ..args()
        };
        let expected = json!({ "policies": [], "description": "", "enabled": false });
        assert_eq!(wanted(&change, &now), expected);
        let new = json!({ "policies": [], "description": "", "enabled": true });
        assert_eq!(wanted(&args(), &json!({})), new);
        let disabled = ChangeArgs {
            disable: true,
            ..args()
        };
        assert_eq!(wanted(&disabled, &json!({}))["enabled"], false);
    }
}
