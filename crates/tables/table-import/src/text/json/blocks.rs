//! Gathers JSON records into blocks, with their values sorted by key, so that different threads can read the columns.

use super::super::decode::Decoded;
use super::super::names::Names;
use super::super::{BLOCK_BYTES, Fault};
use super::arrays::Item;
use super::records::{Record, Records};
use super::{Node, duplicate_key, holds_rows};
use crate::ahead::Weighed;
use crate::problem::Problem;
use std::ops::Range;

/// Most distinct keys of the records. Objects with more use their keys as data.
const KEYS_MAX: usize = 10_000;

/// Consecutive records.
#[derive(Default)]
pub(super) struct Block {
    pub(super) text: String,
    /// The line of each record.
    pub(super) lines: Vec<u64>,
    /// The values of each key of the file so far.
    pub(super) columns: Vec<Vec<Entry>>,
    /// The keys that first appear in this block. They are those of the last columns.
    pub(super) new_keys: Vec<String>,
    n_values: usize,
}

/// A value in a block.
pub(super) struct Entry {
    pub(super) row: usize,
    /// Its position in the block's text.
    pub(super) value: Range<usize>,
}

pub(super) struct Blocks<'a> {
    pub(super) records: Records<Decoded<'a>>,
    keys: Names,
    pub(super) n_rows: u64,
    /// Whether the file is one object that may be a whole table.
    pub(super) may_hold_rows: bool,
    /// The error that follows the last block. An error in a value of that block comes earlier in the file.
    fault: Option<Problem>,
}

impl<'a> Blocks<'a> {
    /// `keys` are those that the file is known to have.
    pub(super) fn new(input: Decoded<'a>, keys: Names) -> Self {
        Self { records: Records::new(input), keys, n_rows: 0, may_hold_rows: false, fault: None }
    }

    /// Reads records until the block is full. Returns `None` at the end of the file.
    pub(super) fn read(
        &mut self,
        is_full: impl Fn(&Block) -> bool,
    ) -> Result<Option<Block>, Problem> {
        if let Some(fault) = self.fault.take() {
            return Err(fault);
        }
        let mut block = Block::default();
        block.columns.resize_with(self.keys.all().len(), Vec::new);
        if self.n_rows > 0 {
            block.text.reserve(BLOCK_BYTES);
        }
        let filled = self.fill(&mut block, is_full);
        if block.lines.is_empty() {
            return filled.map(|()| None);
        }
        self.fault = filled.err();
        Ok(Some(block))
    }

    fn fill(&mut self, block: &mut Block, is_full: impl Fn(&Block) -> bool) -> Result<(), Problem> {
        while !is_full(block)
            && let Some(record) = self.records.next().map_err(Fault::into_problem)?
        {
            self.may_hold_rows = self.n_rows == 0 && !record.is_in_array && holds_rows(record.text);
            self.n_rows += 1;
            let added = block.push(&record, &mut self.keys);
            added.map_err(|problem| problem.at(format_args!("line {}", record.line)))?;
        }
        Ok(())
    }
}

impl Block {
    fn push(&mut self, record: &Record<'_>, keys: &mut Names) -> Result<(), Problem> {
        // All keys are decoded before any is used, since an invalid one is the record's first error.
        let mut decoded = Vec::new();
        for member in record.members.iter().filter(|member| member.key_has_escapes) {
            let key = serde_json::from_str::<String>(&record.text[member.key.clone()]);
            // The error of the whole record has the key's position in it.
            let failed = |error| Node::of(record.text).err().unwrap_or(Problem::damaged(error));
            decoded.push(key.map_err(failed)?);
        }
        let mut decoded = decoded.iter();
        let row = self.lines.len();
        let start = self.text.len();
        self.lines.push(record.line);
        self.text.push_str(record.text);
        self.n_values += record.members.len();
        let mut likely = 0;
        for member in record.members {
            let key = match member.key_has_escapes.then(|| decoded.next()).flatten() {
                Some(key) => key.as_str(),
                None => &record.text[member.key.start + 1..member.key.end - 1],
            };
            let index = keys.find(key, likely).unwrap_or_else(|| {
                self.columns.push(Vec::new());
                self.new_keys.push(key.to_owned());
                keys.add(key)
            });
            let column = &mut self.columns[index];
            if column.last().is_some_and(|entry| entry.row == row) {
                return Err(duplicate_key(key));
            }
            column.push(Entry { row, value: start + member.value.start..start + member.value.end });
            likely = index + 1;
        }
        if keys.all().len() > KEYS_MAX {
            return Err(Problem::new(
                format!("the records have more than {KEYS_MAX} different keys"),
                "write one object per row, with the column names as keys",
            ));
        }
        Ok(())
    }

    /// Returns a column with one item for each record.
    pub(super) fn items(&self, column: &[Entry]) -> Vec<Item<'_>> {
        let mut items = Vec::from_iter(self.lines.iter().map(|&line| Item { line, value: None }));
        for entry in column {
            items[entry.row].value = Some(&self.text[entry.value.clone()]);
        }
        items
    }
}

impl Weighed for Block {
    fn n_bytes(&self) -> usize {
        self.text.len() + self.lines.len() * size_of::<u64>() + self.n_values * size_of::<Entry>()
    }
}
