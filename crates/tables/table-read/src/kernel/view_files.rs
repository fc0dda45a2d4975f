//! The files of the view of a shared table. They have no tags or row ids, which could describe withheld rows.

use super::columns::{FileBatch, FileRow, StringMap, Vectors};
use super::own_files::OwnVector;
use crate::error::Error;
use arrow::array::{Int64Array, MapBuilder, StringArray, StringBuilder};
use serde::{Deserialize, Serialize};

/// Begins the paths of rewritten files. No table's location has this scheme.
const REWRITTEN: &str = "lakeport-rewritten:";

/// A file as recipients get it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ViewFile {
    /// As in the source's log, or from [`Self::rewritten_path`].
    pub path: String,
    /// Bytes.
    pub size: u64,
    /// JSON; empty if there are none.
    pub stats: String,
    /// By physical name.
    pub partition_values: Vec<(String, Option<String>)>,
    pub vector: Option<ViewVector>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ViewVector {
    pub content: VectorContent,
    /// Bytes of the vector alone.
    pub size: u64,
    /// Deleted rows.
    pub cardinality: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum VectorContent {
    /// In the line of its file, as this text.
    Inline(String),
    /// Behind a URL, as the path of a [`crate::VirtualVector`].
    Virtual(String),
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

impl ViewVector {
    fn as_own(&self) -> Result<OwnVector, Error> {
        let (text, offset) = match &self.content {
            VectorContent::Inline(text) => (text, None),
            // It follows the version that begins Delta's files.
            VectorContent::Virtual(path) => (path, Some(1)),
        };
        OwnVector::new(text.clone(), offset, self.size, self.cardinality)
    }
}

impl FileBatch {
    /// Lists the files of a view. Each comes with the table's file that it stands for, whose time it gets.
    pub fn of_view(files: &[(FileRow<'_>, &ViewFile)]) -> Result<Self, Error> {
        let listed = || files.iter().map(|(_, file)| *file);
        let mut partition_values = None;
        if listed().any(|file| !file.partition_values.is_empty()) {
            let mut map = MapBuilder::new(None, StringBuilder::new(), StringBuilder::new());
            for file in listed() {
                for (key, value) in &file.partition_values {
                    map.keys().append_value(key);
                    map.values().append_option(value.as_ref());
                }
                map.append(true).map_err(internal)?;
            }
            partition_values = StringMap::new(&map.finish());
        }
        let mut vectors = None;
        if listed().any(|file| file.vector.is_some()) {
            let own = listed().map(|file| file.vector.as_ref().map(ViewVector::as_own).transpose());
            let own: Vec<_> = own.collect::<Result<_, _>>()?;
            vectors = Some(Vectors::of_own(own.iter().map(Option::as_ref)));
        }
        let path = strings(listed().map(|file| file.path.as_str()));
        let stats = strings(listed().map(|file| file.stats.as_str()));
        let sizes = listed().map(|file| i64::try_from(file.size).unwrap_or(i64::MAX));
        let times = files.iter().map(|(source, _)| source.modification_time());
        Ok(Self {
            bytes: path.values().len() + stats.values().len(),
            path,
            size: Int64Array::from_iter_values(sizes),
            modified: Int64Array::from_iter_values(times),
            stats,
            vectors,
            partition_values,
            tags: None,
            base_row_id: Int64Array::new_null(files.len()),
            default_row_commit_version: Int64Array::new_null(files.len()),
            clustering_provider: StringArray::new_null(files.len()),
            sources: Some(strings(files.iter().map(|(source, _)| source.path()))),
        })
    }
}

/// Builds an array whose buffer never has to grow.
fn strings<'a>(texts: impl ExactSizeIterator<Item = &'a str> + Clone) -> StringArray {
    let mut builder = StringBuilder::with_capacity(texts.len(), texts.clone().map(str::len).sum());
    texts.for_each(|text| builder.append_value(text));
    builder.finish()
}

fn internal(error: impl std::fmt::Display) -> Error {
    let what = error.to_string();
    Error::Internal { what }
}
