//! The saved form of a mapped file.

use crate::mapped::{CachedFile, Mapped, NeededEntry, Publication, VectorSource};
use crate::marks::Marks;
use lakeport_types::{ReadView, TimestampMs};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// An object that a file was mapped from. It was the current one of its key.
#[derive(Serialize, Deserialize)]
pub(super) struct UsedObject {
    pub(super) bucket: String,
    pub(super) key: String,
    /// Its commit order.
    pub(super) identity: u64,
    /// Tells it from an object in an earlier bucket of the same name.
    pub(super) modified: TimestampMs,
}

/// A [`CachedFile`] that names its objects instead of its marks.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    /// Its key in the node's cache, in hexadecimal.
    pub(super) key: String,
    /// The data file, and then the objects that have its deletion vectors.
    pub(super) objects: Vec<UsedObject>,
    pub(super) life: Range<TimestampMs>,
    /// The lowest commit order of a publication that selects the data file, if the table is pinned or delayed.
    from_order: Option<u64>,
    entry: NeededEntry,
    mapped: Option<Mapped>,
}

impl Record {
    /// Whether a file is worth saving, because it holds for more than one snapshot or publication.
    pub(super) fn is_lasting(cached: &CachedFile) -> bool {
        matches!(
            (cached.publication, cached.vector),
            (Publication::Any, VectorSource::Metadata | VectorSource::Object(_))
                | (Publication::FromOrder(_), VectorSource::Metadata)
        )
    }

    /// The file must be [lasting](Self::is_lasting).
    pub(super) fn new(key: &blake3::Hash, cached: &CachedFile, objects: Vec<UsedObject>) -> Self {
        Self {
            key: key.to_hex().to_string(),
            objects,
            life: cached.life.clone(),
            from_order: match cached.publication {
                Publication::FromOrder(order) => Some(order),
                Publication::Any | Publication::At(_) => None,
            },
            entry: cached.entry.clone(),
            mapped: cached.mapped.as_deref().cloned(),
        }
    }

    /// Returns the file with its key. `marks` were taken before its objects were compared, and `files_view` is that of its scope.
    pub(super) fn into_cached(
        self,
        marks: &Arc<Marks>,
        files_view: ReadView,
    ) -> Option<(blake3::Hash, CachedFile)> {
        let has_vector = self.objects.len() > 1;
        let cached = CachedFile {
            mapped: self.mapped.map(Arc::new),
            marks: Arc::clone(marks),
            life: self.life,
            publication: self.from_order.map_or(Publication::Any, Publication::FromOrder),
            vector: if has_vector {
                VectorSource::Object(files_view)
            } else {
                VectorSource::Metadata
            },
            entry: self.entry,
        };
        Some((blake3::Hash::from_hex(&self.key).ok()?, cached))
    }
}
