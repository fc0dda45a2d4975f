//! Which data files the steps of a change feed may have given other deletes.
//!
//! An upsert commit changes the deletes of few files and keeps almost all data manifests. Each kept manifest is read once
//! for all steps here, so that a step has to scan only the files that its delete files can apply to.

use super::deletes::{DeleteFile, DeleteIndex, Scope};
use super::equality::KeyColumns;
use super::file_schema::{Digest, digest};
use super::files::{Files, explain};
use super::inventory::for_each_listed;
use crate::error::Error;
use lakeport_iceberg_format::{Entry, ManifestFile};
use std::collections::{HashMap, HashSet};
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

/// The data files that one step's changed deletes can apply to.
#[derive(Clone, Default)]
pub(super) struct Affected {
    files: HashSet<Digest>,
    manifests: HashSet<Digest>,
    /// Whether there were too many to remember.
    is_all: bool,
    /// The lowest data sequence number of the files that the step scans.
    pub(super) oldest: Option<i64>,
}

impl Affected {
    pub(super) fn has_manifest(&self, path: &str) -> bool {
        self.is_all || self.manifests.contains(&digest(&path))
    }

    pub(super) fn has_file(&self, path: &str) -> bool {
        self.is_all || self.files.contains(&digest(&path))
    }

    pub(super) fn note_sequence_number(&mut self, number: i64) {
        self.oldest = Some(self.oldest.map_or(number, |oldest| oldest.min(number)));
    }
}

enum Reach<'a> {
    Path(&'a str),
    Partition(&'a Scope),
    Table,
}

fn all_of(index: &DeleteIndex) -> Vec<(Reach<'_>, &Arc<DeleteFile>)> {
    let mut all = Vec::new();
    for (path, vector) in &index.vectors {
        all.push((Reach::Path(path), vector));
    }
    for (path, files) in &index.by_path {
        all.extend(files.iter().map(|file| (Reach::Path(path), file)));
    }
    for (scope, group) in &index.by_partition {
        let files = group.positions.iter().chain(&group.equalities);
        all.extend(files.map(|file| (Reach::Partition(scope), file)));
    }
    all.extend(index.everywhere.iter().map(|file| (Reach::Table, file)));
    all
}

impl ChangedDeletes {
    /// Adds the delete files that only one of the two sides of a step has.
    pub(super) fn add(&mut self, step: usize, sides: &[DeleteIndex; 2]) {
        let name = |file: &DeleteFile| {
            let offset = file.vector.map(|vector| vector.offset);
            digest(&(&file.uri, offset, file.sequence_number))
        };
        for (own, other) in [(&sides[0], &sides[1]), (&sides[1], &sides[0])] {
            let kept: HashSet<Digest> = all_of(other).iter().map(|(_, f)| name(f)).collect();
            for (reach, file) in all_of(own) {
                if kept.contains(&name(file)) {
                    continue;
                }
                let list = match reach {
                    Reach::Path(path) => self.by_path.entry(path.into()).or_default(),
                    Reach::Partition(scope) => self.by_partition.entry(scope.clone()).or_default(),
                    Reach::Table => &mut self.everywhere,
                };
                list.push((step, Arc::clone(file)));
                self.n_files += 1;
            }
        }
    }

    /// Notes in `affected`, by step, the files of these data manifests that its changed deletes can apply to.
    pub(super) fn find_affected(
        &self,
        files: &Files,
        manifests: &[ManifestFile],
        columns: &KeyColumns,
        affected: &mut [Affected],
    ) -> Result<(), Error> {
        let mut n_remembered = 0;
        for manifest in manifests {
            let manifest_name = digest(&manifest.path.as_str());
            for_each_listed(files, manifest, |spec_id, entry: &Entry<'_>| {
                let file = &entry.file;
                let partition = file.partition().map_err(|e| explain(file.path, e))?;
                let for_it = self.by_path.get(file.path).into_iter().flatten();
                let in_partition = self.by_partition.get(&(spec_id, partition));
                let wider = in_partition.into_iter().flatten().chain(&self.everywhere);
                let wider = wider.filter(|(_, deletes)| {
                    // Positions also apply to the files of their own commit.
                    let is_later = if deletes.columns.is_empty() {
                        deletes.sequence_number >= entry.sequence_number
                    } else {
                        deletes.sequence_number > entry.sequence_number
                    };
                    is_later && deletes.may_match(file, columns)
                });
                let name = digest(&file.path);
                for (step, _) in for_it.chain(wider) {
                    let affected = &mut affected[*step];
                    if n_remembered >= AFFECTED_MAX {
                        affected.is_all = true;
                        affected.note_sequence_number(i64::MIN);
                        continue;
                    }
                    affected.note_sequence_number(entry.sequence_number);
                    affected.manifests.insert(manifest_name);
                    n_remembered += usize::from(affected.files.insert(name));
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
