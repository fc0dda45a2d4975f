//! Finds the deleted rows of some files: by deletion vectors, position deletes and equality deletes.

use super::ahead::decode;
use super::excerpt::Excerpt;
use super::input::Inputs;
use super::survey::{Survey, SurveyedFile};
use crate::fault::{is_about_files, sift};
use crate::tasks::{bad_answer, variant_of};
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{
    DeleteFile, DeleteReader, DeleteTarget, DeletedKeys, Files, Scope,
};
use lakeport_table_read::worker::{Blob, Host, Task};
use serde::{Deserialize, Serialize};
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
    files: &Files,
    survey: &Survey,
    wanted: &[usize],
    delete_reader: &DeleteReader,
) -> Result<Vec<Result<DeletedRows, Error>>, Error> {
    let mut rows = Vec::with_capacity(wanted.len());
    let mut by_value: HashMap<Comparison, ByValue> = HashMap::new();
    let targets = wanted.iter().map(|at| target_of(&survey.files[*at]));
    let targets: Vec<DeleteTarget<'_>> = targets.collect();
    for (index, target) in targets.iter().enumerate() {
        let found = survey.deletes.of(target).and_then(|deletes| {
            let found = delete_reader.by_position(files, target, &deletes)?;
            for file in deletes.equalities {
                let scope = (!file.is_global()).then(|| (target.spec_id, target.partition.clone()));
                let group = by_value.entry((file.columns.clone(), scope)).or_default();
                group.add(file, index);
            }
            Ok(found)
        });
        rows.push(of_file(found)?);
    }
    for ((compared, _), ByValue { deletes, concerned, .. }) in by_value {
        let sifted = sift(concerned, |concerned| {
            let task = FindDeleted {
                excerpt: Excerpt::of(survey, concerned.iter().map(|index| wanted[*index])),
                deletes: deletes.clone(),
                compared: compared.clone(),
            };
            Ok::<_, Error>(files.run(&task).map_err(|error| task.excerpt.blame(error)))
        })?;
        for (index, error) in sifted.faulty {
            rows[index] = Err(error);
        }
        match of_file(sifted.output)? {
            Ok(found) if found.len() != sifted.files.len() => return Err(bad_answer()),
            Ok(found) => {
                for (index, found) in sifted.files.into_iter().zip(found) {
                    add(&mut rows[index], found.and_then(|blob| parse(&blob)));
                }
            }
            // Without the deletes, the live rows of all these files are unknown.
            Err(error) => {
                sifted.files.into_iter().for_each(|index| rows[index] = Err(error.clone()))
            }
        }
    }
    Ok(rows)
}

/// Applies equality deletes that compare the same columns to some data files.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindDeleted {
    excerpt: Excerpt,
    deletes: Vec<Arc<DeleteFile>>,
    compared: BTreeSet<i32>,
}

impl Task for FindDeleted {
    const NAME: &'static str = "equality deletes for compaction";
    /// The deleted rows of each data file, or why they are unknown.
    type Output = Vec<Result<Blob, Error>>;

    fn variant(&self) -> String {
        variant_of(&self.compared)
    }

    fn run(self, host: &Host) -> Result<Self::Output, Error> {
        let survey = self.excerpt.into_survey()?;
        let inputs = Inputs::new(host.files(), &survey)?;
        let mut rows: Vec<_> = survey.files.iter().map(|_| Ok(DeletedRows::default())).collect();
        DeletedKeys::in_parts(host.files(), &self.deletes, &survey.columns, |keys| {
            for (file, rows) in survey.files.iter().zip(&mut rows) {
                let target = target_of(file);
                let found = decode(|| inputs.deleted_by_value(&target, file, keys, &self.compared));
                add(rows, of_file(found)?);
            }
            Ok(())
        })?;
        Ok(rows.into_iter().map(|rows| rows.map(|rows| Blob(rows.to_blob().into()))).collect())
    }
}

/// Reads deleted rows that have passed between the node and a worker.
pub(super) fn parse(blob: &Blob) -> Result<DeletedRows, Error> {
    DeletedRows::from_blob(&blob.0).map_err(|error| Error::Internal { what: error.to_string() })
}

/// Separates an error that is about the files, which is the inner one, from one that ends the work.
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
