//! Joins a snapshot whose parent is unknown to the copy's current one, so that streams go on.
//!
//! An incremental reader takes the files that each `append` has added, and trusts that the other operations add no rows that it
//! wants. So the manifests of the two snapshots decide what may be claimed, and no optional field does.

use super::files::State;
use super::revision::write_generated;
use crate::catalogs::pointer::unreadable;
use crate::mirror::folder::Folder;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::ClientError;
use lakeport_iceberg_format::{
    Entry, EntryStatus, FileContent, Json, ListedManifest, ManifestHead, ManifestList,
    ManifestReader, ManifestWriter, Snapshot, TableMetadata,
};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::HashSet;

/// A generated manifest ends once it has the target size of Iceberg's writers.
const MANIFEST_BYTES: usize = 8 << 20;

/// What precedes a snapshot in the copy.
pub(super) enum Link {
    /// What the source says.
    Unchanged,
    /// This parent.
    Parent(i64),
    /// This generated append, which has the same rows.
    Append(Value),
}

/// The path of a file, and the offset of a deletion vector in it.
type FileKey = (String, Option<u64>);

fn key_of(entry: &Entry<'_>) -> FileKey {
    (entry.file.path.to_owned(), entry.file.vector.as_ref().map(|vector| vector.offset))
}

/// How the files of two snapshots differ.
#[derive(Default)]
struct Difference {
    /// The live files of the manifests that only the first has.
    before: HashSet<FileKey>,
    /// Those of them that the second keeps, and those that it says it has deleted.
    n_kept: usize,
    n_deleted: usize,
    /// Whether the second has a change that another snapshot made, or describes one of a state in between.
    has_other_changes: bool,
    /// Whether it has a new file that an append could not have added.
    has_new_deletes: bool,
}

/// A snapshot id that is the same whenever these values are.
fn id_for(purpose: &str, snapshot_id: i64) -> i64 {
    let hash = blake3::hash(format!("{purpose} {snapshot_id}").as_bytes());
    (u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at])) >> 1).cast_signed()
}

fn only_in<'a>(all: &'a [ListedManifest], others: &[ListedManifest]) -> Vec<&'a ListedManifest> {
    let paths: HashSet<&str> = others.iter().map(|other| other.manifest.path.as_str()).collect();
    all.iter().filter(|listed| !paths.contains(listed.manifest.path.as_str())).collect()
}

/// Finds the link from `before` to `after`, which is a snapshot of `state`. The target has the files of both.
pub(super) async fn link(
    folder: &Folder<'_>,
    state: &State,
    before: Option<&Snapshot>,
    after: &Snapshot,
) -> Result<Link, ClientError> {
    let is_first_format = state.table.format_version() == 1;
    let before =
        before.filter(|one| is_first_format || one.sequence_number < after.sequence_number);
    if before.is_none() && after.parent_id.is_some() {
        return Ok(Link::Unchanged);
    }
    let new = folder.target.manifests(after).await?;
    if let Some(before) = before {
        let old = folder.target.manifests(before).await?;
        let difference = Difference::of(folder, &old, &new, before, after).await?;
        let n_files = difference.before.len();
        if !difference.has_other_changes && difference.n_kept + difference.n_deleted == n_files {
            return Ok(Link::Parent(before.id));
        }
        let has_number = is_first_format || before.sequence_number + 1 < after.sequence_number;
        let is_listable = after.manifest_list().is_some()
            && old
                .iter()
                .all(|listed| listed.counts.is_some() && listed.manifest.spec_id.is_some());
        if difference.n_kept == n_files && !difference.has_new_deletes && has_number && is_listable
        {
            let append = Append {
                folder,
                state,
                before,
                after,
                id: id_for(&format!("append {}", before.id), after.id),
            };
            return Box::pin(append.write(old, &new, &difference.before)).await.map(Link::Append);
        }
    }
    // Readers take a snapshot without a parent for one that has added all its files.
    let inherits = new.iter().any(|listed| {
        let n_existing = listed.counts.map_or(0, |counts| counts.files[1]);
        n_existing > 0 || listed.manifest.added_snapshot_id.is_some_and(|id| id != after.id)
    });
    if inherits && after.parent_id.is_none() {
        Ok(Link::Parent(id_for("expired parent", after.id)))
    } else {
        Ok(Link::Unchanged)
    }
}

impl Difference {
    async fn of(
        folder: &Folder<'_>,
        old: &[ListedManifest],
        new: &[ListedManifest],
        before: &Snapshot,
        after: &Snapshot,
    ) -> Result<Self, ClientError> {
        let difference = RefCell::new(Self::default());
        let parallel = folder.mirror.transfer.parallel();
        let note_before = |entry: &Entry<'_>| {
            difference.borrow_mut().before.extend(entry.is_live().then(|| key_of(entry)));
        };
        let reads = stream::iter(only_in(old, new))
            .map(|listed| folder.target.entries(&listed.manifest, note_before));
        reads.buffer_unordered(parallel).try_collect::<()>().await?;
        let note_after = |entry: &Entry<'_>| difference.borrow_mut().note(entry, before, after);
        let reads = stream::iter(only_in(new, old))
            .map(|listed| folder.target.entries(&listed.manifest, note_after));
        reads.buffer_unordered(parallel).try_collect::<()>().await?;
        Ok(difference.take())
    }

    /// Takes in an entry of a manifest that only `after` has.
    fn note(&mut self, entry: &Entry<'_>, before: &Snapshot, after: &Snapshot) {
        let was_live = self.before.contains(&key_of(entry));
        let is_own = entry.snapshot_id == Some(after.id);
        if entry.is_live() {
            let says_added = is_own && entry.status == EntryStatus::Added;
            let is_older =
                after.sequence_number > 0 && entry.sequence_number <= before.sequence_number;
            self.n_kept += usize::from(was_live);
            self.has_other_changes |= says_added == was_live;
            self.has_new_deletes |=
                !was_live && (entry.file.content != FileContent::Data || is_older);
        } else if is_own {
            self.n_deleted += usize::from(was_live);
            self.has_other_changes |= !was_live;
        }
    }
}

/// An append of all files that `after` has and `before` lacks.
struct Append<'a> {
    folder: &'a Folder<'a>,
    state: &'a State,
    before: &'a Snapshot,
    after: &'a Snapshot,
    id: i64,
}

/// A manifest that is being written, with the partition spec's id and the partition type of its files.
struct Open {
    kind: (i32, String),
    writer: ManifestWriter,
    first_row_id: Option<i64>,
}

impl Append<'_> {
    fn sequence_number(&self) -> i64 {
        (self.after.sequence_number - 1).max(0)
    }

    /// Avro's sync marker. It is not random, so that a repeated round writes the same objects.
    fn sync(&self) -> [u8; 16] {
        let hash = blake3::hash(&self.id.to_le_bytes());
        std::array::from_fn(|at| hash.as_bytes()[at])
    }

    /// Writes the manifests and the list, and returns the snapshot. `kept` has the files that `new` takes over from `old`.
    async fn write(
        &self,
        old: Vec<ListedManifest>,
        new: &[ListedManifest],
        kept: &HashSet<FileKey>,
    ) -> Result<Value, ClientError> {
        let mut sources = only_in(new, &old);
        sources.retain(|listed| !listed.manifest.has_deletes);
        sources.reverse();
        let reads = stream::iter(sources).map(|listed| async move {
            let bytes = self.folder.target.read_uri(&listed.manifest.path).await?;
            Ok::<_, ClientError>((&listed.manifest, bytes))
        });
        let mut reads = reads.buffered(self.folder.mirror.transfer.parallel());
        let mut manifests = Vec::new();
        let mut open = None::<Open>;
        let mut n_bytes = 0;
        while let Some((manifest, bytes)) = reads.try_next().await? {
            let failed = |error| unreadable(&manifest.path, error);
            let mut reader = ManifestReader::open(&bytes[..], manifest).map_err(failed)?;
            let kind = (reader.spec_id(), reader.partition_type().map_err(failed)?);
            let full =
                open.take_if(|open| open.kind != kind || open.writer.len() >= MANIFEST_BYTES);
            manifests.extend(self.finish(full).await?);
            let mut current = match open.take() {
                Some(current) => current,
                None => {
                    Open { writer: self.writer(&kind)?, kind, first_row_id: manifest.first_row_id }
                }
            };
            while let Some(entry) = reader.next_entry().map_err(failed)? {
                if entry.is_live() && !kept.contains(&key_of(&entry)) {
                    current.writer.add_as_new(&entry);
                    n_bytes += entry.file.size;
                }
            }
            open = Some(current);
        }
        manifests.extend(self.finish(open).await?);
        let added = manifests.iter().filter_map(|listed| listed.counts);
        let n_files: i64 = added.clone().map(|counts| counts.files[0]).sum();
        let n_rows: i64 = added.map(|counts| counts.rows[0]).sum();
        manifests.extend(old);
        let list = ManifestList {
            format_version: self.state.table.format_version(),
            snapshot_id: self.id,
            parent_id: Some(self.before.id),
            sequence_number: self.sequence_number(),
        };
        let bytes = list
            .write(&manifests, self.sync())
            .map_err(|error| unreadable(&self.state.file, error))?;
        let mut summary = json!({
            "operation": "append", "added-data-files": n_files.to_string(),
            "added-records": n_rows.to_string(), "added-files-size": n_bytes.to_string(),
        });
        let mut snapshot = json_of(self.after);
        for (name, value) in snapshot["summary"].as_object().into_iter().flatten() {
            if name.starts_with("total-") {
                summary[name] = value.clone();
            }
        }
        snapshot["summary"] = summary;
        snapshot["snapshot-id"] = self.id.into();
        snapshot["parent-snapshot-id"] = self.before.id.into();
        snapshot["manifest-list"] =
            write_generated(self.folder, self.state, "avro", bytes.into()).await?.into();
        if self.after.sequence_number > 0 {
            snapshot["sequence-number"] = self.sequence_number().into();
        }
        Ok(snapshot)
    }

    fn writer(&self, kind: &(i32, String)) -> Result<ManifestWriter, ClientError> {
        let table: &TableMetadata = &self.state.table;
        let spec = table.partition_specs().iter().find(|spec| spec.id() == kind.0);
        let spec =
            spec.ok_or_else(|| unreadable(&self.state.file, "a partition spec is missing"))?;
        let head = ManifestHead {
            format_version: table.format_version(),
            has_deletes: false,
            schema: &Json::Object(table.current_schema().json().clone()).to_string(),
            schema_id: table.current_schema().id(),
            spec_fields: &spec
                .json()
                .get("fields")
                .map_or_else(|| "[]".to_owned(), Json::to_string),
            spec_id: kind.0,
            partition_type: &kind.1,
            snapshot_id: self.id,
        };
        ManifestWriter::new(&head, self.sync()).map_err(|error| unreadable(&self.state.file, error))
    }

    async fn finish(&self, open: Option<Open>) -> Result<Option<ListedManifest>, ClientError> {
        let Some(open) = open.filter(|open| !open.writer.is_empty()) else {
            return Ok(None);
        };
        let (bytes, mut listed) = open.writer.finish(String::new(), self.sequence_number());
        listed.manifest.path =
            write_generated(self.folder, self.state, "avro", bytes.into()).await?;
        listed.manifest.first_row_id = open.first_row_id;
        Ok(Some(listed))
    }
}

pub(super) fn json_of(snapshot: &Snapshot) -> Value {
    serde_json::from_str(&Json::Object(snapshot.json().clone()).to_string()).unwrap_or_default()
}
