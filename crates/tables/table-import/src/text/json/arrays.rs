//! Converts JSON values to an Arrow array of the table's type, one level of nesting at a time.

use super::super::names::Names;
use super::super::shape::Readings;
use super::super::values::Values;
use super::super::{Cell, Origin, TextOptions};
use super::{Member, Node, plain_cell};
use crate::problem::{Problem, printable};
use arrow::array::{ArrayRef, ListArray, MapArray, StructArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, FieldRef, Fields};
use arrow::error::ArrowError;
use std::sync::Arc;

/// A value of one row; `None` where its key is missing.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) line: u64,
    /// The JSON text.
    pub(super) value: Option<&'a str>,
}

#[derive(Clone, Copy)]
pub(super) struct Converter<'a> {
    pub(super) options: &'a TextOptions,
    /// The column, for messages.
    pub(super) path: &'a str,
    /// Whether the block has a backslash.
    pub(super) may_escape: bool,
}

impl<'a> Item<'a> {
    fn node(self) -> Result<Node<'a>, Problem> {
        self.value.map_or(Ok(Node::Null), Node::of)
    }

    /// Appends a value of any kind. Objects and arrays, and all values if `is_verbatim`, stay JSON text.
    #[inline(never)]
    fn push_into(self, values: &mut Values<'_>, is_verbatim: bool) -> Result<(), Problem> {
        let node = self.node()?;
        let Some(raw) = self.value.filter(|_| !matches!(node, Node::Null)) else {
            values.push_null();
            return Ok(());
        };
        let verbatim = Cell { text: raw, origin: Origin::Literal };
        values.push(node.cell().filter(|_| !is_verbatim).unwrap_or(verbatim))
    }

    fn with(self, value: Option<&'a str>) -> Self {
        Self { value, ..self }
    }
}

impl Converter<'_> {
    /// Converts the values of a top-level key.
    pub(super) fn column<'v>(
        self,
        items: impl Iterator<Item = Item<'v>>,
        to: &DataType,
        readings: &Readings,
    ) -> Result<ArrayRef, Problem> {
        if to.is_nested() {
            return self.array(&Vec::from_iter(items), to, readings);
        }
        self.scalars(items, to, readings)
    }

    fn array(
        self,
        items: &[Item<'_>],
        to: &DataType,
        readings: &Readings,
    ) -> Result<ArrayRef, Problem> {
        match to {
            DataType::Struct(fields) => self.structs(items, fields, readings),
            DataType::List(element) => self.lists(items, element, readings),
            DataType::Map(entries, _) => self.maps(items, entries, readings),
            _ => self.scalars(items.iter().copied(), to, readings),
        }
    }

    fn scalars<'v>(
        self,
        items: impl Iterator<Item = Item<'v>>,
        to: &DataType,
        readings: &Readings,
    ) -> Result<ArrayRef, Problem> {
        let mut values = Values::new(to, readings.scalar(), self.options);
        let is_verbatim = matches!(readings, Readings::Verbatim);
        for item in items {
            let plain = item.value.and_then(|value| plain_cell(value, self.may_escape));
            let pushed = match plain {
                Some(cell) if !is_verbatim => values.push(cell),
                _ => item.push_into(&mut values, is_verbatim),
            };
            if let Err(problem) = pushed {
                return Err(self.at(item, problem));
            }
        }
        values.finish()
    }

    /// Splits objects into one list of items for each of `names`. Also returns which objects are not null.
    fn members<'v, 'n>(
        self,
        items: &[Item<'v>],
        names: impl Iterator<Item = &'n str>,
    ) -> Result<(Vec<Vec<Item<'v>>>, NullBuffer), Problem> {
        let names: Names = names.collect();
        let missing: Vec<Item<'v>> = items.iter().map(|item| item.with(None)).collect();
        let mut columns = vec![missing; names.all().len()];
        let mut valid = Vec::with_capacity(items.len());
        for (row, item) in items.iter().enumerate() {
            let members = self.object(*item)?;
            valid.push(members.is_some());
            let mut likely = 0;
            for (key, value) in members.unwrap_or_default() {
                let index = names.find(&key, likely);
                likely = index.map_or(0, |at| at + 1);
                let slot = index.map(|at| &mut columns[at][row].value);
                if slot.is_none_or(|slot| slot.replace(value).is_some()) {
                    let message = format!(
                        "key '{}' is repeated or is not a field of the table",
                        printable(&key)
                    );
                    let problem = Problem::new(
                        message,
                        "pass --add-columns to add the field to the table, or remove the key",
                    );
                    return Err(self.at(*item, problem));
                }
            }
        }
        Ok((columns, valid.into()))
    }

    fn object<'v>(self, item: Item<'v>) -> Result<Option<Vec<Member<'v>>>, Problem> {
        match item.node()? {
            Node::Null => Ok(None),
            Node::Object(members) => Ok(Some(members)),
            _ => Err(self.expected(item, "an object")),
        }
    }

    fn structs(
        self,
        items: &[Item<'_>],
        fields: &Fields,
        readings: &Readings,
    ) -> Result<ArrayRef, Problem> {
        let (members, nulls) = self.members(items, fields.iter().map(|f| f.name().as_str()))?;
        let mut arrays = Vec::with_capacity(fields.len());
        for (at, (field, items)) in fields.iter().zip(members).enumerate() {
            let path = &format!("{}.{}", self.path, field.name());
            let inner = Converter { path, ..self };
            arrays.push(inner.array(&items, field.data_type(), readings.nested(at))?);
        }
        let array = StructArray::try_new(fields.clone(), arrays, Some(nulls));
        Ok(Arc::new(array.map_err(|error| self.rejected(&error))?))
    }

    fn lists(
        self,
        items: &[Item<'_>],
        element: &FieldRef,
        readings: &Readings,
    ) -> Result<ArrayRef, Problem> {
        let mut elements = Vec::new();
        let mut lengths = Vec::with_capacity(items.len());
        for item in items {
            lengths.push(match item.node()? {
                Node::Null => None,
                Node::Array(values) => {
                    elements.extend(values.iter().map(|value| item.with(Some(*value))));
                    Some(values.len())
                }
                _ => return Err(self.expected(*item, "an array")),
            });
        }
        let values = self.array(&elements, element.data_type(), readings.nested(0))?;
        let (offsets, nulls) = offsets(&lengths);
        let array = ListArray::try_new(Arc::clone(element), offsets, values, Some(nulls));
        Ok(Arc::new(array.map_err(|error| self.rejected(&error))?))
    }

    fn maps(
        self,
        items: &[Item<'_>],
        entries: &FieldRef,
        readings: &Readings,
    ) -> Result<ArrayRef, Problem> {
        let DataType::Struct(pair) = entries.data_type() else {
            return Err(Problem::damaged("a map has no keys and values"));
        };
        let mut keys = Values::new(pair[0].data_type(), readings.scalar(), self.options);
        let mut values = Vec::new();
        let mut lengths = Vec::with_capacity(items.len());
        for item in items {
            let members = self.object(*item)?;
            lengths.push(members.as_ref().map(Vec::len));
            for (key, value) in members.unwrap_or_default() {
                let key = Cell { text: &key, origin: Origin::String };
                keys.push(key).map_err(|problem| self.at(*item, problem))?;
                values.push(item.with(Some(value)));
            }
        }
        let values = self.array(&values, pair[1].data_type(), readings.nested(0))?;
        let (offsets, nulls) = offsets(&lengths);
        let array = StructArray::try_new(pair.clone(), vec![keys.finish()?, values], None)
            .and_then(|pairs| {
                MapArray::try_new(Arc::clone(entries), offsets, pairs, Some(nulls), false)
            });
        Ok(Arc::new(array.map_err(|error| self.rejected(&error))?))
    }

    fn at(self, item: Item<'_>, problem: Problem) -> Problem {
        problem.at(format_args!("line {}, column '{}'", item.line, self.path))
    }

    fn expected(self, item: Item<'_>, what: &str) -> Problem {
        let found = printable(item.value.unwrap_or_default());
        self.at(item, Problem::new(format!("expected {what}, found {found}"), "correct the value"))
    }

    /// Arrow rejects nulls in required fields.
    fn rejected(self, error: &ArrowError) -> Problem {
        let message = format!("column '{}': {error}", self.path);
        Problem::new(message, "supply the missing values, or make the field optional")
    }
}

/// The offsets and validity of lists with these lengths.
fn offsets(lengths: &[Option<usize>]) -> (OffsetBuffer<i32>, NullBuffer) {
    let offsets = OffsetBuffer::from_lengths(lengths.iter().map(|length| length.unwrap_or(0)));
    (offsets, lengths.iter().map(Option::is_some).collect())
}
