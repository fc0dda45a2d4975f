//! All deletes of a data file as one deletion vector.

use super::appends::AppendCache;
use super::deletes::{Applicable, DeleteFile, DeleteIndex, DeleteTarget};
use super::equality::{DeletedKeys, KeyBytes, KeyColumns};
use super::fallbacks::Fallbacks;
use super::files::{Files, explain, explain_store};
use super::inventory::InventoryCaches;
use super::positions::Positions;
use crate::error::Error;
use crate::limits::{
    DELETE_FILE_BYTES_MAX, DELETED_KEYS_BYTES_MAX, INLINE_VECTOR_BYTES_MAX, VECTOR_BYTES_MAX,
};
use bytes::Bytes;
use lakeport_iceberg_format::{DataFile, DeletedRows};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use std::collections::{BTreeSet, VecDeque};
use std::hash::Hash;
use std::sync::Arc;

/// Vectors and delete files remembered, for sizing the indexes.
const REMEMBERED: usize = 10_000;

/// What a data file has lost, ready to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Gathered {
    Nothing,
    /// Few enough to stand in the line of the file.
    Inline {
        text: Arc<str>,
        len: usize,
        n_rows: u64,
    },
    /// A record to be fetched.
    Record {
        record: Bytes,
        n_rows: u64,
    },
}

/// Delete files, vectors and footers that were read or made before. Files never change, so what is remembered
/// of them holds for every snapshot.
pub(crate) struct DeleteCaches {
    positions: Cache<String, Arc<Positions>, ByMemory>,
    vectors: Cache<[u8; 32], Gathered, ByMemory>,
    /// Bytes that deleted values take now, in all queries.
    keys: Arc<KeyBytes>,
    pub(super) inventories: InventoryCaches,
    pub(crate) appends: AppendCache,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<String, Arc<Positions>> for ByMemory {
    fn weight(&self, _: &String, positions: &Arc<Positions>) -> u64 {
        positions.memory() as u64 + 128
    }
}

impl Weighter<[u8; 32], Gathered> for ByMemory {
    fn weight(&self, _: &[u8; 32], gathered: &Gathered) -> u64 {
        let bytes = match gathered {
            Gathered::Nothing => 0,
            Gathered::Inline { text, .. } => text.len(),
            Gathered::Record { record, .. } => record.len(),
        };
        bytes as u64 + 128
    }
}

impl DeleteCaches {
    /// Positions, vectors and manifests get `bytes` each.
    pub(crate) fn new(bytes: u64) -> Self {
        Self {
            positions: cache(bytes),
            vectors: cache(bytes),
            keys: Arc::default(),
            inventories: InventoryCaches::new(bytes),
            appends: AppendCache::new(),
        }
    }
}

/// In one piece: a delete file may take a good part of the whole.
fn cache<K: Eq + Hash, V: Clone>(bytes: u64) -> Cache<K, V, ByMemory>
where
    ByMemory: Weighter<K, V>,
{
    let options = OptionsBuilder::new()
        .estimated_items_capacity(REMEMBERED)
        .weight_capacity(bytes)
        .shards(1)
        .build();
    Cache::with_options(
        options.expect("size and weight are given"),
        ByMemory,
        DefaultHashBuilder::default(),
        DefaultLifecycle::default(),
    )
}

/// Gathers the deletes of data files of one snapshot.
pub(crate) struct Gatherer<'a> {
    pub(crate) files: &'a Files,
    pub(crate) index: &'a DeleteIndex,
    pub(crate) columns: &'a KeyColumns,
    pub(crate) caches: &'a DeleteCaches,
    /// Deleted values of the partitions that files were of before, the last one last.
    pub(crate) recent: RecentKeys,
}

/// Deleted values by the delete files that they are from.
pub(crate) type RecentKeys = VecDeque<([u8; 32], Arc<DeletedKeys>)>;

impl Gatherer<'_> {
    /// What `deletes` take from a data file. With the statistics of the file, delete files that can't
    /// have anything of it are not read.
    pub(crate) fn gather(
        &mut self,
        target: &DeleteTarget<'_>,
        deletes: &Applicable,
        statistics: Option<&DataFile<'_>>,
        fallbacks: &Fallbacks,
    ) -> Result<Gathered, Error> {
        let may_match = |file: &&Arc<DeleteFile>| {
            statistics.is_none_or(|statistics| file.may_match(statistics, self.columns))
        };
        let equalities: Vec<_> = deletes.equalities.iter().filter(may_match).collect();
        if deletes.vector.is_none() && deletes.positions.is_empty() && equalities.is_empty() {
            return Ok(Gathered::Nothing);
        }
        let name = name_of(target, deletes, fallbacks);
        let caches = self.caches;
        caches.vectors.get_or_insert_with(&name, || {
            let rows = self.rows(target, deletes, &equalities, fallbacks)?;
            Gathered::new(rows, target.n_records)
        })
    }

    /// What is deleted of a data file by the position of its rows.
    pub(crate) fn by_position(
        &self,
        target: &DeleteTarget<'_>,
        deletes: &Applicable,
    ) -> Result<DeletedRows, Error> {
        let mut rows = match &deletes.vector {
            Some(vector) => self.stored(vector)?,
            None => DeletedRows::default(),
        };
        for file in &deletes.positions {
            check_size(file)?;
            let read = || Positions::read(self.files, file).map(Arc::new);
            let positions = self.caches.positions.get_or_insert_with(&*file.uri, read)?;
            if let Some(positions) = positions.of(target.uri) {
                rows |= positions;
            }
        }
        Ok(rows)
    }

    fn rows(
        &mut self,
        target: &DeleteTarget<'_>,
        deletes: &Applicable,
        equalities: &[&Arc<DeleteFile>],
        fallbacks: &Fallbacks,
    ) -> Result<DeletedRows, Error> {
        let mut rows = self.by_position(target, deletes)?;
        let mut done: Vec<(&BTreeSet<i32>, bool)> = Vec::new();
        for file in equalities {
            // One look at the data file serves all deletes that compare the same columns.
            if done.contains(&(&file.columns, file.is_global())) {
                continue;
            }
            done.push((&file.columns, file.is_global()));
            let keys = self.keys(file)?;
            let told = fallbacks.told(target, file.columns.iter().copied(), self.columns);
            rows |= &keys.find_by_worker(self.files, target, &file.columns, self.columns, &told)?;
        }
        Ok(rows)
    }

    /// A deletion vector as the table's writer made it.
    fn stored(&self, file: &DeleteFile) -> Result<DeletedRows, Error> {
        let Some(blob) = file.vector.filter(|blob| blob.len <= VECTOR_BYTES_MAX) else {
            let what = format!("a deletion vector of more than {VECTOR_BYTES_MAX} bytes");
            return Err(Error::Unsupported { what });
        };
        let key = self.files.key(&file.uri)?;
        let range = blob.offset..blob.offset.saturating_add(blob.len);
        let record = self.files.read(key, range).map_err(explain_store)?;
        DeletedRows::from_blob(&record).map_err(|error| explain(&file.uri, error))
    }

    /// The values that are deleted by this file and its siblings. Files of one partition follow each
    /// other, or those of a few take turns, so the last ones are kept.
    fn keys(&mut self, file: &DeleteFile) -> Result<Arc<DeletedKeys>, Error> {
        let siblings = self.index.siblings(file);
        siblings.iter().try_for_each(|file| check_size(file))?;
        let mut name = blake3::Hasher::new();
        siblings.iter().for_each(|file| add_name(&mut name, file));
        let name = *name.finalize().as_bytes();
        let known = self.recent.iter().position(|(n, _)| *n == name);
        let keys = match known.and_then(|at| self.recent.remove(at)) {
            Some((_, keys)) => keys,
            None => {
                let budget = Arc::clone(&self.caches.keys);
                Arc::new(DeletedKeys::read(self.files, &siblings, self.columns, budget)?)
            }
        };
        self.recent.push_back((name, Arc::clone(&keys)));
        while self.recent.iter().map(|(_, keys)| keys.memory()).sum::<usize>()
            > DELETED_KEYS_BYTES_MAX
        {
            self.recent.pop_front();
        }
        Ok(keys)
    }
}

fn check_size(file: &DeleteFile) -> Result<(), Error> {
    if file.size <= DELETE_FILE_BYTES_MAX {
        return Ok(());
    }
    let what = format!("a delete file of more than {DELETE_FILE_BYTES_MAX} bytes");
    Err(Error::Unsupported { what })
}

/// Names what these deletes take from a data file, the same for every snapshot that has them all.
fn name_of(target: &DeleteTarget<'_>, deletes: &Applicable, fallbacks: &Fallbacks) -> [u8; 32] {
    let mut name = blake3::Hasher::new();
    let uri = target.uri;
    // A later commit may add another file under the same name.
    name.update(&target.sequence_number.to_le_bytes());
    name.update(&fallbacks.mapping_digest);
    name.update(&(uri.len() as u64).to_le_bytes());
    name.update(uri.as_bytes());
    let all = deletes.vector.iter().chain(&deletes.positions);
    all.chain(&deletes.equalities).for_each(|file| add_name(&mut name, file));
    *name.finalize().as_bytes()
}

fn add_name(name: &mut blake3::Hasher, file: &DeleteFile) {
    let offset = file.vector.map_or(0, |vector| vector.offset);
    for number in [offset, file.uri.len() as u64] {
        name.update(&number.to_le_bytes());
    }
    name.update(&file.sequence_number.to_le_bytes());
    name.update(file.uri.as_bytes());
}

impl Gathered {
    fn new(mut rows: DeletedRows, n_records: u64) -> Result<Self, Error> {
        // Deletes of rows that are not there count for nobody.
        rows.truncate(n_records);
        if rows.is_empty() {
            return Ok(Self::Nothing);
        }
        let n_rows = rows.len();
        let record = rows.to_blob();
        if record.len() as u64 > VECTOR_BYTES_MAX {
            let what = format!("a deletion vector of more than {VECTOR_BYTES_MAX} bytes");
            return Err(Error::Unsupported { what });
        }
        if record.len() > INLINE_VECTOR_BYTES_MAX {
            let record = record.into();
            return Ok(Self::Record { record, n_rows });
        }
        let inline = rows.to_inline();
        Ok(Self::Inline { text: inline.text.into(), len: inline.len, n_rows })
    }
}
