//! Some of a table's columns in the batches of one source file, and the filters on them.

use crate::located::Located;
use crate::plan::Constants;
use arrow::array::{Array, ArrayRef, RecordBatch, StructArray};
use arrow::datatypes::DataType;
use lakeport_sharing_policy::convert;
use lakeport_sharing_policy::filter::Condition;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_write::RowFilter;
use lakeport_table_write::arrays::repeat;

pub(crate) struct Columns<'a> {
    source: &'a Located<'a>,
    /// Positions among the top-level columns, with their types.
    read: Vec<(usize, DataType)>,
    constants: Constants,
    /// The filters. As a [`RowFilter`], this wants the rows that pass any of them.
    filters: Vec<&'a [Condition]>,
}

impl<'a> Columns<'a> {
    pub(crate) fn new(source: &'a Located<'a>, positions: &[usize]) -> Result<Self, Error> {
        let read = positions.iter().map(|at| Ok((*at, source.plan.target(*at)?)));
        Ok(Self {
            read: read.collect::<Result<_, Error>>()?,
            constants: source.plan.constants(source.file)?,
            filters: Vec::new(),
            source,
        })
    }

    /// Returns the columns that some filters read; `None` if they read none.
    pub(crate) fn of_filters(
        source: &'a Located<'a>,
        filters: Vec<&'a [Condition]>,
    ) -> Result<Option<Self>, Error> {
        let paths = filters.iter().copied().flatten().flat_map(|condition| &condition.columns);
        let mut positions: Vec<usize> = paths.map(|path| path[0]).collect();
        positions.sort_unstable();
        positions.dedup();
        let columns = (!positions.is_empty()).then(|| Self::new(source, &positions)).transpose()?;
        Ok(columns.map(|columns| Self { filters, ..columns }))
    }

    pub(crate) fn fields(&self) -> Vec<&'a Field> {
        self.read.iter().map(|(at, _)| &self.source.plan.fields[*at]).collect()
    }

    /// The table's top-level columns, as far as they are among these. Strings stay views if they were read as such.
    pub(crate) fn of(&self, stored: &StructArray) -> Result<Vec<Option<ArrayRef>>, Error> {
        let plan = self.source.plan;
        let unfit = |error| self.source.file.mismatch(&error);
        if self.source.files.cancel.is_cancelled() {
            return Err(Error::Cancelled);
        }
        let mut columns = vec![None; plan.fields.len()];
        let found = convert::locate(self.fields(), stored.fields()).map_err(unfit)?;
        for ((at, target), position) in self.read.iter().zip(found) {
            let column = match (&self.constants[*at], position.map(|at| stored.column(at))) {
                (Some(value), _) if plan.iceberg.is_none() => repeat(value, stored.len()),
                (_, Some(views)) if *views.data_type() == DataType::Utf8View => Ok(views.clone()),
                _ => convert::column(&plan.fields[*at], target, stored, position),
            };
            columns[*at] = Some(column.map_err(unfit)?);
        }
        Ok(columns)
    }
}

impl Columns<'_> {
    /// Returns which of `len` items pass any filter. `apply` clears those that fail a condition.
    fn pass_any(
        &self,
        len: usize,
        apply: impl Fn(&Condition, &mut [bool]) -> Result<(), Error>,
    ) -> Result<Vec<bool>, Error> {
        let mut any = vec![false; len];
        for filter in &self.filters {
            let mut passes = vec![true; len];
            filter.iter().try_for_each(|condition| apply(condition, &mut passes))?;
            any.iter_mut().zip(passes).for_each(|(any, passes)| *any |= passes);
        }
        Ok(any)
    }
}

impl RowFilter for Columns<'_> {
    fn may_pass(&self, lower: RecordBatch, upper: RecordBatch) -> Result<Vec<bool>, Error> {
        let len = lower.num_rows();
        let lower = self.of(&lower.into())?;
        let upper = self.of(&upper.into())?;
        self.pass_any(len, |condition, may_pass| {
            for (group, may_pass) in may_pass.iter_mut().enumerate() {
                *may_pass &= condition.may_be_within(true, [&lower, &upper], group);
            }
            Ok(())
        })
    }

    fn count(&self, rows: RecordBatch) -> Result<usize, Error> {
        let len = rows.num_rows();
        let columns = self.of(&rows.into())?;
        let passes = self.pass_any(len, |condition, passes| condition.apply(&columns, passes))?;
        Ok(passes.iter().filter(|passes| **passes).count())
    }
}
