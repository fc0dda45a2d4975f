use crate::body::BodyError;
use lakeport_metadata::MetadataError;
use lakeport_types::{ErrorClass, HasClass, TimestampMs};

/// Why the engine did not do what it was asked. The variant tells an API what to answer, the
/// class what the caller may do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No bucket of this name; read at its source.
    #[error("there is no bucket '{bucket}'")]
    NoSuchBucket {
        /// The name, or the id when only that was known.
        bucket: String,
    },
    #[error("bucket '{bucket}' already exists")]
    BucketExists { bucket: String, owner: String },
    /// The bucket still holds versions or uploads.
    #[error("bucket '{bucket}' is not empty")]
    BucketNotEmpty { bucket: String },
    #[error("there is no such key")]
    NoSuchKey {
        /// The delete marker that hides it, if one does.
        marker: Option<DeleteMarker>,
    },
    #[error("there is no such version")]
    NoSuchVersion,
    #[error("this version is a delete marker")]
    IsDeleteMarker { marker: DeleteMarker },
    /// No upload of this id, and no object that came of it.
    #[error("there is no such upload")]
    NoSuchUpload,
    /// A condition of the caller does not hold; nothing was changed.
    #[error("a precondition failed")]
    PreconditionFailed,
    /// What the caller has is what there is.
    #[error("not modified")]
    NotModified {
        /// ETag of the object, without quotes.
        etag: String,
        modified: TimestampMs,
    },
    /// The range lies behind the end of the object.
    #[error("the range can't be satisfied: the object has {size} bytes")]
    RangeNotSatisfiable { size: u64 },
    #[error("the object has no part {number}")]
    NoSuchPart { number: u32 },
    /// Parts named by the caller that can't make an object.
    #[error("invalid part list: {0}")]
    Parts(PartsProblem),
    #[error("more than {limit} bytes")]
    TooLarge {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The body ended early or late.
    #[error("the body has {got} bytes, but {expected} were declared")]
    WrongLength {
        expected: u64,
        /// Bytes that came, at least.
        got: u64,
    },
    /// The bytes are not those the caller has a checksum of; nothing was stored.
    #[error("the {algorithm} of the body does not match the declared value")]
    DigestMismatch { algorithm: &'static str },
    /// The body could not be read to its end; nothing was stored.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The request can't succeed as it stands.
    #[error("{what}")]
    InvalidRequest { what: &'static str },
    /// What was to be copied was replaced or deleted meanwhile; nothing was changed.
    #[error("the source was replaced or deleted during the copy")]
    SourceGone,
    #[error("the bucket's settings were changed concurrently")]
    StaleRevision,
    /// The change may or may not have happened, or may still happen.
    #[error("the outcome is unknown: {what}")]
    OutcomeUnknown { what: String },
    /// Not now; nothing was changed.
    #[error("unavailable: {what}")]
    Unavailable { what: String },
    /// A limit of this node is reached; nothing was changed.
    #[error("too busy: {limit}")]
    Busy { limit: &'static str },
    /// Object Lock protects the version; nothing was changed.
    #[error("the object version is protected by Object Lock: {why}")]
    Locked { why: String },
    /// Object Lock would be combined with another versioning state; nothing was changed.
    #[error("Object Lock needs versioning: enable versioning first, and do not suspend it")]
    LockNeedsVersioning,
    /// The write does not fit into the bucket's quota; nothing was stored.
    #[error(
        "the bucket's quota is exceeded: delete objects and old versions, or raise it with `lakeport admin quota set`"
    )]
    QuotaExceeded,
    /// The store is a standby.
    #[error("{}", MetadataError::ReadOnly)]
    ReadOnly,
    /// A master key can't be used; nothing was changed.
    #[error(transparent)]
    Kms(#[from] lakeport_kms::Error),
    #[error("no space is left")]
    OutOfSpace,
    /// More shards are lost or damaged than can be made up for, or a record makes no sense.
    #[error("data is damaged: {what}")]
    Corrupt { what: String },
    #[error("internal error: {what}")]
    Internal { what: String },
}

impl Error {
    /// For retention or a legal hold in a bucket without Object Lock.
    pub const LOCK_NOT_ENABLED: Self = Self::InvalidRequest {
        what: "Bucket is missing Object Lock Configuration: enable it with PutObjectLockConfiguration",
    };
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteMarker {
    pub version_id: String,
    pub modified: TimestampMs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PartsProblem {
    #[error("a part is missing or has a different ETag")]
    Invalid,
    #[error("part numbers are not in ascending order")]
    Order,
    #[error("a part that is not the last is too small")]
    TooSmall,
    #[error("too many parts, or a part number out of range")]
    TooMany,
    /// The sizes don't add up to what was announced.
    #[error("the parts do not add up to the declared size")]
    WrongSize,
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::NoSuchBucket { .. }
            | Self::NoSuchKey { .. }
            | Self::NoSuchVersion
            | Self::NoSuchUpload => ErrorClass::NotFound,
            Self::BucketExists { .. } => ErrorClass::AlreadyExists,
            Self::BucketNotEmpty { .. }
            | Self::PreconditionFailed
            | Self::NotModified { .. }
            | Self::LockNeedsVersioning
            | Self::StaleRevision => ErrorClass::PreconditionFailed,
            Self::IsDeleteMarker { .. }
            | Self::RangeNotSatisfiable { .. }
            | Self::NoSuchPart { .. }
            | Self::Parts(_)
            | Self::TooLarge { .. }
            | Self::WrongLength { .. }
            | Self::DigestMismatch { .. }
            | Self::InvalidRequest { .. } => ErrorClass::InvalidInput,
            Self::Body(error) => error.class(),
            Self::OutcomeUnknown { .. } => ErrorClass::OutcomeUnknown,
            Self::Unavailable { .. } | Self::SourceGone => ErrorClass::Unavailable,
            Self::Busy { .. } => ErrorClass::Throttled,
            Self::OutOfSpace => ErrorClass::OutOfSpace,
            Self::QuotaExceeded => ErrorClass::QuotaExceeded,
            Self::Locked { .. } => ErrorClass::Forbidden,
            Self::ReadOnly => ErrorClass::Forbidden,
            Self::Kms(error) => error.class(),
            Self::Corrupt { .. } => ErrorClass::Corruption,
            Self::Internal { .. } => ErrorClass::Internal,
        }
    }
}

impl From<MetadataError> for Error {
    fn from(error: MetadataError) -> Self {
        let what = error.to_string();
        match error.class() {
            ErrorClass::Unavailable | ErrorClass::Throttled => Self::Unavailable { what },
            ErrorClass::OutcomeUnknown => Self::OutcomeUnknown { what },
            ErrorClass::OutOfSpace => Self::OutOfSpace,
            ErrorClass::Forbidden => Self::ReadOnly,
            ErrorClass::Corruption => Self::Corrupt { what },
            ErrorClass::InvalidInput => {
                Self::InvalidRequest { what: "the metadata of the object is too large" }
            }
            _ => Self::Internal { what },
        }
    }
}
