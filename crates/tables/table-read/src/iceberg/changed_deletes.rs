//! Which data files the steps of a change feed may have given other deletes.
//!
//! An upsert commit changes the deletes of few files and keeps almost all data manifests. Each kept manifest is read
//! for all steps together here, so that a step has to scan only the files that its delete files can apply to.

use super::deletes::{DeleteFile, DeleteIndex, DeleteTarget, Scope};
use super::equality::KeyColumns;
use super::file_schema::{Digest, digest};
use super::files::Files;
use super::inventory::for_each_listed;
use super::range_manifests::RangeManifests;
use crate::error::Error;
use lakeport_iceberg_format::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// Affected files that are remembered for all steps together. A step with more scans all files of its manifests.
const AFFECTED_MAX: usize = 1_000_000;

/// Delete files, each with the step that added or removed it.
type ByStep = Vec<(usize, Arc<DeleteFile>)>;

/// The delete files that steps added or removed, by what they apply to.
#[derive(Default)]
pub(super) struct ChangedDeletes {
    by_path: HashMap<Box<str>, ByStep>,
    by_partition: HashMap<Scope, ByStep>,
    everywhere: ByStep,
    pub(super) n_files: usize,
}

/// The files of kept manifests whose deleted rows each step may change.
#[derive(Default)]
pub(super) struct AffectedFiles {
    pub(super) by_step: Vec<Affected>,
    n_remembered: usize,
}

/// The same for one step.
#[derive(Default)]
pub(super) struct Affected {
    files: HashSet<Digest>,
    /// Indexes in [`RangeManifests`].
    manifests: BTreeSet<usize>,
    /// Whether there were too many to remember.
    is_all: bool,
    /// The lowest data sequence number of the files that the step scans.
    pub(super) oldest: i64,
}

impl Affected {
    pub(super) fn has_manifest(&self, manifest: usize) -> bool {
        self.is_all || self.manifests.contains(&manifest)
    }

    pub(super) fn has_file(&self, path: &str) -> bool {
        self.is_all || self.files.contains(&digest(&path))
    }
}

impl AffectedFiles {
    /// `oldest` is the lowest data sequence number in the manifests that the step adds or removes.
    pub(super) fn add_step(&mut self, oldest: i64) {
        self.by_step.push(Affected { oldest, ..Affected::default() });
    }

    pub(super) fn add(&mut self, step: usize, manifest: usize, file: &DeleteTarget<'_>) {
        let affected = &mut self.by_step[step];
        if self.n_remembered >= AFFECTED_MAX {
            affected.is_all = true;
            affected.oldest = i64::MIN;
            return;
        }
        affected.oldest = affected.oldest.min(file.sequence_number);
        affected.manifests.insert(manifest);
        self.n_remembered += usize::from(affected.files.insert(digest(&file.uri)));
    }
}

enum Reach<'a> {
    Path(&'a str),
    Partition(&'a Scope),
    Table,
}

/// A delete file, and the data files that it can apply to.
pub(super) struct Reaching<'a> {
    pub(super) file: &'a Arc<DeleteFile>,
    reach: Reach<'a>,
}

fn all_of(index: &DeleteIndex) -> Vec<Reaching<'_>> {
    let mut all = Vec::new();
    for (path, file) in &index.vectors {
        all.push(Reaching { file, reach: Reach::Path(path) });
    }
    for (path, files) in &index.by_path {
        all.extend(files.iter().map(|file| Reaching { file, reach: Reach::Path(path) }));
    }
    for (scope, group) in &index.by_partition {
        let files = group.positions.iter().chain(&group.equalities);
        all.extend(files.map(|file| Reaching { file, reach: Reach::Partition(scope) }));
    }
    all.extend(index.everywhere.iter().map(|file| Reaching { file, reach: Reach::Table }));
    all
}

/// The delete files that `own` has and `other` lacks.
pub(super) fn only_in<'a>(own: &'a DeleteIndex, other: &DeleteIndex) -> Vec<Reaching<'a>> {
    let kept: HashSet<_> = all_of(other).iter().map(|one| one.file.id).collect();
    let mut all = all_of(own);
    all.retain(|one| !kept.contains(&one.file.id));
    all
}

impl ChangedDeletes {
    /// Adds a delete file that only one of the two sides of a step has.
    pub(super) fn add(&mut self, step: usize, changed: &Reaching<'_>) {
        let list = match changed.reach {
            Reach::Path(path) => self.by_path.entry(path.into()).or_default(),
            Reach::Partition(scope) => self.by_partition.entry(scope.clone()).or_default(),
            Reach::Table => &mut self.everywhere,
        };
        list.push((step, Arc::clone(changed.file)));
        self.n_files += 1;
    }

    /// Reads a data manifest. Calls `each` with a step that keeps it, one of its files, and a delete file of that step that
    /// can apply to the file.
    pub(super) fn for_each_concerned(
        &self,
        files: &Files,
        manifests: &RangeManifests,
        manifest: usize,
        columns: &KeyColumns,
        mut each: impl FnMut(usize, &DeleteTarget<'_>, &DeleteFile),
    ) -> Result<(), Error> {
        for_each_listed(files, &manifests[manifest], |spec_id, entry: &Entry<'_>| {
            let target = DeleteTarget::of_entry(entry, spec_id)?;
            let for_it = self.by_path.get(target.uri).into_iter().flatten();
            let in_partition = self.by_partition.get(&(spec_id, target.partition.clone()));
            let wider = in_partition.into_iter().flatten().chain(&self.everywhere);
            let wider = wider.filter(|(_, deletes)| {
                // Positions also apply to the files of their own commit.
                let is_later = if deletes.is_equality() {
                    deletes.sequence_number > entry.sequence_number
                } else {
                    deletes.sequence_number >= entry.sequence_number
                };
                is_later && deletes.may_match(&entry.file, columns)
            });
            for (step, deletes) in for_it.chain(wider) {
                if manifests.is_kept(manifest, *step) {
                    each(*step, &target, deletes);
                }
            }
            Ok(())
        })
    }
}
