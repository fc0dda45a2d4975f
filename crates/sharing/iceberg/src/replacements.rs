//! The files of an unrestricted table that recipients get as a splice or a copy, or not at all.

use crate::opened::OpenedFiles;
use lakeport_catalog::protocol::name_of;
use lakeport_gateway::{GENERATED_FOLDER, split_generated};
use lakeport_iceberg_format::{FileError, ManifestCopier, Substitute, TableMetadata};
use lakeport_sharing_pipeline::{SourceBatch, TableView};
use lakeport_sharing_policy::internal;
use lakeport_table_read::low_level::{NameMapping, split_uri};
use lakeport_table_read::{Error, Needs};
use lakeport_table_write::FileStats;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The folder of replacements, inside a [`GENERATED_FOLDER`].
const FOLDER: &str = "files/";
/// The memory limit for one version's replacements, which fits a million splices.
const BYTES_MAX: usize = 208 << 20;
/// The memory of one replacement besides its texts.
const ENTRY_BYTES: usize = 96;

/// Returns the name of the replacement that has this key.
pub(crate) fn replacement_name(key: &str) -> Option<&str> {
    split_generated(key)?.1.strip_prefix(FOLDER)
}

/// Returns the ETag in the name or the download path of a splice or a copy.
pub(crate) fn etag_of(path: &str) -> Option<&str> {
    Some(path.split('/').next()?.strip_suffix(".parquet")?.split_once('-')?.1)
}

/// Whether a download path is that of a splice, whose ETag ends in `-1`. That of a whole copy does not.
fn is_splice(path: &str) -> bool {
    path.split('/').next().is_some_and(|name| name.ends_with("-1.parquet"))
}

/// A splice or a copy of a source file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Replacement {
    /// The path that downloads it: its name, followed by its entry if the rewrite cache lacks that.
    path: Box<str>,
    pub(crate) size: u64,
    /// Its statistics, unless it is a splice, which has the values of its source.
    stats: Option<Box<str>>,
}

impl Replacement {
    fn name(&self) -> &str {
        self.path.split('/').next().unwrap_or_default()
    }

    /// Returns its URI in a table with this location. No object is there.
    pub(crate) fn uri(&self, location: &str) -> String {
        format!("{}/{GENERATED_FOLDER}/{FOLDER}{}", location.trim_end_matches('/'), self.name())
    }

    /// Returns its statistics, or `None` if those of its source still hold.
    pub(crate) fn stats(&self) -> Result<Option<FileStats>, Error> {
        let parse = |json| FileStats::from_json(json).ok_or_else(|| internal("invalid statistics"));
        self.stats.as_deref().map(parse).transpose()
    }
}

/// The form in which recipients get a source file.
#[derive(Clone, Copy)]
pub(crate) enum Form<'a> {
    Stored,
    /// All its rows are deleted.
    Omitted,
    Replaced(&'a Replacement),
}

/// A source file that is not served as stored.
#[derive(Debug)]
struct Affected {
    /// The fingerprint of its key.
    source: u64,
    replacement: Option<Replacement>,
}

impl Affected {
    fn name(&self) -> &str {
        self.replacement.as_ref().map_or("", Replacement::name)
    }
}

/// The affected files of one version, or of one append of a chain. The default has none.
#[derive(Debug, Default)]
pub struct Replacements {
    /// Sorted by source.
    files: Vec<Affected>,
    /// Positions in `files`, sorted by name.
    by_name: Vec<usize>,
    digest: String,
    n_bytes: usize,
    /// The needs that they were listed for.
    pub(crate) needs: Needs,
    /// Whether the share withholds dropped columns.
    withholds_dropped: bool,
}

impl Replacements {
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns a hash of all names, which is the same on every node, or an empty text if there are none.
    pub(crate) fn digest(&self) -> &str {
        &self.digest
    }

    pub(crate) fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Returns the form of the source file with this key.
    pub(crate) fn form_of(&self, key: &str) -> Form<'_> {
        if self.is_empty() {
            return Form::Stored;
        }
        match self.files.binary_search_by_key(&name_of(key), |file| file.source) {
            Ok(at) => self.files[at].replacement.as_ref().map_or(Form::Omitted, Form::Replaced),
            Err(_) => Form::Stored,
        }
    }

    /// Whether the source file with this key is known to be served without its dropped columns. A copy may have been made
    /// without a look for them.
    pub(crate) fn trims(&self, key: &str) -> bool {
        self.withholds_dropped
            && matches!(self.form_of(key), Form::Replaced(one) if is_splice(&one.path))
    }

    /// Returns the path that downloads the replacement with this name.
    pub(crate) fn path_of(&self, name: &str) -> Option<&str> {
        let found = self.by_name.binary_search_by(|at| self.files[*at].name().cmp(name)).ok()?;
        Some(&self.files[self.by_name[found]].replacement.as_ref()?.path)
    }

    /// Hashes the forms of the affected files among those with these fingerprints.
    pub(crate) fn hash_forms(&self, sources: &[u64], hasher: &mut blake3::Hasher) {
        for source in sources {
            if let Ok(at) = self.files.binary_search_by_key(source, |file| file.source) {
                let name = self.files[at].name();
                hasher.update(&source.to_le_bytes()).update(name.as_bytes()).update(b"/");
            }
        }
    }

    /// Makes the copies of an Iceberg table's manifests list the replacements.
    pub(crate) fn apply_to(self: &Arc<Self>, copier: &mut ManifestCopier, table: &TableMetadata) {
        let replacements = Arc::clone(self);
        let location = table.location().to_owned();
        let mapping = NameMapping::of(table).ok().flatten().unwrap_or_default();
        copier.substitute(table, move |uri| {
            let key = split_uri(uri).map_or(uri, |(_, key)| key);
            let replacement = match replacements.form_of(key) {
                Form::Stored => return Ok(Substitute::Stored),
                Form::Omitted => return Ok(Substitute::Omitted),
                Form::Replaced(replacement) => replacement,
            };
            let path = replacement.uri(&location);
            let size = replacement.size;
            let stats = replacement.stats();
            let stats = stats.map_err(|error| FileError::Invalid { what: error.to_string() })?;
            let id_of = |names: &[String]| mapped_id(&mapping, names);
            Ok(match stats {
                Some(stats) => Substitute::Copied(stats.entry_by_ids(path, size, &id_of)),
                None => Substitute::Spliced { path, size },
            })
        });
    }
}

impl OpenedFiles for Replacements {
    fn replacement(&self, name: &str) -> Option<&str> {
        self.path_of(name)
    }
}

/// Finds the field id of a column in a file without ids.
fn mapped_id(mapping: &NameMapping, names: &[String]) -> Option<i32> {
    let (first, rest) = names.split_first()?;
    let (id, inner) = mapping.column(first)?;
    if rest.is_empty() { id } else { mapped_id(inner, rest) }
}

/// Collects the answers of [`TableView::list`].
#[derive(Default)]
pub(crate) struct Collector {
    files: Vec<Affected>,
    /// The fingerprints of the files that are served as stored.
    stored: Vec<u64>,
    n_bytes: usize,
}

impl Collector {
    pub(crate) fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Asks for the form of each file of a batch, which makes the missing copies.
    pub(crate) async fn add(&mut self, view: &TableView, batch: &SourceBatch) -> Result<(), Error> {
        let table = &view.source().table;
        let source_of = |path: &str| table.resolve(path).map(|key| name_of(&key));
        let listed = view.list(batch.clone(), Vec::from_iter(0..batch.n_files())).await?;
        let mut n_unlisted = HashMap::<&str, usize>::new();
        let mut with_deletes = HashSet::new();
        for row in batch.files.rows() {
            *n_unlisted.entry(row.path()).or_default() += 1;
            with_deletes.extend(row.deletion_vector().map(|_| row.path()));
        }
        for row in listed.rows.iter().map(|at| listed.batch.row(*at)) {
            let path = row.source_path();
            let count = n_unlisted.get_mut(path).filter(|count| **count > 0);
            *count.ok_or_else(|| internal("a listed file has no source"))? -= 1;
            let has_deletes = with_deletes.contains(path);
            let Some(download) = row.rewritten_path() else {
                if row.deletion_vector().is_some() {
                    return Err(internal("a file with deleted rows was not replaced"));
                }
                self.stored.push(source_of(path)?);
                continue;
            };
            let stats = (has_deletes || !is_splice(download))
                .then(|| row.stats().unwrap_or_default().into());
            let replacement = Replacement { path: download.into(), size: row.size(), stats };
            self.push(source_of(path)?, Some(replacement))?;
        }
        for (path, _) in n_unlisted.into_iter().filter(|(_, count)| *count > 0) {
            self.push(source_of(path)?, None)?;
        }
        Ok(())
    }

    fn push(&mut self, source: u64, replacement: Option<Replacement>) -> Result<(), Error> {
        let texts = |one: &Replacement| one.path.len() + one.stats.as_deref().map_or(0, str::len);
        self.n_bytes += ENTRY_BYTES + replacement.as_ref().map_or(0, texts);
        self.files.push(Affected { source, replacement });
        if self.n_bytes > BYTES_MAX {
            let what = "too many of its files need a splice or a copy".to_owned();
            return Err(Error::Unsupported { what });
        }
        Ok(())
    }

    /// Fails if a file was committed twice, and its entries need different forms.
    pub(crate) fn finish(
        self,
        needs: Needs,
        withholds_dropped: bool,
    ) -> Result<Replacements, Error> {
        let Self { mut files, stored, n_bytes } = self;
        files.sort_unstable_by_key(|file| file.source);
        files.dedup_by(|a, b| a.source == b.source && a.name() == b.name());
        let is_affected = |source| files.binary_search_by_key(source, |file| file.source).is_ok();
        if files.windows(2).any(|pair| pair[0].source == pair[1].source)
            || stored.iter().any(is_affected)
        {
            let what = "a data file was committed twice, with different deleted rows".to_owned();
            return Err(Error::Unsupported { what });
        }
        files.shrink_to_fit();
        let mut hasher = blake3::Hasher::new();
        for file in &files {
            hasher.update(&file.source.to_le_bytes()).update(file.name().as_bytes()).update(b"/");
        }
        let digits = if files.is_empty() { 0 } else { 16 };
        let digest = hasher.finalize().to_hex()[..digits].to_owned();
        let mut by_name = Vec::from_iter(0..files.len());
        by_name.sort_unstable_by_key(|at| files[*at].name());
        Ok(Replacements { files, by_name, digest, n_bytes, needs, withholds_dropped })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collect(affected: &[(&str, Option<&str>)], stored: &[&str]) -> Result<Replacements, Error> {
        let stored = stored.iter().map(|key| name_of(key)).collect();
        let mut collector = Collector { stored, ..Collector::default() };
        for (key, path) in affected {
            let replacement =
                path.map(|path| Replacement { path: path.into(), size: 1, stats: None });
            collector.push(name_of(key), replacement)?;
        }
        collector.finish(Needs::default(), false)
    }

    #[test]
    fn files_are_found_by_source_and_by_name() {
        let all = collect(&[("t/a", Some("2.parquet/entry")), ("t/b", None)], &["t/c"]).unwrap();
        let Form::Replaced(replacement) = all.form_of("t/a") else { panic!("not replaced") };
        let uri = replacement.uri("s3://lake/t/");
        assert_eq!(uri, "s3://lake/t/.lakeport-generated/files/2.parquet");
        assert_eq!(all.path_of(replacement_name(&uri).unwrap()), Some("2.parquet/entry"));
        assert!(matches!((all.form_of("t/b"), all.form_of("t/c")), (Form::Omitted, Form::Stored)));
        assert_eq!((all.path_of(""), all.path_of("3.parquet")), (None, None));
    }

    #[test]
    fn the_digest_depends_only_on_sources_and_names() {
        let digest = |affected| collect(affected, &[]).unwrap().digest;
        let first = digest(&[("a", Some("1")), ("b", Some("2"))]);
        assert_eq!(first, digest(&[("b", Some("2/entry")), ("a", Some("1"))]));
        assert_ne!(first, digest(&[("a", Some("1")), ("b", Some("3"))]));
        assert_eq!(digest(&[]), "");
    }

    #[test]
    fn two_entries_of_one_file_must_have_one_form() {
        assert!(collect(&[("a", Some("1")), ("a", Some("1"))], &[]).is_ok());
        assert!(collect(&[("a", Some("1")), ("a", None)], &[]).is_err());
        assert!(collect(&[("a", Some("1"))], &["a"]).is_err());
    }
}
