//! Finds, describes and previews tables. Reading a table here needs the permissions that an engine needs to read all of it.

mod inventory;
mod statistics;

use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::{may_list, may_load, may_read_allowed, may_read_table};
use crate::shares::terms::Terms;
use crate::table_check::{Source, requested};
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::{
    self as api, FoundTables, TableDescription, TablePreview, TableSearch, TableView,
};
use lakeport_diagnostics::Diagnostic;
use lakeport_gateway::{Attributes, Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{TableOptions, TableSource};
use lakeport_object::ListObjects;
use lakeport_types::{BucketName, ErrorClass, HasClass};

pub(crate) const PREVIEW_ROWS: usize = 100;
/// Listings of 1,000 objects for one page of a search.
const LISTINGS_PER_PAGE: usize = 20;
const LOG: &str = "_delta_log/";

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::FIND_TABLES, find)
        .on(&api::DESCRIBE_TABLE, describe)
        .on(&api::PREVIEW_TABLE, preview)
        .on(&api::PREVIEW_TABLE_AS, preview_as)
        .on(&api::LIST_INVENTORY, inventory::list)
        .on(&api::GET_TABLE_STATISTICS, statistics::list)
}

async fn find(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableSearch>,
) -> Result<Json<FoundTables>, AdminError> {
    let search = body.parse()?;
    may_list(&caller, &search.bucket, "").await?;
    Ok(Json(search_bucket(&admin, &search).await?))
}

async fn search_bucket(admin: &Admin, search: &TableSearch) -> Result<FoundTables, AdminError> {
    let name =
        BucketName::new(&search.bucket).map_err(|error| AdminError::invalid(error.to_string()))?;
    let unlisted = |error: lakeport_object::Error| match error.class() {
        ErrorClass::NotFound => AdminError::no_such("NoSuchBucket", "bucket", &search.bucket),
        _ => AdminError::unavailable(format!("the bucket can't be listed now: {error}")),
    };
    let bucket = admin.engine.bucket(&name).await.map_err(unlisted)?;
    let mut found =
        FoundTables { locations: Vec::new(), next_page_token: search.page_token.clone() };
    for _ in 0..LISTINGS_PER_PAGE {
        let request = ListObjects {
            bucket: &bucket,
            prefix: String::new(),
            delimiter: String::new(),
            after: found.next_page_token.take().unwrap_or_default(),
            max_keys: 1_000,
        };
        let page = admin.engine.list_objects(&request).await.map_err(unlisted)?;
        found.locations.extend(
            page.objects.iter().filter_map(|object| table_of(&object.key)).map(str::to_owned),
        );
        found.locations.dedup();
        let Some(after) = page.next_after else { break };
        found.next_page_token =
            Some(match found.locations.last().map(|table| format!("{table}/")) {
                // The rest of a table's folder is skipped.
                Some(folder) if after.starts_with(&folder) => format!("{folder}{}", char::MAX),
                _ => after,
            });
    }
    Ok(found)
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
    given: &TableView,
) -> Result<(Source, TableOptions), AdminError> {
    let mut table = requested(&given.source)?;
    let is_delta = matches!(table, TableSource::Delta { .. });
    let mut terms = Terms::new(&given.options, true, is_delta)?;
    let view = admin.control(Freshness::Linearizable).await?;
    Box::pin(admin.resolve_view(caller, &view, &mut table, &mut terms)).await?;
    let options = terms.options;
    // Only who could read any table of the warehouse is told that one does not exist.
    if let TableSource::Uniform(source) = &table
        && view.shared_entry(source)?.is_none()
    {
        caller.authorize(&Resource::folder(&source.warehouse, "")).await?;
    }
    may_read_table(caller, &view, &given.name, &table).await?;
    may_read_allowed(caller, &given.name, &options).await?;
    let source = Source::find(&view, "", &given.name, table)?;
    // The catalog names the files of an Iceberg table to whoever may load it. Others have to list them.
    if !may_load(caller, &view, &source.table).await? {
        may_list(caller, &source.table_ref.bucket, &source.table_ref.prefix).await?;
    }
    Ok((source, options))
}

async fn describe(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableView>,
) -> Result<Json<TableDescription>, AdminError> {
    let (source, options) = readable(&admin, &caller, &body.parse()?).await?;
    let (snapshot, report) = source.open(&admin.tables, &options).await?;
    Ok(Json(TableDescription {
        id: snapshot.metadata.id.clone(),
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
    let (source, options) = readable(&admin, &caller, &given).await?;
    let absent = given.options.absent_columns.as_deref().unwrap_or_default();
    let preview =
        admin.sharing.previews.preview(&source.table, options, absent, None, PREVIEW_ROWS);
    let preview = preview.await.map_err(|error| source.unreadable(&error))?;
    Ok(Json(preview_view(preview)))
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
    let (source, options) = readable(&admin, &caller, &given).await?;
    let absent = given.options.absent_columns.as_deref().unwrap_or_default();
    let recipient = crate::recipients::find(&admin.control(Freshness::Linearizable).await?, &name)?;
    let attributes = Attributes { properties: recipient.properties, ..Attributes::default() };
    match admin
        .sharing
        .previews
        .preview(&source.table, options, absent, Some(&attributes), PREVIEW_ROWS)
        .await
    {
        Ok(preview) => Ok(Json(preview_view(preview))),
        Err(lakeport_table_read::Error::Parameter { name, problem }) => Err(AdminError::invalid(
            format!("the recipient is refused, because its {name} {problem}"),
        )
        .with_remedy("edit the recipient's properties")),
        Err(error) => Err(source.unreadable(&error)),
    }
}

pub(crate) fn preview_view(preview: lakeport_sharing_pipeline::Preview) -> TablePreview {
    TablePreview {
        types: preview.types,
        version: preview.version,
        columns: preview.columns,
        rows: preview.rows,
        complete: preview.is_complete,
    }
}
