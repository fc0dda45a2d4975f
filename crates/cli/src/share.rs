//! `lakeport table share`: make, change, show and remove shares.

use crate::share_text::{check_lines, info_text, removed_lines};
use crate::table_spec::{parse_add, parse_remove, parse_table};
use crate::target::{parse_alias, parse_share};
use crate::{ClientError, Context, token};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, SchemaView, ShareChange, ShareView};
use serde_json::json;

/// What is written for a table that is to be shared.
const TABLE_SPECS: &str = "TABLE-SPEC is one of these; NAME is what recipients see:
  NAME:delta:BUCKET:PATH                  a Delta table at a path of a bucket
  NAME:uniform:WAREHOUSE:NAMESPACE:TABLE  an Iceberg table of the catalog
Append :readable to share an Iceberg table without the columns whose types recipients can't read.";

/// Shares of tables over Delta Sharing
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table share create here/analytics-share HR \"employees:delta:analytics:employees/\"
  lakeport table share update here/analytics-share --add \"HR:sales:delta:analytics:sales/\"
  lakeport table share info here/analytics-share
  lakeport table share token create here/analytics-share --expires 90d")]
pub(crate) struct ShareArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a share with one table, after checking that the table is readable
    Create(CreateArgs),
    /// Add or remove tables, or change the description, atomically
    Update(UpdateArgs),
    /// Show a share with its schemas and tables
    #[command(
        visible_alias = "show",
        override_usage = "lakeport table share info ALIAS/SHARE",
        before_help = "Examples:\n  lakeport table share info here/analytics-share"
    )]
    Info(NameArgs),
    /// List shares
    #[command(
        visible_alias = "ls",
        before_help = "Examples:\n  lakeport table share list here\n  lakeport table share list here --json"
    )]
    List {
        /// Alias of the store
        alias: String,
    },
    /// Remove a share, and revoke its tokens and URLs immediately
    #[command(
        visible_alias = "rm",
        override_usage = "lakeport table share remove ALIAS/SHARE",
        before_help = "Examples:\n  lakeport table share remove here/analytics-share"
    )]
    Remove(NameArgs),
    /// Manage recipients' bearer tokens
    Token(token::TokenArgs),
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table share create ALIAS/SHARE SCHEMA TABLE-SPEC [--description TEXT]",
    before_help = "Examples:
  lakeport table share create here/analytics-share HR \"employees:delta:analytics:employees/\" \\
      --description \"Analytics for current employees\"
  lakeport table share create here/sales emea \"customer:uniform:lake:tpch:customer\"",
    after_help = TABLE_SPECS
)]
struct CreateArgs {
    /// Share, schema and table
    #[arg(required = true, num_args = 1..=4, value_name = "ALIAS/SHARE SCHEMA TABLE-SPEC")]
    words: Vec<String>,
    /// Free-text description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table share update ALIAS/SHARE [--add ...] [--remove ...] [--description TEXT]",
    before_help = "Examples:
  lakeport table share update here/test --add \"HR:sales:delta:analytics:sales/\"
  lakeport table share update here/test --remove \"HR/sales,tpch/orders\"
  lakeport table share update here/test --description \"\"",
    after_help = TABLE_SPECS
)]
struct UpdateArgs {
    /// ALIAS/SHARE
    #[arg(required = true, num_args = 1..=2, value_name = "ALIAS/SHARE")]
    words: Vec<String>,
    /// Table to add, as SCHEMA:TABLE-SPEC (repeatable)
    #[arg(long, value_name = "SCHEMA:TABLE-SPEC")]
    add: Vec<String>,
    /// Tables to remove, as SCHEMA/TABLE[,SCHEMA/TABLE...] (repeatable)
    #[arg(long, value_name = "SCHEMA/TABLE")]
    remove: Vec<String>,
    /// A new description; "" clears it
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

#[derive(Args)]
struct NameArgs {
    /// ALIAS/SHARE
    #[arg(required = true, num_args = 1..=2, value_name = "ALIAS/SHARE")]
    words: Vec<String>,
}

pub(crate) async fn run(args: ShareArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Create(args) => create(args, context).await,
        Verb::Update(args) => update(args, context).await,
        Verb::Info(args) => {
            let (name, _) = parse_share(&args.words, 0, "table share info ALIAS/SHARE")?;
            let share = context
                .api(&name.alias)?
                .get(&api::GET_SHARE, [&name.share])
                .await?;
            context.out.result("Share", &share, || info_text(&share))?;
            for line in removed_lines(&name.alias, &share) {
                context.out.warning(&line);
            }
            Ok(())
        }
        Verb::List { alias } => list(&parse_alias(&alias)?, context).await,
        Verb::Remove(args) => {
            let (name, _) = parse_share(&args.words, 0, "table share remove ALIAS/SHARE")?;
            context
                .api(&name.alias)?
                .call(&api::DELETE_SHARE, [&name.share], &())
                .await?;
            let text = format!("Share '{}' removed with its tokens.", name.share);
            context
                .out
                .done("ShareRemoved", &json!({ "name": name.share }), &text)
        }
        Verb::Token(args) => token::run(args, context).await,
    }
}

async fn create(args: CreateArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table share create ALIAS/SHARE SCHEMA TABLE-SPEC, with TABLE-SPEC in quotes";
    let (name, rest) = parse_share(&args.words, 2, form)?;
    let [schema, spec] = &rest[..] else {
        return Err(ClientError::usage(
            "arguments are missing",
            format!("write {form}"),
        ));
    };
    let table = parse_table(spec)?;
    let schema = SchemaView {
        name: schema.clone(),
        description: String::new(),
        tables: vec![table],
    };
    let request = ShareView {
        name: name.share,
        description: args.description.unwrap_or_default(),
        schemas: vec![schema],
        ..ShareView::default()
    };
    let share = context
        .api(&name.alias)?
        .call(&api::CREATE_SHARE, [], &request)
        .await?;
    say_checks(&share, context);
    context
        .out
        .done("Share", &share, &format!("Share '{}' created.", share.name))
}

async fn update(args: UpdateArgs, context: &Context) -> Result<(), ClientError> {
    let (name, _) = parse_share(&args.words, 0, "table share update ALIAS/SHARE ...")?;
    let change = ShareChange {
        based_on: None,
        description: args.description,
        add: args
            .add
            .iter()
            .map(|text| parse_add(text))
            .collect::<Result<_, _>>()?,
        remove: parse_remove(&args.remove)?,
    };
    if change == ShareChange::default() {
        let remedy = "pass --add, --remove or --description";
        return Err(ClientError::usage("nothing to change", remedy));
    }
    let share = context
        .api(&name.alias)?
        .call(&api::UPDATE_SHARE, [&name.share], &change)
        .await?;
    say_checks(&share, context);
    context
        .out
        .done("Share", &share, &format!("Share '{}' updated.", share.name))
}

async fn list(alias: &str, context: &Context) -> Result<(), ClientError> {
    let list = context.api(alias)?.get(&api::LIST_SHARES, []).await?;
    let headings = ["SHARE", "SCHEMAS", "TABLES", "CREATED", "DESCRIPTION"];
    context
        .out
        .list("Share", &list.shares, &headings, |share| {
            let n_tables: usize = share.schemas.iter().map(|schema| schema.tables.len()).sum();
            vec![
                share.name.clone(),
                share.schemas.len().to_string(),
                n_tables.to_string(),
                share.created_at.clone(),
                share.description.clone(),
            ]
        })?;
    for share in &list.shares {
        let mut tables = share.schemas.iter().flat_map(|schema| &schema.tables);
        if tables.any(|table| table.removed) {
            context.out.warning(&format!(
                "tables of share '{name}' were removed from the catalog: `lakeport table share info \
                 {alias}/{name}` shows how to fix it",
                name = share.name
            ));
        }
    }
    Ok(())
}

/// On stderr, so that it is seen also where stdout goes to a program.
fn say_checks(share: &ShareView, context: &Context) {
    for check in &share.checks {
        let (line, warnings) = check_lines(share, check);
        context.out.note(&line);
        for warning in warnings {
            context.out.warning(&warning);
        }
    }
}
