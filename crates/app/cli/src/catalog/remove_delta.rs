//! `lakeport table remove` for a Delta table, with or without a name in the catalog.

use super::dropped::{format_time, note_undrop, record_delta_drop};
use super::names::Entry;
use super::shared::Uses;
use super::table::{EntryRoute, RemoveArgs};
use crate::import::explain;
use crate::s3::RemoteTables;
use crate::store::Store;
use crate::table_path::{Table, is_empty};
use crate::{Advice, ClientError, Context, alias_of};
use lakeport_admin_api as api;
use lakeport_diagnostics::shell_word;
use lakeport_env::SystemClock;
use lakeport_table_import::{DeltaRemoval, check_version};
use lakeport_table_read::TableRef;
use reqwest::Method;
use serde_json::json;
use std::sync::Arc;

/// The result of deleting a table's files.
#[derive(Default)]
struct Deleted {
    /// Whether objects that the log does not name remain.
    has_others: bool,
    /// Until when the files can be restored.
    until_ms: Option<i64>,
}

/// Drops a table, whose files are in `folder`. They are deleted before its entry, through which the user may have them.
pub(super) async fn remove(
    args: &RemoveArgs,
    table: &Table,
    folder: &TableRef,
    context: &Context,
) -> Result<(), ClientError> {
    let alias = &table.alias;
    let name = table.entry.as_ref().map_or_else(|| args.table.path(), Entry::rendered);
    let mut uses = Uses::of(alias, &table.view.source, context).await;
    let still_shared = if args.purge { None } else { uses.take_by_location() };
    let has_log = check(args, table, folder, &name, context).await?;
    let note_shares = || {
        if let Some(shares) = &still_shared {
            context.out.note(&format!("Shares that have it by its location keep it: {shares}."));
        }
    };
    if !args.proceeds(&name, &uses, context).await? {
        note_shares();
        return Ok(());
    }
    let deletes = args.purge && has_log;
    let deleted = if deletes {
        Box::pin(delete_files(args, alias, folder, &name, context)).await?
    } else {
        Deleted::default()
    };
    let mut object = table.entry.as_ref().map_or_else(|| json!({}), Entry::identifier);
    let mut until_ms = deleted.until_ms;
    if let Some(entry) = &table.entry {
        let (catalog, route) = EntryRoute::open(entry, "tables", context).await?;
        let mut query = vec![("filesDeleted", if args.purge { "true" } else { "false" })];
        query.extend(table.uuid.as_deref().map(|uuid| ("ifUuid", uuid)));
        let done = catalog.change(Method::DELETE, &route.path(), &query, &()).await?;
        let of_entry: Option<i64> = done["undropUntilMs"].as_str().and_then(|ms| ms.parse().ok());
        until_ms = if args.purge { of_entry.min(until_ms) } else { of_entry };
    }
    let until = until_ms.map(format_time);
    object["bucket"] = folder.bucket.as_str().into();
    object["location"] = folder.prefix.as_str().into();
    object["purged"] = args.purge.into();
    object["otherObjectsKept"] = deleted.has_others.into();
    object["shares"] = uses.names().into();
    if let Some(until) = &until {
        object["undropUntil"] = until.as_str().into();
    }
    let files = if args.purge { " with its files" } else { "; its files stay" };
    context.out.done("TableRemoved", &object, &format!("Table '{name}' removed{files}."))?;
    note_undrop(until.as_deref(), context);
    if deleted.has_others {
        let folder = path_of(alias, folder);
        let left = format!(
            "objects that its log did not name are kept: `lakeport ls -r {folder}` lists them"
        );
        context.out.warn(Advice::FilesLeft, left);
    }
    note_shares();
    uses.report_removal(context);
    Ok(())
}

/// Refuses before anything is deleted. Returns false if a purge finds no log.
async fn check(
    args: &RemoveArgs,
    table: &Table,
    folder: &TableRef,
    name: &str,
    context: &Context,
) -> Result<bool, ClientError> {
    let Some(entry) = &table.entry else {
        if args.purge {
            return Ok(true);
        }
        return Err(ClientError::usage(
            format!(
                "'{name}' is a Delta table, which has no catalog entry and is dropped by deleting its files"
            ),
            format!("run `lakeport table remove {} --purge`", shell_word(name)),
        ));
    };
    let (catalog, route) = EntryRoute::open(entry, "tables", context).await?;
    let path = [&route.path()[..], &["drop", "dry-run"]].concat();
    catalog.attempt(Method::POST, &path, &[], &()).await?;
    // A purge checks the version itself, atomically.
    if args.if_version.is_some() && (args.dry_run || !args.purge) {
        let now = context.api(&table.alias)?.call(&api::DESCRIBE_TABLE, [], &table.view).await?;
        check_version(name, args.if_version.as_deref(), &format!("{}:{}", now.version, now.id))?;
    }
    Ok(!args.purge || !is_empty(&table.alias, folder, "_delta_log/", context).await?)
}

async fn delete_files(
    args: &RemoveArgs,
    alias: &str,
    table: &TableRef,
    name: &str,
    context: &Context,
) -> Result<Deleted, ClientError> {
    let client = context.api(alias)?;
    let folder = path_of(alias, table);
    let alias = alias_of(alias)?;
    let store = Arc::new(RemoteTables::new(Store::new(alias.clone(), &context.trust)?, None));
    let failed = |error| match explain(error, &store, &alias.url) {
        error if error.code() == "DamagedTable" => error.with_remedy(&format!(
            "`lakeport rm -r --force {folder}` deletes everything in its folder"
        )),
        error => error,
    };
    let clock = SystemClock::new();
    let removal =
        DeltaRemoval::prepare(name, table, store.clone(), &clock, args.if_version.as_deref());
    let removal = removal.await.map_err(failed)?;
    // The record of the earlier run has the moment at which the table was whole.
    let until_ms = if removal.is_resumed().await.map_err(failed)? {
        None
    } else {
        record_delta_drop(&client, removal.snapshot(), context).await?
    };
    Ok(Deleted { has_others: removal.delete().await.map_err(failed)?, until_ms })
}

/// The folder as an argument of `lakeport ls`.
fn path_of(alias: &str, folder: &TableRef) -> String {
    shell_word(&format!("{alias}/{}/{}", folder.bucket, folder.key("")))
}
