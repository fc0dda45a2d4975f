//! Finds the tables that a path of `table erase-deleted` means.

use crate::catalog::{Entry, Namespace};
use crate::table_path::{SCHEME, resolve, split_url, view_of, with_alias};
use crate::{ClientError, Context};
use lakeport_admin_api::{self as api, Inventory, InventoryItem, InventoryQuery, TableRef};
use lakeport_diagnostics::shell_word;

/// A table to erase.
pub(super) struct Target {
    /// The path by which it is shown, and by which the steps of its erasure find it.
    pub(super) path: String,
    pub(super) alias: String,
    pub(super) source: TableRef,
}

/// The tables below a path.
pub(super) struct Found {
    pub(super) targets: Vec<Target>,
    /// Why there may be more.
    pub(super) gap: Option<&'static str>,
}

pub(super) async fn one(word: &str, context: &Context) -> Result<Target, ClientError> {
    let (alias, table) = resolve(word, context).await?;
    Ok(Target { path: word.to_owned(), alias, source: table.source })
}

/// Reads all pages into one.
async fn inventory(
    alias: &str,
    mut query: InventoryQuery,
    context: &Context,
) -> Result<Inventory, ClientError> {
    let store = context.api(alias)?;
    let mut all = Inventory::default();
    loop {
        let page = store.call(&api::LIST_INVENTORY, [], &query).await?;
        all.items.extend(page.items);
        all.incomplete.extend(page.incomplete);
        all.denied |= page.denied;
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            return Ok(all);
        }
    }
}

fn target_of(alias: &str, mut item: InventoryItem) -> Option<Target> {
    let is_delta = item.kind == "delta";
    if !is_delta && item.kind != "iceberg" {
        return None;
    }
    if item.id.is_none() {
        let location = item.path.join("/");
        let path = format!("{alias}/{}/{location}", item.bucket).trim_end_matches('/').to_owned();
        let source = TableRef::Delta { bucket: item.bucket, location };
        return Some(Target { path, alias: alias.to_owned(), source });
    }
    let name = item.path.pop()?;
    let namespace =
        Namespace { alias: alias.to_owned(), warehouse: item.bucket, levels: item.path };
    let entry = Entry { name, namespace };
    let source = match item.location.as_deref().and_then(split_url).filter(|_| is_delta) {
        Some((bucket, location)) => {
            TableRef::Delta { bucket: bucket.to_owned(), location: location.to_owned() }
        }
        None => view_of(&entry).1.source,
    };
    Some(Target { path: entry.path(), alias: alias.to_owned(), source })
}

/// Returns the tables of a warehouse or bucket, of a namespace with those inside it, or else the Delta tables in a folder.
pub(super) async fn below(word: &str, context: &Context) -> Result<Found, ClientError> {
    let path = with_alias(word)?;
    let parts: Vec<&str> = path.trim_end_matches('/').split('/').collect();
    let [alias, bucket, rest @ ..] = &parts[..] else {
        let what = format!("'{word}' names no warehouse or bucket");
        return Err(ClientError::wrong_form(
            what,
            "ALIAS/WAREHOUSE[/NAMESPACE] or ALIAS/BUCKET[/FOLDER]",
        ));
    };
    let whole = InventoryQuery { bucket: Some((*bucket).to_owned()), ..InventoryQuery::default() };
    let mut found = Inventory::default();
    if !word.starts_with(SCHEME) {
        let levels = rest.iter().flat_map(|part| part.split('.')).map(str::to_owned);
        let query = InventoryQuery { namespace: levels.collect(), ..whole.clone() };
        found = inventory(alias, query, context).await?;
    }
    if found.items.is_empty() {
        let query = InventoryQuery { folder: Some(rest.join("/")), ..whole };
        found = inventory(alias, query, context).await?;
    }
    let targets: Vec<Target> =
        found.items.into_iter().filter_map(|item| target_of(alias, item)).collect();
    if targets.is_empty() {
        let message = format!("there is no table below '{word}' that you may use");
        let remedy = format!(
            "`lakeport table list {}` lists the tables; for a single one, leave out --recursive",
            shell_word(&format!("{alias}/{bucket}"))
        );
        return Err(ClientError::refused(404, "NoSuchTable", &message).with_remedy(&remedy));
    }
    let gap = if found.denied {
        Some("your permissions cover only a part of that path")
    } else if found.incomplete.is_empty() {
        None
    } else {
        Some("the search for Delta tables ended early")
    };
    Ok(Found { targets, gap })
}
