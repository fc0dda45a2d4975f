//! Copies missing versions, oldest first, and removes those that MinIO no longer has.

use super::attributes::{self, Attributes, BYPASS};
use super::inventory::check_imported;
use super::listing::{History, Listing};
use super::{Object, is_outdated, settle};
use crate::ClientError;
use crate::import::Progress;
use crate::migrate::plan::Plan;
use crate::migrate::{Migration, optional, status_of};
use crate::s3::{Element, PART_BYTES, PARTS_MAX, Request, Version, decode_key};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_checksum::s3::{Algorithm, Md5Digest};
use lakeport_s3_format::import;
use reqwest::Method;
use reqwest::header::HeaderMap;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Bodies in memory. A part of an object above 2.4 TiB is larger, and is alone.
const MEMORY_BYTES: u32 = 256 << 20;
/// Parts of one object in flight.
const PARTS_AT_ONCE: usize = 4;
/// How often a body is requested that breaks off.
const DOWNLOADS_MAX: usize = 3;

pub(super) struct Copier<'a> {
    run: &'a Migration,
    memory: Semaphore,
    progress: Option<Progress>,
}

pub(in crate::migrate) async fn copy(run: &Migration, plan: &Plan) -> Result<(), ClientError> {
    let total = plan.buckets.iter().map(|bucket| bucket.inventory.bytes_to_copy).sum();
    let copier = &Copier::new(run, Some(Progress::new(total, run.report.out)));
    let kept =
        plan.buckets.iter().map(|bucket| (&bucket.listing, bucket.inventory.changed.as_deref()));
    for (listing, changed) in plan.removed.iter().map(|listing| (listing, None)).chain(kept) {
        run.in_bucket(&listing.bucket, "copying", copy_bucket(copier, listing, changed)).await?;
    }
    Ok(())
}

async fn copy_bucket(
    copier: &Copier<'_>,
    listing: &Listing,
    changed: Option<&[History]>,
) -> Result<(), ClientError> {
    let run = copier.run;
    abort_uploads(run, listing).await?;
    let follow = |history: History| async move {
        check_imported(listing, &history)?;
        if listing.obstacle(&history).is_some() {
            return Ok(());
        }
        let (path, (stale, missing)) = (listing.path(&history.key), history.changes());
        let result = Box::pin(copier.replace(&path, &stale, missing)).await;
        settle(run, &path, "copying", result).await
    };
    let histories = match changed {
        Some(changed) => stream::iter(changed.iter().cloned().map(Ok)).boxed_local(),
        None => listing.histories(run),
    };
    histories.try_for_each_concurrent(run.parallel(), follow).await?;
    if !listing.is_in_source {
        run.target.s3.delete_bucket(&listing.bucket).await?;
    }
    Ok(())
}

/// Frees the parts that an interrupted run left. They are far fewer than a page.
async fn abort_uploads(run: &Migration, listing: &Listing) -> Result<(), ClientError> {
    let request = Request::new(Method::GET, &listing.bucket)
        .query("uploads", "")
        .query("encoding-type", "url");
    for upload in run.target.s3.fetch_xml(&request).await?.children {
        if upload.text_at("Initiator/ID") == import::OWNER
            && let Some(key) = decode_key(upload.text_at("Key"))
        {
            let abort = Request::new(Method::DELETE, &listing.path(&key));
            optional(
                run.target.s3.send(&abort.query("uploadId", upload.text_at("UploadId"))).await,
            )?;
        }
    }
    Ok(())
}

impl<'a> Copier<'a> {
    pub(super) fn new(run: &'a Migration, progress: Option<Progress>) -> Self {
        Self { run, memory: Semaphore::new(MEMORY_BYTES as usize), progress }
    }

    pub(super) async fn replace(
        &self,
        path: &str,
        stale: &[&Version],
        missing: &[Version],
    ) -> Result<(), ClientError> {
        let totals = &self.run.report.totals;
        for version in stale {
            self.remove(Object { path, version }).await?;
            totals.borrow_mut().removed_versions += 1;
        }
        for version in missing {
            let object = Object { path, version };
            let copied = match version.size {
                _ if version.is_marker => self
                    .run
                    .target
                    .s3
                    .send(&import_request(Method::DELETE, object)?)
                    .await
                    .map(drop),
                0..=PART_BYTES => self.copy_whole(object).await,
                _ => self.copy_in_parts(object).await,
            };
            // The comparison reports what remains to do.
            if copied.as_ref().is_err_and(is_outdated) {
                return Ok(());
            }
            copied?;
            totals.borrow_mut().copied_versions += 1;
        }
        Ok(())
    }

    /// The copy may still have a lock that was lifted in MinIO.
    async fn remove(&self, object: Object<'_>) -> Result<(), ClientError> {
        let s3 = &self.run.target.s3;
        let delete = object.request(Method::DELETE).header(BYPASS, "true")?;
        match s3.send(&delete).await {
            Err(error) if status_of(&error) == Some(403) => {
                attributes::update(s3, object, attributes::legal_hold(false))
                    .await
                    .map_err(|_| error)?;
                s3.send(&delete).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    async fn copy_whole(&self, object: Object<'_>) -> Result<(), ClientError> {
        let size = object.version.size;
        let _memory = self.reserve(size).await;
        let get = object.read(Method::GET)?.header("x-amz-checksum-mode", "ENABLED")?;
        let (headers, body) = self.download(&get, size).await?;
        let attributes = Attributes::of(&self.run.source.s3, object, &headers).await?;
        let mut put = attributes.add_to(import_request(Method::PUT, object)?)?;
        // The target verifies these against the bytes. The ETag of an encrypted object need not be its MD5.
        if let (None, Ok(md5)) =
            (&attributes.encryption, Md5Digest::parse_hex(&object.version.etag))
            && !object.is_folder()
        {
            put = put.header("content-md5", &md5.to_base64())?;
        }
        if let Some((name, value)) = full_checksum(&headers) {
            put = put.header(name, value)?;
        }
        self.run.target.s3.send(&put.body(body)).await?;
        self.count(size);
        Ok(())
    }

    async fn copy_in_parts(&self, object: Object<'_>) -> Result<(), ClientError> {
        let s3 = &self.run.target.s3;
        let attributes = Attributes::read(&self.run.source.s3, object).await?;
        let post = import_request(Method::POST, object)?;
        let created = s3.fetch_xml(&attributes.add_to(post.clone())?.query("uploads", "")).await?;
        let upload = created.text_at("UploadId");
        let part_bytes = PART_BYTES.max(object.version.size.div_ceil(PARTS_MAX));
        let parts = (0..object.version.size.div_ceil(part_bytes))
            .map(|at| self.copy_part(object, upload, at, part_bytes));
        let completed = async {
            let parts: Vec<Element> =
                stream::iter(parts).buffered(PARTS_AT_ONCE).try_collect().await?;
            let parts = Element::parent("CompleteMultipartUpload", parts).to_xml();
            s3.fetch_xml(&post.query("uploadId", upload).body(parts.into())).await.map(drop)
        }
        .await;
        if completed.as_ref().is_err_and(|error| error.exit_code() != 3) {
            // Otherwise the next run aborts it.
            let _ =
                s3.send(&Request::new(Method::DELETE, object.path).query("uploadId", upload)).await;
        }
        completed
    }

    async fn copy_part(
        &self,
        object: Object<'_>,
        upload: &str,
        index: u64,
        part_bytes: u64,
    ) -> Result<Element, ClientError> {
        let (start, number) = (index * part_bytes, (index + 1).to_string());
        let size = part_bytes.min(object.version.size - start);
        let _memory = self.reserve(size).await;
        let get = object
            .read(Method::GET)?
            .header("range", &format!("bytes={start}-{}", start + size - 1))?;
        let (_, body) = self.download(&get, size).await?;
        let put = Request::new(Method::PUT, object.path)
            .query("partNumber", &number)
            .query("uploadId", upload);
        let response = self.run.target.s3.send(&put.body(body)).await?;
        let etag = response.headers().get("etag").and_then(|etag| etag.to_str().ok());
        self.count(size);
        Ok(Element::parent(
            "Part",
            [Element::leaf("PartNumber", number), Element::leaf("ETag", etag.unwrap_or_default())],
        ))
    }

    async fn reserve(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(MEMORY_BYTES);
        self.memory.acquire_many(bytes).await.ok()
    }

    async fn download(
        &self,
        request: &Request,
        size: u64,
    ) -> Result<(HeaderMap, Bytes), ClientError> {
        for _ in 0..DOWNLOADS_MAX {
            let mut response = self.run.source.s3.send(request).await?;
            let mut body = Vec::with_capacity(usize::try_from(size).unwrap_or_default());
            while body.len() as u64 <= size
                && let Ok(Some(chunk)) = response.chunk().await
            {
                body.extend_from_slice(&chunk);
            }
            if body.len() as u64 == size {
                return Ok((std::mem::take(response.headers_mut()), body.into()));
            }
        }
        Err(ClientError::refused(
            500,
            "IncompleteBody",
            &format!("MinIO did not send the {size} bytes that it lists"),
        ))
    }

    fn count(&self, bytes: u64) {
        self.run.report.totals.borrow_mut().copied_bytes += bytes;
        if let Some(progress) = &self.progress {
            progress.add(bytes);
        }
    }
}

fn import_request(
    method: Method,
    Object { path, version }: Object<'_>,
) -> Result<Request, ClientError> {
    let request = Request::new(method, path)
        .header(import::MODIFIED, &version.modified_ms.to_string())?
        .header(import::VERSION_ID, &version.id)?;
    match version.etag.as_str() {
        "" => Ok(request),
        etag => request.header(import::ETAG, etag),
    }
}

/// The header with a checksum of all bytes. That of a multipart upload may be one of its parts' checksums.
fn full_checksum(headers: &HeaderMap) -> Option<(&'static str, &str)> {
    headers.iter().find_map(|(name, value)| {
        let algorithm =
            Algorithm::from_name(&name.as_str().strip_prefix("x-amz-checksum-")?.to_uppercase())?;
        Some((algorithm.header(), value.to_str().ok().filter(|value| !value.contains('-'))?))
    })
}
