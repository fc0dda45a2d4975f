//! Schemas: their JSON and their fields.
//!
//! A schema that is read must only be valid: unique field ids and well-formed types. `rules` has the stricter checks
//! for a schema that a client *adds*, and `readable` the rules of schema evolution for existing rows.

mod columns;
mod fresh_ids;
mod index;
mod readable;
mod rules;
mod same;
mod simple;
mod types;

pub use columns::{Column, ColumnType};
pub(crate) use fresh_ids::FreshIds;
pub(crate) use index::ColumnIndex;
pub use index::full_name;
pub use readable::check_readable;
pub(crate) use readable::dates_promoted_to_timestamps;
pub(crate) use rules::{check_defaults, check_new};
pub use simple::{SimpleType, SingleValue};

use crate::error::Error;
use crate::json::{Json, Object};
use crate::limits::{COLUMN_ID_MAX, COLUMNS_MAX};
use std::collections::HashSet;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    id: i32,
    column_id_max: i32,
    json: Arc<Object>,
}

impl Schema {
    /// A schema without a `schema-id`, as in old tables and in requests, gets 0.
    pub(crate) fn read(mut json: Object) -> Result<Self, Error> {
        let id = json.find("schema-id")?.unwrap_or(0);
        json.set("schema-id", Json::int(id));
        let columns = columns::of(&json)?;
        if columns.len() > COLUMNS_MAX {
            return Err(Error::TooMany {
                path: "fields".to_owned(),
                found: columns.len(),
                max: COLUMNS_MAX,
            });
        }
        let mut seen = HashSet::with_capacity(columns.len());
        for column in &columns {
            let reason = match column.id {
                id if !(0..=COLUMN_ID_MAX).contains(&id) => "is out of range",
                id if !seen.insert(id) => "is a duplicate",
                _ => continue,
            };
            let reason = format!("column id {} {reason}", column.id);
            return Err(Error::invalid("fields", reason));
        }
        json.find::<Vec<i32>>("identifier-field-ids")?;
        Ok(Self {
            id,
            column_id_max: columns.iter().map(|c| c.id).max().unwrap_or(0),
            json: Arc::new(json),
        })
    }

    /// Its id, unique in its table.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// All fields at any depth, each after its parent.
    pub fn columns(&self) -> Vec<Column<'_>> {
        columns::of(&self.json).expect("columns were read when the schema was")
    }

    /// The fields that together identify a row.
    pub fn identifier_field_ids(&self) -> Vec<i32> {
        let ids = self.json.find("identifier-field-ids");
        ids.ok().flatten().unwrap_or_default()
    }

    /// The schema as it is stored.
    pub fn json(&self) -> &Object {
        &self.json
    }

    pub(crate) fn column_id_max(&self) -> i32 {
        self.column_id_max
    }

    pub(crate) fn with_id(&self, id: i32) -> Self {
        if id == self.id {
            return self.clone();
        }
        let mut json = Object::clone(&self.json);
        json.set("schema-id", Json::int(id));
        Self { id, column_id_max: self.column_id_max, json: Arc::new(json) }
    }

    /// Whether both are equivalent, apart from their `schema-id`.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let identifiers = |s: &Self| HashSet::<_>::from_iter(s.identifier_field_ids());
        self.column_id_max == other.column_id_max
            && identifiers(self) == identifiers(other)
            && match (self.json.get("fields"), other.json.get("fields")) {
                (Some(a), Some(b)) => same::is_same(a, b),
                _ => false,
            }
    }
}
