//! Makes the manifest copies of a snapshot, and their list. Every node produces the same bytes, so nodes can write them
//! concurrently.
//!
//! A copy is stored under a hash of its sources, and its entries inherit their snapshot id, so later snapshots share it.
//! Each snapshot still serves it under a name of its own, because PyIceberg caches the entries of manifest lists by
//! their paths. It would keep the earlier snapshot id, and an incremental scan would skip the manifest.

use super::snapshot::{
    LIST, READS_AT_ONCE, ServedSnapshot, SourceManifest, needs_copy, number_in, read_list,
    read_source, source_manifests,
};
use super::stored::{FOLDER, ListEntry, delete_old_copies, find_entry, objects, put, read_copy};
use crate::endpoint::Endpoint;
use crate::errors::no_such_file;
use crate::merging::{Mergeable, longest_runs, merged_runs};
use crate::served::{CopyList, SharedCopy};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_catalog::extension::{Error, Location, Site, on_own_thread};
use lakeport_catalog::protocol::fingerprint;
use lakeport_fair_queue::Party;
use lakeport_gateway::{GENERATED_FOLDER, split_generated};
use lakeport_iceberg_format::{
    Json, ListedManifest, ManifestCopier, ManifestList, Object, Snapshot, TableMetadata,
};
use lakeport_metadata::control::ControlView;
use lakeport_table_read::low_level::NAME_MAPPING;
use lakeport_table_write::with_scheme_of;
use serde_json::json;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The feature level from which all nodes serve [`Layout::Shared`].
const SHARED_COPIES_LEVEL: u32 = 21;
/// How long new snapshots share a copy. Then a load writes it again, with the encryption that its sources have by then.
const SHARED_FOR_MS: u64 = 24 * 3_600_000;
/// Accepts stored copies of any age. Clients wait only seconds for a file, so a read renews none.
const ANY_TIME: u64 = 0;
/// How many stored copies one request looks up concurrently.
const LOOKUPS_AT_ONCE: usize = 16;

/// How the copies of a snapshot are named and stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Snapshots share the stored copies, and serve them under generated names.
    Shared,
    /// The entries have the snapshot's id, which format version 1 requires. The copies and the list are stored in its folder.
    Stored,
    /// The same copies under generated names, while they can't be stored.
    Generated,
}

/// Consecutive manifests of a snapshot that recipients get as one.
struct Run {
    /// The position of the first, which names the copy.
    number: usize,
    sources: Vec<SourceManifest>,
    /// Identifies the copy, and is its Avro sync marker.
    id: [u8; 16],
    stored_at: Option<Location>,
}

/// Parses the schema id in the key of a generated copy or list.
pub(crate) fn schema_in(key: &str) -> Option<i32> {
    let (variant, _) = split_generated(key)?.1.split_once('/')?;
    variant.split_once('-')?.1.parse().ok()
}

fn short(hash: &blake3::Hash) -> [u8; 16] {
    std::array::from_fn(|at| hash.as_bytes()[at])
}

fn text_of(object: &Object) -> String {
    Json::Object(object.clone()).to_string()
}

/// The manifest copies of one snapshot.
pub(crate) struct ManifestCopies<'a> {
    pub(crate) api: &'a Endpoint,
    pub(crate) view: &'a ControlView,
    pub(crate) site: Site<'a>,
    pub(crate) table: &'a TableMetadata,
    /// The schema in the copies' headers. Recipients must be allowed to see it.
    pub(crate) schema_id: i32,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) list: &'a str,
    pub(crate) served: &'a ServedSnapshot,
}

impl ManifestCopies<'_> {
    /// A stream's position in the table's own snapshot means nothing in one that adds other files,
    /// so that has another id.
    pub(super) fn snapshot_id(&self) -> i64 {
        (fingerprint(self.list.as_bytes()) >> 1).cast_signed()
    }

    /// Makes the missing copies, and returns the URI of their list.
    pub(super) async fn prepare(&self) -> Result<String, Error> {
        let layout = if self.can_share()? {
            let since_ms = self.api.catalog.now().0.saturating_sub(SHARED_FOR_MS);
            self.cached_list(Layout::Shared, since_ms).await?;
            Layout::Shared
        } else if self.are_stored().await? || self.store_all().await {
            Layout::Stored
        } else {
            Layout::Generated
        };
        Ok(self.uri(&self.folder(layout)?, LIST))
    }

    /// Returns the list or the copy that has this key in a generated folder.
    pub(crate) async fn generate(&self, key: &str) -> Result<Bytes, Error> {
        let (folder, name) = key.rsplit_once('/').ok_or_else(no_such_file)?;
        let is_shared = self.can_share()? && folder == self.folder(Layout::Shared)?.key();
        let layout = if is_shared { Layout::Shared } else { Layout::Generated };
        if folder != self.folder(layout)?.key() || !self.withholds_dropped_columns() {
            return Err(no_such_file());
        }
        if name == LIST {
            // The list has partition values, so it must not be served after the key of its source was withdrawn.
            read_source(self.site, self.list).await?;
            return Ok(self.cached_list(layout, ANY_TIME).await?.bytes.clone());
        }
        let number = number_in(name).ok_or_else(no_such_file)?;
        if !is_shared {
            return Box::pin(self.make_again(layout, number)).await;
        }
        let list = self.cached_list(layout, ANY_TIME).await?;
        let copy = list.shared.get(&number).ok_or_else(no_such_file)?;
        let _memory = self.api.generated.reserve(copy.len)?;
        if let Some(bytes) = read_copy(self.site, &copy.location, copy.len).await {
            return Ok(bytes);
        }
        Box::pin(self.make_again(layout, number)).await
    }

    /// Generates one copy, and stores it if it is a shared one.
    async fn make_again(&self, layout: Layout, number: usize) -> Result<Bytes, Error> {
        let _permit = self.api.conversions.acquire(&Party::current(), 1).await;
        let table = self.table_with_schema()?;
        let runs = self.runs(layout, &table).await?;
        let is_named = |run: &&Run| run.number == number && needs_copy(&run.sources[0].listed);
        let run = runs.iter().find(is_named).ok_or_else(no_such_file)?;
        let (bytes, listed) = self.copy(layout, &table, run).await?;
        self.store(layout, run, bytes.clone(), &listed).await;
        Ok(bytes)
    }

    fn can_share(&self) -> Result<bool, Error> {
        Ok(self.view.has_level(SHARED_COPIES_LEVEL)?
            && self.table.format_version() >= 2
            && !self.served.serves_delete_files())
    }

    /// Whether the schema has only columns that the replacements have. With an earlier one, the copies would keep the
    /// metrics of a dropped column.
    fn withholds_dropped_columns(&self) -> bool {
        let replaced = self.served.replaced.as_ref();
        let Some(replaced) = replaced.filter(|replaced| replaced.schema_id != self.schema_id)
        else {
            return true;
        };
        let columns = |id: i32| -> Option<HashSet<i32>> {
            Some(self.table.schema(id)?.columns().iter().map(|column| column.id).collect())
        };
        let both = columns(self.schema_id).zip(columns(replaced.schema_id));
        both.is_some_and(|(own, kept)| own.is_subset(&kept))
    }

    /// Returns the table with [`Self::schema_id`] as its current schema.
    fn table_with_schema(&self) -> Result<Cow<'_, TableMetadata>, Error> {
        if self.schema_id == self.table.current_schema().id() {
            return Ok(Cow::Borrowed(self.table));
        }
        let earlier = self.table.as_of(Some(self.snapshot.id), self.schema_id);
        earlier.map(Cow::Owned).ok_or_else(no_such_file)
    }

    /// Returns the folder of the names that recipients get. A generated one includes the format version and the
    /// schema id, on which the bytes also depend.
    fn folder(&self, layout: Layout) -> Result<Location, Error> {
        let prefix = match layout {
            Layout::Stored => return Ok(self.served.folder.clone()),
            Layout::Shared => 's',
            Layout::Generated => 'v',
        };
        let format = self.table.format_version();
        self.served.folder.join(&format!("{GENERATED_FOLDER}/{prefix}{format}-{}", self.schema_id))
    }

    fn uri(&self, folder: &Location, name: &str) -> String {
        with_scheme_of(self.table.location(), &format!("{}/{name}", folder.url()))
    }

    fn cache_key(&self, layout: Layout) -> Result<String, Error> {
        let sources = &self.served.served.sources;
        let of_table = self.hash_of_table()?.finalize();
        Ok(format!("{:?} {sources} {of_table} {}", self.table.uuid(), self.folder(layout)?.url()))
    }

    async fn cached_list(&self, layout: Layout, since_ms: u64) -> Result<Arc<CopyList>, Error> {
        let make = async { self.make_list(layout, since_ms).await.map(Arc::new) };
        let key = self.cache_key(layout)?;
        self.api.copy_lists.get_or_insert_async(&key, Box::pin(make)).await
    }

    /// Whether the snapshot's folder has the list and all copies of [`Layout::Stored`].
    async fn are_stored(&self) -> Result<bool, Error> {
        let folder = &self.served.folder;
        let stored = objects(self.site, folder).await?;
        let list = folder.join(LIST)?;
        if !stored.iter().any(|object| object.key == list.key()) {
            return Ok(false);
        }
        let listed = read_list(self.site, &list.url()).await?;
        let prefix = self.uri(folder, "");
        Ok(stored.len()
            > listed.iter().filter(|one| one.manifest.path.starts_with(&prefix)).count())
    }

    /// Writes the copies and the list of [`Layout::Stored`]. Returns false if that fails.
    async fn store_all(&self) -> bool {
        let generated = &self.api.generated;
        if generated.is_paused(self.site.location) {
            return false;
        }
        let write = async {
            let list = self.make_list(Layout::Stored, ANY_TIME).await?;
            put(self.site, &self.served.folder.join(LIST)?, list.bytes, &[self.list], None).await
        };
        let written = Box::pin(write).await;
        written.inspect_err(|error| generated.pause(self.site.location, error)).is_ok()
    }

    /// Splits the snapshot's manifests into the runs that recipients get.
    async fn runs(&self, layout: Layout, table: &TableMetadata) -> Result<Vec<Run>, Error> {
        let overwritten = &self.served.overwritten;
        let all = source_manifests(self.api, self.site, table, self.list, overwritten);
        let mut all = Box::pin(all).await?;
        if layout == Layout::Shared {
            all.retain(|one| !one.listed.manifest.has_deletes && !one.files.is_empty);
        } else if self.served.replaced.is_some() {
            all.retain(|one| !one.listed.manifest.has_deletes);
        }
        let unsigned = |number: i64| u64::try_from(number).unwrap_or(0);
        let sizes = Vec::from_iter(all.iter().map(|one| Mergeable {
            commit: unsigned(one.listed.manifest.sequence_number),
            n_bytes: unsigned(one.listed.len),
            kind: one.files.kind,
        }));
        let ranges = if layout == Layout::Shared {
            merged_runs(&sizes, unsigned(self.snapshot.sequence_number))
        } else if all.iter().any(|one| one.listed.manifest.has_deletes) {
            // Where delete files apply, each manifest keeps its own sequence number.
            (0..all.len()).map(|at| at..at + 1).collect()
        } else {
            longest_runs(&sizes)
        };
        let of_table = self.hash_of_table()?;
        let mut all = all.into_iter();
        let mut runs = Vec::new();
        for range in ranges {
            let number = range.start;
            let sources = Vec::from_iter(all.by_ref().take(range.len()));
            let id = if layout == Layout::Shared {
                self.shared_id(of_table.clone(), table, &sources)
            } else {
                self.own_id()
            };
            let stored_at = match layout {
                Layout::Shared => {
                    Some(self.site.location.join(&format!("{FOLDER}/{}.avro", hex::encode(id)))?)
                }
                Layout::Stored => Some(self.served.folder.join(&format!("{number}.avro"))?),
                Layout::Generated => None,
            };
            runs.push(Run { number, sources, id, stored_at });
        }
        Ok(runs)
    }

    /// Identifies the files that belong to this snapshot alone.
    fn own_id(&self) -> [u8; 16] {
        short(&blake3::hash(self.list.as_bytes()))
    }

    /// Hashes the parts of a table's metadata on which the bytes of all its copies depend.
    fn hash_of_table(&self) -> Result<blake3::Hasher, Error> {
        let table = self.table;
        let for_replacements = (table.location(), table.properties().get(NAME_MAPPING));
        let for_replacements = self.served.replaced.as_ref().map(|_| for_replacements);
        let schema = text_of(table.schema(self.schema_id).ok_or_else(no_such_file)?.json());
        let parts = json!([table.format_version(), schema, for_replacements]);
        let mut hasher = blake3::Hasher::new();
        hasher.update(parts.to_string().as_bytes());
        Ok(hasher)
    }

    /// Adds all else that decides the bytes of a shared copy to the hash of its table.
    fn shared_id(
        &self,
        mut hasher: blake3::Hasher,
        table: &TableMetadata,
        sources: &[SourceManifest],
    ) -> [u8; 16] {
        let spec_id = sources[0].files.spec_id;
        let spec = table.partition_specs().iter().find(|spec| spec.id() == spec_id);
        hasher.update(spec.map(|spec| text_of(spec.json())).unwrap_or_default().as_bytes());
        for SourceManifest { listed, files } in sources {
            hasher.update(files.content.as_bytes());
            hasher.update(&listed.manifest.sequence_number.to_le_bytes());
            hasher.update(&listed.manifest.first_row_id.unwrap_or(-1).to_le_bytes());
            if let Some(replaced) = &self.served.replaced {
                replaced.files.hash_forms(&files.live, &mut hasher);
            }
        }
        short(&hasher.finalize())
    }

    /// Generates the copy of a run. Returns it with its entry for the list, which lacks the path.
    async fn copy(
        &self,
        layout: Layout,
        table: &TableMetadata,
        run: &Run,
    ) -> Result<(Bytes, ListedManifest), Error> {
        let mut copier = ManifestCopier::new(table, self.snapshot_id(), true, run.id);
        if layout == Layout::Shared {
            copier.inherit_snapshot_id();
        }
        if let Some(replaced) = &self.served.replaced {
            replaced.files.apply_to(&mut copier, table);
        }
        let read = |at: usize| read_source(self.site, &run.sources[at].listed.manifest.path);
        let mut reads = stream::iter(0..run.sources.len()).map(read).buffered(READS_AT_ONCE);
        for source in &run.sources {
            let path = &source.listed.manifest.path;
            let bytes = reads.try_next().await?.ok_or_else(no_such_file)?;
            let listed = source.listed.clone();
            let copy = move || copier.copy(&*bytes, &listed, None).map(|fits| (copier, fits));
            let fits;
            (copier, fits) = on_own_thread(path, copy).await?;
            if !fits {
                return Err(Error::invalid(format!("{path} changed while it was copied")));
            }
        }
        let (bytes, listed) = copier.finish().ok_or_else(no_such_file)?;
        Ok((bytes.into(), listed))
    }

    /// Stores the copy of a run, and returns whether it is stored. After a failure, writes pause for a while.
    async fn store(&self, layout: Layout, run: &Run, bytes: Bytes, copy: &ListedManifest) -> bool {
        let generated = &self.api.generated;
        let location = run.stored_at.as_ref();
        let Some(location) = location.filter(|_| !generated.is_paused(self.site.location)) else {
            return false;
        };
        let sources = Vec::from_iter(run.sources.iter().map(|one| &*one.listed.manifest.path));
        let entry = (layout == Layout::Shared).then(|| ListEntry::of(copy));
        let written = Box::pin(put(self.site, location, bytes, &sources, entry)).await;
        written.inspect_err(|error| generated.pause(self.site.location, error)).is_ok()
    }

    /// Returns the list entry of a run that needs no new copy.
    async fn existing(&self, layout: Layout, run: &Run, since_ms: u64) -> Option<ListedManifest> {
        let location = run.stored_at.as_ref().filter(|_| layout == Layout::Shared)?;
        find_entry(self.site, location, &run.sources[0].listed, since_ms).await
    }

    /// Builds the manifest list. It has the lengths of the copies, so the missing ones are generated and stored,
    /// and so are those that were written before `since_ms`.
    async fn make_list(&self, layout: Layout, since_ms: u64) -> Result<CopyList, Error> {
        let _permit = self.api.conversions.acquire(&Party::current(), 1).await;
        let table = self.table_with_schema()?;
        let runs = self.runs(layout, &table).await?;
        let find = |at: usize| self.existing(layout, &runs[at], since_ms);
        let existing: Vec<_> =
            stream::iter(0..runs.len()).map(find).buffered(LOOKUPS_AT_ONCE).collect().await;
        let folder = self.folder(layout)?;
        let mut all = Vec::new();
        let mut shared = BTreeMap::new();
        let mut has_written = false;
        for (run, existing) in runs.iter().zip(existing) {
            if !needs_copy(&run.sources[0].listed) {
                all.push(run.sources[0].listed.clone());
                continue;
            }
            let mut listed = if let Some(listed) = existing {
                listed
            } else {
                let (bytes, listed) = Box::pin(self.copy(layout, &table, run)).await?;
                let is_stored = self.store(layout, run, bytes, &listed).await;
                if !is_stored && layout == Layout::Stored {
                    return Err(Error::invalid("a manifest copy can't be written"));
                }
                has_written |= is_stored;
                listed
            };
            listed.manifest.path = self.uri(&folder, &format!("{}.avro", run.number));
            listed.manifest.added_snapshot_id = Some(self.snapshot_id());
            if let Some(location) = run.stored_at.clone().filter(|_| layout == Layout::Shared) {
                let len = usize::try_from(listed.len).unwrap_or(0);
                shared.insert(run.number, SharedCopy { location, len });
            }
            all.push(listed);
        }
        if has_written {
            Box::pin(self.clean_up(&runs)).await;
        }
        let head = ManifestList {
            format_version: table.format_version(),
            snapshot_id: self.snapshot_id(),
            parent_id: None,
            sequence_number: self.snapshot.sequence_number,
        };
        let sync = self.own_id();
        let bytes = on_own_thread(self.list, move || head.write(&all, sync)).await?;
        Ok(CopyList { bytes: bytes.into(), shared })
    }

    /// Deletes the old copies that these runs don't need, unless this node has done so recently.
    async fn clean_up(&self, runs: &[Run]) {
        let Ok(now) = self.api.gateway.metadata().clock().now() else {
            return;
        };
        if !self.api.generated.begins_cleanup(self.site.location) {
            return;
        }
        let needed: HashSet<&str> =
            runs.iter().filter_map(|run| run.stored_at.as_ref()).map(Location::key).collect();
        if let Err(error) = delete_old_copies(self.site, &needed, now.0).await {
            tracing::warn!(%error, "failed to delete old manifest copies of a shared table");
        }
    }
}
