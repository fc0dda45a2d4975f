//! Reads and parses metadata files within the catalog's memory.

use super::{Loaded, MetadataFiles, count_read, gzip};
use crate::error::Error;
use crate::location::Location;
use crate::memory::{measure, offload, with_account};
use bytes::Bytes;
use lakeport_iceberg_format::METADATA_BYTES_MAX;
use lakeport_object::{BucketHandle, GetRequest};
use lakeport_types::ObjectKey;
use std::sync::Arc;

/// Ordinary metadata compresses to no less than this part of its length.
const COMPRESSION_RATIO: usize = 16;

/// Ordinary metadata takes no more than this many times its length, as text and parsed.
const MEMORY_PER_TEXT: usize = 7;

type Parse<T> = fn(&[u8]) -> Result<T, lakeport_iceberg_format::Error>;

/// Who accepted a metadata file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The catalog committed it, possibly on a larger node, so it is read whatever its parsed size.
    Committed,
    /// Any writer may have stored it.
    Foreign,
}

impl MetadataFiles {
    /// Reads and parses any metadata file, bypassing the cache.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        bucket: &BucketHandle,
        file: &str,
        origin: Origin,
        parse: Parse<T>,
    ) -> Result<Arc<Loaded<T>>, Error> {
        let location = Location::parse(file)?;
        let key = ObjectKey::new(location.key());
        let key = key.map_err(|error| Error::invalid(format!("{file}: {error}")))?;
        let failed = |error: lakeport_object::Error| Error::of_file(&error, file);
        let answer = self.engine.get(&GetRequest::new(bucket, key)).await;
        let body = answer.map_err(failed)?.body;
        let length = usize::try_from(body.remaining()).unwrap_or(usize::MAX);
        if length > METADATA_BYTES_MAX {
            return Err(Error::invalid(format!("metadata file {file} is too large")));
        }
        let read = with_account(async {
            self.memory.charge(length).await?;
            let bytes = body.collect(METADATA_BYTES_MAX as u64).await.map_err(failed)?;
            count_read("store");
            self.parse(file, bytes, origin, parse).await
        });
        Box::pin(read).await.map(Arc::new)
    }

    /// Charges an estimate for a file that another crate is about to read and parse. That reports a missing file.
    pub(crate) async fn charge_ahead(
        &self,
        bucket: &BucketHandle,
        file: &str,
    ) -> Result<(), Error> {
        let Ok(key) = ObjectKey::new(Location::parse(file)?.key()) else {
            return Ok(());
        };
        let Ok(head) = self.engine.head(&GetRequest::new(bucket, key)).await else {
            return Ok(());
        };
        let stored = usize::try_from(head.info.size).unwrap_or(usize::MAX).min(METADATA_BYTES_MAX);
        let is_compressed = file.ends_with(".gz.metadata.json") || file.ends_with(".gz");
        let text = if is_compressed { stored * COMPRESSION_RATIO } else { stored };
        self.memory.charge(text * MEMORY_PER_TEXT).await
    }

    /// Parses the content of `file`, which may be compressed. Each step is measured and charged before it is taken.
    pub(crate) async fn parse<T: Send + 'static>(
        &self,
        file: &str,
        stored: Bytes,
        origin: Origin,
        parse: Parse<T>,
    ) -> Result<Loaded<T>, Error> {
        let named = |error: Error| Error::invalid(format!("{file}: {}", error.message));
        let mut json = stored;
        if gzip::is_compressed(&json) {
            let compressed = json.clone();
            let count = move || gzip::decompressed_length(&compressed);
            let length = offload(json.len() * COMPRESSION_RATIO, count).await?.map_err(named)?;
            let decompress = move || gzip::decompress(&json, length);
            json = self.memory.run(length, decompress).await?.map_err(named)?.into();
        }
        let parsed_bytes = measure(&json).await?;
        if origin == Origin::Foreign {
            self.memory.check_metadata(parsed_bytes, 0).map_err(named)?;
        }
        let text = json.clone();
        let metadata = self.memory.run(parsed_bytes, move || parse(&text)).await?;
        let metadata = metadata.map_err(|error| named(error.into()))?;
        Ok(Loaded { metadata, json, parsed_bytes })
    }
}
