//! Turns what a survey knows into the record for one filter, and into the versions from which that keeps changes readable.

use super::commit::{Commit, Entry};
use super::record::Record;
use super::survivors::Survivors;
use crate::decision::decide_by_constants;
use crate::plan::Constants;
use lakeport_proto::control::{ErasedChanges, Substitute};
use lakeport_sharing_policy::filter::{Condition, FixedFilter};
use lakeport_sharing_policy::internal;
use lakeport_table_read::{Error, FileAction};
use std::collections::HashMap;

/// The most bytes of an encoded number with its tag.
const NUMBER_BYTES: usize = 12;

/// The recipients of one shared table that have the same filter.
pub struct Audience {
    pub filter: FixedFilter,
    /// Whether all their files are plain Parquet, which a row filter requires.
    pub is_plain: bool,
    /// Whether the owner allows copies, which substitutes are.
    pub may_copy: bool,
    /// Their record from the last erasure.
    pub earlier: Option<ErasedChanges>,
}

/// An [`Audience`] with its filter bound to the latest version.
pub(super) struct Bound {
    pub(super) is_plain: bool,
    pub(super) may_copy: bool,
    pub(super) conditions: Vec<Condition>,
    pub(super) condition_keys: Vec<u64>,
    pub(super) earlier: Record,
}

impl Bound {
    /// Whether all rows of a file pass by its partition, or none. `None` if that takes reading it.
    pub(super) fn decide(&self, constants: Option<&Constants>) -> Option<bool> {
        decide_by_constants(&self.conditions, constants?).ok().flatten()
    }

    /// Only a plain copy can add the column that marks rows as inserts.
    pub(super) fn can_substitute(&self, entry: &Entry) -> bool {
        self.may_copy && (self.is_plain || entry.action != FileAction::Cdc)
    }
}

/// The first version from which each kind of reader can go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstReadable {
    pub feed: u64,
    /// A stream reads only the added files.
    pub stream: u64,
    /// A stream at the Iceberg endpoint reads only the commits that remove nothing.
    pub appends: u64,
    /// The same for a table whose own files are served, which gets no substitutes.
    pub stored_appends: u64,
}

impl FirstReadable {
    pub fn all(version: u64) -> Self {
        Self { feed: version, stream: version, appends: version, stored_appends: version }
    }
}

/// The outcome of an erasure for one [`Audience`].
pub struct Verdict {
    /// `None` if no file needs one.
    pub record: Option<ErasedChanges>,
    pub first_readable: FirstReadable,
}

/// Builds a [`Verdict`], from the newest commit to the oldest.
pub(super) struct Writer<'a> {
    audience: &'a Bound,
    /// The position of the audience among those of the survey.
    position: usize,
    row: ErasedChanges,
    /// The positions of the row's files, by path.
    files: HashMap<String, u32>,
    bytes_left: usize,
    first: FirstReadable,
}

impl<'a> Writer<'a> {
    /// `first` is the oldest version that the survey knows.
    pub(super) fn new(audience: &'a Bound, position: usize, first: u64, bytes_max: usize) -> Self {
        let conditions = audience.condition_keys.clone();
        Self {
            bytes_left: bytes_max.saturating_sub(NUMBER_BYTES * (conditions.len() + 1)),
            row: ErasedChanges { conditions, ..ErasedChanges::default() },
            files: HashMap::new(),
            first: FirstReadable::all(first),
            audience,
            position,
        }
    }

    fn reserve(&mut self, n_bytes: usize) -> bool {
        let left = self.bytes_left.checked_sub(n_bytes);
        self.bytes_left = left.unwrap_or(self.bytes_left);
        left.is_some()
    }

    fn add_substitute(&mut self, key: u64, survivors: &Survivors) -> Result<bool, Error> {
        let path = &survivors.file.path;
        if !self.files.contains_key(path) {
            let text = serde_json::to_string(&survivors.file).map_err(internal)?;
            if !self.reserve(text.len() + NUMBER_BYTES) {
                return Ok(false);
            }
            self.files.insert(path.clone(), u32::try_from(self.row.files.len()).map_err(internal)?);
            self.row.files.push(text);
        }
        let bounds: Vec<u64> = survivors.ranges.iter().flat_map(|r| [r.start, r.end]).collect();
        let has_room = self.reserve(NUMBER_BYTES * (bounds.len() + 3));
        if has_room {
            self.row.substitutes.push(Substitute { key, file: self.files[path], bounds });
        }
        Ok(has_room)
    }

    /// Records what stands for an erased file. Returns `false` if nothing does.
    fn add_entry(&mut self, entry: &Entry) -> Result<bool, Error> {
        if entry.sum(self.position) == Some(0) {
            let has_room = self.reserve(NUMBER_BYTES);
            self.row.without_rows.extend(has_room.then_some(entry.key));
            return Ok(has_room);
        }
        match entry.rows.get(&self.position).and_then(|rows| rows.survivors.as_deref()) {
            Some(survivors) => self.add_substitute(entry.key, survivors),
            None => Ok(false),
        }
    }

    /// `constants` has the partition values of each entry, where they are known.
    pub(super) fn add(
        &mut self,
        commit: &Commit,
        constants: &[Option<Constants>],
        can_skip: bool,
    ) -> Result<(), Error> {
        let next = commit.version + 1;
        let raise = |first: &mut u64, is_lost: bool| {
            if is_lost {
                *first = next.max(*first);
            }
        };
        let is_unchanged = commit.unchanged_for.contains(&self.position)
            && (can_skip || !commit.becomes_unlisted)
            && self.reserve(2 * NUMBER_BYTES);
        if is_unchanged {
            self.row.unchanged_versions.push(commit.version);
            self.row.skipped_versions.extend(commit.becomes_unlisted.then_some(commit.version));
        } else if commit.becomes_unlisted || commit.entries.is_none() {
            let FirstReadable { feed, stream, appends, stored_appends } = &mut self.first;
            for first in [feed, stream, appends, stored_appends] {
                raise(first, true);
            }
            return Ok(());
        }
        let only_adds = !commit.removes_files();
        for (entry, constants) in commit.entries().iter().zip(constants) {
            if !entry.is_erased
                || (is_unchanged && entry.action != FileAction::Cdc)
                || self.audience.decide(constants.as_ref()) == Some(false)
            {
                continue;
            }
            let is_lost = !self.add_entry(entry)?;
            let is_streamed = entry.is_in_stream && entry.action == FileAction::Add;
            raise(&mut self.first.feed, is_lost && entry.is_in_feed);
            raise(&mut self.first.stream, is_lost && is_streamed);
            raise(&mut self.first.appends, is_lost && is_streamed && only_adds);
            raise(&mut self.first.stored_appends, is_streamed && only_adds);
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Verdict {
        let row = self.row;
        let is_needed = !row.unchanged_versions.is_empty()
            || !row.without_rows.is_empty()
            || !row.substitutes.is_empty();
        Verdict { record: is_needed.then_some(row), first_readable: self.first }
    }
}
