//! A data file of the source table, as its log lists it.

use arrow::array::ArrayRef;
use arrow::error::ArrowError;
use lakeport_sharing_policy::{convert, internal};
use lakeport_table_read::delta_schema::{Field, LocalTimes, arrow_type};
use lakeport_table_read::low_level::IcebergOrigin;
use lakeport_table_read::matching::position;
use lakeport_table_read::{DeletionVector, Error, FileAction, FileRow, TableRef};
use lakeport_table_write::Trim;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The column of change data files that says what happened to a row.
pub(crate) const CHANGE_TYPE: &str = "_change_type";

/// The [`CHANGE_TYPE`] of a new row.
pub(crate) const INSERT: &str = "insert";

/// The storage type of a [`Vector`] whose text has the start and the end of each range of rows. No table format has it.
const RANGES: &str = "ranges";

/// The input of a rewrite. The cache keeps it, to repeat the rewrite after an eviction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFile {
    /// The path as the log has it.
    pub path: String,
    /// The partition values, by physical name.
    pub partition_values: Vec<(String, Option<String>)>,
    pub origin: Option<IcebergOrigin>,
    pub is_change_data: bool,
    /// The rows that are left out.
    pub deleted: Option<Vector>,
    /// If there is one, only its rows are kept.
    pub only: Option<Vector>,
    /// The filters' decision. Without one, the whole plan applies: to a preview and a digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
    /// Set if the generated file keeps the Parquet schema of this one. The plan then does not apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trim: Option<Trim>,
    /// Whether the plan's conditions choose the rows of the trimmed file, because its partition does not decide them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_split: bool,
}

/// The conditions that remain to be applied to a file that may have passing rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The ids of the conditions that some of its rows may fail.
    pub(crate) undecided: Vec<u64>,
    /// The commit order of the object that has confirmed others.
    pub(crate) confirmed_by: Option<u64>,
    /// Whether the log has statistics of all columns, so that no footer has to show which it lacks.
    #[serde(skip)]
    pub(crate) has_all_columns: bool,
}

/// A [`DeletionVector`] that owns its text.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vector {
    is_virtual: bool,
    storage_type: String,
    pub path_or_inline: String,
    offset: Option<i32>,
    size_in_bytes: i32,
    cardinality: i64,
}

impl Vector {
    pub fn of(row: &FileRow<'_>) -> Option<Self> {
        row.deletion_vector().map(|vector| Self {
            is_virtual: vector.is_virtual,
            // A writer must not be able to name the store's own type.
            storage_type: vector.storage_type.replace(RANGES, "?"),
            path_or_inline: vector.path_or_inline.to_owned(),
            offset: vector.offset,
            size_in_bytes: vector.size_in_bytes,
            cardinality: vector.cardinality,
        })
    }

    /// Returns the rows of a substitute. `bounds` has the start and the end of each range.
    pub(crate) fn of_ranges(bounds: &[u64]) -> Self {
        Self {
            is_virtual: false,
            storage_type: RANGES.to_owned(),
            path_or_inline: serde_json::json!(bounds).to_string(),
            offset: None,
            size_in_bytes: 0,
            cardinality: 0,
        }
    }

    /// Returns its ranges, if [`Self::of_ranges`] has made it.
    pub(crate) fn ranges(&self) -> Result<Option<Vec<Range<u64>>>, Error> {
        if self.storage_type != RANGES {
            return Ok(None);
        }
        let bounds: Vec<u64> = serde_json::from_str(&self.path_or_inline).map_err(internal)?;
        Ok(Some(bounds.as_chunks::<2>().0.iter().map(|pair| pair[0]..pair[1]).collect()))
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
    pub fn of(row: &FileRow<'_>, action: Option<FileAction>) -> Self {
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
            trim: None,
            is_split: false,
        }
    }

    /// The values of the partition columns that a trim adds, as arrays of one row.
    pub(crate) fn added_values(&self, trim: &Trim) -> Result<Vec<ArrayRef>, Error> {
        let values = trim.added.iter().map(|column| {
            let text = self.partition_value(&Field::primitive(&column.name, &column.type_name));
            let kind = arrow_type(&column.type_name, LocalTimes::Kept);
            kind.and_then(|kind| convert::of_partition(text, &kind)).ok_or_else(|| {
                Error::Unsupported {
                    what: format!(
                        "a partition value of '{}' does not have its column's type",
                        self.path
                    ),
                }
            })
        });
        values.collect()
    }

    /// Whether it is the part of a live data file that stands for an erased file. Its rows are inserts if that had change data.
    pub(crate) fn is_substitute(&self) -> bool {
        self.only.as_ref().is_some_and(|vector| vector.storage_type == RANGES)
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

    /// Returns the file's bucket and key, which must be in one of the table's locations.
    pub fn locate(&self, table: &TableRef) -> Result<(String, String), Error> {
        match table.in_other_bucket(&self.path) {
            Some((bucket, key)) => Ok((bucket.to_owned(), key)),
            None => Ok((table.bucket.clone(), table.resolve(&self.path)?)),
        }
    }
}
