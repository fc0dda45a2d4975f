//! `lakeport admin policy`: AWS-style policy documents.

use super::{read_input, yes_no};
use crate::api::{Api, Basis};
use crate::output::{printable, table};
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
    #[command(before_help = "Examples:
  lakeport admin policy explain here alice s3:GetObject sales/2026/orders.csv
  lakeport admin policy explain here anonymous s3:ListBucket sales --context s3:prefix=public/
  lakeport admin policy explain here alice admin:CreateUser")]
    /// Say whether a request would be allowed, and by which statements
    Explain(ExplainArgs),
}

#[derive(Args)]
struct ExplainArgs {
    /// Alias of the store
    alias: String,
    /// User name, root or anonymous
    user: String,
    /// Action, such as s3:GetObject
    action: String,
    /// BUCKET, BUCKET/KEY or an ARN (default: the store)
    resource: Option<String>,
    /// Condition key of the request (repeatable). Address, TLS and time default to those of this command
    #[arg(long, value_name = "KEY=VALUE")]
    context: Vec<String>,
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
        Verb::Explain(args) => explain(args, context).await,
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

async fn explain(args: ExplainArgs, context: &Context) -> Result<(), ClientError> {
    let question = api::AccessQuestion {
        user: args.user,
        action: args.action,
        resource: args.resource.unwrap_or_default(),
        context: args.context,
    };
    let found = context
        .api(&parse_alias(&args.alias)?)?
        .call(&api::EXPLAIN_ACCESS, [], &question)
        .await?;
    context.out.result("AccessExplanation", &found, || {
        let decision = if found.allowed { "Allowed" } else { "Denied" };
        let head = format!(
            "{decision}: {} on {} for {}\nReason: {}",
            question.action, found.resource, question.user, found.reason
        );
        let rows = found.statements.iter().map(|matched| {
            let policy = matched
                .policy
                .clone()
                .unwrap_or_else(|| "(bucket policy)".to_owned());
            vec![policy, matched.statement.clone(), matched.effect.clone()]
        });
        match found.statements.is_empty() {
            true => printable(&head),
            false => format!(
                "{}\n\n{}",
                printable(&head),
                table(&["POLICY", "STATEMENT", "EFFECT"], rows)
            ),
        }
    })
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
