//! `lakeport admin policy`: AWS-style policy documents.

use super::{read_input, yes_no};
use crate::api::{Api, Basis};
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use serde_json::json;

/// Policies
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin policy list here
  lakeport admin policy create here analysts policy.json
  lakeport admin policy get here analysts")]
pub(crate) struct PolicyArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin policy list here")]
    /// List policies, built-in ones first
    #[command(visible_alias = "ls")]
    List {
        /// Alias of the store
        alias: String,
    },
    #[command(before_help = "Examples:\n  lakeport admin policy get here readonly")]
    /// Print a policy document
    #[command(visible_aliases = ["info", "describe"])]
    Get(NameArgs),
    #[command(before_help = "Examples:\n  lakeport admin policy create here analysts policy.json")]
    /// Create a policy
    Create(PutArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin policy update here analysts - < policy.json"
    )]
    /// Replace a policy document
    Update(PutArgs),
    #[command(before_help = "Examples:\n  lakeport admin policy delete here analysts")]
    /// Delete a policy that is not attached to anyone
    #[command(visible_aliases = ["rm", "remove"])]
    Delete(NameArgs),
}

#[derive(Args)]
struct NameArgs {
    /// Alias of the store
    alias: String,
    /// Policy name
    name: String,
}

#[derive(Args)]
struct PutArgs {
    /// Alias of the store
    alias: String,
    /// Policy name
    name: String,
    /// JSON policy file, or - for standard input
    file: String,
}

pub(super) async fn run(args: PolicyArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List { alias } => {
            let list = context
                .api(&parse_alias(&alias)?)?
                .get(&api::LIST_POLICIES, [])
                .await?;
            let headings = ["POLICY", "BUILT IN", "UPDATED"];
            context
                .out
                .list("Policy", &list.policies, &headings, |policy| {
                    vec![
                        policy.name.clone(),
                        yes_no(policy.built_in),
                        policy.updated_at.clone().unwrap_or_default(),
                    ]
                })
        }
        Verb::Get(args) => {
            let policy = get(&open(&args.alias, &args.name, context)?, &args.name).await?;
            context.out.result("Policy", &policy, || {
                serde_json::to_string_pretty(&policy.document).unwrap_or_default()
            })
        }
        Verb::Create(args) => {
            let api = open(&args.alias, &args.name, context)?;
            put(&api, args, Basis::Absent, "created", context).await
        }
        Verb::Update(args) => {
            let api = open(&args.alias, &args.name, context)?;
            let now = get(&api, &args.name).await?;
            put(&api, args, Basis::of(now.revision), "updated", context).await
        }
        Verb::Delete(args) => {
            open(&args.alias, &args.name, context)?
                .call(&api::DELETE_POLICY, [&args.name], &())
                .await?;
            let text = format!("Policy '{}' deleted.", args.name);
            context
                .out
                .done("PolicyDeleted", &json!({ "name": args.name }), &text)
        }
    }
}

fn open(alias: &str, name: &str, context: &Context) -> Result<Api, ClientError> {
    check_word("policy", name)?;
    context.api(&parse_alias(alias)?)
}

async fn get(api: &Api, name: &str) -> Result<api::Policy, ClientError> {
    api.get(&api::GET_POLICY, [name]).await
}

/// The document goes as it is: the server says what is wrong with it.
async fn put(
    api: &Api,
    args: PutArgs,
    basis: Basis,
    word: &str,
    context: &Context,
) -> Result<(), ClientError> {
    let document = read_input(&args.file)?;
    api.call_raw(&api::PUT_POLICY, [&args.name], document.into_bytes(), basis)
        .await?;
    let text = format!("Policy '{}' {word}.", args.name);
    context
        .out
        .done("Policy", &json!({ "name": args.name }), &text)
}
