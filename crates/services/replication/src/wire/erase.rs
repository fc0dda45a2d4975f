//! The request to erase removed versions from a replica.

use bytes::Bytes;
use lakeport_proto::control::ErasureRow;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Erase {
    /// Without the primary's progress.
    #[prost(message, required, tag = "1")]
    pub(crate) row: ErasureRow,
    /// `next` of the response before, which is empty when the replica has finished.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) cursor: Bytes,
}
