//! The two passes over a JSON file. Numbers are converted from their text, so no digit passes through a double.

mod arrays;
mod blocks;
mod lexer;
mod parts;
mod records;
mod template;

use super::decode::{Decoded, encoding_of};
use super::names::Names;
use super::profile::Position;
use super::search::first_special;
use super::shape::{Fields, Readings, Shape};
use super::{BATCH_BYTES, BLOCK_BYTES, Cell, Origin, TextOptions, threads_for};
use crate::ImportError;
use crate::Progress;
use crate::ahead::{Weighed, ahead};
use crate::batch::{BATCH_ROWS, Batch, Destination, Sink};
use crate::inputs::Input;
use crate::notes::Notes;
use crate::problem::{Answer, Problem, printable};
use arrays::{Converter, Item};
use arrow::datatypes::DataType;
use blocks::{Block, Blocks, Entry};
use encoding_rs::Encoding;
use lakeport_table_read::low_level::in_parallel;
use parts::Parts;
use serde::de::IgnoredAny;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Most distinct keys of a nested object. Objects with more use their keys as data.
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
    String(Cow<'a, str>),
    Array(Vec<&'a str>),
    Object(Vec<Member<'a>>),
}

/// A key, which is copied only if it has escapes, and the text of its value.
type Member<'a> = (Cow<'a, str>, &'a str);

impl<'a> Node<'a> {
    /// Takes apart the text of a value whose syntax is valid.
    fn of(text: &'a str) -> Result<Self, Problem> {
        let node = match text.as_bytes() {
            [b'n', ..] => Ok(Self::Null),
            [b'"', ..] => unquoted(text).map(Self::String),
            [b'[', ..] => Ok(Self::Array(Parts::of(text).collect())),
            [b'{', ..] => members(text).map(Self::Object),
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
            Self::String(text) => (&**text, Origin::String),
            _ => return None,
        };
        Some(Cell { text, origin })
    }
}

/// Decodes a string. It may still hold half of a surrogate pair.
#[inline]
fn unquoted(text: &str) -> serde_json::Result<Cow<'_, str>> {
    let inner = &text[1..text.len() - 1];
    if first_special(inner.as_bytes()).is_none() {
        return Ok(Cow::Borrowed(inner));
    }
    serde_json::from_str::<String>(text).map(Cow::Owned)
}

/// Returns the members of an object in the file's order, duplicates included.
fn members(object: &str) -> serde_json::Result<Vec<Member<'_>>> {
    // The error of the whole object has the key's position in it.
    let in_object =
        |error| serde_json::from_str::<BTreeMap<String, IgnoredAny>>(object).err().unwrap_or(error);
    let mut parts = Parts::of(object);
    let mut all = Vec::new();
    while let (Some(key), Some(value)) = (parts.next(), parts.next()) {
        all.push((unquoted(key).map_err(in_object)?, value));
    }
    Ok(all)
}

/// Returns the cell of a number, a boolean or a string without escapes. No string has any unless `may_escape`.
#[inline(always)]
fn plain_cell(value: &str, may_escape: bool) -> Option<Cell<'_>> {
    match value.as_bytes() {
        [b'"', inner @ .., _] if !may_escape || memchr::memchr(b'\\', inner).is_none() => {
            Some(Cell { text: &value[1..value.len() - 1], origin: Origin::String })
        }
        [b'n' | b'"' | b'[' | b'{', ..] => None,
        _ => Some(Cell { text: value, origin: Origin::Literal }),
    }
}

/// Whether an object may be a whole table: it has only objects and arrays, as pandas writes by default, or an array of them.
fn holds_rows(record: &str) -> bool {
    let is_nested = |value: &str| value.starts_with(['{', '[']);
    let Ok(Node::Object(members)) = Node::of(record) else {
        return false;
    };
    let has_rows = |value: &str| {
        let items = value.strip_prefix('[');
        items.is_some_and(|items| items.trim_start().starts_with(['{', '[']))
    };
    members.iter().all(|(_, value)| is_nested(value))
        || members.iter().any(|(_, value)| has_rows(value))
}

fn duplicate_key(key: &str) -> Problem {
    let message = format!("duplicate key '{}' (names are case-insensitive)", printable(key));
    Problem::new(message, "rename or remove one of the two")
}

/// Adds values to their shapes.
#[derive(Clone, Copy)]
struct Observer<'a> {
    position: Position<'a>,
    options: &'a TextOptions,
    /// Whether the current block has a backslash.
    may_escape: bool,
}

impl Observer<'_> {
    /// Adds the columns of a block to their shapes. Of several errors, it returns the first in the file.
    fn block(self, shapes: Vec<&mut Shape>, block: &Block) -> Result<(), Problem> {
        let mut columns = Vec::from_iter(shapes.into_iter().zip(&block.columns));
        let faults = in_parallel(&mut columns, threads_for(block), |(shape, entries)| {
            self.column(shape, entries, block)
        });
        let first = faults.into_iter().flatten().min_by_key(|(start, _)| *start);
        first.map_or(Ok(()), |(_, problem)| Err(problem))
    }

    /// Stops at the first invalid value, and returns its position in the block and the error.
    fn column(
        mut self,
        shape: &mut Shape,
        entries: &[Entry],
        block: &Block,
    ) -> Option<(u32, Problem)> {
        self.may_escape = block.has_escapes;
        for entry in entries {
            let (line, value) = block.value(*entry);
            self.position.line = line;
            if let Err(problem) = self.value(shape, value) {
                return Some((entry.start, problem.at(format_args!("line {line}"))));
            }
        }
        None
    }

    fn members(&self, fields: &mut Fields, members: &[Member<'_>]) -> Result<(), Problem> {
        let mut seen = Vec::with_capacity(members.len());
        // No key so far has this index or a greater one.
        let mut unseen = 0;
        for (key, value) in members {
            let index = fields.index_of(key, unseen);
            if index < unseen && seen.contains(&index) {
                return Err(duplicate_key(key));
            }
            seen.push(index);
            unseen = unseen.max(index + 1);
            self.value(fields.at(index), value)?;
        }
        Ok(())
    }

    #[inline(always)]
    fn value(&self, shape: &mut Shape, value: &str) -> Result<(), Problem> {
        if let Shape::Scalar(profile) = shape
            && let Some(cell) = plain_cell(value, self.may_escape)
        {
            profile.add(cell, self.position, self.options);
            return Ok(());
        }
        self.node(shape, value)
    }

    /// Adds a value of any kind.
    #[inline(never)]
    fn node(&self, shape: &mut Shape, value: &str) -> Result<(), Problem> {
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
        let text = Decoded::open(&input.file, encoding, Some(progress))?;
        let mut reader = Blocks::new(text, Names::default());
        let position = Position { file: &input.name, line: 0, delimiter: None };
        let observer = Observer { position, options, may_escape: true };
        let mut names = Vec::new();
        let split = || reader.read(|block| block.n_bytes() >= BLOCK_BYTES);
        ahead(split, |blocks| -> Result<(), Problem> {
            // Each key of the file has its index in `fields` here.
            let mut indices = Vec::new();
            for block in blocks {
                let mut block = block?;
                indices.extend(block.new_keys.iter().map(|key| fields.index_of(key, 0)));
                names.append(&mut block.new_keys);
                observer.block(fields.select(&indices), &block)?;
            }
            Ok(())
        })?;
        let Blocks { records, n_rows, may_hold_rows, .. } = reader;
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
        Ok(Self { encoding, names, n_rows })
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
        let keys = self.names.iter().map(String::as_str).collect();
        let mut reader = Blocks::new(text.map_err(in_file)?, keys);
        let mut columns = Vec::with_capacity(self.names.len());
        for name in &self.names {
            let (field, readings) = to.column(name).map_err(in_file)?;
            columns.push(Column { name, data_type: field.data_type(), readings });
        }
        let row_bytes = columns.len() * size_of::<Item<'_>>();
        let is_full = |block: &Block| {
            let n_rows = block.lines.len();
            n_rows >= BATCH_ROWS || block.text.len() + n_rows * row_bytes >= BATCH_BYTES
        };
        let options = to.options;
        let split = move || reader.read(is_full);
        ahead(split, |mut blocks| {
            let next_batch =
                move || blocks.next().map(|block| convert(&block?, &columns, options)).transpose();
            ahead(next_batch, |mut batches| {
                batches.try_for_each(|batch| sink(batch.map_err(in_file)?))
            })
        })
    }
}

/// A key of the records, and how its values are read into the table.
struct Column<'a> {
    name: &'a str,
    data_type: &'a DataType,
    readings: &'a Readings,
}

fn convert(block: &Block, columns: &[Column<'_>], options: &TextOptions) -> Result<Batch, Problem> {
    if let Some(key) = block.new_keys.first() {
        return Err(Problem::damaged(format!("unexpected key '{}'", printable(key))));
    }
    let mut pairs = Vec::from_iter(columns.iter().zip(&block.columns));
    let arrays = in_parallel(&mut pairs, threads_for(block), |(column, entries)| {
        let converter = Converter { options, path: column.name, may_escape: block.has_escapes };
        let array = converter.column(block.items(entries), column.data_type, column.readings);
        array.map(|array| (column.name.to_owned(), array))
    });
    Ok(Batch { n_rows: block.lines.len(), columns: arrays.into_iter().collect::<Result<_, _>>()? })
}
