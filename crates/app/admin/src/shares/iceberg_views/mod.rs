//! Iceberg views of one table. Such a view is shared as its base table, with the view's columns and
//! row filter merged into the options (ADR 34).

pub(super) mod compare;
pub(super) mod options;
pub(super) mod report;

use super::lineage::named;
use super::terms::Terms;
use crate::error::AdminError;
use crate::router::Admin;
use lakeport_catalog::MetadataReader;
use lakeport_gateway::{Caller, Context, Resource};
use lakeport_iam::Action;
use lakeport_metadata::control::{ControlView, IcebergSource, SharedView, TableSource, ViewColumn};
use lakeport_proto::control::{EntryRow, WarehouseRow};
use lakeport_table_read::ViewQuery;
use lakeport_types::{ErrorClass, HasClass};
use uuid::Uuid;

const REMEDY: &str = "a shared view may only select, rename and filter columns of one table of its warehouse. \
                      Simplify it, or write its result to a table (CREATE TABLE ... AS SELECT) and share that";
const SCHEMA_REMEDY: &str = "remove the view, and create it again with `lakeport table view create --schema`, Spark or Trino";

/// The current definition of a view.
pub(super) struct Definition {
    pub(super) view: SharedView,
    pub(super) base: EntryRow,
    /// Whether it selects all rows and columns of its table.
    pub(super) is_whole: bool,
    assumed_catalog: Option<String>,
}

/// What resolving a requested table has found. It is the default if that is no view.
#[derive(Default)]
pub(crate) struct Resolution {
    /// Whether it is a view that selects all rows and columns.
    pub(crate) is_whole_view: bool,
    /// An assumption about the view's table, which its owner must confirm before it is shared.
    pub(crate) consequence: Option<String>,
}

impl Definition {
    /// Fails with [`ErrorClass::InvalidInput`] only if the view can't be shared as it is defined.
    pub(super) async fn read(
        reader: &MetadataReader,
        control: &ControlView,
        found: &(WarehouseRow, EntryRow),
    ) -> Result<Self, AdminError> {
        let (warehouse, entry) = found;
        let metadata = reader.view(warehouse, entry).await.map_err(unreadable)?;
        let query =
            ViewQuery::parse(&metadata.metadata, &warehouse.name).map_err(AdminError::invalid)?;
        if metadata.metadata.schemas().iter().all(|schema| schema.columns().is_empty()) {
            return Err(AdminError::invalid("it has no columns").with_remedy(SCHEMA_REMEDY));
        }
        let base = base_table(control, &warehouse.name, &query)?;
        let table = reader.table(warehouse, &base).await.map_err(unreadable)?;
        let selection = query.bind(table.metadata.current_schema()).map_err(AdminError::invalid)?;
        let mut all = table
            .metadata
            .current_schema()
            .columns()
            .into_iter()
            .filter(|column| column.parent.is_none());
        let is_whole = selection.row_filter.is_empty()
            && all.all(|column| selection.columns.iter().any(|name| name == column.name));
        let columns = selection.columns.iter().map(|source| ViewColumn {
            source: source.clone(),
            name: selection.renamed_columns.get(source).unwrap_or(source).clone(),
        });
        let view = SharedView {
            uuid: entry.uuid.clone(),
            namespace: entry.levels.clone(),
            name: entry.name.clone(),
            table_namespace: base.levels.clone(),
            table: base.name.clone(),
            columns: columns.collect(),
            row_filter: selection.row_filter,
            metadata_location: metadata_location(entry).to_owned(),
            pending: String::new(),
            closed: false,
        };
        let assumed_catalog = query.assumed_catalog().map(str::to_owned);
        Ok(Self { view, base, is_whole, assumed_catalog })
    }
}

pub(super) fn metadata_location(entry: &EntryRow) -> &str {
    entry.facts.as_ref().map_or("", |facts| facts.metadata_location.as_str())
}

fn unreadable(error: impl std::fmt::Display) -> AdminError {
    AdminError::unavailable(format!("the metadata of the view or its table can't be read: {error}"))
}

/// The one table among those that the name in a view's query may mean.
fn base_table(
    control: &ControlView,
    warehouse: &str,
    query: &ViewQuery,
) -> Result<EntryRow, AdminError> {
    let mut names = Vec::new();
    let mut found = Vec::new();
    for (namespace, name) in &query.tables() {
        let table = named(warehouse, namespace, name);
        if control.iceberg_view(warehouse, namespace, name)?.is_some() {
            return Err(AdminError::invalid(format!("it reads another view, {table}")));
        }
        found.extend(control.shared_entry(&table)?.map(|(_, entry)| entry));
        names.push(table.to_string());
    }
    let names = names.join(" or ");
    match found.pop() {
        Some(entry) if found.is_empty() => Ok(entry),
        Some(_) => Err(AdminError::invalid(format!("the name of its table may mean {names}"))),
        None => Err(AdminError::invalid(query.missing_table())),
    }
}

impl Admin {
    /// If a requested table is a view, replaces it by its base table and adds the view to the terms.
    /// The caller must be allowed to load the view; its access to the base table is not checked.
    pub(crate) async fn resolve_view(
        &self,
        caller: &Caller,
        control: &ControlView,
        table: &mut TableSource,
        terms: &mut Terms,
    ) -> Result<Resolution, AdminError> {
        let TableSource::Uniform(source) = table else {
            return Ok(Resolution::default());
        };
        let found = control.iceberg_view(&source.warehouse, &source.namespace, &source.table)?;
        let Some(found) = found else {
            return Ok(Resolution::default());
        };
        may_load(caller, source, &found.1).await?;
        let about = format!("view {source} can't be shared");
        let definition = Box::pin(Definition::read(&self.discovery.metadata, control, &found));
        let Definition { view, base, is_whole, assumed_catalog } =
            definition.await.map_err(|error| match error.class() {
                ErrorClass::InvalidInput => error.about(&about).or_remedy(REMEDY),
                _ => error,
            })?;
        let view_name = source.to_string();
        (source.namespace, source.table) = (base.levels, base.name);
        let consequence = assumed_catalog.map(|catalog| {
            format!(
                "The view {view_name} reads a table of Trino's catalog '{catalog}'. That is taken to be this warehouse, so \
                 recipients get rows of {source}."
            )
        });
        *terms = options::with_view(terms.clone(), Some(view))?;
        terms.validate(false)?;
        Ok(Resolution { is_whole_view: is_whole, consequence })
    }
}

async fn may_load(
    caller: &Caller,
    source: &IcebergSource,
    entry: &EntryRow,
) -> Result<(), AdminError> {
    let uuid = Uuid::from_slice(&entry.uuid).unwrap_or_default();
    let view = Resource::View { warehouse: source.warehouse.clone(), uuid };
    let context = Context {
        namespace: Some(entry.levels.clone()),
        view_name: Some(entry.name.clone()),
        ..caller.context()
    };
    Ok(caller.authorize_in(Action::GetView, &view, &context).await?)
}
