//! Objects of a store as input. They are downloaded into encrypted temporary files, since every input is read twice.
//!
//! A prefix is read like a local folder, and a pattern like a local one.

use super::inputs::{WILDCARDS, check_not_a_table, is_bookkeeping, is_ignored, local};
use super::problem::Problem;
use super::{ImportError, Phase, Progress, Reporter, new_id};
use futures::{StreamExt, TryStreamExt, stream};
use glob::{MatchOptions, Pattern};
use lakeport_table_read::{
    ListFrom, LocalFile, ObjectFacts, SourceEncryption, StoreError, TableStore,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

/// Most objects of one input.
const OBJECTS_MAX: usize = 100_000;
/// Most skipped names that are reported.
const SKIPPED_MAX: usize = 1_000;
const DOWNLOADS_AT_ONCE: usize = 8;
const PAGE_KEYS: u32 = 1_000;

/// An input that names an object, a prefix or a pattern in a store.
#[derive(Clone)]
pub struct ObjectInput {
    /// The input as it was typed. It ends with `key`.
    pub word: String,
    pub store: Arc<dyn TableStore>,
    pub bucket: String,
    /// The key, prefix or pattern.
    pub key: String,
    /// Whether the table is in that store too. Its new files then take the encryption of these objects.
    pub is_in_table_store: bool,
}

impl fmt::Debug for ObjectInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.word)
    }
}

/// The objects of one input, on this machine.
pub(super) struct Downloaded {
    pub(super) word: String,
    /// Each with its name for messages.
    pub(super) files: Vec<(String, LocalFile)>,
    /// Objects and folders that hold no data.
    pub(super) skipped: BTreeSet<String>,
    /// Whether they are a folder, whose files must have one format.
    pub(super) is_folder: bool,
    /// What the table's new files inherit.
    pub(super) encryption: SourceEncryption,
}

impl ObjectInput {
    pub(super) async fn download(
        &self,
        scratch: &Path,
        reporter: &dyn Reporter,
    ) -> Result<Downloaded, ImportError> {
        let mut done = Downloaded {
            word: self.word.clone(),
            files: Vec::new(),
            skipped: BTreeSet::new(),
            is_folder: false,
            encryption: SourceEncryption::default(),
        };
        let objects = match self.exact().await? {
            Some(object) if is_bookkeeping(object.key.rsplit('/').next().unwrap_or_default()) => {
                Vec::new()
            }
            Some(object) => vec![object],
            None => self.list(&mut done).await?,
        };
        let progress = reporter.start(Phase::Downloading, objects.iter().map(|o| o.size).sum());
        let files = objects.iter();
        let files = files.map(|object| self.fetch(&object.key, scratch, &*progress));
        let files = stream::iter(files).buffered(DOWNLOADS_AT_ONCE);
        done.files = files.try_collect().await?;
        if self.is_in_table_store {
            let keys: Vec<String> = objects.into_iter().map(|object| object.key).collect();
            done.encryption = self.store.encryption_of(&self.bucket, &keys).await?;
        }
        Ok(done)
    }

    fn name(&self, key: &str) -> String {
        let bucket = self.word.strip_suffix(&self.key).unwrap_or(&self.word);
        format!("{}/{key}", bucket.trim_end_matches('/'))
    }

    /// The object that has exactly the key.
    async fn exact(&self) -> Result<Option<ObjectFacts>, ImportError> {
        if self.key.is_empty() || self.key.ends_with('/') {
            return Ok(None);
        }
        check_not_a_table(Path::new(&self.word))?;
        match self.store.head(&self.bucket, &self.key).await {
            Err(StoreError::NotFound { .. }) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// The data objects below the prefix, or those that match the pattern.
    async fn list(&self, done: &mut Downloaded) -> Result<Vec<ObjectFacts>, ImportError> {
        let selection = Selection::of(&self.key);
        done.is_folder = selection.pattern.is_none();
        let mut tables = BTreeMap::new();
        let mut objects = Vec::<ObjectFacts>::new();
        let mut after = Some(String::new());
        while let Some(start) = after {
            let request = ListFrom {
                bucket: &self.bucket,
                prefix: &selection.prefix,
                is_recursive: true,
                after: &start,
                max: PAGE_KEYS,
            };
            let page = self.store.list(&request).await?;
            for object in page.objects {
                // Also where a pattern leaves out the log: the data files alone may hold deleted rows.
                for path in selection.paths(&object.key) {
                    if let Err(error) = check_not_a_table(Path::new(&self.name(path))) {
                        let root = table_root(path).to_owned();
                        tables.entry(root).or_insert(error);
                    }
                }
                if object.key.ends_with('/') || !selection.matches(&object.key) {
                    continue;
                }
                match selection.skipped(&object.key) {
                    None => objects.push(object),
                    Some(path) if done.skipped.len() < SKIPPED_MAX => {
                        done.skipped.insert(self.name(path));
                    }
                    Some(_) => {}
                }
            }
            if objects.len() > OBJECTS_MAX {
                let problem = Problem::new(
                    format!("more than {OBJECTS_MAX} objects are too many for one import"),
                    "import the subfolders one at a time, with --append",
                );
                return Err(problem.in_file(&self.word));
            }
            after = page.next_after;
        }
        for (root, error) in tables {
            let is_selected = |object: &ObjectFacts| object.key.starts_with(&root);
            if done.is_folder || objects.iter().any(is_selected) {
                return Err(error);
            }
        }
        if objects.is_empty() && done.skipped.is_empty() {
            let missing = io::Error::new(io::ErrorKind::NotFound, "no such file or object");
            return Err(ImportError::local(&self.word, missing));
        }
        Ok(objects)
    }

    async fn fetch(
        &self,
        key: &str,
        scratch: &Path,
        progress: &dyn Progress,
    ) -> Result<(String, LocalFile), ImportError> {
        let path = scratch.join(format!("object-{}", new_id()));
        let mut file = LocalFile::named(path).map_err(local(scratch))?;
        let (_, _, mut body) = self.store.read(&self.bucket, key, None).await?;
        while let Some(piece) = body.try_next().await? {
            file.write_all(&piece).map_err(local(scratch))?;
            progress.add(piece.len() as u64);
        }
        Ok((self.name(key), file))
    }
}

/// The folder of the table that has this log or metadata file, with its slash.
fn table_root(path: &str) -> &str {
    let folder = &path[..path.rfind('/').map_or(0, |slash| slash + 1)];
    if path.ends_with(".metadata.json") {
        folder.strip_suffix("metadata/").unwrap_or(folder)
    } else {
        folder
    }
}

/// The keys that a prefix or a pattern stands for.
struct Selection {
    /// The folder that holds them all. It is empty or ends with a slash.
    prefix: String,
    pattern: Option<Pattern>,
}

impl Selection {
    fn of(key: &str) -> Self {
        let key = key.trim_end_matches('/');
        let (prefix, pattern) = match (key.find(WILDCARDS), Pattern::new(key)) {
            (Some(at), Ok(pattern)) => {
                let end = key[..at].rfind('/').map_or(0, |slash| slash + 1);
                (key[..end].to_owned(), Some(pattern))
            }
            _ if key.is_empty() => (String::new(), None),
            _ => (format!("{key}/"), None),
        };
        Self { prefix, pattern }
    }

    /// The key's folders below the prefix, outermost first, and then the key.
    fn paths<'a>(&self, key: &'a str) -> impl Iterator<Item = &'a str> {
        let slashes = key.match_indices('/').map(|(at, _)| at);
        let ends = slashes.filter(|at| *at >= self.prefix.len());
        ends.chain([key.len()]).map(move |end| &key[..end])
    }

    /// A folder that matches brings its contents along.
    fn matches(&self, key: &str) -> bool {
        let options = MatchOptions {
            require_literal_separator: true,
            require_literal_leading_dot: true,
            ..MatchOptions::new()
        };
        let mut paths = self.paths(key);
        let pattern = self.pattern.as_ref();
        pattern.is_none_or(|pattern| paths.any(|path| pattern.matches_with(path, options)))
    }

    /// The hidden folder that the key is in, or the key if it holds no data.
    fn skipped<'a>(&self, key: &'a str) -> Option<&'a str> {
        self.paths(key).find(|path| {
            let name = path.rsplit('/').next().unwrap_or_default();
            let is_named = self.pattern.as_ref();
            let is_named = is_named.is_some_and(|p| p.as_str().split('/').any(|part| part == name));
            is_bookkeeping(name) || (is_ignored(name, path.len() < key.len()) && !is_named)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_and_patterns_select_data_files() {
        let keys = [
            "in/a.csv",
            "in/README.md",
            "in/_SUCCESS",
            "in/_temporary/0/c.csv",
            "in/y=1/b.csv",
            "in/y=1/b.json",
            "inner/d.csv",
        ];
        for (key, expected) in [
            ("in", "in/a.csv in/y=1/b.csv in/y=1/b.json"),
            ("in/y=1/", "in/y=1/b.csv in/y=1/b.json"),
            ("in/*.csv", "in/a.csv"),
            ("in/**/*.csv", "in/a.csv in/y=1/b.csv"),
            ("in/y=*", "in/y=1/b.csv in/y=1/b.json"),
            ("", "in/a.csv in/y=1/b.csv in/y=1/b.json inner/d.csv"),
        ] {
            let selection = Selection::of(key);
            let found = keys.into_iter().filter(|key| {
                key.starts_with(&selection.prefix)
                    && selection.matches(key)
                    && selection.skipped(key).is_none()
            });
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{key}");
        }
    }
}
