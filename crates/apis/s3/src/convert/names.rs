//! Names from the wire, checked.

use lakeport_types::{BucketName, NameError, ObjectKey};
use s3s::{S3Error, S3ErrorCode, S3Result};

/// A bucket name, or `InvalidBucketName`.
pub(crate) fn bucket(name: &str) -> S3Result<BucketName> {
    BucketName::new(name)
        .map_err(|e| S3Error::with_message(S3ErrorCode::InvalidBucketName, e.to_string()))
}

/// An object key, or the error S3 gives for it.
pub(crate) fn key(key: &str) -> S3Result<ObjectKey> {
    ObjectKey::new(key).map_err(|e| {
        let code = match e {
            NameError::KeyTooLong(_) => S3ErrorCode::KeyTooLongError,
            _ => S3ErrorCode::InvalidArgument,
        };
        S3Error::with_message(code, e.to_string())
    })
}

/// A version id as the engine takes it; an empty one is none.
pub(crate) fn version(id: Option<&String>) -> Option<String> {
    id.filter(|id| !id.is_empty()).cloned()
}

/// The version that a write made, as its answer tells it: the null version has no name (S3).
pub(crate) fn made_version(id: String) -> Option<String> {
    Some(id).filter(|id| !id.is_empty() && id != "null")
}

/// An upload id: 32 hex digits. Anything else is no upload of ours.
pub(crate) fn upload(id: &str) -> S3Result<[u8; 16]> {
    let mut out = [0; 16];
    hex::decode_to_slice(id, &mut out).map_err(|_| S3Error::new(S3ErrorCode::NoSuchUpload))?;
    Ok(out)
}

/// A part number from 1 to 10,000.
pub(crate) fn part_number(number: i32) -> S3Result<u32> {
    match u32::try_from(number) {
        Ok(n @ 1..=10_000) => Ok(n),
        _ => Err(S3Error::with_message(
            S3ErrorCode::InvalidArgument,
            "Part number must be an integer between 1 and 10000, inclusive",
        )),
    }
}
