//! Maps the shared columns to the column chunks of a source file, from which a spliced file is laid out.

use crate::located::Located;
use crate::output::schema_of;
use crate::plan::Plan;
use arrow::array::{Array, new_null_array};
use arrow::datatypes::{DataType, Fields, TimeUnit};
use lakeport_metadata::control::TableOptions;
use lakeport_sharing_policy::convert;
use lakeport_sharing_policy::projection::Shape;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::{Field, Kind};
use lakeport_table_read::matching::children;
use lakeport_table_write::{ColumnSource, ParquetReader, Part, Splice};
use parquet::file::metadata::ParquetMetaData;
use std::sync::Arc;

pub(crate) fn generated(parts: &[Part]) -> impl Iterator<Item = &[u8]> {
    parts.iter().filter_map(|part| match part {
        Part::Generated(bytes) => Some(&bytes[..]),
        Part::Stored(_) => None,
    })
}

pub(crate) fn has_mask(shape: &Shape) -> bool {
    match shape {
        Shape::Whole => false,
        Shape::Masked(_) => true,
        Shape::Parts(parts) => parts.iter().any(|(_, shape)| has_mask(shape)),
    }
}

/// Whether encoded values of the first type are the same values of the second.
fn is_stored_alike(stored: &DataType, target: &DataType) -> bool {
    use DataType::{Int8, Int16, Int32, Timestamp};
    use TimeUnit::Microsecond;
    stored == target
        || matches!(
            (stored, target),
            (Timestamp(Microsecond, _), Timestamp(Microsecond, _)) | (Int8 | Int16, Int16 | Int32)
        )
}

/// The sources of what is shared of a stored column's fields. `None` if one is missing or has to be converted.
fn sources_in(
    plan: &Plan,
    field: &Field,
    shape: &Shape,
    stored: &DataType,
) -> Option<Vec<ColumnSource>> {
    let shared: Vec<(usize, &Shape)> = match shape {
        Shape::Whole => (0..field.children().len()).map(|at| (at, shape)).collect(),
        Shape::Parts(parts) => parts.iter().map(|(at, shape)| (*at, shape)).collect(),
        Shape::Masked(_) => return None,
    };
    let positions = match (&field.kind, stored) {
        (Kind::Primitive(_), _) => {
            let target = field.to_arrow(plan.times).ok()?;
            return is_stored_alike(stored, target.data_type()).then(Vec::new);
        }
        (Kind::Struct(fields), DataType::Struct(found)) => convert::locate(fields, found).ok()?,
        (Kind::Array(_), DataType::List(_)) | (Kind::Map(_), DataType::Map(..)) => {
            vec![Some(0), Some(1)]
        }
        _ => return None,
    };
    let sources = shared.into_iter().map(|(at, shape)| {
        let position = positions[at]?;
        let found = children(stored).get(position)?.data_type();
        Some(ColumnSource::Stored(position, sources_in(plan, &field.children()[at], shape, found)?))
    });
    sources.collect()
}

impl Located<'_> {
    /// Finds the columns as a rewrite does. `None` also for a fault, which the rewrite then reports.
    fn sources(&self, stored: &Fields, are_ids_mapped: bool) -> Option<Vec<ColumnSource>> {
        let plan = self.plan;
        let constants = self.plan.constants(self.file).ok()?;
        let positions = self.positions(stored)?;
        let sources = plan.written.iter().map(|&at| match (&constants[at], positions[at]) {
            _ if plan.is_converted(at) => None,
            (Some(value), _) if plan.iceberg.is_none() => {
                Some(ColumnSource::Constant(Arc::clone(value)))
            }
            // Iceberg puts a partition value before a column that was found by its name.
            (Some(value), Some(_)) if are_ids_mapped && value.is_null(0) => None,
            (_, Some(position)) => {
                let field = &plan.fields[at];
                let shape = &plan.projection.shapes[at];
                let inner = sources_in(plan, field, shape, stored[position].data_type())?;
                Some(ColumnSource::Stored(position, inner))
            }
            (_, None) => Some(ColumnSource::Constant(new_null_array(&DataType::Boolean, 1))),
        });
        Some(sources.map(|source| source.unwrap_or(ColumnSource::Patch)).collect())
    }

    /// Blocks.
    pub(crate) fn column_sources(
        &self,
        reader: &ParquetReader<'_>,
    ) -> Result<Option<Vec<ColumnSource>>, Error> {
        Ok(self
            .stored_columns(Some(reader))?
            .and_then(|stored| self.sources(&stored, stored != *reader.columns())))
    }

    /// Blocks.
    pub(crate) fn splice(
        &self,
        reader: &ParquetReader<'_>,
        columns: &[ColumnSource],
        patch: Option<&ParquetMetaData>,
    ) -> Result<Option<Splice>, Error> {
        let plan = self.plan;
        let origin = self.file.origin.as_ref();
        let schema = schema_of(self)?;
        let target = plan.descriptor(&schema, &plan.projection.shared_fields())?;
        let splice = reader.splice(&target, columns, self.file.decision.is_some(), patch)?;
        Ok(splice
            .filter(|own| origin.is_none_or(|o| o.n_records == own.stats.n_rows.unsigned_abs())))
    }
}

impl Plan {
    fn is_converted(&self, at: usize) -> bool {
        has_mask(&self.projection.shapes[at]) || self.fields[at].has_variant_or_geo()
    }

    pub(crate) fn keeps_values(&self) -> bool {
        self.is_plain && !self.written.iter().any(|at| self.is_converted(*at))
    }

    /// Whether files are normally spliced if all their rows are shared.
    pub fn only_drops_columns(&self, options: &TableOptions) -> bool {
        let has_list = !options.columns.is_empty() || !options.excluded_columns.is_empty();
        has_list && self.keeps_values()
    }
}
