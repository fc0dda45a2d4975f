//! Name mappings, for data files without field ids.
//!
//! Iceberg's own writers record the id of each column. Files that were added to a table as they were have none: a
//! mapping among the table's properties says which name means which column.

use super::fallbacks::NAME_MAPPING;
use crate::error::Error;
use lakeport_iceberg_format::{Json, TableMetadata};
use parquet::schema::types::Type;

/// Which names mean which columns, level by level.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct NameMapping(Vec<Mapped>);

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Mapped {
    names: Vec<Box<str>>,
    id: Option<i32>,
    inner: NameMapping,
}

impl NameMapping {
    pub fn of(table: &TableMetadata) -> Result<Option<Self>, Error> {
        let Some(text) = table.properties().get(NAME_MAPPING) else {
            return Ok(None);
        };
        let json = Json::parse(text.as_bytes()).ok();
        let mapping = json.as_ref().and_then(Self::read);
        let invalid =
            || Error::invalid_metadata(format!("the property {NAME_MAPPING} can't be read"));
        mapping.map(Some).ok_or_else(invalid)
    }

    pub(super) fn read(json: &Json) -> Option<Self> {
        let Json::Array(fields) = json else {
            return None;
        };
        let read_one = |field: &Json| {
            let Json::Object(field) = field else {
                return None;
            };
            let names = match field.get("names") {
                Some(Json::Array(names)) => names,
                _ => return None,
            };
            Some(Mapped {
                names: names.iter().filter_map(Json::as_str).map(Into::into).collect(),
                id: match field.get("field-id") {
                    Some(Json::Number(id)) => Some(id.parse().ok()?),
                    _ => None,
                },
                inner: match field.get("fields") {
                    Some(inner) => Self::read(inner)?,
                    None => Self::default(),
                },
            })
        };
        fields.iter().map(read_one).collect::<Option<_>>().map(Self)
    }

    /// Which column a name means, and what names mean inside of it.
    pub fn column(&self, name: &str) -> Option<(Option<i32>, &Self)> {
        self.find(name).map(|mapped| (mapped.id, &mapped.inner))
    }

    /// The column at the end of a path of names.
    pub(crate) fn id_of(&self, path: &[String]) -> Option<i32> {
        let (name, rest) = path.split_first()?;
        let mapped = self.find(name)?;
        match rest {
            [] => mapped.id,
            rest => mapped.inner.id_of(rest),
        }
    }

    /// The same, as if no name meant one of these columns.
    pub fn without(&self, is_left_out: &dyn Fn(i32) -> bool) -> Self {
        let fields = self.0.iter().map(|field| Mapped {
            names: field.names.clone(),
            id: field.id.filter(|id| !is_left_out(*id)),
            inner: field.inner.without(is_left_out),
        });
        Self(fields.collect())
    }

    /// The field id listed for exactly this name; `Some(None)` if the name is listed without one.
    pub fn exact_id(&self, name: &str) -> Option<Option<i32>> {
        self.find_exact(name).map(|mapped| mapped.id)
    }

    /// A mapping with one name for each column, given with its field id and the mapping of its fields.
    pub fn of_entries<'a>(entries: impl Iterator<Item = (&'a str, Option<i32>, Self)>) -> Self {
        let entries =
            entries.map(|(name, id, inner)| Mapped { names: vec![name.into()], id, inner });
        Self(entries.collect())
    }

    /// The entry with this name, or else the only one that has it in another case. Hive metastores keep names in lower
    /// case, and Hive, Trino and DuckDB match the columns of files so.
    fn find(&self, name: &str) -> Option<&Mapped> {
        self.find_exact(name).or_else(|| {
            let name = name.to_lowercase();
            let is_similar = |field: &&Mapped| field.names.iter().any(|n| n.to_lowercase() == name);
            let mut similar = self.0.iter().filter(is_similar);
            similar.next().filter(|_| similar.next().is_none())
        })
    }

    fn find_exact(&self, name: &str) -> Option<&Mapped> {
        let mut fields = self.0.iter();
        fields.find(|field| field.names.iter().any(|n| **n == *name))
    }
}

/// Whether the file says of any column which it is.
pub fn any_id(kind: &Type) -> bool {
    kind.is_group()
        && kind.get_fields().iter().any(|field| field.get_basic_info().has_id() || any_id(field))
}
