//! Tells which leaf columns of a data file belong to a table's present schema.

use crate::delta_schema::{self, Field, Kind};
use crate::error::Error;
use crate::iceberg::footers::NameMapping;
use crate::matching::{Matcher, Rule, children, elements, field_id, nested_mapping};
use crate::schema::ColumnMapping;
use crate::snapshot::TableMetadata;
use arrow::datatypes::{DataType, FieldRef};
use lakeport_iceberg_format::{Column, ColumnType, Schema, TableMetadata as IcebergMetadata};

/// Iceberg reserves the field ids from here on for columns such as `_row_id`.
const FIRST_RESERVED_ID: i32 = i32::MAX - 200;
/// How the names begin of the columns that Delta writers keep in files for the change data feed and for row tracking.
const DELTA_OWN_COLUMNS: [&str; 4] =
    ["_change_type", "__is_cdc", "_row-id-col-", "_row-commit-version-col-"];

/// What becomes of a leaf column in a file without dropped columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeafUse {
    Kept,
    Dropped,
    /// It loses only its values, because nothing else would record the rows of the file or the nulls of its struct.
    Blanked,
}

/// The columns that a version of a table has.
#[derive(Debug)]
pub struct CurrentColumns {
    pub(super) fields: Vec<Field>,
    is_iceberg: bool,
    mapping: Option<NameMapping>,
    digest: blake3::Hash,
}

pub(super) fn is_own_column_of_delta(name: &str) -> bool {
    DELTA_OWN_COLUMNS.iter().any(|own| name.starts_with(own))
}

fn n_leaves(kind: &DataType) -> usize {
    if kind.is_nested() { children(kind).iter().map(|f| n_leaves(f.data_type())).sum() } else { 1 }
}

/// The names, ids and nesting of the columns in `parent`. Primitive types are not translated.
fn outline(columns: &[Column<'_>], inside: &[Vec<usize>], parent: usize) -> Vec<Field> {
    let field = |at: &usize| {
        let column = &columns[*at];
        let mut inner = outline(columns, inside, *at);
        let kind = match column.kind {
            ColumnType::Struct => Some(Kind::Struct(inner)),
            ColumnType::List => inner.pop().map(|element| Kind::Array(Box::new(element))),
            ColumnType::Map => inner.try_into().ok().map(|entry| Kind::Map(Box::new(entry))),
            ColumnType::Simple(_) | ColumnType::Unknown => None,
        };
        let leaf = Field { id: Some(column.id), ..Field::primitive(column.name, "") };
        match kind {
            Some(kind) => Field { kind, ..leaf },
            None => leaf,
        }
    };
    inside[parent].iter().map(field).collect()
}

impl CurrentColumns {
    pub fn of_delta(metadata: &TableMetadata) -> Result<Self, Error> {
        let mapping = ColumnMapping::of(metadata);
        Ok(Self {
            fields: delta_schema::parse(&metadata.schema_string, mapping)?,
            is_iceberg: false,
            mapping: None,
            digest: blake3::hash(format!("{mapping:?}{}", metadata.schema_string).as_bytes()),
        })
    }

    pub fn of_iceberg(table: &IcebergMetadata, schema: &Schema) -> Result<Self, Error> {
        let columns = schema.columns();
        let mut inside = vec![Vec::new(); columns.len() + 1];
        for (at, column) in columns.iter().enumerate() {
            inside[column.parent.unwrap_or(columns.len())].push(at);
        }
        let fields = outline(&columns, &inside, columns.len());
        let mapping = NameMapping::of(table)?;
        let digest = blake3::hash(format!("{fields:?}{mapping:?}").as_bytes());
        Ok(Self { fields, is_iceberg: true, mapping, digest })
    }

    pub(super) fn is_iceberg(&self) -> bool {
        self.is_iceberg
    }

    /// Changes with everything that [`Self::leaves`] depends on.
    pub fn digest(&self) -> &[u8] {
        self.digest.as_bytes()
    }

    /// The field id that an Iceberg table's name mapping gives to the leaf with this path in a file.
    pub fn mapped_id(&self, path: &[String]) -> Option<i32> {
        self.mapping.as_ref()?.id_of(path)
    }

    /// What becomes of each leaf of a file with these top-level fields.
    pub fn leaves(&self, stored: &[FieldRef]) -> Result<Vec<LeafUse>, Error> {
        let mut leaves = Vec::new();
        self.add_struct(&self.fields, stored, self.mapping.as_ref(), &mut leaves)?;
        Ok(leaves)
    }

    fn add_struct(
        &self,
        columns: &[Field],
        stored: &[FieldRef],
        mapping: Option<&NameMapping>,
        leaves: &mut Vec<LeafUse>,
    ) -> Result<(), Error> {
        let matcher = Matcher::new(columns.iter().map(Field::key));
        let by_name = |name: &str| {
            let (at, _) = matcher.find(name).filter(|_| self.mapping.is_none())?;
            columns[at].id
        };
        let rule = if self.is_iceberg {
            Rule::Iceberg { mapping, fallback: &by_name }
        } else if stored.iter().any(|field| field_id(field).is_some()) {
            Rule::FieldId
        } else {
            Rule::Name
        };
        let matches = matcher.match_fields(stored, rule).map_err(|twice| Error::Unsupported {
            what: format!("in a data file, {twice}; write its rows again"),
        })?;
        let first = leaves.len();
        for (field, matched) in stored.iter().zip(matches.fields) {
            if let Some(at) = matched.column {
                let mapping = nested_mapping(mapping, field.name());
                self.add_column(&columns[at], field.data_type(), mapping, leaves)?;
                continue;
            }
            let is_kept = if self.is_iceberg {
                matched.id >= Some(FIRST_RESERVED_ID)
            } else {
                is_own_column_of_delta(field.name())
            };
            let leaf = if is_kept { LeafUse::Kept } else { LeafUse::Dropped };
            leaves.extend(std::iter::repeat_n(leaf, n_leaves(field.data_type())));
        }
        if leaves[first..].iter().all(|leaf| *leaf == LeafUse::Dropped) {
            let n_blanked = stored.first().map_or(0, |field| n_leaves(field.data_type()));
            leaves[first..first + n_blanked].fill(LeafUse::Blanked);
        }
        Ok(())
    }

    fn add_column(
        &self,
        column: &Field,
        stored: &DataType,
        mapping: Option<&NameMapping>,
        leaves: &mut Vec<LeafUse>,
    ) -> Result<(), Error> {
        match (&column.kind, stored) {
            (Kind::Struct(columns), DataType::Struct(fields)) => {
                self.add_struct(columns, fields, mapping, leaves)?;
            }
            (Kind::Array(_), DataType::List(_)) | (Kind::Map(_), DataType::Map(..)) => {
                for (column, element) in column.children().iter().zip(elements(stored, mapping)) {
                    self.add_column(column, element.field.data_type(), element.mapping, leaves)?;
                }
            }
            _ => leaves.extend(std::iter::repeat_n(LeafUse::Kept, n_leaves(stored))),
        }
        Ok(())
    }

    /// Whether files that were written with an earlier Delta schema have only columns that this one has too.
    pub(super) fn includes(&self, earlier: &Self) -> bool {
        fn includes(columns: &[Field], earlier: &[Field]) -> bool {
            let matcher = Matcher::new(columns.iter().map(Field::key));
            earlier.iter().all(|old| {
                let found = matcher.find(&old.physical).map(|(at, _)| &columns[at]);
                found.is_some_and(|new| includes(new.children(), old.children()))
            })
        }
        includes(&self.fields, &earlier.fields)
    }
}
