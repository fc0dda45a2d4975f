//! Gathers JSON records into blocks, with their values sorted by key, so that different threads can read the columns.

use super::super::decode::Decoded;
use super::super::names::Names;
use super::super::{BLOCK_BYTES, Fault};
use super::arrays::Item;
use super::lexer::KeyText;
use super::records::{Record, Records};
use super::{Node, duplicate_key, holds_rows};
use crate::ahead::Weighed;
use crate::problem::Problem;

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
    /// Without a backslash in the text, no string needs decoding.
    pub(super) has_escapes: bool,
    n_values: usize,
}

/// A value in a block.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    row: u32,
    /// Its position in the block's text.
    pub(super) start: u32,
    end: u32,
}

pub(super) struct Blocks<'a> {
    pub(super) records: Records<Decoded<'a>>,
    keys: Keys,
    /// The number of values in each column of the last block.
    lengths: Vec<usize>,
    pub(super) n_rows: u64,
    /// Whether the file is one object that may be a whole table.
    pub(super) may_hold_rows: bool,
    /// The error that follows the last block. An error in a value of that block comes earlier in the file.
    fault: Option<Problem>,
}

/// The keys of the file so far.
struct Keys {
    names: Names,
    /// The numbers of those in the last record, in its order.
    last: Vec<usize>,
    /// Counts the records whose keys were looked up, and says for each key which of them last had it.
    n_lookups: u64,
    found_in: Vec<u64>,
}

impl<'a> Blocks<'a> {
    /// `keys` are those that the file is known to have.
    pub(super) fn new(input: Decoded<'a>, keys: Names) -> Self {
        let found_in = vec![0; keys.all().len()];
        let keys = Keys { names: keys, last: Vec::new(), n_lookups: 0, found_in };
        Self {
            records: Records::new(input),
            keys,
            lengths: Vec::new(),
            n_rows: 0,
            may_hold_rows: false,
            fault: None,
        }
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
        block.columns.extend(self.lengths.drain(..).map(Vec::with_capacity));
        block.columns.resize_with(self.keys.names.all().len(), Vec::new);
        if self.n_rows > 0 {
            block.text.reserve(BLOCK_BYTES);
        }
        let filled = self.fill(&mut block, is_full);
        if block.lines.is_empty() {
            return filled.map(|()| None);
        }
        self.fault = filled.err();
        self.lengths.extend(block.columns.iter().map(Vec::len));
        block.has_escapes = memchr::memchr(b'\\', block.text.as_bytes()).is_some();
        Ok(Some(block))
    }

    fn fill(&mut self, block: &mut Block, is_full: impl Fn(&Block) -> bool) -> Result<(), Problem> {
        while !is_full(block)
            && let Some(record) = self.records.next().map_err(Fault::into_problem)?
        {
            self.may_hold_rows = self.n_rows == 0 && !record.is_in_array && holds_rows(record.text);
            self.n_rows += 1;
            if let Some(keys) = record.keys
                && let Err(problem) = block.find_keys(record.text, keys, &mut self.keys)
            {
                // An error in a value before the faulty key comes first.
                block.push(&record, &self.keys.last);
                return Err(problem.at(format_args!("line {}", record.line)));
            }
            block.push(&record, &self.keys.last);
        }
        Ok(())
    }
}

impl Block {
    /// Appends a record whose keys have these numbers.
    #[inline(always)]
    fn push(&mut self, record: &Record<'_>, indices: &[usize]) {
        // A block is full, and a record is refused, long before a position needs more bits.
        let narrow = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
        let row = narrow(self.lines.len());
        let offset = self.text.len();
        self.lines.push(record.line);
        self.text.push_str(record.text);
        self.n_values += record.values.len();
        for (index, value) in indices.iter().zip(record.values) {
            let start = narrow(offset + value.start);
            self.columns[*index].push(Entry { row, start, end: narrow(offset + value.end) });
        }
    }

    /// Sets `keys.last` to the numbers of a record's keys, up to the first error. New keys get a column.
    #[inline(never)]
    fn find_keys(&mut self, text: &str, own: &[KeyText], keys: &mut Keys) -> Result<(), Problem> {
        keys.last.clear();
        keys.n_lookups += 1;
        // All keys are decoded before any is used, since an invalid one is the record's first error.
        let mut decoded = Vec::new();
        for key in own.iter().filter(|key| key.has_escapes) {
            let key = serde_json::from_str::<String>(&text[key.place.clone()]);
            // The error of the whole record has the key's position in it.
            let failed = |error| Node::of(text).err().unwrap_or(Problem::damaged(error));
            decoded.push(key.map_err(failed)?);
        }
        let mut decoded = decoded.iter();
        let mut likely = 0;
        for KeyText { place, has_escapes } in own {
            let key = match has_escapes.then(|| decoded.next()).flatten() {
                Some(key) => key.as_str(),
                None => &text[place.start + 1..place.end - 1],
            };
            let index = keys.names.find(key, likely).unwrap_or_else(|| {
                self.columns.push(Vec::new());
                self.new_keys.push(key.to_owned());
                keys.found_in.push(0);
                keys.names.add(key)
            });
            if std::mem::replace(&mut keys.found_in[index], keys.n_lookups) == keys.n_lookups {
                return Err(duplicate_key(key));
            }
            keys.last.push(index);
            likely = index + 1;
        }
        if keys.names.all().len() > KEYS_MAX {
            return Err(Problem::new(
                format!("the records have more than {KEYS_MAX} different keys"),
                "write one object per row, with the column names as keys",
            ));
        }
        Ok(())
    }

    /// Returns the line and the text of a value.
    #[inline(always)]
    pub(super) fn value(&self, entry: Entry) -> (u64, &str) {
        (self.lines[entry.row as usize], &self.text[entry.start as usize..entry.end as usize])
    }

    /// Returns a column with one item for each record.
    pub(super) fn items(&self, mut column: &[Entry]) -> impl Iterator<Item = Item<'_>> {
        self.lines.iter().enumerate().map(move |(row, &line)| match column {
            [entry, rest @ ..] if entry.row as usize == row => {
                column = rest;
                Item { line, value: Some(self.value(*entry).1) }
            }
            _ => Item { line, value: None },
        })
    }
}

impl Weighed for Block {
    fn n_bytes(&self) -> usize {
        self.text.len() + self.lines.len() * size_of::<u64>() + self.n_values * size_of::<Entry>()
    }
}
