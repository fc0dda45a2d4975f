//! `lakeport table list`, which also finds tables by name or column.

use super::columns::{Columns, UNKNOWN};
use super::{add_statistics, joined};
use crate::admin::human_bytes;
use crate::api::Api;
use crate::local_time::local;
use crate::output::escaped;
use crate::table_path::{SCHEME, with_alias};
use crate::target::check_word;
use crate::{Advice, ClientError, Context};
use clap::Args;
use lakeport_admin_api::{self as api, Inventory, InventoryItem, InventoryQuery, TableStatistics};
use lakeport_diagnostics::shell_word;
use serde_json::{Value, json};

#[derive(Args)]
#[command(
    override_usage = "lakeport table list ALIAS[/BUCKET[/PATH]] [--name PATTERN] [--column NAME] [--long]",
    before_help = "Examples:
  lakeport table list here
  lakeport table list here/lake/tpch --long
  lakeport table list here --name 'orders_20*'
  lakeport table list here --column email
  lakeport table list s3://analytics/sales
  lakeport table list here lake tpch --json",
    after_help = "A namespace lists its own tables, and a search also those of the namespaces inside it. Any other path lists all tables \
                  below it, and s3:// only Delta tables. A search implies --long, and ignores case."
)]
pub(crate) struct ListArgs {
    /// A store, a bucket or warehouse, or a folder or namespace
    #[arg(required = true, value_name = "PATH")]
    words: Vec<String>,
    /// Only tables whose name contains this text, or matches it if it has * or ?
    #[arg(long, value_name = "PATTERN")]
    name: Option<String>,
    /// Only tables with this column or nested field; it may have * and ?
    #[arg(long, value_name = "NAME")]
    column: Option<String>,
    /// Also show the rows, size and last commit, which reads each table's metadata
    #[arg(long, short)]
    long: bool,
}

struct Listing<'a> {
    alias: &'a str,
    store: Api,
    /// The options, without a place.
    query: InventoryQuery,
    context: &'a Context,
}

pub(crate) async fn list(args: &ListArgs, context: &Context) -> Result<(), ClientError> {
    let path = with_alias(&joined(&args.words))?;
    let parts: Vec<&str> = path.split('/').collect();
    let is_search = args.name.is_some() || args.column.is_some();
    let query = InventoryQuery {
        bucket: parts.get(1).map(|name| (*name).to_owned()),
        name: args.name.clone(),
        column: args.column.clone(),
        statistics: args.long || is_search,
        ..InventoryQuery::default()
    };
    let listing = Listing { alias: parts[0], store: context.api(parts[0])?, query, context };
    let below = parts.get(2..).unwrap_or_default();
    let is_url = args.words[0].starts_with(SCHEME);
    if is_url || below.is_empty() {
        let folder = is_url.then(|| below.join("/"));
        let found = listing.all(InventoryQuery { folder, ..listing.query.clone() }).await?;
        return listing.print("InventoryItem", found);
    }
    let levels = levels_of(below);
    let query =
        InventoryQuery { namespace: levels.clone(), shallow: !is_search, ..listing.query.clone() };
    let found = listing.all(query).await?;
    if !found.items.is_empty() {
        return listing.print("Table", found);
    }
    let found = listing.at_path(below, &listing.query).await?;
    if found.items.is_empty() {
        let plain = InventoryQuery { bucket: listing.query.bucket.clone(), ..Default::default() };
        if !is_search || listing.at_path(below, &plain).await?.items.is_empty() {
            check_namespace(listing.alias, parts[1], &levels, context).await?;
        }
    }
    listing.print("InventoryItem", found)
}

fn levels_of(parts: &[&str]) -> Vec<String> {
    parts.iter().flat_map(|part| part.split('.')).map(str::to_owned).collect()
}

/// Fails with the catalog's error if a namespace is missing, or may not be listed.
async fn check_namespace(
    alias: &str,
    warehouse: &str,
    levels: &[String],
    context: &Context,
) -> Result<(), ClientError> {
    check_word("warehouse", warehouse)?;
    levels.iter().try_for_each(|level| check_word("namespace", level))?;
    let catalog = context.catalog(alias)?;
    let joined = catalog.joined(warehouse, levels).await?;
    catalog.get(&[warehouse, "namespaces", &joined, "tables"], &[]).await.map(drop)
}

fn is_table(item: &InventoryItem) -> bool {
    matches!(&*item.kind, "iceberg" | "delta")
}

/// Whether an item of a whole bucket is the query's namespace or table, or directly in that namespace, or below its folder.
fn is_in_place(item: &InventoryItem, query: &InventoryQuery) -> bool {
    if let Some(folder) = &query.folder {
        let folders = Vec::from_iter(folder.split_terminator('/').map(str::to_owned));
        return item.kind == "delta" && item.path.starts_with(&folders);
    }
    match (&*item.kind, item.path.strip_prefix(&query.namespace[..])) {
        ("namespace", Some([])) => query.table.is_none(),
        ("iceberg", Some([name])) => query.table.as_ref().is_none_or(|table| table == name),
        _ => false,
    }
}

impl Listing<'_> {
    async fn all(&self, query: InventoryQuery) -> Result<Inventory, ClientError> {
        match self.pages(query.clone()).await {
            // A node that is not upgraded yet lists only whole buckets.
            Err(ClientError::Refused { status: 400, message, .. })
                if !query.statistics && message.contains("unknown field") =>
            {
                let whole = InventoryQuery { bucket: query.bucket.clone(), ..Default::default() };
                let mut found = self.pages(whole).await?;
                found.items.retain(|item| is_in_place(item, &query));
                Ok(found)
            }
            found => found,
        }
    }

    /// Reads all pages into one.
    async fn pages(&self, mut query: InventoryQuery) -> Result<Inventory, ClientError> {
        let template = "{spinner} {pos} found so far";
        let bar = query.statistics.then(|| self.context.out.bar(template, 0)).flatten();
        let mut all = Inventory::default();
        loop {
            let page = self.store.call(&api::LIST_INVENTORY, [], &query).await?;
            all.items.extend(page.items);
            all.unsearched.extend(page.unsearched);
            all.incomplete.extend(page.incomplete);
            all.denied |= page.denied;
            query.page_token = page.next_page_token;
            if query.page_token.is_none() {
                return Ok(all);
            }
            if let Some(bar) = &bar {
                bar.set_position(all.items.iter().filter(|item| is_table(item)).count() as u64);
            }
        }
    }

    /// The table that a path names in the catalog, and the Delta tables in the folder of that name.
    async fn at_path(
        &self,
        below: &[&str],
        options: &InventoryQuery,
    ) -> Result<Inventory, ClientError> {
        let query = InventoryQuery { folder: Some(below.join("/")), ..options.clone() };
        let mut found = match self.all(query).await {
            Err(ClientError::Refused { status: 404, .. }) => Inventory::default(),
            found => found?,
        };
        if let Some((name, levels)) = below.split_last().filter(|(_, levels)| !levels.is_empty()) {
            let table = Some((*name).to_owned());
            let query = InventoryQuery { namespace: levels_of(levels), table, ..options.clone() };
            let named = self.all(query).await?;
            found.unsearched.extend(named.unsearched);
            for item in named.items.into_iter().filter(is_table) {
                found.items.retain(|other| other.id.is_none() || other.id != item.id);
                found.items.insert(0, item);
            }
        }
        Ok(found)
    }

    fn path_of(&self, item: &InventoryItem) -> String {
        let parts = [self.alias, &item.bucket].into_iter();
        Vec::from_iter(parts.chain(item.path.iter().map(String::as_str))).join("/")
    }

    fn print(&self, kind: &str, mut found: Inventory) -> Result<(), ClientError> {
        let out = self.context.out;
        found.items.retain(is_table);
        if out.json {
            found.items.iter().try_for_each(|item| out.result(kind, &object(item), String::new))?;
        } else if !found.items.is_empty() {
            out.result(kind, &(), || self.text(&found.items))?;
        } else if found.denied {
            out.note(
                "no results among the tables that you may use; an administrator gives access with `lakeport table grant`",
            );
        } else {
            out.note("no results");
        }
        self.warn_of_gaps(&found);
        Ok(())
    }

    fn warn_of_gaps(&self, found: &Inventory) {
        let warn = |text: String| self.context.out.warn(Advice::PartialResult, escaped(&text, &[]));
        for bucket in &found.incomplete {
            let path = shell_word(&format!("{}/{bucket}", self.alias));
            warn(format!(
                "Delta tables may be missing: `lakeport table list {path}` searches all of that bucket"
            ));
        }
        for table in found.unsearched.iter().filter(|table| is_table(&table.item)) {
            warn(format!("{} was not searched: {}", self.path_of(&table.item), table.error));
        }
        for item in &found.items {
            if let Some(error) = item.statistics.as_ref().and_then(|one| one.error.as_ref()) {
                warn(format!("{} was not counted: {error}", self.path_of(item)));
            }
        }
    }

    fn text(&self, items: &[InventoryItem]) -> String {
        let mut columns = Columns::of(items);
        columns.add("TABLE", |item| self.path_of(item));
        columns.add("FORMAT", |item| item.kind.clone());
        if self.query.statistics {
            columns.add_numbers("ROWS", |item| Some(statistics(item)?.rows?.to_string()));
            columns.add_numbers("SIZE", |item| statistics(item)?.bytes.map(human_bytes));
            columns.add("UPDATED", |item| {
                let time = statistics(item).and_then(|known| known.updated_at.as_deref());
                time.map_or(UNKNOWN.to_owned(), local)
            });
        }
        columns.add("COLUMNS", |item| item.columns.join(", "));
        columns.add("DELTA LOCATION", |item| match (&*item.kind, &item.id) {
            ("delta", Some(_)) => item.location.clone().unwrap_or_default(),
            ("delta", None) => "(not registered)".to_owned(),
            _ => String::new(),
        });
        columns.text()
    }
}

fn statistics(item: &InventoryItem) -> Option<&TableStatistics> {
    item.statistics.as_ref()
}

/// A table of the catalog also has its `namespace` and `name`.
fn object(item: &InventoryItem) -> Value {
    let is_named = item.id.is_some() || item.kind == "iceberg";
    let mut object = json!(InventoryItem { statistics: None, ..item.clone() });
    if let Some((name, levels)) = item.path.split_last().filter(|_| is_named) {
        object["namespace"] = json!(levels);
        object["name"] = json!(name);
    }
    if let Some(statistics) = &item.statistics {
        add_statistics(&mut object, statistics);
    }
    object
}
