//! Some of a table's columns in the batches of one source file, and the filters on them.

use crate::convert;
use crate::plan::Constants;
use crate::source::Located;
use arrow::array::{Array, ArrayRef, RecordBatch, StructArray};
use arrow::datatypes::DataType;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_write::RowFilter;
use lakeport_table_write::arrays::repeat;

pub(crate) struct Columns<'a> {
    source: &'a Located<'a>,
    /// Positions among the top-level columns, with their types.
    read: Vec<(usize, DataType)>,
    constants: Constants,
}

impl<'a> Columns<'a> {
    pub(crate) fn new(source: &'a Located<'a>, positions: &[usize]) -> Result<Self, Error> {
        let read = positions.iter().map(|at| Ok((*at, source.plan.target(*at)?)));
        Ok(Self {
            read: read.collect::<Result<_, Error>>()?,
            constants: source.plan.constants(source.file)?,
            source,
        })
    }

    /// Those of the filters; `None` if these read none.
    pub(crate) fn of_filters(source: &'a Located<'a>) -> Result<Option<Self>, Error> {
        let paths = source.plan.conditions.iter().flat_map(|condition| &condition.columns);
        let mut positions: Vec<usize> = paths.map(|path| path[0]).collect();
        positions.sort_unstable();
        positions.dedup();
        (!positions.is_empty()).then(|| Self::new(source, &positions)).transpose()
    }

    pub(crate) fn fields(&self) -> Vec<&'a Field> {
        self.read.iter().map(|(at, _)| &self.source.plan.fields[*at]).collect()
    }

    /// The table's top-level columns, as far as they are among these.
    pub(crate) fn of(&self, stored: &StructArray) -> Result<Vec<Option<ArrayRef>>, Error> {
        let (plan, unfit) = (self.source.plan, |error| self.source.file.mismatch(&error));
        if self.source.files.cancel.is_cancelled() {
            return Err(Error::Cancelled);
        }
        let mut columns = vec![None; plan.fields.len()];
        let found = convert::locate(self.fields(), stored.fields()).map_err(unfit)?;
        for ((at, target), position) in self.read.iter().zip(found) {
            let column = match &self.constants[*at] {
                Some(value) if plan.iceberg.is_none() => repeat(value, stored.len()),
                _ => convert::column(&plan.fields[*at], target, stored, position),
            };
            columns[*at] = Some(column.map_err(unfit)?);
        }
        Ok(columns)
    }
}

impl RowFilter for Columns<'_> {
    fn may_pass(&self, lower: RecordBatch, upper: RecordBatch) -> Result<Vec<bool>, Error> {
        let mut may_pass = vec![true; lower.num_rows()];
        let (lower, upper) = (self.of(&lower.into())?, self.of(&upper.into())?);
        for condition in &self.source.plan.conditions {
            condition.apply_to_bounds([&lower, &upper], &mut may_pass);
        }
        Ok(may_pass)
    }

    fn count(&self, rows: RecordBatch) -> Result<usize, Error> {
        let (mut passes, columns) = (vec![true; rows.num_rows()], self.of(&rows.into())?);
        for condition in &self.source.plan.conditions {
            condition.apply(&columns, &mut passes)?;
        }
        Ok(passes.iter().filter(|passes| **passes).count())
    }
}
