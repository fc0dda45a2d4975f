//! `*` stands for all tables of a prefix or schema, except where it can only be the name of one table.

use crate::ClientError;
use crate::api::Api;
use lakeport_admin_api::{self as api, ShareChange, SourceView, TableChange, TableRef, TableView};

/// The table named `*`, if the prefix is itself a Delta table.
pub(super) async fn table_at(store: &Api, source: &SourceView) -> Option<TableView> {
    let (bucket, location) = source.delta.as_ref()?.strip_prefix("s3://")?.split_once('/')?;
    let table_ref = TableRef::Delta { bucket: bucket.to_owned(), location: location.to_owned() };
    let table = TableView::new("*", table_ref);
    store.call(&api::DESCRIBE_TABLE, [], &table).await.ok()?;
    Some(table)
}

/// Turns the sources of a change that mean one table into that table.
pub(super) async fn resolve(
    store: &Api,
    share: &str,
    change: &mut ShareChange,
) -> Result<(), ClientError> {
    for added in std::mem::take(&mut change.add_sources) {
        match table_at(store, &added.source).await {
            Some(table) => change.add.push(TableChange {
                schema: added.schema,
                table: TableView { options: added.source.options, ..table },
            }),
            None => change.add_sources.push(added),
        }
    }
    if change.remove_sources.is_empty() {
        return Ok(());
    }
    // Without permission to read the share, the update decides.
    let schemas = match store.get(&api::GET_SHARE, [share]).await {
        Err(ClientError::Refused { status: 403, .. }) => Vec::new(),
        other => other?.schemas,
    };
    for name in std::mem::take(&mut change.remove_sources) {
        let is_table = schemas.iter().any(|schema| {
            schema.name.eq_ignore_ascii_case(&name)
                && schema.source.is_none()
                && schema.tables.iter().any(|table| table.name == "*")
        });
        if is_table {
            change.remove.push(format!("{name}/*"));
        } else {
            change.remove_sources.push(name);
        }
    }
    Ok(())
}
