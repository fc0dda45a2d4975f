//! `lakeport admin group`: groups of users, and the policies attached to them.

use super::{deleted, list_text, yes_no};
use crate::api::{Api, Basis};
use crate::table_access::grants_text;
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;

/// Groups of users
#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin group create here/analysts --policy readonly --add alice --add bob\n  lakeport admin group update here/analysts --remove bob\n  lakeport admin group list here"
)]
pub(crate) struct GroupArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin group list here")]
    /// List groups
    #[command(visible_alias = "ls")]
    List(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin group get here/analysts")]
    /// Show a group
    #[command(visible_aliases = ["info", "describe"])]
    Get(NameArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin group create here/analysts --policy readonly --add alice"
    )]
    /// Create a group
    Create(ChangeArgs),
    #[command(
        before_help = "Examples:\n  lakeport admin group update here/analysts --add carol --remove bob"
    )]
    /// Change the given fields and members, and keep the others
    Update(ChangeArgs),
    #[command(before_help = "Examples:\n  lakeport admin group delete here/analysts")]
    /// Delete a group without members
    #[command(visible_aliases = ["rm", "remove"])]
    Delete(NameArgs),
}

#[derive(Args)]
struct NameArgs {
    /// Alias of the store
    alias: String,
    /// Group name
    name: String,
}

#[derive(Args)]
struct ChangeArgs {
    #[command(flatten)]
    group: NameArgs,
    /// Policy to attach (repeatable); replaces the current policies
    #[arg(long, value_name = "POLICY")]
    policy: Vec<String>,
    /// Detach all policies
    #[arg(long, conflicts_with = "policy")]
    no_policy: bool,
    /// User to add (repeatable)
    #[arg(long, value_name = "USER")]
    add: Vec<String>,
    /// User to remove (repeatable)
    #[arg(long, value_name = "USER")]
    remove: Vec<String>,
    /// Free-text description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Apply the group's policies and grants to its members
    #[arg(long)]
    enable: bool,
    /// Stop applying the group's grants and policies, including their denials
    #[arg(long, conflicts_with = "enable")]
    disable: bool,
}

impl NameArgs {
    fn open(&self, context: &Context) -> Result<Api, ClientError> {
        context.api_for(&self.alias, "group", &self.name)
    }
}

pub(super) async fn run(args: GroupArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List(AliasArg { alias }) => {
            let list = context.api(&alias)?.get(&api::LIST_USER_GROUPS, []).await?;
            let headings = ["GROUP", "ENABLED", "POLICIES", "MEMBERS", "DESCRIPTION"];
            context.out.list("Group", &list.groups, &headings, |group| {
                vec![
                    group.name.clone(),
                    yes_no(group.enabled),
                    list_text(&group.policies),
                    group.members.len().to_string(),
                    group.description.clone(),
                ]
            })
        }
        Verb::Get(args) => {
            let api = args.open(context)?;
            let group = api.get(&api::GET_USER_GROUP, [&args.name]).await?;
            context.out.result("Group", &group, || {
                let lines = [
                    format!("Group: {}", group.name),
                    format!("Enabled: {}", yes_no(group.enabled)),
                    format!("Policies: {}", list_text(&group.policies)),
                    grants_text(&group.table_grants, &api::IdentityKind::Group),
                    format!("Members: {}", list_text(&group.members)),
                    format!("Description: {}", group.description),
                    format!("Updated: {}", group.updated_at),
                ];
                lines.join("\n")
            })
        }
        Verb::Create(args) => put(args, false, context).await,
        Verb::Update(args) => put(args, true, context).await,
        Verb::Delete(args) => {
            args.open(context)?.call(&api::DELETE_USER_GROUP, [&args.name], &()).await?;
            deleted("GroupDeleted", "Group", &args.name, context)
        }
    }
}

async fn put(args: ChangeArgs, is_update: bool, context: &Context) -> Result<(), ClientError> {
    let api = args.group.open(context)?;
    let name = args.group.name.as_str();
    let (basis, done) = if is_update {
        let now = api.get(&api::GET_USER_GROUP, [name]).await?;
        (Basis::of(now.revision), "updated")
    } else {
        (Basis::Absent, "created")
    };
    let change = api::UserGroupChange {
        expected_members: None,
        policies: (args.no_policy || !args.policy.is_empty()).then_some(args.policy),
        description: args.description,
        enabled: (args.enable || args.disable).then_some(args.enable),
        add_members: args.add,
        remove_members: args.remove,
    };
    let group = api.call_if(&api::PUT_USER_GROUP, [name], &change, basis).await?;
    let text = format!("Group '{}' {done}.", group.name);
    context.out.done("Group", &group, &text)
}
