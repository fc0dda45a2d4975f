//! All deletes of a data file as one deletion vector.

use super::appends::AppendCache;
use super::deletes::{Applicable, DeleteFile, DeleteIndex, DeleteTarget, SetId, set_id};
use super::equality::{DeletedKeys, Found, KeyBytes, KeyColumns};
use super::fallbacks::Fallbacks;
use super::file_cache::DecodedFiles;
use super::file_schema::{Digest, digest};
use super::files::{Files, explain, explain_store};
use super::inventory::InventoryCaches;
use super::lookahead::{Levels, Lookahead, Timeline};
use super::positions::Positions;
use crate::error::Error;
use crate::limits::{
    DELETE_FILE_BYTES_MAX, DELETED_KEYS_BYTES_MAX, INLINE_VECTOR_BYTES_MAX, VECTOR_BYTES_MAX,
};
use bytes::Bytes;
use lakeport_iceberg_format::{DataFile, DeletedRows, ManifestFile};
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
    /// The delete files of one manifest.
    manifests: Cache<Digest, Arc<DeleteIndex>, ByMemory>,
    positions: Cache<String, Arc<Positions>, ByMemory>,
    vectors: Cache<Digest, Gathered, ByMemory>,
    /// `None` for one that exceeds a limit.
    timelines: Cache<Digest, Option<Arc<Timeline>>, ByMemory>,
    /// Bytes that deleted values take now, in all queries.
    keys: Arc<KeyBytes>,
    pub(super) inventories: InventoryCaches,
    pub(crate) appends: AppendCache,
    pub(super) decoded: Arc<DecodedFiles>,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<Digest, Arc<DeleteIndex>> for ByMemory {
    fn weight(&self, _: &Digest, index: &Arc<DeleteIndex>) -> u64 {
        index.memory() as u64 + 512
    }
}

impl Weighter<String, Arc<Positions>> for ByMemory {
    fn weight(&self, _: &String, positions: &Arc<Positions>) -> u64 {
        positions.memory() as u64 + 128
    }
}

impl Weighter<Digest, Option<Arc<Timeline>>> for ByMemory {
    fn weight(&self, _: &Digest, timeline: &Option<Arc<Timeline>>) -> u64 {
        timeline.as_deref().map_or(0, Timeline::memory) as u64 + 256
    }
}

impl Weighter<Digest, Gathered> for ByMemory {
    fn weight(&self, _: &Digest, gathered: &Gathered) -> u64 {
        let bytes = match gathered {
            Gathered::Nothing => 0,
            Gathered::Inline { text, .. } => text.len(),
            Gathered::Record { record, .. } => record.len(),
        };
        bytes as u64 + 128
    }
}

impl DeleteCaches {
    /// The parts together get three times `bytes`.
    pub(crate) fn new(bytes: u64) -> Self {
        Self {
            manifests: cache(bytes / 8),
            positions: cache(bytes / 4 * 3),
            vectors: cache(bytes / 4 * 3),
            timelines: cache(bytes / 8 * 3),
            keys: Arc::default(),
            inventories: InventoryCaches::new(bytes / 2),
            decoded: DecodedFiles::new(bytes / 2),
            appends: AppendCache::new(),
        }
    }

    /// As [`DeleteIndex::load`]. Versions share almost all manifests, so each is read only if it is not cached.
    pub(super) fn index(
        &self,
        files: &Files,
        manifests: &[ManifestFile],
        global_specs: &BTreeSet<i32>,
    ) -> Result<DeleteIndex, Error> {
        let mut all = DeleteIndex::default();
        for manifest in manifests.iter().filter(|m| m.has_deletes && !m.is_empty()) {
            let one = self.index_of_one(files, manifest, global_specs)?;
            all.append(&one)?;
        }
        Ok(all)
    }

    pub(super) fn index_of_one(
        &self,
        files: &Files,
        manifest: &ManifestFile,
        global_specs: &BTreeSet<i32>,
    ) -> Result<Arc<DeleteIndex>, Error> {
        let listed = (manifest.added_snapshot_id, manifest.spec_id, manifest.sequence_number);
        let name = digest(&(&files.table, files.revision(), &manifest.path, listed, global_specs));
        self.manifests.get_or_insert_with(&name, || {
            DeleteIndex::load(files, std::slice::from_ref(manifest), global_specs).map(Arc::new)
        })
    }

    /// The rows of a data file that its deletion vector and position deletes remove.
    pub(super) fn by_position(
        &self,
        files: &Files,
        target: &DeleteTarget<'_>,
        deletes: &Applicable,
    ) -> Result<DeletedRows, Error> {
        let mut rows = match &deletes.vector {
            Some(vector) => read_vector(files, vector)?,
            None => DeletedRows::default(),
        };
        for file in &deletes.positions {
            check_size(file)?;
            let read = || Positions::read(files, file).map(Arc::new);
            let positions = self.positions.get_or_insert_with(&*file.uri, read)?;
            if let Some(positions) = positions.of(target.uri) {
                rows |= positions;
            }
        }
        Ok(rows)
    }
}

/// Makes a cache with one shard, because a delete file may take a good part of it.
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

/// Gathers the deletes of data files of one table.
pub(super) struct Gatherer<'a> {
    files: &'a Files,
    columns: &'a KeyColumns,
    fallbacks: &'a Fallbacks,
    caches: &'a DeleteCaches,
    /// The deleted values that were used recently, the latest last.
    recent: VecDeque<(Digest, Arc<DeletedKeys>)>,
    /// Set if the vectors of other versions are wanted too.
    lookahead: Option<Lookahead>,
}

impl<'a> Gatherer<'a> {
    pub(super) fn new(
        files: &'a Files,
        columns: &'a KeyColumns,
        fallbacks: &'a Fallbacks,
        caches: &'a DeleteCaches,
    ) -> Self {
        Self { files, columns, fallbacks, caches, recent: VecDeque::new(), lookahead: None }
    }

    /// Sets or ends the lookahead. The values of the one before are dropped, since all queries share their budget.
    pub(super) fn set_lookahead(&mut self, lookahead: Option<Lookahead>) {
        self.recent.clear();
        self.lookahead = lookahead;
    }

    /// Drops the values that served only one version.
    pub(super) fn forget_version(&mut self) {
        self.recent.retain(|(_, keys)| keys.tells_ages_apart());
    }

    /// Returns what `deletes`, which are from `index`, take from a data file. With the statistics of the file, delete
    /// files that can't have anything of it are not read.
    pub(super) fn gather(
        &mut self,
        index: &DeleteIndex,
        target: &DeleteTarget<'_>,
        deletes: &Applicable,
        statistics: Option<&DataFile<'_>>,
    ) -> Result<Gathered, Error> {
        // One scan of the data file serves all siblings, so one of them stands for the others.
        let mut equalities = Vec::<&DeleteFile>::new();
        for file in &deletes.equalities {
            if !equalities.iter().any(|other| other.is_sibling(file))
                && statistics.is_none_or(|statistics| file.may_match(statistics, self.columns))
            {
                equalities.push(file);
            }
        }
        if deletes.vector.is_none() && deletes.positions.is_empty() && equalities.is_empty() {
            return Ok(Gathered::Nothing);
        }
        let all = deletes.vector.iter().chain(&deletes.positions).chain(&deletes.equalities);
        // A later commit may add another file under the same name.
        let data_file = (target.uri, target.sequence_number, self.fallbacks.mapping_digest);
        let caches = self.caches;
        caches.vectors.get_or_insert_with(&digest(&(data_file, set_id(all))), || {
            let mut rows = caches.by_position(self.files, target, deletes)?;
            for file in equalities {
                let own = set_id(deletes.equalities.iter().filter(|other| other.is_sibling(file)));
                let timeline = self.timeline(target, file, Some(own));
                rows |= &match timeline.and_then(|timeline| timeline.rows_of(own)) {
                    Some(known) => known,
                    None => self.search(target, file, &index.siblings(file), i64::MAX)?.rows,
                };
            }
            Gathered::new(rows, target.n_records)
        })
    }

    /// Whether an equality delete file of the lookahead's snapshot may remove a row that no older one does.
    pub(super) fn may_delete_more(&mut self, target: &DeleteTarget<'_>, file: &DeleteFile) -> bool {
        let timeline = self.timeline(target, file, None);
        timeline.is_none_or(|timeline| timeline.may_delete_more_at(file.sequence_number))
    }

    /// Returns the timeline of a data file for the siblings of `file`. None is made that would not answer for `wanted`.
    ///
    /// A failure only ends the lookahead: a version must not fail for the size or the damage of later delete files.
    fn timeline(
        &mut self,
        target: &DeleteTarget<'_>,
        file: &DeleteFile,
        wanted: Option<SetId>,
    ) -> Option<Arc<Timeline>> {
        let name = self.lookahead.as_ref()?.name_for(target)?;
        let name = digest(&(name, &file.columns, file.is_global(), self.fallbacks.mapping_digest));
        let caches = self.caches;
        if let Some(known) = caches.timelines.get(&name) {
            return known;
        }
        let mut lookahead = self.lookahead.take()?;
        let since = lookahead.since;
        let made = lookahead.siblings(self.files, caches, file).and_then(|siblings| {
            let levels = Levels::new(&siblings, target.sequence_number, since);
            if wanted.is_some_and(|wanted| levels.position(wanted).is_none()) {
                return Ok(None);
            }
            let make = || {
                let found = self.search(target, file, &siblings, since)?;
                Ok::<_, Error>(Some(Arc::new(Timeline::new(levels, found)?)))
            };
            caches.timelines.get_or_insert_with(&name, make)
        });
        if let Err(Error::Unsupported { .. }) = &made {
            caches.timelines.insert(name, None);
        }
        match &made {
            Ok(_) => self.lookahead = Some(lookahead),
            Err(error) => {
                tracing::debug!(%error, "each version's equality deletes need a scan");
                self.set_lookahead(None);
            }
        }
        made.ok().flatten()
    }

    /// Scans a data file for the values that the siblings of `file` delete.
    fn search(
        &mut self,
        target: &DeleteTarget<'_>,
        file: &DeleteFile,
        siblings: &[Arc<DeleteFile>],
        since: i64,
    ) -> Result<Found, Error> {
        let keys = self.keys(siblings, since)?;
        let told = self.fallbacks.told(target, file.columns.iter().copied(), self.columns);
        keys.find_by_worker(self.files, target, &file.columns, self.columns, &told)
    }

    /// Returns the values that these files delete. Files of one partition follow each other, or those of a few take
    /// turns, so the last ones are kept.
    fn keys(
        &mut self,
        siblings: &[Arc<DeleteFile>],
        since: i64,
    ) -> Result<Arc<DeletedKeys>, Error> {
        siblings.iter().try_for_each(|file| check_size(file))?;
        let name = digest(&(set_id(siblings), since));
        let known = self.recent.iter().position(|(n, _)| *n == name);
        let keys = match known.and_then(|at| self.recent.remove(at)) {
            Some((_, keys)) => keys,
            None => {
                let budget = Arc::clone(&self.caches.keys);
                Arc::new(DeletedKeys::read(self.files, siblings, since, self.columns, budget)?)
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

/// Reads a deletion vector that the table's writer made.
fn read_vector(files: &Files, file: &DeleteFile) -> Result<DeletedRows, Error> {
    let Some(blob) = file.vector.filter(|blob| blob.len <= VECTOR_BYTES_MAX) else {
        let what = format!("a deletion vector of more than {VECTOR_BYTES_MAX} bytes");
        return Err(Error::Unsupported { what });
    };
    let key = files.key(&file.uri)?;
    let range = blob.offset..blob.offset.saturating_add(blob.len);
    let record = files.read(key, range).map_err(explain_store)?;
    DeletedRows::from_blob(&record).map_err(|error| explain(&file.uri, error))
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
