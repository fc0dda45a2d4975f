//! Generated manifests, and the files that each of them lists.

use bytes::Bytes;
use lakeport_catalog::protocol::name_of;
use lakeport_iceberg_format::{Entry, ListedManifest, ManifestReader};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Files, explain, split_uri};
use std::collections::HashMap;
use std::io::{Cursor, Read};
use std::sync::Arc;

/// The folder of the manifests that several versions may list, in the location of a converted table.
pub(crate) const SHARED_FOLDER: &str = "manifests";
/// The suffix of manifests whose files have vague times. A conversion that reuses them needs to know that.
pub(super) const VAGUE: &str = "-vague.avro";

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
pub(super) struct FileSet(HashMap<FileId, Occurrences>);

struct Occurrences {
    count: u32,
    is_vague: bool,
}

impl FileSet {
    pub(super) fn of(manifests: &[Manifest]) -> Self {
        let n_files = manifests.iter().map(|manifest| manifest.contents.files.len()).sum();
        let mut set = Self(HashMap::with_capacity(n_files));
        for manifest in manifests {
            for id in &manifest.contents.files {
                set.add(*id, manifest.is_vague);
            }
        }
        set
    }

    pub(super) fn add(&mut self, id: FileId, is_vague: bool) {
        self.0.entry(id).or_insert(Occurrences { count: 0, is_vague }).count += 1;
    }

    /// Removes one occurrence of a file, and returns whether the file has vague times.
    pub(super) fn take(&mut self, id: FileId) -> Option<bool> {
        let found = self.0.get_mut(&id)?;
        let is_vague = found.is_vague;
        found.count -= 1;
        if found.count == 0 {
            self.0.remove(&id);
        }
        Some(is_vague)
    }
}

/// The data files of a manifest.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// The files are sorted once the manifest is complete.
    pub(super) files: Vec<FileId>,
    /// The total size of the files.
    pub(super) n_bytes: u64,
}

impl Contents {
    /// Decodes a stored manifest. Blocks.
    pub(crate) fn read(files: &Files, listed: &ListedManifest) -> Result<Self, Error> {
        let path = listed.manifest.path.as_str();
        let broken = |error| explain(path, error);
        let mut reader =
            ManifestReader::open(files.open(path)?, &listed.manifest).map_err(broken)?;
        let mut contents = Self::default();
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
        size_of_val(&self.files[..])
    }
}

/// A manifest of a conversion.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// Its entry for a manifest list. The path is never an alias.
    pub(crate) listed: ListedManifest,
    pub(crate) contents: Arc<Contents>,
    /// The manifest itself, if it is not stored.
    pub(crate) bytes: Option<Bytes>,
    pub(super) is_vague: bool,
}

impl Manifest {
    pub(crate) fn new(listed: ListedManifest, contents: Arc<Contents>) -> Self {
        let is_vague = listed.manifest.path.ends_with(VAGUE);
        Self { listed, contents, bytes: None, is_vague }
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
        manifests.iter().any(|manifest| {
            manifest.contents.files.binary_search_by_key(&name, |id| id.name).is_ok()
        })
    }

    fn open(&self, files: &Files) -> Result<Reader, Error> {
        let input: Box<dyn Read> = match &self.bytes {
            Some(bytes) => Box::new(Cursor::new(bytes.clone())),
            None => Box::new(files.open(self.uri())?),
        };
        let opened = ManifestReader::open(input, &self.listed.manifest);
        opened.map_err(|error| explain(self.uri(), error))
    }
}

type Reader = ManifestReader<Box<dyn Read>>;

/// Reads the entries of several manifests in order.
pub(super) struct Entries<'a> {
    left: std::vec::IntoIter<&'a Manifest>,
    open: Option<(&'a str, Reader)>,
}

impl<'a> Entries<'a> {
    pub(super) fn new(manifests: Vec<&'a Manifest>) -> Self {
        Self { left: manifests.into_iter(), open: None }
    }

    /// Passes the next entry to `see`, and returns its result, or `None` after the last entry.
    pub(super) fn visit_next<T>(
        &mut self,
        files: &Files,
        see: impl FnOnce(&Entry<'_>) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        loop {
            if let Some((uri, reader)) = &mut self.open {
                let next = reader.next_entry().map_err(|error| explain(uri, error))?;
                if let Some(entry) = next {
                    return see(&entry).map(Some);
                }
            }
            let Some(manifest) = self.left.next() else {
                return Ok(None);
            };
            self.open = Some((manifest.uri(), manifest.open(files)?));
        }
    }
}
