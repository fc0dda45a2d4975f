//! The parts of S3's wire format that the server and its clients share: XML documents, stored
//! headers, tags and lifecycle rules. A migration uses them to predict what the server accepts.
//!
//! **Invariant:** no I/O, and nothing of the storage engine.

pub mod encoded_words;
pub mod headers;
pub mod import;
pub mod lifecycle;
pub mod tags;
pub mod xml;

use lakeport_types::TimestampMs;
use s3s::dto::Timestamp;
use time::OffsetDateTime;

pub fn from_timestamp(at: &Timestamp) -> TimestampMs {
    let moment: OffsetDateTime = at.clone().into();
    TimestampMs(u64::try_from(moment.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
}
