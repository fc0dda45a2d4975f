//! Turns the rows of a file into rows of the table: columns are matched by name, converted, and filled in where they are missing.
//!
//! **Invariant:** a conversion that would change a value is an error. The one exception is digits below microseconds in a
//! column that `--type` names.

use super::Progress;
use super::ahead::Weighed;
use super::columns::{UUID_BYTES, type_name};
use super::hive::Partition;
use super::notes::Notes;
use super::problem::{Answer, Problem, printable};
use super::text::shape::Readings;
use super::text::values::Values;
use super::text::{Cell, Origin, Reading, TextOptions};
use super::types::Types;
use crate::ImportError;
use arrow::array::{
    Array, ArrayRef, AsArray, RecordBatch, StringArray, StructArray, new_null_array,
};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{DataType, Field, Fields, Int64Type, SchemaRef, TimeUnit};
use arrow::error::ArrowError;
use arrow::util::display::array_value_to_string;
use lakeport_table_read::arrays::{child_arrays, repeat, with_children};
use lakeport_table_read::matching::{Matcher, Rule, children};
use std::sync::Arc;
use uuid::Uuid;

/// Most rows that are read at a time.
pub(crate) const BATCH_ROWS: usize = 8_192;

pub(crate) struct Batch {
    pub(crate) n_rows: usize,
    pub(crate) columns: Vec<(String, ArrayRef)>,
}

impl Weighed for Batch {
    fn n_bytes(&self) -> usize {
        self.columns.iter().map(|(_, array)| array.get_array_memory_size()).sum()
    }
}

pub(crate) type Sink<'a> = &'a mut dyn FnMut(Batch) -> Result<(), ImportError>;

/// The table's columns, and how text is read into each.
pub(crate) struct Destination<'a> {
    pub(super) schema: SchemaRef,
    /// Of the columns of `schema`.
    pub(super) matcher: Matcher<'a>,
    pub(super) readings: Vec<Readings>,
    pub(crate) options: &'a TextOptions,
    pub(crate) progress: &'a dyn Progress,
    pub(super) notes: &'a Notes,
    /// Those that the user gave.
    pub(super) types: &'a Types,
}

fn unexpected(name: &str) -> Problem {
    Problem::damaged(format!("unexpected column '{name}'"))
}

/// For each column, its position among `names`. A name that is left over is an error: its values would be lost.
fn match_all(matcher: &Matcher<'_>, names: &[&str]) -> Result<Vec<Option<usize>>, Problem> {
    let matches = matcher.match_fields(names.iter().copied(), Rule::Name);
    let matches =
        matches.map_err(|twice| Problem::new(twice.to_string(), "rename one of the two"))?;
    match matches.fields.iter().position(|field| field.column.is_none()) {
        Some(at) => Err(unexpected(names[at])),
        None => Ok(matches.columns),
    }
}

impl Destination<'_> {
    fn position(&self, name: &str) -> Result<usize, Problem> {
        let at = self.matcher.find(name).map(|(at, _)| at);
        at.ok_or_else(|| unexpected(name))
    }

    pub(crate) fn column(&self, name: &str) -> Result<(&Field, &Readings), Problem> {
        let at = self.position(name)?;
        Ok((self.schema.field(at), &self.readings[at]))
    }

    /// `first_row` counts the file's rows before this batch.
    pub(super) fn assemble(
        &self,
        batch: Batch,
        partitions: &[Partition],
        first_row: u64,
    ) -> Result<RecordBatch, Problem> {
        let names: Vec<&str> = batch.columns.iter().map(|(name, _)| name.as_str()).collect();
        let found = match_all(&self.matcher, &names)?.into_iter();
        let mut arrays: Vec<_> = found.map(|at| Some(Arc::clone(&batch.columns[at?].1))).collect();
        for partition in partitions {
            let at = self.position(&partition.name)?;
            let one: ArrayRef = Arc::new(StringArray::from(vec![partition.value.as_deref()]));
            let one = self.conform(&one, self.schema.field(at), &partition.name)?;
            arrays[at] = Some(repeat(&one, batch.n_rows).map_err(Problem::damaged)?);
        }
        let arrays = arrays.into_iter().zip(self.schema.fields());
        let arrays = arrays.map(|(array, field)| {
            let Some(array) = array else {
                return Ok(new_null_array(field.data_type(), batch.n_rows));
            };
            let array = self.conform(&array, field, field.name())?;
            let nulls = array.nulls().filter(|_| !field.is_nullable());
            match nulls.and_then(|nulls| nulls.iter().position(|is_valid| !is_valid)) {
                None => Ok(array),
                Some(row) => Err(Problem::new(
                    format!(
                        "row {}: column '{}' is required but null",
                        first_row + row as u64 + 1,
                        field.name()
                    ),
                    "supply the value, or make the column optional",
                )),
            }
        });
        let arrays = arrays.collect::<Result<_, _>>()?;
        RecordBatch::try_new(Arc::clone(&self.schema), arrays).map_err(Problem::damaged)
    }

    /// An array in the type of a field. `path` names it in messages.
    fn conform(&self, array: &ArrayRef, to: &Field, path: &str) -> Result<ArrayRef, Problem> {
        let in_column = |problem: Problem| problem.at(format_args!("column '{path}'"));
        let rejected = |error: ArrowError| {
            in_column(Problem::new(
                error.to_string(),
                "supply the missing values, or make the field optional",
            ))
        };
        Ok(match (array.data_type(), to.data_type()) {
            (from, to) if from == to => Arc::clone(array),
            (DataType::Null, to) => new_null_array(to, array.len()),
            (DataType::Struct(_), DataType::Struct(fields)) => {
                let arrays = self.struct_fields(array.as_struct(), fields, path)?;
                with_children(array, to.data_type(), arrays).map_err(rejected)?
            }
            (DataType::List(_), to @ DataType::List(_))
            | (DataType::Map(..), to @ DataType::Map(..)) => {
                let elements = child_arrays(array).0.iter().zip(children(to));
                let elements = elements.map(|(array, field)| self.conform(array, field, path));
                with_children(array, to, elements.collect::<Result<_, _>>()?).map_err(rejected)?
            }
            (DataType::Utf8, to) => self.parse(array.as_string(), to).map_err(in_column)?,
            (DataType::FixedSizeBinary(UUID_BYTES), DataType::Utf8) => {
                let uuids = array.as_fixed_size_binary().iter();
                let texts = uuids.map(|bytes| Some(Uuid::from_slice(bytes?).ok()?.to_string()));
                Arc::new(texts.collect::<StringArray>())
            }
            (_, to) => self.convert(array, to, path).map_err(in_column)?,
        })
    }

    fn struct_fields(
        &self,
        array: &StructArray,
        fields: &Fields,
        path: &str,
    ) -> Result<Vec<ArrayRef>, Problem> {
        let found = match_all(&Matcher::new(fields), &array.column_names());
        let found = found.map_err(|problem| problem.at(format_args!("column '{path}'")))?;
        let arrays = fields.iter().zip(found).map(|(field, at)| match at {
            Some(at) => self.conform(array.column(at), field, &format!("{path}.{}", field.name())),
            None => Ok(new_null_array(field.data_type(), array.len())),
        });
        arrays.collect()
    }

    fn parse(&self, texts: &StringArray, to: &DataType) -> Result<ArrayRef, Problem> {
        let mut values = Values::new(to, Reading::given(self.options), self.options);
        for text in texts {
            match text {
                Some(text) => values.push(Cell { text, origin: Origin::String })?,
                None => values.push_null(),
            }
        }
        values.finish()
    }

    /// Allows digits below microseconds to be dropped only if the user gave the column its type.
    fn cut_nanoseconds(&self, to: &DataType, path: &str) -> Result<(), Problem> {
        let message = "it has nanoseconds, and tables store microseconds";
        if !self.column(path).is_ok_and(|(field, _)| field.data_type() == to) {
            let remedy = "round the nested values to microseconds, or convert them to text, before the export";
            return Err(Problem::new(message, remedy));
        }
        if self.types.get(path).is_none() {
            let answers = [
                Answer::typed(path, type_name(to), "cut them to microseconds"),
                Answer::typed(path, "string", "keep every digit as text"),
            ];
            return Err(Problem::question(message, answers));
        }
        self.notes.info(format!("Column '{path}': nanoseconds are cut to microseconds"));
        Ok(())
    }

    /// Casts simple values, and proves by casting back that none changed.
    fn convert(&self, array: &ArrayRef, to: &DataType, path: &str) -> Result<ArrayRef, Problem> {
        let from = array.data_type();
        let remedy = "use a type that holds every value, with --type for a top-level column";
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        let converted = cast_with_options(array, to, &strict).map_err(|error| {
            Problem::new(
                format!("cannot convert {} to {}: {error}", type_name(from), type_name(to)),
                remedy,
            )
        })?;
        let is_time = |t: &DataType| matches!(t, DataType::Timestamp(..) | DataType::Time64(_));
        if is_time(to)
            && matches!(
                from,
                DataType::Timestamp(TimeUnit::Nanosecond, _)
                    | DataType::Time64(TimeUnit::Nanosecond)
            )
        {
            let nanos = cast(array, &DataType::Int64).map_err(Problem::damaged)?;
            if nanos.as_primitive::<Int64Type>().iter().flatten().any(|n| n % 1_000 != 0) {
                self.cut_nanoseconds(to, path)?;
            }
            return Ok(converted);
        }
        if matches!(to, DataType::Utf8 | DataType::Binary)
            || (from.is_floating() && *to == DataType::Float64)
        {
            return Ok(converted);
        }
        let back = cast(&converted, from).map_err(Problem::damaged)?;
        if back.as_ref() == array.as_ref() {
            return Ok(converted);
        }
        let differs = |row: &usize| back.slice(*row, 1).as_ref() != array.slice(*row, 1).as_ref();
        let changed = (0..array.len()).filter(differs);
        let mut values = changed.map(|row| array_value_to_string(array, row).unwrap_or_default());
        // A NaN may come back with other bits.
        let stays_nan = |value: &str| value == "NaN" && to.is_floating();
        let Some(value) = values.find(|value| !stays_nan(value)) else {
            return Ok(converted);
        };
        let value = printable(&value);
        Err(Problem::new(format!("'{value}' would change as {}", type_name(to)), remedy))
    }
}
