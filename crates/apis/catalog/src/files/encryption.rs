//! The encryption of the catalog's own files.

use super::NewFile;
use crate::error::Error;
use crate::location::Location;
use futures::future::try_join_all;
use lakeport_object::{BucketHandle, EncryptionMode, Engine, GetRequest, SourceEncryption, Sse};
use lakeport_types::{ErrorClass, HasClass, ObjectKey};

/// A metadata file takes the encryption of its sources. A commit's own files decide where those
/// have different keys, since a writer may change its key. Fails if the bucket's policy denies the
/// file.
pub(super) async fn of_new_file(
    engine: &Engine,
    bucket: &BucketHandle,
    file: &NewFile,
) -> Result<Option<Sse>, Error> {
    let failed = |error: lakeport_object::Error| Error::of_file(&error, &file.location.url());
    let key = file.location.key();
    let mut source = SourceEncryption::default();
    let Some(urls) = &file.sources else {
        let sse = engine.bookkeeping_encryption(bucket, key, &source).await;
        return sse.map_err(failed);
    };
    let mut heads = Vec::with_capacity(urls.len());
    for url in urls {
        heads.push(stored(engine, bucket, url));
    }
    for sse in try_join_all(heads).await.map_err(failed)? {
        if sse.as_ref().is_some_and(Sse::has_own_key) {
            source = SourceEncryption::default();
        }
        source.merge(SourceEncryption::of_sse(sse.as_ref()));
    }
    Ok(engine.server_encryption(bucket, key, &source).await?)
}

/// Returns the encryption of a stored file, or `None` if it has none or is not in the bucket. SSE-C
/// is reported as SSE-S3, the closest mode, because the server does not have the key.
async fn stored(
    engine: &Engine,
    bucket: &BucketHandle,
    url: &str,
) -> Result<Option<Sse>, lakeport_object::Error> {
    let location = Location::parse(url).ok();
    let location = location.filter(|location| location.bucket() == bucket.name.as_str());
    let Some(key) = location.and_then(|location| ObjectKey::new(location.key()).ok()) else {
        return Ok(None);
    };
    let encryption = match engine.head(&GetRequest::new(bucket, key)).await {
        Err(error) if error.class() == ErrorClass::NotFound => None,
        found => found?.info.encryption,
    };
    Ok(encryption.and_then(|encryption| match encryption.mode() {
        EncryptionMode::SseC => Some(Sse::S3),
        _ => Sse::of(&encryption),
    }))
}
