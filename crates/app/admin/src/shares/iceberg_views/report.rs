//! What the owner of a share is told of its views.

use crate::error::AdminError;
use crate::shares::source::is_excluded;
use lakeport_admin_api::{ShareView, SkippedTableView, ViewDefinition};
use lakeport_diagnostics::shell_word;
use lakeport_metadata::control::{ControlView, SharedTable, SharedView, ViewState};
use lakeport_proto::control::EntryKind;
use std::collections::BTreeSet;
use uuid::Uuid;

/// Omitted views that are listed for one namespace.
const OMITTED_MAX: usize = 100;

pub(crate) fn definition(view: &SharedView) -> ViewDefinition {
    let columns = view.columns.iter().map(|column| {
        if column.source == column.name {
            column.name.clone()
        } else {
            format!("{} AS {}", column.source, column.name)
        }
    });
    ViewDefinition {
        namespace: view.table_namespace.join("."),
        table: view.table.clone(),
        columns: columns.collect(),
        row_filter: Some(view.row_filter.clone()).filter(|text| !text.is_empty()),
        pending: Some(view.pending.clone()).filter(|text| !text.is_empty()),
        version: None,
    }
}

/// What an approval names: the revision of the catalog's view that has the name of a shared one. `None` if there is none, or
/// the share does not describe that definition yet.
pub(crate) fn version(
    control: &ControlView,
    table: &SharedTable,
) -> Result<Option<u64>, AdminError> {
    match &table.options.view {
        Some(view) if control.view_state(table)? != ViewState::Outdated => Ok(control
            .iceberg_view(table.source.bucket(), &view.namespace, &view.name)?
            .map(|(_, entry)| entry.revision)),
        _ => Ok(None),
    }
}

/// The message about a table that a schema change has closed, without the remedy for tables.
pub(crate) fn cause_of(message: &str) -> &str {
    message.split(". To open it").next().unwrap_or_default()
}

/// Lists the views of each shared namespace that the share neither has nor excludes.
pub(crate) fn list_omitted(
    control: &ControlView,
    share: Uuid,
    response: &mut ShareView,
) -> Result<(), AdminError> {
    let mut shared: Option<BTreeSet<bytes::Bytes>> = None;
    for schema in &mut response.schemas {
        let source = control.schema(share, &schema.name)?.and_then(|schema| schema.source);
        let Some(source) = source.filter(|source| !source.namespace.is_empty()) else {
            continue;
        };
        let warehouse = control.warehouse(&source.bucket)?;
        let Some(warehouse) = warehouse.filter(|found| found.bucket_id == source.bucket_id) else {
            continue;
        };
        let id = Uuid::from_slice(&warehouse.warehouse_id).unwrap_or_default();
        let max = lakeport_sharing_policy::access::sources::CANDIDATES_MAX;
        let mut views = control.entries(id, &source.namespace, EntryKind::EntryView, None, max)?;
        if shared.is_none() && !views.is_empty() {
            let tables = control.tables(share, None, usize::MAX)?.into_iter();
            let uuids = tables.filter_map(|table| Some(table.options.view?.uuid));
            shared = Some(uuids.collect());
        }
        views.retain(|view| {
            !is_excluded(&source, &view.name) && !shared.iter().any(|all| all.contains(&view.uuid))
        });
        for view in views.into_iter().take(OMITTED_MAX) {
            let name = view.name;
            let namespace = view.levels.join(".");
            let spec =
                format!("{}:{name}:iceberg:{}:{namespace}:{name}", schema.name, source.bucket);
            let reason = format!(
                "it is a view, and a shared namespace includes only tables: pass `--add {}` to `lakeport share update`",
                shell_word(&spec)
            );
            schema.skipped.push(SkippedTableView { name, reason });
        }
    }
    Ok(())
}
