use crate::object_meta::{from_headers, from_tags};
use bytes::Bytes;
use lakeport_checksum::s3::Algorithm;
use lakeport_metadata::index::VersionId;
use lakeport_proto::index::{self, ChecksumAlgorithm, body};
use lakeport_types::TimestampMs;

/// One version of an object, without its bytes.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectInfo {
    pub key: String,
    /// `null` for the null version.
    pub version_id: String,
    /// Whether it is the key's null version: one written while the bucket had no versions.
    pub is_null_version: bool,
    pub delete_marker: bool,
    /// Whether it is the current version, where that is known (in listings).
    pub is_latest: bool,
    /// Committed time.
    pub modified: TimestampMs,
    /// When it was deleted or overwritten, if it is retained.
    pub removed: Option<TimestampMs>,
    /// Bytes.
    pub size: u64,
    /// Without quotes.
    pub etag: String,
    /// Lower-case names.
    pub headers: Vec<(String, String)>,
    /// Names without `x-amz-meta-`.
    pub user_metadata: Vec<(String, String)>,
    pub tags: Vec<(String, String)>,
    pub checksums: Vec<ObjectChecksum>,
    /// CRC64NVME of the plain bytes, when known.
    pub crc64nvme: Option<u64>,
    /// What its key has held, oldest first, and ending with its own bytes. Empty if it replaced no object that the store knew.
    pub contents: Vec<index::Content>,
    /// The principal that wrote it.
    pub owner: String,
    /// Empty: STANDARD.
    pub storage_class: String,
    /// Parts it was completed from; `None` for an object of one piece.
    pub n_parts: Option<u32>,
    /// Raft index of its commit: no two commits in a bucket that follow each other share one, so it
    /// names this very version, also where the version id is `null`.
    pub commit_order: u64,
    /// How it is encrypted. Not known in listings.
    pub encryption: Option<index::Encryption>,
    pub lock: Option<index::ObjectLock>,
}

/// A checksum as a client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectChecksum {
    pub algorithm: Algorithm,
    /// Raw digest.
    pub value: Bytes,
    /// 0: over the whole object; n: over the digests of n parts.
    pub composite_parts: u32,
}

impl ObjectInfo {
    pub(crate) fn of(key: &str, record: index::ObjectVersion) -> Self {
        Self {
            key: key.to_owned(),
            version_id: version_id(&record),
            is_null_version: record.is_null_version,
            delete_marker: record.delete_marker,
            is_latest: false,
            modified: TimestampMs(record.modified_ms),
            removed: (record.removed_ms != 0).then_some(TimestampMs(record.removed_ms)),
            size: record.size,
            n_parts: n_parts(&record),
            etag: record.etag,
            headers: from_headers(record.headers),
            user_metadata: from_headers(record.user_metadata),
            tags: from_tags(record.tags),
            checksums: from_checksums(record.checksums),
            crc64nvme: record.has_crc64nvme.then_some(record.crc64nvme),
            contents: record.contents,
            owner: record.owner,
            storage_class: record.storage_class,
            commit_order: record.commit_order,
            encryption: record.encryption,
            lock: record.lock,
        }
    }

    pub(crate) fn of_listed(listed: index::ListedObject) -> Self {
        let record = listed.object.unwrap_or_default();
        let mut info = Self::of(&listed.key, record);
        info.is_latest = listed.is_latest;
        info
    }
}

fn n_parts(record: &index::ObjectVersion) -> Option<u32> {
    match record.body.as_ref()?.kind.as_ref()? {
        body::Kind::Multipart(parts) => Some(parts.n_parts),
        body::Kind::Inline(_) | body::Kind::Striped(_) => None,
    }
}

/// The version id that clients see: `null`, or hex of the sequence and of the nonce.
pub(crate) fn version_id(record: &index::ObjectVersion) -> String {
    VersionId::of(record).to_string()
}

pub(crate) fn from_checksums(checksums: Vec<index::Checksum>) -> Vec<ObjectChecksum> {
    checksums
        .into_iter()
        .filter_map(|c| {
            Some(ObjectChecksum {
                algorithm: from_algorithm(c.algorithm())?,
                value: c.value,
                composite_parts: c.composite_parts,
            })
        })
        .collect()
}

pub(crate) fn to_algorithm(algorithm: Algorithm) -> ChecksumAlgorithm {
    match algorithm {
        Algorithm::Crc32 => ChecksumAlgorithm::Crc32,
        Algorithm::Crc32c => ChecksumAlgorithm::Crc32c,
        Algorithm::Crc64Nvme => ChecksumAlgorithm::Crc64nvme,
        Algorithm::Sha1 => ChecksumAlgorithm::Sha1,
        Algorithm::Sha256 => ChecksumAlgorithm::Sha256,
    }
}

pub(crate) fn from_algorithm(algorithm: ChecksumAlgorithm) -> Option<Algorithm> {
    Some(match algorithm {
        ChecksumAlgorithm::Unspecified => return None,
        ChecksumAlgorithm::Crc32 => Algorithm::Crc32,
        ChecksumAlgorithm::Crc32c => Algorithm::Crc32c,
        ChecksumAlgorithm::Crc64nvme => Algorithm::Crc64Nvme,
        ChecksumAlgorithm::Sha1 => Algorithm::Sha1,
        ChecksumAlgorithm::Sha256 => Algorithm::Sha256,
    })
}
