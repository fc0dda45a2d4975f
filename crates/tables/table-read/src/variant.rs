//! Reconstructs shredded variants, as Parquet's `VariantShredding.md` and `VariantEncoding.md` specify.
//!
//! A shredded variant keeps parts of its value in typed Parquet columns. The result has all of it in the binary `value`,
//! with the stored `metadata`, whose dictionary has the names of shredded fields too. Errors quote no value.
//!
//! `parquet-variant-compute` is not used, because its validation refuses DuckDB's objects and nesting deeper than 128.

mod json;

use crate::arrays::{child_arrays, with_children};
use crate::matching::{children, field_id};
use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, ListArray, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{self as types, DataType, Field, FieldRef, Fields, TimeUnit};
use arrow::error::ArrowError;
use lakeport_diagnostics::Code;
use std::collections::HashMap;
use std::sync::Arc;

pub(crate) const METADATA: &str = "metadata";
const VALUE: &str = "value";
pub(crate) const TYPED_VALUE: &str = "typed_value";

/// The basic types, in the low two bits of a value's first byte.
const PRIMITIVE: u8 = 0;
const SHORT_STRING: u8 = 1;
const OBJECT: u8 = 2;
const ARRAY: u8 = 3;
/// The encoded variant null.
const NULL: u8 = 0;

/// Why a variant is invalid.
type Invalid = &'static str;
const TRUNCATED: Invalid = "its binary encoding is truncated";
const TOO_LARGE: Invalid = "its values are too large";
const UNNAMED: Invalid = "its metadata lacks the name of a field";
const MISSHAPEN: Invalid = "its Parquet columns are not those of a variant";

fn fields() -> Fields {
    let fields = [METADATA, VALUE].map(|name| Field::new(name, DataType::Binary, false));
    fields.into_iter().collect()
}

/// The type of what [`unshred`] returns. Its fields have no ids, unlike those of a struct in an Iceberg table.
pub fn data_type() -> DataType {
    DataType::Struct(fields())
}

/// Names that begin with an underscore are reserved for columns that readers may ignore.
fn is_known(name: &str) -> bool {
    [METADATA, VALUE, TYPED_VALUE].contains(&name) || name.starts_with('_')
}

/// Whether a stored type has the fields of a variant. Early writers omit Parquet's annotation.
pub(crate) fn is_variant(stored: &DataType) -> bool {
    let fields = children(stored);
    fields.len() > 1
        && fields.iter().all(|field| is_known(field.name()))
        && fields.iter().any(|f| f.name() == METADATA && *f.data_type() == DataType::Binary)
}

/// Whether it has those of a shredded variant.
pub fn is_shredded(stored: &DataType) -> bool {
    is_variant(stored) && children(stored).iter().any(|field| field.name() == TYPED_VALUE)
}

/// A stored type with `replacement` for each shredded variant in it. Fields with ids are a struct's.
pub(crate) fn replace_shredded(stored: &DataType, replacement: &DataType) -> DataType {
    let replace = |field: &FieldRef| {
        let kind = replace_shredded(field.data_type(), replacement);
        Arc::new(field.as_ref().clone().with_data_type(kind))
    };
    match stored {
        _ if is_shredded(stored) && children(stored).iter().all(|f| field_id(f).is_none()) => {
            replacement.clone()
        }
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(replace).collect()),
        DataType::List(element) => DataType::List(replace(element)),
        DataType::Map(entries, is_sorted) => DataType::Map(replace(entries), *is_sorted),
        _ => stored.clone(),
    }
}

/// Converts a column to a type that differs only in the form of its variants. Where `target` has a string, they become JSON text.
pub fn convert(name: &str, values: &ArrayRef, target: &DataType) -> Result<ArrayRef, ArrowError> {
    match target {
        _ if values.data_type() == target => Ok(Arc::clone(values)),
        DataType::Utf8 => {
            json::to_text(unshred(name, values)?.as_struct()).map_err(|why| refusal(name, why))
        }
        _ => {
            let parts = child_arrays(values).0.iter().zip(children(target));
            let parts = parts.map(|(values, field)| convert(name, values, field.data_type()));
            with_children(values, target, parts.collect::<Result<_, _>>()?)
        }
    }
}

fn refusal(name: &str, why: Invalid) -> ArrowError {
    ArrowError::CastError(format!(
        "column '{name}' is not a valid variant: {why}; write its rows again, or {}",
        Code::UnreadableColumn.advice()
    ))
}

/// A variant column, shredded or not, as a struct of the binary fields `metadata` and `value`.
pub fn unshred(name: &str, stored: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let invalid = |why: Invalid| refusal(name, why);
    let rows = stored.as_struct_opt().ok_or(MISSHAPEN).map_err(invalid)?;
    let (metadata, values) = reconstruct(rows).map_err(invalid)?;
    let required = |column: BinaryArray| -> ArrayRef {
        let (offsets, bytes, _) = column.into_parts();
        Arc::new(BinaryArray::new(offsets, bytes, None))
    };
    let columns = vec![required(metadata), required(values)];
    let rows = StructArray::try_new(fields(), columns, rows.nulls().cloned())?;
    Ok(Arc::new(rows))
}

fn reconstruct(rows: &StructArray) -> Result<(BinaryArray, BinaryArray), Invalid> {
    let metadata = binary(rows, METADATA)?.ok_or(MISSHAPEN)?;
    let group = Group::new(rows)?;
    if let (Some(values), None) = (group.value, &group.typed)
        && (0..rows.len()).all(|row| values.is_valid(row) || rows.is_null(row))
    {
        return Ok((metadata.clone(), values.clone()));
    }
    let mut bytes = Vec::new();
    let mut offsets = vec![0];
    let mut names = Dictionary::default();
    for row in 0..rows.len() {
        // A required variant in a null struct has empty metadata.
        if rows.is_valid(row) && !metadata.value(row).is_empty() {
            names.set(metadata.value(row));
            group.write_or_null(row, &mut names, &mut bytes)?;
        }
        offsets.push(i32::try_from(bytes.len()).map_err(|_| TOO_LARGE)?);
    }
    let offsets = OffsetBuffer::new(offsets.into());
    let nulls = rows.nulls().cloned();
    let values = BinaryArray::new(offsets, arrow::buffer::Buffer::from_vec(bytes), nulls);
    Ok((metadata.clone(), values))
}

fn binary<'a>(rows: &'a StructArray, name: &str) -> Result<Option<&'a BinaryArray>, Invalid> {
    let column = rows.column_by_name(name);
    let column = column.map(|column| column.as_binary_opt::<i32>().ok_or(MISSHAPEN));
    column.transpose()
}

/// The columns `value` and `typed_value` of a variant, of an array's element or of an object's field.
struct Group<'a> {
    rows: &'a StructArray,
    value: Option<&'a BinaryArray>,
    typed: Option<(&'a ArrayRef, Shredded<'a>)>,
}

enum Shredded<'a> {
    Primitive,
    Array(&'a ListArray, Box<Group<'a>>),
    Object(Vec<(&'a str, Group<'a>)>),
}

impl<'a> Group<'a> {
    fn new(rows: &'a StructArray) -> Result<Self, Invalid> {
        if !rows.column_names().into_iter().all(is_known) {
            return Err(MISSHAPEN);
        }
        let typed = match rows.column_by_name(TYPED_VALUE) {
            Some(column) => Some((column, Self::shredded(column)?)),
            None => None,
        };
        let value = binary(rows, VALUE)?;
        Ok(Self { rows, value, typed })
    }

    fn nested(column: &'a ArrayRef) -> Result<Self, Invalid> {
        Self::new(column.as_struct_opt().ok_or(MISSHAPEN)?)
    }

    fn shredded(column: &'a ArrayRef) -> Result<Shredded<'a>, Invalid> {
        if let Some(list) = column.as_list_opt::<i32>() {
            let element = Self::nested(list.values())?;
            return Ok(Shredded::Array(list, Box::new(element)));
        }
        let Some(object) = column.as_struct_opt() else {
            return Ok(Shredded::Primitive);
        };
        let mut fields = Vec::new();
        for (field, column) in object.fields().iter().zip(object.columns()) {
            fields.push((field.name().as_str(), Self::nested(column)?));
        }
        Ok(Shredded::Object(fields))
    }

    /// Where a value is required, a missing one is the variant null.
    fn write_or_null(
        &self,
        row: usize,
        names: &mut Dictionary<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Invalid> {
        if !self.write(row, names, out)? {
            out.push(NULL);
        }
        Ok(())
    }

    /// Appends the encoded value of a row. Returns whether there is one.
    fn write(
        &self,
        row: usize,
        names: &mut Dictionary<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, Invalid> {
        if self.rows.is_null(row) {
            return Ok(false);
        }
        let value = self.value.filter(|values| values.is_valid(row));
        let typed = self.typed.as_ref();
        let typed =
            typed.filter(|(column, _)| column.is_valid(row) && !column.data_type().is_null());
        match (value.map(|values| values.value(row)), typed) {
            (None, None) => return Ok(false),
            (Some([]), _) => return Err(TRUNCATED),
            (Some(value), None) => out.extend_from_slice(value),
            (rest, Some((_, Shredded::Object(fields)))) => {
                write_object(fields, rest, row, names, out)?
            }
            (Some(_), Some(_)) => return Err("a value is stored both shredded and unshredded"),
            (None, Some((column, Shredded::Primitive))) => write_primitive(column, row, out)?,
            (None, Some((_, Shredded::Array(list, element)))) => {
                let position =
                    |at: usize| usize::try_from(list.value_offsets()[at]).map_err(|_| MISSHAPEN);
                let mut data = Vec::new();
                let mut offsets = Vec::new();
                for at in position(row)?..position(row + 1)? {
                    offsets.push(data.len());
                    element.write_or_null(at, names, &mut data)?;
                }
                write_container(None, &offsets, &data, out)?;
            }
        }
        Ok(true)
    }
}

/// The field names in a variant's metadata. They are parsed on demand, and once for a run of equal metadata.
#[derive(Default)]
struct Dictionary<'a> {
    metadata: &'a [u8],
    names: Vec<&'a [u8]>,
    ids: HashMap<&'a [u8], usize>,
}

impl<'a> Dictionary<'a> {
    fn set(&mut self, metadata: &'a [u8]) {
        if self.metadata != metadata {
            self.metadata = metadata;
            self.names.clear();
            self.ids.clear();
        }
    }

    fn parse(&mut self) -> Result<(), Invalid> {
        if !self.names.is_empty() {
            return Ok(());
        }
        let (header, mut rest) = self.metadata.split_first().ok_or(TRUNCATED)?;
        if header & 0x0f != 1 {
            return Err("its encoding has an unknown version");
        }
        let width = usize::from(header >> 6) + 1;
        let n_names = read_numbers(&mut rest, 1, width)?[0];
        let offsets = read_numbers(&mut rest, n_names.saturating_add(1), width)?;
        for (id, (start, end)) in offsets.iter().zip(&offsets[1..]).enumerate() {
            let name = rest.get(*start..*end).ok_or(TRUNCATED)?;
            self.names.push(name);
            self.ids.insert(name, id);
        }
        Ok(())
    }
}

/// Takes `count` little-endian numbers of `width` bytes off the front.
fn read_numbers(bytes: &mut &[u8], count: usize, width: usize) -> Result<Vec<usize>, Invalid> {
    let parts = bytes.split_at_checked(count.saturating_mul(width));
    let (numbers, rest) = parts.ok_or(TRUNCATED)?;
    *bytes = rest;
    let number =
        |digits: &[u8]| digits.iter().rev().fold(0, |n, digit| (n << 8) | usize::from(*digit));
    Ok(numbers.chunks(width).map(number).collect())
}

/// The id and offset of each field of an object.
type ObjectFields = Vec<(usize, usize)>;

/// The fields of an encoded object, and the bytes of their values.
fn read_object(value: &[u8]) -> Result<(ObjectFields, &[u8]), Invalid> {
    let (header, mut rest) = value.split_first().ok_or(TRUNCATED)?;
    if header & 3 != OBJECT {
        return Err("a value that is not an object has shredded fields");
    }
    let width = |shift: u8| usize::from((header >> shift) & 3) + 1;
    let count_width = if header & 0x40 == 0 { 1 } else { 4 };
    let n_fields = read_numbers(&mut rest, 1, count_width)?[0];
    let ids = read_numbers(&mut rest, n_fields, width(4))?;
    let offsets = read_numbers(&mut rest, n_fields + 1, width(2))?;
    let data = rest.get(..offsets[n_fields]).ok_or(TRUNCATED)?;
    if offsets[..n_fields].iter().all(|at| *at < data.len()) {
        Ok((ids.into_iter().zip(offsets).collect(), data))
    } else {
        Err(TRUNCATED)
    }
}

/// Merges shredded fields with the `rest` of their object. Fields are sorted by name, and their values need no order.
fn write_object(
    shredded: &[(&str, Group<'_>)],
    rest: Option<&[u8]>,
    row: usize,
    names: &mut Dictionary<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Invalid> {
    names.parse()?;
    let (mut fields, data) = rest.map(read_object).transpose()?.unwrap_or_default();
    let mut data = data.to_vec();
    if fields.iter().any(|(id, _)| *id >= names.names.len()) {
        return Err(UNNAMED);
    }
    for (name, group) in shredded {
        let offset = data.len();
        if group.write(row, names, &mut data)? {
            fields.push((*names.ids.get(name.as_bytes()).ok_or(UNNAMED)?, offset));
        }
    }
    let name = |field: &(usize, usize)| names.names[field.0];
    fields.sort_by_key(name);
    if fields.iter().zip(fields.iter().skip(1)).any(|(a, b)| name(a) == name(b)) {
        return Err("an object has a field twice");
    }
    let (ids, offsets): (Vec<usize>, Vec<usize>) = fields.into_iter().unzip();
    write_container(Some(&ids), &offsets, &data, out)
}

/// The bytes that a number needs.
fn width_of(number: usize) -> Result<u8, Invalid> {
    let width = (1..=4).find(|width: &u8| (number as u64) >> (8 * width) == 0);
    width.ok_or(TOO_LARGE)
}

/// An object, or without `ids` an array.
fn write_container(
    ids: Option<&[usize]>,
    offsets: &[usize],
    data: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Invalid> {
    let is_large = offsets.len() > usize::from(u8::MAX);
    let id_width = width_of(ids.into_iter().flatten().copied().max().unwrap_or(0))?;
    let offset_width = width_of(data.len())?;
    let header = match ids {
        Some(_) => OBJECT | (u8::from(is_large) << 6) | ((id_width - 1) << 4),
        None => ARRAY | (u8::from(is_large) << 4),
    };
    out.push(header | ((offset_width - 1) << 2));
    let mut write = |numbers: &[usize], width: u8| {
        for number in numbers {
            out.extend_from_slice(&number.to_le_bytes()[..usize::from(width)]);
        }
    };
    write(&[offsets.len()], if is_large { 4 } else { 1 });
    write(ids.unwrap_or_default(), id_width);
    write(offsets, offset_width);
    write(&[data.len()], offset_width);
    out.extend_from_slice(data);
    Ok(())
}

/// The numbers are the specification's ids of primitive types.
fn write_primitive(column: &ArrayRef, row: usize, out: &mut Vec<u8>) -> Result<(), Invalid> {
    use DataType as D;
    use TimeUnit::{Microsecond, Nanosecond};
    let mut write = |id: u8, parts: &[&[u8]]| {
        out.push(id << 2);
        for part in parts {
            out.extend_from_slice(part);
        }
    };
    let length =
        |bytes: &[u8]| u32::try_from(bytes.len()).map(u32::to_le_bytes).map_err(|_| TOO_LARGE);
    macro_rules! bytes {
        ($kind:ident) => {
            column.as_primitive::<types::$kind>().value(row).to_le_bytes()
        };
    }
    match column.data_type() {
        D::Boolean => write(2 - u8::from(column.as_boolean().value(row)), &[]),
        D::Int8 => write(3, &[&bytes!(Int8Type)]),
        D::Int16 => write(4, &[&bytes!(Int16Type)]),
        D::Int32 => write(5, &[&bytes!(Int32Type)]),
        D::Int64 => write(6, &[&bytes!(Int64Type)]),
        D::Float64 => write(7, &[&bytes!(Float64Type)]),
        D::Decimal128(precision, scale) => {
            let (id, width) = match precision {
                0..=9 => (8, 4),
                10..=18 => (9, 8),
                _ => (10, 16),
            };
            write(id, &[&scale.to_le_bytes(), &bytes!(Decimal128Type)[..width]]);
        }
        D::Date32 => write(11, &[&bytes!(Date32Type)]),
        D::Timestamp(Microsecond, Some(_)) => write(12, &[&bytes!(TimestampMicrosecondType)]),
        D::Timestamp(Microsecond, None) => write(13, &[&bytes!(TimestampMicrosecondType)]),
        D::Float32 => write(14, &[&bytes!(Float32Type)]),
        D::Binary => {
            let bytes = column.as_binary::<i32>().value(row);
            write(15, &[&length(bytes)?, bytes]);
        }
        D::Utf8 => {
            let text = column.as_string::<i32>().value(row).as_bytes();
            match u8::try_from(text.len()) {
                Ok(short @ 0..64) => {
                    out.push((short << 2) | SHORT_STRING);
                    out.extend_from_slice(text);
                }
                _ => write(16, &[&length(text)?, text]),
            }
        }
        D::Time64(Microsecond) => write(17, &[&bytes!(Time64MicrosecondType)]),
        D::Timestamp(Nanosecond, Some(_)) => write(18, &[&bytes!(TimestampNanosecondType)]),
        D::Timestamp(Nanosecond, None) => write(19, &[&bytes!(TimestampNanosecondType)]),
        D::FixedSizeBinary(16) => write(20, &[column.as_fixed_size_binary().value(row)]),
        _ => return Err("a shredded value has a type that variants lack"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Int8Array, Int64Array, StringArray};

    /// The dictionary `c`, `a`, `b`.
    const NAMES: &[u8] = b"\x01\x03\x00\x01\x02\x03cab";

    fn group(columns: Vec<(&str, ArrayRef)>) -> ArrayRef {
        Arc::new(StructArray::try_from(columns).unwrap())
    }

    fn bytes(value: Option<&[u8]>) -> ArrayRef {
        Arc::new(BinaryArray::from(vec![value]))
    }

    fn int8(value: Option<i8>) -> ArrayRef {
        group(vec![(TYPED_VALUE, Arc::new(Int8Array::from(vec![value])) as ArrayRef)])
    }

    fn value_of(metadata: &[u8], value: Option<&[u8]>, typed: ArrayRef) -> Result<Vec<u8>, String> {
        let columns =
            vec![(METADATA, bytes(Some(metadata))), (VALUE, bytes(value)), (TYPED_VALUE, typed)];
        let rows = unshred("v", &group(columns)).map_err(|error| error.to_string())?;
        Ok(rows.as_struct().column(1).as_binary::<i32>().value(0).to_vec())
    }

    #[test]
    fn a_variant_needs_no_value_column() {
        let typed: ArrayRef = Arc::new(Int64Array::from(vec![7]));
        let stored = group(vec![(METADATA, bytes(Some(NAMES))), (TYPED_VALUE, typed)]);
        let rows = unshred("v", &stored).unwrap();
        let expected = bytes(Some(b"\x18\x07\0\0\0\0\0\0\0"));
        assert_eq!(rows.as_struct().column(1), &expected);
    }

    #[test]
    fn a_string_is_short_up_to_63_bytes() {
        for (len, head) in [(63, &[0xfd_u8][..]), (64, &[0x40, 64, 0, 0, 0][..])] {
            let text = "x".repeat(len);
            let found = value_of(NAMES, None, Arc::new(StringArray::from(vec![text.as_str()])));
            assert_eq!(found.unwrap(), [head, text.as_bytes()].concat());
        }
    }

    #[test]
    fn shredded_fields_are_merged_with_the_rest_in_the_order_of_names() {
        let rest = [OBJECT, 1, 2, 0, 1, 0x04];
        let typed = group(vec![("c", int8(Some(3))), ("absent", int8(None)), ("a", int8(Some(1)))]);
        let expected = [OBJECT, 3, 1, 2, 0, 3, 0, 1, 5, 0x04, 0x0c, 3, 0x0c, 1];
        assert_eq!(value_of(NAMES, Some(&rest), typed).unwrap(), expected);
    }

    #[test]
    fn a_long_array_has_wider_numbers() {
        let numbers: Int8Array = (0..300).map(|at| (at > 0).then_some(1_i8)).collect();
        let elements = group(vec![(TYPED_VALUE, Arc::new(numbers) as ArrayRef)]);
        let field = Arc::new(Field::new("element", elements.data_type().clone(), true));
        let list = ListArray::new(field, OffsetBuffer::from_lengths([300]), elements, None);
        let found = value_of(NAMES, None, Arc::new(list)).unwrap();
        assert_eq!(found[..11], [0x17, 44, 1, 0, 0, 0, 0, 1, 0, 3, 0]);
        assert_eq!(found[5 + 2 * 301..][..3], [NULL, 0x0c, 1]);
        assert_eq!(found.len(), 5 + 2 * 301 + 599);
    }

    #[test]
    fn invalid_variants_are_refused() {
        let object = |name: &str| group(vec![(name, int8(Some(1)))]);
        let refused = |metadata: &[u8], value: &[u8], typed: ArrayRef, why: &str| {
            let error = value_of(metadata, Some(value), typed).unwrap_err();
            assert!(error.contains(why) && error.contains("'v'"), "{error}");
        };
        let with_b = [OBJECT, 1, 2, 0, 1, 0x04];
        refused(NAMES, &[NULL], Arc::new(Int8Array::from(vec![1])), "both");
        refused(NAMES, &[NULL], object("a"), "not an object");
        refused(NAMES, &with_b, object("b"), "twice");
        refused(NAMES, &with_b, object("z"), "lacks the name");
        refused(NAMES, &[OBJECT, 1, 9, 0, 1, 0x04], object("a"), "lacks the name");
        for end in 0..with_b.len() {
            refused(NAMES, &with_b[..end], object("a"), "truncated");
        }
        for end in 1..NAMES.len() {
            refused(&NAMES[..end], &with_b, object("a"), "truncated");
        }
    }
}
