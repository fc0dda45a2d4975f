//! What an import found in its files: the schema, and the first rows for a dry run.

use super::columns::{Column, Kind};
use super::correction::Effects;
use super::prepare::Prepared;
use super::problem::Problem;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use lakeport_diagnostics::Warning;
use uuid::Uuid;

#[derive(Debug)]
pub struct Summary {
    pub columns: Vec<SchemaColumn>,
    pub n_inputs: usize,
    /// Rows in them.
    pub n_rows: u64,
    /// After a dry run, the first rows as text; `None` is null.
    pub preview: Vec<Vec<Option<String>>>,
    pub warnings: Vec<Warning>,
    pub effects: Effects,
    /// The rows that were committed; `None` after a dry run.
    pub imported: Option<Imported>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaColumn {
    pub name: String,
    /// Its type, spelled as in [`super::ImportOptions::types`].
    pub type_name: String,
}

#[derive(Debug)]
pub struct Imported {
    /// Data files.
    pub n_files: usize,
    pub n_bytes: u64,
    /// The table's location, as a URL.
    pub location: String,
    /// Whether the rows replaced those of an existing table.
    pub is_overwrite: bool,
}

impl Prepared {
    pub(super) fn summary(self, imported: Option<Imported>) -> Summary {
        Summary {
            columns: describe(&self.columns),
            n_inputs: self.n_inputs,
            n_rows: self.n_rows,
            preview: self.preview.0,
            warnings: self.warnings,
            effects: self.effects,
            imported,
        }
    }
}

pub(super) fn describe(columns: &[Column]) -> Vec<SchemaColumn> {
    let described = columns.iter().map(|column| SchemaColumn {
        name: column.name.clone(),
        type_name: column.kind.to_string(),
    });
    described.collect()
}

pub(super) const PREVIEW_ROWS: usize = 10;

/// The first rows as they would be stored, each value as text.
#[derive(Default)]
pub(super) struct Preview(Vec<Vec<Option<String>>>);

impl Preview {
    pub(super) fn is_full(&self) -> bool {
        self.0.len() == PREVIEW_ROWS
    }

    pub(super) fn add(&mut self, rows: &RecordBatch, columns: &[Column]) -> Result<(), Problem> {
        let options = FormatOptions::new().with_null("null");
        for row in (0..rows.num_rows()).take(PREVIEW_ROWS - self.0.len()) {
            let values = rows.columns().iter().zip(columns).map(|(array, column)| {
                if array.is_null(row) {
                    return Ok(None);
                }
                if column.kind == Kind::Uuid {
                    let uuid = Uuid::from_slice(array.as_fixed_size_binary().value(row));
                    return Ok(Some(uuid.map_err(Problem::damaged)?.to_string()));
                }
                let text = ArrayFormatter::try_new(array, &options)
                    .and_then(|f| f.value(row).try_to_string());
                text.map(Some).map_err(Problem::damaged)
            });
            self.0.push(values.collect::<Result<_, _>>()?);
        }
        Ok(())
    }
}
