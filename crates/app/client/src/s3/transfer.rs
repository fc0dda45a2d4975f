//! Copies objects from one store to another, in bounded memory.

use super::{Element, PART_BYTES, PARTS_MAX, Request, S3};
use crate::ClientError;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use reqwest::Method;
use reqwest::header::HeaderMap;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Bodies in memory. A part of an object above 2.4 TiB is larger, and is alone.
const MEMORY_BYTES: u32 = 256 << 20;
/// Parts of one object in flight.
const PARTS_AT_ONCE: usize = 4;
/// How often a body is requested that breaks off.
const DOWNLOADS_MAX: usize = 3;

pub struct Transfer {
    pub source: S3,
    pub target: S3,
    memory: Semaphore,
}

/// The requests that copy a large object.
pub struct Multipart<'a> {
    /// Reads it from the source.
    pub get: Request,
    pub size: u64,
    /// `BUCKET/KEY` in the target.
    pub path: &'a str,
    /// The POSTs that begin and end the upload, without their queries.
    pub create: Request,
    pub complete: Request,
}

impl Transfer {
    pub fn new(source: S3, target: S3) -> Self {
        Self { source, target, memory: Semaphore::new(MEMORY_BYTES as usize) }
    }

    /// The headers and the `size` bytes of a response of the source, and the memory that they take.
    pub async fn download(
        &self,
        get: &Request,
        size: u64,
    ) -> Result<(HeaderMap, Bytes, Option<SemaphorePermit<'_>>), ClientError> {
        let memory = self
            .memory
            .acquire_many(u32::try_from(size).unwrap_or(u32::MAX).min(MEMORY_BYTES))
            .await
            .ok();
        for _ in 0..DOWNLOADS_MAX {
            let mut response = self.source.send(get).await?;
            let mut body = Vec::with_capacity(usize::try_from(size).unwrap_or_default());
            while body.len() as u64 <= size
                && let Ok(Some(chunk)) = response.chunk().await
            {
                body.extend_from_slice(&chunk);
            }
            if body.len() as u64 == size {
                return Ok((std::mem::take(response.headers_mut()), body.into(), memory));
            }
        }
        let message = format!("the source did not send the {size} bytes that it lists");
        Err(ClientError::refused(500, "IncompleteBody", &message))
    }

    /// `count` gets the bytes of each part that has arrived.
    pub async fn in_parts(
        &self,
        object: Multipart<'_>,
        count: &dyn Fn(u64),
    ) -> Result<(), ClientError> {
        let Multipart { ref get, size, path, create, complete } = object;
        let created = self.target.fetch_xml(&create.query("uploads", "")).await?;
        let upload = created.text_at("UploadId");
        let part_bytes = PART_BYTES.max(size.div_ceil(PARTS_MAX));
        let copy_part = |index: u64| async move {
            let start = index * part_bytes;
            let number = (index + 1).to_string();
            let len = part_bytes.min(size - start);
            let get = get.clone().header("range", &format!("bytes={start}-{}", start + len - 1))?;
            let (_, body, _memory) = self.download(&get, len).await?;
            let put = Request::new(Method::PUT, path)
                .query("partNumber", &number)
                .query("uploadId", upload);
            let response = self.target.send(&put.body(body)).await?;
            let etag = response.headers().get("etag").and_then(|etag| etag.to_str().ok());
            count(len);
            let fields = [
                Element::leaf("PartNumber", number),
                Element::leaf("ETag", etag.unwrap_or_default()),
            ];
            Ok::<_, ClientError>(Element::parent("Part", fields))
        };
        let completed = async {
            let parts = stream::iter(0..size.div_ceil(part_bytes)).map(copy_part);
            let parts: Vec<Element> = parts.buffered(PARTS_AT_ONCE).try_collect().await?;
            let parts = Element::parent("CompleteMultipartUpload", parts).to_xml();
            self.target
                .fetch_xml(&complete.query("uploadId", upload).body(parts.into()))
                .await
                .map(drop)
        }
        .await;
        if completed.as_ref().is_err_and(|error| error.exit_code() != 3) {
            // Otherwise the next run aborts it.
            let _ = self
                .target
                .send(&Request::new(Method::DELETE, path).query("uploadId", upload))
                .await;
        }
        completed
    }

    /// Frees the parts that an interrupted run left. They are far fewer than a page. `is_own` gets a key and its uploader.
    pub async fn abort_uploads(
        &self,
        bucket: &str,
        prefix: &str,
        is_own: impl Fn(&str, &str) -> bool,
    ) -> Result<(), ClientError> {
        let request = Request::new(Method::GET, bucket)
            .query("uploads", "")
            .query("prefix", prefix)
            .query("encoding-type", "url");
        for upload in self.target.fetch_xml(&request).await?.children {
            if let Some(key) = super::decode_key(upload.text_at("Key"))
                && is_own(&key, upload.text_at("Initiator/ID"))
            {
                let abort = Request::new(Method::DELETE, &format!("{bucket}/{key}"));
                crate::error::optional(
                    self.target.send(&abort.query("uploadId", upload.text_at("UploadId"))).await,
                )?;
            }
        }
        Ok(())
    }
}
