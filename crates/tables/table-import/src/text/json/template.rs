//! The text of a JSON object around the values of its members.
//!
//! Programs write each record with the same keys and spacing. Comparing that text with the previous record's is much cheaper than
//! checking its syntax and looking its keys up.

use std::ops::Range;

/// The text before each value, and after the last.
#[derive(Default)]
pub(super) struct Template {
    bytes: Vec<u8>,
    gaps: Vec<Gap>,
    /// The line breaks in that text.
    pub(super) n_lines: u64,
}

pub(super) struct Gap {
    /// Its position in the template's bytes.
    place: Range<usize>,
    /// Its first bytes, and the bits that they take.
    head: u128,
    mask: u128,
}

impl Template {
    /// Becomes the template of a valid object whose values are at these positions.
    pub(super) fn learn(&mut self, object: &[u8], values: &[Range<usize>]) {
        self.bytes.clear();
        self.gaps.clear();
        self.n_lines = 0;
        let mut start = 0;
        for value in values {
            self.push(&object[start..value.start]);
            start = value.end;
        }
        self.push(&object[start..]);
    }

    fn push(&mut self, text: &[u8]) {
        let mut head = [0; 16];
        let len = text.len().min(head.len());
        head[..len].copy_from_slice(&text[..len]);
        let start = self.bytes.len();
        self.bytes.extend_from_slice(text);
        self.gaps.push(Gap {
            place: start..self.bytes.len(),
            head: u128::from_le_bytes(head),
            mask: u128::MAX >> (8 * (head.len() - len)),
        });
        let breaks = memchr::memchr2_iter(b'\r', b'\n', text);
        let breaks = breaks.filter(|at| !text[..=*at].ends_with(b"\r\n"));
        self.n_lines += breaks.count() as u64;
    }

    /// Returns the gap after the last value, and those before each value. A new template has none.
    pub(super) fn gaps(&self) -> Option<(&Gap, &[Gap])> {
        self.gaps.split_last()
    }

    /// Returns the position behind `gap`, if `bytes` have it at `at`.
    #[inline(always)]
    pub(super) fn skip(&self, gap: &Gap, bytes: &[u8], at: usize) -> Option<usize> {
        let rest = bytes.get(at..)?;
        let len = gap.place.len();
        let is_there = match rest.first_chunk() {
            Some(head) if len <= head.len() => u128::from_le_bytes(*head) & gap.mask == gap.head,
            _ => rest.starts_with(&self.bytes[gap.place.clone()]),
        };
        is_there.then_some(at + len)
    }
}
