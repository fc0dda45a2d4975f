use serde::{Deserialize, Serialize};

/// Longest object key in bytes of UTF-8 (S3).
pub const MAX_KEY_BYTES: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// Not 3 to 63 characters of lower-case letters, digits, dots and hyphens, or shaped like an
    /// address.
    #[error(
        "a bucket name must have 3 to 63 lower-case letters, digits, dots and hyphens, begin and end with a \
         letter or digit, and not look like an IP address"
    )]
    InvalidBucket,
    /// Kept for the store's own routes.
    #[error("this name is reserved for the store itself")]
    ReservedBucket,
    #[error("an object key must not be empty")]
    EmptyKey,
    #[error("an object key is limited to {MAX_KEY_BYTES} bytes; this one has {0}")]
    KeyTooLong(usize),
    /// NUL can't be written in the XML of a listing.
    #[error("an object key must not contain a NUL byte")]
    NulInKey,
}

#[derive(
    Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display,
)]
#[serde(transparent)]
pub struct BucketName(String);

impl BucketName {
    /// Checks a name by the rules of S3 and the names this store keeps for itself.
    pub fn new(name: impl Into<String>) -> Result<Self, NameError> {
        let name = name.into();
        if name.starts_with('_') || name == "minio" || name == "delta-sharing" {
            return Err(NameError::ReservedBucket);
        }
        if !is_valid_bucket(&name) {
            return Err(NameError::InvalidBucket);
        }
        Ok(Self(name))
    }

    /// The store's own bucket for rewritten files of shared tables. [`Self::new`] refuses its name, so no request can
    /// address it.
    pub const REWRITE_CACHE: &str = "_rewrite-cache";
    /// The hidden bucket with the copies of the nodes' audit journals.
    pub const AUDIT_ARCHIVE: &str = "_audit-log";
    /// All of the store's own buckets.
    pub const INTERNAL: [&str; 2] = [Self::REWRITE_CACHE, Self::AUDIT_ARCHIVE];
    /// Followed by its id, the name of a deleted bucket during its recovery window. It sorts after all other names.
    pub const DELETED_PREFIX: &str = "~deleted-";

    /// As [`Self::new`], but also accepts the store's own buckets. Never for a name that a client sent.
    pub fn stored(name: impl Into<String>) -> Result<Self, NameError> {
        match name.into() {
            name if Self::is_internal(&name) => Ok(Self(name)),
            name => Self::new(name),
        }
    }

    /// Whether a bucket is the store's own or a deleted one, and so hidden from all users.
    pub fn is_internal(name: &str) -> bool {
        Self::INTERNAL.contains(&name) || name.starts_with(Self::DELETED_PREFIX)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn is_valid_bucket(name: &str) -> bool {
    let bytes = name.as_bytes();
    let edge = |b: Option<&u8>| b.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    (3..=63).contains(&bytes.len())
        && bytes.iter().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b".-".contains(b))
        && edge(bytes.first())
        && edge(bytes.last())
        && !name.contains("..")
        && !name.contains(".-")
        && !name.contains("-.")
        && name.parse::<std::net::Ipv4Addr>().is_err()
}

/// An object key: opaque text that never becomes a path. Order is that of its UTF-8 bytes.
#[derive(
    Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display,
)]
#[serde(transparent)]
pub struct ObjectKey(String);

impl ObjectKey {
    /// Checks length and that no NUL is in it. `..`, `//` and a leading `/` are ordinary.
    pub fn new(key: impl Into<String>) -> Result<Self, NameError> {
        let key = key.into();
        match key.len() {
            0 => return Err(NameError::EmptyKey),
            n if n > MAX_KEY_BYTES => return Err(NameError::KeyTooLong(n)),
            _ => {}
        }
        if key.as_bytes().contains(&0) {
            return Err(NameError::NulInKey);
        }
        Ok(Self(key))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_names() {
        for good in ["abc", "a-b.c", "123", "my.bucket-1"] {
            assert!(BucketName::new(good).is_ok(), "{good}");
        }
        for bad in
            ["ab", "Abc", "-ab", "ab-", "a..b", "a.-b", "1.2.3.4", "a_b", "", &"a".repeat(64)]
        {
            assert_eq!(BucketName::new(bad), Err(NameError::InvalidBucket), "{bad}");
        }
        for reserved in ["_iceberg", "minio", "delta-sharing", "_delta-sharing"] {
            assert_eq!(BucketName::new(reserved), Err(NameError::ReservedBucket), "{reserved}");
        }
    }

    #[test]
    fn keys_are_opaque() {
        for good in ["a", "/", "../x", "a//b", "./a", "\u{1}", "é", &"k".repeat(1024)] {
            assert!(ObjectKey::new(good).is_ok(), "{good}");
        }
        assert_eq!(ObjectKey::new(""), Err(NameError::EmptyKey));
        assert_eq!(ObjectKey::new("k".repeat(1025)), Err(NameError::KeyTooLong(1025)));
        assert_eq!(ObjectKey::new("a\0b"), Err(NameError::NulInKey));
    }
}
