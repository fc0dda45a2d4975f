//! Reads the rows and the footer of one source file, in a worker process.

use crate::plan::Plan;
use crate::source_file::{CHANGE_TYPE, SourceFile};
use arrow::datatypes::Fields;
use lakeport_sharing_policy::convert;
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::Files;
use lakeport_table_write::{EachBatch, ParquetReader, RowFilter, StoredFile};
use serde_json::Value;
use std::collections::HashSet;
use std::ops::Range;

/// With this property, the bytes of a copy depend on the capacity of its arrays, which string views would change.
const ROW_GROUP_SIZE: &str = "write.parquet.row-group-size-bytes";

/// A source file and the object that it is.
pub(crate) struct Located<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) file: &'a SourceFile,
    /// Confined to the object's bucket.
    pub(crate) files: Files,
    pub(crate) object: StoredFile,
    /// If set, only the row groups that begin at these positions are read, each independently of the others.
    pub(crate) rows: Option<Range<u64>>,
}

/// Whether pandas takes a column of a file for its index. The Python client then discards it, and fills in nulls.
fn has_pandas_index(file: &ParquetReader<'_>) -> bool {
    let mut notes = file.footer().file_metadata().key_value_metadata().into_iter().flatten();
    let frame = notes.find(|note| note.key == "pandas").and_then(|note| note.value.as_deref());
    let frame: Value = serde_json::from_str(frame.unwrap_or_default()).unwrap_or_default();
    // A range index is an object here, and no column of the file.
    frame["index_columns"].as_array().is_some_and(|all| all.iter().any(Value::is_string))
}

impl Located<'_> {
    /// The columns that it stores, with their field ids. `None` if it lacks a value that only Iceberg's metadata has. Blocks.
    pub(crate) fn stored_columns(
        &self,
        reader: Option<&ParquetReader<'_>>,
    ) -> Result<Option<Fields>, Error> {
        match (self.plan.iceberg.as_ref().zip(self.file.origin.as_ref()), reader) {
            (Some((table, origin)), _) => table.complete_columns(&self.files, &self.object, origin),
            (None, Some(reader)) => Ok(Some(reader.columns().clone())),
            (None, None) => {
                Ok(Some(ParquetReader::open(&self.files, &self.object)?.columns().clone()))
            }
        }
    }

    /// The positions of the table's columns among those. `None` for a fault, which a rewrite reports.
    pub(crate) fn positions(&self, stored: &Fields) -> Option<Vec<Option<usize>>> {
        // All columns take part, so that a withheld one is not taken for a shared one with a similar name.
        convert::require_ids(&self.plan.fields, stored).ok()?;
        convert::locate(&self.plan.fields, stored).ok()
    }

    /// Whether recipients can read the file as it is, and find no other column in it. Reads its footer, and blocks.
    pub(crate) fn is_plain(&self) -> Result<bool, Error> {
        let reader = ParquetReader::open(&self.files, &self.object)?;
        let stored = self.stored_columns(Some(&reader))?.filter(|_| !has_pandas_index(&reader));
        if !self.plan.checks_layout {
            return Ok(stored.is_some_and(|stored| {
                // Writers of a change data feed leave this column in data files too.
                let data = stored.iter().filter(|found| found.name() != CHANGE_TYPE);
                convert::has_only(&self.plan.fields, &data.cloned().collect::<Fields>())
            }));
        }
        let change_type = Field::primitive(CHANGE_TYPE, "string");
        let written = self.plan.written.iter().map(|at| &self.plan.fields[*at]);
        let fields: Vec<&Field> =
            written.chain(self.file.is_change_data.then_some(&change_type)).collect();
        let targets = fields.iter().map(|field| field.to_arrow(self.plan.times));
        let targets = targets.collect::<Result<Fields, _>>()?;
        let types = targets.iter().map(|target| target.data_type());
        let columns: Vec<_> = fields.into_iter().zip(types).collect();
        Ok(stored.is_some_and(|stored| {
            convert::is_plain(&columns, &stored, self.plan.is_self_contained)
        }))
    }

    /// Passes on the columns among `wanted` that the file has, deleted rows too. It may skip rows that fail
    /// `filter`, which comes with the columns that it reads. Blocks.
    pub(crate) fn read(
        &self,
        wanted: &[&Field],
        filter: Option<(&[&Field], &dyn RowFilter)>,
        each: EachBatch<'_>,
    ) -> Result<(), Error> {
        let filtered = filter.map(|(fields, _)| fields).unwrap_or_default();
        let filter = filter.map(|(_, filter)| filter);
        if let Some((reader, origin)) = self.plan.iceberg.as_ref().zip(self.file.origin.as_ref()) {
            let mut ids = HashSet::new();
            for field in filtered {
                field.walk(&mut |field| ids.extend(field.id));
            }
            return reader.read(
                &self.files,
                &self.object,
                origin,
                Some(&ids).zip(filter),
                self.rows.clone(),
                each,
            );
        }
        let mut reader = ParquetReader::open(&self.files, &self.object)?;
        let roots = |fields: &[&Field]| {
            let fields = fields.iter().copied();
            let stored = reader.columns();
            let roots = convert::require_ids(fields.clone(), stored)
                .and_then(|()| convert::locate(fields, stored));
            let roots = roots.map_err(|error| self.file.mismatch(&error))?;
            Ok::<Vec<usize>, Error>(roots.into_iter().flatten().collect())
        };
        let found = convert::locate(wanted.iter().copied(), reader.columns()).unwrap_or_default();
        let strings =
            wanted.iter().zip(found).filter(|(f, _)| f.is("string") && f.name != CHANGE_TYPE);
        let strings: Vec<usize> = strings.filter_map(|(_, root)| root).collect();
        let wanted = roots(wanted)?;
        let filtered = roots(filtered)?;
        if filter.is_some() && !self.plan.spec.properties().contains_key(ROW_GROUP_SIZE) {
            reader.prefer_string_views(&strings);
        }
        reader.read(&wanted, Some(&filtered[..]).zip(filter), self.rows.clone(), each)
    }
}
