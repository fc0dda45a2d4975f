//! Finds how many bytes the rows of a page take once they are decoded, without decoding its values.

use super::encodings::{Deltas, Hybrid, plain_lengths, take_prefixed};
use parquet::basic::{Encoding, Type};
use parquet::column::page::Page;
use parquet::schema::types::ColumnDescriptor;
use std::collections::VecDeque;
use std::iter;

/// The decoded bytes that the length of a batch is chosen for.
pub(super) const BATCH_BYTES: usize = 16 << 20;
/// Most decoded bytes of one row. Arrow's offsets end at twice as many.
pub(super) const ROW_BYTES_MAX: usize = 1 << 30;

/// Whether the rows of a column can differ in size.
pub(super) fn is_variable(column: &ColumnDescriptor) -> bool {
    column.physical_type() == Type::BYTE_ARRAY || column.max_rep_level() > 0
}

/// The decoded bytes of a value or a null, without the contents of a byte array.
pub(super) fn slot_bytes(column: &ColumnDescriptor) -> usize {
    let value = match column.physical_type() {
        Type::BOOLEAN => 1,
        Type::INT32 | Type::FLOAT => 4,
        Type::INT64 | Type::DOUBLE | Type::BYTE_ARRAY => 8,
        Type::INT96 => 12,
        Type::FIXED_LEN_BYTE_ARRAY => usize::try_from(column.type_length()).unwrap_or(0),
    };
    // An element of a list also has its two levels.
    if column.max_rep_level() > 0 { value + 2 * size_of::<i16>() } else { value }
}

/// The lengths of the byte arrays in a dictionary.
#[derive(Default)]
pub(super) struct Dictionary {
    lengths: Vec<u32>,
    longest: usize,
}

impl Dictionary {
    pub(super) fn of(page: &Page, column: &ColumnDescriptor) -> Self {
        if column.physical_type() != Type::BYTE_ARRAY {
            return Self::default();
        }
        let mut lengths = Vec::with_capacity(page.num_values() as usize);
        lengths.extend(plain_lengths(page.buffer()).map(|len| u32::try_from(len).unwrap_or(0)));
        let longest = lengths.iter().max().map_or(0, |len| *len as usize);
        Self { lengths, longest }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&self.lengths[..])
    }
}

/// A data page, split into its levels and its values.
pub(super) struct DataPage<'a> {
    column: &'a ColumnDescriptor,
    n_levels: usize,
    repetitions: Option<Hybrid<'a>>,
    definitions: Option<Hybrid<'a>>,
    encoding: Encoding,
    values: &'a [u8],
}

impl<'a> DataPage<'a> {
    /// Returns `None` for a dictionary, and for a page that is too damaged for the `parquet` crate to decode.
    pub(super) fn of(page: &'a Page, column: &'a ColumnDescriptor) -> Option<Self> {
        let n_levels = page.num_values() as usize;
        let mut values = &page.buffer()[..];
        let mut levels = |max: i16, encoding: Encoding, len: Option<u32>| {
            let width = (i16::BITS - max.leading_zeros()) as usize;
            let levels = match len {
                Some(len) => Hybrid::new(values.split_off(..len as usize)?, width),
                None if max == 0 => Hybrid::default(),
                None if encoding == Encoding::RLE => {
                    Hybrid::new(take_prefixed(&mut values)?, width)
                }
                None => Hybrid::take_packed(&mut values, width, n_levels)?,
            };
            Some((max > 0).then_some(levels))
        };
        let (repetitions, definitions) = match page {
            Page::DataPage { rep_level_encoding, def_level_encoding, .. } => (
                levels(column.max_rep_level(), *rep_level_encoding, None)?,
                levels(column.max_def_level(), *def_level_encoding, None)?,
            ),
            Page::DataPageV2 { rep_levels_byte_len, def_levels_byte_len, .. } => (
                levels(column.max_rep_level(), Encoding::RLE, Some(*rep_levels_byte_len))?,
                levels(column.max_def_level(), Encoding::RLE, Some(*def_levels_byte_len))?,
            ),
            Page::DictionaryPage { .. } => return None,
        };
        Some(Self { column, n_levels, repetitions, definitions, encoding: page.encoding(), values })
    }

    /// Whether its delta-encoded lengths state more values than it has. The `parquet` crate allocates by that count.
    pub(super) fn overstates_lengths(&self) -> bool {
        let lengths = match self.encoding {
            Encoding::DELTA_LENGTH_BYTE_ARRAY | Encoding::DELTA_BYTE_ARRAY => {
                Deltas::new(self.values)
            }
            _ => None,
        };
        lengths.is_some_and(|first| {
            first.left > self.n_levels
                || self.encoding == Encoding::DELTA_BYTE_ARRAY
                    && Deltas::new(first.into_rest()).is_some_and(|next| next.left > self.n_levels)
        })
    }

    /// An upper bound of [`Self::measure`] that takes no time.
    pub(super) fn bound(&self, n_rows: usize, dictionary: &Dictionary) -> usize {
        let n_levels =
            if self.repetitions.is_some() { self.n_levels } else { self.n_levels.min(n_rows) };
        let contents = match self.encoding {
            _ if self.column.physical_type() != Type::BYTE_ARRAY => 0,
            Encoding::PLAIN_DICTIONARY | Encoding::RLE_DICTIONARY => {
                n_levels.saturating_mul(dictionary.longest)
            }
            Encoding::DELTA_BYTE_ARRAY => n_levels.saturating_mul(self.values.len()),
            _ => self.values.len(),
        };
        n_levels.saturating_mul(slot_bytes(self.column)).saturating_add(contents)
    }

    /// The most bytes that `n_rows` consecutive rows take. Stops at a row of more than [`ROW_BYTES_MAX`].
    pub(super) fn measure(mut self, n_rows: usize, dictionary: &Dictionary) -> usize {
        let slot_bytes = slot_bytes(self.column);
        let defined = u64::from(self.column.max_def_level().unsigned_abs());
        let mut lengths = self.lengths(dictionary).unwrap_or_else(|| Box::new(iter::empty()));
        let mut earlier_rows = VecDeque::new();
        let mut row = 0;
        let mut window = 0;
        let mut most = 0;
        for _ in 0..self.n_levels {
            let repetition = self.repetitions.as_mut().map_or(Some(0), Iterator::next);
            let definition = self.definitions.as_mut().map_or(Some(0), Iterator::next);
            let Some((repetition, definition)) = repetition.zip(definition) else {
                break;
            };
            if repetition == 0 {
                earlier_rows.push_back(std::mem::take(&mut row));
                if earlier_rows.len() >= n_rows {
                    window -= earlier_rows.pop_front().unwrap_or(0);
                }
            }
            let contents = if definition == defined { lengths.next().unwrap_or(0) } else { 0 };
            row += slot_bytes + contents;
            window += slot_bytes + contents;
            most = most.max(window);
            if row > ROW_BYTES_MAX {
                break;
            }
        }
        most
    }

    /// The lengths of its byte arrays.
    fn lengths(&self, dictionary: &'a Dictionary) -> Option<Box<dyn Iterator<Item = usize> + 'a>> {
        if self.column.physical_type() != Type::BYTE_ARRAY {
            return None;
        }
        Some(match self.encoding {
            Encoding::PLAIN_DICTIONARY | Encoding::RLE_DICTIONARY => {
                let (width, indices) = self.values.split_first()?;
                Box::new(Hybrid::new(indices, usize::from(*width)).map_while(|index| {
                    dictionary.lengths.get(usize::try_from(index).ok()?).map(|len| *len as usize)
                }))
            }
            Encoding::DELTA_LENGTH_BYTE_ARRAY => Box::new(Deltas::new(self.values)?),
            Encoding::DELTA_BYTE_ARRAY => {
                let prefixes = Deltas::new(self.values)?;
                let suffixes = Deltas::new(prefixes.clone().into_rest())?;
                Box::new(prefixes.zip(suffixes).map(|(prefix, suffix)| prefix + suffix))
            }
            _ => Box::new(plain_lengths(self.values)),
        })
    }
}
