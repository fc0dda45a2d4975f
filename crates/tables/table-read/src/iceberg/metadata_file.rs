//! Reads the metadata files of Iceberg tables. Concurrent readers of a long file share one parse.

use super::files::{Files, explain, explain_store, split_uri};
use crate::error::Error;
use flate2::read::MultiGzDecoder;
use lakeport_iceberg_format::{METADATA_BYTES_MAX, TableMetadata};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Cursor, Read};
use std::sync::LazyLock;

/// A reader parses a shorter file itself, which takes a few milliseconds.
const SHARED_FROM_BYTES: usize = 512 * 1024;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// A file's URL, and a hash of its beginning.
type Key = (String, u64);

/// The parses in progress. No result fits in this cache, so each goes only to the readers that waited for it. They
/// get copies, which share their snapshots and schemas.
static PARSES: LazyLock<Cache<Key, TableMetadata, TooHeavy>> =
    LazyLock::new(|| Cache::with_weighter(1, 1, TooHeavy));

#[derive(Clone)]
struct TooHeavy;

impl Weighter<Key, TableMetadata> for TooHeavy {
    fn weight(&self, _: &Key, _: &TableMetadata) -> u64 {
        u32::MAX.into()
    }
}

pub(crate) fn read_metadata(files: &Files, location: &str) -> Result<TableMetadata, Error> {
    let outside = || Error::OutsidePath { path: location.to_owned() };
    let (bucket, key) = split_uri(location).ok_or_else(outside)?;
    let read_up_to = |input: &mut dyn Read, text: &mut Vec<u8>, length: usize| {
        let read = input.take((length - text.len()) as u64).read_to_end(text);
        read.map_err(|error| explain(location, error.into()))
    };
    let parse = |text: &[u8]| {
        let table = TableMetadata::parse(text);
        table.map_err(|error| Error::invalid_metadata(format!("'{location}': {error}")))
    };

    let mut stored = files.open_key(bucket, key)?;
    let mut magic = Vec::new();
    read_up_to(&mut stored, &mut magic, GZIP_MAGIC.len())?;
    let is_compressed = magic == GZIP_MAGIC;
    let stored = Cursor::new(magic).chain(stored.take(METADATA_BYTES_MAX as u64));
    let mut content: Box<dyn Read> =
        if is_compressed { Box::new(MultiGzDecoder::new(stored)) } else { Box::new(stored) };
    let mut text = Vec::new();
    if read_up_to(&mut content, &mut text, SHARED_FROM_BYTES)? < SHARED_FROM_BYTES {
        return parse(&text);
    }

    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    let key = (location.to_owned(), hasher.finish());
    let joined = files.wait(async { Ok(PARSES.get_value_or_guard_async(&key).await) });
    let waiters = match joined.map_err(explain_store)? {
        Ok(table) => return Ok(table),
        Err(waiters) => waiters,
    };
    read_up_to(&mut content, &mut text, METADATA_BYTES_MAX + 1)?;
    if text.len() > METADATA_BYTES_MAX {
        let what = format!("metadata of more than {METADATA_BYTES_MAX} bytes");
        return Err(Error::Unsupported { what });
    }
    let table = parse(&text)?;
    drop(waiters.insert(table.clone()));
    Ok(table)
}
