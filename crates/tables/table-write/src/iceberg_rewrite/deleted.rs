//! Which rows of some files are deleted, in whatever way.

use super::ahead::decode;
use super::fault::is_about_files;
use super::input::Inputs;
use super::survey::SurveyedFile;
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{DeleteFile, DeleteReader, DeleteTarget, Scope};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// The compared columns of equality deletes, and their partition unless they are global.
type Comparison = (BTreeSet<i32>, Option<Scope>);

/// Deletes with the same [`Comparison`], which are looked up together.
#[derive(Default)]
struct ByValue {
    deletes: Vec<Arc<DeleteFile>>,
    /// The addresses of `deletes`.
    known: HashSet<usize>,
    /// The files that they may be about, by their indexes among those that are wanted.
    concerned: Vec<usize>,
}

/// What is deleted of each file; `wanted` are their indexes in the survey. An entry is an error if that can't be determined.
pub(super) fn deleted_rows(
    inputs: &Inputs<'_>,
    wanted: &[usize],
    delete_reader: &DeleteReader,
) -> Result<Vec<Result<DeletedRows, Error>>, Error> {
    let survey = inputs.survey;
    let mut rows = Vec::with_capacity(wanted.len());
    let mut by_value: HashMap<Comparison, ByValue> = HashMap::new();
    let targets = wanted.iter().map(|at| target_of(&survey.files[*at]));
    let targets: Vec<DeleteTarget<'_>> = targets.collect();
    for (index, target) in targets.iter().enumerate() {
        let found = survey.deletes.of(target).and_then(|deletes| {
            let found = delete_reader.by_position(
                inputs.files,
                &survey.deletes,
                &survey.columns,
                target,
                &deletes,
            )?;
            for file in deletes.equalities {
                let scope = (!file.is_global()).then(|| (target.spec_id, target.partition.clone()));
                let group = by_value.entry((file.columns.clone(), scope)).or_default();
                group.add(file, index);
            }
            Ok(found)
        });
        rows.push(of_file(found)?);
    }
    for ((compared, _), ByValue { deletes, concerned, .. }) in &by_value {
        let files = inputs.files;
        let columns = &survey.columns;
        let looked = delete_reader.keys_in_parts(files, deletes, columns, |keys| {
            for index in concerned {
                let file = &survey.files[wanted[*index]];
                let found =
                    decode(|| inputs.deleted_by_value(&targets[*index], file, keys, compared));
                add(&mut rows[*index], of_file(found)?);
            }
            Ok(())
        });
        // Whoever can't read the deletes knows of none of these files what is left.
        if let Err(error) = of_file(looked)? {
            for index in concerned {
                rows[*index] = Err(error.clone());
            }
        }
    }
    Ok(rows)
}

/// Passes on at once what says nothing of the file.
fn of_file<T>(found: Result<T, Error>) -> Result<Result<T, Error>, Error> {
    match found {
        Err(error) if !is_about_files(&error) => Err(error),
        found => Ok(found),
    }
}

fn add(rows: &mut Result<DeletedRows, Error>, more: Result<DeletedRows, Error>) {
    match more {
        Err(error) => *rows = Err(error),
        Ok(more) => {
            if let Ok(rows) = rows {
                *rows |= &more;
            }
        }
    }
}

impl ByValue {
    fn add(&mut self, file: Arc<DeleteFile>, index: usize) {
        if self.concerned.last() != Some(&index) {
            self.concerned.push(index);
        }
        if self.known.insert(Arc::as_ptr(&file).addr()) {
            self.deletes.push(file);
        }
    }
}

pub(super) fn target_of(file: &SurveyedFile) -> DeleteTarget<'_> {
    DeleteTarget {
        uri: &file.uri,
        size: file.size,
        n_records: file.n_records,
        sequence_number: file.sequence_number,
        spec_id: file.spec_id,
        partition: file.partition.clone(),
    }
}
