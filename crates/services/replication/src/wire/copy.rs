//! Messages that only a copy in S3 has.

use super::Bucket;
use prost::Message;

/// The object `window`.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct CopyWindow {
    /// The copy has kept every version that was removed after this time. `u64::MAX` while it keeps none.
    #[prost(uint64, tag = "1")]
    pub(crate) complete_from_ms: u64,
    /// When it last released versions early, because the service was full.
    #[prost(uint64, tag = "2")]
    pub(crate) gave_way_ms: u64,
}

/// The object `encryption`: how far the chunks from before `--encrypt` are converted.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Conversion {
    /// The name of the last chunk that is done.
    #[prost(string, tag = "1")]
    pub(crate) after: String,
    #[prost(bool, tag = "2")]
    pub(crate) is_done: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeletedBucket {
    #[prost(message, required, tag = "1")]
    pub(crate) bucket: Bucket,
    #[prost(uint64, tag = "2")]
    pub(crate) deleted_ms: u64,
}
