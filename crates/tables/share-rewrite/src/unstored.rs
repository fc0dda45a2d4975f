//! Rewritten files while the cache can't be written.
//!
//! A query still rewrites each file, to learn its size and ETag, and the URL carries the entry. Whichever node gets the URL
//! repeats the rewrite. Small files stay in its memory, since clients read them in several ranges. Nothing goes to a
//! temporary file.

use crate::cache::Entry;
use crate::copies::{Job, Written, counted};
use crate::internal;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_checksum::s3::Md5;
use lakeport_table_read::{Body, Error, StoreError};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The largest file that is kept. A larger one is rewritten for each request.
const FILE_BYTES_MAX: u32 = 32 << 20;
/// Bytes of the files that are kept.
const KEPT_BYTES: u32 = 128 << 20;
/// The same with those that were evicted, and that slow clients are still reading.
const MEMORY_BYTES: usize = 192 << 20;
/// Bytes of the sizes, ETags and statistics that are remembered, so that a repeated query rewrites nothing.
const MEASURED_BYTES: u64 = 32 << 20;
/// Bytes of an item besides its file or statistics.
const ITEM_BYTES: u64 = 256;
/// Rewrites that go at the pace of a client. Each takes a thread of the table reader.
const STREAMS: usize = 2;
/// How long such a rewrite waits for its client to take a piece.
const STALL_MAX: Duration = Duration::from_secs(15);
/// The memory is freed when it was not used for this long.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// What a node keeps of the files that it could not store, by their ids.
pub(crate) struct Unstored {
    measured: Cache<String, Written, ByBytes>,
    files: Cache<String, Arc<Kept>, ByBytes>,
    memory: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    used: Mutex<Option<Instant>>,
}

struct Kept {
    etag: String,
    pieces: Vec<Bytes>,
    memory: OwnedSemaphorePermit,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<String, Written> for ByBytes {
    fn weight(&self, _: &String, Written { stats, .. }: &Written) -> u64 {
        ITEM_BYTES + stats.len() as u64
    }
}

impl Weighter<String, Arc<Kept>> for ByBytes {
    fn weight(&self, _: &String, kept: &Arc<Kept>) -> u64 {
        ITEM_BYTES + kept.memory.num_permits() as u64
    }
}

/// The part of `range` in a piece at `position`, which is moved past the piece.
fn part_of(piece: &Bytes, position: &mut u64, range: &Range<u64>) -> Bytes {
    let start = *position;
    *position += piece.len() as u64;
    let at = |n: u64| usize::try_from(n.saturating_sub(start)).unwrap_or(usize::MAX);
    piece.slice(at(range.start).min(piece.len())..at(range.end).min(piece.len()))
}

impl Unstored {
    pub(crate) fn new() -> Self {
        Self {
            measured: Cache::with_weighter(10_000, MEASURED_BYTES, ByBytes),
            // Few expected items give a single shard, which has room for the largest.
            files: Cache::with_weighter(32, KEPT_BYTES.into(), ByBytes),
            memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
            streams: Arc::new(Semaphore::new(STREAMS)),
            used: Mutex::new(None),
        }
    }

    pub(crate) fn clear(&self) {
        self.measured.clear();
        self.files.clear();
    }

    pub(crate) fn clear_if_idle(&self) {
        let idle = self.used.lock().take_if(|at| at.elapsed() > IDLE_MAX);
        if idle.is_some() {
            self.clear();
        }
    }

    /// A range of a file that is in memory.
    pub(crate) fn read(&self, id: &str, etag: &str, range: Range<u64>) -> Option<Body> {
        let kept = self.files.get(id).filter(|kept| kept.etag == etag)?;
        *self.used.lock() = Some(Instant::now());
        let mut position = 0;
        let parts = (0..kept.pieces.len())
            .map(move |at| part_of(&kept.pieces[at], &mut position, &range))
            .filter(|part| !part.is_empty());
        Some(stream::iter(parts).map(Ok).boxed())
    }
}

impl Job {
    /// What an entry would say of the file.
    pub(crate) async fn measure(self: &Arc<Self>) -> Result<Written, Error> {
        let rewriter = &self.context.rewriter;
        if let Some(known) = rewriter.unstored.measured.get(&self.id) {
            return Ok(known);
        }
        let _permit = rewriter.rewrites.acquire().await.map_err(internal)?;
        counted(Box::pin(self.rewrite_in_memory())).await
    }

    /// Keeps the file if there is room.
    async fn rewrite_in_memory(self: &Arc<Self>) -> Result<Written, Error> {
        let unstored = &self.context.rewriter.unstored;
        let (rewrite, mut pieces) = self.start();
        let collect = async move {
            let mut md5 = Md5::new();
            let mut size = 0;
            let mut all = Vec::new();
            while let Some(piece) = pieces.recv().await {
                md5.update(&piece);
                size += piece.len() as u64;
                if size <= u64::from(FILE_BYTES_MAX) { all.push(piece) } else { all.clear() }
            }
            (size, md5.finish().to_hex(), all)
        };
        let (stats, (size, etag, pieces)) = tokio::join!(rewrite, collect);
        let written = stats?.map_or_else(Written::default, |written| Written {
            size,
            etag: etag.clone(),
            ..written
        });
        *unstored.used.lock() = Some(Instant::now());
        unstored.measured.insert(self.id.clone(), written.clone());
        if !pieces.is_empty()
            && let Ok(size) = u32::try_from(size)
            && let Ok(memory) = Arc::clone(&unstored.memory).try_acquire_many_owned(size)
        {
            let kept = Kept { etag, pieces, memory };
            unstored.files.insert(self.id.clone(), Arc::new(kept));
        }
        Ok(written)
    }

    /// A range of the file that `entry` describes, without the cache. `None` if the rewrite gives other bytes.
    pub(crate) async fn read_unstored(
        self: &Arc<Self>,
        entry: &Entry,
        range: Range<u64>,
    ) -> Result<Option<Body>, Error> {
        let rewriter = &self.context.rewriter;
        let kept = || rewriter.unstored.read(&self.id, &entry.etag, range.clone());
        if entry.size <= u64::from(FILE_BYTES_MAX) {
            let _permit = rewriter.rewrites.acquire().await.map_err(internal)?;
            // Another range may have been first.
            if kept().is_none() {
                let Written { etag, .. } = counted(Box::pin(self.rewrite_in_memory())).await?;
                if etag != entry.etag {
                    return Ok(None);
                }
            }
        }
        match kept() {
            Some(body) => Ok(Some(body)),
            None => self.stream(entry.etag.clone(), range).await.map(Some),
        }
    }

    /// Sends a range while the file is rewritten. Its last piece waits until the ETag is known, so the body of other bytes
    /// than those that were listed never completes.
    pub(crate) async fn stream(
        self: &Arc<Self>,
        etag: String,
        range: Range<u64>,
    ) -> Result<Body, Error> {
        let streams = Arc::clone(&self.context.rewriter.unstored.streams);
        let permit = streams.acquire_owned().await.map_err(internal)?;
        let job = Arc::clone(self);
        let (sender, mut receiver) = mpsc::channel::<Bytes>(1);
        // In a task of its own: a client that stops reading must not keep the permit.
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            let (rewrite, mut pieces) = job.start();
            let forward = async move {
                let mut md5 = Md5::new();
                let mut position = 0;
                let mut last = None;
                while let Some(piece) = pieces.recv().await {
                    md5.update(&piece);
                    let part = part_of(&piece, &mut position, &range);
                    if !part.is_empty()
                        && let Some(earlier) = last.replace(part)
                    {
                        timeout(STALL_MAX, sender.send(earlier)).await.ok()?.ok()?;
                    }
                }
                last.filter(|_| md5.finish().to_hex() == etag)
            };
            let (rewritten, last) = tokio::join!(rewrite, forward);
            drop(permit);
            last.filter(|_| rewritten.is_ok())
        }));
        let last = stream::once(task).map(|last| {
            last.ok().flatten().ok_or_else(|| StoreError::Unavailable {
                what: "the file could not be rewritten with the bytes that were listed".to_owned(),
            })
        });
        let earlier = stream::poll_fn(move |context| receiver.poll_recv(context));
        Ok(earlier.map(Ok).chain(last).boxed())
    }
}
