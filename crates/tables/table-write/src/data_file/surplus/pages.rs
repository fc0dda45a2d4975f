//! Compares a column chunk's values with those that its dictionary, bounds and bloom filter name.

use super::invalid;
use lakeport_table_read::low_level::read_values;
use parquet::basic::Type;
use parquet::bloom_filter::Sbbf;
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::data_type::{AsBytes, DataType};
use parquet::errors::Result;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::page_index::column_index::ColumnIndexMetaData as Index;
use parquet::file::page_index::index_reader::decode_column_index;
use parquet::file::reader::ChunkReader;
use parquet::file::statistics::Statistics;
use parquet::schema::types::ColumnDescriptor;
use std::collections::{BTreeMap, HashSet};
use std::sync::mpsc;

/// Writers truncate long bounds to at least 64 bytes, less a split character.
const TRUNCATED_BYTES_MIN: usize = 61;
/// They then increment the last character of an upper bound.
const CHARACTER_BYTES_MAX: usize = 4;
/// A larger dictionary counts as surplus, which bounds the memory of a check.
const DICTIONARY_VALUES_MAX: u32 = 2 << 20;

/// What a chunk names, and no row has had so far.
struct Unmatched<'a> {
    column: &'a ColumnDescriptor,
    values: HashSet<Vec<u8>>,
    /// Of truncated bounds, by their lengths.
    prefixes: BTreeMap<usize, HashSet<Vec<u8>>>,
    is_unverifiable: bool,
}

impl Unmatched<'_> {
    fn add_bound(&mut self, bound: Option<&[u8]>, is_exact: bool) {
        let is_float = matches!(self.column.physical_type(), Type::FLOAT | Type::DOUBLE);
        match bound {
            None | Some([]) => {}
            // A bound of zero has the sign that includes both.
            Some([low @ .., 0 | 0x80]) if is_float && low.iter().all(|byte| *byte == 0) => {}
            Some(bound) if !is_exact && bound.len() >= TRUNCATED_BYTES_MIN => {
                let prefix = &bound[..bound.len() - CHARACTER_BYTES_MAX];
                self.prefixes.entry(prefix.len()).or_default().insert(prefix.to_vec());
            }
            Some(bound) => self.values.extend([bound.to_vec()]),
        }
    }

    fn add_statistics(&mut self, statistics: Option<&Statistics>) {
        if let Some(statistics) = statistics {
            self.add_bound(statistics.min_bytes_opt(), statistics.min_is_exact());
            self.add_bound(statistics.max_bytes_opt(), statistics.max_is_exact());
        }
    }

    fn add_index(&mut self, index: &Index) {
        macro_rules! add {
            ($pages:expr) => {
                for bound in $pages.min_values_iter().chain($pages.max_values_iter()) {
                    self.add_bound(bound.map(AsBytes::as_bytes), false);
                }
            };
        }
        match index {
            Index::BOOLEAN(pages) => add!(pages),
            Index::INT32(pages) => add!(pages),
            Index::INT64(pages) => add!(pages),
            Index::INT96(pages) => add!(pages),
            Index::FLOAT(pages) => add!(pages),
            Index::DOUBLE(pages) => add!(pages),
            Index::BYTE_ARRAY(pages) | Index::FIXED_LEN_BYTE_ARRAY(pages) => add!(pages),
        }
    }

    fn add_page(&mut self, page: &Page) {
        self.add_statistics(page.statistics());
        if page.is_dictionary_page() {
            self.is_unverifiable |= self.add_dictionary(page.buffer(), page.num_values()).is_none();
        }
    }

    fn add_dictionary(&mut self, mut rest: &[u8], n_values: u32) -> Option<()> {
        for _ in 0..n_values.min(DICTIONARY_VALUES_MAX) {
            let len = match self.column.physical_type() {
                Type::BOOLEAN => return None,
                Type::INT32 | Type::FLOAT => 4,
                Type::INT64 | Type::DOUBLE => 8,
                Type::INT96 => 12,
                Type::FIXED_LEN_BYTE_ARRAY => usize::try_from(self.column.type_length()).ok()?,
                Type::BYTE_ARRAY => {
                    u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?) as usize
                }
            };
            self.values.insert(rest.split_off(..len)?.to_vec());
        }
        rest.is_empty().then_some(())
    }

    fn remove(&mut self, value: &[u8]) {
        if !self.values.is_empty() {
            self.values.remove(value);
        }
        self.prefixes.retain(|len, prefixes| {
            prefixes.remove(&value[..value.len().min(*len)]);
            !prefixes.is_empty()
        });
    }
}

/// Sends each page that is decoded.
struct Observed(Box<dyn PageReader>, mpsc::Sender<Page>);

impl Iterator for Observed {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

impl PageReader for Observed {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let page = self.0.get_next_page()?;
        if let Some(page) = &page {
            self.1.send(page.clone()).map_err(|_| invalid("the check has ended"))?;
        }
        Ok(page)
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.0.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.get_next_page().map(drop)
    }
}

fn bits(filter: Option<&Sbbf>) -> Result<Vec<u8>> {
    let mut bits = Vec::new();
    filter.map_or(Ok(()), |filter| filter.write_bitset(&mut bits))?;
    Ok(bits)
}

pub(super) fn has_surplus<T: DataType>(
    file: &impl ChunkReader,
    chunk: &ColumnChunkMetaData,
    pages: Box<dyn PageReader>,
) -> Result<bool> {
    let mut unmatched = Unmatched {
        column: chunk.column_descr(),
        values: HashSet::new(),
        prefixes: BTreeMap::new(),
        is_unverifiable: chunk.geo_statistics().is_some(),
    };
    unmatched.add_statistics(chunk.statistics());
    if let Some(range) = chunk.column_index_range() {
        let bytes = file.get_bytes(range.start, usize::try_from(range.end - range.start)?)?;
        let Ok(index) = decode_column_index(&bytes, chunk.column_type()) else {
            return Ok(true);
        };
        unmatched.add_index(&index);
    }
    let stored_bits = bits(Sbbf::read_from_column_chunk(chunk, file)?.as_ref())?;
    let mut filter = (!stored_bits.is_empty()).then(|| Sbbf::new(&vec![0; stored_bits.len()]));
    // It holds the pages of one batch.
    let (sender, decoded) = mpsc::channel();
    read_values::<T>(
        &chunk.column_descr_ptr(),
        Box::new(Observed(pages, sender)),
        |values, _, _| {
            decoded.try_iter().for_each(|page| unmatched.add_page(&page));
            for value in values {
                unmatched.remove(value.as_bytes());
                filter.iter_mut().for_each(|filter| filter.insert(value));
            }
            Ok(())
        },
    )?;
    decoded.try_iter().for_each(|page| unmatched.add_page(&page));
    Ok(unmatched.is_unverifiable
        || !unmatched.values.is_empty()
        || !unmatched.prefixes.is_empty()
        || bits(filter.as_ref())? != stored_bits)
}
