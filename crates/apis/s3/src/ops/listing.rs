//! Writes the entries of a listing, in order and with MinIO's `metadata=true` extension.
//!
//! `s3s` can do neither: it writes all delete markers before all versions, and has no fields for
//! `UserMetadata` and `UserTags`.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::names;
use crate::error::from_engine;
use crate::ops::buckets::object_resource;
use crate::query::{parameter, parameters};
use crate::xml::{Document, Writer};
use futures::{StreamExt, TryStreamExt};
use lakeport_gateway::sigv4::canonical::encode;
use lakeport_iam::Action;
use lakeport_object::{BucketHandle, Error, GetRequest, ObjectInfo};
use s3s::xml::{SerResult, SerializeContent};
use s3s::{S3Request, S3Response, S3Result};

/// Concurrent lookups for one page with metadata.
const LOOKUPS: usize = 16;

/// Whether a listing is to include user metadata and tags.
pub(crate) fn wants_metadata(query: &[(String, String)]) -> bool {
    parameter(query, "metadata").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        || wants_all(query)
}

/// Whether it is to include the headers of encryption and Object Lock too, which a migration compares.
fn wants_all(query: &[(String, String)]) -> bool {
    parameter(query, "metadata") == Some("all")
}

/// Adds headers, user metadata and tags to the entries of a page if the request asks for them, as
/// far as the caller may read them.
pub(super) async fn add_metadata<T: Sync>(
    api: &Operations,
    req: &S3Request<T>,
    bucket: &BucketHandle,
    entries: Vec<ObjectInfo>,
    by_version: bool,
) -> S3Result<Vec<ObjectInfo>> {
    if !wants_metadata(&parameters(&req.uri)) {
        return Ok(entries);
    }
    let s3_caller = S3Caller::of(req)?;
    let is_all = wants_all(&parameters(&req.uri));
    let lookups: Vec<_> = entries
        .into_iter()
        .map(|entry| with_metadata(api, &s3_caller, bucket, entry, by_version, is_all))
        .collect();
    futures::stream::iter(lookups).buffered(LOOKUPS).try_collect().await
}

async fn with_metadata(
    api: &Operations,
    s3_caller: &S3Caller,
    bucket: &BucketHandle,
    entry: ObjectInfo,
    by_version: bool,
    is_all: bool,
) -> S3Result<ObjectInfo> {
    let version_id = by_version.then(|| entry.version_id.clone());
    let [get, get_tags] = if by_version {
        [Action::GetObjectVersion, Action::GetObjectVersionTagging]
    } else {
        [Action::GetObject, Action::GetObjectTagging]
    };
    let resource = object_resource(bucket.name.as_str(), &entry.key);
    let context = s3_caller.context_of(version_id.as_ref());
    let sees_metadata = s3_caller.may(&api.gateway, get, &resource, &context).await?;
    let sees_tags = s3_caller.may(&api.gateway, get_tags, &resource, &context).await?;
    if entry.delete_marker || !(sees_metadata || sees_tags) {
        return Ok(entry);
    }
    let request = GetRequest { version_id, ..GetRequest::new(bucket, names::key(&entry.key)?) };
    // The whole entry is replaced: the object may have been overwritten since it was listed.
    let mut found = match api.engine.head(&request).await {
        Ok(head) => head.info,
        Err(Error::NoSuchKey { .. } | Error::NoSuchVersion | Error::IsDeleteMarker { .. }) => {
            return Ok(entry);
        }
        Err(error) => return Err(from_engine(error)),
    };
    found.is_latest = entry.is_latest;
    found.headers.retain(|(name, _)| name != crate::convert::sse::BUCKET_KEY);
    if is_all {
        let mut more =
            crate::convert::sse::response(found.encryption.as_ref(), &http::HeaderMap::new());
        super::object_lock::show(api, s3_caller, bucket.name.as_str(), &found, &mut more).await?;
        for (name, value) in &more {
            found
                .headers
                .push((name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()));
        }
    }
    if !sees_metadata {
        found.headers.clear();
        found.user_metadata.clear();
    }
    if !sees_tags {
        found.tags.clear();
    }
    Ok(found)
}

/// A response whose document holds the fields of `summary`, and then what `entries` writes.
pub(super) fn response<T: SerializeContent + Default>(
    root: &str,
    summary: &T,
    entries: impl FnOnce(&mut Writer<'_>) -> SerResult,
) -> S3Result<S3Response<T>> {
    let document = Document::write(root, |writer| {
        summary.serialize_content(writer)?;
        entries(writer)
    })?;
    let mut response = S3Response::new(T::default());
    response.extensions.insert(document);
    Ok(response)
}

/// Writes one entry: its S3 fields, and whatever metadata and tags `info` has.
pub(super) fn entry(
    writer: &mut Writer<'_>,
    name: &str,
    fields: &impl SerializeContent,
    info: &ObjectInfo,
) -> SerResult {
    writer.element(name, |writer| {
        fields.serialize_content(writer)?;
        if !info.headers.is_empty() || !info.user_metadata.is_empty() {
            writer.element("UserMetadata", |writer| user_metadata(writer, info))?;
        }
        if info.tags.is_empty() {
            return Ok(());
        }
        let tags = info.tags.iter();
        let tags: Vec<_> =
            tags.map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
        writer.content("UserTags", &tags.join("&"))
    })
}

fn user_metadata(writer: &mut Writer<'_>, info: &ObjectInfo) -> SerResult {
    for (name, value) in &info.headers {
        writer.content(name, value)?;
    }
    // The name becomes an element name, which allows fewer characters than a header name.
    let fits = |name: &str| name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    for (name, value) in info.user_metadata.iter().filter(|(name, _)| fits(name)) {
        // MinIO's clients look names up in the spelling of Go's HTTP library.
        let mut element = "X-Amz-Meta-".to_owned();
        for c in name.chars() {
            element.push(if element.ends_with('-') { c.to_ascii_uppercase() } else { c });
        }
        writer.content(&element, value)?;
    }
    Ok(())
}
