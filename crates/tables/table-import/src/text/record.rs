//! CSV rows after they are split into fields: a single one, and a block of many.

use super::xlsx::{SKIPPED_ROW, Shown};
use super::{BLOCK_BYTES, Cell, Origin, trim};
use crate::ahead::Weighed;
use std::ops::Range;

/// One row. An empty line is a record of one empty field.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// The line on which it starts, counted from 1.
    pub(super) line: u64,
    /// The line on which it ends.
    pub(super) last_line: u64,
    pub(super) is_sheet: bool,
    /// The values, each followed by one byte, so that a line without quotes is copied in one piece.
    pub(super) text: String,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Field {
    /// Where the value ends in the text of its record.
    pub(super) end: u32,
    pub(super) is_quoted: bool,
    pub(super) is_indented: bool,
}

/// A borrowed row.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub(super) line: u64,
    is_sheet: bool,
    /// The text of its block, and where it starts in that.
    text: &'a str,
    text_start: usize,
    fields: &'a [Field],
}

/// Consecutive rows, whose columns can be read by different threads.
#[derive(Default)]
pub(super) struct Block {
    is_sheet: bool,
    text: String,
    fields: Vec<Field>,
    rows: Vec<Place>,
    n_bytes: usize,
}

/// Where a row is in its block.
struct Place {
    line: u64,
    text_start: usize,
    fields: Range<usize>,
}

impl<'a> Row<'a> {
    pub(super) fn len(self) -> usize {
        self.fields.len()
    }

    /// Returns how a workbook shows a field, and the field, which is empty past the end of the row.
    #[inline(always)]
    pub(super) fn shown_cell(self, at: usize) -> (Shown, Cell<'a>) {
        let Some(field) = self.fields.get(at) else {
            return (Shown::Plain, Cell { text: "", origin: Origin::Bare });
        };
        let start = at.checked_sub(1).map_or(0, |before| self.fields[before].end as usize + 1);
        let text = &self.text[self.text_start + start..self.text_start + field.end as usize];
        if self.is_sheet && !field.is_quoted && !matches!(text, "" | r"\N") {
            let (shown, text) = Shown::split(text);
            return (shown, Cell { text, origin: Origin::Literal });
        }
        let origin = if field.is_quoted { Origin::Quoted } else { Origin::Bare };
        (Shown::Plain, Cell { text, origin })
    }
}

impl Record {
    pub(super) fn len(&self) -> usize {
        self.fields.len()
    }

    /// Estimates the memory of the row in a table of so many columns.
    pub(super) fn n_bytes(&self, n_columns: usize) -> usize {
        self.text.len() + n_columns * size_of::<i64>()
    }

    /// Returns a field, which is empty past the end of the record.
    #[inline]
    pub(super) fn cell(&self, at: usize) -> Cell<'_> {
        let Self { line, is_sheet, .. } = *self;
        Row { line, is_sheet, text: &self.text, text_start: 0, fields: &self.fields }
            .shown_cell(at)
            .1
    }

    /// Returns the first byte of the first field, if that is visible ASCII. The row is then not blank.
    #[inline]
    pub(super) fn initial(&self) -> Option<u8> {
        let is_filled = self.fields.first()?.end > 0 && !self.is_sheet;
        self.text.bytes().next().filter(|byte| is_filled && byte.is_ascii_graphic())
    }

    /// The fields without surrounding white space.
    pub(super) fn trimmed(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|at| trim(self.cell(at).text))
    }

    /// The number of fields that are not blank.
    pub(super) fn n_filled(&self) -> usize {
        self.trimmed().filter(|text| !text.is_empty()).count()
    }

    /// The number of fields up to the last one that is not blank.
    pub(super) fn filled_len(&self) -> usize {
        let mut all = (0..self.len()).rev();
        let last = all.find(|at| !trim(self.cell(*at).text).is_empty());
        last.map_or(0, |at| at + 1)
    }

    /// Whether the line has nothing but white space, or the end-of-file mark of DOS.
    pub(super) fn is_empty_line(&self) -> bool {
        let is_blank = |only: &Field| matches!(trim(&self.text[..only.end as usize]), "" | "\x1a");
        matches!(&self.fields[..], [only] if !only.is_quoted && is_blank(only))
    }

    /// Whether it stands for a hidden row of a sheet that is skipped.
    pub(super) fn is_skipped(&self) -> bool {
        self.is_sheet
            && self.text.len() - self.len() == SKIPPED_ROW.len()
            && self.text.starts_with(SKIPPED_ROW)
            && self.cell(0).origin == Origin::Literal
    }

    /// Whether every delimiter is followed by a space. Only a dialect that trims can tell.
    pub(super) fn is_padded(&self) -> bool {
        let named = self.fields.get(1..self.filled_len()).unwrap_or_default();
        let is_spaced = |field: &Field| field.is_indented;
        named.iter().any(is_spaced) && named.iter().all(|f| f.is_indented || f.is_quoted)
    }
}

impl Block {
    /// Appends a row of a table with so many columns.
    #[inline(always)]
    pub(super) fn push(&mut self, record: &Record, n_columns: usize) {
        let first = self.fields.len();
        let fields = first..first + record.len();
        self.rows.push(Place { line: record.line, text_start: self.text.len(), fields });
        self.text.push_str(&record.text);
        self.fields.extend_from_slice(&record.fields);
        self.is_sheet = record.is_sheet;
        self.n_bytes += record.n_bytes(n_columns.max(record.len()));
    }

    pub(super) fn is_full(&self) -> bool {
        self.n_bytes >= BLOCK_BYTES
    }

    /// Takes the rows, if there are any, and leaves room for as many.
    pub(super) fn take(&mut self) -> Option<Self> {
        if self.rows.is_empty() {
            return None;
        }
        let empty = Self {
            text: String::with_capacity(self.text.capacity().min(BLOCK_BYTES)),
            fields: Vec::with_capacity(self.fields.capacity()),
            rows: Vec::with_capacity(self.rows.capacity()),
            ..Self::default()
        };
        Some(std::mem::replace(self, empty))
    }

    pub(super) fn n_rows(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.rows.iter().map(|place| Row {
            line: place.line,
            is_sheet: self.is_sheet,
            text: &self.text,
            text_start: place.text_start,
            fields: &self.fields[place.fields.clone()],
        })
    }
}

impl Weighed for Block {
    fn n_bytes(&self) -> usize {
        self.n_bytes
    }
}
