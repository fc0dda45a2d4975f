//! Counts the memory of a batch while its pages are read, and stops the decoder before a batch gets too large.

use super::invalid;
use super::page_size::{DataPage, Dictionary, ROW_BYTES_MAX, is_variable, slot_bytes};
use super::pages::Pages;
use parking_lot::Mutex;
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::errors::Result;
use parquet::schema::types::ColumnDescriptor;
use std::sync::Arc;

/// Most decoded bytes of a batch of several rows.
pub(super) const BATCH_BYTES_MAX: usize = 64 << 20;

/// The memory of the readers of one file's columns, for batches of one length.
pub(super) struct Meter {
    batch_rows: usize,
    /// The bytes of a batch in the columns whose rows have a fixed size.
    fixed_bytes: usize,
    /// A page is measured only if its bound exceeds this for a whole batch. Few pages of ordinary files are.
    negligible_bytes: usize,
    totals: Mutex<Totals>,
}

#[derive(Default)]
struct Totals {
    /// The most that the current batch can take.
    batch: usize,
    /// The most that a batch can take from the pages that are being decoded.
    open_pages: usize,
    /// The bytes of those pages themselves, and of their dictionaries.
    resident: usize,
}

impl Meter {
    pub(super) fn new<'a>(
        batch_rows: usize,
        columns: impl Iterator<Item = &'a ColumnDescriptor>,
    ) -> Self {
        let (variable, fixed): (Vec<_>, Vec<_>) = columns.partition(|column| is_variable(column));
        Self {
            batch_rows,
            fixed_bytes: fixed
                .into_iter()
                .map(slot_bytes)
                .sum::<usize>()
                .saturating_mul(batch_rows),
            negligible_bytes: BATCH_BYTES_MAX / 4 / variable.len().max(1),
            totals: Mutex::default(),
        }
    }

    pub(super) fn batch_rows(&self) -> usize {
        self.batch_rows
    }

    pub(super) fn begin_batch(&self) -> Result<()> {
        let mut totals = self.totals.lock();
        totals.batch = self.fixed_bytes.saturating_add(totals.open_pages);
        self.check(&totals)
    }

    /// The bytes of the current batch, if it was stopped and a shorter one would take fewer.
    pub(super) fn excessive_bytes(&self) -> Option<usize> {
        Some(self.totals.lock().batch).filter(|n| *n > BATCH_BYTES_MAX && self.batch_rows > 1)
    }

    pub(super) fn resident_bytes(&self) -> usize {
        self.totals.lock().resident
    }

    fn check(&self, totals: &Totals) -> Result<()> {
        if totals.batch > if self.batch_rows > 1 { BATCH_BYTES_MAX } else { ROW_BYTES_MAX } {
            return Err(invalid(format!("a row is larger than {} MiB", ROW_BYTES_MAX >> 20)));
        }
        Ok(())
    }
}

/// Pages that are charged to a [`Meter`] before their decoder gets them.
pub(super) struct MeteredPages {
    pages: Pages,
    meter: Arc<Meter>,
    dictionary: Dictionary,
    /// Whether the decoder has peeked at the next page, which it does only while it skips rows.
    is_skipping: bool,
    /// Its parts of the totals.
    open_page: usize,
    page_bytes: usize,
    dictionary_bytes: usize,
}

impl MeteredPages {
    pub(super) fn new(pages: Pages, meter: Arc<Meter>) -> Self {
        Self {
            pages,
            meter,
            dictionary: Dictionary::default(),
            is_skipping: false,
            open_page: 0,
            page_bytes: 0,
            dictionary_bytes: 0,
        }
    }

    /// The most bytes that a batch can take from a data page.
    fn batch_bytes(&self, page: &Page) -> usize {
        let column = &*self.pages.column;
        let Meter { batch_rows, negligible_bytes, .. } = *self.meter;
        // A batch may have many short pages.
        let negligible = negligible_bytes * batch_rows.min(page.num_values() as usize) / batch_rows;
        let Some(page) = DataPage::of(page, column).filter(|_| is_variable(column)) else {
            return 0;
        };
        match page.bound(batch_rows, &self.dictionary) {
            bound if bound <= negligible => bound,
            _ => page.measure(batch_rows, &self.dictionary),
        }
    }

    fn charge(&mut self, page: &Page) -> Result<()> {
        let was_skipping = std::mem::take(&mut self.is_skipping);
        let len = page.buffer().len();
        if page.is_dictionary_page() {
            self.dictionary = Dictionary::of(page, &self.pages.column);
            // The decoder keeps an offset or a view for each value.
            let bytes = len + 2 * self.dictionary.memory_bytes();
            self.meter.totals.lock().resident += bytes;
            self.dictionary_bytes += bytes;
            return Ok(());
        }
        let bytes = self.batch_bytes(page);
        let previous = std::mem::replace(&mut self.open_page, bytes);
        let mut totals = self.meter.totals.lock();
        totals.resident = totals.resident + len - std::mem::replace(&mut self.page_bytes, len);
        totals.open_pages = totals.open_pages + bytes - previous;
        // The rows of a page that was skipped are not in the batch.
        let skipped = if was_skipping { previous } else { 0 };
        totals.batch = totals.batch.saturating_add(bytes).saturating_sub(skipped);
        self.meter.check(&totals)
    }
}

impl Drop for MeteredPages {
    fn drop(&mut self) {
        let mut totals = self.meter.totals.lock();
        totals.open_pages -= self.open_page;
        totals.resident -= self.page_bytes + self.dictionary_bytes;
    }
}

impl PageReader for MeteredPages {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let page = self.pages.get_next_page()?;
        page.map(|page| self.charge(&page).map(|()| page)).transpose()
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.is_skipping = true;
        self.pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.pages.skip_next_page()
    }

    fn at_record_boundary(&mut self) -> Result<bool> {
        self.pages.at_record_boundary()
    }
}

impl Iterator for MeteredPages {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Result<Page>> {
        self.get_next_page().transpose()
    }
}
