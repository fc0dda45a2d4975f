//! A data file of the source table, and the reading of its rows.

use crate::columns::Columns;
use crate::convert;
use crate::decision::Decision;
use crate::plan::Plan;
use arrow::datatypes::Fields;
use arrow::error::ArrowError;
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::low_level::{Files, IcebergOrigin};
use lakeport_table_read::matching::position;
use lakeport_table_read::{DeletionVector, Error, FileAction, FileRow, TableRef};
use lakeport_table_write::{EachBatch, ParquetReader, RowFilter, StoredFile};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// The column of change data files that says what happened to a row.
pub(crate) const CHANGE_TYPE: &str = "_change_type";
/// With this property, the bytes of a copy depend on the capacity of its arrays, which string views would change.
const ROW_GROUP_SIZE: &str = "write.parquet.row-group-size-bytes";

/// What a rewrite reads. The cache keeps it, to repeat the rewrite after an eviction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceFile {
    /// As in the log.
    pub(crate) path: String,
    /// By physical name.
    pub(crate) partition_values: Vec<(String, Option<String>)>,
    pub(crate) origin: Option<IcebergOrigin>,
    pub(crate) is_change_data: bool,
    /// The rows that are left out.
    pub(crate) deleted: Option<Vector>,
    /// If there is one, only its rows are kept.
    pub(crate) only: Option<Vector>,
    /// Without one, the whole plan applies: to a preview, a digest, and a copy with the stored schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) decision: Option<Decision>,
}

/// A [`DeletionVector`] that owns its text.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Vector {
    is_virtual: bool,
    storage_type: String,
    pub(crate) path_or_inline: String,
    offset: Option<i32>,
    size_in_bytes: i32,
    cardinality: i64,
}

impl Vector {
    pub(crate) fn of(row: &FileRow<'_>) -> Option<Self> {
        row.deletion_vector().map(|vector| Self {
            is_virtual: vector.is_virtual,
            storage_type: vector.storage_type.to_owned(),
            path_or_inline: vector.path_or_inline.to_owned(),
            offset: vector.offset,
            size_in_bytes: vector.size_in_bytes,
            cardinality: vector.cardinality,
        })
    }

    pub(crate) fn as_row(&self) -> DeletionVector<'_> {
        DeletionVector {
            is_virtual: self.is_virtual,
            storage_type: &self.storage_type,
            path_or_inline: &self.path_or_inline,
            offset: self.offset,
            size_in_bytes: self.size_in_bytes,
            cardinality: self.cardinality,
        }
    }
}

impl SourceFile {
    pub(crate) fn of(row: &FileRow<'_>, action: Option<FileAction>) -> Self {
        let values = row.partition_values();
        let values = values.map(|(name, value)| (name.to_owned(), value.map(str::to_owned)));
        let mut partition_values: Vec<_> = values.collect();
        partition_values.sort();
        Self {
            path: row.path().to_owned(),
            partition_values,
            origin: IcebergOrigin::of(row),
            is_change_data: action == Some(FileAction::Cdc),
            deleted: Vector::of(row),
            only: None,
            decision: None,
        }
    }

    /// Whether it is a data file of which no deletion vector leaves out rows.
    pub(crate) fn keeps_rows(&self) -> bool {
        !self.is_change_data && self.deleted.is_none() && self.only.is_none()
    }

    /// `None` for null.
    pub(crate) fn partition_value(&self, field: &Field) -> Option<&str> {
        let names = self.partition_values.iter().map(|(name, _)| name.as_str());
        let at = position(names, &field.physical)?;
        self.partition_values[at].1.as_deref()
    }

    pub(crate) fn mismatch(&self, error: &ArrowError) -> Error {
        Error::Unsupported {
            what: format!("'{}' does not fit the table's schema: {error}", self.path),
        }
    }

    /// Its bucket and key, which must be in one of the table's locations.
    pub(crate) fn locate(&self, table: &TableRef) -> Result<(String, String), Error> {
        match table.in_other_bucket(&self.path) {
            Some((bucket, key)) => Ok((bucket.to_owned(), key)),
            None => Ok((table.bucket.clone(), table.resolve(&self.path)?)),
        }
    }
}

/// A source file and the object that it is.
pub(crate) struct Located<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) file: &'a SourceFile,
    /// Confined to the object's bucket.
    pub(crate) files: Files,
    pub(crate) object: StoredFile,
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
        let stored = self.stored_columns(None)?;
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

    /// Passes on the columns among `wanted` that the file has, deleted rows too. It may skip rows that fail `filter`. Blocks.
    pub(crate) fn read(
        &self,
        wanted: &[&Field],
        filter: Option<(&Columns<'_>, &dyn RowFilter)>,
        each: EachBatch<'_>,
    ) -> Result<(), Error> {
        let filtered = filter.map(|(columns, _)| columns.fields()).unwrap_or_default();
        let filter = filter.map(|(_, filter)| filter);
        if let Some((reader, origin)) = self.plan.iceberg.as_ref().zip(self.file.origin.as_ref()) {
            let mut ids = HashSet::new();
            for field in filtered {
                field.walk(&mut |field| ids.extend(field.id));
            }
            return reader.read(&self.files, &self.object, origin, Some(&ids).zip(filter), each);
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
        let filtered = roots(&filtered)?;
        if filter.is_some() && !self.plan.spec.properties().contains_key(ROW_GROUP_SIZE) {
            reader.prefer_string_views(&strings);
        }
        reader.read(&wanted, Some(&filtered[..]).zip(filter), each)
    }
}
