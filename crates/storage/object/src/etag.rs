//! The ETags of objects that are written in one piece.

/// The hash that an ETag is made of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EtagHash {
    /// S3 clients expect this of what they have uploaded.
    #[default]
    Md5,
    /// The first half of a BLAKE3 hash, which is many times faster, for files that the store generates.
    Blake3,
}

impl EtagHash {
    pub(crate) fn etag(self, hash: &[u8]) -> String {
        let digits = hex::encode(&hash[..16]);
        match self {
            Self::Md5 => digits,
            // Some clients take an ETag without the suffix of a multipart upload for the MD5 of the bytes.
            // Sharing knows its spliced files by the suffix `-1`.
            Self::Blake3 => format!("{digits}-2"),
        }
    }
}

/// Returns the ETag that [`EtagHash::Blake3`] gives to the bytes with this hash.
pub fn blake3_etag(hash: &blake3::Hash) -> String {
    EtagHash::Blake3.etag(hash.as_bytes())
}
