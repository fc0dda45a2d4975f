//! Rewritten files while the cache can't be written.
//!
//! A query still rewrites each file, to learn its size and ETag, and the URL carries the entry. Whichever node gets the URL
//! repeats the rewrite. Small files stay in its memory, since clients read them in several ranges. Nothing goes to a
//! temporary file.

use crate::entry::{Entry, Written};
use crate::job::{Job, counted};
use crate::unstored::{Kept, part_of};
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_checksum::s3::Md5;
use lakeport_sharing_policy::internal;
use lakeport_table_read::{Body, Error, StoreError};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The largest file that is kept. A larger one is rewritten for each request.
const FILE_BYTES_MAX: u32 = 32 << 20;

/// How long such a rewrite waits for its client to take a piece.
const STALL_MAX: Duration = Duration::from_secs(15);

impl Job {
    /// Computes the size, ETag and statistics of the copy without storing it.
    pub async fn measure(self: &Arc<Self>) -> Result<Written, Error> {
        let resources = &self.context.resources;
        if let Some(known) = resources.unstored.measured.get(&self.id) {
            return Ok(known);
        }
        let _permit = resources.workers.rewrites.acquire().await.map_err(internal)?;
        counted(Box::pin(self.rewrite_in_memory())).await
    }

    /// Keeps the file if there is room.
    async fn rewrite_in_memory(self: &Arc<Self>) -> Result<Written, Error> {
        let unstored = &self.context.resources.unstored;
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
    pub async fn read_unstored(
        self: &Arc<Self>,
        entry: &Entry,
        range: Range<u64>,
    ) -> Result<Option<Body>, Error> {
        let resources = &self.context.resources;
        let kept = || resources.unstored.read(&self.id, &entry.etag, range.clone());
        if entry.size <= u64::from(FILE_BYTES_MAX) {
            let _permit = resources.workers.rewrites.acquire().await.map_err(internal)?;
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
    pub async fn stream(self: &Arc<Self>, etag: String, range: Range<u64>) -> Result<Body, Error> {
        let streams = Arc::clone(&self.context.resources.unstored.streams);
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
