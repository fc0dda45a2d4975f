//! Writes that keep the time, version ID and ETag that an object has in another store.
//!
//! They need `admin:ImportObjects`, and not an S3 action: `s3:*` must not let a user backdate an object or skip the
//! bucket's default retention.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::headers::joined;
use http::HeaderMap;
use lakeport_gateway::Resource;
use lakeport_iam::Action;
use lakeport_proto::index::Origin;
use lakeport_s3_format::import::{ETAG, MODIFIED, OWNER, PREFIX, VERSION_ID};
use s3s::{S3Result, s3_error};

/// As much as the clock of a signer may be ahead.
const SKEW_MS: u64 = 15 * 60 * 1_000;
/// An MD5 and a part count have 38 characters.
const ETAG_CHARS_MAX: usize = 64;

/// The authorised origin that a request names, if any.
pub(super) async fn origin(
    api: &Operations,
    caller: &S3Caller,
    headers: &HeaderMap,
) -> S3Result<Option<Origin>> {
    if !headers.keys().any(|name| name.as_str().starts_with(PREFIX)) {
        return Ok(None);
    }
    // Rare, and it would make every request larger.
    Box::pin(async {
        let action = Action::ImportObjects;
        caller.authorize(&api.gateway, action, &Resource::Server).await?;
        parse(headers, caller.context.now_ms).map(Some)
    })
    .await
}

/// The owner of a new version.
pub(super) fn owner(origin: Option<&Origin>, writer: String) -> String {
    origin.map_or(writer, |_| OWNER.to_owned())
}

fn parse(headers: &HeaderMap, now_ms: u64) -> S3Result<Origin> {
    let modified_ms = joined(headers, MODIFIED)
        .and_then(|text| text.parse().ok())
        .filter(|ms| (1..=now_ms + SKEW_MS).contains(ms))
        .ok_or_else(|| {
            s3_error!(
                InvalidArgument,
                "{MODIFIED} must be a past time, in milliseconds since 1970."
            )
        })?;
    let id = joined(headers, VERSION_ID).unwrap_or_default();
    let is_uuid = id.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    let version_id = match hex::decode(id.replace('-', "")) {
        Ok(bytes) if is_uuid => bytes,
        _ if id == "null" => Vec::new(),
        _ => {
            return Err(s3_error!(InvalidArgument, "{VERSION_ID} must be a UUID or null."));
        }
    };
    let etag = joined(headers, ETAG).unwrap_or_default();
    if etag.len() > ETAG_CHARS_MAX || !etag.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    {
        return Err(s3_error!(
            InvalidArgument,
            "{ETAG} may have up to {ETAG_CHARS_MAX} letters, digits and hyphens."
        ));
    }
    Ok(Origin {
        modified_ms,
        is_null_version: version_id.is_empty(),
        version_id: version_id.into(),
        etag,
        ..Origin::default()
    })
}
