//! The schema that the files are converted to: the union of their columns for a new table, or that of an existing table.

use super::columns::{Column, Kind, Required, check_names, find, fold_case};
use super::hive::Partition;
use super::notes::Notes;
use super::problem::{Answer, Problem, printable, type_option};
use super::source::Source;
use super::text::shape::Inference;
use super::types::Types;
use crate::ImportError;
use arrow::compute::can_cast_types;
use arrow::datatypes::{Schema, SchemaRef};
use lakeport_diagnostics::Advice;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Most column names that a message lists.
const NAMES_LISTED: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct Target {
    pub(super) columns: Vec<Column>,
    pub(super) required: Required,
    /// Columns with a default value, which the import does not evaluate.
    pub(super) defaults: HashSet<String>,
    /// The paths of the columns and fields that an existing table gets.
    pub(super) added: Vec<String>,
}

/// One column across all files.
#[derive(Default)]
struct Occurrences<'a> {
    name: &'a str,
    /// The distinct types in Parquet files, each with the first file that has it.
    declared: Vec<(&'a Kind, &'a str)>,
    is_in_text: bool,
    partitions: Vec<&'a Partition>,
}

impl Target {
    pub(super) fn arrow_schema(&self) -> SchemaRef {
        let fields = self.columns.iter();
        let fields = fields.map(|column| column.kind.field(&column.name, &[], &self.required));
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }

    /// The schema of a new table: every column that some file has, in a type that holds the values of all files.
    pub(super) fn union(
        sources: &[Source],
        text: &Inference<'_>,
        types: &Types,
        notes: &Notes,
    ) -> Result<Self, ImportError> {
        check_related(sources)?;
        let all = occurrences(sources, types)?;
        let mut columns = Vec::with_capacity(all.len());
        for column in &all {
            columns.push(column.as_new(text, types, notes)?);
        }
        check_names(&columns)?;
        let target = Self { columns, ..Self::default() };
        target.check_missing(sources, notes)?;
        Ok(target)
    }

    /// This table with the columns and nested fields that only the files have. They come last, and are optional.
    pub(super) fn with_new_columns(
        &self,
        sources: &[Source],
        text: &Inference<'_>,
        types: &Types,
        notes: &Notes,
    ) -> Result<Self, ImportError> {
        for source in sources {
            let own = source.columns();
            let is_known = own.iter().any(|(name, _)| find(&self.columns, name).is_some());
            if !own.is_empty() && !is_known {
                return Err(unrelated(source, "the table"));
            }
        }
        let mut target = self.clone();
        let mut added = Vec::new();
        for column in &occurrences(sources, types)? {
            let Some(known) = find_mut(&mut target.columns, column.name) else {
                target.columns.push(column.as_new(text, types, notes)?);
                added.push(column.name.to_owned());
                continue;
            };
            for (kind, _) in &column.declared {
                add_fields(&mut known.kind, kind, &known.name, &mut added);
            }
            if column.is_in_text && known.kind.data_type().is_nested() {
                let kind = text.kind(column.name);
                add_fields(&mut known.kind, &kind, &known.name, &mut added);
            }
        }
        if !added.is_empty() {
            check_names(&target.columns)?;
            let names = listed(added.iter().map(String::as_str));
            notes.info(format!("New columns, null in earlier rows: {names}"));
        }
        target.added = added;
        Ok(target)
    }

    /// Checks by name that the files fit an existing table. Values are checked when they are converted.
    pub(super) fn check(
        &self,
        sources: &[Source],
        types: &Types,
        notes: &Notes,
    ) -> Result<(), ImportError> {
        let kinds = self.columns.iter().map(|c| (fold_case(&c.name), &c.kind));
        let kinds: HashMap<String, &Kind> = kinds.collect();
        for source in sources {
            let unknown = names(source).find(|name| !kinds.contains_key(&fold_case(name)));
            if let Some(name) = unknown {
                let is_partition = source.input.partitions.iter().any(|p| p.name == name);
                let remedy = if is_partition {
                    "pass --no-partition-columns to ignore folder names"
                } else {
                    "rename it: --columns A,B,... names the columns of a CSV file, and with --header replaces its header"
                };
                let known = listed(self.columns.iter().map(|c| c.name.as_str()));
                let message =
                    format!("the table has no column '{}' (it has {known})", printable(name));
                let answer = Answer::switch("add-columns", "add it to the table");
                return Err(Problem::question(message, [answer])
                    .or(remedy)
                    .in_file(&source.input.name));
            }
        }
        for column in occurrences(sources, types)? {
            let name = column.name;
            let given = types.get(column.name);
            let Some(&kind) = kinds.get(&fold_case(name)) else {
                continue;
            };
            let other = column.declared.iter().find(|(found, _)| !found.converts_to(kind));
            if let (Some((found, file)), None) = (other, given) {
                return Err(mismatch(name, found, kind).in_file(file));
            }
        }
        self.check_missing(sources, notes)
    }

    /// A column that a file lacks is null in its rows, if the table allows that.
    fn check_missing(&self, sources: &[Source], notes: &Notes) -> Result<(), ImportError> {
        for source in sources.iter().filter(|source| source.n_rows() > 0) {
            let present: HashSet<String> = names(source).map(fold_case).collect();
            let all = self.columns.iter().map(|column| column.name.as_str());
            let missing: Vec<&str> =
                all.filter(|name| !present.contains(&fold_case(name))).collect();
            for name in &missing {
                let why = match (
                    self.required.contains(&[(*name).to_owned()][..]),
                    self.defaults.contains(*name),
                ) {
                    (true, _) => "is required",
                    (_, true) => "has a default value, which import does not apply",
                    _ => continue,
                };
                let message = format!("the file has no column '{name}', which {why}");
                return Err(
                    Problem::new(message, "add the column to the file").in_file(&source.input.name)
                );
            }
            if !missing.is_empty() {
                let text = format!(
                    "missing columns are filled with nulls: {}",
                    listed(missing.into_iter())
                );
                notes.warn_about(&source.input.name, Advice::ColumnsDiffer, text);
            }
        }
        Ok(())
    }
}

impl Occurrences<'_> {
    /// The column as a table gets it.
    fn as_new(
        &self,
        text: &Inference<'_>,
        types: &Types,
        notes: &Notes,
    ) -> Result<Column, ImportError> {
        let mut kind = match types.get(self.name) {
            Some(given) => given.clone(),
            None => self.common_kind(text, notes)?,
        };
        kind.settle();
        let name = self.name.to_owned();
        Ok(Column { name, kind })
    }

    fn common_kind(&self, text: &Inference<'_>, notes: &Notes) -> Result<Kind, ImportError> {
        let mut declared = Kind::Unknown;
        for (kind, file) in &self.declared {
            declared = declared.widen(kind).ok_or_else(|| self.conflict(kind, file))?;
        }
        // Text has no type of its own: it is parsed as the type that the Parquet files declare.
        if self.is_in_text && declared == Kind::Text {
            return Ok(declared);
        }
        let in_text = if self.is_in_text { text.kind(self.name) } else { Kind::Unknown };
        let mut kinds = self.partitions.iter().map(|partition| &partition.kind);
        let inferred = kinds.try_fold(in_text, |all, kind| all.widen(kind));
        let inferred = inferred.unwrap_or(Kind::Text);
        if inferred == Kind::Text && declared == Kind::Unknown {
            self.explain_text_partition(notes);
        }
        Ok(declared.widen(&inferred).unwrap_or(declared))
    }

    fn conflict(&self, kind: &Kind, file: &str) -> ImportError {
        let mut earlier = self.declared.iter();
        let other = earlier.find(|(other, _)| other.widen(kind).is_none());
        let is_about_zone = other.is_some_and(|(other, _)| differ_in_zone(other, kind));
        let other = other.map_or_else(
            || "another type in earlier files".to_owned(),
            |(kind, file)| format!("{kind} in {file}"),
        );
        let message = format!("column '{}' is {kind} here and {other}", self.name);
        let as_text = Answer::typed(self.name, Kind::Text, "store all values as text");
        let problem = if kind.data_type().is_nested() {
            Problem::new(message, "import the files into separate tables")
        } else if is_about_zone {
            Problem::question(message, [in_utc(self.name), as_text])
        } else {
            Problem::question(message, [as_text]).or("choose another type that holds them all")
        };
        problem.in_file(file)
    }

    fn explain_text_partition(&self, notes: &Notes) {
        let mut values = self.partitions.iter().filter_map(|p| p.value.as_deref());
        if values.clone().all(|value| value.parse::<i64>().is_ok())
            && let Some(value) = values.find(|value| value.len() > 1 && value.starts_with('0'))
        {
            notes.warn(Advice::ColumnStaysText, format!(
                "column '{}' stays text: the partition value '{value}' has a leading zero. Pass {} to convert the column",
                self.name,
                type_option(self.name, "long")
            ));
        }
    }
}

/// Whether one type is an instant, and the other a date or time without a zone.
fn differ_in_zone(a: &Kind, b: &Kind) -> bool {
    matches!(
        (a, b),
        (Kind::Timestamp, Kind::Date | Kind::LocalTimestamp)
            | (Kind::Date | Kind::LocalTimestamp, Kind::Timestamp)
    )
}

pub(super) fn in_utc(column: &str) -> Answer {
    Answer::typed(column, Kind::Timestamp, "read the times without a zone as UTC")
}

/// For a column that has the type `found` in a Parquet file, and `kind` in the table.
fn mismatch(name: &str, found: &Kind, kind: &Kind) -> Problem {
    let message = format!("column '{name}' is {found} in the file and {kind} in the table");
    let is_nested = |kind: &Kind| kind.data_type().is_nested();
    let change = |to: &Kind| Answer::typed(name, to, "change the table's column");
    let answers = match (found, kind) {
        _ if is_nested(kind) => {
            let answer = Answer::switch("add-columns", "add the new fields, if the file has any");
            return Problem::question(message, [answer]).or("change the column in the file");
        }
        (_, Kind::Text) => vec![Answer::typed(name, kind, "convert it")],
        _ if is_nested(found) => return Problem::new(message, "change the column in the file"),
        (Kind::Date | Kind::LocalTimestamp, Kind::Timestamp) => {
            let effect = "change the table's column to its times in UTC, without a zone";
            vec![in_utc(name), Answer::typed(name, Kind::LocalTimestamp, effect)]
        }
        (Kind::Timestamp, Kind::LocalTimestamp) => vec![
            Answer::typed(name, kind, "store the file's times in UTC, without a zone"),
            Answer::typed(name, found, "change the table's column, reading its times as UTC"),
        ],
        (_, Kind::Fixed(_)) => vec![change(&Kind::Binary)],
        _ if *found == Kind::Text || can_cast_types(&found.data_type(), &kind.data_type()) => {
            vec![Answer::typed(name, kind, "convert it if its values fit"), change(&Kind::Text)]
        }
        _ => vec![change(&Kind::Text)],
    };
    Problem::question(message, answers)
}

fn find_mut<'a>(columns: &'a mut [Column], name: &str) -> Option<&'a mut Column> {
    let name = find(columns, name)?.name.clone();
    columns.iter_mut().find(|column| column.name == name)
}

/// Adds the struct fields that only `found` has to `kind`, and their paths to `added`.
fn add_fields(kind: &mut Kind, found: &Kind, path: &str, added: &mut Vec<String>) {
    match (kind, found) {
        (Kind::List(kind), Kind::List(found)) | (Kind::Map(_, kind), Kind::Map(_, found)) => {
            add_fields(kind, found, path, added);
        }
        (Kind::Struct(fields), Kind::Struct(found)) => {
            for field in found {
                let path = format!("{path}.{}", field.name);
                if let Some(known) = find_mut(fields, &field.name) {
                    add_fields(&mut known.kind, &field.kind, &path, added);
                } else {
                    let mut field = field.clone();
                    field.kind.settle();
                    fields.push(field);
                    added.push(path);
                }
            }
        }
        _ => {}
    }
}

/// The columns of a file, those of its folders included.
fn names(source: &Source) -> impl Iterator<Item = &str> {
    let partitions = source.input.partitions.iter().map(|p| p.name.as_str());
    source.columns().into_iter().map(|(name, _)| name).chain(partitions)
}

/// All columns in the order in which they appear, partition columns last.
fn occurrences<'a>(
    sources: &'a [Source],
    types: &Types,
) -> Result<Vec<Occurrences<'a>>, ImportError> {
    let mut all = Vec::<Occurrences<'a>>::new();
    let mut index = HashMap::new();
    let mut slot = |all: &mut Vec<Occurrences<'a>>, name: &'a str| -> usize {
        *index.entry(fold_case(name)).or_insert_with(|| {
            all.push(Occurrences { name, ..Occurrences::default() });
            all.len() - 1
        })
    };
    for source in sources {
        for (name, declared) in source.columns() {
            let at = slot(&mut all, name);
            match declared {
                None => all[at].is_in_text = true,
                Some(column) if all[at].declared.iter().any(|(kind, _)| **kind == column.kind) => {}
                Some(column) => all[at].declared.push((&column.kind, &source.input.name)),
            }
        }
    }
    for partition in sources.iter().flat_map(|source| &source.input.partitions) {
        let at = slot(&mut all, &partition.name);
        all[at].partitions.push(partition);
    }
    let names = all.iter().map(|column| column.name);
    match types.unused(names.clone()) {
        Some(name) => Err(ImportError::usage(
            format!("--type: no file has a column '{name}'"),
            format!("use one of {}", listed(names)),
        )),
        None => Ok(all),
    }
}

/// A file that shares no column with the files before it was named by mistake, or has lost its header.
fn check_related(sources: &[Source]) -> Result<(), ImportError> {
    let mut known = HashSet::new();
    for source in sources {
        let own: Vec<String> = source.columns().iter().map(|(name, _)| fold_case(name)).collect();
        if !known.is_empty() && !own.is_empty() && !own.iter().any(|name| known.contains(name)) {
            return Err(unrelated(source, &sources[0].input.name));
        }
        known.extend(own);
    }
    Ok(())
}

fn unrelated(source: &Source, other: &str) -> ImportError {
    let message = format!("the file has no column in common with {other}");
    let remedy = "leave the file out; if it is a CSV file without a header, name the columns with --columns A,B,...";
    Problem::new(message, remedy).in_file(&source.input.name)
}

pub(super) fn listed<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let listed = names.by_ref().take(NAMES_LISTED);
    let rendered: Vec<String> = listed.map(|name| format!("'{}'", printable(name))).collect();
    match names.count() {
        0 => rendered.join(", "),
        n_more => format!("{} and {n_more} more", rendered.join(", ")),
    }
}
