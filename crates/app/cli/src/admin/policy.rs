//! `lakeport admin policy`: AWS-style policy documents.

use super::{deleted, read_input, yes_no};
use crate::api::Basis;
use crate::output::table;
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;
use serde_json::json;

/// Policies
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin policy list here
  lakeport admin policy create here/analysts policy.json
  lakeport admin policy get here/analysts")]
pub(crate) struct PolicyArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin policy list here")]
    /// List policies, built-in ones first
    #[command(visible_alias = "ls")]
    List(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin policy get here/readonly")]
    /// Print a policy document
    #[command(visible_aliases = ["info", "describe"])]
    Get(NameArgs),
    #[command(before_help = "Examples:\n  lakeport admin policy create here/analysts policy.json")]
    /// Create a policy
    Create(PutArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin policy update here/analysts - < policy.json"
    )]
    /// Replace a policy document
    Update(PutArgs),
    #[command(before_help = "Examples:\n  lakeport admin policy delete here/analysts")]
    /// Delete a policy that is not attached to anyone
    #[command(visible_aliases = ["rm", "remove"])]
    Delete(NameArgs),
    #[command(before_help = "Examples:
  lakeport admin policy explain here/alice s3:GetObject sales/2026/orders.csv
  lakeport admin policy explain here/alice s3tables:GetTableData lake/tpch/orders
  lakeport admin policy explain here/anonymous s3:ListBucket sales --context s3:prefix=public/
  lakeport admin policy explain here/alice admin:CreateUser")]
    /// Say whether a request would be allowed, and by which statements
    Explain(ExplainArgs),
}

#[derive(Args)]
struct ExplainArgs {
    /// Alias of the store
    alias: String,
    /// User name, access key ID, root or anonymous
    user: String,
    /// Action, such as s3:GetObject
    action: String,
    /// BUCKET[/KEY], WAREHOUSE[/NAMESPACE[/TABLE]], an s3:// URL or an ARN (default: the store)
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
        Verb::List(AliasArg { alias }) => {
            let list = context.api(&alias)?.get(&api::LIST_POLICIES, []).await?;
            let headings = ["POLICY", "BUILT IN", "UPDATED"];
            context.out.list("Policy", &list.policies, &headings, |policy| {
                vec![
                    policy.name.clone(),
                    yes_no(policy.built_in),
                    policy.updated_at.clone().unwrap_or_default(),
                ]
            })
        }
        Verb::Get(args) => {
            let api = context.api_for(&args.alias, "policy", &args.name)?;
            let policy = api.get(&api::GET_POLICY, [&args.name]).await?;
            context.out.verbatim("Policy", &policy, || {
                serde_json::to_string_pretty(&policy.document).unwrap_or_default()
            })
        }
        Verb::Create(args) => put(&args, false, context).await,
        Verb::Update(args) => put(&args, true, context).await,
        Verb::Explain(args) => explain(args, context).await,
        Verb::Delete(args) => {
            let api = context.api_for(&args.alias, "policy", &args.name)?;
            api.call(&api::DELETE_POLICY, [&args.name], &()).await?;
            deleted("PolicyDeleted", "Policy", &args.name, context)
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
    let found = context.api(&args.alias)?.call(&api::EXPLAIN_ACCESS, [], &question).await?;
    context.out.result("AccessExplanation", &found, || {
        let decision = if found.allowed { "Allowed" } else { "Denied" };
        let head = format!(
            "{decision}: {} on {} for {}\nReason: {}",
            question.action, found.resource, question.user, found.reason
        );
        let rows = found.statements.iter().map(|matched| {
            let policy = matched.policy.clone().unwrap_or_else(|| "(bucket policy)".to_owned());
            vec![policy, matched.statement.clone(), matched.effect.clone()]
        });
        if found.statements.is_empty() {
            head
        } else {
            format!("{}\n\n{}", head, table(&["POLICY", "STATEMENT", "EFFECT"], rows))
        }
    })
}

/// The document goes as it is: the server says what is wrong with it.
async fn put(args: &PutArgs, is_update: bool, context: &Context) -> Result<(), ClientError> {
    let name = args.name.as_str();
    let api = context.api_for(&args.alias, "policy", name)?;
    let (basis, done) = if is_update {
        let now = api.get(&api::GET_POLICY, [name]).await?;
        (Basis::of(now.revision), "updated")
    } else {
        (Basis::Absent, "created")
    };
    let document = read_input(&args.file)?;
    let unlisted = lakeport_iam::minio::listed_only_in_minio(&document, "Allow");
    api.call_raw(&api::PUT_POLICY, [name], document.into_bytes(), basis).await?;
    for bucket in unlisted {
        context.out.warn(Advice::ListingNotAllowed, format!(
            "unlike in MinIO, \"{bucket}/*\" does not allow listing the bucket; for that, add the resource \"{bucket}\""
        ));
    }
    let text = format!("Policy '{name}' {done}.");
    context.out.done("Policy", &json!({ "name": name }), &text)
}
