//! Messages about the grants that wait for data.

use bytes::Bytes;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RowKeys {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(crate) keys: Vec<Bytes>,
}

/// The control row of a replica that permits less than its primary.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Withheld {
    /// The position in the primary's log up to which grants have arrived, if it is known.
    #[prost(uint64, optional, tag = "1")]
    pub(crate) granted: Option<u64>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) subjects: Vec<Subject>,
    /// Further subjects, for which the row has no room.
    #[prost(uint64, tag = "3")]
    pub(crate) n_unlisted: u64,
}

/// A user, table or the like that permits less than on the primary.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct Subject {
    /// The first key byte of its kind of row.
    #[prost(uint32, tag = "1")]
    pub(crate) kind: u32,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    /// It permits nothing.
    #[prost(bool, tag = "3")]
    pub(crate) is_closed: bool,
}
