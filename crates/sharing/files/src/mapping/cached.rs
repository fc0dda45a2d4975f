//! Takes the mapped files of a snapshot from the node's cache, and puts new ones into it.
//!
//! A file is cached under a hash of its row and of the *scope*: the rules, the values of their parameters, the client's needs
//! and the schema. The version is no part of that, so a commit costs only its new files.
//!
//! Each request marks the table's folders and its entries before it looks anything up. A cached file holds while no object
//! of the table was replaced or deleted since its mark, and no entry deleted. Where that is unknown, the cache is not used.

use super::Mapping;
use crate::cache::{ENTRIES, ENTRY_REFRESH, folder_of, stored_entry, unavailable};
use crate::mapped::{Basis, CachedFile, Mapped, Marks, NeededEntry, Publication, VectorSource};
use crate::source_file::{SourceFile, Vector};
use lakeport_metadata::index::is_table_metadata;
use lakeport_metadata::ranges::FolderMark;
use lakeport_object::BucketHandle;
use lakeport_sharing_policy::Rules;
use lakeport_table_read::{Error, FileBatch, ListingId, PublishedFiles, VirtualVector};
use lakeport_types::{BucketName, ReadView, TimestampMs};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A long response takes new marks this often, so that it notices a change as soon as a revocation.
const MARKS_KEPT: Duration = Duration::from_secs(1);

/// How long a request waits for marks before it goes on without the cache.
const MARKS_TIMEOUT: Duration = Duration::from_secs(2);

/// Of a table with more locations, the whole buckets are marked.
const LOCATIONS_MAX: usize = 16;

/// What one request validates cached files against.
pub(super) struct Validator {
    scope: blake3::Hash,
    snapshot: ListingId,
    marks: Arc<Marks>,
    /// The bucket keys that have decrypted an entry since the marks were taken.
    working_keys: Mutex<HashSet<Vec<u8>>>,
}

/// A request's last attempt to get a [`Validator`].
pub(super) struct Attempt {
    ended: Instant,
    validator: Option<Arc<Validator>>,
}

/// The place in the cache for a file that is being mapped.
pub(super) struct Vacancy {
    validator: Arc<Validator>,
    key: blake3::Hash,
}

/// The result of looking for one file in the cache.
#[allow(clippy::large_enum_variant, reason = "a box would cost each hit an allocation")]
pub(super) enum Lookup {
    /// `None` if the file has no rows for the recipient.
    Hit(Option<Mapped>),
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
    /// Looks for some files of the snapshot in the cache.
    pub(super) async fn look_up(&self, batch: &FileBatch, rows: &[usize]) -> Vec<Lookup> {
        let Some(validator) = self.validator().await else {
            return rows.iter().map(|_| Lookup::Miss(None)).collect();
        };
        let resources = &self.context.resources;
        let now = resources.cache.gateway.clock().wall();
        let mut lookups = Vec::with_capacity(rows.len());
        let mut n_entries = 0;
        for (key, at) in self.keys_of(&validator, batch, rows).into_iter().zip(rows) {
            let cached = resources.mappings.get(&key);
            if let Some(cached) = cached.filter(|cached| self.holds(cached, &validator, now))
                && self.can_decrypt(&cached.entry, &validator).await
            {
                n_entries += u64::from(!matches!(cached.entry, NeededEntry::None));
                let mut mapped = cached.mapped.as_deref().cloned();
                if let Some(mapped) = &mut mapped {
                    mapped.file.modified = batch.row(*at).modification_time();
                }
                lookups.push(Lookup::Hit(mapped));
            } else {
                let validator = Arc::clone(&validator);
                lookups.push(Lookup::Miss(Some(Vacancy { validator, key })));
            }
        }
        metrics::counter!("lakeport_sharing_rewrite_cache_hits_total").increment(n_entries);
        lookups
    }

    /// Caches what a file was mapped to, unless a later change of that would go unnoticed. `source` is `None` if the table's
    /// metadata has ruled the file out.
    pub(super) async fn remember(
        &self,
        vacancy: Vacancy,
        source: Option<&SourceFile>,
        mapped: Option<&Mapped>,
    ) -> Option<()> {
        let Vacancy { validator, key } = vacancy;
        let resources = &self.context.resources;
        let now = resources.cache.gateway.clock().wall();
        let mut written = now;
        let entry = match mapped.map(|mapped| &mapped.basis) {
            None | Some(Basis::Source) => NeededEntry::None,
            Some(Basis::Transient) => return None,
            Some(Basis::Entry { name, stored }) => {
                let stored = match stored {
                    Some(stored) => stored.clone(),
                    None => stored_entry(&resources.cache.head(ENTRIES, name).await.ok()??),
                };
                written = stored.written.min(now);
                let encrypted = |key_id| NeededEntry::Encrypted { name: name.clone(), key_id };
                stored.key_id.map_or(NeededEntry::Plaintext, encrypted)
            }
        };
        let mapped = mapped.map(|mapped| Mapped::new(mapped.file.clone(), mapped.content.clone()));
        let mut cached = CachedFile {
            mapped: mapped.map(Box::new),
            marks: Arc::clone(&validator.marks),
            life: now..TimestampMs(written.0.saturating_add(ENTRY_REFRESH.as_secs() * 1_000)),
            publication: Publication::Any,
            vector: VectorSource::Metadata,
            entry,
        };
        if let Some(source) = source {
            cached.publication = self.publication_of(source).await?;
            cached.vector = self.vector_source_of(source, &validator)?;
        }
        // This also rejects a file that was mapped from another object than its publication selects.
        self.holds(&cached, &validator, now).then(|| resources.mappings.insert(key, cached))
    }

    fn published_files(&self) -> Option<&PublishedFiles> {
        self.context.options.head.as_ref()?.files.as_ref()
    }

    /// Whether mapping the file again would give the same result.
    fn holds(&self, cached: &CachedFile, validator: &Validator, now: TimestampMs) -> bool {
        let marks = &validator.marks;
        let mut sources = marks.sources.iter().zip(&cached.marks.sources);
        let entries = marks.entries.as_ref().zip(cached.marks.entries.as_ref());
        let has_entry = matches!(cached.entry, NeededEntry::None)
            || entries.is_some_and(|(mark, earlier)| mark.has_no_deletes_since(earlier));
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
            VectorSource::Snapshot(id) => id == validator.snapshot,
        };
        sources.all(|(mark, earlier)| mark.is_unchanged_since(earlier))
            && cached.life.contains(&now)
            && has_entry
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

    /// Finds where a file's deleted rows are. `None` if changes of their object are not noted.
    fn vector_source_of(&self, file: &SourceFile, validator: &Validator) -> Option<VectorSource> {
        let table = &self.context.table;
        let location = match &file.deleted {
            Some(vector) => table.own_record(&vector.as_row()).ok()?,
            None => None,
        };
        match &location {
            None => Some(VectorSource::Metadata),
            Some(VirtualVector::Gathered { .. }) => {
                Some(VectorSource::Snapshot(validator.snapshot))
            }
            Some(stored @ VirtualVector::Stored { key, .. }) => {
                let key = stored.delta_object().map_or_else(|| key.clone(), |(_, key)| key);
                (!is_table_metadata(&key)).then_some(VectorSource::Object(table.files_view))
            }
        }
    }

    /// Hashes the scope with all that a mapping reads of each row.
    fn keys_of(
        &self,
        validator: &Validator,
        batch: &FileBatch,
        rows: &[usize],
    ) -> Vec<blake3::Hash> {
        // The files of an Iceberg table all have the time of the snapshot.
        let has_file_times = self.head.iceberg.is_none();
        let mut screening = self.head.screen.start();
        let mut encoding = Encoding::default();
        let mut keys = Vec::with_capacity(rows.len());
        for row in rows.iter().map(|at| batch.row(*at)) {
            encoding.0.clear();
            let modified = has_file_times.then(|| row.modification_time());
            (row.path(), row.size(), modified, row.stats(), Vector::of(&row)).hash(&mut encoding);
            (screening.dropped(&row) as u8).hash(&mut encoding);
            row.partition_values().for_each(|value| (false, value).hash(&mut encoding));
            row.tags().for_each(|tag| (true, tag).hash(&mut encoding));
            keys.push(blake3::keyed_hash(validator.scope.as_bytes(), &encoding.0));
        }
        keys
    }

    /// Hashes everything that decides the mapping of a file, except its row and what a [`CachedFile`] records.
    fn scope(&self) -> Result<blake3::Hash, Error> {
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

        let plan = &self.head;
        let iceberg = self.source.iceberg_facts()?.map(|facts| {
            let table = &facts.table;
            let flags = [facts.is_for_rewrite, facts.has_origins, facts.may_have_spark_times];
            (table.schema(facts.schema_id), table.partition_specs(), table.properties(), flags)
        });
        let schema = format!("{:?}", (&plan.source_metadata, iceberg, self.applies_vectors));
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
        let mut last = self.last_attempt.lock().await;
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
        let engine = &self.context.resources.cache.engine;
        let mut locations: BTreeSet<_> = self.context.table.all_locations().collect();
        if locations.len() > LOCATIONS_MAX {
            locations = locations.into_iter().map(|(bucket, _)| (bucket, "")).collect();
        }
        let mut sources = Vec::new();
        for (bucket, folder) in locations {
            let name = BucketName::new(bucket).map_err(unavailable)?;
            let bucket = engine.bucket(&name).await.map_err(unavailable)?;
            let Some(mark) = self.mark(&bucket, folder).await? else {
                return Ok(None);
            };
            sources.push(mark);
        }
        // Without it, the files that need no entry are still cached.
        let entries = self.mark_entries().await.ok().flatten();
        Ok(Some(Validator {
            scope: self.scope()?,
            snapshot: self.source.listing_id("deletes"),
            marks: Arc::new(Marks { sources, entries }),
            working_keys: Mutex::default(),
        }))
    }

    async fn mark_entries(&self) -> Result<Option<FolderMark>, Error> {
        let cache = &self.context.resources.cache;
        // A bucket that does not exist has no mark, so the store's first copies would not be cached.
        let bucket = if self.head.is_plain {
            Some(cache.bucket().await?)
        } else {
            cache.existing_bucket().await?
        };
        let folder = format!("{ENTRIES}{}", folder_of(&self.context.source));
        match bucket {
            Some(bucket) => self.mark(&bucket, folder.trim_end_matches('/')).await,
            None => Ok(None),
        }
    }

    async fn mark(&self, bucket: &BucketHandle, folder: &str) -> Result<Option<FolderMark>, Error> {
        let cache = &self.context.resources.cache;
        let group_of = |key: &str| cache.engine.group_of(bucket, key);
        let client = &**cache.gateway.metadata();
        FolderMark::read(client, bucket.id, folder, &group_of).await.map_err(unavailable)
    }
}
