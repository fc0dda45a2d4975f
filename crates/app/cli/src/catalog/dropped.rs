//! `lakeport table undrop` and `lakeport table dropped list|release`.

use super::Catalog;
use super::names::{Entry, Namespace, parse, parse_entry, parse_levels};
use super::namespace::format_levels;
use super::register::url_of;
use super::shared::shares_of;
use crate::admin::{items, text};
use crate::api::Api;
use crate::confirm::confirm;
use crate::table_path::{delta_at, is_empty, is_location, is_not_in_catalog, split_url};
use crate::target::check_word;
use crate::{Advice, ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use lakeport_diagnostics::{Code, shell_word};
use lakeport_table_read::{TableRef, TableSnapshot};
use reqwest::Method;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const DROPPED: &str = "dropped-tables";
const CLOCKS_APART_MS: i64 = 500;
const HEADINGS: [&str; 6] = ["NAMESPACE", "NAME", "UUID", "DROPPED", "UNDROP UNTIL", "THEN"];

#[derive(Args)]
#[command(
    override_usage = "lakeport table undrop ALIAS/WAREHOUSE/NAMESPACE/TABLE [--uuid UUID] [--to-name NAME] [--to-namespace NAMESPACE]
       lakeport table undrop ALIAS/BUCKET/PATH [--uuid UUID]",
    before_help = "Examples:
  lakeport table undrop here/lake/tpch/orders
  lakeport table undrop here/lake/tpch/orders --to-name orders_restored
  lakeport table undrop s3://analytics/sales",
    after_help = "A table can be undropped within its bucket's recovery window, and for at least the setting \
                  iceberg.undrop_period. It returns with its files and its history, and to its shares."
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
    /// The name that the table had when it was dropped, or the folder of a Delta table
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
    /// Take a dropped table off the list, which ends its undrop period
    #[command(
        visible_alias = "remove",
        override_usage = "lakeport table dropped release ALIAS/WAREHOUSE/NAMESPACE/TABLE [--uuid UUID] [--force]",
        before_help = "Examples:
  lakeport table dropped release here/lake/tpch/orders --force",
        after_help = "Its deleted files stay in the bucket's recovery window until that ends, or until `lakeport admin erase`."
    )]
    Release(ReleaseArgs),
}

#[derive(Args)]
struct ListArgs {
    /// A warehouse or namespace, or a bucket or folder
    #[arg(required = true, value_name = "ALIAS/WAREHOUSE[/NAMESPACE]")]
    words: Vec<String>,
}

#[derive(Args)]
struct ReleaseArgs {
    #[command(flatten)]
    table: Selection,
    /// Confirm, as --yes does
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(args: DroppedArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List(args) => list(&args, context).await,
        Verb::Info(selection) => {
            let form = "table dropped info ALIAS/WAREHOUSE/NAMESPACE/TABLE";
            let table = selection.find(form, context).await?.table;
            context.out.item("DroppedTable", &table, &HEADINGS, &cells(&table))
        }
        Verb::Release(args) => release(&args, context).await,
    }
}

/// Milliseconds since the epoch, in RFC 3339 to the second.
pub(crate) fn format_time(ms: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(ms / 1_000).ok();
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}

/// Tells the user who has dropped a table until when that can be undone.
pub(crate) fn note_undrop(until: Option<&str>, context: &Context) {
    if let Some(until) = until {
        context.out.note(&format!("`lakeport table undrop` brings it back until {until}."));
    }
}

/// Has the store record the moment before a Delta table's drop, and returns until when the table can be undropped.
pub(crate) async fn record_delta_drop(
    client: &Api,
    snapshot: &TableSnapshot,
    context: &Context,
) -> Result<Option<i64>, ClientError> {
    let spec = api::DeltaDropSpec {
        location: snapshot.table.prefix.clone(),
        uuid: snapshot.metadata.id.clone(),
        version: snapshot.version,
    };
    match client.call(&api::RECORD_DELTA_DROP, [&snapshot.table.bucket], &spec).await {
        Ok(recorded) => Ok(recorded.undrop_until_ms.and_then(|ms| ms.try_into().ok())),
        // A table must stay removable from full drives, by whoever may delete just its files, and during an upgrade.
        Err(
            error @ (ClientError::Refused { status: 400..=428 | 501 | 507, .. }
            | ClientError::Foreign { status: 404, .. }),
        ) => {
            let what = "so `lakeport table undrop` can't bring the table back";
            let question =
                format!("The drop can't be recorded ({error}), {what}. Delete it anyway?");
            confirm(context, &question).await?;
            context.out.note(&format!("The drop can't be recorded, {what}."));
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Lists the dropped tables of a warehouse or namespace.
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
    Ok(tables)
}

/// A folder in which Delta tables may have been dropped.
struct Folder {
    alias: String,
    bucket: String,
    location: String,
}

impl Folder {
    fn parse(words: &[String]) -> Result<Self, ClientError> {
        let (alias, table) = delta_at(&words.join("/"))?;
        let api::TableRef::Delta { bucket, location } = table.source else {
            unreachable!("`delta_at` returns a Delta table");
        };
        Ok(Self { alias, bucket, location })
    }

    /// Lists the dropped Delta tables in or below the folder, with the fields that the catalog gives Iceberg tables.
    async fn dropped(&self, context: &Context) -> Result<Vec<Value>, ClientError> {
        let client = context.api(&self.alias)?;
        let found = client.call(&api::LIST_DELTA_DROPS, [&self.bucket], &()).await?;
        if found.is_truncated {
            context.out.warn(
                Advice::PartialResult,
                "only the bucket's latest drops of Delta tables are known; `lakeport admin restore run` undoes earlier ones",
            );
        }
        let is_within = |location: &str| {
            let rest = location.strip_prefix(&self.location);
            self.location.is_empty()
                || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let tables = found.tables.into_iter().filter(|table| is_within(&table.location));
        let as_json = |table: api::DroppedDeltaTable| {
            json!({
                "format": "delta", "uuid": table.uuid, "namespace": [], "name": table.location, "version": table.version,
                "location": url_of(&TableRef::new(&table.bucket, &table.location)),
                "dropped-ms": table.dropped_ms, "undrop-until-ms": table.undrop_until_ms, "purge": true,
            })
        };
        Ok(tables.map(as_json).collect())
    }

    /// The folder of a dropped Delta entry whose files were deleted with it.
    fn of_purged(alias: &str, table: &Value) -> Option<Self> {
        let url = table["location"].as_str().filter(|_| table["format"] == "delta");
        let (bucket, location) = split_url(url?)?;
        (table["purge"] == true).then(|| Self {
            alias: alias.to_owned(),
            bucket: bucket.to_owned(),
            location: location.to_owned(),
        })
    }

    /// Finds the record of the files that were deleted just before an entry was dropped.
    async fn files_of(
        &self,
        entry: &Value,
        context: &Context,
    ) -> Result<Option<Value>, ClientError> {
        let drops = self.dropped(context).await?.into_iter();
        let own = drops.filter(|files| is_drop_of(files, entry));
        Ok(own.max_by_key(|files| files["dropped-ms"].as_i64()))
    }

    fn name_of(&self, table: &Value) -> api::DroppedDeltaName {
        api::DroppedDeltaName { location: self.location.clone(), uuid: text(table, "uuid") }
    }

    /// Returns the record of a purged entry's files, or `None` if the folder has a log again. Fails if it has neither.
    async fn lost_files(
        &self,
        entry: &Value,
        context: &Context,
    ) -> Result<Option<Value>, ClientError> {
        let folder = TableRef::new(&self.bucket, &self.location);
        let files = self.files_of(entry, context).await?;
        if files.is_some() || !is_empty(&self.alias, &folder, "_delta_log/", context).await? {
            return Ok(files);
        }
        let message = format!(
            "the files of the table were deleted, and the recovery window of bucket {} does not have them",
            self.bucket
        );
        Err(ClientError::refused(404, "NoSuchTable", &message)
            .with_remedy("take it off the list with `lakeport table dropped release`"))
    }

    async fn release(&self, files: &Value, context: &Context) -> Result<(), ClientError> {
        let client = context.api(&self.alias)?;
        client.call(&api::RELEASE_DELTA_DROP, [&self.bucket], &self.name_of(files)).await.map(drop)
    }

    async fn release_files_of(&self, entry: &Value, context: &Context) -> Result<(), ClientError> {
        match self.files_of(entry, context).await? {
            Some(files) => self.release(&files, context).await,
            None => Ok(()),
        }
    }

    /// Restores the files of a purged entry, and returns the store's notes.
    async fn restore(&self, entry: &Value, context: &Context) -> Result<Vec<String>, ClientError> {
        let Some(files) = self.lost_files(entry, context).await? else {
            return Ok(Vec::new());
        };
        let client = context.api(&self.alias)?;
        let name = self.name_of(&files);
        Ok(client.call(&api::UNDROP_DELTA_TABLE, [&self.bucket], &name).await?.notes)
    }

    fn rendered(&self) -> String {
        format!("{}/{}/{}", self.alias, self.bucket, self.location)
    }
}

/// Whether a dropped folder may have been purged with a dropped entry. The two records have different clocks.
fn is_drop_of(files: &Value, entry: &Value) -> bool {
    let ms = |table: &Value| table["dropped-ms"].as_i64().unwrap_or_default();
    entry["purge"] == true
        && entry["location"] == files["location"]
        && ms(files) <= ms(entry) + CLOCKS_APART_MS
}

/// Joins what a path has in the catalog and as a folder, the latest first. A path may mean nothing for one of them, and the
/// user may be allowed to list only one.
fn both(
    entries: Result<Vec<Value>, ClientError>,
    folders: Result<Vec<Value>, ClientError>,
) -> Result<Vec<Value>, ClientError> {
    let is_denied = |error: &ClientError| matches!(error, ClientError::Refused { status: 403, .. });
    let mut tables = match (entries, folders) {
        (Ok(entries), Ok(mut folders)) => {
            // A purged Delta entry stands for its files.
            folders.sort_by_key(|files| files["dropped-ms"].as_i64());
            for entry in &entries {
                if let Some(at) = folders.iter().rposition(|files| is_drop_of(files, entry)) {
                    folders.remove(at);
                }
            }
            [entries, folders].concat()
        }
        // A node of the previous release knows no dropped Delta tables.
        (Ok(tables), Err(ClientError::Foreign { status: 404, .. })) => tables,
        (Ok(tables), Err(error)) if is_not_in_catalog(&error) || is_denied(&error) => tables,
        (Err(error), Ok(tables))
            if is_not_in_catalog(&error) || is_denied(&error) && !tables.is_empty() =>
        {
            tables
        }
        (Err(error), _) | (_, Err(error)) => return Err(error),
    };
    tables.sort_by_key(|table| std::cmp::Reverse(table["dropped-ms"].as_i64()));
    Ok(tables)
}

async fn list(args: &ListArgs, context: &Context) -> Result<(), ClientError> {
    let entries = async {
        if is_location(&args.words) {
            return Ok(Vec::new());
        }
        let within = parse(&args.words, "table dropped list ALIAS/WAREHOUSE[/NAMESPACE]")?;
        dropped(&context.catalog(&within.alias)?, &within).await
    };
    let folders = async { Folder::parse(&args.words)?.dropped(context).await };
    let tables = both(entries.await, folders.await)?;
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

/// The dropped table that a command names.
struct Found {
    place: Place,
    table: Value,
}

enum Place {
    Catalog(Entry),
    Folder(Folder),
}

impl Selection {
    async fn find(&self, form: &str, context: &Context) -> Result<Found, ClientError> {
        let named = |mut tables: Vec<Value>, name: &str| {
            tables.retain(|table| {
                let is_meant = |uuid: &String| uuid.eq_ignore_ascii_case(&text(table, "uuid"));
                table["name"] == name && self.uuid.as_ref().is_none_or(is_meant)
            });
            tables
        };
        let entries = async {
            if is_location(&self.words) {
                return Ok(Vec::new());
            }
            let entry = parse_entry(&self.words, form)?;
            let catalog = context.catalog(&entry.namespace.alias)?;
            Ok(named(dropped(&catalog, &entry.namespace).await?, &entry.name))
        };
        let folders = async {
            let folder = Folder::parse(&self.words)?;
            Ok(named(folder.dropped(context).await?, &folder.location))
        };
        let mut found = both(entries.await, folders.await)?;
        let folder = Folder::parse(&self.words);
        let place = folder.as_ref().map(|own| format!("{}/{}", own.alias, own.bucket));
        let place = place.unwrap_or_else(|_| "ALIAS/WAREHOUSE".to_owned());
        let see = format!("see `lakeport table dropped list {place}`");
        let name = self.words.join("/");
        if found.len() > 1 {
            let message = format!("{} dropped tables had the name '{name}'", found.len());
            return Err(ClientError::usage(message, format!("choose one with --uuid: {see}")));
        }
        let Some(table) = found.pop() else {
            let message = format!("no dropped table '{name}' can be undropped");
            let remedy = format!(
                "{see}. A table is listed within its bucket's recovery window or iceberg.undrop_period. For one that was \
                 deleted otherwise, or that a replica has, run `lakeport admin restore run {place} --table TABLE --at TIME`. \
                 If a table's files remain, use `lakeport table register`"
            );
            return Err(
                ClientError::refused(404, "NoSuchTableException", &message).with_remedy(&remedy)
            );
        };
        let place = if items(&table, "namespace").is_empty() {
            Place::Folder(folder?)
        } else {
            Place::Catalog(parse_entry(&self.words, form)?)
        };
        Ok(Found { place, table })
    }
}

pub(crate) async fn undrop(args: &UndropArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table undrop ALIAS/WAREHOUSE/NAMESPACE/TABLE";
    let Found { place, table } = args.table.find(form, context).await?;
    match place {
        Place::Catalog(name) => Box::pin(undrop_entry(args, name, &table, context)).await,
        Place::Folder(_) if args.to_name.is_some() || args.to_namespace.is_some() => {
            Err(ClientError::usage(
                "a Delta table without a name in the catalog returns to its own folder",
                "leave out --to-name and --to-namespace",
            ))
        }
        Place::Folder(folder) => undrop_delta(&folder, &table, context).await,
    }
}

async fn undrop_delta(
    folder: &Folder,
    table: &Value,
    context: &Context,
) -> Result<(), ClientError> {
    let name = folder.name_of(table);
    let client = context.api(&folder.alias)?;
    let done = client.call(&api::UNDROP_DELTA_TABLE, [&folder.bucket], &name).await?;
    let object = json!({
        "bucket": folder.bucket, "location": name.location, "uuid": name.uuid, "notes": done.notes,
    });
    let message = format!("Table '{}' undropped.", folder.rendered());
    context.out.done("TableUndropped", &object, &message)?;
    done.notes.iter().for_each(|note| context.out.note(note));
    Ok(())
}

async fn undrop_entry(
    args: &UndropArgs,
    mut to: Entry,
    table: &Value,
    context: &Context,
) -> Result<(), ClientError> {
    let catalog = context.catalog(&to.namespace.alias)?;
    if let Some(name) = &args.to_name {
        check_word("table", name)?;
        to.name.clone_from(name);
    }
    if let Some(namespace) = &args.to_namespace {
        to.namespace.levels = parse_levels(&namespace.split('/').collect::<Vec<_>>())?;
    }
    let purged = Folder::of_purged(&to.namespace.alias, table);
    if let Some(folder) = &purged {
        // A user with only a grant can see the folder only once the entry is back.
        match folder.lost_files(table, context).await {
            Err(ClientError::Refused { status: 403, .. }) => {}
            found => drop(found?),
        }
    }
    let uuid = text(table, "uuid");
    let path = [to.namespace.warehouse.as_str(), DROPPED, &uuid, "undrop"];
    let body = json!({ "destination": to.identifier() });
    let key = catalog.new_uuid();
    let done = loop {
        match catalog.long_change(key, Method::POST, &path, &[], &body).await {
            // It takes longer than the store lets a client wait, and goes on.
            Err(ClientError::Refused { status: 504, .. }) => {
                context.out.note("still restoring the table's files");
            }
            done => break done,
        }
    };
    done.map_err(|error| {
        if error.diagnostics().iter().any(|one| one.is(Code::UndropNameUnavailable)) {
            error.with_remedy("pass --to-name or --to-namespace for another name")
        } else {
            error
        }
    })?;
    let mut notes = Vec::new();
    if let Some(folder) = &purged {
        notes = folder.restore(table, context).await.inspect_err(|_| {
            let url = shell_word(&text(table, "location"));
            context.out.note(&format!(
                "The table has its name again, but not its files: run `lakeport table undrop {url}`."
            ));
        })?;
    }
    let mut object = to.identifier();
    object["uuid"] = uuid.into();
    let message = format!("Table '{}' undropped.", to.rendered());
    context.out.done("TableUndropped", &object, &message)?;
    notes.iter().for_each(|note| context.out.note(note));
    if let Ok(Some(shares)) = shares_of(&to, context).await {
        context.out.note(&format!("Recipients can read it again: {shares}"));
    }
    Ok(())
}

async fn release(args: &ReleaseArgs, context: &Context) -> Result<(), ClientError> {
    let form = "table dropped release ALIAS/WAREHOUSE/NAMESPACE/TABLE";
    let Found { place, table } = args.table.find(form, context).await?;
    let rendered = match &place {
        Place::Catalog(name) => name.rendered(),
        Place::Folder(folder) => folder.rendered(),
    };
    let context = &context.confirmed_by(args.force);
    confirm(context, &format!("Release table '{rendered}', so that it can't be undropped?"))
        .await?;
    match &place {
        Place::Catalog(name) => {
            let Namespace { alias, warehouse, .. } = &name.namespace;
            let path = [warehouse.as_str(), DROPPED, &text(&table, "uuid")];
            context.catalog(alias)?.change(Method::DELETE, &path, &[], &()).await?;
            if let Some(folder) = Folder::of_purged(alias, &table)
                && let Err(error) = folder.release_files_of(&table, context).await
            {
                let left =
                    format!("{} can still be undropped as a folder: {error}", folder.rendered());
                context.out.warn(Advice::FilesLeft, left);
            }
        }
        Place::Folder(folder) => {
            folder.release(&table, context).await?;
        }
    }
    let files = if table["purge"] == true { "are deleted" } else { "stay" };
    let message = format!("Table '{rendered}' released; its files {files}.");
    context.out.done("TableReleased", &table, &message)
}
