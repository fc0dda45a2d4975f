//! `lakeport table undrop` and `lakeport table dropped list|release`.

use super::Catalog;
use super::names::{Entry, Namespace, parse, parse_entry, parse_levels};
use super::namespace::format_levels;
use super::shared::shares_of;
use crate::admin::{items, text};
use crate::confirm::confirm;
use crate::target::check_word;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_diagnostics::Code;
use reqwest::Method;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const DROPPED: &str = "dropped-tables";
const HEADINGS: [&str; 6] = ["NAMESPACE", "NAME", "UUID", "DROPPED", "UNDROP UNTIL", "THEN"];

#[derive(Args)]
#[command(
    override_usage = "lakeport table undrop ALIAS/WAREHOUSE/NAMESPACE/TABLE [--uuid UUID] [--to-name NAME] [--to-namespace NAMESPACE]",
    before_help = "Examples:
  lakeport table undrop here/lake/tpch/orders
  lakeport table undrop here/lake/tpch/orders --to-name orders_restored",
    after_help = "A table can be undropped if the setting iceberg.undrop_period was on when it was dropped. It returns \
                  with its snapshots, locations and KMS key, and to its shares."
)]
pub(crate) struct UndropArgs {
    #[command(flatten)]
    table: Selection,
    /// Give the table this name
    #[arg(long, value_name = "NAME")]
    to_name: Option<String>,
    /// Put the table into this namespace of the same warehouse
    #[arg(long, value_name = "NAMESPACE")]
    to_namespace: Option<String>,
}

#[derive(Args)]
struct Selection {
    /// The name that the table had when it was dropped
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE")]
    words: Vec<String>,
    /// Which one, if several dropped tables had that name
    #[arg(long, value_name = "UUID")]
    uuid: Option<String>,
}

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table dropped list here/lake
  lakeport table dropped release here/lake/tpch/orders")]
pub(crate) struct DroppedArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// List the dropped tables that can be undropped, the latest first
    #[command(
        visible_alias = "ls",
        override_usage = "lakeport table dropped list ALIAS/WAREHOUSE[/NAMESPACE]",
        before_help = "Examples:
  lakeport table dropped list here/lake
  lakeport table dropped list here/lake/tpch --json"
    )]
    List(ListArgs),
    /// Show a dropped table
    #[command(before_help = "Examples:\n  lakeport table dropped info here/lake/tpch/orders")]
    Info(Selection),
    /// End the undrop period of a table now, which starts its purge if it has one
    #[command(
        visible_alias = "remove",
        override_usage = "lakeport table dropped release ALIAS/WAREHOUSE/NAMESPACE/TABLE [--uuid UUID] [--force]",
        before_help = "Examples:
  lakeport table dropped release here/lake/tpch/orders --force"
    )]
    Release(ReleaseArgs),
}

#[derive(Args)]
struct ListArgs {
    /// A warehouse, or a namespace
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE[/NAMESPACE]")]
    words: Vec<String>,
}

#[derive(Args)]
struct ReleaseArgs {
    #[command(flatten)]
    table: Selection,
    /// Skip the confirmation prompt
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(args: DroppedArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List(args) => list(&args, context).await,
        Verb::Info(selection) => {
            let (_, _, table) = selection
                .find("table dropped info ALIAS/WAREHOUSE/NAMESPACE/TABLE", context)
                .await?;
            context.out.item("DroppedTable", &table, &HEADINGS, &cells(&table))
        }
        Verb::Release(args) => release(&args, context).await,
    }
}

/// Milliseconds since the epoch, in RFC 3339 to the second.
pub(super) fn format_time(ms: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(ms / 1_000).ok();
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}

/// The dropped tables of a warehouse or namespace, the latest first.
async fn dropped(catalog: &Catalog, within: &Namespace) -> Result<Vec<Value>, ClientError> {
    let joined = catalog.joined(&within.warehouse, &within.levels).await?;
    let mut tables = Vec::new();
    let mut token = String::new();
    loop {
        let mut query = vec![("pageToken", token.as_str()), ("namespace", joined.as_str())];
        query.retain(|(_, value)| !value.is_empty());
        let page = catalog.get(&[within.warehouse.as_str(), DROPPED], &query).await?;
        tables.extend(items(&page, "tables"));
        match page["next-page-token"].as_str() {
            Some(next) => next.clone_into(&mut token),
            None => break,
        }
    }
    tables.sort_by_key(|table| std::cmp::Reverse(table["dropped-ms"].as_i64()));
    Ok(tables)
}

async fn list(args: &ListArgs, context: &Context) -> Result<(), ClientError> {
    let within = parse(&args.words, "table dropped list ALIAS/WAREHOUSE[/NAMESPACE]")?;
    let tables = dropped(&context.catalog(&within.alias)?, &within).await?;
    context.out.list("DroppedTable", &tables, &HEADINGS, cells)
}

fn cells(table: &Value) -> Vec<String> {
    let time = |field: &str| format_time(table[field].as_i64().unwrap_or_default());
    let then = if table["purge"] == true { "purge" } else { "keep files" };
    vec![
        format_levels(&table["namespace"]),
        text(table, "name"),
        text(table, "uuid"),
        time("dropped-ms"),
        time("undrop-until-ms"),
        then.to_owned(),
    ]
}

impl Selection {
    async fn find(
        &self,
        form: &str,
        context: &Context,
    ) -> Result<(Catalog, Entry, Value), ClientError> {
        let name = parse_entry(&self.words, form)?;
        let Namespace { alias, warehouse, .. } = &name.namespace;
        let catalog = context.catalog(alias)?;
        let mut found = dropped(&catalog, &name.namespace).await?;
        found.retain(|table| {
            let is_meant = |uuid: &String| uuid.eq_ignore_ascii_case(&text(table, "uuid"));
            table["name"] == name.name.as_str() && self.uuid.as_ref().is_none_or(is_meant)
        });
        let see = format!("see `lakeport table dropped list {alias}/{warehouse}`");
        if found.len() > 1 {
            let message =
                format!("{} dropped tables had the name '{}'", found.len(), name.rendered());
            return Err(ClientError::usage(message, format!("choose one with --uuid: {see}")));
        }
        let Some(table) = found.pop() else {
            let message =
                format!("no dropped table '{}' is within an undrop period", name.rendered());
            let remedy = format!(
                "{see}. Tables are kept only while the setting iceberg.undrop_period is on. Within the warehouse's \
                 recovery window, run `lakeport admin restore run ALIAS/WAREHOUSE --table NAMESPACE/TABLE --at TIME`. If the files remain, use \
                 `lakeport table register`"
            );
            return Err(
                ClientError::refused(404, "NoSuchTableException", &message).with_remedy(&remedy)
            );
        };
        Ok((catalog, name, table))
    }
}

pub(crate) async fn undrop(args: &UndropArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table undrop ALIAS/WAREHOUSE/NAMESPACE/TABLE";
    let (catalog, mut to, table) = args.table.find(form, context).await?;
    if let Some(name) = &args.to_name {
        check_word("table", name)?;
        to.name.clone_from(name);
    }
    if let Some(namespace) = &args.to_namespace {
        to.namespace.levels = parse_levels(&namespace.split('/').collect::<Vec<_>>())?;
    }
    let uuid = text(&table, "uuid");
    let path = [to.namespace.warehouse.as_str(), DROPPED, &uuid, "undrop"];
    let body = json!({ "destination": to.identifier() });
    let done = catalog.change(Method::POST, &path, &[], &body).await;
    done.map_err(|error| {
        if error.diagnostics().iter().any(|one| one.is(Code::UndropNameUnavailable)) {
            error.with_remedy("pass --to-name or --to-namespace for another name")
        } else {
            error
        }
    })?;
    let mut object = to.identifier();
    object["uuid"] = uuid.into();
    let message = format!("Table '{}' undropped.", to.rendered());
    context.out.done("TableUndropped", &object, &message)?;
    if let Some(shares) = shares_of(&to, context).await {
        context.out.note(&format!("Recipients can read it again: {shares}"));
    }
    Ok(())
}

async fn release(args: &ReleaseArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table dropped release ALIAS/WAREHOUSE/NAMESPACE/TABLE";
    let (catalog, name, table) = args.table.find(form, context).await?;
    let rendered = name.rendered();
    let purges = table["purge"] == true;
    if !args.force {
        let files = if purges { ", and delete all its files" } else { "" };
        let question = format!("End the undrop period of table '{rendered}'{files}?");
        confirm(&question, "--force").await?;
    }
    let uuid = text(&table, "uuid");
    let path = [name.namespace.warehouse.as_str(), DROPPED, &uuid];
    catalog.change(Method::DELETE, &path, &[], &()).await?;
    let files = if purges { "are being deleted" } else { "stay" };
    let message = format!("Table '{rendered}' released; its files {files}.");
    context.out.done("TableReleased", &table, &message)
}
