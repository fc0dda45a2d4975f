//! Uploads local files, large ones in parts. Memory holds [`AT_ONCE`] parts.

use super::{S3, path_of};
use crate::ClientError;
use crate::error::status_of;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use lakeport_table_read::Content;
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{MultipartId, ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Smallest part. Even on a slow line it takes less than the five minutes that a store may stay silent.
pub const PART_BYTES: u64 = 16 << 20;
/// Most parts of one object.
pub const PARTS_MAX: u64 = 10_000;
/// Parts in memory, and in flight, at a time.
const AT_ONCE: usize = 4;
/// Time to abort the unfinished uploads after a failure. The store may be unreachable.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Files on their way into a bucket.
struct Upload<'a> {
    s3: &'a S3,
    bucket: &'a str,
    client: AmazonS3,
    progress: &'a (dyn Fn(u64) + Sync),
    room: Semaphore,
    /// Multipart uploads that are not complete.
    open: Mutex<HashMap<Path, MultipartId>>,
}

impl S3 {
    /// Uploads files, and replaces objects that have their keys. `progress` gets the bytes of each finished request.
    pub async fn upload(
        &self,
        bucket: &str,
        files: &[(Content, String)],
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), ClientError> {
        let upload = Upload {
            s3: self,
            bucket,
            client: self.client(bucket)?,
            progress,
            room: Semaphore::new(AT_ONCE),
            open: Mutex::default(),
        };
        // By index: a closure over references would keep this future from being `Send`.
        let all = (0..files.len()).map(|at| upload.put_file(&files[at].0, &files[at].1));
        let all = stream::iter(all).buffer_unordered(AT_ONCE);
        let done: Result<(), ClientError> = all.try_collect().await;
        if done.is_err() {
            upload.abort().await;
        }
        done
    }
}

impl Upload<'_> {
    async fn put_file(&self, content: &Content, key: &str) -> Result<(), ClientError> {
        let size = content.size();
        let part_bytes = PART_BYTES.max(size.div_ceil(PARTS_MAX));
        if size <= part_bytes {
            let _room = self.room.acquire().await;
            let bytes = read(content, 0, size)?;
            self.s3.put(self.bucket, key, bytes, PutMode::Overwrite).await?;
            (self.progress)(size);
            return Ok(());
        }
        let path = &path_of(key)?;
        let created = self.client.create_multipart(path).await;
        let id = &created.map_err(|e| self.s3.explain(&e))?;
        self.open.lock().insert(path.clone(), id.clone());
        let starts = (0..size.div_ceil(part_bytes)).map(|n| n * part_bytes);
        let parts = starts.enumerate().map(|(index, start)| async move {
            let _room = self.room.acquire().await;
            let len = part_bytes.min(size - start);
            let bytes = read(content, start, len)?;
            let part = self.client.put_part(path, id, index, bytes.into()).await;
            let part = part.map_err(|e| self.s3.explain(&e))?;
            (self.progress)(len);
            Ok::<_, ClientError>(part)
        });
        let parts = stream::iter(parts).buffered(AT_ONCE).try_collect().await?;
        self.complete(path, id, parts, size).await?;
        self.open.lock().remove(path);
        Ok(())
    }

    async fn complete(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
        size: u64,
    ) -> Result<(), ClientError> {
        let Err(error) = self.client.complete_multipart(path, id, parts).await else {
            return Ok(());
        };
        // The object may exist all the same: an earlier try may have completed the upload, and `object_store` takes any
        // response for an error that has `SlowDown` or `InternalError` in it, even in the key.
        let error = self.s3.explain(&error);
        let may_exist = status_of(&error) == Some(200) || error.code() == "NoSuchUpload";
        if may_exist && self.client.head(path).await.is_ok_and(|object| object.size == size) {
            return Ok(());
        }
        Err(error)
    }

    /// Frees the parts of unfinished uploads, if the store responds. The error to report is the upload's own.
    async fn abort(&self) {
        let open = std::mem::take(&mut *self.open.lock());
        let abort = |(path, id)| self.client.abort_multipart(path, id);
        let aborts = future::join_all(open.iter().map(abort));
        let _ = tokio::time::timeout(ABORT_TIMEOUT, aborts).await;
    }
}

fn read(content: &Content, start: u64, len: u64) -> Result<Bytes, ClientError> {
    let read = content.read(start, len);
    read.map_err(|error| ClientError::local(content.file.path().display().to_string(), error))
}
