//! Generated manifests, and the files that each of them lists.

use super::hidden::HiddenColumns;
use lakeport_catalog::protocol::name_of;
use lakeport_iceberg_format::{Entry, ListedManifest, ManifestReader};
use lakeport_table_read::low_level::{Files, explain, split_uri};
use lakeport_table_read::{BatchId, Error};
use std::collections::HashMap;
use std::sync::Arc;

/// The folder of the manifests that several versions may list, in the location of a converted table.
pub(crate) const SHARED_FOLDER: &str = "manifests";
/// The suffix of manifests whose files have vague times. A conversion that reuses them needs to know that.
pub(super) const VAGUE: &str = "-vague.avro";
/// The key of the Avro header under which a stored manifest has the hidden columns of its files.
pub(super) const HIDDEN_COLUMNS: &str = "lakeport.hidden-columns";

/// The properties that all files of a stored manifest share. They still hold when the manifest loses some files.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileKind {
    pub(super) is_vague: bool,
    pub(super) hidden: Arc<HiddenColumns>,
}

/// Identifies the manifest entry of a data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct FileId {
    /// The fingerprint of the key that clients request.
    name: u64,
    /// A hash of the file's URI, size and partition.
    details: u64,
}

impl FileId {
    pub(super) fn new(uri: &str, size: u64, partition: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&size.to_be_bytes()).update(&(uri.len() as u64).to_be_bytes());
        let hash = hasher.update(uri.as_bytes()).update(partition).finalize();
        Self {
            name: name_of(split_uri(uri).map_or(uri, |(_, key)| key)),
            details: u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at])),
        }
    }

    pub(super) fn of(entry: &Entry<'_>) -> Self {
        Self::new(entry.file.path, entry.file.size, entry.file.raw_partition())
    }
}

/// A multiset of files, since a log can add one file under two spellings of its path.
#[derive(Default)]
pub(super) struct FileSet(HashMap<FileId, u32>);

impl FileSet {
    pub(super) fn of(manifests: &[Manifest]) -> Self {
        let n_files = manifests.iter().map(|manifest| manifest.contents.files.len()).sum();
        let mut set = Self(HashMap::with_capacity(n_files));
        for manifest in manifests {
            manifest.contents.files.iter().for_each(|id| set.add(*id));
        }
        set
    }

    pub(super) fn add(&mut self, id: FileId) {
        *self.0.entry(id).or_default() += 1;
    }

    /// Removes one occurrence of a file, and returns whether there was one.
    pub(super) fn take(&mut self, id: FileId) -> bool {
        match self.0.remove(&id) {
            Some(count @ 2..) => self.0.insert(id, count - 1).is_none(),
            count => count.is_some(),
        }
    }

    /// Removes all these files, or else none, and returns which it did.
    pub(super) fn take_all(&mut self, ids: &[FileId]) -> bool {
        let n_taken = ids.iter().take_while(|id| self.take(**id)).count();
        if n_taken < ids.len() {
            ids[..n_taken].iter().for_each(|id| self.add(*id));
        }
        n_taken == ids.len()
    }
}

/// The files in each batch of a version's file index. Later versions share most batches, and need not decode them.
#[derive(Debug, Default)]
pub struct KnownBatches(pub(super) HashMap<BatchId, Arc<[FileId]>>);

impl KnownBatches {
    pub(crate) fn memory(&self) -> usize {
        self.0.values().map(|files| 128 + size_of_val(&files[..])).sum()
    }
}

/// The data files of a manifest.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// The files are sorted once the manifest is complete.
    pub(super) files: Vec<FileId>,
    /// The total size of the files.
    pub(super) n_bytes: u64,
    /// The hidden columns of each file. `None` if the manifest does not state them, and so can't be reused.
    pub(super) hidden: Option<Arc<HiddenColumns>>,
}

impl Contents {
    /// Decodes a stored manifest. Blocks.
    pub(crate) fn read(files: &Files, listed: &ListedManifest) -> Result<Self, Error> {
        let path = listed.manifest.path.as_str();
        let broken = |error| explain(path, error);
        let mut reader =
            ManifestReader::open(files.open(path)?, &listed.manifest).map_err(broken)?;
        let hidden = reader.metadata(HIDDEN_COLUMNS).and_then(HiddenColumns::from_json);
        let mut contents = Self { hidden: hidden.map(Arc::new), ..Self::default() };
        while let Some(entry) = reader.next_entry().map_err(broken)? {
            contents.push(FileId::of(&entry), entry.file.size);
        }
        Ok(contents.sorted())
    }

    pub(super) fn push(&mut self, id: FileId, size: u64) {
        self.files.push(id);
        self.n_bytes = self.n_bytes.saturating_add(size);
    }

    pub(super) fn sorted(mut self) -> Self {
        self.files.sort_unstable();
        self.files.shrink_to_fit();
        self
    }

    pub(crate) fn memory(&self) -> usize {
        size_of_val(&self.files[..]) + self.hidden.as_ref().map_or(0, |hidden| hidden.memory())
    }

    /// Whether it has the data file that clients request under a key with this fingerprint.
    pub(crate) fn has(&self, name: u64) -> bool {
        self.files.binary_search_by_key(&name, |id| id.name).is_ok()
    }
}

/// A manifest of a conversion.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// Its entry for a manifest list. The path is never an alias.
    pub(crate) listed: ListedManifest,
    pub(crate) contents: Arc<Contents>,
    pub(super) is_vague: bool,
}

impl Manifest {
    pub(crate) fn new(listed: ListedManifest, contents: Arc<Contents>) -> Self {
        let is_vague = listed.manifest.path.ends_with(VAGUE);
        Self { listed, contents, is_vague }
    }

    pub(crate) fn uri(&self) -> &str {
        &self.listed.manifest.path
    }

    /// Whether later versions may list it: it outlives its version, and its entries inherit their snapshot id.
    pub(super) fn is_shared(&self) -> bool {
        self.uri().rsplit('/').nth(1) == Some(SHARED_FOLDER)
    }

    /// Whether one of these manifests lists the data file that clients request under this key.
    pub(crate) fn any_lists(manifests: &[Self], key: &str) -> bool {
        let name = name_of(key);
        manifests.iter().any(|manifest| manifest.contents.has(name))
    }

    pub(super) fn kind(&self) -> Option<FileKind> {
        Some(FileKind { is_vague: self.is_vague, hidden: self.contents.hidden.clone()? })
    }

    /// Passes each entry to `see`. Blocks.
    pub(super) fn for_each_entry(
        &self,
        files: &Files,
        mut see: impl FnMut(&Entry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let broken = |error| explain(self.uri(), error);
        let input = files.open(self.uri())?;
        let mut reader = ManifestReader::open(input, &self.listed.manifest).map_err(broken)?;
        while let Some(entry) = reader.next_entry().map_err(broken)? {
            see(&entry)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_taken_whole_or_not_at_all() {
        let [a, b] = ["a", "b"].map(|uri| FileId::new(uri, 1, &[]));
        let mut set = FileSet::default();
        [a, a, b].into_iter().for_each(|id| set.add(id));
        assert!(!set.take_all(&[a, b, b]));
        assert!(set.take_all(&[a, b]));
        assert_eq!([set.take(b), set.take(a), set.take(a)], [false, true, false]);
    }
}
