//! The two passes over a JSON file. Numbers are converted from their text, so no digit passes through a double.

mod arrays;
mod records;

use super::decode::{Decoded, encoding_of};
use super::profile::Position;
use super::shape::{Fields, Shape};
use super::{BATCH_BYTES, Cell, Fault, Origin, TextOptions};
use crate::ImportError;
use crate::Progress;
use crate::batch::{BATCH_ROWS, Batch, Destination, Sink};
use crate::inputs::Input;
use crate::notes::Notes;
use crate::problem::{Answer, Problem, printable};
use arrays::{Converter, Item};
use encoding_rs::Encoding;
use records::{Record, Records};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::HashSet;
use std::fmt;

/// Most distinct keys of the records, and of a nested object. Objects with more use their keys as data.
const KEYS_MAX: usize = 10_000;
const NESTED_KEYS_MAX: usize = 500;

/// A JSON file after the first pass.
pub(crate) struct JsonFile {
    encoding: &'static Encoding,
    pub(crate) names: Vec<String>,
    pub(crate) n_rows: u64,
}

/// One level of a JSON value.
enum Node<'a> {
    Null,
    Literal(&'a str),
    String(String),
    Array(Vec<&'a RawValue>),
    Object(Vec<(String, &'a RawValue)>),
}

/// The members of an object in the file's order, duplicates included.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

impl<'a> Node<'a> {
    fn of(value: &'a RawValue) -> Result<Self, Problem> {
        let text = value.get();
        let node = match text.as_bytes().first() {
            Some(b'n') => Ok(Self::Null),
            Some(b'"') => serde_json::from_str(text).map(Self::String),
            Some(b'[') => serde_json::from_str(text).map(Self::Array),
            Some(b'{') => serde_json::from_str(text).map(|Members(all)| Self::Object(all)),
            _ => Ok(Self::Literal(text)),
        };
        node.map_err(|error| {
            let message = format!("invalid JSON value {}: {error}", printable(text));
            Problem::new(message, "correct the value")
        })
    }

    fn cell(&self) -> Option<Cell<'_>> {
        let (text, origin) = match self {
            Self::Literal(text) => (*text, Origin::Literal),
            Self::String(text) => (text.as_str(), Origin::String),
            _ => return None,
        };
        Some(Cell { text, origin })
    }
}

/// Whether an object may be a whole table: it has only objects and arrays, as pandas writes by default, or an array of them.
fn holds_rows(record: &RawValue) -> bool {
    let is_nested = |value: &RawValue| value.get().starts_with(['{', '[']);
    let Ok(Node::Object(members)) = Node::of(record) else {
        return false;
    };
    let has_rows = |value: &RawValue| {
        let items = value.get().strip_prefix('[');
        items.is_some_and(|items| items.trim_start().starts_with(['{', '[']))
    };
    members.iter().all(|(_, value)| is_nested(value))
        || members.iter().any(|(_, value)| has_rows(value))
}

/// Adds one record to the shapes.
struct Observer<'a> {
    position: Position<'a>,
    options: &'a TextOptions,
}

impl Observer<'_> {
    /// Returns each member's index in `fields`.
    fn members(
        &self,
        fields: &mut Fields,
        members: &[(String, &RawValue)],
    ) -> Result<Vec<usize>, Problem> {
        let mut indices = Vec::with_capacity(members.len());
        let mut seen = HashSet::new();
        for (key, value) in members {
            let index = fields.index_of(key);
            if !seen.insert(index) {
                let message =
                    format!("duplicate key '{}' (names are case-insensitive)", printable(key));
                return Err(Problem::new(message, "rename or remove one of the two"));
            }
            self.value(fields.at(index), value)?;
            indices.push(index);
        }
        Ok(indices)
    }

    fn value(&self, shape: &mut Shape, value: &RawValue) -> Result<(), Problem> {
        let node = Node::of(value)?;
        let Position { file, line, .. } = self.position;
        let irregular = |why: &str| Shape::Irregular(format!("{why} ({file}, line {line})"));
        if matches!(shape, Shape::Empty | Shape::Nulls) {
            match node {
                Node::Null => *shape = Shape::Nulls,
                Node::Array(_) => *shape = Shape::List(Box::default()),
                Node::Object(_) => *shape = Shape::Struct(Fields::default()),
                _ => {
                    shape.profile();
                }
            }
        }
        match (&node, node.cell(), &mut *shape) {
            (Node::Null, _, Shape::Scalar(profile)) => profile.nulls.add_json(),
            (Node::Null, ..) | (.., Shape::Irregular(_)) => {}
            (_, Some(cell), Shape::Scalar(profile)) => {
                profile.add(cell, self.position, self.options)
            }
            (Node::Array(items), _, Shape::List(element)) => {
                for item in items {
                    self.value(element, item)?;
                }
            }
            (Node::Object(members), _, Shape::Struct(fields)) => {
                let has_names = members.iter().all(|(key, _)| !key.is_empty());
                if !has_names || self.members(fields, members).is_err() {
                    *shape =
                        irregular("an object has an empty or duplicate key, or an invalid value");
                } else if fields.len() > NESTED_KEYS_MAX {
                    *shape = irregular(&format!(
                        "its objects have more than {NESTED_KEYS_MAX} different keys"
                    ));
                }
            }
            _ => *shape = irregular("it mixes objects, arrays and simple values"),
        }
        Ok(())
    }
}

impl JsonFile {
    /// Reads the whole file and adds its values to the shapes in `fields`.
    pub(crate) fn scan(
        input: &Input,
        options: &TextOptions,
        fields: &mut Fields,
        notes: &Notes,
        progress: &dyn Progress,
    ) -> Result<Self, Problem> {
        options.stored.report(false, notes);
        let encoding = encoding_of(&input.file, &input.name, options, notes)?;
        let mut records = Records::new(Decoded::open(&input.file, encoding, Some(progress))?);
        let mut file = Self { encoding, names: Vec::new(), n_rows: 0 };
        let mut known = HashSet::new();
        let mut may_hold_rows = false;
        while let Some(Record { line, value }) = records.next().map_err(Fault::into_problem)? {
            may_hold_rows = file.n_rows == 0 && !records.is_in_array && holds_rows(&value);
            let position = Position { file: &input.name, line, delimiter: None };
            let observer = Observer { position, options };
            let added = file.add(&value, &observer, fields, &mut known);
            added.map_err(|problem| problem.at(format_args!("line {line}")))?;
        }
        let is_by_line = matches!(input.extension().as_str(), "jsonl" | "ndjson");
        if may_hold_rows && !is_by_line && !options.keeps_all_rows {
            let question = Problem::question(
                "the file is one object, which may be one row or hold the rows",
                [Answer::switch("keep-all-rows", "import it as one row")],
            );
            let remedy =
                "write one object per row: to_json(orient='records') in pandas, or jq -c '.KEY[]'";
            notes.ask_about(&input.name, question.or(remedy));
        }
        if let Some(line) = records.nan_line {
            if records.has_null && !options.nulls.iter().any(|null| null == "NaN") {
                let question = Problem::question(
                    format!("line {line}: NaN is not JSON, and the file has null too"),
                    [Answer::new("null", "NaN", "read both as null")],
                );
                notes.ask_about(&input.name, question.or("write it as the string \"NaN\""));
            } else {
                notes.info_about(&input.name, format!("NaN (line {line}) is read as null"));
            }
        }
        Ok(file)
    }

    fn add(
        &mut self,
        record: &RawValue,
        observer: &Observer<'_>,
        fields: &mut Fields,
        known: &mut HashSet<usize>,
    ) -> Result<(), Problem> {
        self.n_rows += 1;
        let Node::Object(members) = Node::of(record)? else {
            return Ok(());
        };
        for (index, (key, _)) in observer.members(fields, &members)?.into_iter().zip(members) {
            if known.insert(index) {
                self.names.push(key);
            }
        }
        if self.names.len() > KEYS_MAX {
            let message = format!("the records have more than {KEYS_MAX} different keys");
            return Err(Problem::new(
                message,
                "write one object per row, with the column names as keys",
            ));
        }
        Ok(())
    }

    /// Converts the rows and passes them on in batches.
    pub(crate) fn read(
        &self,
        input: &Input,
        to: &Destination<'_>,
        sink: Sink<'_>,
    ) -> Result<(), ImportError> {
        let in_file = |problem: Problem| problem.in_file(&input.name);
        let text = Decoded::open(&input.file, self.encoding, Some(to.progress));
        let mut records = Records::new(text.map_err(in_file)?);
        loop {
            let mut batch = Vec::new();
            let mut n_bytes = 0;
            while batch.len() < BATCH_ROWS
                && n_bytes < BATCH_BYTES
                && let Some(record) =
                    records.next().map_err(Fault::into_problem).map_err(in_file)?
            {
                n_bytes += record.value.get().len() + self.names.len() * size_of::<Item<'_>>();
                batch.push(record);
            }
            if batch.is_empty() {
                return Ok(());
            }
            sink(self.convert(&batch, to).map_err(in_file)?)?;
        }
    }

    fn convert(&self, records: &[Record], to: &Destination<'_>) -> Result<Batch, Problem> {
        let items =
            records.iter().map(|record| Item { line: record.line, value: Some(&*record.value) });
        let converter = Converter { options: to.options, path: "" };
        let names = self.names.iter().map(String::as_str);
        let (members, _) = converter.members(&items.collect::<Vec<_>>(), names)?;
        let mut columns = Vec::with_capacity(self.names.len());
        for (name, items) in self.names.iter().zip(members) {
            let (field, readings) = to.column(name)?;
            let converter = Converter { path: name, ..converter };
            columns.push((name.clone(), converter.array(&items, field.data_type(), readings)?));
        }
        Ok(Batch { n_rows: records.len(), columns })
    }
}
