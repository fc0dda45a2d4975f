//! Prints the schema, and the result of a dry run.

use super::columns::{Column, Kind};
use super::prepare::Prepared;
use super::problem::{Problem, counted, printable};
use crate::output::table;
use crate::{ClientError, Output};
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use serde_json::{Value, json};
use uuid::Uuid;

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

pub(super) fn schema(columns: &[Column]) -> String {
    let rows = columns
        .iter()
        .map(|column| vec![printable(&column.name), column.kind.to_string()]);
    table(&["COLUMN", "TYPE"], rows)
}

pub(super) fn schema_json(columns: &[Column]) -> Value {
    let columns = columns.iter();
    columns
        .map(|c| json!({ "name": c.name, "type": c.kind.to_string() }))
        .collect()
}

pub(super) fn dry_run(prepared: &Prepared, out: Output) -> Result<(), ClientError> {
    let object = json!({
        "rows": prepared.n_rows,
        "inputFiles": prepared.n_inputs,
        "schema": schema_json(&prepared.columns),
        "preview": prepared.preview.0,
        "warnings": prepared.warnings,
    });
    out.result("TableImportPlan", &object, || {
        let names: Vec<String> = prepared
            .columns
            .iter()
            .map(|c| printable(&c.name))
            .collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let shown = |value: &Option<String>| {
            value
                .as_deref()
                .map_or_else(|| "(null)".to_owned(), printable)
        };
        let rows = prepared
            .preview
            .0
            .iter()
            .map(|row| row.iter().map(shown).collect());
        format!(
            "{}\n\n{}\n\nDry run: {} in {}. Nothing was written.",
            schema(&prepared.columns),
            table(&names, rows),
            counted(prepared.n_rows, "row"),
            counted(prepared.n_inputs as u64, "file"),
        )
    })
}
