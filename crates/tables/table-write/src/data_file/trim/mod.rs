//! A trimmed file: a stored Parquet file with its own names, field ids and types, less some columns or rows.
//!
//! A table's column mapping and name mapping apply to it as they do to its source. If it only loses or gains columns, it is
//! spliced. Otherwise its values are encoded again (`copy`).

mod copy;
#[cfg(test)]
mod tests;

pub(crate) use copy::copy;

use arrow::array::{Array, ArrayRef};
use arrow::datatypes::{Field, Schema};
use parquet::arrow::{ArrowSchemaConverter, PARQUET_FIELD_ID_META_KEY};
use parquet::basic::{LogicalType, TimeUnit, Type as Physical};
use parquet::errors::Result;
use parquet::schema::types::{SchemaDescPtr, SchemaDescriptor, Type, TypePtr};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

/// How the columns of a trimmed file differ from those of its source. Lists of leaves ascend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trim {
    /// The positions of the leaf columns that are left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<usize>,
    /// The positions of those that lose only their values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blanked: Vec<usize>,
    /// Whether INT96 timestamps become microseconds, and Spark's legacy calendar the Gregorian one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub converts_times: bool,
    /// The positions of the INT96 leaves that become timestamps without a time zone.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub local_times: Vec<usize>,
    /// The partition columns that are appended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<AddedColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedColumn {
    /// Its physical name.
    pub name: String,
    pub id: Option<i32>,
    /// Its type in a Delta schema.
    pub type_name: String,
}

impl Trim {
    /// Whether the values that it keeps stay as they are encoded.
    pub fn keeps_values(&self) -> bool {
        self.blanked.is_empty() && !self.converts_times
    }

    /// The positions of the stored leaves that it keeps.
    pub(super) fn kept(&self, stored: &SchemaDescriptor) -> impl Iterator<Item = usize> {
        (0..stored.num_columns()).filter(|leaf| self.dropped.binary_search(leaf).is_err())
    }

    /// The schema of the trimmed file. `constants` are the values of the added columns, as arrays of one row.
    pub(super) fn schema(
        &self,
        stored: &SchemaDescriptor,
        constants: &[ArrayRef],
    ) -> Result<SchemaDescPtr> {
        let mut fields = self.fields(stored.root_schema(), &mut 0)?;
        for (column, value) in self.added.iter().zip(constants) {
            let id = column.id.map(|id| (PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string()));
            let field = Field::new(&column.name, value.data_type().clone(), true);
            let schema = Schema::new(vec![field.with_metadata(HashMap::from_iter(id))]);
            let added = ArrowSchemaConverter::new().convert(&schema)?;
            fields.extend_from_slice(added.root_schema().get_fields());
        }
        let root = Type::group_type_builder(stored.name()).with_fields(fields).build()?;
        Ok(Arc::new(SchemaDescriptor::new(Arc::new(root))))
    }

    /// What is left of a group's fields. `next_leaf` counts the stored leaves.
    fn fields(&self, group: &Type, next_leaf: &mut usize) -> Result<Vec<TypePtr>> {
        let mut kept = Vec::new();
        for field in group.get_fields() {
            let info = field.get_basic_info();
            let id = info.has_id().then(|| info.id());
            if field.is_group() {
                let inner = self.fields(field, next_leaf)?;
                if !inner.is_empty() {
                    let trimmed = Type::group_type_builder(field.name())
                        .with_repetition(info.repetition())
                        .with_logical_type(info.logical_type_ref().cloned())
                        .with_converted_type(info.converted_type())
                        .with_id(id)
                        .with_fields(inner);
                    kept.push(Arc::new(trimmed.build()?));
                }
                continue;
            }
            let is_dropped = self.dropped.binary_search(next_leaf).is_ok();
            let is_utc = self.local_times.binary_search(next_leaf).is_err();
            *next_leaf += 1;
            if is_dropped {
                continue;
            }
            if self.converts_times && field.get_physical_type() == Physical::INT96 {
                let micros = Type::primitive_type_builder(field.name(), Physical::INT64)
                    .with_repetition(info.repetition())
                    .with_logical_type(Some(LogicalType::timestamp(is_utc, TimeUnit::MICROS)))
                    .with_id(id);
                kept.push(Arc::new(micros.build()?));
            } else {
                kept.push(Arc::clone(field));
            }
        }
        Ok(kept)
    }
}
