//! The files of the view of a shared table. They have no tags or row ids, which could describe withheld rows.

use super::columns::{FileBatch, FileRow, StringMap};
use super::own_files::{OwnFile, OwnVector};
use crate::error::Error;
use crate::iceberg::VirtualVector;
use arrow::array::{MapBuilder, StringBuilder};

/// Begins the paths of rewritten files. No table's location has this scheme.
const REWRITTEN: &str = "lakeport-rewritten:";

/// A file as recipients get it.
#[derive(Clone, Debug, Default)]
pub struct ViewFile {
    /// As in the source's log, or from [`Self::rewritten_path`].
    pub path: String,
    /// Bytes.
    pub size: u64,
    /// Milliseconds since the epoch.
    pub modified: i64,
    /// JSON; empty if there are none.
    pub stats: String,
    /// By physical name.
    pub partition_values: Vec<(String, Option<String>)>,
    pub vector: Option<ViewVector>,
}

#[derive(Clone, Debug)]
pub struct ViewVector {
    pub content: VectorContent,
    /// Bytes of the vector alone.
    pub size: u64,
    /// Deleted rows.
    pub cardinality: u64,
}

#[derive(Clone, Debug)]
pub enum VectorContent {
    /// In the line of its file, as this text.
    Inline(String),
    /// Behind a URL.
    Virtual(VirtualVector),
}

impl ViewFile {
    /// The path of the file of the rewrite cache that has this name.
    pub fn rewritten_path(name: &str) -> String {
        format!("{REWRITTEN}{name}")
    }
}

impl<'a> FileRow<'a> {
    /// Its name in the rewrite cache, if it is a rewritten file. Only a view lists those, whatever a log names.
    pub fn rewritten_path(&self) -> Option<&'a str> {
        self.batch().sources.as_ref()?;
        self.path().strip_prefix(REWRITTEN)
    }

    /// Its path without what follows the name of a rewritten file, which differs from query to query.
    pub fn stable_path(&self) -> &'a str {
        let more = self.rewritten_path().and_then(|name| name.split_once('/'));
        let path = self.path();
        more.map_or(path, |(name, _)| &path[..REWRITTEN.len() + name.len()])
    }
}

impl FileBatch {
    /// `sources` has each file's [`FileRow::source_path`].
    pub fn of_view(files: Vec<ViewFile>, sources: Vec<String>) -> Result<Self, Error> {
        let mut values = MapBuilder::new(None, StringBuilder::new(), StringBuilder::new());
        let mut own = Vec::with_capacity(files.len());
        for file in files {
            for (key, value) in file.partition_values {
                values.keys().append_value(key);
                values.values().append_option(value);
            }
            values.append(true).map_err(internal)?;
            let vector = file.vector.map(|vector| match vector.content {
                VectorContent::Virtual(location) => {
                    OwnVector::virtual_one(&location, vector.size, vector.cardinality)
                }
                VectorContent::Inline(text) => {
                    OwnVector::inline(text, vector.size, vector.cardinality)
                }
            });
            own.push(OwnFile {
                path: file.path,
                size: i64::try_from(file.size).unwrap_or(i64::MAX),
                modified: file.modified,
                stats: file.stats,
                vector: vector.transpose()?,
            });
        }
        let mut batch = Self::of_own(&own);
        batch.partition_values = StringMap::new(&values.finish());
        batch.sources = Some(sources.into());
        Ok(batch)
    }
}

fn internal(error: impl std::fmt::Display) -> Error {
    let what = error.to_string();
    Error::Internal { what }
}
