//! Copies missing versions, oldest first, and removes those that MinIO no longer has.

use super::attributes::{self, Attributes, BYPASS};
use super::inventory::check_imported;
use super::listing::{History, Listing};
use super::{Object, is_outdated, settle};
use crate::migrate::plan::Plan;
use crate::migrate::{Migration, status_of};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_checksum::s3::{Algorithm, Md5Digest};
use lakeport_client::ClientError;
use lakeport_client::progress::Progress;
use lakeport_client::s3::{Multipart, PART_BYTES, Request, Transfer, Version};
use lakeport_s3_format::import;
use reqwest::Method;
use reqwest::header::HeaderMap;

pub(super) struct Copier<'a> {
    run: &'a Migration,
    transfer: Transfer,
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
    copier
        .transfer
        .abort_uploads(&listing.bucket, "", |_, uploader| uploader == import::OWNER)
        .await?;
    let follow = |history: History| async move {
        check_imported(listing, &history)?;
        if listing.obstacle(&history).is_some() {
            return Ok(());
        }
        let path = listing.path(&history.key);
        let (stale, missing) = history.changes();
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

impl<'a> Copier<'a> {
    pub(super) fn new(run: &'a Migration, progress: Option<Progress>) -> Self {
        Self {
            run,
            transfer: Transfer::new(run.source.s3.clone(), run.target.s3.clone()),
            progress,
        }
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
                let (name, document) = attributes::legal_hold(false);
                attributes::update(s3, object, name, document).await.map_err(|_| error)?;
                s3.send(&delete).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    async fn copy_whole(&self, object: Object<'_>) -> Result<(), ClientError> {
        let size = object.version.size;
        let get = object.read(Method::GET)?.header("x-amz-checksum-mode", "ENABLED")?;
        let (headers, body, _memory) = self.transfer.download(&get, size).await?;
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
        let attributes = Attributes::read(&self.run.source.s3, object).await?;
        let complete = import_request(Method::POST, object)?;
        let get = object.read(Method::GET)?;
        let create = attributes.add_to(complete.clone())?;
        let parts =
            Multipart { get, size: object.version.size, path: object.path, create, complete };
        self.transfer.in_parts(parts, &|bytes| self.count(bytes)).await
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
