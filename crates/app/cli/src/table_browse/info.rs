//! `lakeport table info`.

use super::{TableArg, add_statistics, folder_instead, mirrors};
use crate::api::Api;
use crate::catalog::table_text::{delta_text, iceberg_text};
use crate::catalog::{Entry, EntryRoute, parse_entry};
use crate::table_path::{SCHEME, Table, by_name, find};
use crate::{Advice, ClientError, Context};
use lakeport_admin_api::{self as api, StatisticsQuery, TableStatistics, TableView};
use lakeport_diagnostics::shell_word;
use serde_json::json;

const FORM: &str = "table info ALIAS/WAREHOUSE/NAMESPACE/TABLE";

pub(crate) async fn info(args: &TableArg, context: &Context) -> Result<(), ClientError> {
    let path = args.path();
    let (alias, folder) = match find(&path, context).await {
        Ok(Table { alias, entry: Some(entry), uuid, view, .. }) => {
            let store = context.api(&alias)?;
            return if view.is_delta() {
                of_delta(&store, &entry.rendered(), uuid.as_deref(), view, context).await
            } else {
                of_iceberg(&store, &entry, view, context).await
            };
        }
        Ok(table) => (table.alias, table.view),
        Err(error) => folder_instead(error, &path, context).await?,
    };
    match of_delta(&context.api(&alias)?, &path, None, folder, context).await {
        // A missing table has the catalog's error and exit code.
        Err(error) if !path.starts_with(SCHEME) && matches!(error.exit_code(), 2 | 4 | 5) => {
            Box::pin(check_name(args, context)).await.and(Err(error))
        }
        shown => shown,
    }
}

/// Fails if the catalog has no table of this name.
async fn check_name(args: &TableArg, context: &Context) -> Result<(), ClientError> {
    let entry = parse_entry(&args.words, FORM)?;
    let catalog = context.catalog(&entry.namespace.alias)?;
    let route = EntryRoute::of(&catalog, &entry, "views").await?;
    if catalog.get(&route.path(), &[]).await.is_ok() {
        let message = format!("'{}' is a view, not a table", entry.rendered());
        let remedy = format!("use `lakeport table view info {}`", shell_word(&args.path()));
        return Err(
            ClientError::refused(404, "NoSuchTableException", &message).with_remedy(&remedy)
        );
    }
    by_name(entry, context).await.map(drop)
}

async fn of_iceberg(
    store: &Api,
    entry: &Entry,
    table: TableView,
    context: &Context,
) -> Result<(), ClientError> {
    let catalog = context.catalog(&entry.namespace.alias)?;
    let route = EntryRoute::of(&catalog, entry, "tables").await?;
    let mut loaded = catalog.get(&route.path(), &[]).await?;
    let statistics = statistics(store, table).await?;
    let location = loaded["metadata"]["location"].as_str().unwrap_or_default();
    let mirror = mirrors::at(store, location, context).await;
    let text =
        iceberg_text(&entry.rendered(), &loaded, &statistics, mirrors::fields(mirror.as_ref()));
    loaded["mirror"] = json!(mirror);
    loaded["format"] = json!("iceberg");
    loaded["location"] = loaded["metadata"]["location"].clone();
    loaded["catalogId"] = loaded["metadata"]["table-uuid"].clone();
    add_statistics(&mut loaded, &statistics);
    context.out.result("Table", &loaded, || text)
}

async fn of_delta(
    store: &Api,
    name: &str,
    catalog_id: Option<&str>,
    table: TableView,
    context: &Context,
) -> Result<(), ClientError> {
    let described = store.call(&api::DESCRIBE_TABLE, [], &table).await?;
    let mut statistics = statistics(store, table).await?;
    statistics.files = statistics.files.or(described.files);
    statistics.bytes = statistics.bytes.or(described.bytes);
    if let Some(error) = &statistics.error {
        context.out.warn(Advice::PartialResult, format!("the rows are not counted: {error}"));
    }
    let mut object = json!(described);
    object["catalogId"] = json!(catalog_id);
    let mirror = mirrors::at(store, &described.location, context).await;
    object["mirror"] = json!(mirror);
    add_statistics(&mut object, &statistics);
    let mirror = mirrors::fields(mirror.as_ref());
    let text = || delta_text(name, catalog_id, &described, &statistics, mirror);
    context.out.result("DeltaTable", &object, text)
}

async fn statistics(store: &Api, table: TableView) -> Result<TableStatistics, ClientError> {
    let query = StatisticsQuery { tables: vec![table] };
    Ok(store.call(&api::GET_TABLE_STATISTICS, [], &query).await?.tables.pop().unwrap_or_default())
}
