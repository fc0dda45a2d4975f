//! Where results, notes and errors go: results on stdout, all else on stderr.
//!
//! With `--json` a result is one object per line with `"status":"success"`, and an error is one
//! object with `"status":"error"` on stdout beside the text on stderr. A reader that went away
//! (`| head`) ends the output without a complaint.
//!
//! Text can contain names and descriptions that other users wrote, so it is escaped here.

use crate::error::ClientError;
use comfy_table::{ContentArrangement, Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use lakeport_diagnostics::{Advice, Warning};
use serde::Serialize;
use serde_json::{Value, json};
use std::io::{self, IsTerminal, Write};

/// Version of the objects in JSON lines.
const API_VERSION: &str = "lakeport/v1";

/// Lines about wider access that are printed: a namespace may have thousands of tables.
const WIDENINGS_MAX: usize = 200;

#[derive(Clone, Copy, Debug, Default)]
pub struct Output {
    /// JSON lines instead of text.
    pub json: bool,
    /// No notes.
    pub quiet: bool,
    /// No colours, whatever the terminal can do.
    pub no_color: bool,
}

impl Output {
    /// Prints a result: `text` for people, `object` with its `kind` for programs.
    pub fn result(
        &self,
        kind: &str,
        object: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<(), ClientError> {
        self.verbatim(kind, object, || printable(&text()))
    }

    /// As [`Self::result`], without escaping: for a document or value that users save, and for coloured text.
    pub fn verbatim(
        &self,
        kind: &str,
        object: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<(), ClientError> {
        if self.json { self.line(kind, object) } else { print(&text()) }
    }

    /// Prints what was done: text unless `--quiet`, an object in any case.
    pub fn done(&self, kind: &str, object: &impl Serialize, text: &str) -> Result<(), ClientError> {
        match (self.json, self.quiet) {
            (true, _) => self.line(kind, object),
            (false, true) => Ok(()),
            (false, false) => print(&printable(text)),
        }
    }

    /// Prints a list: a table with these headings, or one object per line.
    pub fn list<T: Serialize>(
        &self,
        kind: &str,
        items: &[T],
        headings: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), ClientError> {
        if self.json {
            return items.iter().try_for_each(|item| self.line(kind, item));
        }
        if items.is_empty() {
            self.note("no results");
            return Ok(());
        }
        print(&table(headings, items.iter().map(row)))
    }

    /// Prints one item of such a list, with a line for each cell.
    pub fn item(
        &self,
        kind: &str,
        item: &impl Serialize,
        headings: &[&str],
        cells: &[String],
    ) -> Result<(), ClientError> {
        self.result(kind, item, || {
            let width = headings.iter().map(|heading| heading.len()).max().unwrap_or(0);
            let filled = headings.iter().zip(cells).filter(|(_, cell)| !cell.is_empty());
            Vec::from_iter(
                filled.map(|(heading, cell)| format!("{heading:width$}  {}", escaped(cell, &[]))),
            )
            .join("\n")
        })
    }

    /// Prints the list, or with a `name` the item that has it in its first cell.
    pub fn list_or_item<T: Serialize>(
        &self,
        name: Option<&str>,
        kind: &str,
        items: &[T],
        headings: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), ClientError> {
        let Some(name) = name else {
            return self.list(kind, items, headings, row);
        };
        let item = items.iter().find(|item| row(item)[0] == name).ok_or_else(|| {
            ClientError::refused(404, &format!("NoSuch{kind}"), &format!("'{name}' does not exist"))
                .with_remedy("the `list` command shows what there is")
        })?;
        self.item(kind, item, headings, &row(item))
    }

    /// Says something on stderr, unless asked to be quiet.
    pub fn note(&self, text: &str) {
        if !self.quiet {
            complain(&printable(text));
        }
    }

    /// Prints a warning on stderr, even with `--quiet`.
    pub fn warning(&self, warning: &Warning) {
        complain(&format!("{} {}", self.paint("33", "warning:"), printable(warning)));
    }

    /// Prints a warning of the command's own.
    pub fn warn(&self, code: Advice, message: impl std::fmt::Display) {
        self.warning(&Warning::new(code, message));
    }

    /// Says on stderr how a command widens access, unless asked to be quiet. JSON has all lines, and text the first.
    pub fn widens(&self, lines: &[String]) {
        self.access("widens", lines);
    }

    /// The same for either `direction`: `widens` or `narrows`.
    pub fn access(&self, direction: &str, lines: &[String]) {
        if self.quiet {
            return;
        }
        let label = self.paint("33", &format!("{direction} access:"));
        let lines = crate::change::grouped(lines);
        for line in lines.iter().take(WIDENINGS_MAX) {
            complain(&format!("{label} {}", escaped(line, &[])));
        }
        if lines.len() > WIDENINGS_MAX {
            let more = lines.len() - WIDENINGS_MAX;
            self.note(&format!("{direction} access in {more} more ways; the audit log lists all"));
        }
    }

    /// A progress bar, if stderr is a terminal and people read the output. Dropping it clears it.
    pub fn bar(&self, template: &str, length: u64) -> Option<ProgressBar> {
        let has_bar = !self.json && !self.quiet && io::stderr().is_terminal();
        let style = ProgressStyle::with_template(template);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        has_bar.then(|| ProgressBar::new(length).with_style(style))
    }

    pub fn error(&self, error: &ClientError) {
        if self.json {
            // The text on stderr still says it when stdout is gone.
            let _ = print(&error.to_json().to_string());
        }
        complain(&format!(
            "{} {} ({})",
            self.paint("1;31", "error:"),
            printable(&error.to_string()),
            error.code()
        ));
        let remedy = error.remedy();
        if !remedy.is_empty() {
            complain(&format!("  {} {}", self.paint("1", "fix:"), printable(&remedy)));
        }
    }

    fn line(&self, kind: &str, object: &impl Serialize) -> Result<(), ClientError> {
        print(&object_line(kind, object).to_string())
    }

    fn paint(&self, code: &str, text: &str) -> String {
        let is_colored = !self.no_color && io::stderr().is_terminal();
        if is_colored { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

/// An object with what every line has.
fn object_line(kind: &str, object: &impl Serialize) -> Value {
    let mut line = json!({ "status": "success", "kind": kind, "apiVersion": API_VERSION });
    match serde_json::to_value(object) {
        Ok(Value::Object(fields)) => {
            for (name, value) in fields {
                line[name] = value;
            }
        }
        Ok(other) => line["value"] = other,
        Err(error) => line["value"] = Value::String(error.to_string()),
    }
    line
}

/// Escapes the characters that move the cursor, break the line or reorder it, except those in `kept`.
pub fn escaped(text: &str, kept: &[char]) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        let is_control =
            c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if is_control && !kept.contains(&c) {
            plain.extend(c.escape_default())
        } else {
            plain.push(c)
        }
    }
    plain
}

/// Lines that may hold other users' text, such as descriptions, without commands to the terminal.
pub fn printable(text: &str) -> String {
    escaped(text, &['\n', '\t'])
}

/// A table for people: headings, two blanks between columns, no lines.
pub fn table(headings: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(headings.to_vec());
    for row in rows {
        table.add_row(row.iter().map(|cell| printable(cell)).collect::<Vec<_>>());
    }
    table.column_iter_mut().for_each(|column| {
        column.set_padding((0, 2));
    });
    let text = table.to_string();
    text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

fn print(text: &str) -> Result<(), ClientError> {
    let mut out = io::stdout().lock();
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(ClientError::local("standard output", error))
        }
        _ => Ok(()),
    }
}

fn complain(text: &str) {
    // Nowhere is left to say that stderr is gone.
    let _ = writeln!(io::stderr().lock(), "{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_and_tables() {
        let line = object_line("Token", &json!({ "tokenId": "x" }));
        assert_eq!(line["status"], "success");
        assert_eq!(line["tokenId"], "x");
        assert_eq!(line["kind"], "Token");
        let rows = [vec!["a".to_owned(), "bb".to_owned()], vec!["ccc".to_owned(), "d".to_owned()]];
        assert_eq!(table(&["X", "Y"], rows.into_iter()), "X    Y\na    bb\nccc  d");
    }
}
