//! The record of a generated file in the cache. Format: `docs/internals/formats/rewrite-cache.md`.

use crate::row_groups::RowGroups;
use crate::source_file::SourceFile;
use lakeport_sharing_policy::Arguments;
use lakeport_types::TimestampMs;
use serde::{Deserialize, Serialize};

/// The format of all that is generated: part of every id, and of every entry. Raise it when the same input must give other
/// rows, types or bytes, or fewer files may be spliced.
pub const FORMAT: u32 = 2;

/// The listed facts of a rewritten file, and the inputs for writing it again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The [`FORMAT`] of the file; 0 in format 1, which did not record it. A file of another format is served only while the
    /// cache has its bytes.
    #[serde(default)]
    pub format: u32,
    /// A version of the table whose schema it was written with.
    pub version: u64,
    pub source: SourceFile,
    /// 0 if no row is left, and there is no file.
    pub size: u64,
    pub etag: String,
    pub stats: String,
    pub object: SourceObject,
    /// Values of the filters' parameters that give this file.
    #[serde(default, skip_serializing_if = "Arguments::is_empty")]
    pub arguments: Arguments,
    /// Set if the file is made of ranges of its source, and is not in the cache.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_spliced: bool,
    /// Set if the file is not an object of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pack: Option<Packed>,
    /// Set if the cached object, which `size` and `etag` describe, is only a patch for its source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patched: Option<Patched>,
    /// Set if the entry was just read from the cache.
    #[serde(skip)]
    pub stored: Option<StoredEntry>,
}

/// The object that holds an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    pub(crate) written: TimestampMs,
    /// The bucket key that it is encrypted with.
    pub(crate) key_id: Option<Vec<u8>>,
}

impl Entry {
    pub fn served_size(&self) -> u64 {
        self.patched.map_or(self.size, |patched| patched.size)
    }

    /// Returns the ETag for clients. Some S3 clients take one without a suffix for the MD5 of the served bytes.
    pub fn served_etag(&self) -> String {
        format!("{}{}", self.etag, if self.patched.is_some() { "-1" } else { "" })
    }
}

/// The object that a file was rewritten from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceObject {
    pub bucket: String,
    pub key: String,
    /// The object's commit order.
    pub identity: u64,
    pub is_encrypted: bool,
}

/// The place of a file in a pack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed {
    /// The pack's name in the cache.
    pub name: String,
    pub offset: u64,
}

/// Marks a cached object as a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patched {
    /// The size of the served file.
    pub size: u64,
    pub layout_start: u64,
}

/// The result of a rewrite, as an [`Entry`] records it. It is the default if no row is left.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Written {
    pub size: u64,
    pub etag: String,
    pub stats: String,
    pub patched: Option<Patched>,
    /// The runs of a patch, which no entry records.
    pub row_groups: Vec<RowGroups>,
}

impl From<Entry> for Written {
    fn from(Entry { size, etag, stats, patched, .. }: Entry) -> Self {
        Self { size, etag, stats, patched, row_groups: Vec::new() }
    }
}
