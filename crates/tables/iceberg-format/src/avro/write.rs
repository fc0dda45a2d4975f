//! Writes Avro files: values one after the other, in the order of their schema's fields.

use flate2::Compression;
use flate2::read::DeflateEncoder;
use std::io::Read;

/// Bytes after which a block is closed: readers hold one at a time.
const BLOCK_BYTES: usize = 64 * 1024;

/// Writes an Avro object container file with the deflate codec, which all readers must support.
pub(crate) struct ContainerWriter {
    out: Vec<u8>,
    block: Vec<u8>,
    n_values: i64,
    sync: [u8; 16],
}

impl ContainerWriter {
    /// `sync` is the sync marker. It must be random and new for each file.
    pub(crate) fn new(schema: &str, metadata: &[(&str, &str)], sync: [u8; 16]) -> Self {
        let mut out = b"Obj\x01".to_vec();
        let fixed = [("avro.schema", schema), ("avro.codec", "deflate")];
        let entries: Vec<_> = fixed.iter().chain(metadata).collect();
        write_length(&mut out, entries.len());
        for (name, value) in entries {
            write_bytes(&mut out, name.as_bytes());
            write_bytes(&mut out, value.as_bytes());
        }
        out.push(0);
        out.extend_from_slice(&sync);
        Self { out, block: Vec::new(), n_values: 0, sync }
    }

    /// Adds a record, which `write` encodes into the buffer that it is given.
    pub(crate) fn add(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.block);
        self.n_values += 1;
        if self.block.len() >= BLOCK_BYTES {
            self.close_block();
        }
    }

    fn close_block(&mut self) {
        if self.n_values > 0 {
            write_long(&mut self.out, self.n_values);
            write_bytes(&mut self.out, &deflate(&self.block));
            self.out.extend_from_slice(&self.sync);
        }
        self.block.clear();
        self.n_values = 0;
    }

    /// The approximate size so far, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.out.len() + self.block.len()
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.close_block();
        self.out
    }
}

fn deflate(block: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    let read = DeflateEncoder::new(block, Compression::default()).read_to_end(&mut compressed);
    read.expect("memory can be read");
    compressed
}

/// An `int` or `long`.
pub(crate) fn write_long(out: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        let [low, ..] = rest.to_le_bytes();
        out.push(low | 0x80);
        rest >>= 7;
    }
    let [last, ..] = rest.to_le_bytes();
    out.push(last);
}

/// Bytes or a string.
pub(crate) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_length(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn write_length(out: &mut Vec<u8>, length: usize) {
    // A length in memory always fits.
    write_long(out, i64::try_from(length).unwrap_or(i64::MAX));
}

/// A union of null and a value.
pub(crate) fn write_optional<T>(
    out: &mut Vec<u8>,
    value: Option<T>,
    write: impl FnOnce(&mut Vec<u8>, T),
) {
    match value {
        None => out.push(0),
        Some(value) => {
            out.push(2);
            write(out, value);
        }
    }
}

/// An array, or a map that is encoded as one.
pub(crate) fn write_items<T>(
    out: &mut Vec<u8>,
    items: &[T],
    mut write: impl FnMut(&mut Vec<u8>, &T),
) {
    if !items.is_empty() {
        write_length(out, items.len());
        for item in items {
            write(out, item);
        }
    }
    out.push(0);
}
