//! The memory of parsed JSON: predicted from its text, or counted in its tree.

use super::{Json, Object};
use crate::limits::JSON_DEPTH_MAX;

const ITEM_BYTES: usize = size_of::<Json>();
const FIELD_BYTES: usize = size_of::<(Box<str>, Json)>();

/// What metadata adds to an object, on average: snapshots, schemas and log entries are each kept in an `Arc`, beside
/// the numbers that were read from them.
const WRAPPER_BYTES: usize = 64;

/// An array or object whose end has not been seen yet.
struct Open {
    is_object: bool,
    /// Its items, or its keys and values.
    n_tokens: usize,
}

impl Open {
    fn bytes(&self) -> usize {
        if self.is_object {
            allocation(self.n_tokens.div_ceil(2) * FIELD_BYTES) + WRAPPER_BYTES
        } else {
            allocation(self.n_tokens * ITEM_BYTES)
        }
    }
}

/// Returns the bytes of memory that `text` takes once it is parsed, as [`Json`] or as metadata. That is three to six
/// times the length of ordinary metadata, but twenty times that of `[0,0,0]`.
///
/// It reads the text once and validates nothing. For invalid JSON the result covers what a parser builds before it fails.
pub fn parsed_size(text: &[u8]) -> usize {
    let mut bytes = 0;
    let mut open: Vec<Open> = Vec::new();
    let mut rest = text;
    while let Some((&first, after)) = rest.split_first() {
        rest = after;
        match first {
            b',' | b':' | b' ' | b'\n' | b'\r' | b'\t' => continue,
            b']' | b'}' => {
                bytes += open.pop().map_or(0, |closed| closed.bytes());
                continue;
            }
            _ => {}
        }
        if let Some(parent) = open.last_mut() {
            parent.n_tokens += 1;
        }
        match first {
            b'[' | b'{' if open.len() == JSON_DEPTH_MAX => break,
            b'[' | b'{' => open.push(Open { is_object: first == b'{', n_tokens: 0 }),
            b'"' => {
                let length = string_length(rest);
                bytes += allocation(length);
                rest = rest.get(length + 1..).unwrap_or_default();
            }
            _ => {
                let is_part = |b: &&u8| b.is_ascii_alphanumeric() || b"+-.".contains(b);
                let length = rest.iter().take_while(is_part).count();
                if !matches!(first, b't' | b'f' | b'n') {
                    bytes += allocation(1 + length);
                }
                rest = &rest[length..];
            }
        }
    }
    bytes + open.iter().map(Open::bytes).sum::<usize>()
}

impl Json {
    fn memory_bytes(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) => 0,
            Self::Number(text) | Self::String(text) => allocation(text.len()),
            Self::Array(items) => {
                let inside: usize = items.iter().map(Self::memory_bytes).sum();
                allocation(items.capacity() * ITEM_BYTES) + inside
            }
            Self::Object(object) => object.memory_bytes(),
        }
    }
}

impl Object {
    pub(crate) fn memory_bytes(&self) -> usize {
        let inside = self.iter().map(|(name, value)| allocation(name.len()) + value.memory_bytes());
        allocation(self.0.capacity() * FIELD_BYTES) + WRAPPER_BYTES + inside.sum::<usize>()
    }
}

/// Returns the length of a string up to its closing quote. `text` begins after the opening one.
pub(crate) fn string_length(text: &[u8]) -> usize {
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' => return at,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

/// Rounds up to a size class of jemalloc: 8, multiples of 16, and from 128 on four classes for each doubling.
pub(crate) fn allocation(bytes: usize) -> usize {
    match bytes {
        0..=8 => bytes.next_multiple_of(8),
        9..=128 => bytes.next_multiple_of(16),
        _ => bytes.next_multiple_of(bytes.next_power_of_two() / 8),
    }
}
