//! Copies an object as it is. Within one store, that store copies it, and no byte passes through the client.

use super::parts::{PARTS_AT_ONCE, Upload, part, ranges};
use super::{Destination, Head, Transfer};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::ClientError;
use lakeport_client::error::status_of;
use lakeport_client::s3::Request;
use lakeport_client::store::encode_path;
use reqwest::Method;
use std::ops::Range;

/// The largest source of `CopyObject`.
const COPY_BYTES_MAX: u64 = 5 << 30;
/// A store copies such a part in far less than the five minutes that it may stay silent.
const PART_COPY_BYTES: u64 = 256 << 20;
/// The headers that describe an object's content, besides its user metadata.
const KEPT: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// The destination at `path` of a copy that has the headers and user metadata of its source.
fn like(head: &Head, path: &str) -> Destination {
    let kept = head.headers.iter().filter(|(name, _)| {
        KEPT.contains(&name.as_str()) || name.as_str().starts_with("x-amz-meta-")
    });
    let complete = Request::new(Method::PUT, path);
    Destination { create: complete.clone().with_headers(kept), complete }
}

impl Transfer {
    /// Copies `from` to `to`, both `BUCKET/KEY`, with its headers and user metadata. `count` gets the bytes that have arrived.
    pub async fn copy_object(
        &self,
        from: &str,
        size: u64,
        to: &str,
        count: &dyn Fn(u64),
    ) -> Result<(), ClientError> {
        if self.source.store().url() == self.target.store().url() {
            match Box::pin(self.copy_within(from, size, to, count)).await {
                // The target's key may not read the object or its tags, or the store can't copy.
                Err(error) if matches!(status_of(&error), Some(403 | 501)) => {}
                done => return done,
            }
        }
        let get = Request::new(Method::GET, from);
        Box::pin(self.copy(&get, Some(size), async |head: &Head| Ok(like(head, to)), count)).await
    }

    async fn copy_within(
        &self,
        from: &str,
        size: u64,
        to: &str,
        count: &dyn Fn(u64),
    ) -> Result<(), ClientError> {
        let _slot = self.shared.slots.acquire().await;
        let source = &encode_path(&format!("/{from}"));
        let read_head = async || {
            let found = self.source.download(&Request::new(Method::HEAD, from), None).await;
            found.map(|found| Head::of(&found))
        };
        if size <= COPY_BYTES_MAX {
            let mut put = Request::new(Method::PUT, to);
            if from == to {
                // S3 refuses a copy onto itself unless it states the metadata.
                put = like(&read_head().await?, to).create;
                put = put.header("x-amz-metadata-directive", "REPLACE")?;
            }
            match self.target.fetch_xml(&put.header("x-amz-copy-source", source)?).await {
                Err(error) if error.code() == "EntityTooLarge" => {}
                done => return done.map(|_| count(size)),
            }
        }
        let head = &read_head().await?;
        let write = async |upload: &Upload<'_>| {
            let copy_part = |(number, range): (u64, Range<u64>)| async move {
                let bytes = format!("bytes={}-{}", range.start, range.end - 1);
                let put = upload
                    .put(number)
                    .header("x-amz-copy-source", source)?
                    .header("x-amz-copy-source-if-match", head.header("etag"))?
                    .header("x-amz-copy-source-range", &bytes)?;
                let copied = self.target.fetch_xml(&put).await?;
                count(range.end - range.start);
                Ok::<_, ClientError>(part(number, copied.text_at("ETag")))
            };
            let copies = stream::iter(ranges(head.size, PART_COPY_BYTES)).map(copy_part);
            copies.buffered(PARTS_AT_ONCE).try_collect::<Vec<_>>().await
        };
        self.upload(like(head, to), write).await
    }
}
