//! Finds, describes and previews tables. Reading a table here needs the permissions that an engine needs to read all of it.

mod history;
mod inventory;
mod search;
mod statistics;

use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::{may_list, may_load, may_read_allowed, may_read_table};
use crate::shares::terms::Terms;
use crate::table_check::{Source, requested, with_format};
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::{
    self as api, FoundTables, TableDescription, TablePreview, TableSearch, TableView,
};
use lakeport_diagnostics::Diagnostic;
use lakeport_gateway::{Attributes, Caller, Context, Resource, Usable, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, IcebergSource, TableOptions, TableSource};
use lakeport_object::ListObjects;
use lakeport_proto::control::{EntryRow, WarehouseRow};
use lakeport_sharing_pipeline::Preview;
use lakeport_types::{BucketName, ErrorClass, HasClass, TimestampMs};
use uuid::Uuid;

pub(crate) const PREVIEW_ROWS: usize = 100;
/// Listings of 1,000 objects for one page of a search.
const LISTINGS_PER_PAGE: usize = 20;
const LOG: &str = "_delta_log/";
const NO_ACCESS_REMEDY: &str = "`lakeport table list ALIAS` lists the tables that you may use; an administrator gives access \
                                with `lakeport table grant`";

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::FIND_TABLES, find)
        .on(&api::DESCRIBE_TABLE, describe)
        .on(&api::PREVIEW_TABLE, preview)
        .on(&api::PREVIEW_TABLE_AS, preview_as)
        .on(&api::LIST_INVENTORY, inventory::list)
        .on(&api::GET_TABLE_STATISTICS, statistics::list)
        .on(&api::GET_TABLE_HISTORY, history::list)
}

async fn find(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableSearch>,
) -> Result<Json<FoundTables>, AdminError> {
    let search = body.parse()?;
    may_list(&caller, &search.bucket, "").await?;
    Ok(Json(search_bucket(&admin, &search, "", |_| false).await?))
}

/// Searches the keys below `prefix` for Delta logs. It ends early at the first table for which `is_enough` returns true.
async fn search_bucket(
    admin: &Admin,
    search: &TableSearch,
    prefix: &str,
    mut is_enough: impl FnMut(&str) -> bool,
) -> Result<FoundTables, AdminError> {
    let name =
        BucketName::new(&search.bucket).map_err(|error| AdminError::invalid(error.to_string()))?;
    let unlisted = |error: lakeport_object::Error| match error.class() {
        ErrorClass::NotFound => AdminError::no_such("NoSuchBucket", "bucket", &search.bucket),
        _ => AdminError::unavailable(format!("the bucket can't be listed now: {error}")),
    };
    let bucket = admin.engine.bucket(&name).await.map_err(unlisted)?;
    let mut found =
        FoundTables { locations: Vec::new(), next_page_token: search.page_token.clone() };
    // The table at which the previous search ended early.
    let resumed = search.page_token.as_deref().and_then(table_of);
    for _ in 0..LISTINGS_PER_PAGE {
        let request = ListObjects {
            bucket: &bucket,
            prefix: prefix.to_owned(),
            delimiter: String::new(),
            after: found.next_page_token.take().unwrap_or_default(),
            max_keys: 1_000,
        };
        let page = admin.engine.list_objects(&request).await.map_err(unlisted)?;
        for table in page.objects.iter().filter_map(|object| table_of(&object.key)) {
            if found.locations.last().is_some_and(|last| last == table) {
                continue;
            }
            found.locations.push(table.to_owned());
            if is_enough(table) {
                found.next_page_token = Some(after_log(table));
                return Ok(found);
            }
        }
        let Some(after) = page.next_after else { break };
        found.next_page_token =
            Some(match found.locations.last().map(String::as_str).or(resumed) {
                // The rest of a table's folder is skipped.
                Some(table) if !table.is_empty() && after.starts_with(&folder_prefix(table)) => {
                    format!("{table}/{}", char::MAX)
                }
                _ => table_of(&after).map(after_log).unwrap_or(after),
            });
    }
    Ok(found)
}

/// What the keys in a folder begin with. An empty folder is the whole bucket.
fn folder_prefix(folder: &str) -> String {
    if folder.is_empty() { String::new() } else { format!("{folder}/") }
}

/// A key that sorts after all files of a table's log.
fn after_log(table: &str) -> String {
    format!("{}{LOG}{}", folder_prefix(table), char::MAX)
}

/// The table whose log has this key.
fn table_of(key: &str) -> Option<&str> {
    if key.starts_with(LOG) {
        Some("")
    } else {
        key.split_once(&format!("/{LOG}")).map(|(table, _)| table)
    }
}

/// The table of a request, if the caller may read all of it. For a view that is its base table.
async fn readable(
    admin: &Admin,
    caller: &Caller,
    view: &ControlView,
    given: &TableView,
) -> Result<(Source, TableOptions), AdminError> {
    let table = requested(&given.source)?;
    let found = Box::pin(resolve(admin, caller, view, given, table.clone())).await;
    if let (Err(error), TableSource::Uniform(name)) = (&found, &table)
        && error.class() == ErrorClass::Forbidden
    {
        refuse_unless_usable(caller, view, name).await?;
    }
    found
}

async fn resolve(
    admin: &Admin,
    caller: &Caller,
    view: &ControlView,
    given: &TableView,
    table: TableSource,
) -> Result<(Source, TableOptions), AdminError> {
    let mut table = with_format(view, table)?;
    // Only those who could read such a table are told that it does not exist.
    if let TableSource::Uniform(name) = &table
        && entry_named(view, name)?.is_none()
    {
        let (resource, context) = table_request(caller, name, Uuid::nil());
        if !admin.gateway.allows(&caller.principal, Action::GetTable, &resource, &context).await? {
            caller.authorize(&Resource::folder(&name.warehouse, "")).await?;
        }
    }
    let mut terms = Terms::new(&given.options, true, table.is_delta())?;
    Box::pin(admin.resolve_view(caller, view, &mut table, &mut terms)).await?;
    may_read_allowed(caller, &given.name, &terms.options).await?;
    Ok((permitted(caller, view, &given.name, table).await?, terms.options))
}

/// Finds a table, if the caller may read all of it.
async fn permitted(
    caller: &Caller,
    view: &ControlView,
    name: &str,
    table: TableSource,
) -> Result<Source, AdminError> {
    may_read_table(caller, view, name, &table).await?;
    // The catalog names the files of an Iceberg table to whoever may load it. Others have to list them.
    let is_listed = table.is_delta() || !may_load(caller, view, &table).await?;
    let source = Source::find(view, "", name, table)?;
    if is_listed {
        may_list(caller, &source.table_ref.bucket, &source.table_ref.prefix).await?;
    }
    Ok(source)
}

/// The table or view that has this name, with its warehouse.
fn entry_named(
    view: &ControlView,
    name: &IcebergSource,
) -> Result<Option<(WarehouseRow, EntryRow)>, AdminError> {
    let Some(warehouse) = view.warehouse(&name.warehouse)? else {
        return Ok(None);
    };
    let entry = view.entry(warehouse_id(&warehouse), &name.namespace, &name.table)?;
    Ok(entry.map(|entry| (warehouse, entry)))
}

fn warehouse_id(warehouse: &WarehouseRow) -> Uuid {
    Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default()
}

fn table_request(caller: &Caller, name: &IcebergSource, uuid: Uuid) -> (Resource, Context) {
    let context = Context {
        namespace: Some(name.namespace.clone()),
        table_name: Some(name.table.clone()),
        ..caller.context()
    };
    (Resource::Table { warehouse: name.warehouse.clone(), uuid }, context)
}

/// Refuses a name with the catalog's own error, which tells neither whether the table exists nor where it is.
async fn refuse_unless_usable(
    caller: &Caller,
    view: &ControlView,
    name: &IcebergSource,
) -> Result<(), AdminError> {
    let mut uuid = Uuid::nil();
    if let Some((warehouse, row)) = entry_named(view, name)? {
        if Usable::new(view, &caller.principal, &caller.context(), &warehouse)?.includes(&row) {
            return Ok(());
        }
        uuid = Uuid::from_slice(&row.uuid).unwrap_or_default();
    }
    let (resource, context) = table_request(caller, name, uuid);
    let may = caller.authorize_in(Action::GetTable, &resource, &context).await;
    may.map_err(|denied| {
        let is_unavailable = denied.is_unavailable;
        let error = AdminError::from(denied);
        if is_unavailable { error } else { error.with_remedy(NO_ACCESS_REMEDY) }
    })
}

fn format_of(table: &TableSource) -> String {
    if table.is_delta() { "delta" } else { "iceberg" }.to_owned()
}

/// Prints a time that a table's writer or log has given, in milliseconds since the epoch.
fn commit_time(ms: i64) -> Option<String> {
    Some(print_time(TimestampMs(ms.try_into().ok()?)))
}

async fn describe(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableView>,
) -> Result<Json<TableDescription>, AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    let (source, options) = readable(&admin, &caller, &view, &body.parse()?).await?;
    let (snapshot, report) = source.open(&admin.tables, &options).await?;
    Ok(Json(TableDescription {
        id: snapshot.metadata.id.clone(),
        format: format_of(&source.table),
        location: format!("s3://{}", source.table_ref).trim_end_matches('/').to_owned(),
        clients: crate::table_clients::clients(&report, &[]),
        version: snapshot.version,
        schema_string: snapshot.metadata.schema_string.clone(),
        partition_columns: snapshot.metadata.partition_columns.clone(),
        description: snapshot.metadata.description.clone(),
        properties: snapshot.metadata.configuration.clone(),
        files: report.n_files,
        bytes: report.bytes,
        features: report.features.iter().map(ToString::to_string).collect(),
        parquet_clients: report.readable_as_parquet,
        delta_clients: report.readable_as_delta,
        diagnostics: Diagnostic::find_in(&report.warnings).collect(),
        warnings: report.warnings,
    }))
}

async fn preview(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableView>,
) -> Result<Json<TablePreview>, AdminError> {
    let given = body.parse()?;
    let view = admin.control(Freshness::Linearizable).await?;
    let (source, options) = readable(&admin, &caller, &view, &given).await?;
    let absent = given.options.absent_columns.as_deref().unwrap_or_default();
    let preview =
        admin.sharing.previews.preview(&source.table, options, absent, None, PREVIEW_ROWS);
    let preview = preview.await.map_err(|error| source.unreadable(&error))?;
    Ok(Json(recorded(&view, &source, preview)))
}

async fn preview_as(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<TableView>,
) -> Result<Json<TablePreview>, AdminError> {
    caller
        .authorize_also(Action::DeltaSharingGetRecipient, &Resource::NamedRecipient(name.clone()))
        .await?;
    let given = body.parse()?;
    let view = admin.control(Freshness::Linearizable).await?;
    let (source, options) = readable(&admin, &caller, &view, &given).await?;
    let absent = given.options.absent_columns.as_deref().unwrap_or_default();
    let recipient = crate::recipients::find(&view, &name)?;
    let attributes = Attributes { properties: recipient.properties, ..Attributes::default() };
    match admin
        .sharing
        .previews
        .preview(&source.table, options, absent, Some(&attributes), PREVIEW_ROWS)
        .await
    {
        Ok(preview) => Ok(Json(recorded(&view, &source, preview))),
        Err(lakeport_table_read::Error::Parameter { name, problem }) => Err(AdminError::invalid(
            format!("the recipient is refused, because its {name} {problem}"),
        )
        .with_remedy("edit the recipient's properties")),
        Err(error) => Err(source.unreadable(&error)),
    }
}

/// Records a preview as a read of its table.
fn recorded(view: &ControlView, source: &Source, preview: Preview) -> TablePreview {
    audit::source_read(audit::Through::Preview, view, &source.table);
    audit::columns(audit::Columns::visible(&preview.columns));
    preview_view(preview)
}

pub(crate) fn preview_view(preview: Preview) -> TablePreview {
    TablePreview {
        types: preview.types,
        version: preview.version,
        columns: preview.columns,
        rows: preview.rows,
        complete: preview.is_complete,
    }
}
