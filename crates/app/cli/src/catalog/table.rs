//! `lakeport table create|rename|register|remove`: tables of the catalog.

use super::names::{Entry, parse_entry, parse_levels, parse_namespace};
use super::namespace::format_levels;
pub(crate) use super::shared::Uses;
use super::shared::shares_of;
use super::{Catalog, or_existing, parse_properties, register, remove_delta};
use crate::admin::{items, text};
use crate::table_browse::TableArg;
use crate::table_path::{
    catalog_table, delta_entry, explain_unregistered, unregistered_delta, view_of,
};
use crate::target::check_word;
use crate::{Advice, ClientError, Context};
use clap::{ArgGroup, Args};
use lakeport_client::outlook::plan_rename;
use lakeport_table_import::{check_version, iceberg_version};
use reqwest::Method;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

#[derive(Args)]
#[command(
    override_usage = "lakeport table create ALIAS/WAREHOUSE/NAMESPACE/TABLE --schema JSON [--attr KEY=VALUE] [--ignore-existing]",
    before_help = "Examples:
  lakeport table create here/lake/tpch/orders --schema \"$(cat schema.json)\"
  lakeport table create here lake tpch orders --schema \"$(cat schema.json)\" --attr format-version=3 -p",
    after_help = "The schema is in Iceberg's JSON format, such as
{\"type\":\"struct\",\"fields\":[{\"id\":1,\"name\":\"id\",\"type\":\"long\",\"required\":true}]}."
)]
pub(crate) struct CreateArgs {
    /// ALIAS/WAREHOUSE/NAMESPACE/TABLE
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE")]
    words: Vec<String>,
    /// Iceberg schema in JSON
    #[arg(long, value_name = "JSON")]
    schema: String,
    /// Property to set (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE")]
    attr: Vec<String>,
    /// Succeed if the table already exists
    #[arg(long, short = 'p')]
    ignore_existing: bool,
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table rename ALIAS/WAREHOUSE/NAMESPACE/TABLE NEW-NAME [--to-namespace NAMESPACE]",
    before_help = "Examples:
  lakeport table rename here/lake/tpch/orders orders_2025
  lakeport table rename here lake tpch orders orders --to-namespace archive"
)]
pub(crate) struct RenameArgs {
    /// The table, and its new name
    #[arg(
        required = true,
        num_args = 2..,
        value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE NEW-NAME"
    )]
    words: Vec<String>,
    /// Move the table to this namespace of the same warehouse
    #[arg(long, value_name = "NAMESPACE")]
    to_namespace: Option<String>,
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table register ALIAS/WAREHOUSE/NAMESPACE/TABLE --location s3://... [--dry-run]
       lakeport table register ALIAS/WAREHOUSE/NAMESPACE --prefix s3://... [--dry-run]
       lakeport table register ALIAS/WAREHOUSE/NAMESPACE/TABLE --metadata-location s3://... [--ignore-existing | --overwrite]",
    before_help = "Examples:
  lakeport table register here/lake/sales/orders --location s3://analytics/orders
  lakeport table register here/lake/sales --prefix s3://analytics/gold --dry-run
  lakeport table register here/lake/tpch/orders --metadata-location s3://lake/orders/metadata/00003-x.metadata.json",
    after_help = "No file is moved or changed. Whoever may use the namespace gains access to the tables, so you must be \
                  allowed to list, read, write and delete their files.",
    group = ArgGroup::new("source").required(true)
)]
pub(crate) struct RegisterArgs {
    /// The table's new name, or with --prefix the namespace
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE/NAMESPACE/TABLE")]
    words: Vec<String>,
    /// Folder of a Delta table, in any bucket
    #[arg(long, value_name = "s3://...", group = "source")]
    location: Option<String>,
    /// Register all Delta tables below this folder, under the names of their folders
    #[arg(long, value_name = "s3://...", group = "source")]
    prefix: Option<String>,
    /// Metadata file of an Iceberg table whose files are in the warehouse
    #[arg(long, short = 'l', value_name = "s3://...", group = "source")]
    metadata_location: Option<String>,
    /// If this Iceberg table is registered already, move it to the metadata file; its shares and grants stay
    #[arg(long, conflicts_with_all = ["location", "prefix", "ignore_existing"])]
    overwrite: bool,
    /// Check the Delta tables and print who would gain access; register nothing
    #[arg(long, conflicts_with = "metadata_location")]
    dry_run: bool,
    /// Succeed if the table already exists
    #[arg(long, short = 'p')]
    ignore_existing: bool,
}

#[derive(Args)]
#[command(
    override_usage = "lakeport table remove ALIAS/WAREHOUSE/NAMESPACE/TABLE [--purge [--force]]
       lakeport table remove ALIAS/BUCKET/PATH --purge [--force]",
    before_help = "Examples:
  lakeport table remove here/lake/tpch/orders
  lakeport table remove here lake tpch orders --purge --force
  lakeport table remove s3://analytics/sales --purge --dry-run",
    after_help = "A Delta table without a name in the catalog needs --purge. That deletes its log and the files that the log names at once; other objects in its folder are kept. \
                  `lakeport table undrop` brings a table of either format back within its bucket's recovery window."
)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    pub(crate) table: TableArg,
    /// Also delete the table's files (default: keep them, so that `register` can restore the table)
    #[arg(long)]
    pub(crate) purge: bool,
    /// Confirm --purge, as --yes does
    #[arg(long, requires = "purge")]
    force: bool,
    /// Print the shares that have the table; drop nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Fail unless this is the table's latest Delta version or Iceberg snapshot ID
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_version: Option<String>,
}

impl RemoveArgs {
    /// Asks before a purge. A dry run prints its result instead, and does not proceed.
    pub(crate) async fn proceeds(
        &self,
        name: &str,
        uses: &Uses,
        context: &Context,
    ) -> Result<bool, ClientError> {
        let retention = uses.retention();
        if self.dry_run {
            let warnings = uses.removal_warnings();
            let object = json!({
                "table": name, "purged": self.purge, "shares": uses.names(), "warnings": warnings,
                "consequences": retention.as_slice(),
            });
            let files = if self.purge { " with its files" } else { "" };
            let shares = uses.listed().map(|shares| format!(" It is in these shares: {shares}."));
            let text = format!(
                "Dry run: table '{name}' would be removed{files}.{}",
                shares.unwrap_or_default()
            );
            context.out.result("TableRemovalPlan", &object, || text)?;
            uses.report_removal(context);
        } else if self.purge {
            let retention = retention.map(|sentence| sentence + " ").unwrap_or_default();
            let question = format!("{retention}Delete table '{name}' with all its files?");
            uses.ask(&question, context).await?;
        }
        Ok(!self.dry_run)
    }
}

/// A request for a table. The schema goes as it was written: default values must not be rounded.
#[derive(Serialize)]
struct NewTable<'a> {
    name: &'a str,
    schema: Box<RawValue>,
    properties: Map<String, Value>,
}

pub(crate) async fn create(args: CreateArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table create ALIAS/WAREHOUSE/NAMESPACE/TABLE --schema JSON";
    let table = parse_entry(&args.words, form)?;
    let requested = NewTable {
        name: &table.name,
        schema: parse_schema(args.schema)?,
        properties: parse_properties("--attr", &args.attr)?,
    };
    let (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
    let list_path = route.list();
    let path = route.path();
    let made = catalog.change(Method::POST, &list_path, &[], &requested).await;
    let look = catalog.get(&path, &[]);
    let (made, done) = or_existing(made, args.ignore_existing, look).await?;
    let text = format!("Table '{}' {done}.", table.rendered());
    context.out.done("Table", &made, &text)
}

/// Checks that a schema can be sent at all; the store validates its content.
pub(super) fn parse_schema(text: String) -> Result<Box<RawValue>, ClientError> {
    RawValue::from_string(text).map_err(|error| {
        let remedy = "write an Iceberg schema, such as \
                      {\"type\":\"struct\",\"fields\":[{\"id\":1,\"name\":\"id\",\"type\":\"long\",\"required\":true}]}";
        ClientError::usage(format!("--schema is not valid JSON: {error}"), remedy)
    })
}

/// Where the catalog has a table or view.
pub(crate) struct EntryRoute<'a> {
    warehouse: &'a str,
    joined: String,
    /// `tables` or `views`
    kind: &'static str,
    name: &'a str,
}

impl<'a> EntryRoute<'a> {
    pub(crate) async fn of(
        catalog: &Catalog,
        entry: &'a Entry,
        kind: &'static str,
    ) -> Result<Self, ClientError> {
        let namespace = &entry.namespace;
        let joined = catalog.joined(&namespace.warehouse, &namespace.levels);
        Ok(Self { warehouse: &namespace.warehouse, joined: joined.await?, kind, name: &entry.name })
    }

    /// The catalog of a table or view, and its route there.
    pub(crate) async fn open(
        entry: &'a Entry,
        kind: &'static str,
        context: &Context,
    ) -> Result<(Catalog, Self), ClientError> {
        let catalog = context.catalog(&entry.namespace.alias)?;
        let route = Self::of(&catalog, entry, kind).await?;
        Ok((catalog, route))
    }

    /// Path of all tables or views in its namespace.
    pub(crate) fn list(&self) -> [&str; 4] {
        [self.warehouse, "namespaces", &self.joined, self.kind]
    }

    pub(crate) fn path(&self) -> [&str; 5] {
        let [warehouse, namespaces, joined, kind] = self.list();
        [warehouse, namespaces, joined, kind, self.name]
    }
}

pub(super) async fn list_of(
    kind: &'static str,
    printed: &str,
    words: &[String],
    form: &str,
    context: &Context,
) -> Result<(), ClientError> {
    let namespace = parse_namespace(words, form)?;
    let catalog = context.catalog(&namespace.alias)?;
    let warehouse = namespace.warehouse.as_str();
    let joined = catalog.joined(warehouse, &namespace.levels).await?;
    let path = [warehouse, "namespaces", &joined, kind];
    let entries = items(&catalog.get(&path, &[]).await?, "identifiers");
    let headings = ["NAMESPACE", "NAME"];
    context.out.list(printed, &entries, &headings, |entry| {
        vec![format_levels(&entry["namespace"]), text(entry, "name")]
    })
}

pub(crate) async fn rename(args: &RenameArgs, context: &Context) -> Result<(), ClientError> {
    let renamed = async {
        let (from, to) = names(args, context).await?;
        let plan = Box::pin(plan_rename(&from, &to, context)).await?;
        let catalog = context.catalog(&from.namespace.alias)?;
        let requested = json!({ "source": from.identifier(), "destination": to.identifier() });
        let warehouse = from.namespace.warehouse.as_str();
        let send = async |kind: &str| {
            catalog.change(Method::POST, &[warehouse, kind, "rename"], &[], &requested).await
        };
        let kind = match send("tables").await {
            Err(error) if error.code() == "NoSuchTableException" => match send("views").await {
                Err(other)
                    if ["NoSuchViewException", "ForbiddenException"].contains(&other.code()) =>
                {
                    Err(error)
                }
                renamed => renamed.map(|_| "View"),
            },
            renamed => renamed.map(|_| "Table"),
        }?;
        let text = format!("{kind} '{}' is now '{}'.", from.rendered(), to.rendered());
        context.out.done("TableRenamed", &requested, &text)?;
        plan.report(context);
        Ok(to)
    };
    let to = match Box::pin(renamed).await {
        Ok(to) => to,
        Err(error) => {
            let old = args.words.split_last().map(|(_, old)| old.join("/")).unwrap_or_default();
            return Err(explain_unregistered(error, &old, context).await);
        }
    };
    if let Ok(Some(shares)) = Box::pin(shares_of(&to, context)).await {
        context.out.note(&format!("It stays shared under its existing name: {shares}"));
    }
    Ok(())
}

/// What the table is called, and what it is to be called.
async fn names(args: &RenameArgs, context: &Context) -> Result<(Entry, Entry), ClientError> {
    let form = "table rename ALIAS/WAREHOUSE/NAMESPACE/TABLE NEW-NAME [--to-namespace NAMESPACE]";
    let [old @ .., new] = &args.words[..] else {
        return Err(ClientError::wrong_form("missing table name", form));
    };
    let from = catalog_table(old, form, context).await?;
    let mut to = if new.contains('/') {
        parse_entry(std::slice::from_ref(new), form)?
    } else {
        check_word("table", new)?;
        Entry { namespace: from.namespace.clone(), name: new.clone() }
    };
    if let Some(namespace) = &args.to_namespace {
        let parts: Vec<&str> = namespace.split('/').collect();
        to.namespace.levels = parse_levels(&parts)?;
    }
    let is_near = to.namespace.alias == from.namespace.alias
        && to.namespace.warehouse == from.namespace.warehouse;
    if is_near {
        return Ok((from, to));
    }
    let remedy = "copy an Iceberg table with an engine; remove a Delta table without --purge, and register it there";
    Err(ClientError::usage("a table can't move to another warehouse", remedy))
}

pub(crate) async fn register(args: &RegisterArgs, context: &Context) -> Result<(), ClientError> {
    if let Some(prefix) = &args.prefix {
        return Box::pin(register::all(&args.words, prefix, args.dry_run, context)).await;
    }
    if let Some(location) = &args.location {
        let one = register::one(&args.words, location, args.dry_run, args.ignore_existing, context);
        return Box::pin(one).await;
    }
    let form = "table register ALIAS/WAREHOUSE/NAMESPACE/TABLE --metadata-location s3://...";
    let table = parse_entry(&args.words, form)?;
    let (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
    let [warehouse, namespaces, joined, _] = route.list();
    let path = [warehouse, namespaces, joined, "register"];
    let requested = json!({
        "name": table.name, "metadata-location": args.metadata_location, "overwrite": args.overwrite,
    });
    let made = catalog.change(Method::POST, &path, &[], &requested).await;
    let path = route.path();
    let look = catalog.get(&path, &[]);
    let (made, done) = or_existing(made, args.ignore_existing, look).await?;
    let done = done.replace("created", "registered");
    let text = format!("Table '{}' {done}.", table.rendered());
    context.out.done("Table", &made, &text)
}

pub(crate) async fn remove(args: &RemoveArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table remove ALIAS/WAREHOUSE/NAMESPACE/TABLE [--purge [--force]]";
    let context = &context.confirmed_by(args.force);
    let path = args.table.path();
    let delta = match delta_entry(&path, context).await? {
        None => Box::pin(unregistered_delta(&path, context)).await,
        found => found,
    };
    if let Some(table) = delta
        && let Some(folder) = table.folder()
    {
        return Box::pin(remove_delta::remove(args, &table, &folder, context)).await;
    }
    let table = catalog_table(&args.table.words, form, context).await?;
    let rendered = table.rendered();
    let (alias, view) = view_of(&table);
    let uses = Uses::of(&alias, &view.source, context).await;
    let check = async || {
        let (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
        let loaded = catalog.get(&route.path(), &[]).await?;
        check_version(
            &rendered,
            args.if_version.as_deref(),
            &iceberg_version(&loaded["metadata"]),
        )?;
        Ok::<_, ClientError>(loaded["metadata-location"].as_str().map(str::to_owned))
    };
    if args.dry_run {
        check().await?;
    }
    if !args.proceeds(&rendered, &uses, context).await? {
        return Ok(());
    }
    let checked = if args.if_version.is_some() { check().await? } else { None };
    let (catalog, route) = EntryRoute::open(&table, "tables", context).await?;
    let mut query = vec![("purgeRequested", if args.purge { "true" } else { "false" })];
    query.extend(checked.as_deref().map(|file| ("ifMetadataLocation", file)));
    let path = route.path();
    let done = catalog.change(Method::DELETE, &path, &query, &()).await?;
    // The store may have a reason to leave them where they are.
    let kept = done["filesKept"].as_str();
    let until = done["undropUntilMs"].as_str().and_then(|ms| ms.parse().ok());
    let until = until.map(super::dropped::format_time);
    let files = match kept {
        Some(why) => format!("its files stay: {why}"),
        None if args.purge => "its files are being deleted".to_owned(),
        None => "its files stay".to_owned(),
    };
    let mut object = table.identifier();
    object["purged"] = (args.purge && kept.is_none()).into();
    object["shares"] = uses.names().into();
    object["filesKept"] = kept.into();
    let text = format!("Table '{rendered}' removed; {files}.");
    object["purgeDelayed"] = done["purgeDelayed"].clone();
    if let Some(until) = &until {
        object["undropUntil"] = until.as_str().into();
    }
    context.out.done("TableRemoved", &object, &text)?;
    super::dropped::note_undrop(until.as_deref(), context);
    if let Some(why) = done["purgeDelayed"].as_str() {
        let alias = &table.namespace.alias;
        let warehouse = &table.namespace.warehouse;
        context.out.warn(
            Advice::FilesLeft,
            format!(
                "{why}. `lakeport table maintenance status {alias}/{warehouse}` shows what is left"
            ),
        );
    }
    uses.report_removal(context);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_new_names() {
        let check = |line: &str, to_namespace: Option<&str>, expected: Option<&str>| {
            let args = RenameArgs {
                words: line.split(' ').map(str::to_owned).collect(),
                to_namespace: to_namespace.map(str::to_owned),
            };
            let context = Context::default();
            let both = futures::FutureExt::now_or_never(names(&args, &context)).unwrap().ok();
            let both = both.map(|(from, to)| format!("{} {}", from.rendered(), to.rendered()));
            assert_eq!(both.as_deref(), expected, "{line}");
        };
        check("here/lake/n/t u", None, Some("n.t n.u"));
        check("here lake n t u", None, Some("n.t n.u"));
        check("here lake n t t", Some("m.o"), Some("n.t m.o.t"));
        check("here/lake/n/t here/lake/m/u", None, Some("n.t m.u"));
        check("here/lake/n/t here/sea/n/t", None, None);
        check("here/lake/n/t", None, None);
        check("here lake n t", None, None);
    }
}
