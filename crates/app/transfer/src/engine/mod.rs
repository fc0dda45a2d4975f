//! The engine that copies objects between stores, for `table mirror`, `migrate minio` and `cp`.
//!
//! A small object costs one GET and one PUT, and a large one goes in [`parts`]. Retries, regions and credentials are the
//! S3 client's.
//!
//! **Invariants:** an object appears in the target only after its bytes were [verified](verify) against what the source
//! states of them. The bodies of all copies together take bounded memory.

mod parts;
mod source;
mod verify;
mod within;

pub use source::{is_unavailable, open_source, read};

use lakeport_client::ClientError;
use lakeport_client::s3::{Download, PART_BYTES, Request, S3};
use parking_lot::Mutex;
use reqwest::Method;
use reqwest::header::HeaderMap;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Bodies in memory. A part of an object above 2.4 TiB is larger, and is alone.
const MEMORY_BYTES: u32 = 256 << 20;

/// Two stores. Clones share their limits.
#[derive(Clone)]
pub struct Transfer {
    pub source: S3,
    pub target: S3,
    shared: Arc<Shared>,
}

struct Shared {
    parallel: usize,
    /// One permit for each object that is being copied.
    slots: Semaphore,
    /// One permit for each byte.
    memory: Semaphore,
    /// The IDs of the multipart uploads in progress.
    uploads: Mutex<HashSet<String>>,
}

/// The headers and size of an object in the source.
pub struct Head {
    pub headers: HeaderMap,
    pub size: u64,
}

/// Where a copy goes. Both requests name `BUCKET/KEY`, and their methods are ignored.
pub struct Destination {
    /// Has the headers that begin a multipart upload.
    pub create: Request,
    /// Has those that complete it. A single PUT gets the headers of both.
    pub complete: Request,
}

impl Head {
    fn of(download: &Download) -> Self {
        Self { headers: download.headers.clone(), size: download.meta.size }
    }

    pub fn is_in_parts(&self) -> bool {
        self.size > PART_BYTES
    }

    /// Empty if the header is absent.
    pub fn header(&self, name: &str) -> &str {
        header(&self.headers, name)
    }
}

/// Empty if the header is absent, or not ASCII.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The first word of the mark on every object that the mirror of the table in this folder of the target has written.
pub(crate) fn folder_mark(prefix: &str) -> String {
    blake3::hash(prefix.as_bytes()).to_hex()[..16].to_owned()
}

impl Transfer {
    /// At most `parallel` objects are copied at a time.
    pub fn new(source: S3, target: S3, parallel: usize) -> Self {
        let shared = Shared {
            parallel,
            slots: Semaphore::new(parallel),
            memory: Semaphore::new(MEMORY_BYTES as usize),
            uploads: Mutex::default(),
        };
        Self { source, target, shared: Arc::new(shared) }
    }

    /// Other stores, or other credentials, within the same limits.
    pub fn between(&self, source: S3, target: S3) -> Self {
        Self { source, target, shared: Arc::clone(&self.shared) }
    }

    pub fn parallel(&self) -> usize {
        self.shared.parallel
    }

    async fn reserve(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(MEMORY_BYTES);
        self.shared.memory.acquire_many(bytes).await.ok()
    }

    /// Copies the object that `get` reads to where `describe` says. Its `size` saves a large object one request. `count` gets
    /// the bytes that have arrived.
    pub async fn copy(
        &self,
        get: &Request,
        size: Option<u64>,
        describe: impl AsyncFnOnce(&Head) -> Result<Destination, ClientError>,
        count: &dyn Fn(u64),
    ) -> Result<(), ClientError> {
        let _slot = self.shared.slots.acquire().await;
        let is_large = size.is_some_and(|size| size > PART_BYTES);
        let checked = source::with_checksums(get)?;
        let first = checked.clone().with_method(if is_large { Method::HEAD } else { Method::GET });
        let mut download = self.source.download(&first, None).await?;
        let head = Head::of(&download);
        if head.is_in_parts() {
            drop(download);
            let destination = describe(&head).await?;
            return Box::pin(self.copy_in_parts(get, &head, destination, count)).await;
        }
        let _memory = self.reserve(head.size).await;
        if is_large {
            // A smaller object has replaced it.
            download = self.source.download(&checked, None).await?;
        }
        let received = source::receive(&self.source, &checked, download, PART_BYTES);
        let (head, body) = Box::pin(received).await?;
        let Destination { create, complete } = describe(&head).await?;
        let put = create.with_method(Method::PUT).with_headers(complete.headers());
        self.target.fetch(&put.body(body)).await?;
        count(head.size);
        Ok(())
    }
}
