//! What corrections of both formats share: other column types, descriptions, and undoing an import.
//!
//! A conversion is an overwrite whose input is the table's own rows. So is undoing an overwrite,
//! with the rows of the version before. Their old files are not added again, because a vacuum or a
//! snapshot expiry may be deleting them.
//!
//! **Invariant:** a commit that was computed from the table's rows follows exactly the version that
//! was read, or fails.

use super::batch::{Batch, Destination, Sink};
use super::columns::{Column, Kind, find};
use super::prepare::{Preparation, Prepared};
use super::problem::printable;
use super::schema::{Target, listed};
use super::{ImportError, Mode, Summary, exact};
use arrow::array::RecordBatch;
use lakeport_diagnostics::counted;
use lakeport_table_read::SourceEncryption;
use serde_json::Value;

/// Descriptions are part of the metadata, which every query reads.
const DESCRIPTION_BYTES_MAX: usize = 4_096;
/// The version of a table that does not exist.
pub(super) const NO_TABLE: &str = "none";

/// What a command does to an existing table, besides adding the rows of files.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The version that it starts from, as [`check_version`] takes it.
    pub version: String,
    /// One sentence for each change.
    pub changes: Vec<String>,
    /// The columns that get another type or are removed.
    pub columns: Vec<String>,
}

/// New descriptions. An empty text removes one.
#[derive(Clone, Debug, Default)]
pub struct Descriptions {
    pub table: Option<String>,
    /// Each as `COLUMN=TEXT`.
    pub columns: Vec<String>,
}

/// Passes on all rows of a version, and returns how their files are encrypted. Blocks.
pub(super) type ReadRows = Box<dyn Fn(Sink<'_>) -> Result<SourceEncryption, ImportError> + Send>;

/// Rows of the table that are written again.
pub(super) struct StoredRows {
    /// The columns that they have.
    pub(super) columns: Vec<Column>,
    pub(super) read: ReadRows,
}

/// A version is a Delta version number or an Iceberg snapshot id, followed by further parts that
/// identify the table and its metadata. `expected` may leave those out.
pub fn check_version(table: &str, expected: Option<&str>, found: &str) -> Result<(), ImportError> {
    if expected.is_none_or(|expected| format!("{found}:").starts_with(&format!("{expected}:"))) {
        Ok(())
    } else {
        Err(ImportError::Stale { table: table.to_owned() })
    }
}

pub(super) fn cannot_undo(table: &str, why: &str) -> ImportError {
    ImportError::cannot(
        format!("cannot undo the last import into table '{table}': {why}"),
        "import the right rows with --overwrite, or drop the table",
    )
}

pub(super) fn cannot_convert(column: &str, why: &str) -> ImportError {
    ImportError::cannot(
        format!("cannot change the type of column '{}': {why}", printable(column)),
        "import the files into a new table, in which the column can have any type",
    )
}

pub(super) fn cannot_read(cause: impl std::fmt::Display) -> ImportError {
    ImportError::cannot(
        format!("the rows cannot be copied, because a file is gone or unreadable: {cause}"),
        "import the right rows with --overwrite",
    )
}

pub(super) fn batch_of(rows: &RecordBatch) -> Batch {
    let names = rows.schema_ref().fields().iter().map(|field| field.name().clone());
    Batch { n_rows: rows.num_rows(), columns: names.zip(rows.columns().to_vec()).collect() }
}

/// Says which zone a conversion applies, if any.
fn zone_of(from: &Kind, to: &Kind) -> &'static str {
    match (from, to) {
        (Kind::Date | Kind::LocalTimestamp | Kind::Text, Kind::Timestamp) => {
            ", reading values without a zone as UTC"
        }
        (Kind::Timestamp, Kind::Date | Kind::LocalTimestamp) => ", with its values in UTC",
        _ => "",
    }
}

impl Effects {
    /// Notes how the top-level columns of `after` differ from those of `before`.
    pub(super) fn compare(&mut self, before: &[Column], after: &[Column]) {
        for (at, Column { name, kind }) in before.iter().enumerate() {
            let change = match after.get(at) {
                Some(new) if new.kind == *kind => continue,
                Some(new) => {
                    format!("changes from {kind} to {}{}", new.kind, zone_of(kind, &new.kind))
                }
                None => "is removed".to_owned(),
            };
            self.changes.push(format!("Column '{}' {change}.", printable(name)));
            self.columns.push(name.clone());
        }
    }

    /// `n_appended` is `None` for an import that replaced all rows.
    pub(super) fn undo(&mut self, commit: &str, at_ms: Option<i64>, n_appended: Option<u64>) {
        let time = at_ms.and_then(chrono::DateTime::from_timestamp_millis).unwrap_or_default();
        let what = match n_appended {
            Some(n_rows) => format!("appended {}", counted(n_rows, "row")),
            None => "replaced or converted all rows".to_owned(),
        };
        let time = time.format("%Y-%m-%d %H:%M:%S UTC");
        self.changes.push(format!("{commit}, which {what} at {time}, is undone."));
    }
}

impl Preparation {
    /// Checks the caller's precondition against the version that was read.
    pub(super) fn start_from(&mut self, table: &str, version: String) -> Result<(), ImportError> {
        self.effects.version = version;
        check_version(table, self.if_version.as_deref(), &self.effects.version)
    }

    /// Sets the existing table, with the given types in place of its own. If its rows must be
    /// converted, `read` is their source.
    pub(super) fn set_table(
        &mut self,
        mut table: Target,
        read: ReadRows,
    ) -> Result<(), ImportError> {
        let before = table.columns.clone();
        let names = before.iter().map(|column| column.name.as_str());
        if let Some(name) = self.types.unused(names.clone()).filter(|_| self.mode == Mode::Convert)
        {
            return Err(no_column(name, names));
        }
        for Column { name, kind } in &mut table.columns {
            let Some(given) = self.types.get(name).filter(|given| **given != *kind) else {
                continue;
            };
            if kind.data_type().is_nested() {
                return Err(cannot_convert(name, "it is a struct, list or map"));
            }
            if table.defaults.contains(name.as_str()) {
                return Err(cannot_convert(name, "it has a default value"));
            }
            given.clone_into(kind);
        }
        self.effects.compare(&before, &table.columns);
        if before != table.columns && self.mode != Mode::Overwrite {
            self.stored = Some(StoredRows { columns: before, read });
        }
        self.table = Some(table);
        Ok(())
    }

    /// Whether the commit removes all files of the table.
    pub(super) fn replaces_files(&self) -> bool {
        self.mode == Mode::Overwrite || self.stored.is_some()
    }

    /// Whether the commit must fail if another writer commits first.
    pub(super) fn is_exclusive(&self) -> bool {
        self.mode == Mode::Undo || self.stored.is_some() || self.if_version.is_some()
    }

    /// The result of a command that writes no rows.
    pub(super) fn without_rows(self) -> Summary {
        Prepared { effects: self.effects, ..Prepared::default() }.summary(None)
    }
}

impl StoredRows {
    /// Passes them on as rows with the columns of `target`.
    pub(super) fn convert(
        &self,
        target: &Target,
        to: &Destination<'_>,
        take: &mut dyn FnMut(&RecordBatch) -> Result<(), ImportError>,
    ) -> Result<SourceEncryption, ImportError> {
        let mut n_rows = 0;
        (self.read)(&mut |mut batch: Batch| {
            // Iceberg's row lineage does not survive an overwrite.
            batch.columns.retain(|(name, _)| find(&self.columns, name).is_some());
            for (old, new) in self.columns.iter().zip(&target.columns) {
                if old.kind == new.kind || old.kind.data_type().is_nested() {
                    continue;
                }
                for (name, values) in batch.columns.iter_mut().filter(|(name, _)| *name == old.name)
                {
                    *values = exact::convert(values, &old.kind, &new.kind).map_err(|why| {
                        ImportError::cannot(
                            format!("cannot change the type of column '{}': {why}", printable(name)),
                            "choose a type that holds every value, or import corrected rows with --overwrite",
                        )
                    })?;
                }
            }
            let rows = to.assemble(batch, &[], n_rows).map_err(|p| p.in_file("the table"))?;
            n_rows += rows.num_rows() as u64;
            take(&rows)
        })
    }
}

fn no_column<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> ImportError {
    let message = format!("the table has no column '{}'", printable(name));
    ImportError::usage(message, format!("use one of {}", listed(names)))
}

fn names_in(schema: &Value) -> impl Iterator<Item = &str> + Clone {
    let fields = schema["fields"].as_array().into_iter().flatten();
    fields.map(|field| field["name"].as_str().unwrap_or_default())
}

impl Descriptions {
    /// Sets those of the columns in a schema of either format. A field has its description under
    /// `key`, in the object at the JSON pointer `holder`. `old` is the table's description so far.
    pub(super) fn apply(
        &self,
        schema: &mut Value,
        old: Option<&str>,
        holder: &str,
        key: &str,
        effects: &mut Effects,
    ) -> Result<(), ImportError> {
        let mut note = |of: &str, old: Option<&str>, new: &str| {
            if new.len() > DESCRIPTION_BYTES_MAX {
                let message =
                    format!("the description of {of} has more than {DESCRIPTION_BYTES_MAX} bytes");
                return Err(ImportError::usage(message, "shorten it"));
            }
            if old.unwrap_or_default() != new {
                let verb = if new.is_empty() { "removed" } else { "set" };
                effects.changes.push(format!("The description of {of} is {verb}."));
            }
            Ok(())
        };
        if let Some(new) = &self.table {
            note("the table", old, new)?;
        }
        for word in &self.columns {
            let (at, name, text) = split(word, schema)?;
            let holder = schema["fields"][at].pointer_mut(holder).and_then(Value::as_object_mut);
            let holder = holder.ok_or_else(|| {
                ImportError::cannot("the table's schema is invalid", "repair it with an engine")
            })?;
            let old = match text {
                "" => holder.remove(key),
                text => holder.insert(key.to_owned(), text.into()),
            };
            note(
                &format!("column '{}'", printable(name)),
                old.as_ref().and_then(Value::as_str),
                text,
            )?;
        }
        Ok(())
    }
}

/// The position, name and text of `COLUMN=TEXT`. Both may contain the sign; the longest name counts.
fn split<'a>(word: &'a str, schema: &Value) -> Result<(usize, &'a str, &'a str), ImportError> {
    let Some((first, _)) = word.split_once('=') else {
        let message = format!("invalid --column-description '{}'", printable(word));
        return Err(ImportError::usage(message, "write COLUMN=TEXT"));
    };
    let found = word.rmatch_indices('=').find_map(|(sign, _)| {
        let name = &word[..sign];
        let at = lakeport_table_read::matching::position(names_in(schema), name)?;
        Some((at, name, &word[sign + 1..]))
    });
    found.ok_or_else(|| no_column(first, names_in(schema)))
}
