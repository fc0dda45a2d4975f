//! The metadata file that a catalog has for a table or view, and the names of such files.

use super::connection::malformed;
use super::source::Kind;
use bytes::Bytes;
use lakeport_client::ClientError;
use lakeport_iceberg_format::METADATA_BYTES_MAX;
use serde_json::Value;
use std::io::Read;

/// A file that the mirror generates from one of the source is named after it: `NAME.mirror-HASH.EXTENSION`.
pub(crate) const GENERATED: &str = ".mirror-";

/// The state of a table or view in one catalog.
#[derive(Clone)]
pub(crate) struct Pointer {
    pub(crate) file: String,
    pub(crate) location: String,
    /// Tables of format version 1 may have none.
    pub(crate) uuid: Option<String>,
    pub(crate) snapshot: Option<i64>,
    /// The last sequence number, which is 0 in format version 1.
    pub(crate) sequence: u64,
}

impl Pointer {
    pub(crate) fn of(loaded: &Value, kind: Kind) -> Result<Self, ClientError> {
        let metadata = &loaded["metadata"];
        let paths = loaded["metadata-location"].as_str().zip(metadata["location"].as_str());
        let (file, location) =
            paths.ok_or_else(|| malformed("it names no metadata file or location"))?;
        let uuid = metadata[format!("{}-uuid", kind.noun())].as_str();
        Ok(Self {
            file: canonical(file),
            location: canonical(location),
            uuid: uuid.map(str::to_lowercase),
            snapshot: metadata["current-snapshot-id"].as_i64().filter(|id| *id != -1),
            sequence: metadata["last-sequence-number"].as_u64().unwrap_or(0),
        })
    }

    pub(crate) fn has_other_uuid(&self, uuid: Option<&str>) -> bool {
        self.uuid.is_some() && self.uuid.as_deref() != uuid
    }

    /// Whether `copy` is a state of this table. A table without a UUID is known by its location.
    pub(crate) fn is_table_of(&self, copy: &Self) -> bool {
        if self.uuid.is_some() { self.uuid == copy.uuid } else { self.location == copy.location }
    }

    /// Whether this is the source's `file`, or the mirror's revision of it.
    pub(crate) fn stands_for(&self, file: &str) -> bool {
        self.file == file || original_of(&self.file) == file
    }
}

/// The source's metadata file from which the mirror has generated `file`, or else `file` itself.
pub(crate) fn original_of(file: &str) -> &str {
    let split = file.rsplit_once(GENERATED).filter(|(_, ending)| !ending.contains('/'));
    split.map_or(file, |(original, _)| original)
}

pub(crate) fn canonical(path: &str) -> String {
    let path = path.trim_end_matches('/');
    match path.split_once("://") {
        Some(("s3a" | "s3n", rest)) => format!("s3://{rest}"),
        _ => path.to_owned(),
    }
}

pub(crate) fn unreadable(uri: &str, error: impl std::fmt::Display) -> ClientError {
    ClientError::refused(500, "UnreadableTable", &format!("can't read {uri}: {error}"))
        .with_remedy("check that an engine can read the table in the source")
}

/// The text of a metadata file, which may be compressed.
pub(crate) fn text_of(uri: &str, bytes: Bytes) -> Result<Bytes, ClientError> {
    if !bytes.starts_with(&[0x1f, 0x8b]) {
        return Ok(bytes);
    }
    let mut text = Vec::new();
    let mut unpacking =
        flate2::read::GzDecoder::new(&bytes[..]).take(METADATA_BYTES_MAX as u64 + 1);
    unpacking.read_to_end(&mut text).map_err(|error| unreadable(uri, error))?;
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_revision_names_its_original() {
        for line in include_str!("../../tests/data/v1/iceberg-revisions.txt").lines() {
            let (original, revision) = line.split_once(' ').unwrap();
            assert_eq!([original_of(revision), original_of(original)], [original; 2]);
        }
    }
}
