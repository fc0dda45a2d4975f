//! Reads Thrift's compact protocol without allocating, to check a structure before the `parquet` crate decodes it.

use super::encodings::{varint, zigzag};
use super::invalid;
use parquet::errors::{ParquetError, Result};

const TRUE: u8 = 1;
const FALSE: u8 = 2;
const BYTE: u8 = 3;
const I16: u8 = 4;
const I32: u8 = 5;
const I64: u8 = 6;
const DOUBLE: u8 = 7;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const SET: u8 = 10;
const MAP: u8 = 11;
const STRUCT: u8 = 12;
const UUID: u8 = 13;

/// Deepest nesting of an unknown field, as in the `parquet` crate.
const SKIP_DEPTH_MAX: u8 = 64;

/// The type that Parquet defines for a field.
///
/// The `parquet` crate reads a known field as this type, whatever type the file states. A check that followed the stated
/// type would see other values than the crate does.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Bool,
    Byte,
    Integer,
    Binary,
    /// A struct or union, with its known fields by id.
    Struct(&'static [(i16, Shape)]),
    /// A list of such structs.
    Structs(&'static [(i16, Shape)]),
}

#[derive(Clone, Copy)]
pub(super) struct Field {
    pub(super) id: i16,
    kind: u8,
}

/// The bytes that are not read yet. If they end early, the error is [`ParquetError::EOF`].
pub(super) struct Thrift<'a>(pub(super) &'a [u8]);

fn truncated() -> ParquetError {
    ParquetError::EOF("its metadata is truncated".to_owned())
}

fn malformed() -> ParquetError {
    invalid("its metadata is malformed")
}

impl<'a> Thrift<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        self.0.split_off(..len).ok_or_else(truncated)
    }

    fn byte(&mut self) -> Result<u8> {
        self.0.split_off_first().copied().ok_or_else(truncated)
    }

    fn varint(&mut self) -> Result<u64> {
        varint(&mut self.0).ok_or_else(|| if self.0.is_empty() { truncated() } else { malformed() })
    }

    fn len(&mut self) -> Result<usize> {
        usize::try_from(self.varint()?).map_err(|_| malformed())
    }

    pub(super) fn integer(&mut self) -> Result<i64> {
        self.varint().map(zigzag)
    }

    pub(super) fn binary(&mut self) -> Result<&'a [u8]> {
        let len = self.len()?;
        self.take(len)
    }

    /// Reads the header of a struct's next field, and updates `last_id`. Returns `None` at the end of the struct.
    pub(super) fn field(&mut self, last_id: &mut i16) -> Result<Option<Field>> {
        let header = self.byte()?;
        let kind = header & 0xf;
        if kind == 0 {
            return Ok(None);
        }
        let id = match header >> 4 {
            0 => i16::try_from(self.integer()?).ok(),
            delta => last_id.checked_add(delta.into()),
        };
        *last_id = id.ok_or_else(malformed)?;
        Ok(Some(Field { id: *last_id, kind }))
    }

    /// Reads the header of a list, and returns the type and the number of its elements.
    pub(super) fn list(&mut self) -> Result<(u8, usize)> {
        let header = self.byte()?;
        let len = match header >> 4 {
            0xf => self.len()?,
            len => len.into(),
        };
        Ok((header & 0xf, len))
    }

    /// Skips the value of a field of a struct that has these known fields.
    pub(super) fn skip(&mut self, field: Field, known: &[(i16, Shape)]) -> Result<()> {
        match known.iter().find(|(id, _)| *id == field.id).map(|(_, shape)| *shape) {
            None => self.skip_unknown(field.kind, SKIP_DEPTH_MAX),
            Some(Shape::Bool) => Ok(()),
            Some(Shape::Byte) => self.byte().map(drop),
            Some(Shape::Integer) => self.varint().map(drop),
            Some(Shape::Binary) => self.binary().map(drop),
            Some(Shape::Struct(fields)) => self.skip_struct(fields),
            Some(Shape::Structs(fields)) => {
                (0..self.list()?.1).try_for_each(|_| self.skip_struct(fields))
            }
        }
    }

    fn skip_struct(&mut self, known: &[(i16, Shape)]) -> Result<()> {
        let mut last_id = 0;
        while let Some(field) = self.field(&mut last_id)? {
            self.skip(field, known)?;
        }
        Ok(())
    }

    fn skip_unknown(&mut self, kind: u8, depth: u8) -> Result<()> {
        let depth = depth.checked_sub(1).ok_or_else(malformed)?;
        match kind {
            TRUE | FALSE => Ok(()),
            BYTE => self.byte().map(drop),
            I16 | I32 | I64 => self.varint().map(drop),
            DOUBLE => self.take(8).map(drop),
            UUID => self.take(16).map(drop),
            BINARY => self.binary().map(drop),
            LIST | SET => {
                let (element, len) = self.list()?;
                (0..len).try_for_each(|_| self.skip_element(element, depth))
            }
            MAP => {
                let len = self.len()?;
                let kinds = if len == 0 { 0 } else { self.byte()? };
                (0..len).try_for_each(|_| {
                    self.skip_element(kinds >> 4, depth)?;
                    self.skip_element(kinds & 0xf, depth)
                })
            }
            STRUCT => {
                while let Some(field) = self.field(&mut 0)? {
                    self.skip_unknown(field.kind, depth)?;
                }
                Ok(())
            }
            _ => Err(malformed()),
        }
    }

    /// Skips an element of a collection, where a boolean takes a byte.
    fn skip_element(&mut self, kind: u8, depth: u8) -> Result<()> {
        self.skip_unknown(if matches!(kind, TRUE | FALSE) { BYTE } else { kind }, depth)
    }
}
