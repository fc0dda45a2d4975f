//! The steps from one version of an Iceberg table to the next: pairs of snapshots whose difference is a change.

use super::appends::is_append;
use super::files::Files;
use super::state::IcebergState;
use crate::error::Error;
use crate::kernel::FileRow;
use crate::reader::TableReader;
use lakeport_iceberg_format::{Snapshot, TableMetadata as IcebergMetadata};
use std::collections::{BTreeMap, BTreeSet};

/// What decides which steps are listed, such as whether a rollback or a branch swap is listed without the compactions that it undoes.
#[derive(Default)]
pub struct UndoContext {
    /// The snapshot ids of the shared versions, from [`TableReader::UNDONE_MAX`] before the listed ones.
    pub readable: BTreeMap<u64, i64>,
    /// A rollback or branch swap up to this version is refused: 0.1.0 listed the compacted files too, and a stream may have a
    /// position in that list.
    pub refused_until: Option<u64>,
    /// Versions that are known to change none of the reader's rows. Their delete files may be erased.
    pub skipped: BTreeSet<u64>,
}

/// Two snapshots whose difference is a change. `None` is the empty table.
pub(super) struct Step {
    pub(super) version: u64,
    pub(super) timestamp: i64,
    pub(super) before: Option<Snapshot>,
    /// The version that serves the vectors of `before`.
    pub(super) before_version: u64,
    pub(super) after: Option<Snapshot>,
    pub(super) kind: Kind,
    /// The schemas that the rows of `before` and of `after` were read with.
    pub(super) schema_ids: [i32; 2],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// `after` descends from `before`, so a file's deletes can only have grown.
    Forward,
    /// A rollback, or a jump to another branch.
    Jump,
    /// `after` deletes nothing, and its parent has expired: its own files are the change.
    Append,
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
pub(super) fn add_steps(
    steps: &mut Vec<Step>,
    files: &Files,
    table: &IcebergMetadata,
    undo: &UndoContext,
    previous: Option<&IcebergState>,
    state: &IcebergState,
) -> Result<(), Error> {
    let version = state.version;
    if undo.skipped.contains(&version) {
        return Ok(());
    }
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

impl Step {
    pub(super) fn added_by(&self) -> Option<i64> {
        let after = self.after.as_ref().filter(|_| self.kind == Kind::Append);
        after.map(|snapshot| snapshot.id)
    }

    /// Equal for a file before and after the step if it has the same rows.
    pub(super) fn identity(&self, row: &FileRow<'_>) -> [u8; 16] {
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
