//! A look at all files of a table, for whoever decides which of them are to be written again.

use super::mode::{RewriteMode, Selection};
use super::outdated::outdated_files;
use super::suspects::Suspects;
use crate::fault::is_about_files;
use crate::footer_repair::Candidate;
use lakeport_iceberg_format::{
    DataFile, Entry, FileContent, ManifestFile, ManifestReader, PartitionKey, TableMetadata,
};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{
    Applicable, DeleteIndex, DeleteReader, DeleteTarget, Files, KeyColumns, NameMapping,
    PartitionCheck, Scope, explain, key_columns, manifests_of, without_partitions,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// Files that are noted at a time, with a third of a kilobyte each. The others come when these are done.
pub(super) const FILES_MAX: usize = 200_000;

/// From so many tenths of deleted rows on a file is written again however large it is: readers go through all
/// of them.
const WORN_TENTHS: u128 = 3;

/// The data files of a table's `main` branch, as far as they may be written again.
pub struct Survey {
    /// The snapshot that was looked at.
    pub snapshot_id: i64,
    pub sequence_number: i64,
    /// All of its manifests.
    pub manifests: HashSet<Arc<str>>,
    /// Files that are small, or due for a rewrite.
    pub files: Vec<SurveyedFile>,
    /// Whether there are more of them.
    pub has_more: bool,
    /// Files that can't be read here at all.
    pub skipped: BTreeMap<SkipReason, Skipped>,
    pub(super) mode: RewriteMode,
    pub(super) table: Arc<TableMetadata>,
    pub(super) deletes: DeleteIndex,
    pub(super) columns: KeyColumns,
    pub(super) mapping: Option<NameMapping>,
    /// Columns that new files must name differently than the current schema does.
    pub(super) names: HashMap<i32, String>,
    /// Ages of the files that are not among `files`.
    pub(super) others: Oldest,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SkipReason {
    /// It is outside the table's locations.
    Outside,
    Format,
    Encrypted,
}

#[derive(Clone, Debug)]
pub struct Skipped {
    /// The URI of one of them.
    pub example: Box<str>,
    pub n_files: u64,
}

/// A data file that may be written again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SurveyedFile {
    pub uri: Box<str>,
    /// Bytes.
    pub size: u64,
    /// Rows, deleted ones too.
    pub n_records: u64,
    /// Age of its rows.
    pub sequence_number: i64,
    pub spec_id: i32,
    pub partition: PartitionKey,
    /// The manifest that names it. Workers don't get it.
    #[serde(skip)]
    pub manifest: Arc<str>,
    /// Whether it should be rewritten even alone: much of it is deleted, it is outdated, or all files are rewritten.
    pub is_due: bool,
    /// Whether older readers reject its footer. It is then due.
    pub needs_repair: bool,
    /// Whether its bounds contradict its partition. It is then not merged with a file whose bounds agree.
    pub is_misplaced: bool,
    /// The id of its first row, in tables that keep identities of rows.
    pub first_row_id: Option<i64>,
    /// The sort order that its rows have.
    pub sort_order_id: Option<i32>,
}

/// The oldest files, by partitions that have deletes, and of the whole table.
#[derive(Clone, Debug, Default)]
pub(super) struct Oldest {
    pub(super) partitions: HashMap<Scope, i64>,
    pub(super) all: Option<i64>,
}

/// How many rows of a file are deleted, or may be.
#[derive(Clone, Copy, Debug, Default)]
struct Wear {
    by_position: u64,
    /// By values that files of its partition, or of the table, may have.
    of_partition: u64,
    of_table: u64,
}

struct Look<'a> {
    files: &'a Files,
    delete_reader: &'a DeleteReader,
    selection: &'a Selection,
    suspects: Suspects,
    partition_check: PartitionCheck,
    /// Positions of the survey's files whose footers are to be checked.
    doubtful: Vec<usize>,
    /// Positions of those whose footers may need repair.
    unchecked: Vec<usize>,
    survey: Survey,
    /// Of each of the survey's files.
    wear: Vec<Wear>,
    /// Rows of partitions that have deletes, and of the table.
    rows: HashMap<Scope, u64>,
    n_rows: u64,
}

/// Returns a survey of `main` with its delete files and no data files yet, and its manifests.
pub(super) fn begin(
    files: &Files,
    table: Arc<TableMetadata>,
    mode: RewriteMode,
) -> Result<Option<(Survey, Vec<ManifestFile>)>, Error> {
    let Some(snapshot) = table.current_snapshot() else {
        return Ok(None);
    };
    let manifests = manifests_of(files, snapshot)?;
    if manifests.iter().any(|manifest| manifest.is_encrypted) {
        let what = "it is encrypted".to_owned();
        return Err(Error::Unsupported { what });
    }
    let survey = Survey {
        snapshot_id: snapshot.id,
        sequence_number: snapshot.sequence_number,
        manifests: manifests.iter().map(|m| m.path.as_str().into()).collect(),
        files: Vec::new(),
        has_more: false,
        deletes: DeleteIndex::load(files, &manifests, &without_partitions(&table))?,
        columns: key_columns(&table),
        mapping: NameMapping::of(&table)?,
        skipped: BTreeMap::new(),
        mode,
        names: HashMap::new(),
        others: Oldest::default(),
        table,
    };
    Ok(Some((survey, manifests.to_vec())))
}

/// Looks at the files that `main` has now; `None` if it has none.
pub(super) fn survey(
    files: &Files,
    table: Arc<TableMetadata>,
    delete_reader: &DeleteReader,
    selection: &Selection,
) -> Result<Option<Survey>, Error> {
    let Some((mut survey, manifests)) = begin(files, table, selection.mode)? else {
        return Ok(None);
    };
    if selection.mode == RewriteMode::Compact {
        // Files that stay keep their names, and recipients of a share must find a column under one name in all files.
        survey.names = delete_reader.shared_names(files, &survey.table);
    }
    let mut look = Look {
        files,
        delete_reader,
        selection,
        suspects: Suspects::new(&survey.table),
        partition_check: PartitionCheck::new(&survey.table, survey.table.current_schema()),
        doubtful: Vec::new(),
        unchecked: Vec::new(),
        survey,
        wear: Vec::new(),
        rows: HashMap::new(),
        n_rows: 0,
    };
    for manifest in manifests.iter().filter(|m| !m.has_deletes && !m.is_empty()) {
        look.manifest(manifest)?;
    }
    look.check_footers()?;
    look.find_repairs()?;
    Ok(Some(look.finish()))
}

impl Look<'_> {
    fn manifest(&mut self, manifest: &ManifestFile) -> Result<(), Error> {
        let explain = |error| explain(&manifest.path, error);
        let path: Arc<str> = manifest.path.as_str().into();
        let body = self.files.open(&manifest.path)?;
        let mut reader = ManifestReader::open(body, manifest).map_err(explain)?;
        let spec_id = reader.spec_id();
        while let Some(entry) = reader.next_entry().map_err(explain)? {
            if entry.is_live() {
                let partition = entry.file.partition().map_err(explain)?;
                self.file(&entry, (spec_id, partition), &path)?;
            }
        }
        Ok(())
    }

    fn file(&mut self, entry: &Entry<'_>, scope: Scope, manifest: &Arc<str>) -> Result<(), Error> {
        let file = &entry.file;
        self.n_rows = self.n_rows.saturating_add(file.n_records);
        if self.survey.deletes.by_partition.contains_key(&scope) {
            let rows = self.rows.entry(scope.clone()).or_default();
            *rows = rows.saturating_add(file.n_records);
        }
        if let Some(reason) = skip_reason(self.files, file) {
            let first = || Skipped { example: file.path.into(), n_files: 0 };
            let skipped = self.survey.skipped.entry(reason).or_insert_with(first);
            skipped.n_files += 1;
            self.survey.leave(&scope, entry.sequence_number);
            return Ok(());
        }
        let takes_all = self.selection.mode != RewriteMode::Compact;
        let wear = if takes_all || self.survey.deletes.is_empty() {
            Wear::default()
        } else {
            self.wear(entry, &scope)?
        };
        let is_doubtful = !takes_all && self.suspects.admit(file, scope.0);
        let footers = self.selection.footers.as_ref();
        let is_unchecked = footers.is_some_and(|footers| footers.admit(file.path));
        let is_wanted = if takes_all {
            !file.path.contains(&self.selection.run)
        } else {
            file.size < self.selection.small_bytes || wear.is_any() || is_doubtful || is_unchecked
        };
        if !is_wanted || self.survey.files.len() == FILES_MAX {
            self.survey.has_more |= is_wanted;
            self.survey.leave(&scope, entry.sequence_number);
            return Ok(());
        }
        if is_doubtful {
            self.doubtful.push(self.survey.files.len());
        }
        if is_unchecked {
            self.unchecked.push(self.survey.files.len());
        }
        self.wear.push(wear);
        let is_misplaced = self.partition_check.placement(scope.0, file, &scope.1).is_misplaced();
        let surveyed = SurveyedFile::of(entry, scope, manifest, takes_all);
        self.survey.files.push(SurveyedFile { is_misplaced, ..surveyed });
        Ok(())
    }

    /// Marks outdated files as due.
    fn check_footers(&mut self) -> Result<(), Error> {
        for at in outdated_files(self.files, &self.survey, std::mem::take(&mut self.doubtful))? {
            self.survey.files[at].is_due = true;
        }
        Ok(())
    }

    /// Marks the files whose footer needs repair as due.
    fn find_repairs(&mut self) -> Result<(), Error> {
        let Some(footers) = &self.selection.footers else {
            return Ok(());
        };
        let mut candidates = Vec::new();
        for file in self.unchecked.iter().map(|at| &self.survey.files[*at]) {
            candidates
                .push(Candidate { key: self.files.key(&file.uri)?.to_owned(), size: file.size });
        }
        let verdicts = footers.read(self.files, &candidates)?;
        for (at, needs_repair) in self.unchecked.iter().zip(verdicts) {
            let file = &mut self.survey.files[*at];
            file.needs_repair = needs_repair;
            file.is_due |= needs_repair;
        }
        self.survey.has_more |= footers.has_more();
        Ok(())
    }

    fn wear(&self, entry: &Entry<'_>, scope: &Scope) -> Result<Wear, Error> {
        let file = &entry.file;
        let target = target(file, entry.sequence_number, scope);
        let mut deletes = self.survey.deletes.of(&target)?;
        // Nobody could name the file before it was there.
        let first = entry.file_sequence_number;
        deletes.positions.retain(|d| d.sequence_number >= first);
        let mut wear =
            Wear { by_position: self.by_position(&target, &deletes)?, ..Wear::default() };
        for values in &deletes.equalities {
            if values.may_match(file, &self.survey.columns) {
                let deleted =
                    if values.is_global() { &mut wear.of_table } else { &mut wear.of_partition };
                *deleted = deleted.saturating_add(values.n_records);
            }
        }
        Ok(wear)
    }

    /// Files of deletes are read only if they may have much of the file: many of them are about others too.
    fn by_position(&self, target: &DeleteTarget<'_>, deletes: &Applicable) -> Result<u64, Error> {
        let all = deletes.vector.iter().chain(&deletes.positions);
        let at_most = all.fold(0, |sum: u64, d| sum.saturating_add(d.n_records));
        if deletes.positions.is_empty()
            || !(self.selection.takes_any_delete || is_much(at_most, target.n_records))
        {
            return Ok(at_most);
        }
        match self.delete_reader.by_position(self.files, target, deletes) {
            // The file becomes due, and the attempt to rewrite it reports the error.
            Err(error) if is_about_files(&error) => Ok(at_most),
            rows => Ok(rows?.len()),
        }
    }

    /// Decides which files are worn, now that it is known how many rows the others have.
    fn finish(self) -> Survey {
        let mut survey = self.survey;
        let files = std::mem::take(&mut survey.files);
        for (mut file, wear) in files.into_iter().zip(self.wear) {
            let scope = (file.spec_id, file.partition.clone());
            let of_scope = self.rows.get(&scope).copied().unwrap_or(0);
            let share = |deleted: u64, rows: u64| {
                let share = u128::from(deleted) * u128::from(file.n_records);
                share / u128::from(rows.max(1))
            };
            let deleted = u128::from(wear.by_position)
                + share(wear.of_partition, of_scope)
                + share(wear.of_table, self.n_rows);
            file.is_due |= is_much(u64::try_from(deleted).unwrap_or(u64::MAX), file.n_records);
            file.is_due |= self.selection.takes_any_delete && wear.is_any();
            if file.is_due || file.size < self.selection.small_bytes {
                survey.files.push(file)
            } else {
                survey.leave(&scope, file.sequence_number)
            }
        }
        survey
    }
}

pub(super) fn skip_reason(files: &Files, file: &DataFile<'_>) -> Option<SkipReason> {
    if file.is_encrypted {
        Some(SkipReason::Encrypted)
    } else if file.content != FileContent::Data || !file.format.eq_ignore_ascii_case("parquet") {
        Some(SkipReason::Format)
    } else {
        files.key(file.path).is_err().then_some(SkipReason::Outside)
    }
}

impl SurveyedFile {
    pub(super) fn of(entry: &Entry<'_>, scope: Scope, manifest: &Arc<str>, is_due: bool) -> Self {
        let file = &entry.file;
        let (spec_id, partition) = scope;
        Self {
            uri: file.path.into(),
            size: file.size,
            n_records: file.n_records,
            sequence_number: entry.sequence_number,
            spec_id,
            partition,
            manifest: Arc::clone(manifest),
            is_due,
            needs_repair: false,
            is_misplaced: false,
            first_row_id: file.first_row_id,
            sort_order_id: file.sort_order_id,
        }
    }
}

impl Wear {
    fn is_any(self) -> bool {
        self.by_position.max(self.of_partition).max(self.of_table) > 0
    }
}

impl Survey {
    /// Notes the age of a file that stays as it is.
    fn leave(&mut self, scope: &Scope, sequence_number: i64) {
        let has_deletes = self.deletes.by_partition.contains_key(scope);
        self.others.note(scope, sequence_number, has_deletes);
    }
}

impl Oldest {
    pub(super) fn note(&mut self, scope: &Scope, sequence_number: i64, has_deletes: bool) {
        let known = self.all.unwrap_or(i64::MAX);
        self.all = Some(known.min(sequence_number));
        if has_deletes {
            let known = self.partitions.entry(scope.clone()).or_insert(i64::MAX);
            *known = sequence_number.min(*known);
        }
    }
}

/// A data file as deletes look at it.
pub(super) fn target<'a>(
    file: &DataFile<'a>,
    sequence_number: i64,
    scope: &Scope,
) -> DeleteTarget<'a> {
    let (spec_id, partition) = scope;
    DeleteTarget {
        uri: file.path,
        size: file.size,
        n_records: file.n_records,
        sequence_number,
        spec_id: *spec_id,
        partition: partition.clone(),
    }
}

fn is_much(deleted: u64, rows: u64) -> bool {
    deleted > 0 && u128::from(deleted) * 10 >= u128::from(rows) * WORN_TENTHS
}
