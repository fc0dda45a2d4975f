//! ListObjectVersions.

use crate::api::Operations;
use crate::convert::{checksums, etag, owner, signed, timestamp};
use crate::error::from_engine;
use crate::ops::buckets::handle;
use crate::ops::list_objects::{Encoding, page_size, prefixes};
use crate::ops::listing;
use lakeport_object::{ListVersions, ObjectInfo};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

pub(crate) async fn run(
    api: &Operations,
    req: S3Request<ListObjectVersionsInput>,
) -> S3Result<S3Response<ListObjectVersionsOutput>> {
    let input = req.input.clone();
    let encoding = Encoding::of(input.encoding_type.as_ref())?;
    let max_keys = page_size(input.max_keys)?;
    let version_marker = input.version_id_marker.clone().filter(|m| !m.is_empty());
    if version_marker.is_some() && input.key_marker.is_none() {
        return Err(s3_error!(
            InvalidArgument,
            "A version-id marker cannot be specified without a key marker."
        ));
    }
    let bucket = handle(api, &input.bucket).await?;
    let request = ListVersions {
        bucket: &bucket,
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        key_marker: input.key_marker.clone().unwrap_or_default(),
        version_marker: version_marker.unwrap_or_default(),
        max_keys,
    };
    let page = api.engine.list_versions(&request).await.map_err(from_engine)?;
    let mut entries = listing::add_metadata(api, &req, &bucket, page.versions, true).await?;
    super::ownership::apply(&bucket, entries.iter_mut().map(|info| &mut info.owner));
    let (next_key, next_version) = match page.next {
        Some((key, version)) => (Some(key), Some(version)),
        None => (None, None),
    };
    let summary = ListObjectVersionsOutput {
        common_prefixes: prefixes(&page.common_prefixes, encoding),
        delimiter: encoding.delimiter(input.delimiter.as_deref()),
        encoding_type: input.encoding_type,
        is_truncated: Some(next_key.is_some()),
        key_marker: Some(encoding.text(input.key_marker.as_deref().unwrap_or_default())),
        max_keys: i32::try_from(max_keys).ok(),
        name: Some(input.bucket),
        next_key_marker: next_key.map(|key| encoding.text(&key)),
        next_version_id_marker: next_version.filter(|v| !v.is_empty()),
        prefix: Some(encoding.text(input.prefix.as_deref().unwrap_or_default())),
        version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
        ..ListObjectVersionsOutput::default()
    };
    // Clients rely on one order, by key and newest first: `mc undo` deletes the wrong versions without it.
    listing::response("ListVersionsResult", &summary, |writer| {
        entries.iter().try_for_each(|info| {
            if info.delete_marker {
                listing::entry(writer, "DeleteMarker", &marker(info, encoding), info)
            } else {
                listing::entry(writer, "Version", &version(info, encoding), info)
            }
        })
    })
}

fn marker(info: &ObjectInfo, encoding: Encoding) -> DeleteMarkerEntry {
    DeleteMarkerEntry {
        is_latest: Some(info.is_latest),
        key: Some(encoding.text(&info.key)),
        last_modified: Some(timestamp(info.modified)),
        owner: Some(owner(&info.owner)),
        version_id: Some(info.version_id.clone()),
    }
}

fn version(info: &ObjectInfo, encoding: Encoding) -> ObjectVersion {
    ObjectVersion {
        checksum_algorithm: checksums::algorithms(&info.checksums),
        checksum_type: checksums::kind(&info.checksums),
        e_tag: Some(etag(&info.etag)),
        is_latest: Some(info.is_latest),
        key: Some(encoding.text(&info.key)),
        last_modified: Some(timestamp(info.modified)),
        owner: Some(owner(&info.owner)),
        size: Some(signed(info.size)),
        storage_class: Some(match info.storage_class.as_str() {
            "" => ObjectVersionStorageClass::from_static(ObjectVersionStorageClass::STANDARD),
            class => ObjectVersionStorageClass::from(class.to_owned()),
        }),
        version_id: Some(info.version_id.clone()),
        ..ObjectVersion::default()
    }
}
