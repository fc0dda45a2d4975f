//! Where the values of a column come from when a data file has no field with its id: the file's identity
//! partition, the table's name mapping, or the column's initial default.

use super::constant::Constant;
use super::deletes::DeleteTarget;
use super::equality::{KeyColumns, Told};
use super::file_schema::{Digest, digest};
use super::footers::NameMapping;
use super::placement::{PartitionCheck, fields_by_id};
use crate::error::Error;
use arrow::array::new_null_array;
use arrow::datatypes::DataType;
use lakeport_iceberg_format::{Json, PartitionSpec, Schema, TableMetadata};
use std::collections::HashMap;

/// The table property with the name mapping.
pub const NAME_MAPPING: &str = "schema.name-mapping.default";

/// The fallbacks of a table, for reading it with one of its schemas.
pub(crate) struct Fallbacks {
    pub(super) mapping: Option<NameMapping>,
    /// Changes with the mapping, which can change without a new snapshot.
    pub(super) mapping_digest: Digest,
    /// By spec id: the source columns of identity fields, each with its index in
    /// [`lakeport_iceberg_format::PartitionKey::values`].
    identities: HashMap<i32, HashMap<i32, usize>>,
    /// Tells whether the partition values of a file count.
    pub(super) partition_check: PartitionCheck,
    /// Initial defaults that are not null, also those of dropped columns.
    defaults: HashMap<i32, Json>,
}

impl Fallbacks {
    pub(super) fn new(table: &TableMetadata, schema: &Schema) -> Result<Self, Error> {
        let mut defaults = HashMap::new();
        for schema in table.schemas().iter().chain([schema]) {
            for column in schema.columns() {
                match column.initial_default.filter(|json| **json != Json::Null) {
                    Some(json) => defaults.insert(column.id, json.clone()),
                    None => defaults.remove(&column.id),
                };
            }
        }
        let specs = table.partition_specs().iter();
        Ok(Self {
            mapping: NameMapping::of(table)?,
            mapping_digest: digest(&table.properties().get(NAME_MAPPING)),
            identities: specs.map(|spec| (spec.id(), identities(spec))).collect(),
            partition_check: PartitionCheck::new(table, schema),
            defaults,
        })
    }

    pub(super) fn has_spec(&self, spec_id: i32) -> bool {
        self.identities.contains_key(&spec_id)
    }

    /// Where the partitions of a spec have the value of a column.
    pub(super) fn identity(&self, spec_id: i32, column: i32) -> Option<usize> {
        self.identities.get(&spec_id)?.get(&column).copied()
    }

    /// Changes with any result of [`Self::identity`] or of the partition check.
    pub(super) fn identities_digest(&self) -> Digest {
        let mut all = Vec::new();
        for (spec, columns) in &self.identities {
            all.extend(columns.iter().map(|column| (spec, column)));
        }
        all.sort_unstable();
        digest(&(all, &self.partition_check))
    }

    pub(super) fn default(&self, column: i32) -> Option<&Json> {
        self.defaults.get(&column)
    }

    /// What equality deletes need to know about the columns that a data file may lack.
    pub(super) fn told(
        &self,
        target: &DeleteTarget<'_>,
        compared: impl Iterator<Item = i32>,
        columns: &KeyColumns,
    ) -> Told<'_> {
        let partition = target.partition.values().unwrap_or_default();
        let value = |id: i32| {
            let kind = columns.get(&id)?.kind;
            match self.identity(target.spec_id, id) {
                Some(at) => match *partition.get(at)? {
                    Some(bytes) => Constant::of_partition(kind, bytes)?.array(),
                    None => Some(new_null_array(&DataType::Null, 1)),
                },
                None => Constant::of_json(kind, self.default(id)?)?.array(),
            }
        };
        Told {
            mapping: self.mapping.as_ref(),
            values: compared.filter_map(|id| Some((id, value(id)?))).collect(),
        }
    }
}

fn identities(spec: &PartitionSpec) -> HashMap<i32, usize> {
    let fields = fields_by_id(spec).into_iter().enumerate();
    fields
        .filter(|(_, field)| field.transform.eq_ignore_ascii_case("identity"))
        .filter_map(|(at, field)| Some((*field.source_ids.first()?, at)))
        .collect()
}
