//! `lakeport table location add|list|remove`: the locations in which a table has files.

use super::EntryRoute;
use super::names::Entry;
use super::shared::{shares_of, unknown_shares};
use crate::admin::{items, text};
use crate::table_path::catalog_table;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::Plan;
use reqwest::Method;
use serde_json::{Value, json};

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table location add here/lake/tpch/orders s3://lake/landing
  lakeport table location list here/lake/tpch/orders")]
pub(crate) struct LocationArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Let a table read files in another folder of its warehouse
    #[command(
        override_usage = "lakeport table location add ALIAS/WAREHOUSE/NAMESPACE/TABLE s3://WAREHOUSE/FOLDER",
        before_help = "Examples:
  lakeport table location add here/lake/tpch/orders s3://lake/landing",
        after_help = "You need permission to read the whole folder. The users who can read the table can then read all of it, \
                      and its recipients the files that it names. The table never writes or deletes files there."
    )]
    Add(EditArgs),
    /// List the current, previous and added locations of a table
    #[command(
        visible_aliases = ["ls", "info"],
        override_usage = "lakeport table location list ALIAS/WAREHOUSE/NAMESPACE/TABLE",
        before_help = "Examples:
  lakeport table location list here/lake/tpch/orders"
    )]
    List(ListArgs),
    /// Remove an added or previous location from a table; no file is deleted
    #[command(
        visible_alias = "rm",
        override_usage = "lakeport table location remove ALIAS/WAREHOUSE/NAMESPACE/TABLE s3://WAREHOUSE/FOLDER",
        before_help = "Examples:
  lakeport table location remove here/lake/tpch/orders s3://lake/landing"
    )]
    Remove(EditArgs),
}

#[derive(Args)]
struct ListArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE/TABLE
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE")]
    words: Vec<String>,
}

#[derive(Args)]
struct EditArgs {
    /// The table, and the location
    #[arg(required = true, num_args = 2.., value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE s3://...")]
    words: Vec<String>,
}

impl EditArgs {
    async fn parse(&self, verb: &str, context: &Context) -> Result<(Entry, &str), ClientError> {
        let form =
            format!("table location {verb} ALIAS/WAREHOUSE/NAMESPACE/TABLE s3://WAREHOUSE/FOLDER");
        match &self.words[..] {
            [table @ .., location] if location.contains("://") => {
                Ok((catalog_table(table, &form, context).await?, location))
            }
            _ => Err(ClientError::wrong_form("the last argument must be an s3:// location", &form)),
        }
    }
}

pub(crate) async fn run(args: LocationArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Add(args) => add(&args, context).await,
        Verb::List(args) => list(&args, context).await,
        Verb::Remove(args) => remove(&args, context).await,
    }
}

async fn add(args: &EditArgs, context: &Context) -> Result<(), ClientError> {
    let (table, location) = args.parse("add", context).await?;
    let (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
    if context.change.dry_run {
        catalog.get(&path(&route), &[]).await?;
        let widens = vec![format!(
            "readers of table '{}' can read the files in {location}",
            table.rendered()
        )];
        return Err(planned(Plan { widens, ..Plan::default() }, &table, context).await);
    }
    let body = json!({ "location": location });
    let all = catalog.change(Method::POST, &path(&route), &[], &body).await?;
    let text =
        format!("Table '{}' and its users can read the files in {location}.", table.rendered());
    context.out.done("TableLocations", &all, &text)
}

async fn list(args: &ListArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table location list ALIAS/WAREHOUSE/NAMESPACE/TABLE";
    let table = catalog_table(&args.words, form, context).await?;
    let (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
    let all = catalog.get(&path(&route), &[]).await?;
    context.out.result("TableLocations", &all, || lines(&all))
}

async fn remove(args: &EditArgs, context: &Context) -> Result<(), ClientError> {
    let (table, location) = args.parse("remove", context).await?;
    let (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
    if context.change.dry_run {
        catalog.get(&path(&route), &[]).await?;
        let narrows = vec![format!(
            "table '{}' no longer gives access to the files in {location}",
            table.rendered()
        )];
        return Err(planned(Plan { narrows, ..Plan::default() }, &table, context).await);
    }
    let query = [("location", location)];
    let all = catalog.change(Method::DELETE, &path(&route), &query, &()).await?;
    let text = format!(
        "Location {location} removed from table '{}'. Its files stay, but snapshots that use them can't be read through \
         shares or vended credentials.",
        table.rendered()
    );
    context.out.done("TableLocations", &all, &text)
}

/// Ends a dry run. The catalog makes no plans, so the command describes its own change.
async fn planned(mut plan: Plan, table: &Entry, context: &Context) -> ClientError {
    plan.affected.extend(match shares_of(table, context).await {
        Ok(shares) => shares.map(|shares| format!("the recipients of {shares}")),
        Err(error) => Some(unknown_shares(&error)),
    });
    plan.notes.push(
        "the server checks the location and your permissions only when the change is made"
            .to_owned(),
    );
    ClientError::Planned(Box::new(plan))
}

fn path<'a>(route: &'a EntryRoute<'_>) -> Vec<&'a str> {
    route.path().into_iter().chain(["locations"]).collect()
}

fn lines(all: &Value) -> String {
    let line = |location: &Value| {
        let line = format!("{:<8}  {}", text(location, "kind"), text(location, "location"));
        match location["added-by"].as_str() {
            Some(user) => format!("{line}  (by {user})"),
            None => line,
        }
    };
    let lines: Vec<String> = items(all, "locations").iter().map(line).collect();
    lines.join("\n")
}
