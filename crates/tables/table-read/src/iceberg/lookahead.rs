//! Lets one scan of a data file serve many versions of a table with upserts.
//!
//! The file is compared with the equality deletes of a *later* snapshot, and its [`Timeline`] records the first sequence
//! number that deletes each row. That gives the deleted rows of every version that has exactly the later snapshot's delete
//! files up to some number. A timeline checks this itself, so any other version, as after a rollback or a rewrite of delete
//! files, gets no answer from it and is scanned.

use super::deletes::{DeleteFile, DeleteIndex, DeleteTarget, SetId, may_apply, set_id};
use super::equality::Found;
use super::file_schema::{Digest, digest};
use super::files::Files;
use super::gather::DeleteCaches;
use super::manifests::manifests_of;
use super::state::without_partitions;
use crate::error::Error;
use lakeport_iceberg_format::{DeletedRows, Snapshot, TableMetadata};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The later snapshot.
#[derive(Clone)]
pub(super) struct Lookahead {
    snapshot: Snapshot,
    global_specs: BTreeSet<i32>,
    /// The versions of interest have all deletes up to this sequence number, so these are not told apart.
    pub(super) since: i64,
    /// The lowest data sequence number of the files of interest.
    oldest: i64,
    /// Read when a timeline is missing.
    deletes: Option<Arc<DeleteIndex>>,
}

impl Lookahead {
    pub(super) fn new(table: &TableMetadata, snapshot: Snapshot, since: i64, oldest: i64) -> Self {
        Self { snapshot, global_specs: without_partitions(table), since, oldest, deletes: None }
    }

    /// Names the timelines that it gives for a data file; `None` if the file is too old for it.
    pub(super) fn name_for(&self, target: &DeleteTarget<'_>) -> Option<Digest> {
        let snapshot = (self.snapshot.id, self.snapshot.manifest_list());
        let name = || digest(&(snapshot, self.since, target.uri, target.sequence_number));
        (target.sequence_number >= self.oldest).then(name)
    }

    /// As [`DeleteIndex::siblings`], in the later snapshot.
    pub(super) fn siblings(
        &mut self,
        files: &Files,
        caches: &DeleteCaches,
        file: &DeleteFile,
    ) -> Result<Vec<Arc<DeleteFile>>, Error> {
        if let Some(deletes) = &self.deletes {
            return Ok(deletes.siblings(file));
        }
        let mut manifests = manifests_of(files, &self.snapshot)?.to_vec();
        manifests.retain(|manifest| may_apply(manifest, self.oldest));
        let deletes = caches.index(files, &manifests, &self.global_specs)?;
        Ok(self.deletes.insert(Arc::new(deletes)).siblings(file))
    }
}

/// The sets of delete files that a timeline answers for, in ascending order. Each contains the one before.
pub(super) struct Levels(Vec<Level>);

/// The delete files up to a sequence number that apply to the data file.
struct Level {
    sequence_number: i64,
    files: SetId,
    /// Whether it deletes a row that the level before does not.
    deletes_more: bool,
}

impl Levels {
    /// `siblings` begin with the youngest, and `age` is the data file's sequence number.
    pub(super) fn new(siblings: &[Arc<DeleteFile>], age: i64, since: i64) -> Self {
        let applicable = &siblings[..siblings.partition_point(|file| file.sequence_number > age)];
        let (later, base) =
            applicable.split_at(applicable.partition_point(|file| file.sequence_number > since));
        let mut files = set_id(base);
        let mut levels = vec![Level { sequence_number: since, files, deletes_more: true }];
        for commit in later.chunk_by(|a, b| a.sequence_number == b.sequence_number).rev() {
            files = files.union(set_id(commit));
            let sequence_number = commit[0].sequence_number;
            levels.push(Level { sequence_number, files, deletes_more: false });
        }
        Self(levels)
    }

    pub(super) fn position(&self, files: SetId) -> Option<usize> {
        self.0.iter().position(|level| level.files == files)
    }

    fn of_number(&self, sequence_number: i64) -> Option<usize> {
        self.0.binary_search_by_key(&sequence_number, |level| level.sequence_number).ok()
    }
}

/// When the equality deletes that compare the same columns took each row of a data file.
pub(super) struct Timeline {
    levels: Levels,
    /// The rows of the first level.
    base: DeletedRows,
    later: Box<[Deletion]>,
}

/// A row, and the first level that deletes it.
struct Deletion {
    position: u32,
    level: u32,
}

impl Timeline {
    pub(super) fn new(mut levels: Levels, found: Found) -> Result<Self, Error> {
        let later = found.later.iter().map(|row| {
            let level = levels.of_number(row.sequence_number)?;
            levels.0[level].deletes_more = true;
            let position = row.position.try_into().ok()?;
            Some(Deletion { position, level: level.try_into().ok()? })
        });
        let later = later.collect::<Option<_>>().ok_or_else(|| Error::Unsupported {
            what: "a data file has too many rows for a timeline".to_owned(),
        })?;
        Ok(Self { levels, base: found.rows, later })
    }

    /// The rows that exactly these delete files remove, if they are one of its levels.
    pub(super) fn rows_of(&self, files: SetId) -> Option<DeletedRows> {
        let last = self.levels.position(files)?;
        let later = self.later.iter().filter(|row| row.level as usize <= last);
        let mut rows = self.base.clone();
        rows.extend(later.map(|row| u64::from(row.position)));
        Some(rows)
    }

    /// Whether the delete files with this sequence number may remove a row that no older one does.
    pub(super) fn may_delete_more_at(&self, sequence_number: i64) -> bool {
        self.levels.of_number(sequence_number).is_none_or(|at| self.levels.0[at].deletes_more)
    }

    /// Bytes of memory, about.
    pub(super) fn memory(&self) -> usize {
        size_of_val(&self.levels.0[..]) + self.base.memory() + size_of_val(&self.later[..])
    }
}
