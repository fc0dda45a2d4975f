//! Bounds the memory of an open row group.
//!
//! The `parquet` crate closes a row group by its encoded size. Each column also has a hash table of at least 72 KiB for its
//! dictionary, eight bytes for each index in its open page, and a compression context, none of which that size includes.

use super::properties::MIB;
use super::spec::WriteSpec;
use bytes::Bytes;
use parquet::arrow::arrow_writer::{
    InMemoryPageStore, PageKey, PageStore, PageStoreArgs, PageStoreFactory,
};
use parquet::basic::Compression;
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory at which a row group is closed, whatever its encoded size.
pub(super) const ROW_GROUP_MEMORY_MAX: usize = 160 * MIB;
/// A file with more leaf columns is wide: the fixed costs of its columns would leave no memory for rows.
const NARROW_COLUMNS_MAX: usize = 1_024;
/// The size of a wide file's row groups. Thousands of growing buffers take up to three times their contents, and smaller row
/// groups would add too much to the footer, which stays in memory too.
const WIDE_ROW_GROUP_BYTES: usize = 48 * MIB;

/// The properties for a file with so many leaf columns.
pub(super) fn properties(spec: &WriteSpec, n_columns: usize) -> WriterProperties {
    if n_columns <= NARROW_COLUMNS_MAX {
        return spec.parquet.clone();
    }
    // A column needs a compression context only from its first complete page on.
    let mut wide = spec.parquet.clone().into_builder().set_dictionary_enabled(false);
    if !spec.properties().contains_key("write.parquet.page-row-limit") {
        wide = wide
            .set_data_page_row_count_limit(spec.parquet.max_row_group_row_count().unwrap_or(MIB));
    }
    if spec.parquet.max_row_group_bytes().is_some() {
        let bytes = spec.row_group_bytes.unwrap_or(usize::MAX).min(WIDE_ROW_GROUP_BYTES);
        wide = wide.set_max_row_group_bytes(Some(bytes));
    }
    wide.build()
}

/// Estimates the memory of the compression contexts of a row group from the pages that its columns complete.
#[derive(Clone, Debug)]
pub(super) struct Contexts {
    codec: Compression,
    bytes: Arc<AtomicUsize>,
}

impl Contexts {
    pub(super) fn new(codec: Compression) -> Self {
        Self { codec, bytes: Arc::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The size of a context that has compressed a page. Only Zstandard keeps a large one: buffers for a block, and tables
    /// that grow with the level.
    fn context_bytes(&self, page_bytes: usize) -> usize {
        let Compression::ZSTD(level) = self.codec else {
            return 0;
        };
        let tables = match level.compression_level() {
            ..=2 => 0,
            3..=4 => page_bytes.min(MIB),
            5..=12 => 6 * page_bytes.min(4 * MIB),
            _ => 16 * page_bytes.min(4 * MIB),
        };
        (32 << 10) + 4 * page_bytes.min(128 << 10) + tables
    }
}

impl PageStoreFactory for Contexts {
    fn create(&self, _: &PageStoreArgs<'_>) -> Result<Box<dyn PageStore>> {
        Ok(Box::new(ColumnPages {
            pages: InMemoryPageStore::default(),
            contexts: self.clone(),
            context_bytes: 0,
            expects_header: true,
        }))
    }
}

/// The complete pages of one column, which arrive as a header and a body each.
struct ColumnPages {
    pages: InMemoryPageStore,
    contexts: Contexts,
    context_bytes: usize,
    expects_header: bool,
}

impl PageStore for ColumnPages {
    fn put(&mut self, value: Bytes) -> Result<PageKey> {
        if self.expects_header {
            let needed = self.contexts.context_bytes(uncompressed_bytes(&value));
            let growth = needed.saturating_sub(self.context_bytes);
            self.context_bytes += growth;
            self.contexts.bytes.fetch_add(growth, Ordering::Relaxed);
        }
        self.expects_header = !self.expects_header;
        self.pages.put(value)
    }

    fn take(&mut self, key: PageKey) -> Result<Bytes> {
        self.pages.take(key)
    }

    fn memory_size(&self) -> usize {
        self.pages.memory_size()
    }
}

impl Drop for ColumnPages {
    fn drop(&mut self) {
        self.contexts.bytes.fetch_sub(self.context_bytes, Ordering::Relaxed);
    }
}

/// The second field of a page header: a zigzag varint after the page's type and two field headers.
fn uncompressed_bytes(header: &[u8]) -> usize {
    let mut size = 0;
    for (at, byte) in header.iter().skip(3).take(5).enumerate() {
        size |= usize::from(byte & 0x7f) << (7 * at);
        if *byte < 0x80 {
            break;
        }
    }
    size / 2
}
