//! Reads the metadata files of Iceberg tables. Concurrent readers of a long file share one parse, and the newest file of a
//! table is cached.

use super::files::{Files, explain, explain_store, split_uri};
use crate::error::Error;
use crate::store::ObjectFacts;
use flate2::read::MultiGzDecoder;
use lakeport_iceberg_format::{METADATA_BYTES_MAX, MetadataFile, TableMetadata};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Cursor, Read};
use std::sync::{Arc, LazyLock};

/// A reader parses a shorter file itself, which takes a few milliseconds.
const SHARED_FROM_BYTES: usize = 512 * 1024;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// A file's URL, and a hash of its beginning.
type Key = (String, u64);

/// The parses in progress. No result fits in this cache, so each goes only to the readers that waited for it.
static PARSES: LazyLock<Cache<Key, Arc<MetadataFile>, TooHeavy>> =
    LazyLock::new(|| Cache::with_weighter(1, 1, TooHeavy));

#[derive(Clone)]
struct TooHeavy;

impl Weighter<Key, Arc<MetadataFile>> for TooHeavy {
    fn weight(&self, _: &Key, _: &Arc<MetadataFile>) -> u64 {
        u32::MAX.into()
    }
}

/// A metadata file as it was read.
struct Parsed {
    location: String,
    object: ObjectFacts,
    file: Arc<MetadataFile>,
}

pub(crate) fn read_metadata(files: &Files, location: &str) -> Result<TableMetadata, Error> {
    Ok(read(files, location, None)?.file.table().clone())
}

/// The same for the table's newest file. The cached one is used while its object can be read, and helps to parse the next.
pub(crate) fn read_newest_metadata(files: &Files, location: &str) -> Result<TableMetadata, Error> {
    let Some(cache) = &files.cache else {
        return read_metadata(files, location);
    };
    let name = (&files.table.bucket, &files.table.prefix);
    let known = cache.get::<Parsed>(&name);
    if let Some(known) = known.as_ref().filter(|known| known.location == location)
        && split_uri(location).is_some_and(|(bucket, _)| files.can_read(bucket, &known.object))
    {
        return Ok(known.file.table().clone());
    }
    let newest = Arc::new(read(files, location, known.as_ref().map(|known| &*known.file))?);
    cache.insert(&name, Arc::clone(&newest), newest.file.memory_bytes());
    Ok(newest.file.table().clone())
}

fn read(files: &Files, location: &str, earlier: Option<&MetadataFile>) -> Result<Parsed, Error> {
    let outside = || Error::OutsidePath { path: location.to_owned() };
    let (bucket, key) = split_uri(location).ok_or_else(outside)?;
    let read_up_to = |input: &mut dyn Read, text: &mut Vec<u8>, length: usize| {
        let read = input.take((length - text.len()) as u64).read_to_end(text);
        read.map_err(|error| explain(location, error.into()))
    };
    let parse = |text: Vec<u8>| {
        let file = MetadataFile::parse(text, earlier).map(Arc::new);
        file.map_err(|error| Error::invalid_metadata(format!("'{location}': {error}")))
    };

    let (object, mut stored) = files.open_key(bucket, key)?;
    let size = usize::try_from(object.size).unwrap_or(usize::MAX);
    let parsed = |file| Parsed { location: location.to_owned(), object, file };
    let mut magic = Vec::new();
    read_up_to(&mut stored, &mut magic, GZIP_MAGIC.len())?;
    let is_compressed = magic == GZIP_MAGIC;
    let stored = Cursor::new(magic).chain(stored.take(METADATA_BYTES_MAX as u64));
    let mut content: Box<dyn Read> =
        if is_compressed { Box::new(MultiGzDecoder::new(stored)) } else { Box::new(stored) };
    let mut text = Vec::with_capacity(size.min(SHARED_FROM_BYTES));
    if read_up_to(&mut content, &mut text, SHARED_FROM_BYTES)? < SHARED_FROM_BYTES {
        return parse(text).map(parsed);
    }

    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    let key = (location.to_owned(), hasher.finish());
    let joined = files.wait(async { Ok(PARSES.get_value_or_guard_async(&key).await) });
    let waiters = match joined.map_err(explain_store)? {
        Ok(file) => return Ok(parsed(file)),
        Err(waiters) => waiters,
    };
    read_up_to(&mut content, &mut text, METADATA_BYTES_MAX + 1)?;
    if text.len() > METADATA_BYTES_MAX {
        let what = format!("metadata of more than {METADATA_BYTES_MAX} bytes");
        return Err(Error::Unsupported { what });
    }
    let file = parse(text)?;
    drop(waiters.insert(Arc::clone(&file)));
    Ok(parsed(file))
}
