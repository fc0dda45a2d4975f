//! The changes of an Iceberg table: the differences between the snapshots of consecutive versions.
//!
//! A file that came is added and one that went is removed. A file whose deletes changed is removed with its old vector
//! and added with its new one, as in a Delta log. Snapshots with the operation `replace` change no row and are skipped,
//! also when a rollback or a branch swap undoes them.
//! All files of a range are described by one schema, in one layout that fits them all: the table's latest schema, unless
//! the table has since been replaced with one that can't read them.

use super::appends::is_append;
use super::changed_deletes::{Affected, ChangedDeletes};
use super::deletes::DeleteIndex;
use super::files::Files;
use super::gather::DeleteCaches;
use super::overwritten::OverwriteCheck;
use super::remedy::Remedies;
use super::scan::{Part, scan_part};
use super::state::{
    IcebergSnapshot, IcebergState, OtherFiles, key_columns_of, load_with, manifests_of,
    without_partitions,
};
use crate::changes::{Change, Changed, ChangesOf, Commits};
use crate::error::Error;
use crate::features::Feature;
use crate::kernel::{Cancel, FileAction, FileBatch, FileRow};
use crate::limits::{COMMITS_DEADLINE, DELETE_FILES_MAX, MANIFESTS_MAX};
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use futures::future::BoxFuture;
use lakeport_iceberg_format::{
    Entry, ManifestFile, Schema, Snapshot, TableMetadata as IcebergMetadata, check_readable,
};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use uuid::Uuid;

/// What consecutive versions of an Iceberg table did.
pub(crate) struct IcebergChanges {
    steps: Vec<Step>,
    /// Partition specs whose equality deletes apply to the whole table.
    global_specs: BTreeSet<i32>,
    /// For each step.
    affected: Vec<Affected>,
}

/// What decides whether a rollback or a branch swap is listed without the compactions that it undoes.
#[derive(Default)]
pub struct UndoContext {
    /// The snapshot ids of the shared versions, from [`TableReader::UNDONE_MAX`] before the listed ones.
    pub readable: BTreeMap<u64, i64>,
    /// A rollback or branch swap up to this version is refused: 0.1.0 listed the compacted files too, and a stream may have a
    /// position in that list.
    pub refused_until: Option<u64>,
}

/// Two snapshots whose difference is a change. `None` is the empty table.
struct Step {
    version: u64,
    timestamp: i64,
    before: Option<Snapshot>,
    /// The version that serves the vectors of `before`.
    before_version: u64,
    after: Option<Snapshot>,
    kind: Kind,
    /// The schemas that the rows of `before` and of `after` were read with.
    schema_ids: [i32; 2],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// `after` descends from `before`, so a file's deletes can only have grown.
    Forward,
    /// A rollback, or a jump to another branch.
    Jump,
    /// `after` deletes nothing, and its parent has expired: its own files are the change.
    Append,
}

impl TableReader {
    /// How many versions before a branch swap the snapshot is looked for that its branch began at.
    pub const UNDONE_MAX: u64 = 64;

    /// As [`TableReader::commits_for`], for consecutive `versions` of an Iceberg table. `before` is
    /// the version that precedes them, unless they begin with 0. [`Commits::first`] has the schema
    /// of `latest` if that can read them. Fails with [`Error::Expired`] or
    /// [`Error::ChangesUnavailable`] for a version whose changes can't be known.
    pub fn iceberg_commits_for(
        &self,
        latest: IcebergState,
        before: Option<IcebergState>,
        undo: UndoContext,
        versions: Vec<IcebergState>,
        wanted: ChangesOf,
        client: Uuid,
    ) -> BoxFuture<'_, Result<Arc<Commits>, Error>> {
        Box::pin(async move {
            let files = self.files_in(latest.table_ref()?);
            let caches = Arc::clone(&self.deletes);
            let _permit = self.scan_limits.take(client).await?;
            let remedies = Remedies { table: latest.name.clone(), is_past: false };
            let look = move |cancel: &Cancel| {
                let files = files.until(cancel);
                let table = latest.read_metadata(&files)?;
                let mut changes =
                    IcebergChanges::plan(&files, &table, &undo, before.as_ref(), &versions)?;
                let earlier = versions.iter().rev().chain(&before);
                let earlier = earlier.collect();
                let (described_by, other) = changes.survey(&files, &table, &latest, earlier)?;
                changes.into_commits(&files, described_by.clone(), &other, &caches, wanted)
            };
            let commits = self.pool.run(COMMITS_DEADLINE, look).await;
            commits.map(Arc::new).map_err(|error| remedies.explain(error))
        })
    }

    /// The refusal of the changes from version `start` on, some of which have expired. It says where to resume. `states`
    /// are consecutive versions up to the latest.
    pub fn explain_expired_changes(
        &self,
        start: u64,
        states: Vec<IcebergState>,
    ) -> BoxFuture<'_, Error> {
        Box::pin(async move {
            let Some((Ok(table_ref), latest)) =
                states.last().map(|last| (last.table_ref(), last.clone()))
            else {
                return Error::Expired { version: start };
            };
            let files = self.files_in(table_ref);
            let look = move |cancel: &Cancel| {
                let files = files.until(cancel);
                let table = latest.read_metadata(&files)?;
                let is_known = |pair: &&[IcebergState]| {
                    let has_snapshot =
                        pair[1].snapshot_id.is_none_or(|id| table.snapshot(id).is_some());
                    has_snapshot
                        && add_steps(
                            &mut Vec::new(),
                            &files,
                            &table,
                            &UndoContext::default(),
                            Some(&pair[0]),
                            &pair[1],
                        )
                        .is_ok()
                };
                let earliest = states.windows(2).rev().take_while(is_known).last();
                let earliest = earliest.map_or(latest.version + 1, |pair| pair[1].version);
                Ok((earliest, earliest.min(latest.version)))
            };
            match self.pool.run(COMMITS_DEADLINE, look).await {
                Ok((earliest, snapshot)) => {
                    Error::ChangesExpired { version: start.max(earliest - 1), earliest, snapshot }
                }
                Err(error) => error,
            }
        })
    }
}

fn has_deletes(snapshot: &Snapshot) -> bool {
    snapshot.summary("total-delete-files") != Some("0")
}

/// Whether each of the snapshots is a compaction, or an append that deletes nothing.
fn keep_all_rows(
    files: &Files,
    table: &IcebergMetadata,
    snapshots: &[&Snapshot],
) -> Result<bool, Error> {
    for snapshot in snapshots.iter().filter(|one| one.operation() != Some("replace")) {
        if !is_append(files, snapshot, snapshot.parent_id.and_then(|id| table.snapshot(id)))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Adds the steps from one snapshot to that of a version.
fn add_steps(
    steps: &mut Vec<Step>,
    files: &Files,
    table: &IcebergMetadata,
    undo: &UndoContext,
    previous: Option<&IcebergState>,
    state: &IcebergState,
) -> Result<(), Error> {
    let version = state.version;
    let before = previous.and_then(|state| state.snapshot_id);
    let find = |id: Option<i64>| {
        let found = id.map(|id| table.snapshot(id).cloned());
        found.map(|found| found.ok_or(Error::Expired { version })).transpose()
    };
    // One commit may hold several snapshots: an overwrite is often a delete and an append.
    let path = table.snapshots_between(before, state.snapshot_id);
    // The vectors of removed files are served by version, and the previous one lacks those of a
    // snapshot that it has compacted.
    let version_of = |id: i64| {
        let mut recent =
            undo.readable.range(version.saturating_sub(TableReader::UNDONE_MAX)..version);
        recent.rfind(|(_, own)| **own == id).map(|(version, _)| *version)
    };
    let has_vectors_of = |base: Option<i64>| {
        let base = base.and_then(|id| table.snapshot(id));
        base.is_some_and(|base| !has_deletes(base) || version_of(base.id).is_some())
    };
    let path = match path {
        Some((base, chain))
            if base == before || has_vectors_of(base) || keep_all_rows(files, table, &chain)? =>
        {
            Some((base, chain))
        }
        _ => None,
    };
    let base = path.as_ref().map_or(before, |(base, _)| *base);
    if base != before && Some(version) <= undo.refused_until {
        let why = "the files of this rollback have changed since the provider's store was upgraded: reload the table as a \
                   snapshot, or start the stream again with a new checkpoint and no starting version";
        return Err(Error::ChangesUnavailable { version, why: why.to_owned() });
    }
    let mut add = |from: Option<Snapshot>, after, kind| {
        let from_id = from.as_ref().map(|snapshot| snapshot.id);
        let is_first = from_id == before || from_id == base;
        let earlier = previous.filter(|_| is_first).unwrap_or(state);
        let undone_to = base.filter(|_| from_id == base && base != before).and_then(version_of);
        steps.push(Step {
            version,
            timestamp: state.timestamp,
            before: from,
            before_version: undone_to.unwrap_or(version.saturating_sub(1)),
            after,
            kind,
            schema_ids: [earlier.schema_id, state.schema_id],
        });
    };
    let Some((_, chain)) = path else {
        add(find(before)?, find(state.snapshot_id)?, Kind::Jump);
        return Ok(());
    };
    let is_compaction = |snapshot: &Snapshot| snapshot.operation() == Some("replace");
    let is_mixed = chain.windows(2).any(|w| is_compaction(w[0]) != is_compaction(w[1]));
    // Vectors are served by version, so those of a snapshot within a commit can't be.
    let needs_versions = is_mixed
        && chain.iter().copied().chain(base.and_then(|id| table.snapshot(id))).any(has_deletes);
    if before.is_none() || needs_versions {
        let kind = if base == before { Kind::Forward } else { Kind::Jump };
        add(find(before)?, find(state.snapshot_id)?, kind);
        return Ok(());
    }
    for run in chain.chunk_by(|a, b| is_compaction(a) == is_compaction(b)) {
        let first = run[0];
        let last = run[run.len() - 1];
        if is_compaction(first) {
            continue;
        }
        match find(first.parent_id) {
            Ok(parent) => add(parent, Some(last.clone()), Kind::Forward),
            Err(_) if keep_all_rows(files, table, run)? => {
                for one in run {
                    add(None, Some((*one).clone()), Kind::Append);
                }
            }
            Err(expired) => return Err(expired),
        }
    }
    Ok(())
}

/// The data manifests and the delete manifests of a snapshot.
fn manifests(
    files: &Files,
    snapshot: Option<&Snapshot>,
) -> Result<(Vec<ManifestFile>, Vec<ManifestFile>), Error> {
    let all = snapshot.map(|snapshot| manifests_of(files, snapshot));
    let all = all.transpose()?.unwrap_or_default();
    if all.iter().any(|manifest| manifest.is_encrypted) {
        let what = "it is encrypted".to_owned();
        return Err(Error::Inaccessible { what });
    }
    let live = all.into_iter().filter(|manifest| !manifest.is_empty());
    Ok(live.partition(|manifest| !manifest.has_deletes))
}

/// The manifests of a step: those before it and those after it.
struct Sides {
    /// Those that only this side has.
    data: [Vec<ManifestFile>; 2],
    /// Data manifests of both sides.
    kept: Vec<ManifestFile>,
    deletes: [Vec<ManifestFile>; 2],
}

/// Splits manifests into those that `others` has too, and the rest.
fn split(
    manifests: &[ManifestFile],
    others: &[ManifestFile],
) -> (Vec<ManifestFile>, Vec<ManifestFile>) {
    let paths: HashSet<&str> = others.iter().map(|other| other.path.as_str()).collect();
    let manifests = manifests.iter().cloned();
    manifests.partition(|manifest| paths.contains(manifest.path.as_str()))
}

/// The version whose schema can read the rows of all `needed` schemas, each given with the first version that changes such
/// rows. That is the latest version or one with the last of these schemas: an earlier one might lack columns.
fn choose_schema<'a>(
    table: &IcebergMetadata,
    latest: &'a IcebergState,
    earlier: Vec<&'a IcebergState>,
    needed: &[(u64, i32)],
) -> Result<&'a IcebergState, Error> {
    let can_read = |read: i32, written: i32| match table.schema(read).zip(table.schema(written)) {
        Some((read, written)) => check_readable(written, read, table.format_version()).is_ok(),
        None => table.schema(read).is_some(),
    };
    let reads_all =
        |state: &&IcebergState| needed.iter().all(|(_, id)| can_read(state.schema_id, *id));
    let own = earlier.into_iter().find(|state| {
        let is_retained = state.snapshot_id.is_none_or(|id| table.snapshot(id).is_some());
        is_retained && needed.last().is_some_and(|(_, id)| *id == state.schema_id)
    });
    let ids = |state: &IcebergState| -> HashSet<i32> {
        let columns = table.schema(state.schema_id).map(Schema::columns);
        columns.iter().flatten().map(|column| column.id).collect()
    };
    // A schema with none of their columns would read the rows as nulls.
    let candidates = if own.is_some_and(|own| ids(own).is_disjoint(&ids(latest))) {
        [own, Some(latest)]
    } else {
        [Some(latest), own]
    };
    candidates.into_iter().flatten().find(reads_all).ok_or_else(|| {
        let is_break = |pair: &&[(u64, i32)]| !can_read(pair[1].1, pair[0].1);
        let first_break = needed.windows(2).find(is_break).map(|pair| &pair[1]);
        let version = first_break.or(needed.last()).map_or(0, |(version, _)| *version);
        Error::ChangesUnavailable {
            version,
            why: "the table was replaced, and its schema there can't read the earlier rows; request the earlier changes \
                  separately, then read that version as a snapshot, and follow the changes after it".to_owned(),
        }
    })
}

impl Step {
    fn added_by(&self) -> Option<i64> {
        let after = self.after.as_ref().filter(|_| self.kind == Kind::Append);
        after.map(|snapshot| snapshot.id)
    }

    fn sides(&self, files: &Files) -> Result<Sides, Error> {
        let (before, deletes_before) = manifests(files, self.before.as_ref())?;
        let (mut after, deletes_after) = manifests(files, self.after.as_ref())?;
        if let Some(id) = self.added_by() {
            after.retain(|manifest| manifest.added_snapshot_id.is_none_or(|by| by == id));
        }
        let (kept, removed) = split(&before, &after);
        Ok(Sides {
            data: [removed, split(&after, &before).1],
            deletes: [deletes_before, deletes_after],
            kept,
        })
    }

    /// Equal for a file before and after the step if it has the same rows.
    fn identity(&self, row: &FileRow<'_>) -> [u8; 16] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(row.path().as_bytes()).update(&[0]);
        if let Some(vector) = row.deletion_vector() {
            hasher.update(&vector.cardinality.to_le_bytes());
            if self.kind == Kind::Jump {
                hasher.update(vector.path_or_inline.as_bytes());
            }
        }
        let mut identity = [0; 16];
        hasher.finalize_xof().fill(&mut identity);
        identity
    }
}

impl IcebergChanges {
    fn plan<'a>(
        files: &Files,
        table: &IcebergMetadata,
        undo: &UndoContext,
        mut before: Option<&'a IcebergState>,
        versions: &'a [IcebergState],
    ) -> Result<Self, Error> {
        let mut steps = Vec::new();
        for state in versions {
            add_steps(&mut steps, files, table, undo, before, state)?;
            before = Some(state);
        }
        let global_specs = without_partitions(table);
        Ok(Self { affected: vec![Affected::default(); steps.len()], steps, global_specs })
    }

    /// Finds the files that each step may change, and the version whose schema can describe them all.
    fn survey<'a>(
        &mut self,
        files: &Files,
        table: &IcebergMetadata,
        latest: &'a IcebergState,
        earlier: Vec<&'a IcebergState>,
    ) -> Result<(&'a IcebergState, OtherFiles), Error> {
        let mut changed = BTreeMap::new();
        let mut kept = BTreeMap::new();
        let mut deletes = ChangedDeletes::default();
        let mut has_deletes = false;
        let mut overwrites = OverwriteCheck::new(files, table);
        let mut needed: Vec<(u64, i32)> = Vec::new();
        let by_path = |manifest: ManifestFile| (manifest.path.clone(), manifest);
        for (at, step) in self.steps.iter().enumerate() {
            let sides = step.sides(files)?;
            let oldest = overwrites.step(step.version, &sides.data)?;
            self.affected[at].note_sequence_number(oldest);
            let [before, after] = &sides.deletes;
            has_deletes |= !before.is_empty() || !after.is_empty();
            let n_deletes = deletes.n_files;
            if !sides.kept.is_empty() {
                let load = |own: &[ManifestFile], other: &[ManifestFile]| {
                    DeleteIndex::load(files, &split(own, other).1, &self.global_specs)
                };
                deletes.add(at, &[load(before, after)?, load(after, before)?]);
            }
            let changes_deletes = deletes.n_files > n_deletes;
            for (manifests, id) in sides.data.iter().zip(step.schema_ids) {
                let is_new = needed.last().is_none_or(|(_, last)| *last != id);
                if is_new && (changes_deletes || !manifests.is_empty()) {
                    needed.push((step.version, id));
                }
            }
            if changes_deletes {
                kept.extend(sides.kept.into_iter().map(by_path));
            }
            changed.extend(sides.data.into_iter().flatten().map(by_path));
            if changed.len().max(kept.len()) > MANIFESTS_MAX
                || deletes.n_files > 2 * DELETE_FILES_MAX
            {
                let start = self.steps[0].version;
                let end = step.version;
                return Err(Error::TooManyVersions { start, end });
            }
        }
        let described_by = choose_schema(table, latest, earlier, &needed)?;
        let schema = table.schema(described_by.schema_id);
        let columns = key_columns_of(table, schema.unwrap_or(table.current_schema()));
        let kept: Vec<ManifestFile> = kept.into_values().collect();
        deletes.find_affected(files, &kept, &columns, &mut self.affected)?;
        changed.extend(kept.into_iter().map(by_path));
        let other = OtherFiles { manifests: changed.into_values().collect(), has_deletes };
        Ok((described_by, other))
    }

    /// Chooses the layout for all files of the changes, and finds out whether one has a deletion vector.
    fn into_commits(
        self,
        files: &Files,
        described_by: IcebergState,
        other: &OtherFiles,
        caches: &DeleteCaches,
        wanted: ChangesOf,
    ) -> Result<Commits, Error> {
        let mut loaded = load_with(files, &described_by, caches, other)?;
        let mut has_vectors = false;
        if other.has_deletes {
            self.give(files, &loaded.iceberg, caches, &mut |change| {
                if let Changed::Files(_, batch) = &change.what {
                    has_vectors |= batch.rows().any(|row| row.deletion_vector().is_some());
                }
                !has_vectors
            })?;
        }
        if wanted == ChangesOf::Rows {
            // Clients of the delta format read a feed only from a table that says it has one.
            let property = "delta.enableChangeDataFeed".to_owned();
            let configuration = &mut loaded.metadata.configuration;
            configuration.insert(property, "true".to_owned());
            match &mut loaded.protocol.writer_features {
                Some(features) => features.push("changeDataFeed".to_owned()),
                None => loaded.protocol.min_writer_version = 4,
            }
        }
        let first = TableSnapshot::of_iceberg(files.table.clone(), Arc::new(described_by), loaded);
        let mut features = first.schema_features();
        features.extend(has_vectors.then_some(Feature::DeletionVectors));
        Ok(Commits::of_iceberg(Arc::new(first), features, self))
    }

    /// Hands all changes to `give`, in the order of their versions, until it says no.
    pub(crate) fn give_all(
        &self,
        reader: &TableReader,
        described_by: &TableSnapshot,
        cancel: &Cancel,
        give: &mut dyn FnMut(Change) -> bool,
    ) -> Result<(), Error> {
        let Source::Iceberg(snapshot, _) = &described_by.source else {
            let what = "a Delta table has no Iceberg changes".to_owned();
            return Err(Error::Internal { what });
        };
        let files = reader.files_in(described_by.table.clone()).until(cancel);
        self.give(&files, snapshot, &reader.deletes, give)
    }

    /// The data manifests that a step scans on one side, and the deletes that can apply to their files.
    /// `loaded` has the delete manifests of the side before by path, because consecutive sides share almost all.
    fn load_side(
        &self,
        files: &Files,
        sides: &Sides,
        side: usize,
        affected: &Affected,
        loaded: &mut HashMap<String, DeleteIndex>,
    ) -> Result<(Vec<ManifestFile>, DeleteIndex), Error> {
        let data = [&sides.data[side][..], &sides.kept[..]].concat();
        // Deletes apply to no file that is younger than they are. Zero is also a missing sequence number.
        let is_older = |number: i64| number != 0 && Some(number) < affected.oldest;
        let mut deletes = sides.deletes[side].clone();
        deletes.retain(|manifest| !data.is_empty() && !is_older(manifest.sequence_number));
        let live: HashSet<&str> = sides.deletes[side].iter().map(|m| m.path.as_str()).collect();
        loaded.retain(|path, _| live.contains(path.as_str()));
        let mut all = DeleteIndex::default();
        for manifest in deletes {
            let one = match loaded.remove(&manifest.path) {
                Some(one) => one,
                None => {
                    DeleteIndex::load(files, std::slice::from_ref(&manifest), &self.global_specs)?
                }
            };
            all.append(&one)?;
            loaded.insert(manifest.path, one);
        }
        Ok((data, all))
    }

    fn give(
        &self,
        files: &Files,
        snapshot: &IcebergSnapshot,
        caches: &DeleteCaches,
        give: &mut dyn FnMut(Change) -> bool,
    ) -> Result<(), Error> {
        let mut loaded = HashMap::new();
        for (step, affected) in self.steps.iter().zip(&self.affected) {
            let mut sides = step.sides(files)?;
            sides.kept.retain(|manifest| affected.has_manifest(&manifest.path));
            let kept: HashSet<&str> = sides.kept.iter().map(|m| m.path.as_str()).collect();
            let is_wanted = |manifest: &ManifestFile, entry: &Entry<'_>| {
                let is_added = step.added_by().is_none_or(|id| entry.snapshot_id == Some(id));
                is_added
                    && (!kept.contains(manifest.path.as_str())
                        || affected.has_file(entry.file.path))
            };
            let mut prepare = |side| self.load_side(files, &sides, side, affected, &mut loaded);
            let prepared = [prepare(0)?, prepare(1)?];
            let scan = |side: usize, each: &mut dyn FnMut(FileBatch) -> bool| {
                let part = Part {
                    // Each side's vectors are served from its own version.
                    version: [step.before_version, step.version][side],
                    timestamp: step.timestamp,
                    manifests: &prepared[side].0,
                    deletes: &prepared[side].1,
                    is_wanted: &is_wanted,
                };
                let scanned = scan_part(files, snapshot, &part, caches, each);
                scanned.map_err(|error| snapshot.remedies.explain(error))
            };
            // How often each file was there before, and is not known to be there afterwards.
            let mut gone: HashMap<[u8; 16], u32> = HashMap::new();
            scan(0, &mut |batch| {
                for row in batch.rows() {
                    *gone.entry(step.identity(&row)).or_default() += 1;
                }
                true
            })?;
            for (side, action) in [(1, FileAction::Add), (0, FileAction::Remove)] {
                if action == FileAction::Remove && gone.values().all(|n| *n == 0) {
                    break;
                }
                let mut goes_on = Ok(true);
                scan(side, &mut |batch| {
                    let is_change = |row: &usize| {
                        let count = gone.get_mut(&step.identity(&batch.row(*row)));
                        let was_there = count.filter(|n| **n > 0).map(|n| *n -= 1).is_some();
                        was_there == (action == FileAction::Remove)
                    };
                    let rows: Vec<usize> = (0..batch.len()).filter(is_change).collect();
                    goes_on = batch.take(&rows).map(|changed| {
                        changed.is_empty()
                            || give(Change {
                                version: step.version,
                                timestamp: step.timestamp,
                                what: Changed::Files(action, Box::new(changed)),
                            })
                    });
                    goes_on == Ok(true)
                })?;
                if !goes_on? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
