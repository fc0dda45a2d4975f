//! The rows and columns that recipients get of one version of a table.

use crate::error::invalid;
use crate::filter::Condition;
use crate::projection::Projection;
use crate::rules::Rules;
use crate::{filter, schema};
use lakeport_table_read::delta_schema::{Field, find};
use lakeport_table_read::low_level::IcebergFacts;
use lakeport_table_read::{
    ColumnMapping, Error, Pruning, TableMetadata, TableSchema, delta_schema,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// The rules of a shared table, applied to the schema of one version.
#[derive(Clone)]
pub struct Policy {
    pub version: u64,
    /// The source's top-level columns. Other fields refer to them by position.
    pub fields: Vec<Field>,
    /// The columns that recipients get.
    pub projection: Projection,
    /// The partition columns of a Delta table.
    pub partitions: Vec<usize>,
    /// The conditions of the partition filter, then those of the row filter.
    pub conditions: Vec<Condition>,
    pub n_partition_conditions: usize,
    /// Skips files whose statistics rule out a row that passes.
    pub pruning: Pruning,
    /// Whether the table is a Delta table with column mapping.
    pub is_mapped: bool,
    pub iceberg_table: Option<Arc<lakeport_iceberg_format::TableMetadata>>,
    /// The table's metadata, before any restriction.
    pub source_metadata: TableMetadata,
}

impl Policy {
    /// Applies the rules to a version, whose parsed schema is `source`. Does not verify the schema binding.
    pub fn new(
        version: u64,
        metadata: &TableMetadata,
        source: &TableSchema,
        facts: Option<&IcebergFacts>,
        options: &Rules,
    ) -> Result<Self, Error> {
        // The files of an Iceberg table are read by its own field ids.
        let mapping = facts.map_or(source.mapping, |_| ColumnMapping::None);
        let is_mapped = mapping != ColumnMapping::None;
        let mut fields = delta_schema::parse(&metadata.schema_string, mapping)?;
        let mut partitions = Vec::new();
        match facts {
            Some(facts) => {
                schema::assign_ids(&mut fields, facts.schema()?);
                filter::mark_source_types(&mut fields, facts.schema()?);
            }
            None => partitions = positions(&fields, &metadata.partition_columns)?,
        }
        let mut projection = Projection::new(&fields, options).map_err(invalid)?;
        projection.shared.retain(|at| !(options.is_for_iceberg && fields[*at].is("void")));
        let parse = |name: &str, text: &str| {
            filter::parse(text, &fields, &options.arguments).map_err(|error| match error {
                Error::InvalidView { what } => invalid(format!("invalid {name}: {what}")),
                other => other,
            })
        };
        let mut conditions = parse("partition filter", &options.partition_filter)?;
        let n_partition_conditions = conditions.len();
        conditions.extend(parse("row filter", &options.row_filter)?);
        for condition in &mut conditions {
            condition.pruning = Pruning::of_predicates(source, [condition.predicate.clone()]);
        }
        let predicates = conditions.iter().map(|c| c.predicate.clone());
        Ok(Self {
            version,
            pruning: Pruning::of_predicates(source, predicates),
            iceberg_table: facts.map(|facts| Arc::clone(&facts.table)),
            source_metadata: metadata.clone(),
            fields,
            projection,
            partitions,
            conditions,
            n_partition_conditions,
            is_mapped,
        })
    }

    pub fn table_id(&self) -> &str {
        &self.source_metadata.id
    }

    /// Describes a condition on this version's columns: its text, its values, and which stored columns its names mean.
    pub fn meaning_of(&self, condition: &Condition) -> Value {
        let stored = |field: &Field| {
            if self.iceberg_table.is_some() { json!(field.id) } else { json!(field.physical) }
        };
        let paths = condition.columns.iter().map(|path| filter::fields_on(&self.fields, path));
        let columns: Vec<Vec<Value>> =
            paths.map(|fields| fields.into_iter().map(stored).collect()).collect();
        json!([condition.hash.to_hex().as_str(), columns])
    }
}

fn positions(fields: &[Field], names: &[String]) -> Result<Vec<usize>, Error> {
    let position = |name: &String| {
        find(fields, name).ok_or_else(|| Error::InvalidLog {
            what: format!("partition column '{name}' is not in the schema"),
        })
    };
    names.iter().map(position).collect()
}
