//! Collects the files that a node has mapped, and saves them outside its requests.

use super::record::{Record, UsedObject};
use super::segments::{Segment, Segments};
use crate::cache::unavailable;
use crate::context::Context;
use crate::mapped::CachedFile;
use crate::source_file::SourceFile;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use lakeport_metadata::Freshness;
use lakeport_object::Sse;
use lakeport_table_read::{Error, StoreError, VirtualVector};
use lakeport_types::{ReadView, TimestampMs};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::Notify;

/// The feature level from which every node deletes saved mappings together with a table's entries.
const SAVED_MAPPINGS: u32 = 21;

/// Files that wait to be saved. Further ones are only cached in memory.
const WAITING_MAX: usize = 32_768;

const LOOKUPS_AT_ONCE: usize = 16;

/// Each save adds a segment to its scope. Once so many are small, the next save merges them.
const SMALL_SEGMENTS_MAX: usize = 8;
const SMALL_BYTES: u64 = 256 << 10;

/// A file that was just mapped.
pub(crate) struct Unsaved {
    pub(crate) context: Arc<Context>,
    pub(crate) source: SourceFile,
    /// Its key in the node's cache.
    pub(crate) key: blake3::Hash,
    pub(crate) cached: Arc<CachedFile>,
}

/// The files that a node has yet to save.
#[derive(Default)]
pub struct Saver {
    /// Each with its scope.
    waiting: Mutex<Vec<(blake3::Hash, Unsaved)>>,
    has_files: Notify,
}

impl Saver {
    pub(crate) fn add(&self, scope: blake3::Hash, file: Unsaved) {
        // Options that the owner only tries out have no table id.
        if file.context.options.table_id.is_none() || !Record::is_lasting(&file.cached) {
            return;
        }
        let mut waiting = self.waiting.lock();
        if waiting.len() < WAITING_MAX {
            waiting.push((scope, file));
            self.has_files.notify_one();
        }
    }

    /// Returns when there may be files to save.
    pub async fn wait_for_files(&self) {
        self.has_files.notified().await;
    }

    /// Saves the waiting files. They are dropped if the cache can't be written now, which is no error.
    pub fn save(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut scopes = HashMap::<blake3::Hash, Vec<Unsaved>>::new();
            let waiting = std::mem::take(&mut *self.waiting.lock());
            for (scope, file) in waiting {
                scopes.entry(scope).or_default().push(file);
            }
            let mut outcome = Ok(());
            for (scope, files) in scopes {
                match save_scope(&files[0].context, &scope, &files).await {
                    Err(Error::Store(StoreError::Unavailable { what })) => {
                        tracing::debug!(what, "failed to save the mappings of a table");
                    }
                    saved => outcome = outcome.and(saved),
                }
            }
            outcome
        })
    }
}

async fn save_scope(
    context: &Context,
    scope: &blake3::Hash,
    files: &[Unsaved],
) -> Result<(), Error> {
    let cache = &context.resources.cache;
    let view = cache.gateway.metadata().control(Freshness::Confirmed).await;
    if !view.map_err(unavailable)?.has_level(SAVED_MAPPINGS)? {
        return Ok(());
    }
    cache.check_space().await?;
    let Some(segments) = Segments::find_or_begin(context, scope).await? else {
        return Ok(());
    };
    let mut listed = segments.list().await?;
    // No node would load more.
    if listed.iter().map(|one| one.size).sum::<u64>() > context.resources.mappings.capacity() {
        return Ok(());
    }
    let lookups: Vec<_> = files.iter().map(|file| file.look_up().boxed()).collect();
    let found: Vec<_> = stream::iter(lookups).buffered(LOOKUPS_AT_ONCE).collect().await;
    // If nothing has changed since a file's own marks, it was mapped from these objects, and its entry is in this generation.
    let Some(marks) = cache.marks(&context.table, &context.source).await? else {
        return Ok(());
    };
    let mut collected = Collected::default();
    for (file, found) in files.iter().zip(found) {
        if let Some((objects, encryption)) = found.filter(|_| file.cached.has_its_objects(&marks)) {
            collected.add(encryption.as_ref(), Record::new(&file.key, &file.cached, objects));
        }
    }
    let n_new = collected.keys.len();
    if n_new == 0 {
        return Ok(());
    }
    listed.retain(|one| one.size < SMALL_BYTES);
    if listed.len() < SMALL_SEGMENTS_MAX {
        listed.clear();
    }
    for one in &listed {
        let Segment { encryption, records } = segments.read(one).await?;
        records.into_iter().for_each(|record| collected.add(encryption.as_ref(), record));
    }
    for segment in collected.segments {
        segments.write(segment).await?;
    }
    // An erasure in the meantime has not seen the new segments.
    if !Segments::find(context, scope).await?.is_some_and(|now| now.has_generation_of(&segments)) {
        listed = segments.list().await?;
    }
    segments.delete(&listed).await?;
    Box::pin(cache.erase_if_dropped(&context.source)).await?;
    metrics::counter!("lakeport_sharing_saved_mappings_total", "event" => "saved")
        .increment(n_new as u64);
    Ok(())
}

/// Records by their encryption. Of those with one key it keeps the first.
#[derive(Default)]
struct Collected {
    segments: Vec<Segment>,
    keys: HashSet<String>,
}

impl Collected {
    fn add(&mut self, encryption: Option<&Sse>, record: Record) {
        if !self.keys.insert(record.key.clone()) {
            return;
        }
        match self.segments.iter_mut().find(|segment| segment.encryption.as_ref() == encryption) {
            Some(segment) => segment.records.push(record),
            None => self
                .segments
                .push(Segment { encryption: encryption.cloned(), records: vec![record] }),
        }
    }
}

impl Unsaved {
    /// Finds the file's objects, and the encryption of its record, which is that of its entry. Returns `None` unless all of them
    /// are the current ones of their keys: a load sees no others.
    async fn look_up(&self) -> Option<(Vec<UsedObject>, Option<Sse>)> {
        let context = &self.context;
        let store = context.reader.table_store();
        let files_view = context.table.files_view;
        let found = context.find(&self.source).await.ok()?;
        let encryption =
            context.encryption_beside(&found.bucket, &found.object.key, found.identity);
        let encryption = encryption.await.ok()?;
        let mut objects = vec![UsedObject {
            bucket: found.bucket,
            key: found.object.key,
            identity: found.identity,
            modified: TimestampMs(found.modified_ms),
        }];
        for vector in self.source.deleted.iter().chain(&self.source.only) {
            let (bucket, key) = match context.table.own_record(&vector.as_row()).ok()? {
                None => continue,
                Some(VirtualVector::Stored { key, .. }) if vector.as_row().is_virtual => {
                    (context.table.bucket.clone(), key)
                }
                Some(location) => location.delta_object()?,
            };
            let facts = store.for_files(files_view).head(&bucket, &key).await.ok()?;
            objects.push(UsedObject {
                bucket,
                key,
                identity: facts.identity,
                modified: facts.modified,
            });
        }
        if files_view != ReadView::Live || context.options.head.is_some() {
            for object in &objects {
                if store.head(&object.bucket, &object.key).await.ok()?.identity != object.identity {
                    return None;
                }
            }
        }
        Some((objects, encryption))
    }
}
