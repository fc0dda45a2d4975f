//! `lakeport table warehouse`: buckets whose tables are in the catalog.

use super::maintenance::{self, MaintenanceArgs};
use super::names::parse_warehouse;
use super::shared::{shares_in, unknown_shares};
use super::{Catalog, or_existing};
use crate::admin::{items, text};
use crate::local_time::local_ms;
use crate::table::OtherArgs;
use crate::target::{AliasArg, parse_alias};
use crate::{Advice, ClientError, Context, Output};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// What the catalog says of a warehouse that is not there.
const MISSING: &str = "NoSuchWarehouseException";
/// What helps where the name is taken, by a warehouse or by a mere bucket.
const TAKEN: &str = "--upgrade-existing turns an existing bucket into a warehouse and keeps its objects; \
                             --ignore-existing accepts an existing warehouse";
/// Between two looks at a warehouse that takes long to remove.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Looks until the store is asked again to remove it: the node that did it may be gone.
const LOOKS_MAX: u32 = 30;

/// Buckets whose tables are in the catalog
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table warehouse create here/lake
  lakeport table warehouse list here
  lakeport table warehouse remove here/lake")]
pub(crate) struct WarehouseArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a warehouse and its bucket
    Create(CreateArgs),
    /// List warehouses
    #[command(
        visible_alias = "ls",
        before_help = "Examples:\n  lakeport table warehouse list here"
    )]
    List(AliasArg),
    /// Show a warehouse
    #[command(
        override_usage = "lakeport table warehouse info ALIAS/WAREHOUSE",
        before_help = "Examples:\n  lakeport table warehouse info here/lake"
    )]
    Info {
        /// ALIAS/WAREHOUSE
        #[arg(required = true, num_args = 1..=2, value_name = "ALIAS/WAREHOUSE")]
        words: Vec<String>,
    },
    /// Remove a warehouse from the catalog; its bucket is kept by default
    #[command(visible_alias = "rm")]
    Remove(RemoveArgs),
    /// Configure automatic maintenance for all tables of a warehouse
    Maintenance(MaintenanceArgs),
    /// What AIStor's `mc table warehouse` can do besides: not part of this version
    #[command(
        hide = true,
        aliases = ["replicate"],
        before_help = "Examples:\n  lakeport table warehouse tag list here/lake"
    )]
    Tag(OtherArgs),
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table warehouse create ALIAS/WAREHOUSE [--ignore-existing] [--upgrade-existing]",
    before_help = "Examples:
  lakeport table warehouse create here/lake
  lakeport table warehouse create here lake --ignore-existing
  lakeport table warehouse create here/analytics --upgrade-existing"
)]
struct CreateArgs {
    /// ALIAS/WAREHOUSE
    #[arg(required = true, num_args = 1..=2, value_name = "ALIAS/WAREHOUSE")]
    words: Vec<String>,
    /// Succeed if the warehouse already exists
    #[arg(long, short = 'p')]
    ignore_existing: bool,
    /// Convert an existing bucket to a warehouse, keeping its objects
    #[arg(long)]
    upgrade_existing: bool,
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table warehouse remove ALIAS/WAREHOUSE [--purge] [--force]",
    before_help = "Examples:
  lakeport table warehouse remove here/lake
  lakeport table warehouse remove here/lake --purge --force",
    after_help = "Without options the warehouse must have no namespaces, and its bucket and objects are kept."
)]
struct RemoveArgs {
    /// ALIAS/WAREHOUSE
    #[arg(required = true, num_args = 1..=2, value_name = "ALIAS/WAREHOUSE")]
    words: Vec<String>,
    /// Also delete the bucket
    #[arg(long)]
    purge: bool,
    /// Drop its tables, views and namespaces first; with --purge, also delete every object
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(args: WarehouseArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Create(args) => create(&args, context).await,
        Verb::List(AliasArg { alias }) => list(&parse_alias(&alias)?, context).await,
        Verb::Info { words } => {
            let form = "table warehouse info ALIAS/WAREHOUSE";
            let (alias, name) = parse_warehouse(&words, form)?;
            let catalog = context.catalog(&alias)?;
            let mut warehouse = catalog.get(&["warehouses", &name], &[]).await?;
            let mut text = info_text(&warehouse);
            // The caller may have no right to it.
            let window =
                context.api(&alias)?.get(&lakeport_admin_api::GET_RECOVERY_WINDOW, [&name]).await;
            let window = window.ok().filter(|window| window.seconds > 0);
            if let Some((window, fields)) = window.zip(warehouse.as_object_mut()) {
                text = format!(
                    "{text}\nRecovery window: {}",
                    crate::admin::recovery_window::summary(&window)
                );
                fields.insert("recovery-window".to_owned(), json!(window));
            }
            context.out.result("Warehouse", &warehouse, || text)
        }
        Verb::Remove(args) => remove(&args, context).await,
        Verb::Maintenance(args) => maintenance::run(args, context).await,
        Verb::Tag(args) => Err(args.refused()),
    }
}

async fn create(args: &CreateArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table warehouse create ALIAS/WAREHOUSE";
    let (alias, name) = parse_warehouse(&args.words, form)?;
    let catalog = context.catalog(&alias)?;
    let requested = json!({ "name": name, "upgrade-existing": args.upgrade_existing });
    let made = catalog.change(Method::POST, &["warehouses"], &[], &requested);
    let made = made.await.map_err(|error| match error.code() {
        "AlreadyExistsException" => error.with_remedy(TAKEN),
        _ => error,
    });
    let path = ["warehouses", name.as_str()];
    let look = catalog.get(&path, &[]);
    let (warehouse, done) = or_existing(made, args.ignore_existing, look).await?;
    let text = format!("Warehouse '{name}' {done}.");
    context.out.done("Warehouse", &warehouse, &text)
}

async fn list(alias: &str, context: &Context) -> Result<(), ClientError> {
    let answer = context.catalog(alias)?.get(&["warehouses"], &[]).await?;
    let headings = ["WAREHOUSE", "NAMESPACES", "TABLES AND VIEWS", "OWNER", "CREATED"];
    let warehouses = items(&answer, "warehouses");
    context.out.list("Warehouse", &warehouses, &headings, |warehouse| {
        let fields = ["name", "namespaces", "tables-and-views", "owner"];
        let mut row: Vec<String> = fields.iter().map(|f| text(warehouse, f)).collect();
        row.push(local_ms(&warehouse["created-ms"]));
        row
    })
}

fn info_text(warehouse: &Value) -> String {
    let mut lines = vec![
        format!("Warehouse: {}", text(warehouse, "name")),
        format!("ID: {}", text(warehouse, "uuid")),
        format!("Location: {}", text(warehouse, "location")),
        format!("Owner: {}", text(warehouse, "owner")),
        format!("Created: {}", local_ms(&warehouse["created-ms"])),
        format!("Namespaces: {}", text(warehouse, "namespaces")),
        format!("Tables and views: {}", text(warehouse, "tables-and-views")),
    ];
    lines.extend(super::property_lines(&warehouse["properties"]));
    lines.join("\n")
}

async fn remove(args: &RemoveArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table warehouse remove ALIAS/WAREHOUSE [--purge] [--force]";
    let (alias, name) = parse_warehouse(&args.words, form)?;
    let catalog = context.catalog(&alias)?;
    // Without force there is nothing in it that could be shared.
    let shares =
        if args.force { shares_in(&alias, &name, args.purge, context).await } else { Ok(None) };
    let flag = |is_set| if is_set { "true" } else { "false" };
    let query = [("preserve-bucket", flag(!args.purge)), ("force", flag(args.force))];
    remove_wholly(&catalog, &name, &query, context.out).await?;
    let bucket = if args.purge { "removed with its bucket" } else { "removed; its bucket stays" };
    let object = json!({ "name": name, "bucketRemoved": args.purge });
    let text = format!("Warehouse '{name}' {bucket}.");
    context.out.done("WarehouseRemoved", &object, &text)?;
    match shares {
        Ok(None) => {}
        Ok(Some(shares)) => context.out.warn(
            Advice::TableNotShared,
            format!("recipients can't read its tables any more: {shares}. `lakeport share info {alias}/SHARE` says what to do"),
        ),
        Err(error) => context.out.warn(Advice::PartialResult, unknown_shares(&error)),
    }
    Ok(())
}

async fn remove_wholly(
    catalog: &Catalog,
    name: &str,
    query: &[(&str, &str)],
    out: Output,
) -> Result<(), ClientError> {
    let key = catalog.new_uuid();
    let path = ["warehouses", name];
    let mut is_begun = false;
    loop {
        let removed = catalog.long_change(key, Method::DELETE, &path, query, &()).await;
        match removed {
            // It takes longer than the store lets a client wait, and goes on.
            Err(ClientError::Refused { status: 504, .. }) => {
                out.note("still removing the warehouse");
                is_begun = true;
            }
            Err(error) if is_begun && error.code() == MISSING => return Ok(()),
            // Another node was asked this time, and the first one is ahead of it.
            Err(error) if is_begun && error.exit_code() == 5 => {}
            removed => return removed.map(drop),
        }
        if is_gone_soon(catalog, name).await? {
            return Ok(());
        }
    }
}

/// Looks for a while whether a warehouse goes.
async fn is_gone_soon(catalog: &Catalog, name: &str) -> Result<bool, ClientError> {
    for _ in 0..LOOKS_MAX {
        tokio::time::sleep(LOOK_EVERY).await;
        match catalog.get(&["warehouses", name], &[]).await {
            Err(error) if error.code() == MISSING => return Ok(true),
            // The node that was asked may be gone; another one answers the next time.
            Ok(_) | Err(ClientError::Network { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info() {
        let warehouse = json!({
            "name": "lake", "uuid": "U", "location": "s3://lake", "owner": "root", "created-ms": null,
            "namespaces": 2, "tables-and-views": 7, "properties": { "team": "eu" },
        });
        let text = info_text(&warehouse);
        assert!(text.starts_with("Warehouse: lake\nID: U\nLocation: s3://lake\n"));
        assert!(text.ends_with("\nTables and views: 7\nProperties:\n  team: eu"));
    }
}
