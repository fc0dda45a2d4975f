//! What recipients get for a source file, and a node's cache of that.

use crate::entry::StoredEntry;
use crate::marks::Marks;
use lakeport_table_read::ListingId;
use lakeport_table_read::low_level::{VectorContent, ViewFile};
use lakeport_types::{ReadView, TimestampMs};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

/// Memory of a cached file besides its own fields and texts: its key, its slot in the cache, and its part of the marks.
const OVERHEAD_BYTES: usize = 192;

/// Memory of a typical cached file, for sizing the cache's index.
const TYPICAL_BYTES: u64 = 1_024;

/// Scopes of which a node remembers that it has loaded their saved mappings, with about 300 bytes each.
const LOADED_SCOPES_MAX: usize = 16_384;

/// Hexadecimal digits of each of the two hashes in the id of a listed file.
pub const ID_DIGITS: usize = 32;

/// A file for recipients.
#[derive(Clone, Serialize, Deserialize)]
pub struct Mapped {
    pub file: ViewFile,
    /// A hash of the file's bytes, which ends its id. The source file itself has none.
    pub content: Option<String>,
}

impl Mapped {
    /// `content` identifies the bytes of a generated file.
    pub(crate) fn new(file: ViewFile, content: Option<&str>) -> Self {
        let hash =
            |content: &str| blake3::hash(content.as_bytes()).to_hex()[..ID_DIGITS].to_owned();
        Self { file, content: content.map(hash) }
    }

    fn memory(&self) -> usize {
        let ViewFile { path, stats, partition_values, vector, .. } = &self.file;
        let values = partition_values
            .iter()
            .map(|pair| size_of_val(pair) + pair.0.len() + pair.1.as_ref().map_or(0, String::len));
        let vector = vector.as_ref().map_or(0, |vector| match &vector.content {
            VectorContent::Inline(text) | VectorContent::Virtual(text) => text.len(),
        });
        let content = self.content.as_ref().map_or(0, String::len);
        size_of::<Self>() + path.len() + stats.len() + values.sum::<usize>() + vector + content
    }
}

/// A file while it is being mapped.
#[derive(Default)]
pub(crate) struct Draft {
    pub(crate) file: ViewFile,
    /// Identifies the bytes of a generated file.
    pub(crate) content: Option<String>,
    pub(crate) basis: Basis,
}

/// What must still exist for a file to be listed in the same way again.
#[derive(Default)]
pub(crate) enum Basis {
    /// Only the table's metadata. No object was looked up.
    #[default]
    Metadata,
    /// Also the table's objects.
    Source,
    /// Also the entry with this name in the rewrite cache.
    Entry { name: String, stored: Option<StoredEntry> },
    /// The source is missing, or its entry could not be stored. The next query looks again.
    Transient,
}

/// The publications of a pinned or delayed table that select the object from which a file was mapped.
#[derive(Clone, Copy)]
pub(crate) enum Publication {
    /// The table is neither pinned nor delayed, or no object was looked at.
    Any,
    /// Those with at least this commit order, which is that of the key's newest object.
    FromOrder(u64),
    /// The one with the objects of this time.
    At(TimestampMs),
}

/// Where a file's deleted rows were read.
#[derive(Clone, Copy)]
pub(crate) enum VectorSource {
    /// In the table's metadata, if it has any.
    Metadata,
    /// In an object, which this view selected.
    Object(ReadView),
    /// In the delete files of this Iceberg snapshot.
    Snapshot(ListingId),
}

/// The entry that the URL of a cached file needs.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum NeededEntry {
    None,
    Plaintext,
    Encrypted { name: String, key_id: Vec<u8> },
}

/// The result of mapping one file, with the conditions under which it holds.
pub(crate) struct CachedFile {
    /// `None` if the file has no rows for the recipient.
    pub(crate) mapped: Option<Arc<Mapped>>,
    /// Taken before the file's objects and its entry were looked up.
    pub(crate) marks: Arc<Marks>,
    /// Wall-clock times. It ends when the entry is due to be written again.
    pub(crate) life: Range<TimestampMs>,
    pub(crate) publication: Publication,
    pub(crate) vector: VectorSource,
    pub(crate) entry: NeededEntry,
}

impl CachedFile {
    /// Whether its source objects and its entry are as they were when it was mapped.
    pub(crate) fn has_its_objects(&self, marks: &Marks) -> bool {
        marks.sources.are_unchanged_since(&self.marks.sources)
            && (matches!(self.entry, NeededEntry::None) || marks.have_all_entries_of(&self.marks))
    }
}

/// The marks under which the saved mappings of a scope were last loaded. It is locked during a load.
pub(crate) type LastLoad = Arc<tokio::sync::Mutex<Option<Arc<Marks>>>>;

#[derive(Clone)]
struct ByMemory;

impl Weighter<blake3::Hash, Arc<CachedFile>> for ByMemory {
    fn weight(&self, _: &blake3::Hash, file: &Arc<CachedFile>) -> u64 {
        let entry = match &file.entry {
            NeededEntry::Encrypted { name, key_id } => name.len() + key_id.len(),
            NeededEntry::None | NeededEntry::Plaintext => 0,
        };
        let mapped = file.mapped.as_deref().map_or(0, Mapped::memory);
        (OVERHEAD_BYTES + size_of::<CachedFile>() + mapped + entry) as u64
    }
}

/// The mapped files of a node, by a hash of their rules and of their rows in the table's metadata.
pub(crate) struct MappingCache {
    files: Cache<blake3::Hash, Arc<CachedFile>, ByMemory>,
    /// By scope.
    loads: Cache<blake3::Hash, LastLoad>,
}

impl MappingCache {
    pub(crate) fn new(bytes: u64) -> Self {
        let n_files = usize::try_from(bytes / TYPICAL_BYTES).unwrap_or(usize::MAX);
        Self {
            files: Cache::with_weighter(n_files.max(1), bytes, ByMemory),
            loads: Cache::new(LOADED_SCOPES_MAX),
        }
    }

    /// The most bytes that it holds.
    pub(crate) fn capacity(&self) -> u64 {
        self.files.capacity()
    }

    pub(crate) fn get(&self, key: &blake3::Hash) -> Option<Arc<CachedFile>> {
        self.files.get(key)
    }

    pub(crate) fn insert(&self, key: blake3::Hash, file: Arc<CachedFile>) {
        self.files.insert(key, file);
    }

    pub(crate) fn last_load(&self, scope: &blake3::Hash) -> LastLoad {
        let Ok(found) =
            self.loads.get_or_insert_with(scope, || Ok::<_, Infallible>(Arc::default()));
        found
    }

    pub(crate) fn clear(&self) {
        self.files.clear();
        self.loads.clear();
        self.report();
    }

    /// Publishes its size as a metric.
    pub(crate) fn report(&self) {
        metrics::gauge!("lakeport_sharing_snapshot_cache_bytes", "kind" => "mappings")
            .set(self.files.weight() as f64);
    }
}
