//! Loads the saved mappings of a scope into the node's cache.

use super::record::Record;
use super::scan::current_objects;
use super::segments::Segments;
use crate::context::Context;
use crate::marks::Marks;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use lakeport_fair_queue::Party;
use lakeport_table_read::{Error, ReadOnlyStore};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio_util::task::AbortOnDropHandle;

/// A request loads at most so many bytes for each file that it has missed: a query of a few files must not wait for the records
/// of a whole large table.
const BYTES_PER_MISS: u64 = 512 << 10;

const READS_AT_ONCE: usize = 8;

/// Loads the scope's saved mappings, unless the node has done so since the table's last change. `n_missed` counts the files that
/// the request has missed so far. Returns whether the cache may have gained files.
pub(crate) async fn load(
    context: &Arc<Context>,
    scope: blake3::Hash,
    marks: &Arc<Marks>,
    n_missed: &Arc<AtomicU64>,
) -> bool {
    let last_load = context.resources.mappings.last_load(&scope);
    if marks.entries.is_none()
        || last_load.try_lock().is_ok_and(|last| is_current(last.as_deref(), marks))
    {
        return false;
    }
    let context = Arc::clone(context);
    let marks = Arc::clone(marks);
    let n_missed = Arc::clone(n_missed);
    let work = async move {
        let mut last = last_load.lock().await;
        if is_current(last.as_deref(), &marks) {
            return true;
        }
        let is_loaded = load_valid(&context, &scope, &marks, &n_missed).boxed().await;
        let is_loaded = is_loaded.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to load the saved mappings of a table");
            // The next batch would wait for the same error.
            true
        });
        if is_loaded {
            *last = Some(marks);
        }
        is_loaded
    };
    // In a task of its own: a client that stops reading must not keep a lock that others wait for.
    let task = AbortOnDropHandle::new(tokio::spawn(Party::current().scope(work)));
    task.await.unwrap_or(false)
}

/// Whether the files that were loaded under earlier marks still hold.
fn is_current(earlier: Option<&Marks>, marks: &Marks) -> bool {
    earlier.is_some_and(|earlier| {
        marks.sources.are_unchanged_since(&earlier.sources) && marks.have_all_entries_of(earlier)
    })
}

/// Caches the saved files whose objects are unchanged. Returns `false` if the request has missed too few files for that.
async fn load_valid(
    context: &Context,
    scope: &blake3::Hash,
    marks: &Arc<Marks>,
    n_missed: &AtomicU64,
) -> Result<bool, Error> {
    let resources = &context.resources;
    let Some(segments) = Segments::find(context, scope).await? else {
        return Ok(true);
    };
    let mut listed = segments.list().await?;
    let mut bytes = 0;
    listed.retain(|segment| {
        let fits = bytes + segment.size <= resources.mappings.capacity();
        bytes += if fits { segment.size } else { 0 };
        fits
    });
    if listed.is_empty() {
        return Ok(true);
    }
    if bytes > n_missed.load(Relaxed).saturating_mul(BYTES_PER_MISS) {
        return Ok(false);
    }
    let _permit = resources.permits.mapping_loads.acquire(&Party::current(), 1).await;
    // Oldest first, so that the newest record of a file stays.
    let reads: Vec<_> = listed.iter().rev().map(|one| segments.read(one).boxed()).collect();
    let mut reads = stream::iter(reads).buffered(READS_AT_ONCE);
    let mut records = Vec::new();
    while let Some(segment) = reads.try_next().await? {
        records.extend(segment.records);
        tokio::task::yield_now().await;
    }
    let is_valid = validate(context.reader.table_store(), &records).await?;
    let mut n_loaded = 0;
    for (record, is_valid) in records.into_iter().zip(is_valid) {
        if is_valid && let Some((key, cached)) = record.into_cached(marks, context.table.files_view)
        {
            resources.mappings.insert(key, Arc::new(cached));
            n_loaded += 1;
        }
        tokio::task::coop::consume_budget().await;
    }
    resources.mappings.report();
    metrics::counter!("lakeport_sharing_saved_mappings_total", "event" => "loaded")
        .increment(n_loaded);
    Ok(true)
}

/// Tells for each record whether all its objects are still the current ones of their keys.
async fn validate(store: &ReadOnlyStore, records: &[Record]) -> Result<Vec<bool>, Error> {
    let mut used = Vec::with_capacity(records.len());
    for (at, record) in records.iter().enumerate() {
        used.extend(record.objects.iter().map(|object| (object, at)));
    }
    used.sort_unstable_by(|(a, _), (b, _)| (&a.bucket, &a.key).cmp(&(&b.bucket, &b.key)));
    let mut is_valid = vec![true; records.len()];
    let buckets: Vec<_> = used.chunk_by(|(a, _), (b, _)| a.bucket == b.bucket).collect();
    for in_bucket in buckets {
        let keys: Vec<&str> = in_bucket.iter().map(|(object, _)| object.key.as_str()).collect();
        let current = current_objects(store, &in_bucket[0].0.bucket, &keys).await?;
        for ((object, at), current) in in_bucket.iter().zip(current) {
            is_valid[*at] &= current == Some((object.identity, object.modified));
        }
    }
    Ok(is_valid)
}
