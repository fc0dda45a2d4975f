//! An Iceberg schema as Delta writes it, with the protocol that it needs.

use super::layout::{Layout, Naming};
use super::names::NameHistory;
use super::stats::StatsColumn;
use crate::error::Error;
use crate::geospatial::GeoType;
use crate::snapshot::{TableMetadata, TableProtocol};
use lakeport_iceberg_format::{
    Column, ColumnType, Schema, SimpleType, TableMetadata as IcebergMetadata, full_name,
};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, HashSet};

/// What recipients are told of a table, whatever files it has.
pub(crate) struct Translated {
    pub(crate) protocol: TableProtocol,
    pub(crate) metadata: TableMetadata,
    /// Columns that statistics are given for.
    pub(crate) stats: Vec<StatsColumn>,
    /// Ids of the columns that recipients get.
    pub(crate) shared: HashSet<i32>,
    /// The keys of partition values: physical names of the partition columns.
    pub(crate) partition_keys: Vec<String>,
}

#[derive(Clone, Copy)]
pub(super) struct Translation<'a> {
    pub(crate) table: &'a IcebergMetadata,
    pub(crate) schema: &'a Schema,
    pub(crate) names: &'a NameHistory,
    pub(crate) layout: &'a Layout,
    /// Whether columns that recipients can't read are left out instead of refused.
    pub(crate) leaves_out: bool,
    pub(crate) has_deletes: bool,
    /// Whether files are rewritten so that UUIDs and times become strings, and fixed-length bytes binary.
    pub(crate) converts: bool,
    /// Whether variants and geospatial columns count as readable, though only some clients know them.
    pub(crate) allows_newer_types: bool,
}

impl Translation<'_> {
    /// Fails with [`Error::UnreadableColumns`], or with [`Error::Unsupported`] if no column is
    /// readable.
    pub(crate) fn run(&self) -> Result<Translated, Error> {
        let columns = self.schema.columns();
        let mut walk = Walk::new(self, &columns);
        let (fields, stats) = walk.fields(None, true)?;
        let unreadable = walk.unreadable;
        let has_local_times = walk.has_local_times;
        if !unreadable.is_empty() {
            let columns = unreadable.join(", ");
            if fields.is_empty() {
                let what = format!("recipients can read none of its columns: {columns}");
                return Err(Error::Unsupported { what });
            }
            if !self.leaves_out {
                return Err(Error::UnreadableColumns { columns });
            }
        }
        let schema = json!({"type": "struct", "fields": fields});
        let mut configuration = BTreeMap::new();
        let mode = match self.layout.naming {
            Naming::Plain => None,
            Naming::ById => Some("id"),
            Naming::ByName => Some("name"),
        };
        if let Some(mode) = mode {
            let mut set = |name: &str, value: String| configuration.insert(name.to_owned(), value);
            set("delta.columnMapping.mode", mode.to_owned());
            set("delta.columnMapping.maxColumnId", self.table.last_column_id().to_string());
        }
        let partitions = || columns.iter().filter(|c| self.layout.partitions.contains(c.id));
        let metadata = TableMetadata {
            id: self.table.uuid().map(|uuid| uuid.to_string()).unwrap_or_default(),
            description: self.table.properties().get("comment").cloned(),
            format_provider: "parquet".to_owned(),
            schema_string: schema.to_string(),
            partition_columns: partitions().map(|c| c.name.to_owned()).collect(),
            configuration,
            ..TableMetadata::default()
        };
        let has = |is_wanted: fn(&str) -> bool| {
            let mut shared = columns.iter().filter(|c| walk.shared.contains(&c.id));
            shared.any(|c| matches!(c.kind, ColumnType::Simple(name) if is_wanted(name)))
        };
        Ok(Translated {
            protocol: protocol(&[
                ("columnMapping", self.layout.naming != Naming::Plain),
                ("deletionVectors", self.has_deletes),
                ("timestampNtz", has_local_times),
                ("variantType", has(|name| name.eq_ignore_ascii_case("variant"))),
                ("variantShredding", self.layout.has_shredded_variants),
                ("geospatial", has(|name| GeoType::parse(name).is_some())),
            ]),
            metadata,
            stats,
            shared: walk.shared,
            partition_keys: partitions().map(|c| self.physical(c).to_owned()).collect(),
        })
    }

    fn physical<'a>(&'a self, column: &Column<'a>) -> &'a str {
        let mapped = self.layout.physical_names.get(&column.id);
        mapped.map_or(column.name, String::as_str)
    }

    fn is_nullable(&self, id: i32) -> bool {
        self.names.was_optional(id) || self.layout.nullable.contains(&id)
    }
}

fn protocol(features: &[(&str, bool)]) -> TableProtocol {
    let used = features.iter().filter(|(_, is_used)| *is_used);
    let names: Vec<String> = used.map(|(name, _)| (*name).to_owned()).collect();
    if names.is_empty() {
        return TableProtocol {
            min_reader_version: 1,
            min_writer_version: 2,
            ..TableProtocol::default()
        };
    }
    TableProtocol {
        min_reader_version: 3,
        min_writer_version: 7,
        reader_features: Some(names.clone()),
        // Spark refuses to read a required column without `invariants`.
        writer_features: Some([names, vec!["invariants".to_owned()]].concat()),
    }
}

struct Walk<'a> {
    of: &'a Translation<'a>,
    columns: &'a [Column<'a>],
    /// What is in a column, by its index; last, what is at the top.
    children: Vec<Vec<usize>>,
    /// For people: what can't be read, and why.
    unreadable: Vec<String>,
    has_local_times: bool,
    shared: HashSet<i32>,
}

impl<'a> Walk<'a> {
    fn new(of: &'a Translation<'a>, columns: &'a [Column<'a>]) -> Self {
        let mut children = vec![Vec::new(); columns.len() + 1];
        for (at, column) in columns.iter().enumerate() {
            children[column.parent.unwrap_or(columns.len())].push(at);
        }
        Self {
            of,
            columns,
            children,
            unreadable: Vec::new(),
            has_local_times: false,
            shared: HashSet::new(),
        }
    }

    fn children(&self, parent: Option<usize>) -> Vec<usize> {
        self.children[parent.unwrap_or(self.columns.len())].clone()
    }

    /// The fields of a struct, or those at the top. Statistics are for what is in structs only.
    fn fields(
        &mut self,
        parent: Option<usize>,
        has_stats: bool,
    ) -> Result<(Vec<Value>, Vec<StatsColumn>), Error> {
        let mut fields = Vec::new();
        let mut stats = Vec::new();
        let mut names = HashSet::new();
        for at in self.children(parent) {
            let column = &self.columns[at];
            let Some((kind, inner)) = self.kind(at, has_stats)? else {
                continue;
            };
            if !names.insert(column.name.to_lowercase()) {
                return Err(Error::Unsupported {
                    what: format!(
                        "two columns are named {:?} apart from case, which recipients ignore; rename \
                         one of them",
                        column.name
                    ),
                });
            }
            let physical = self.of.physical(column);
            fields.push(json!({
                "name": column.name,
                "type": kind,
                "nullable": self.of.is_nullable(column.id),
                "metadata": self.metadata(column, physical),
            }));
            let lacks_bounds = matches!(column.kind, ColumnType::Simple(name)
                if converted_type(name).or(newer_type(name)).is_some());
            if has_stats && !lacks_bounds && !self.of.layout.partitions.contains(column.id) {
                stats.extend(StatsColumn::new(physical, column, inner));
            }
        }
        Ok((fields, stats))
    }

    fn metadata(&self, column: &Column<'_>, physical: &str) -> Map<String, Value> {
        let mut metadata = Map::new();
        if let Some(doc) = column.doc {
            metadata.insert("comment".to_owned(), doc.into());
        }
        if self.of.layout.naming != Naming::Plain {
            metadata.insert("delta.columnMapping.id".to_owned(), column.id.into());
            let name = "delta.columnMapping.physicalName".to_owned();
            metadata.insert(name, physical.into());
        }
        metadata
    }

    /// The type of a column, and the statistics of what is in it; `None` when recipients can't read it.
    fn kind(
        &mut self,
        at: usize,
        has_stats: bool,
    ) -> Result<Option<(Value, Vec<StatsColumn>)>, Error> {
        let column = &self.columns[at];
        let kind = match column.kind {
            ColumnType::Simple(name) => {
                let simple = SimpleType::parse(name);
                self.has_local_times |= simple == SimpleType::Timestamp;
                let converted = converted_type(name).filter(|_| self.of.converts);
                let newer = newer_type(name).filter(|_| self.of.allows_newer_types);
                match delta_type(simple).or(converted).or(newer) {
                    Some(kind) => kind.into(),
                    None => return Ok(self.note(at, name)),
                }
            }
            ColumnType::Struct if self.children(Some(at)).is_empty() => {
                return Ok(self.note(at, "a struct without columns"));
            }
            ColumnType::Struct => {
                let (fields, stats) = self.fields(Some(at), has_stats)?;
                let kind = json!({"type": "struct", "fields": fields});
                if fields.is_empty() {
                    return Ok(None);
                }
                self.shared.insert(column.id);
                return Ok(Some((kind, stats)));
            }
            ColumnType::List => {
                let [element] = self.children(Some(at))[..] else {
                    return Ok(None);
                };
                let contains_null = self.of.is_nullable(self.columns[element].id);
                let Some((element, _)) = self.kind(element, false)? else {
                    return Ok(None);
                };
                json!({"type": "array", "elementType": element, "containsNull": contains_null})
            }
            ColumnType::Map => {
                let [key, value] = self.children(Some(at))[..] else {
                    return Ok(None);
                };
                let contains_null = self.of.is_nullable(self.columns[value].id);
                let n_unreadable = self.unreadable.len();
                let key = self.kind(key, false)?;
                // Keys that differ in what is left out would become one.
                let key = key.filter(|_| self.unreadable.len() == n_unreadable);
                let value = self.kind(value, false)?;
                let (Some((key, _)), Some((value, _))) = (key, value) else {
                    return Ok(None);
                };
                json!({"type": "map", "keyType": key, "valueType": value,
                    "valueContainsNull": contains_null})
            }
            ColumnType::Unknown => return Ok(self.note(at, "an unknown type")),
        };
        self.shared.insert(column.id);
        Ok(Some((kind, Vec::new())))
    }

    fn note<T>(&mut self, at: usize, why: &str) -> Option<T> {
        let name = full_name(self.columns, at);
        self.unreadable.push(format!("column '{name}' ({why})"));
        None
    }
}

/// The name of a type in Delta; `None` where there is none, or where recipients fail on what files have.
fn delta_type(kind: SimpleType) -> Option<String> {
    let name = match kind {
        SimpleType::Boolean => "boolean",
        SimpleType::Int => "integer",
        SimpleType::Long => "long",
        SimpleType::Float => "float",
        SimpleType::Double => "double",
        SimpleType::Decimal { precision, scale } => {
            return Some(format!("decimal({precision},{scale})"));
        }
        SimpleType::Date => "date",
        SimpleType::Timestamp => "timestamp_ntz",
        SimpleType::TimestampTz => "timestamp",
        SimpleType::String => "string",
        SimpleType::Binary => "binary",
        SimpleType::Time
        | SimpleType::TimestampNs
        | SimpleType::TimestampTzNs
        | SimpleType::Uuid
        | SimpleType::Fixed
        | SimpleType::Other => return None,
    };
    Some(name.to_owned())
}

/// The name in Delta of a variant, a geometry or a geography.
pub(super) fn newer_type(name: &str) -> Option<String> {
    if name.eq_ignore_ascii_case("variant") {
        Some("variant".to_owned())
    } else {
        GeoType::parse(name).map(GeoType::delta_name)
    }
}

/// What a rewrite makes of a type that Delta does not have.
fn converted_type(name: &str) -> Option<String> {
    match SimpleType::parse(name) {
        // All of its values are null, and not every client knows Delta's `void`.
        _ if name.eq_ignore_ascii_case("unknown") => Some("string".to_owned()),
        SimpleType::Time
        | SimpleType::Uuid
        | SimpleType::TimestampNs
        | SimpleType::TimestampTzNs => Some("string".to_owned()),
        SimpleType::Fixed => Some("binary".to_owned()),
        _ => None,
    }
}
