//! Takes mapped files from the node's cache, and puts new ones into it.
//!
//! A file is cached under a hash of its row and of the *scope*: the rules, the values of their parameters, the client's needs
//! and the schema. The version is no part of that, so a commit costs only its new files.
//!
//! Each request marks the table's folders and its entries before it looks anything up. A cached file holds while no object
//! of the table was replaced or deleted since its mark, and no entry deleted. Where that is unknown, the cache is not used.

use super::Mapping;
use crate::cache::{ENTRIES, ENTRY_REFRESH, stored_entry};
use crate::mapped::{Basis, CachedFile, Mapped, NeededEntry, Publication, VectorSource};
use crate::marks::{MARKS_TIMEOUT, Marks};
use crate::plan::Plan;
use crate::saved::{self, Unsaved};
use crate::source_file::{SourceFile, Vector};
use lakeport_metadata::index::is_table_metadata;
use lakeport_sharing_policy::Rules;
use lakeport_table_read::{Error, FileAction, FileBatch, ListingId, PublishedFiles, VirtualVector};
use lakeport_types::{ReadView, TimestampMs};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A long response takes new marks this often, so that it notices a change as soon as a revocation.
const MARKS_KEPT: Duration = Duration::from_secs(1);

/// One request's use of the cache.
#[derive(Default)]
pub(super) struct CacheUse {
    last_attempt: tokio::sync::Mutex<Option<Attempt>>,
    /// The scope of each plan, by the plan's version.
    scopes: Mutex<BTreeMap<u64, blake3::Hash>>,
    /// The files that the node's memory has lacked.
    n_missed: Arc<AtomicU64>,
}

/// What one request validates cached files against.
struct Validator {
    /// `None` if the request lists commits.
    snapshot: Option<ListingId>,
    marks: Arc<Marks>,
    /// The bucket keys that have decrypted an entry since the marks were taken.
    working_keys: Mutex<HashSet<Vec<u8>>>,
}

/// A request's last attempt to get a [`Validator`].
struct Attempt {
    ended: Instant,
    validator: Option<Arc<Validator>>,
}

/// The place in the cache for a file that is being mapped.
pub(super) struct Vacancy {
    validator: Arc<Validator>,
    scope: blake3::Hash,
    key: blake3::Hash,
}

/// The result of looking for one file in the cache.
pub(super) enum Lookup {
    /// `None` if the file has no rows for the recipient.
    Hit(Option<Arc<Mapped>>),
    /// `None` if the cache is not used.
    Miss(Option<Vacancy>),
}

/// Collects the bytes of hashed values, because BLAKE3 is faster on one slice than on many small ones.
#[derive(Default)]
struct Encoding(Vec<u8>);

impl Hasher for Encoding {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.0)
    }
}

impl Mapping {
    /// Looks for some files of a batch in the node's memory, and then among the saved mappings.
    pub(super) async fn look_up(
        &self,
        version: u64,
        action: Option<FileAction>,
        batch: &FileBatch,
        rows: &[usize],
    ) -> Vec<Lookup> {
        // The version is no part of a cached file's key.
        let depends_on_version = self.unchanged.compares(version)
            || (action.is_some() && self.erased.covers_changes(version));
        let scope = self.scope_at(version).filter(|_| !depends_on_version);
        let Some((scope, validator)) = scope.zip(self.validator().await) else {
            return rows.iter().map(|_| Lookup::Miss(None)).collect();
        };
        let keys = self.keys_of(&scope, version, action, batch, rows);
        let mut found = self.find_cached(&keys, &validator).await;
        let n_missed = found.iter().filter(|cached| cached.is_none()).count();
        if n_missed > 0 {
            let total = &self.cache_use.n_missed;
            total.fetch_add(n_missed as u64, Relaxed);
            if Box::pin(saved::load(&self.context, scope, &validator.marks, total)).await {
                found = self.find_cached(&keys, &validator).await;
            }
        }
        let with_entry =
            found.iter().flatten().filter(|one| !matches!(one.entry, NeededEntry::None));
        metrics::counter!("lakeport_sharing_rewrite_cache_hits_total")
            .increment(with_entry.count() as u64);
        let lookup = |(cached, key): (Option<Arc<CachedFile>>, blake3::Hash)| match cached {
            Some(cached) => Lookup::Hit(cached.mapped.clone()),
            None => Lookup::Miss(Some(Vacancy { validator: Arc::clone(&validator), scope, key })),
        };
        found.into_iter().zip(keys).map(lookup).collect()
    }

    /// Returns for each key the file in the node's memory, if that still holds.
    async fn find_cached(
        &self,
        keys: &[blake3::Hash],
        validator: &Validator,
    ) -> Vec<Option<Arc<CachedFile>>> {
        let resources = &self.context.resources;
        let now = resources.cache.gateway.clock().wall();
        let mut found = Vec::with_capacity(keys.len());
        for key in keys {
            if let Some(cached) = resources.mappings.get(key)
                && self.holds(&cached, validator, now)
                && self.can_decrypt(&cached.entry, validator).await
            {
                found.push(Some(cached));
            } else {
                found.push(None);
            }
        }
        found
    }

    /// Caches what a file was mapped to, unless a later change of that would go unnoticed. `source` is `None` if the table's
    /// metadata has ruled the file out.
    pub(super) async fn remember(
        &self,
        vacancy: Vacancy,
        source: Option<SourceFile>,
        mapped: Option<Arc<Mapped>>,
        basis: Basis,
    ) -> Option<()> {
        let Vacancy { validator, scope, key } = vacancy;
        let resources = &self.context.resources;
        let now = resources.cache.gateway.clock().wall();
        let mut written = now;
        let needed_lookups = !matches!(basis, Basis::Metadata);
        let entry = match mapped.as_ref().and(Some(basis)) {
            None | Some(Basis::Metadata | Basis::Source) => NeededEntry::None,
            Some(Basis::Transient) => return None,
            Some(Basis::Entry { name, stored }) => {
                let stored = match stored {
                    Some(stored) => stored,
                    None => stored_entry(&resources.cache.head(ENTRIES, &name).await.ok()??),
                };
                written = stored.written.min(now);
                let encrypted = |key_id| NeededEntry::Encrypted { name, key_id };
                stored.key_id.map_or(NeededEntry::Plaintext, encrypted)
            }
        };
        let mut cached = CachedFile {
            mapped,
            marks: Arc::clone(&validator.marks),
            life: now..TimestampMs(written.0.saturating_add(ENTRY_REFRESH.as_secs() * 1_000)),
            publication: Publication::Any,
            vector: VectorSource::Metadata,
            entry,
        };
        if let Some(source) = &source {
            cached.publication = self.publication_of(source).await?;
            cached.vector = self.vector_source_of(source, &validator)?;
        }
        // This also rejects a file that was mapped from another object than its publication selects.
        if !self.holds(&cached, &validator, now) {
            return None;
        }
        let cached = Arc::new(cached);
        resources.mappings.insert(key, Arc::clone(&cached));
        if let Some(source) = source.filter(|_| needed_lookups) {
            let context = Arc::clone(&self.context);
            self.copier.saver.add(scope, Unsaved { context, source, key, cached });
        }
        Some(())
    }

    fn published_files(&self) -> Option<&PublishedFiles> {
        self.context.options.head.as_ref()?.files.as_ref()
    }

    /// Whether mapping the file again would give the same result.
    fn holds(&self, cached: &CachedFile, validator: &Validator, now: TimestampMs) -> bool {
        let files = self.published_files();
        let is_published = match cached.publication {
            Publication::Any => true,
            Publication::FromOrder(order) => {
                files.and_then(|files| files.order.as_ref()).is_some_and(|bound| order <= bound.1)
            }
            Publication::At(time) => files.is_some_and(|files| files.time.to == time),
        };
        let has_vector = match cached.vector {
            VectorSource::Metadata => true,
            VectorSource::Object(view) => view == self.context.table.files_view,
            VectorSource::Snapshot(id) => Some(id) == validator.snapshot,
        };
        cached.has_its_objects(&validator.marks)
            && cached.life.contains(&now)
            && is_published
            && has_vector
    }

    /// Whether an entry's key still works. Its statistics are values of the table, so they must end with that key. One entry
    /// is read for each key.
    async fn can_decrypt(&self, entry: &NeededEntry, validator: &Validator) -> bool {
        let NeededEntry::Encrypted { name, key_id } = entry else {
            return true;
        };
        if validator.working_keys.lock().contains(key_id) {
            return true;
        }
        let Ok(Some((entry, _))) = Box::pin(self.context.resources.cache.entry(name)).await else {
            return false;
        };
        validator.working_keys.lock().extend(entry.stored.and_then(|stored| stored.key_id));
        true
    }

    /// Finds the publications that select a file's object. `None` if changes of the object are not noted, or if only a
    /// fallback of [`PublishedFiles::find`] has one: those change with the time.
    async fn publication_of(&self, file: &SourceFile) -> Option<Publication> {
        let (bucket, key) = file.locate(&self.context.table).ok()?;
        if is_table_metadata(&key) {
            return None;
        }
        let Some(files) = self.published_files() else {
            return Some(Publication::Any);
        };
        let store = self.context.reader.table_store();
        if files.order_in(&bucket).is_some() {
            let newest = ReadView::UpTo { order: u64::MAX, removed_after: files.time.from };
            let found = store.with_view(newest).head(&bucket, &key).await.ok()?;
            Some(Publication::FromOrder(found.identity))
        } else {
            store.with_view(files.time.view()).head(&bucket, &key).await.ok()?;
            Some(Publication::At(files.time.to))
        }
    }

    /// Finds where a file's deletion vectors are. `None` if changes of them would go unnoticed.
    fn vector_source_of(&self, file: &SourceFile, validator: &Validator) -> Option<VectorSource> {
        let table = &self.context.table;
        let mut source = VectorSource::Metadata;
        for vector in file.deleted.iter().chain(&file.only) {
            match &table.own_record(&vector.as_row()).ok()? {
                None => {}
                // Only the file of a commit can have two vectors.
                Some(VirtualVector::Gathered { .. }) => {
                    return validator.snapshot.map(VectorSource::Snapshot);
                }
                Some(stored @ VirtualVector::Stored { key, .. }) => {
                    let key = stored.delta_object().map_or_else(|| key.clone(), |(_, key)| key);
                    if is_table_metadata(&key) {
                        return None;
                    }
                    source = VectorSource::Object(table.files_view);
                }
            }
        }
        Some(source)
    }

    /// Hashes the scope with all that a mapping reads of each row.
    fn keys_of(
        &self,
        scope: &blake3::Hash,
        version: u64,
        action: Option<FileAction>,
        batch: &FileBatch,
        rows: &[usize],
    ) -> Vec<blake3::Hash> {
        // The files of an Iceberg table all have the time of the snapshot.
        let has_file_times = self.head.iceberg.is_none();
        // A file that a commit adds is mapped as that of a snapshot.
        let kind = action.unwrap_or(FileAction::Add) as u8;
        let mut screening = self.plan_of(version).screen.start();
        let mut encoding = Encoding::default();
        let mut keys = Vec::with_capacity(rows.len());
        for row in rows.iter().map(|at| batch.row(*at)) {
            encoding.0.clear();
            let modified = has_file_times.then(|| row.modification_time());
            (row.path(), row.size(), modified, row.stats(), Vector::of(&row)).hash(&mut encoding);
            let opposite = self.pairs.opposite(version, action, row.path());
            (kind, opposite.is_some()).hash(&mut encoding);
            opposite.iter().for_each(|vector| vector.hash(&mut encoding));
            (screening.dropped(&row) as u8).hash(&mut encoding);
            row.partition_values().for_each(|value| (false, value).hash(&mut encoding));
            row.tags().for_each(|tag| (true, tag).hash(&mut encoding));
            keys.push(blake3::keyed_hash(scope.as_bytes(), &encoding.0));
        }
        keys
    }

    /// Returns the scope of the files of a version.
    fn scope_at(&self, version: u64) -> Option<blake3::Hash> {
        let plan = self.plan_of(version);
        let mut scopes = self.cache_use.scopes.lock();
        if let Some(scope) = scopes.get(&plan.version) {
            return Some(*scope);
        }
        Some(*scopes.entry(plan.version).or_insert(self.scope(plan).ok()?))
    }

    /// Hashes everything that decides the mapping of a file, except its row and what a [`CachedFile`] records.
    fn scope(&self, plan: &Plan) -> Result<blake3::Hash, Error> {
        let context = &self.context;
        // A new field does not compile until it is hashed, or is known not to matter.
        let Rules {
            options,
            table_id,
            arguments,
            mask_key,
            head,
            is_for_iceberg,
            has_variant_structs,
            needs_partitions,
            avoids_int96,
            needs,
            withholds_deleted,
            // Promises decide the table's view of files, which is hashed below.
            promised: _,
            // The history's secret is the key of the hash.
            share_history: _,
        } = &context.options;
        let flags = [
            is_for_iceberg,
            has_variant_structs,
            needs_partitions,
            avoids_int96,
            withholds_deleted,
        ];
        let is_reference = head.as_ref().map(|head| head.is_reference);
        let rules = format!("{:?}", (options, table_id, arguments, needs, flags, is_reference));

        let published = self.published_files();
        let mut files_view = context.table.files_view;
        // The view of a pinned or delayed table changes with each publication, and does not select its data files.
        if published.is_some() && files_view != ReadView::Live {
            files_view = ReadView::WITH_RETAINED;
        }
        let published =
            published.map(|files| (files.order.as_ref().map(|bound| &bound.0), files.time.from));
        let table = context.table.with_views(ReadView::Live, files_view);
        let objects = format!("{:?}", (&context.source, table, published));

        let iceberg = self.source.iceberg_facts()?.map(|facts| {
            let table = &facts.table;
            let flags = [facts.is_for_rewrite, facts.has_origins, facts.may_have_spark_times];
            (table.schema(facts.schema_id), table.partition_specs(), table.properties(), flags)
        });
        let form = [self.applies_vectors, self.keeps_table(), plan.checks_layout];
        let schema = format!("{:?}", (&plan.source_metadata, iceberg, form));
        let fingerprint = plan.fingerprint_with_conditions();
        let mask_key = mask_key.as_ref().map_or(&[0; 32], |key| key.expose());
        Ok(context.hash(&[
            b"mapping",
            rules.as_bytes(),
            mask_key,
            objects.as_bytes(),
            schema.as_bytes(),
            fingerprint.as_bytes(),
            &plan.screen.key,
        ]))
    }

    /// Returns `None` if the cache can't be used now.
    async fn validator(&self) -> Option<Arc<Validator>> {
        let mut last = self.cache_use.last_attempt.lock().await;
        if let Some(last) = last.as_ref().filter(|last| last.ended.elapsed() < MARKS_KEPT) {
            return last.validator.clone();
        }
        let made = timeout(MARKS_TIMEOUT, Box::pin(self.new_validator())).await;
        let validator = match made.unwrap_or(Err(Error::Deadline)) {
            Ok(validator) => validator.map(Arc::new),
            Err(error) => {
                tracing::debug!(%error, "mapping the files of a table without the cache");
                None
            }
        };
        *last = Some(Attempt { ended: Instant::now(), validator: validator.clone() });
        validator
    }

    async fn new_validator(&self) -> Result<Option<Validator>, Error> {
        let context = &self.context;
        let cache = &context.resources.cache;
        // A bucket that does not exist has no mark, so the store's first copies would not be cached.
        if self.head.is_plain
            && let Err(error) = cache.bucket().await
        {
            tracing::debug!(%error, "failed to create the rewrite cache");
        }
        let marks = cache.marks(&context.table, &context.source).await?;
        Ok(marks.map(|marks| Validator {
            snapshot: self.is_of_snapshot.then(|| self.source.listing_id("deletes")),
            marks: Arc::new(marks),
            working_keys: Mutex::default(),
        }))
    }
}
