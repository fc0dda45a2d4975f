//! Looks at all steps of a range before its first file is listed: which files each step may change, and which schema can
//! describe them all.

use super::changed_deletes::{Affected, AffectedFiles, ChangedDeletes, Reaching, only_in};
use super::deletes::{DeleteFile, DeleteTarget};
use super::fallbacks::Fallbacks;
use super::files::Files;
use super::gather::{DeleteCaches, Gatherer};
use super::lookahead::Lookahead;
use super::overwritten::OverwriteCheck;
use super::range_manifests::{RangeManifests, Sides};
use super::state::{IcebergState, OtherFiles, key_columns_of, without_partitions};
use super::steps::{Kind, Step};
use crate::error::Error;
use crate::limits::{DELETE_FILES_MAX, MANIFESTS_MAX};
use lakeport_iceberg_format::{
    ManifestFile, Schema, Snapshot, TableMetadata as IcebergMetadata, check_readable,
};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::{Range, RangeInclusive};

/// What the manifests that the steps add and remove tell.
pub(super) struct Survey<'a> {
    files: &'a Files,
    caches: &'a DeleteCaches,
    table: &'a IcebergMetadata,
    manifests: &'a RangeManifests,
    /// The data manifests that steps add or remove, by path.
    changed: BTreeMap<String, ManifestFile>,
    /// The data manifests that steps keep while they change delete files.
    kept: BTreeSet<usize>,
    deletes: ChangedDeletes,
    has_deletes: bool,
    /// The schemas of the changed rows, each with the first version that changes such rows.
    needed: Vec<(u64, i32)>,
    /// In the order of their steps.
    runs: Vec<Run>,
    affected: AffectedFiles,
}

/// Consecutive steps that remove no equality delete file, and add only ones that are younger than those of the steps
/// before. One [`Lookahead`] serves them all.
struct Run {
    steps: Range<usize>,
    /// The sequence numbers of the added equality delete files, if there are any.
    added: Option<RangeInclusive<i64>>,
    /// A snapshot that has them all.
    last: Snapshot,
    /// The kept manifests with files that they can apply to.
    concerned: BTreeSet<usize>,
    /// The lowest data sequence number of those files.
    oldest: i64,
}

/// What listing the changes needs.
pub(super) struct Surveyed {
    /// For each step.
    pub(super) affected: Vec<Affected>,
    /// By the first step that each serves.
    pub(super) lookaheads: BTreeMap<usize, Lookahead>,
    pub(super) other: OtherFiles,
}

impl Run {
    /// Extends the run by a step, if that fits.
    fn take_in(&mut self, next: &Self) -> bool {
        let both = self.added.as_ref().zip(next.added.as_ref());
        if self.steps.end != next.steps.start
            || both.is_some_and(|(known, new)| new.start() <= known.end())
        {
            return false;
        }
        self.steps.end = next.steps.end;
        if let Some(new) = &next.added {
            let first = *self.added.as_ref().unwrap_or(new).start();
            self.added = Some(first..=*new.end());
            self.last = next.last.clone();
        }
        true
    }
}

/// The sequence numbers of the equality delete files among these.
fn equality_numbers(files: &[Reaching<'_>]) -> Option<RangeInclusive<i64>> {
    let equalities = files.iter().filter(|one| one.file.is_equality());
    let numbers = equalities.map(|one| one.file.sequence_number);
    Some(numbers.clone().min()?..=numbers.max()?)
}

impl<'a> Survey<'a> {
    /// Fails if a step adds or removes a file that was overwritten.
    pub(super) fn new(
        files: &'a Files,
        caches: &'a DeleteCaches,
        table: &'a IcebergMetadata,
        steps: &[Step],
        manifests: &'a RangeManifests,
    ) -> Result<Self, Error> {
        let mut this = Self {
            files,
            caches,
            table,
            manifests,
            changed: BTreeMap::new(),
            kept: BTreeSet::new(),
            deletes: ChangedDeletes::default(),
            has_deletes: false,
            needed: Vec::new(),
            runs: Vec::new(),
            affected: AffectedFiles::default(),
        };
        let mut overwrites = OverwriteCheck::new(files, table);
        let mut last_deletes = Vec::new();
        for (at, (step, sides)) in steps.iter().zip(manifests.sides()).enumerate() {
            this.affected.add_step(overwrites.step(step.version, &sides.data)?);
            this.has_deletes |= sides.deletes.iter().any(|side| !side.is_empty());
            let n_deletes = this.deletes.n_files;
            // A compaction between two steps may have changed the deletes.
            this.add_deletes(at, step, &sides, sides.deletes[0] == last_deletes)?;
            let changes_deletes = this.deletes.n_files > n_deletes;
            for (manifests, id) in sides.data.iter().zip(step.schema_ids) {
                let is_new = this.needed.last().is_none_or(|(_, last)| *last != id);
                if is_new && (changes_deletes || !manifests.is_empty()) {
                    this.needed.push((step.version, id));
                }
            }
            if changes_deletes {
                this.kept.extend(sides.kept);
            }
            let changed = sides.data.into_iter().flatten();
            this.changed.extend(changed.map(|manifest| (manifest.path.clone(), manifest)));
            if this.changed.len().max(this.kept.len()) > MANIFESTS_MAX
                || this.deletes.n_files > 2 * DELETE_FILES_MAX
            {
                return Err(Error::TooManyVersions { start: steps[0].version, end: step.version });
            }
            [_, last_deletes] = sides.deletes;
        }
        Ok(this)
    }

    /// Notes the delete files that a step adds and removes. It `follows` if it begins with those of the step before.
    fn add_deletes(
        &mut self,
        at: usize,
        step: &Step,
        sides: &Sides,
        follows: bool,
    ) -> Result<(), Error> {
        let is_forward = step.kind == Kind::Forward && step.before.is_some();
        if sides.kept.is_empty() && !is_forward {
            return Ok(());
        }
        let global_specs = without_partitions(self.table);
        let load = |own: &[usize], other: &[usize]| {
            let own = own.iter().filter(|manifest| other.binary_search(manifest).is_err());
            let own: Vec<_> = own.map(|manifest| self.manifests[*manifest].clone()).collect();
            self.caches.index(self.files, &own, &global_specs)
        };
        let before = load(&sides.deletes[0], &sides.deletes[1])?;
        let after = load(&sides.deletes[1], &sides.deletes[0])?;
        let removed = only_in(&before, &after);
        let added = only_in(&after, &before);
        if !sides.kept.is_empty() {
            removed.iter().chain(&added).for_each(|file| self.deletes.add(at, file));
        }
        if is_forward
            && equality_numbers(&removed).is_none()
            && let Some(last) = &step.after
        {
            let run = Run {
                steps: at..at + 1,
                added: equality_numbers(&added),
                last: last.clone(),
                concerned: BTreeSet::new(),
                oldest: i64::MAX,
            };
            if !(follows && self.runs.last_mut().is_some_and(|known| known.take_in(&run))) {
                self.runs.push(run);
            }
        }
        Ok(())
    }

    /// Returns the version whose schema can describe all changed files. `earlier` begins with the newest.
    pub(super) fn described_by<'s>(
        &self,
        latest: &'s IcebergState,
        earlier: Vec<&'s IcebergState>,
    ) -> Result<&'s IcebergState, Error> {
        choose_schema(self.table, latest, earlier, &self.needed)
    }

    /// Finds the files of kept manifests that each step may change. For that, each run scans the files that its equality
    /// deletes can apply to, and leaves their timelines in the cache.
    pub(super) fn finish(self, described_by: &IcebergState) -> Result<Surveyed, Error> {
        let Self { files, caches, table, manifests, deletes, mut runs, mut affected, .. } = self;
        let schema = table.schema(described_by.schema_id).unwrap_or(table.current_schema());
        let columns = key_columns_of(table, schema);
        for &manifest in &self.kept {
            let sort = |step: usize, target: &DeleteTarget<'_>, file: &DeleteFile| {
                let at = runs.partition_point(|run| run.steps.end <= step);
                match runs.get_mut(at) {
                    Some(run) if file.is_equality() && run.steps.contains(&step) => {
                        run.concerned.insert(manifest);
                        run.oldest = run.oldest.min(target.sequence_number);
                    }
                    _ => affected.add(step, manifest, target),
                }
            };
            deletes.for_each_concerned(files, manifests, manifest, &columns, sort)?;
        }

        let fallbacks = Fallbacks::new(table, schema)?;
        let mut gatherer = Gatherer::new(files, &columns, &fallbacks, caches);
        let mut lookaheads = BTreeMap::new();
        for Run { steps, added, last, concerned, oldest } in runs {
            let Some(added) = added else {
                continue;
            };
            let of_steps = affected.by_step[steps.clone()].iter().map(|step| step.oldest);
            let since = added.start().saturating_sub(1);
            let lookahead = Lookahead::new(table, last, since, of_steps.fold(oldest, i64::min));
            gatherer.set_lookahead(Some(lookahead.clone()));
            lookaheads.insert(steps.start, lookahead);
            for manifest in concerned {
                let check = |step: usize, target: &DeleteTarget<'_>, file: &DeleteFile| {
                    if file.is_equality()
                        && steps.contains(&step)
                        && gatherer.may_delete_more(target, file)
                    {
                        affected.add(step, manifest, target);
                    }
                };
                deletes.for_each_concerned(files, manifests, manifest, &columns, check)?;
            }
        }

        let mut all = self.changed;
        let kept = self.kept.iter().map(|manifest| &manifests[*manifest]);
        all.extend(kept.map(|manifest| (manifest.path.clone(), manifest.clone())));
        let other =
            OtherFiles { manifests: all.into_values().collect(), has_deletes: self.has_deletes };
        Ok(Surveyed { affected: affected.by_step, lookaheads, other })
    }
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
