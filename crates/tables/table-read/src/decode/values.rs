//! Decodes the values and levels of one column chunk in batches of bounded memory.

use super::invalid;
use super::page_size::{BATCH_BYTES, DataPage, Dictionary, ROW_BYTES_MAX, slot_bytes};
use parking_lot::Mutex;
use parquet::basic::Type;
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::{AsBytes, DataType};
use parquet::errors::Result;
use parquet::schema::types::ColumnDescPtr;
use std::sync::Arc;

/// Most rows of a batch. It decides the page boundaries of copies, and so their bytes.
const BATCH_ROWS: usize = 1_024;

/// Passes on a chunk's values with their definition and repetition levels, in batches of whole rows.
pub fn read_values<T: DataType>(
    column: &ColumnDescPtr,
    pages: Box<dyn PageReader>,
    mut each: impl FnMut(&[T::T], &[i16], &[i16]) -> Result<()>,
) -> Result<()> {
    let gate = Gate(Arc::new(Mutex::new(GateState {
        pages,
        column: Arc::clone(column),
        dictionary: Dictionary::default(),
        waiting: None,
        admitted: None,
    })));
    let mut reader = ColumnReaderImpl::<T>::new(Arc::clone(column), Box::new(gate.clone()));
    let mut values = Vec::new();
    let mut definitions = Vec::new();
    let mut repetitions = Vec::new();
    let mut n_rows = 0;
    let mut n_bytes = 0;
    let mut page_step = 1;
    loop {
        let step = if n_bytes < BATCH_BYTES { page_step.min(BATCH_ROWS - n_rows) } else { 1 };
        let (n_read, n_values, n_levels) = reader.read_records(
            step,
            Some(&mut definitions),
            Some(&mut repetitions),
            &mut values,
        )?;
        n_rows += n_read;
        n_bytes += n_levels * slot_bytes(column);
        if column.physical_type() == Type::BYTE_ARRAY {
            let new = values[values.len() - n_values..].iter();
            n_bytes += new.map(|value| value.as_bytes().len()).sum::<usize>();
        }
        if n_read < step {
            // The page has ended, perhaps inside a row.
            match gate.0.lock().admit()? {
                Some(step) => page_step = step,
                None => break,
            }
        } else if n_rows == BATCH_ROWS || n_bytes >= BATCH_BYTES {
            each(&values, &definitions, &repetitions)?;
            values.clear();
            definitions.clear();
            repetitions.clear();
            n_rows = 0;
            n_bytes = 0;
        }
    }
    if values.is_empty() && definitions.is_empty() {
        return Ok(());
    }
    each(&values, &definitions, &repetitions)
}

/// Withholds each data page from the decoder until the size of its rows is known. The decoder takes that for the end of the
/// chunk, and asks again at its next call.
#[derive(Clone)]
struct Gate(Arc<Mutex<GateState>>);

struct GateState {
    pages: Box<dyn PageReader>,
    column: ColumnDescPtr,
    dictionary: Dictionary,
    waiting: Option<Page>,
    admitted: Option<Page>,
}

impl GateState {
    /// Lets the waiting page through, and returns how many of its rows may be decoded at once. `None` at the chunk's end.
    fn admit(&mut self) -> Result<Option<usize>> {
        let Some(page) = self.waiting.take() else {
            return Ok(None);
        };
        let row_bytes = match DataPage::of(&page, &self.column) {
            Some(page) if page.bound(BATCH_ROWS, &self.dictionary) > BATCH_BYTES => {
                page.measure(1, &self.dictionary)
            }
            _ => 0,
        };
        if row_bytes > ROW_BYTES_MAX {
            return Err(invalid(format!("a row is larger than {} MiB", ROW_BYTES_MAX >> 20)));
        }
        self.admitted = Some(page);
        Ok(Some((BATCH_BYTES / row_bytes.max(1)).max(1)))
    }
}

impl PageReader for Gate {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let state = &mut *self.0.lock();
        while state.admitted.is_none() && state.waiting.is_none() {
            match state.pages.get_next_page()? {
                Some(page) if page.is_dictionary_page() => {
                    state.dictionary = Dictionary::of(&page, &state.column);
                    return Ok(Some(page));
                }
                // The decoder would take an empty page for the end of the chunk.
                Some(page) => state.waiting = Some(page).filter(|page| page.num_values() > 0),
                None => break,
            }
        }
        Ok(state.admitted.take())
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.0.lock().pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        Err(invalid("the values of a chunk are never skipped"))
    }
}

impl Iterator for Gate {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Result<Page>> {
        self.get_next_page().transpose()
    }
}
