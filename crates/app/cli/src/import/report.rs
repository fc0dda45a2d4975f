//! Prints what an import finds and does.

use super::{Progress, diagnostics};
use crate::admin::human_bytes;
use crate::output::table;
use crate::{ClientError, Output};
use lakeport_diagnostics::Warning;
use lakeport_diagnostics::counted;
use lakeport_table_import::{self as import, Phase, Reporter, SchemaColumn, Summary, printable};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// Reports on stderr, and keeps the messages for the JSON result. The import bounds their number.
pub(super) struct Terminal {
    out: Output,
    notes: Mutex<Vec<String>>,
    warnings: Mutex<Vec<Warning>>,
}

impl Terminal {
    pub(super) fn new(out: Output) -> Self {
        Self { out, notes: Mutex::default(), warnings: Mutex::default() }
    }

    /// Adds the warnings so far, and the diagnostics.
    pub(super) fn failure(&self, error: ClientError) -> ClientError {
        let warnings = self.warnings.lock().clone();
        let own = [error.to_string(), error.remedy()];
        let mut diagnostics = error.diagnostics().to_vec();
        diagnostics.extend(diagnostics::of(&own, &warnings));
        ClientError::Import { error: Box::new(error), warnings, diagnostics }
    }

    /// Adds the messages to a result.
    fn complete(&self, mut result: Value, summary: &Summary) -> Value {
        let notes = self.notes.lock();
        result["warnings"] = json!(summary.warnings);
        result["basedOn"] = json!(summary.effects.version);
        result["changes"] = json!(summary.effects.changes);
        result["notes"] = json!(*notes);
        result["diagnostics"] = json!(diagnostics::of(&notes, &summary.warnings));
        result
    }
}

impl Reporter for Terminal {
    fn note(&self, text: &str) {
        self.out.note(text);
        self.notes.lock().push(text.to_owned());
    }

    fn warning(&self, warning: &Warning) {
        self.out.warning(warning);
        self.warnings.lock().push(warning.clone());
    }

    fn schema(&self, columns: &[SchemaColumn]) {
        self.out.note(&schema(columns));
    }

    fn start(&self, phase: Phase, total_bytes: u64) -> Box<dyn import::Progress> {
        let progress = Progress::new(total_bytes, self.out);
        Box::new(match phase {
            Phase::Downloading => progress.doing("downloading"),
            Phase::Reading => progress.doing("reading"),
            Phase::Writing => progress.doing("writing"),
            Phase::Uploading => progress,
        })
    }
}

fn schema(columns: &[SchemaColumn]) -> String {
    let rows = columns.iter().map(|column| vec![printable(&column.name), column.type_name.clone()]);
    table(&["COLUMN", "TYPE"], rows)
}

fn schema_json(columns: &[SchemaColumn]) -> Value {
    let columns = columns.iter();
    columns.map(|c| json!({ "name": c.name, "type": c.type_name })).collect()
}

/// Prints the result of an import into the table `name`, or of a dry run.
pub(super) fn result(
    summary: &Summary,
    name: &str,
    is_append: bool,
    terminal: &Terminal,
) -> Result<(), ClientError> {
    let Some(imported) = &summary.imported else {
        return dry_run(summary, terminal);
    };
    let object = json!({
        "location": imported.location,
        "rows": summary.n_rows,
        "files": imported.n_files,
        "bytes": imported.n_bytes,
        "appended": is_append,
        "overwritten": imported.is_overwrite,
        "schema": schema_json(&summary.columns),
    });
    let rows = counted(summary.n_rows, "row");
    let files = counted(imported.n_files as u64, "file");
    let size = human_bytes(imported.n_bytes);
    let text = if is_append {
        format!("Appended to table '{name}': {rows} in {files}, {size}.")
    } else if imported.is_overwrite {
        format!("Table '{name}' overwritten: {rows} in {files}, {size}.")
    } else {
        format!("Table '{name}' created: {rows} in {files}, {size}.")
    };
    terminal.out.done("TableImported", &terminal.complete(object, summary), &text)
}

fn dry_run(summary: &Summary, terminal: &Terminal) -> Result<(), ClientError> {
    let object = json!({
        "rows": summary.n_rows,
        "inputFiles": summary.n_inputs,
        "schema": schema_json(&summary.columns),
        "preview": summary.preview,
    });
    terminal.out.result("TableImportPlan", &terminal.complete(object, summary), || {
        let names: Vec<String> = summary.columns.iter().map(|c| printable(&c.name)).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let rendered = |value: &Option<String>| {
            value.as_deref().map_or_else(|| "(null)".to_owned(), printable)
        };
        let rows = summary.preview.iter().map(|row| row.iter().map(rendered).collect());
        format!(
            "{}\n\n{}\n\nDry run: {} in {}. Nothing was written.",
            schema(&summary.columns),
            table(&names, rows),
            counted(summary.n_rows, "row"),
            counted(summary.n_inputs as u64, "file"),
        )
    })
}
