//! Reads the record of an erasure, and tells a listing what stands for an erased file.

use super::keys::ErasureKeys;
use crate::context::Context;
use crate::plan::Plan;
use crate::source_file::{SourceFile, Vector};
use lakeport_proto::control::ErasedChanges;
use lakeport_sharing_policy::{Rules, internal};
use lakeport_table_read::{Error, FileAction, StoreError};
use std::collections::{BTreeSet, HashMap, HashSet};

/// What a recipient gets for a file of a commit.
pub(crate) enum Standing {
    /// The file itself.
    Stored,
    /// Nothing, because the file changed none of its rows.
    WithoutRows,
    /// These rows of a live file.
    Substitute(Box<SourceFile>),
    /// The file is gone, and nothing can replace it.
    Lost,
}

/// An [`ErasedChanges`] row, indexed by the keys of its files.
#[derive(Default)]
pub(super) struct Record {
    row: ErasedChanges,
    unchanged: HashSet<u64>,
    without_rows: HashSet<u64>,
    /// Positions in the row's substitutes.
    substitutes: HashMap<u64, usize>,
}

impl Record {
    pub(super) fn new(row: ErasedChanges) -> Self {
        let substitutes = row.substitutes.iter().enumerate().map(|(at, one)| (one.key, at));
        Self {
            unchanged: row.unchanged_versions.iter().copied().collect(),
            without_rows: row.without_rows.iter().copied().collect(),
            substitutes: substitutes.collect(),
            row,
        }
    }

    /// Whether it is true for a filter with these conditions. More conditions only take rows away, from both a file and its substitute.
    pub(super) fn holds_for(&self, conditions: &[u64]) -> bool {
        self.row.conditions.iter().all(|own| conditions.contains(own))
    }

    pub(super) fn is_unchanged(&self, version: u64) -> bool {
        self.unchanged.contains(&version)
    }

    /// Returns what stands for the missing file with this key. A substitute counts only while its object is the one that was examined.
    pub(super) async fn standing(
        &self,
        context: &Context,
        key: u64,
        action: FileAction,
    ) -> Result<Standing, Error> {
        let mut standing = self.recorded(key, action)?;
        if let Standing::Substitute(file) = &mut standing {
            match context.find(file).await {
                Err(Error::Store(StoreError::NotFound { .. })) => return Ok(Standing::Lost),
                found => drop(found?),
            }
            file.decision = None;
        }
        Ok(standing)
    }

    fn recorded(&self, key: u64, action: FileAction) -> Result<Standing, Error> {
        if self.without_rows.contains(&key) {
            return Ok(Standing::WithoutRows);
        }
        let Some(found) = self.substitutes.get(&key).map(|at| &self.row.substitutes[*at]) else {
            return Ok(Standing::Lost);
        };
        let text = self.row.files.get(found.file as usize);
        let text = text.ok_or_else(|| internal("a record of erased changes lacks a file"))?;
        let mut file: SourceFile = serde_json::from_str(text).map_err(internal)?;
        file.only = Some(Vector::of_ranges(&found.bounds));
        file.is_change_data = action == FileAction::Cdc;
        Ok(Standing::Substitute(Box::new(file)))
    }
}

/// The erasures of a shared table, as far as they concern one recipient.
pub struct ErasedFiles {
    keys: ErasureKeys,
    /// The table's latest version at its last erasure; 0 if it has had none.
    last_version: u64,
    record: Record,
}

impl ErasedFiles {
    pub fn new(rules: &Rules, last_version: u64, row: Option<ErasedChanges>) -> Self {
        let record = row.map(Record::new).unwrap_or_default();
        Self { keys: ErasureKeys::new(rules.share_history), last_version, record }
    }

    /// Whether the changes of a version may have erased files.
    pub fn covers_changes(&self, version: u64) -> bool {
        self.last_version > 0 && version <= self.last_version
    }

    /// Whether a file that is listed for a version, or for an action of its commit, may have been erased.
    pub(crate) fn covers(&self, version: u64, action: Option<FileAction>) -> bool {
        if action.is_some() { self.covers_changes(version) } else { version < self.last_version }
    }

    fn holds_for(&self, plan: &Plan) -> bool {
        self.record.holds_for(&self.keys.of_conditions(plan, &plan.conditions))
    }

    /// Returns the versions of an Iceberg table that changed no row of a plan, and whose delete files are erased.
    pub fn skipped_versions(&self, plan: &Plan) -> BTreeSet<u64> {
        let skipped = self.record.row.skipped_versions.iter().copied();
        if self.holds_for(plan) { skipped.collect() } else { BTreeSet::new() }
    }

    /// Finds out what a recipient gets for a file. Only the files of commits are ever replaced.
    pub(crate) async fn standing(
        &self,
        context: &Context,
        plan: &Plan,
        version: u64,
        action: Option<FileAction>,
        file: &SourceFile,
    ) -> Result<Standing, Error> {
        let Some(action) = action.filter(|_| self.covers_changes(version)) else {
            return Ok(Standing::Stored);
        };
        let holds = self.holds_for(plan);
        if holds && action != FileAction::Cdc && self.record.is_unchanged(version) {
            return Ok(Standing::WithoutRows);
        }
        match context.find(file).await {
            Err(Error::Store(StoreError::NotFound { .. })) if holds => {
                let key = self.keys.of_file(&context.table, version, action, file)?;
                self.record.standing(context, key, action).await
            }
            Err(Error::Store(StoreError::NotFound { .. })) => Ok(Standing::Lost),
            found => found.map(|_| Standing::Stored),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_proto::control::Substitute;

    fn record() -> Record {
        Record::new(ErasedChanges {
            conditions: vec![7],
            without_rows: vec![1],
            substitutes: vec![Substitute { key: 2, file: 0, bounds: vec![0, 2, 5, 6] }],
            files: vec![include_str!("../../tests/data/v1/substitute-file.json").to_owned()],
            ..ErasedChanges::default()
        })
    }

    #[test]
    fn a_record_holds_only_for_filters_with_all_its_conditions() {
        assert!(record().holds_for(&[7]) && record().holds_for(&[8, 7]));
        assert!(!record().holds_for(&[]) && !record().holds_for(&[8]));
    }

    #[test]
    fn a_file_that_the_record_does_not_name_is_lost() {
        let standing = |key| record().recorded(key, FileAction::Add).unwrap();
        assert!(matches!(standing(1), Standing::WithoutRows));
        assert!(matches!(standing(3), Standing::Lost));
        let Standing::Substitute(file) = standing(2) else { panic!("no substitute") };
        assert_eq!(file.path, "region=eu/part-1.parquet");
        assert_eq!(file.decision.unwrap().confirmed_by, Some(42));
        assert_eq!(file.only.unwrap().ranges().unwrap().unwrap(), [0..2, 5..6]);
    }
}
