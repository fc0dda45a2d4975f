//! Selects the inventory's tables by name and by column, and adds their statistics.

use super::permitted;
use super::statistics::{self, TABLES_AT_ONCE, TIME_PER_TABLE};
use crate::error::AdminError;
use crate::router::Admin;
use futures::{FutureExt, StreamExt, stream};
use lakeport_admin_api::{Inventory, InventoryItem, InventoryQuery, UnsearchedTable};
use lakeport_gateway::Caller;
use lakeport_iceberg_format::{ColumnType, Schema};
use lakeport_metadata::control::{ControlView, TableLocations, TableSource};
use lakeport_proto::control::{EntryKind, EntryRow, WarehouseRow};
use lakeport_sharing_policy::access::sources::matches_wildcards;
use lakeport_table_read::delta_schema::{self, Field, Kind};
use lakeport_table_read::{At, ColumnMapping, TableRef};
use std::sync::Arc;
use uuid::Uuid;

const PATTERN_BYTES_MAX: usize = 255;
/// Matching columns that an item names.
const COLUMNS_MAX: usize = 20;

/// A table or view that the caller may use.
pub(super) enum Candidate {
    Entry(Arc<WarehouseRow>, Box<EntryRow>),
    /// A Delta table that is found by its log.
    Folder {
        bucket: String,
        location: String,
    },
}

impl Candidate {
    fn item(&self) -> InventoryItem {
        match self {
            Self::Entry(warehouse, row) => InventoryItem {
                kind: match row.kind() {
                    EntryKind::EntryView => "view",
                    EntryKind::EntryDelta => "delta",
                    _ => "iceberg",
                }
                .to_owned(),
                bucket: warehouse.name.clone(),
                path: row.levels.iter().chain([&row.name]).cloned().collect(),
                id: Uuid::from_slice(&row.uuid).ok().map(|id| id.to_string()),
                location: row.facts.as_ref().map(|facts| facts.location.clone()),
                ..InventoryItem::default()
            },
            Self::Folder { bucket, location } => InventoryItem {
                kind: "delta".to_owned(),
                bucket: bucket.clone(),
                path: location.split_terminator('/').map(str::to_owned).collect(),
                location: TableSource::at(bucket, location).folder(),
                ..InventoryItem::default()
            },
        }
    }

    /// Returns `None` for a view.
    fn source_to_count(&self) -> Option<TableSource> {
        let mut table = match self {
            Self::Entry(_, row) if row.kind() == EntryKind::EntryView => return None,
            Self::Entry(warehouse, row) => TableSource::of_entry(&warehouse.name, row),
            Self::Folder { bucket, location } => TableSource::at(bucket, location),
        };
        // Counting needs no column, so types that Delta lacks are no obstacle.
        if let TableSource::Uniform(source) = &mut table {
            source.leave_out_columns = true;
        }
        Some(table)
    }
}

pub(super) struct Search {
    /// A pattern for the whole name.
    name: Option<String>,
    column: Option<String>,
    has_statistics: bool,
}

impl Search {
    pub(super) fn of(query: &InventoryQuery) -> Result<Self, AdminError> {
        for (field, pattern) in [("name", &query.name), ("column", &query.column)] {
            if pattern.as_ref().is_some_and(|text| !(1..=PATTERN_BYTES_MAX).contains(&text.len())) {
                let message =
                    format!("the {field} to find must have 1 to {PATTERN_BYTES_MAX} bytes");
                return Err(AdminError::invalid(message));
            }
        }
        let name = query
            .name
            .as_ref()
            .map(|text| if text.contains(['*', '?']) { text.clone() } else { format!("*{text}*") });
        Ok(Self { name, column: query.column.clone(), has_statistics: query.statistics })
    }

    pub(super) fn is_selective(&self) -> bool {
        self.name.is_some() || self.column.is_some()
    }

    pub(super) fn selects_names(&self) -> bool {
        self.name.is_some()
    }

    /// Whether it reads the metadata files of each table.
    pub(super) fn opens_tables(&self) -> bool {
        self.column.is_some() || self.has_statistics
    }

    /// A pattern with a dot or slash is also compared with the name in its namespace.
    pub(super) fn has_name(&self, levels: &[String], name: &str) -> bool {
        self.name.as_deref().is_none_or(|pattern| {
            let is_qualified = |separator: &str| {
                pattern.contains(separator)
                    && matches_wildcards(pattern, &(levels.join(separator) + separator + name))
            };
            matches_wildcards(pattern, name) || is_qualified(".") || is_qualified("/")
        })
    }

    /// As [`Self::has_name`], for the Delta table at a location in a bucket.
    pub(super) fn has_folder_name(&self, bucket: &str, location: &str) -> bool {
        match location.rsplit_once('/') {
            Some((parent, name)) => self.has_name(&[parent.to_owned()], name),
            None => self.has_name(&[], if location.is_empty() { bucket } else { location }),
        }
    }

    /// Adds those candidates to a page that have the column.
    pub(super) async fn add(
        &self,
        admin: &Admin,
        caller: &Caller,
        view: &ControlView,
        candidates: &[Candidate],
        page: &mut Inventory,
    ) {
        if !self.opens_tables() {
            return page.items.extend(candidates.iter().map(Candidate::item));
        }
        let all: Vec<_> =
            candidates.iter().map(|one| self.inspect(admin, caller, view, one).boxed()).collect();
        let mut inspected = stream::iter(all).buffered(TABLES_AT_ONCE);
        while let Some(found) = inspected.next().await {
            match found {
                Ok(item) => page.items.extend(item),
                Err(unsearched) => page.unsearched.push(*unsearched),
            }
        }
    }

    async fn inspect(
        &self,
        admin: &Admin,
        caller: &Caller,
        view: &ControlView,
        candidate: &Candidate,
    ) -> Result<Option<InventoryItem>, Box<UnsearchedTable>> {
        let mut item = candidate.item();
        if let Some(pattern) = &self.column {
            let seconds = TIME_PER_TABLE.as_secs();
            let late = |_| Err(format!("its columns could not be read within {seconds} seconds"));
            let paths = tokio::time::timeout(TIME_PER_TABLE, column_paths(admin, candidate)).await;
            match paths.unwrap_or_else(late) {
                Ok(paths) => item.columns = matching(pattern, &paths),
                Err(error) => return Err(Box::new(UnsearchedTable { item, error })),
            }
            if item.columns.is_empty() {
                return Ok(None);
            }
        }
        if let Some(table) = candidate.source_to_count().filter(|_| self.has_statistics) {
            let name = item.path.last().unwrap_or(&item.bucket);
            item.statistics = Some(match permitted(caller, view, name, table).await {
                Ok(source) => statistics::of_source(admin, &source).await,
                Err(error) => statistics::failed(&error),
            });
        }
        Ok(Some(item))
    }
}

/// The dotted paths of the columns whose name or path matches.
fn matching(pattern: &str, paths: &[ColumnPath]) -> Vec<String> {
    let matches = |path: &&ColumnPath| {
        matches_wildcards(pattern, &path.dotted[path.name_at..])
            || pattern.contains('.') && matches_wildcards(pattern, &path.dotted)
    };
    paths.iter().filter(matches).take(COLUMNS_MAX).map(|path| path.dotted.clone()).collect()
}

/// A column or a field of a struct. The elements of lists and the keys and values of maps have no part in it.
struct ColumnPath {
    dotted: String,
    /// Where its own name begins.
    name_at: usize,
}

impl ColumnPath {
    fn new(parent: &str, name: &str) -> Self {
        let dotted = if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") };
        Self { name_at: dotted.len() - name.len(), dotted }
    }
}

async fn column_paths(admin: &Admin, candidate: &Candidate) -> Result<Vec<ColumnPath>, String> {
    let files = &admin.discovery.metadata;
    let table = match candidate {
        Candidate::Entry(_, row) if row.kind() == EntryKind::EntryDelta => {
            let locations = TableLocations::of(row);
            TableRef::new(locations.bucket(), locations.current())
        }
        Candidate::Entry(warehouse, row) if row.kind() == EntryKind::EntryView => {
            let loaded = files.view(warehouse, row).await.map_err(|error| error.to_string())?;
            let id = loaded.metadata.current_version().schema_id;
            let schema = loaded.metadata.schemas().iter().find(|schema| schema.id() == id);
            return Ok(schema.map(iceberg_paths).unwrap_or_default());
        }
        Candidate::Entry(warehouse, row) => {
            let loaded = files.table(warehouse, row).await.map_err(|error| error.to_string())?;
            return Ok(iceberg_paths(loaded.metadata.current_schema()));
        }
        Candidate::Folder { bucket, location } => TableRef::new(bucket.as_str(), location),
    };
    let latest = admin.tables.open(&table, At::Latest).await.map_err(|error| error.to_string())?;
    let fields =
        delta_schema::parse(&latest.metadata.schema_string, ColumnMapping::of(&latest.metadata));
    let mut paths = Vec::new();
    add_delta_paths("", &fields.map_err(|error| error.to_string())?, &mut paths);
    Ok(paths)
}

fn iceberg_paths(schema: &Schema) -> Vec<ColumnPath> {
    let columns = schema.columns();
    let mut paths: Vec<ColumnPath> = Vec::new();
    // For each column, the index of the path that its fields continue.
    let mut continued: Vec<Option<usize>> = Vec::new();
    for column in &columns {
        let parent = column.parent.and_then(|parent| continued[parent]);
        if column.parent.is_some_and(|parent| columns[parent].kind != ColumnType::Struct) {
            continued.push(parent);
        } else {
            continued.push(Some(paths.len()));
            paths.push(ColumnPath::new(parent.map_or("", |at| &paths[at].dotted), column.name));
        }
    }
    paths
}

fn add_delta_paths(parent: &str, fields: &[Field], paths: &mut Vec<ColumnPath>) {
    for field in fields {
        let path = ColumnPath::new(parent, &field.name);
        let dotted = path.dotted.clone();
        paths.push(path);
        add_nested_paths(&dotted, field, paths);
    }
}

fn add_nested_paths(path: &str, field: &Field, paths: &mut Vec<ColumnPath>) {
    match &field.kind {
        Kind::Struct(fields) => add_delta_paths(path, fields, paths),
        Kind::Array(_) | Kind::Map(_) => {
            field.children().iter().for_each(|child| add_nested_paths(path, child, paths));
        }
        Kind::Primitive(_) | Kind::Variant(_) => {}
    }
}
