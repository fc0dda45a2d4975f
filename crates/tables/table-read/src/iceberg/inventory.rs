//! The live data files of a snapshot, grouped by partition spec and Parquet schema.
//!
//! A table has few such groups, however many files it has. Manifests never change, so the groups of each
//! are cached. So are those of a whole list,
//! which the next snapshot extends by its new manifests.

use super::duplicates::{PathCache, path_hash};
use super::file_schema::{CACHED_FILES, Digest, FileRef, FileSchema, SchemaCache, digest};
use super::files::{Files, explain};
use super::manifests::{ManifestList, for_each_entry, memory_of};
use super::placement::{PartitionCheck, Placement};
use super::remedy::Remedies;
use crate::dropped::{PathSet, decoded_path_hash};
use crate::error::Error;
use crate::overwritten::has_uuid_in_name;
use lakeport_iceberg_format::{DataFile, Entry, FileContent, ManifestFile, PartitionKey};
use lakeport_types::ReadView;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// Up to this many files, every footer is read. In a larger snapshot, files that one commit added with
/// metrics for the same columns are taken to have the schema of the first, if that one has field ids:
/// an Iceberg writer uses one schema for a commit.
const EVERY_FOOTER_MAX: u64 = 10_000;
/// Footers that one snapshot may need. They must fit into the cache with room to spare.
const FOOTERS_MAX: usize = CACHED_FILES / 2;
/// Bytes of the groups of one snapshot: some thousand different schemas.
const GROUP_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Manifests that the cache's index is sized for.
const CACHED_MANIFESTS: usize = 4_096;
/// Manifest entries that wait for their footers at once.
const PENDING_MAX: usize = 1_024;

/// Files with the same partition spec and the same Parquet schema.
#[derive(Clone, Debug)]
pub(super) struct FileGroup {
    pub(super) spec_id: i32,
    pub(super) schema: Arc<FileSchema>,
    /// The URI of one of them, for messages.
    pub(super) example: Arc<str>,
    /// Columns that manifests have metrics for. Collected only for files that lack field ids.
    pub(super) measured: BTreeSet<i32>,
    /// For each partition field, in the order of [`PartitionKey::values`]; `None` if it is always null.
    pub(super) partition: Vec<Option<Extremes>>,
    /// Has the partition fields that any of the files contradicts.
    pub(super) placement: Placement,
}

/// The values of a partition field that are hardest to represent: if these can be, all can.
#[derive(Clone, Debug)]
pub(super) struct Extremes {
    shortest: Sample,
    /// As integers, which dates and timestamps are.
    least: Sample,
    greatest: Sample,
}

#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) value: Box<[u8]>,
    pub(super) file: Arc<str>,
}

/// What the live data files of a snapshot, or of one manifest, contain.
#[derive(Clone, Debug, Default)]
pub(super) struct Inventory {
    groups: BTreeMap<(i32, Digest), FileGroup>,
    pub(super) n_files: u64,
    pub(super) bytes: u64,
    /// Paths of the manifests that list a file without field ids.
    pub(super) manifests_without_ids: HashSet<String>,
    /// Whether a file has no UUID in its name, so that a writer may use the name again.
    pub(super) has_reusable_names: bool,
}

/// The data manifests that a layout must fit.
#[derive(Clone, Copy)]
pub(super) struct DataManifests<'a> {
    /// Those of a snapshot.
    pub(super) own: &'a ManifestList,
    /// The further ones of the changes that it describes.
    pub(super) other: &'a [ManifestFile],
}

/// The inventory of all data manifests of a snapshot.
struct ListInventory {
    manifests: ManifestList,
    inventory: Inventory,
}

/// Footers and manifests that were read before.
pub(crate) struct InventoryCaches {
    schemas: SchemaCache,
    manifests: Cache<Digest, Arc<Inventory>, ByMemory>,
    pub(super) paths: PathCache,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<Digest, Arc<Inventory>> for ByMemory {
    fn weight(&self, _: &Digest, inventory: &Arc<Inventory>) -> u64 {
        inventory.memory() as u64
    }
}

impl InventoryCaches {
    pub(super) fn new(manifest_bytes: u64) -> Self {
        Self {
            schemas: SchemaCache::default(),
            paths: PathCache::new(),
            manifests: Cache::with_weighter(CACHED_MANIFESTS, manifest_bytes, ByMemory),
        }
    }
}

impl<'a> DataManifests<'a> {
    fn all(self) -> impl Iterator<Item = &'a ManifestFile> {
        self.own.iter().chain(self.other)
    }
}

impl Inventory {
    /// Reads the data manifests of a snapshot and the footers of their files. Fails with
    /// [`Error::Unsupported`] for a file that can't be shared whatever its columns are.
    pub(super) fn read(
        files: &Files,
        manifests: DataManifests<'_>,
        caches: &InventoryCaches,
        partition_check: &PartitionCheck,
        remedies: &Remedies,
    ) -> Result<Self, Error> {
        let mut reader = Reader::new(files, manifests, caches, partition_check, remedies);
        let mut all = reader.list(manifests.own)?;
        for manifest in manifests.other {
            reader.add_manifest(manifest, &mut all)?;
        }
        Ok(all)
    }

    fn merge(&mut self, other: &Self, remedies: &Remedies) -> Result<(), Error> {
        self.manifests_without_ids.extend(other.manifests_without_ids.iter().cloned());
        self.has_reusable_names |= other.has_reusable_names;
        self.n_files += other.n_files;
        self.bytes = self.bytes.saturating_add(other.bytes);
        other.groups().try_for_each(|group| self.add(group.clone(), remedies))
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &FileGroup> {
        self.groups.values()
    }

    fn add(&mut self, group: FileGroup, remedies: &Remedies) -> Result<(), Error> {
        let key = (group.spec_id, group.schema.digest);
        if let Some(known) = self.groups.get_mut(&key) {
            known.merge(group);
            return Ok(());
        }
        self.groups.insert(key, group);
        if self.memory() > GROUP_BYTES_MAX {
            Err(remedies.rewrite("its data files have too many different schemas"))
        } else {
            Ok(())
        }
    }

    fn memory(&self) -> usize {
        let group = |group: &FileGroup| {
            let per_file = group.example.len() + 128;
            group.schema.memory() + per_file * (1 + 3 * group.partition.len())
        };
        self.groups().map(group).sum::<usize>() + 256
    }
}

impl FileGroup {
    fn merge(&mut self, other: Self) {
        self.measured.extend(other.measured);
        self.placement = self.placement.merge(other.placement);
        let n_fields = self.partition.len().max(other.partition.len());
        self.partition.resize(n_fields, None);
        for (known, other) in self.partition.iter_mut().zip(other.partition) {
            match (known.as_mut(), other) {
                (Some(known), Some(other)) => known.merge(other),
                (None, other) => *known = other,
                (Some(_), None) => {}
            }
        }
    }
}

impl Extremes {
    pub(super) fn of(value: &[u8], file: &Arc<str>) -> Self {
        let sample = Sample { value: value.into(), file: Arc::clone(file) };
        Self { shortest: sample.clone(), least: sample.clone(), greatest: sample }
    }

    pub(super) fn samples(&self) -> [&Sample; 3] {
        [&self.shortest, &self.least, &self.greatest]
    }

    fn merge(&mut self, other: Self) {
        let number = |of: &Sample| of.value.first_chunk().map(|n| i64::from_le_bytes(*n));
        if other.shortest.value.len() < self.shortest.value.len() {
            self.shortest = other.shortest;
        }
        if number(&other.least) < number(&self.least) {
            self.least = other.least;
        }
        if number(&other.greatest) > number(&self.greatest) {
            self.greatest = other.greatest;
        }
    }
}

/// Whether recipients are given this file. One without rows adds nothing, whatever its schema is.
pub(super) fn is_listed(entry: &Entry<'_>) -> bool {
    entry.is_live() && entry.file.n_records > 0
}

/// Passes on the listed entries of a data manifest, with its partition spec.
pub(super) fn for_each_listed(
    files: &Files,
    manifest: &ManifestFile,
    mut each: impl FnMut(i32, &Entry<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let listed = |spec_id, entry: Entry<'_>| {
        if is_listed(&entry) {
            each(spec_id, &entry)?;
        }
        Ok(true)
    };
    for_each_entry(files, manifest, listed).map(drop)
}

/// The paths of the live files in the groups that `is_wanted` accepts. Only manifests with such a file are read again.
pub(super) fn paths_where(
    files: &Files,
    manifests: DataManifests<'_>,
    caches: &InventoryCaches,
    partition_check: &PartitionCheck,
    remedies: &Remedies,
    is_wanted: &dyn Fn(&FileGroup) -> Result<bool, Error>,
) -> Result<PathSet, Error> {
    let mut reader = Reader::new(files, manifests, caches, partition_check, remedies);
    let mut paths = PathSet::new();
    for manifest in manifests.all().filter(|m| !m.is_empty()) {
        let mut has_wanted = false;
        for group in reader.cached(manifest)?.groups() {
            has_wanted |= is_wanted(group)?;
        }
        if !has_wanted {
            continue;
        }
        reader.members = Some(BTreeMap::new());
        let inventory = reader.manifest(manifest)?;
        for (key, members) in reader.members.take().into_iter().flatten() {
            if is_wanted(&inventory.groups[&key])? {
                paths.extend(members);
            }
        }
    }
    Ok(paths)
}

struct Reader<'a> {
    files: &'a Files,
    caches: &'a InventoryCaches,
    /// If set, it collects the hashes of the paths in each group.
    members: Option<BTreeMap<(i32, Digest), Vec<u64>>>,
    partition_check: &'a PartitionCheck,
    remedies: &'a Remedies,
    is_sampling: bool,
    /// A hash of all that an inventory depends on besides its manifests.
    context: Digest,
    /// The schema of the first file of each commit, by [`Pending::commit`].
    samples: HashMap<Digest, Arc<FileSchema>>,
    n_footers: usize,
}

/// A manifest entry whose schema is not known yet.
struct Pending {
    file: FileRef,
    uri: Arc<str>,
    /// Its commit and the columns that it has metrics for, if another file may stand in for it.
    commit: Option<Digest>,
    measured: Vec<i32>,
    partition: PartitionKey,
    placement: Placement,
}

impl<'a> Reader<'a> {
    fn new(
        files: &'a Files,
        manifests: DataManifests<'_>,
        caches: &'a InventoryCaches,
        partition_check: &'a PartitionCheck,
        remedies: &'a Remedies,
    ) -> Self {
        let counts = manifests.all().filter_map(|m| m.n_live_files);
        let is_sampling = counts.fold(0, u64::saturating_add) > EVERY_FOOTER_MAX;
        // An inventory vouches for the paths of its files too. Their view changes none of its facts.
        let locations = files.table.with_views(ReadView::Live, ReadView::Live);
        Self {
            files,
            caches,
            members: None,
            partition_check,
            remedies,
            is_sampling,
            context: digest(&(locations, files.revision(), partition_check, is_sampling)),
            samples: HashMap::new(),
            n_footers: 0,
        }
    }

    /// Returns the inventory of a list. If it ends with a cached list, it replaces that one in the cache.
    fn list(&mut self, manifests: &ManifestList) -> Result<Inventory, Error> {
        let files = self.files;
        let context = self.context;
        let name_from = |at: usize| (context, manifests[at].path.as_str(), manifests.len() - at);
        let mut all = Inventory::default();
        for (at, manifest) in manifests.iter().enumerate() {
            if let Some(cache) = &files.cache
                && let Some(known) = cache.get::<ListInventory>(&name_from(at))
                && (Arc::ptr_eq(&known.manifests, manifests)
                    || known.manifests[..] == manifests[at..])
            {
                if at == 0 {
                    return Ok(known.inventory.clone());
                }
                all.merge(&known.inventory, self.remedies)?;
                cache.remove::<ListInventory>(&name_from(at));
                break;
            }
            self.add_manifest(manifest, &mut all)?;
        }
        if let Some(cache) = files.cache.as_ref().filter(|_| !manifests.is_empty()) {
            let paths = all.manifests_without_ids.iter().map(|path| path.len() + 64);
            let bytes = all.memory() + paths.sum::<usize>() + memory_of(manifests);
            let list = ListInventory { manifests: Arc::clone(manifests), inventory: all.clone() };
            cache.insert(&name_from(0), Arc::new(list), bytes);
        }
        Ok(all)
    }

    fn add_manifest(&mut self, manifest: &ManifestFile, all: &mut Inventory) -> Result<(), Error> {
        if manifest.is_empty() {
            return Ok(());
        }
        let one = self.cached(manifest)?;
        if one.groups().any(|group| group.schema.lacks_ids) {
            all.manifests_without_ids.insert(manifest.path.clone());
        }
        all.merge(&one, self.remedies)
    }

    fn cached(&mut self, manifest: &ManifestFile) -> Result<Arc<Inventory>, Error> {
        let listed = (manifest.added_snapshot_id, manifest.spec_id);
        let key = digest(&(self.context, &manifest.path, listed));
        if let Some(known) = self.caches.manifests.get(&key) {
            return Ok(known);
        }
        let read = Arc::new(self.manifest(manifest)?);
        self.caches.manifests.insert(key, Arc::clone(&read));
        Ok(read)
    }

    fn manifest(&mut self, manifest: &ManifestFile) -> Result<Inventory, Error> {
        let files = self.files;
        let mut spec_id = 0;
        let mut inventory = Inventory::default();
        let mut pending = Vec::new();
        let mut paths = Vec::new();
        for_each_listed(files, manifest, |spec, entry| {
            spec_id = spec;
            pending.push(self.pending(entry, spec_id)?);
            paths.push(path_hash(entry));
            if pending.len() == PENDING_MAX {
                self.settle(std::mem::take(&mut pending), spec_id, &mut inventory)?;
            }
            Ok(())
        })?;
        self.settle(pending, spec_id, &mut inventory)?;
        self.caches.paths.insert(files, manifest, paths);
        Ok(inventory)
    }

    fn pending(&self, entry: &Entry<'_>, spec_id: i32) -> Result<Pending, Error> {
        let file = &entry.file;
        check(file)?;
        let key = self.files.key(file.path)?;
        let counted = file.column_sizes.iter().chain(&file.null_counts);
        let bounded = file.lower_bounds.iter().chain(&file.upper_bounds);
        let counted = counted.map(|(id, _)| *id);
        let mut measured: Vec<i32> = counted.chain(bounded.map(|(id, _)| *id)).collect();
        measured.sort_unstable();
        measured.dedup();
        let commit = entry.snapshot_id.filter(|_| self.is_sampling);
        let partition = file.partition().map_err(|e| explain(file.path, e))?;
        Ok(Pending {
            file: FileRef {
                identity: digest(&(file.path, file.size, entry.snapshot_id)),
                key: key.to_owned(),
                size: file.size,
            },
            uri: file.path.into(),
            commit: commit.map(|commit| digest(&(commit, &measured))),
            measured,
            placement: self.partition_check.placement(spec_id, file, &partition),
            partition,
        })
    }

    /// Finds the schemas of some entries, and adds them to their groups.
    fn settle(
        &mut self,
        pending: Vec<Pending>,
        spec_id: i32,
        inventory: &mut Inventory,
    ) -> Result<(), Error> {
        let mut firsts = HashMap::new();
        for entry in &pending {
            if let Some(commit) = entry.commit.filter(|c| !self.samples.contains_key(c)) {
                firsts.entry(commit).or_insert(&entry.file);
            }
        }
        let (commits, firsts): (Vec<Digest>, Vec<&FileRef>) = firsts.into_iter().unzip();
        let schemas = self.footers(&firsts)?;
        self.samples.extend(commits.into_iter().zip(schemas));

        let mut unknown = Vec::new();
        for entry in pending {
            let sample = entry.commit.and_then(|commit| self.samples.get(&commit));
            match sample.filter(|schema| !schema.lacks_ids).cloned() {
                Some(schema) => self.add(entry, schema, spec_id, inventory)?,
                None => unknown.push(entry),
            }
        }
        let wanted: Vec<&FileRef> = unknown.iter().map(|entry| &entry.file).collect();
        let schemas = self.footers(&wanted)?;
        for (entry, schema) in unknown.into_iter().zip(schemas) {
            self.add(entry, schema, spec_id, inventory)?;
        }
        Ok(())
    }

    fn footers(&mut self, wanted: &[&FileRef]) -> Result<Vec<Arc<FileSchema>>, Error> {
        self.n_footers += wanted.len();
        if self.n_footers > FOOTERS_MAX {
            let what = format!("the footers of more than {FOOTERS_MAX} data files must be read");
            return Err(self.remedies.rewrite(&what));
        }
        self.caches.schemas.read(self.files, wanted)
    }

    fn add(
        &mut self,
        entry: Pending,
        schema: Arc<FileSchema>,
        spec_id: i32,
        inventory: &mut Inventory,
    ) -> Result<(), Error> {
        if let Some(members) = &mut self.members {
            let table = &self.files.table;
            let key = &entry.file.key;
            let path = table
                .relative(key)
                .map_or_else(|| format!("s3://{}/{key}", table.bucket), str::to_owned);
            members
                .entry((spec_id, schema.digest))
                .or_default()
                .push(decoded_path_hash(path.as_bytes()));
        }
        inventory.has_reusable_names |= !has_uuid_in_name(&entry.file.key);
        inventory.n_files += 1;
        inventory.bytes = inventory.bytes.saturating_add(entry.file.size);
        let values = entry.partition.values().unwrap_or_default().into_iter();
        let partition = values.map(|value| Some(Extremes::of(value?, &entry.uri)));
        let group = FileGroup {
            spec_id,
            partition: partition.collect(),
            placement: entry.placement,
            measured: if schema.lacks_ids {
                entry.measured.into_iter().collect()
            } else {
                BTreeSet::new()
            },
            example: entry.uri,
            schema,
        };
        inventory.add(group, self.remedies)
    }
}

/// Refuses a file that can't be shared whatever its columns are.
pub(super) fn check(file: &DataFile<'_>) -> Result<(), Error> {
    let path = file.path;
    let format = file.format;
    if file.content != FileContent::Data {
        let what = "a data manifest lists a delete file".to_owned();
        return Err(Error::invalid_metadata(what));
    }
    let what = if !format.eq_ignore_ascii_case("parquet") {
        format!(
            "data file '{path}' is {format}, not Parquet; set the table property \
             write.format.default to parquet and rewrite its files with an engine such as Spark"
        )
    } else if file.is_encrypted {
        return Err(Error::Inaccessible { what: format!("data file '{path}' is encrypted") });
    } else {
        return Ok(());
    };
    Err(Error::Unsupported { what })
}
