//! Matches the fields of a data file to the columns of a table.
//!
//! A [`Matcher`] matches the fields of one struct, or those at the top level, under a [`Rule`]. List elements, map keys
//! and map values are matched by position ([`elements`]), because writers name them differently.
//!
//! **Invariant:** a column gets at most one field, and a field at most one column, whatever their order in the file.
//! Of several fields that name a column, the one with the strongest [`Basis`] holds it. A tie is [`Ambiguous`].
//!
//! Callers decide what to do about types, missing columns, unmatched fields and weak matches.

use crate::iceberg::footers::NameMapping;
use arrow::datatypes::{DataType, Field, FieldRef};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use parquet::schema::types::Type as ParquetType;
use std::collections::HashMap;
use std::fmt;

/// The names of a list's element and of a map's key and value, in Iceberg schemas and name mappings.
pub(crate) const ELEMENT: &str = "element";
pub(crate) const KEY: &str = "key";
pub(crate) const VALUE: &str = "value";

/// What identifies a column of a table, or a field of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key<'a> {
    /// For a column of a Delta table, its physical name.
    pub name: &'a str,
    pub id: Option<i32>,
}

/// How a table's columns are found in its files.
#[derive(Clone, Copy)]
pub enum Rule<'a> {
    /// By name, as in Delta without column mapping or in mode `name`. Field ids are ignored.
    Name,
    /// By field id, as in Delta's mode `id`. Only a column without an id, such as `_change_type`, is found by name.
    FieldId,
    /// By Iceberg's column projection rules. The names of the columns are ignored.
    Iceberg {
        /// The name mapping of this struct, which gives ids to fields without one.
        mapping: Option<&'a NameMapping>,
        /// The id of a field that has none and is not in the mapping. The specification gives it none.
        fallback: &'a dyn Fn(&str) -> Option<i32>,
    },
}

/// How a field was identified, from the strongest evidence to the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Basis {
    /// By its own field id.
    FieldId,
    /// By its exact name, among the columns or in the name mapping.
    Name,
    /// By the only name there that differs from its own in case alone.
    Case,
    /// By the fallback of [`Rule::Iceberg`].
    Fallback,
    /// Not at all.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldMatch {
    /// The position of the column that it holds.
    pub column: Option<usize>,
    /// The position of the field that holds, on a stronger basis, the column that this one names.
    pub shadowed_by: Option<usize>,
    /// Its own field id, or the one that [`Rule::Iceberg`] gives it. It may be that of a dropped column.
    pub id: Option<i32>,
    pub basis: Basis,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Matches {
    /// For each column, the position of its field.
    pub columns: Vec<Option<usize>>,
    /// For each field.
    pub fields: Vec<FieldMatch>,
}

/// Two fields of a file have an equal claim to a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ambiguous {
    /// The position of the column.
    pub column: usize,
    pub fields: [String; 2],
    /// The basis of both claims.
    pub basis: Basis,
}

/// The columns of a struct, or those at the top level, indexed for matching.
#[derive(Debug)]
pub struct Matcher<'a> {
    columns: Vec<Key<'a>>,
    by_id: HashMap<i32, usize>,
    by_name: HashMap<&'a str, usize>,
    /// `None` if several columns have the name.
    by_lowercase: HashMap<String, Option<usize>>,
}

impl<'a> Matcher<'a> {
    /// Results name columns by their position in `columns`.
    pub fn new(columns: impl IntoIterator<Item = impl Into<Key<'a>>>) -> Self {
        let columns: Vec<Key<'a>> = columns.into_iter().map(Into::into).collect();
        let mut by_id = HashMap::new();
        let mut by_name = HashMap::new();
        let mut by_lowercase = HashMap::new();
        for (at, column) in columns.iter().enumerate() {
            by_id.extend(column.id.map(|id| (id, at)));
            by_name.entry(column.name).or_insert(at);
            let similar = by_lowercase.entry(column.name.to_lowercase());
            similar.and_modify(|one| *one = None).or_insert(Some(at));
        }
        Self { columns, by_id, by_name, by_lowercase }
    }

    /// The column with exactly this name, or else the only one whose name differs in case alone.
    pub fn find(&self, name: &str) -> Option<(usize, Basis)> {
        match self.by_name.get(name) {
            Some(at) => Some((*at, Basis::Name)),
            None => Some(((*self.by_lowercase.get(&name.to_lowercase())?)?, Basis::Case)),
        }
    }

    /// Matches the fields that a file has in this struct. Fails if the two best claims to a column
    /// are equal.
    pub fn match_fields<'f>(
        &self,
        fields: impl IntoIterator<Item = impl Into<Key<'f>>>,
        rule: Rule<'_>,
    ) -> Result<Matches, Ambiguous> {
        let keys: Vec<Key<'f>> = fields.into_iter().map(Into::into).collect();
        let mut fields: Vec<FieldMatch> = keys.iter().map(|key| self.claim(*key, rule)).collect();
        let mut strongest_first: Vec<usize> = (0..fields.len()).collect();
        strongest_first.sort_by_key(|at| fields[*at].basis);
        let mut columns = vec![None; self.columns.len()];
        for at in strongest_first {
            let (Some(column), basis) = (fields[at].column, fields[at].basis) else {
                continue;
            };
            let holder = *columns[column].get_or_insert(at);
            if holder == at {
                continue;
            }
            if fields[holder].basis == basis {
                return Err(Ambiguous {
                    column,
                    fields: [holder, at].map(|at| keys[at].name.to_owned()),
                    basis,
                });
            }
            (fields[at].column, fields[at].shadowed_by) = (None, Some(holder));
        }
        Ok(Matches { columns, fields })
    }

    /// The column that a field names, whatever its siblings name.
    fn claim(&self, field: Key<'_>, rule: Rule<'_>) -> FieldMatch {
        let with_id = |id: Option<i32>| self.by_id.get(&id?).copied();
        let (id, found) = match rule {
            Rule::Name => (field.id, self.find(field.name)),
            Rule::FieldId => {
                let has_no_id = |(at, _): &(usize, Basis)| self.columns[*at].id.is_none();
                let by_name = || self.find(field.name).filter(has_no_id);
                let by_id = with_id(field.id).map(|at| (at, Basis::FieldId));
                (field.id, by_id.or_else(by_name))
            }
            Rule::Iceberg { mapping, fallback } => {
                let (id, basis) = iceberg_id(field, mapping, fallback);
                return FieldMatch::new(with_id(id), id, basis);
            }
        };
        let (column, basis) = found.unzip();
        FieldMatch::new(column, id, basis.unwrap_or(Basis::Unknown))
    }
}

/// A name that the mapping lists without an id has none, and does not reach the fallback.
fn iceberg_id(
    field: Key<'_>,
    mapping: Option<&NameMapping>,
    fallback: &dyn Fn(&str) -> Option<i32>,
) -> (Option<i32>, Basis) {
    if field.id.is_some() {
        return (field.id, Basis::FieldId);
    }
    if let Some(id) = mapping.and_then(|mapping| mapping.exact_id(field.name)) {
        return (id, Basis::Name);
    }
    if let Some((id, _)) = mapping.and_then(|mapping| mapping.column(field.name)) {
        return (id, Basis::Case);
    }
    fallback(field.name).map_or((None, Basis::Unknown), |id| (Some(id), Basis::Fallback))
}

impl FieldMatch {
    fn new(column: Option<usize>, id: Option<i32>, basis: Basis) -> Self {
        Self { column, shadowed_by: None, id, basis }
    }
}

impl fmt::Display for Ambiguous {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = &self.fields;
        write!(f, "the fields '{first}' and '{second}' both resolve to the same column")
    }
}

impl<'a> Key<'a> {
    pub fn new(name: &'a str, id: Option<i32>) -> Self {
        Self { name, id }
    }
}

impl<'a> From<&'a str> for Key<'a> {
    fn from(name: &'a str) -> Self {
        Self::new(name, None)
    }
}

impl<'a> From<&'a FieldRef> for Key<'a> {
    fn from(field: &'a FieldRef) -> Self {
        Self::new(field.name(), field_id(field))
    }
}

impl<'a> From<&'a ParquetType> for Key<'a> {
    fn from(field: &'a ParquetType) -> Self {
        let info = field.get_basic_info();
        Self::new(field.name(), info.has_id().then(|| info.id()))
    }
}

/// [`Matcher::find`] for a single name. It builds no index if the name is exact.
pub fn position<'a>(names: impl Iterator<Item = &'a str> + Clone, wanted: &str) -> Option<usize> {
    let exact = names.clone().position(|name| name == wanted);
    exact.or_else(|| Some(Matcher::new(names).find(wanted)?.0))
}

/// The element of a list, or the key or value of a map, in a file.
#[derive(Clone, Copy, Debug)]
pub struct Element<'f, 'm> {
    /// `element`, `key` or `value`, whatever the file calls it.
    pub role: &'static str,
    /// As in the file.
    pub field: &'f FieldRef,
    /// The name mapping of what is in it.
    pub mapping: Option<&'m NameMapping>,
}

impl Element<'_, '_> {
    /// Its field id, if that contradicts the `id` that the table has at this position.
    pub fn foreign_id(&self, id: i32) -> Option<i32> {
        field_id(self.field).filter(|own| *own != id)
    }
}

/// The element of a list, or the key and value of a map; nothing for other types. `mapping` is that of the list or map.
pub fn elements<'f, 'm>(
    kind: &'f DataType,
    mapping: Option<&'m NameMapping>,
) -> impl Iterator<Item = Element<'f, 'm>> {
    let roles: &[&'static str] = match kind {
        DataType::List(_) => &[ELEMENT],
        DataType::Map(..) => &[KEY, VALUE],
        _ => &[],
    };
    let fields = roles.iter().zip(children(kind));
    fields.map(move |(role, field)| Element {
        role,
        field,
        mapping: nested_mapping(mapping, role).or_else(|| nested_mapping(mapping, field.name())),
    })
}

/// The name mapping of what is in the field with this name.
pub fn nested_mapping<'m>(mapping: Option<&'m NameMapping>, name: &str) -> Option<&'m NameMapping> {
    mapping?.column(name).map(|(_, nested)| nested)
}

/// The fields of a struct, the element of a list, or the key and value of a map.
pub fn children(kind: &DataType) -> &[FieldRef] {
    match kind {
        DataType::Struct(fields) => fields,
        DataType::List(element) => std::slice::from_ref(element),
        DataType::Map(entries, _) => children(entries.data_type()),
        _ => &[],
    }
}

pub fn field_id(field: &Field) -> Option<i32> {
    let id = field.metadata().get(PARQUET_FIELD_ID_META_KEY)?;
    id.parse().ok()
}

/// Whether any of the fields, at any depth, has a field id.
pub fn has_field_ids(fields: &[FieldRef]) -> bool {
    let has_id = |f: &FieldRef| field_id(f).is_some() || has_field_ids(children(f.data_type()));
    fields.iter().any(has_id)
}
