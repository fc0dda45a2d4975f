//! How a restore reads a standby as of a time.

use super::{Bucket, BucketRef, Item};
use bytes::Bytes;
use lakeport_proto::control::ReplicatedRow;
use lakeport_proto::index::Striped;
use prost::{Message, Oneof};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PastRequest {
    #[prost(message, required, tag = "1")]
    pub(crate) bucket: BucketRef,
    #[prost(uint64, tag = "2")]
    pub(crate) at_ms: u64,
    /// A key or a prefix.
    #[prost(string, tag = "3")]
    pub(crate) key: String,
    #[prost(oneof = "Ask", tags = "10, 11, 12, 13, 14, 15")]
    pub(crate) ask: Option<Ask>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Ask {
    /// By its name. The primary knows that the standby lacks nothing up to this time.
    #[prost(uint64, tag = "10")]
    Bucket(u64),
    /// The page after this key.
    #[prost(bytes = "bytes", tag = "11")]
    List(Bytes),
    #[prost(message, tag = "12")]
    Get(()),
    /// The record and parts of the version with this commit order, with their writes.
    #[prost(uint64, tag = "13")]
    Load(u64),
    #[prost(message, tag = "14")]
    Read(Box<Read>),
    /// The page after this row.
    #[prost(bytes = "bytes", tag = "15")]
    CatalogRows(Bytes),
}

/// The next stored bytes of a write.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Read {
    #[prost(message, required, tag = "1")]
    pub(crate) write: Striped,
    #[prost(uint64, tag = "2")]
    pub(crate) start: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PastResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) bucket: Option<Bucket>,
    /// One without a record could not be read.
    #[prost(message, repeated, tag = "2")]
    pub(crate) items: Vec<Item>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) next: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) bytes: Bytes,
    #[prost(message, repeated, tag = "5")]
    pub(crate) rows: Vec<ReplicatedRow>,
}
