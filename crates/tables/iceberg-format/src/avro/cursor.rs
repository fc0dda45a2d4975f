use super::schema::{Node, NodeId, Schema};
use crate::file_error::FileError;
use crate::limits::COLUMNS_MAX;

/// Types may be recursive; real ones are five levels deep.
const DEPTH_MAX: usize = 64;
/// Most values for each byte. Only records, and nulls outside unions, take no bytes, but nested records of records can
/// describe exponentially many of them.
const VALUES_PER_BYTE: usize = 16;
/// Values that any block may have: the partition tuples of unpartitioned tables take no bytes.
const VALUES_MIN: usize = 4_096;
/// Most items of an array that is decoded. An item of one byte may take forty in memory, and a block is compressed.
const ITEMS_MAX: usize = 4 * COLUMNS_MAX;
/// Longest text, which is a path or a format's name. Callers keep the paths of many entries.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// Decodes values from a block. Every method either advances past a value or fails, and after a failure the rest of the
/// block is unusable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a> {
    schema: &'a Schema,
    rest: &'a [u8],
    n_values_left: usize,
}

/// Where a [`Cursor`] stopped in a block.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    n_bytes_left: usize,
    n_values_left: usize,
}

fn truncated() -> FileError {
    FileError::invalid("it is truncated in the middle of a value")
}

fn unexpected(wanted: &str) -> FileError {
    FileError::invalid(format!("its Avro schema has a different type where {wanted} is expected"))
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(schema: &'a Schema, bytes: &'a [u8]) -> Self {
        Self {
            schema,
            rest: bytes,
            n_values_left: VALUES_MIN.saturating_add(bytes.len().saturating_mul(VALUES_PER_BYTE)),
        }
    }

    pub(crate) fn position(&self) -> Position {
        Position { n_bytes_left: self.rest.len(), n_values_left: self.n_values_left }
    }

    /// Continues at a position in the same `bytes`.
    pub(crate) fn resume(schema: &'a Schema, bytes: &'a [u8], at: Position) -> Self {
        Self {
            schema,
            rest: &bytes[bytes.len() - at.n_bytes_left..],
            n_values_left: at.n_values_left,
        }
    }

    /// Checks that no bytes follow the last value of a block.
    pub(crate) fn finish(&self) -> Result<(), FileError> {
        match self.rest {
            [] => Ok(()),
            _ => Err(FileError::invalid("an Avro block has trailing bytes")),
        }
    }

    /// Skips a value, and returns its encoded bytes.
    pub(crate) fn raw(&mut self, node: NodeId) -> Result<&'a [u8], FileError> {
        let before = self.rest;
        self.skip(node)?;
        Ok(&before[..before.len() - self.rest.len()])
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], FileError> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or_else(truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    /// A zigzag varint of up to 64 bits.
    fn varint(&mut self) -> Result<i64, FileError> {
        let mut number = 0_u64;
        for (at, byte) in self.rest.iter().enumerate().take(10) {
            number |= u64::from(byte & 0x7f) << (7 * at);
            if byte & 0x80 == 0 {
                self.rest = &self.rest[at + 1..];
                return Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed());
            }
        }
        Err(truncated())
    }

    fn length(&mut self) -> Result<usize, FileError> {
        usize::try_from(self.varint()?).map_err(|_| truncated())
    }

    /// The type of the next value; for a union, the branch that it takes.
    fn resolve(&mut self, node: NodeId) -> Result<&'a Node, FileError> {
        let left = self.n_values_left.checked_sub(1);
        self.n_values_left =
            left.ok_or_else(|| FileError::invalid("it declares more values than its size allows"))?;
        match self.schema.node(node) {
            Node::Union(branches) => {
                let branch = self.length()?;
                let branch = branches.get(branch).ok_or_else(truncated)?;
                // Avro does not allow a union directly inside a union.
                match self.schema.node(*branch) {
                    Node::Union(_) => Err(unexpected("a value")),
                    node => Ok(node),
                }
            }
            node => Ok(node),
        }
    }

    /// A nullable `int` or `long`.
    pub(crate) fn long(&mut self, node: NodeId) -> Result<Option<i64>, FileError> {
        match self.resolve(node)? {
            Node::Null => Ok(None),
            Node::Long => self.varint().map(Some),
            _ => Err(unexpected("a number")),
        }
    }

    /// A nullable `int`.
    pub(crate) fn int(&mut self, node: NodeId) -> Result<Option<i32>, FileError> {
        let number = self.long(node)?.map(i32::try_from).transpose();
        number.map_err(|_| FileError::invalid("a number is out of range"))
    }

    /// A nullable `boolean`.
    pub(crate) fn boolean(&mut self, node: NodeId) -> Result<Option<bool>, FileError> {
        match self.resolve(node)? {
            Node::Null => Ok(None),
            Node::Boolean => Ok(Some(self.take(1)? != [0])),
            _ => Err(unexpected("true or false")),
        }
    }

    /// Nullable `bytes` or `string`.
    pub(crate) fn bytes(&mut self, node: NodeId) -> Result<Option<&'a [u8]>, FileError> {
        match self.resolve(node)? {
            Node::Null => Ok(None),
            Node::Bytes { .. } => {
                let len = self.length()?;
                self.take(len).map(Some)
            }
            Node::Fixed { len, .. } => self.take(*len).map(Some),
            _ => Err(unexpected("a string")),
        }
    }

    /// A nullable `string`.
    pub(crate) fn text(&mut self, node: NodeId) -> Result<Option<&'a str>, FileError> {
        let bytes = self.bytes(node)?;
        if bytes.is_some_and(|bytes| bytes.len() > TEXT_BYTES_MAX) {
            return Err(FileError::invalid(format!("a path has more than {TEXT_BYTES_MAX} bytes")));
        }
        let text = bytes.map(std::str::from_utf8).transpose();
        text.map_err(|_| FileError::invalid("a string is not valid UTF-8"))
    }

    /// Passes each item of a nullable array to `read`, with its type.
    pub(crate) fn items(
        &mut self,
        node: NodeId,
        mut read: impl FnMut(&mut Self, NodeId) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        match self.resolve(node)? {
            Node::Null => Ok(()),
            Node::Array(items) => {
                let mut n_items = 0;
                self.blocks(|cursor| {
                    n_items += 1;
                    if n_items > ITEMS_MAX {
                        let what = format!("a list has more than {ITEMS_MAX} items");
                        return Err(FileError::invalid(what));
                    }
                    read(cursor, *items)
                })
            }
            _ => Err(unexpected("a list")),
        }
    }

    /// Iterates over the blocks of an array or map.
    fn blocks(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<(), FileError>,
    ) -> Result<(), FileError> {
        loop {
            let mut count = self.varint()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                // A negative count is followed by the block's size in bytes.
                count = count.checked_neg().ok_or_else(truncated)?;
                self.varint()?;
            }
            for _ in 0..count {
                let before = self.rest.len();
                item(self)?;
                // Nothing would bound the count of items that take no bytes.
                if self.rest.len() == before {
                    return Err(FileError::invalid("an Avro array has zero-length items"));
                }
            }
        }
    }

    pub(crate) fn skip(&mut self, node: NodeId) -> Result<(), FileError> {
        self.skip_within(node, 0)
    }

    fn skip_within(&mut self, node: NodeId, depth: usize) -> Result<(), FileError> {
        if depth > DEPTH_MAX {
            return Err(FileError::invalid("its values are nested too deeply"));
        }
        match self.resolve(node)? {
            Node::Null => Ok(()),
            Node::Boolean => self.take(1).map(drop),
            Node::Long => self.varint().map(drop),
            Node::Float => self.take(4).map(drop),
            Node::Double => self.take(8).map(drop),
            Node::Bytes { .. } => {
                let len = self.length()?;
                self.take(len).map(drop)
            }
            Node::Fixed { len, .. } => self.take(*len).map(drop),
            Node::Array(items) => self.blocks(|cursor| cursor.skip_within(*items, depth + 1)),
            Node::Map(values) => self.blocks(|cursor| {
                let len = cursor.length()?;
                cursor.take(len)?;
                cursor.skip_within(*values, depth + 1)
            }),
            Node::Record(fields) => {
                for field in fields {
                    self.skip_within(field.node, depth + 1)?;
                }
                Ok(())
            }
            Node::Union(_) => Err(unexpected("a value")),
        }
    }

    /// Writes a primitive value in a canonical form, so that equal values have equal bytes across type promotion.
    pub(crate) fn canonical(&mut self, node: NodeId, out: &mut Vec<u8>) -> Result<(), FileError> {
        let node = self.resolve(node)?;
        let value: &[u8] = match node {
            Node::Null => {
                out.push(0);
                return Ok(());
            }
            Node::Boolean => self.take(1)?,
            Node::Long => &self.varint()?.to_le_bytes(),
            Node::Float => {
                let number = self.take(4)?.first_chunk().map(|b| f32::from_le_bytes(*b));
                &bits(number.unwrap_or_default().into())
            }
            Node::Double => {
                let number = self.take(8)?.first_chunk().map(|b| f64::from_le_bytes(*b));
                &bits(number.unwrap_or_default())
            }
            Node::Bytes { is_decimal } => {
                let len = self.length()?;
                shortest(self.take(len)?, *is_decimal)
            }
            Node::Fixed { len, is_decimal } => shortest(self.take(*len)?, *is_decimal),
            _ => return Err(unexpected("a partition value")),
        };
        out.push(1);
        out.extend_from_slice(&(value.len() as u64).to_le_bytes());
        out.extend_from_slice(value);
        Ok(())
    }
}

/// All NaNs are equal; the two zeros are not.
fn bits(number: f64) -> [u8; 8] {
    let number = if number.is_nan() { f64::NAN } else { number };
    number.to_le_bytes()
}

/// Removes the sign extension of a decimal.
fn shortest(mut bytes: &[u8], is_decimal: bool) -> &[u8] {
    while let [first, second, ..] = bytes
        && is_decimal
        && (*first == 0 && *second < 0x80 || *first == 0xff && *second >= 0x80)
    {
        bytes = &bytes[1..];
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SCHEMA: &str = r#"{"type": "record", "name": "all", "fields": [
        {"name": "a", "type": ["null", "int"]},
        {"name": "b", "type": "boolean"},
        {"name": "c", "type": "float"},
        {"name": "d", "type": "double"},
        {"name": "e", "type": {"type": "array", "items": "string"}},
        {"name": "f", "type": {"type": "map", "values": "bytes"}},
        {"name": "g", "type": {"type": "fixed", "name": "two", "size": 2}},
        {"name": "h", "type": ["null", "all"]}]}"#;

    #[test]
    fn decoded_lists_and_texts_are_bounded() {
        let encode = |count: usize| {
            let mut bytes = Vec::new();
            crate::avro::write_bytes(&mut bytes, &vec![0; count]);
            bytes.push(0);
            bytes
        };
        let list = Schema::parse(br#"{"type": "array", "items": "long"}"#).unwrap();
        let text = Schema::parse(b"\"string\"").unwrap();
        for more in [0, 1] {
            let bytes = encode(ITEMS_MAX + more);
            let items = Cursor::new(&list, &bytes).items(list.root(), Cursor::skip);
            assert_eq!(items.is_ok(), more == 0);
            let bytes = encode(TEXT_BYTES_MAX + more);
            assert_eq!(Cursor::new(&text, &bytes).text(text.root()).is_ok(), more == 0);
        }
    }

    #[test]
    fn numbers() {
        let schema = Schema::parse(b"\"long\"").unwrap();
        for (bytes, expected) in [
            (&[0][..], 0),
            (&[1], -1),
            (&[2], 1),
            (&[0x80, 1], 64),
            (&[255, 255, 255, 255, 255, 255, 255, 255, 255, 1], i64::MIN),
            (&[254, 255, 255, 255, 255, 255, 255, 255, 255, 1], i64::MAX),
        ] {
            let mut cursor = Cursor::new(&schema, bytes);
            assert_eq!(cursor.long(schema.root()).unwrap(), Some(expected));
            cursor.finish().unwrap();
        }
        assert!(Cursor::new(&schema, &[0x80]).long(schema.root()).is_err());
        assert!(Cursor::new(&schema, &[0x80; 11]).long(schema.root()).is_err());
    }

    #[test]
    fn every_type_is_skipped() {
        let schema = Schema::parse(SCHEMA.as_bytes()).unwrap();
        let inner = [
            &[2, 6][..],            // 3
            &[1],                   // true
            &[0; 4],                // 0.0
            &[0; 8],                // 0.0
            &[3, 6, 2, b'x', 0, 0], // one block of two strings, with its length
            &[2, 2, b'k', 2, 7, 0], // a map with one entry
            &[8, 9],
        ]
        .concat();
        let whole = [&inner[..], &[2], &inner, &[0]].concat();
        let mut cursor = Cursor::new(&schema, &whole);
        assert_eq!(cursor.raw(schema.root()).unwrap(), whole);
        cursor.finish().unwrap();
        for len in 0..whole.len() {
            assert!(Cursor::new(&schema, &whole[..len]).skip(schema.root()).is_err());
        }
    }

    #[test]
    fn neither_depth_nor_emptiness_is_endless() {
        let schema =
            r#"{"type": "record", "name": "r", "fields": [{"name": "r", "type": ["null", "r"]}]}"#;
        let schema = Schema::parse(schema.as_bytes()).unwrap();
        let deep = [2; 1_000];
        assert!(Cursor::new(&schema, &deep).skip(schema.root()).is_err());
        let schema = Schema::parse(br#"{"type": "array", "items": "null"}"#).unwrap();
        let many = [254, 255, 255, 255, 255, 255, 255, 255, 255, 1];
        assert!(Cursor::new(&schema, &many).skip(schema.root()).is_err());
        // Each record holds the one before it twice, so that the last has 2^40 values without bytes.
        let twice = |inner: String, n: u8| {
            format!(
                r#"{{"type": "record", "name": "r{n}", "fields": [
                    {{"name": "a", "type": {inner}}}, {{"name": "b", "type": "r{}"}}]}}"#,
                n - 1
            )
        };
        let first = r#"{"type": "record", "name": "r0", "fields": []}"#.to_owned();
        let schema = (1..=40).fold(first, twice);
        let schema = Schema::parse(schema.as_bytes()).unwrap();
        assert!(Cursor::new(&schema, &[]).skip(schema.root()).is_err());
    }

    #[test]
    fn equal_values_of_other_types_are_equal() {
        let canonical = |schema: &str, bytes: &[u8]| {
            let schema = Schema::parse(schema.as_bytes()).unwrap();
            let mut out = Vec::new();
            let mut cursor = Cursor::new(&schema, bytes);
            cursor.canonical(schema.root(), &mut out).unwrap();
            out
        };
        let same = |a: (&str, &[u8]), b: (&str, &[u8])| {
            assert_eq!(canonical(a.0, a.1), canonical(b.0, b.1), "{a:?} {b:?}");
        };
        same((r#""int""#, &[6]), (r#"["null", "long"]"#, &[2, 6]));
        let half = 0.5_f64.to_le_bytes();
        same((r#""float""#, &0.5_f32.to_le_bytes()), (r#""double""#, &half));
        let short = r#"{"type": "fixed", "size": 2, "name": "d", "logicalType": "decimal"}"#;
        let long = r#"{"type": "fixed", "size": 4, "name": "d", "logicalType": "decimal"}"#;
        same((short, &[0, 200]), (long, &[0, 0, 0, 200]));
        same((short, &[255, 200]), (long, &[255, 255, 255, 200]));
        assert_ne!(canonical(short, &[0, 200]), canonical(short, &[255, 200]));
        let zero = r#""double""#;
        let plus = 0.0_f64.to_le_bytes();
        let minus = (-0.0_f64).to_le_bytes();
        assert_ne!(canonical(zero, &plus), canonical(zero, &minus));
    }

    proptest! {
        #[test]
        fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let schema = Schema::parse(SCHEMA.as_bytes()).unwrap();
            let _ = Cursor::new(&schema, &bytes).skip(schema.root());
        }
    }
}
