//! Between `s3s`' types and the engine's.

pub(crate) mod body;
pub(crate) mod checksums;
pub(crate) mod conditions;
pub(crate) mod lock;
pub(crate) mod meta;
pub(crate) mod names;
pub(crate) mod sse;

pub(crate) use lakeport_s3_format::from_timestamp;

use lakeport_types::TimestampMs;
use s3s::dto::{ETag, Owner, Timestamp};
use time::OffsetDateTime;

/// A time as S3 writes it: whole seconds in headers, so that Last-Modified and conditions agree.
pub(crate) fn timestamp(ms: TimestampMs) -> Timestamp {
    let nanos = i128::from(ms.0) * 1_000_000;
    OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap_or(OffsetDateTime::UNIX_EPOCH).into()
}

/// An ETag of the engine's, which has no quotes.
pub(crate) fn etag(text: &str) -> ETag {
    ETag::Strong(text.to_owned())
}

pub(crate) fn owner(name: &str) -> Owner {
    Owner { display_name: Some(name.to_owned()), id: Some(name.to_owned()) }
}

/// A number S3 writes signed.
pub(crate) fn signed(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}
