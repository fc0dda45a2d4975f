//! The facts about a table's schema that pruning and feature checks need, derived from [`crate::delta_schema`].

use crate::delta_schema::{self, Field, Kind};
use crate::error::Error;
use crate::predicate::PartitionSource;
use crate::snapshot::TableMetadata;
use serde_json::Value;

/// The column mapping mode of a Delta table: how its columns are found in data files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ColumnMapping {
    /// By logical name.
    #[default]
    None,
    /// By field id.
    Id,
    /// By physical name.
    Name,
}

impl ColumnMapping {
    pub fn of(metadata: &TableMetadata) -> Self {
        match metadata.property("delta.columnMapping.mode") {
            Some("id") => Self::Id,
            Some("name") => Self::Name,
            _ => Self::None,
        }
    }
}

/// A leaf of the schema that is not inside of an array or a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// Logical names from the top.
    pub path: Vec<String>,
    /// Names in data files and statistics.
    pub physical: Vec<String>,
    /// `long`, `string`, `decimal(10,2)`, ….
    pub type_name: String,
    pub is_partition: bool,
    /// Whether its strings are compared by a collation, which statistics don't follow.
    pub is_collated: bool,
    /// The partition fields of an Iceberg table that files are also pruned by.
    pub partitions: Vec<PartitionSource>,
    /// The files whose statistics describe withheld rows too. These statistics prune nothing, unless `subset_prefix` is set.
    pub withheld: Withheld,
    /// If set, such a file is pruned where any subset of its rows would be too, by statistics with strings of this many
    /// characters.
    pub subset_prefix: Option<usize>,
}

/// The files of which a recipient may get only some rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Withheld {
    #[default]
    Nothing,
    /// Those with a deletion vector.
    Deleted,
    /// Also all others, except those of these Iceberg partition specs, whose identity values decide the filters.
    Filtered { whole_specs: Vec<i32> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableSchema {
    pub columns: Vec<Column>,
    /// Every type name that appears anywhere.
    pub types: Vec<String>,
    /// Whether a column's type was widened: older files have narrower values.
    pub is_widened: bool,
    pub mapping: ColumnMapping,
    /// Whether the mapping changes nothing, so that a reader that ignores it gets the same columns.
    pub(crate) is_mapping_identity: bool,
    /// Whether a file that has a maximum for a float column has no NaN in it. Not so in Delta logs: delta-rs leaves
    /// NaN out of its bounds.
    pub(crate) max_rules_out_nan: bool,
}

impl TableSchema {
    /// Reads the schema of a metadata action.
    pub fn parse(metadata: &TableMetadata) -> Result<Self, Error> {
        let mapping = ColumnMapping::of(metadata);
        let fields = delta_schema::parse(&metadata.schema_string, mapping)?;
        let mut schema = Self {
            mapping,
            is_mapping_identity: mapping == ColumnMapping::Name && is_identity(&fields, metadata),
            ..Self::default()
        };
        for field in &fields {
            let is_partition = metadata.partition_columns.contains(&field.name);
            schema.add_leaves(field, &[], is_partition);
            field.walk(&mut |field| schema.add_type(field));
        }
        schema.types.sort();
        Ok(schema)
    }

    fn add_leaves(&mut self, field: &Field, parents: &[&Field], is_partition: bool) {
        let path = [parents, &[field]].concat();
        match &field.kind {
            Kind::Struct(fields) => fields.iter().for_each(|f| self.add_leaves(f, &path, false)),
            Kind::Array(_) | Kind::Map(_) => {}
            Kind::Primitive(_) | Kind::Variant(_) => self.columns.push(Column {
                path: path.iter().map(|f| f.name.clone()).collect(),
                physical: path.iter().map(|f| f.physical.clone()).collect(),
                type_name: field.type_name().to_owned(),
                is_partition,
                is_collated: field.is_collated,
                partitions: Vec::new(),
                withheld: Withheld::Nothing,
                subset_prefix: None,
            }),
        }
    }

    fn add_type(&mut self, field: &Field) {
        let changes = field.metadata.get("delta.typeChanges");
        self.is_widened |= changes.and_then(Value::as_array).is_some_and(|c| !c.is_empty());
        let name = field.type_name().split('(').next().unwrap_or_default();
        if !self.has_type(name) {
            self.types.push(name.to_owned());
        }
    }

    /// A column by its logical name, dots between the levels, without regard to case.
    pub fn column(&self, name: &[String]) -> Option<&Column> {
        self.columns.iter().find(|c| {
            c.path.len() == name.len() && c.path.iter().zip(name).all(|(a, b)| is_same_name(a, b))
        })
    }

    pub fn has_type(&self, name: &str) -> bool {
        self.types.iter().any(|t| t == name)
    }
}

/// Whether every field has its logical name in the data files, and the files have no dropped column that a plain
/// reader would show. This holds for mapping by name only: by id, the names in the files may be anything.
fn is_identity(fields: &[Field], metadata: &TableMetadata) -> bool {
    let n_assigned = metadata.property("delta.columnMapping.maxColumnId");
    let n_assigned = n_assigned.and_then(|id| id.parse::<usize>().ok());
    n_assigned.is_some() && count_unrenamed(fields) == n_assigned
}

/// The number of struct fields at any depth; `None` if the physical name of one differs from its name.
fn count_unrenamed(fields: &[Field]) -> Option<usize> {
    fn count_in(field: &Field) -> Option<usize> {
        match &field.kind {
            Kind::Struct(fields) => count_unrenamed(fields),
            _ => field.children().iter().map(count_in).sum(),
        }
    }
    let count = |field: &Field| {
        if field.mapping_name() == Some(&field.name) { Some(1 + count_in(field)?) } else { None }
    };
    fields.iter().map(count).sum()
}

/// Letter by letter: hints name many columns of wide tables, and most names differ at once.
fn is_same_name(a: &str, b: &str) -> bool {
    let lower = a.chars().flat_map(char::to_lowercase);
    lower.eq(b.chars().flat_map(char::to_lowercase))
}
