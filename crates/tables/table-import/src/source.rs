//! An input file after the first pass, whatever its format.

use super::Progress;
use super::batch::{Destination, Sink};
use super::columns::{Column, are_same, fold_case};
use super::footer::{self, ParquetFile};
use super::inputs::{Input, InputFormat};
use super::notes::Notes;
use super::problem::Problem;
use super::schema::Target;
use super::text::TextOptions;
use super::text::csv::CsvFile;
use super::text::json::JsonFile;
use super::text::shape::Fields;
use super::{Format, rewrite};
use crate::ImportError;
use lakeport_table_write::WriteSpec;

pub(super) struct Source {
    pub(super) input: Input,
    pub(super) content: Content,
}

pub(super) enum Content {
    Parquet(ParquetFile),
    Csv(CsvFile),
    Json(JsonFile),
}

/// The first pass over all files.
pub(super) struct Scanner<'a> {
    pub(super) format: Format,
    pub(super) options: &'a TextOptions,
    pub(super) notes: &'a Notes,
    pub(super) progress: &'a dyn Progress,
    /// The columns of the text files so far.
    pub(super) fields: &'a mut Fields,
}

impl Scanner<'_> {
    /// Reads the footer of a Parquet file, and all of a text file.
    pub(super) fn scan(&mut self, input: Input) -> Result<Source, ImportError> {
        let options = self.options;
        let notes = self.notes;
        let progress = self.progress;
        let content = match input.format {
            InputFormat::Parquet => {
                progress.add(input.size);
                footer::read(&input.file, self.format).map(Content::Parquet)
            }
            InputFormat::Csv | InputFormat::Xlsx => {
                CsvFile::scan(&input, options, self.fields, notes, progress).map(Content::Csv)
            }
            InputFormat::Json => {
                JsonFile::scan(&input, options, self.fields, notes, progress).map(Content::Json)
            }
        };
        let content = content.map_err(|problem| problem.in_file(&input.name))?;
        let mut source = Source { input, content };
        source.drop_stored_partitions(notes);
        Ok(source)
    }

    /// Reads a text file again, so that its numbers are compared.
    pub(super) fn compare(&mut self, source: &Source) -> Result<(), ImportError> {
        let input = &source.input;
        let Self { options, notes, progress, .. } = *self;
        let done = match source.content {
            Content::Parquet(_) => Ok(()),
            Content::Csv(_) => {
                CsvFile::scan(input, options, self.fields, notes, progress).map(drop)
            }
            Content::Json(_) => {
                JsonFile::scan(input, options, self.fields, notes, progress).map(drop)
            }
        };
        done.map_err(|problem| problem.in_file(&input.name))
    }
}

impl Source {
    /// The columns that the file itself holds. Only Parquet declares their types.
    pub(super) fn columns(&self) -> Vec<(&str, Option<&Column>)> {
        match &self.content {
            Content::Parquet(file) => {
                let columns = file.footer.columns.iter();
                let columns = columns.chain(file.index.iter().map(|index| &index.column));
                columns.map(|c| (c.name.as_str(), Some(c))).collect()
            }
            Content::Csv(file) => file.names().map(|name| (name, None)).collect(),
            Content::Json(file) => file.names.iter().map(|name| (name.as_str(), None)).collect(),
        }
    }

    /// Some writers keep partition columns in the files too. Those values are exact, while a folder's name may be a summary.
    fn drop_stored_partitions(&mut self, notes: &Notes) {
        let stored: Vec<String> = self.columns().iter().map(|(name, _)| fold_case(name)).collect();
        self.input.partitions.retain(|partition| {
            let is_stored = stored.contains(&fold_case(&partition.name));
            if is_stored {
                let name = &partition.name;
                notes.info(format!("Column '{name}' is both in the files and in folder names; the files' values are used"));
            }
            !is_stored
        });
    }

    pub(super) fn n_rows(&self) -> u64 {
        match &self.content {
            Content::Parquet(file) => file.footer.n_rows.unsigned_abs(),
            Content::Csv(file) => file.n_rows,
            Content::Json(file) => file.n_rows,
        }
    }

    /// How the file must be converted for the table; `None` if it can be uploaded as it is.
    pub(super) fn conversion(&self, target: &Target, spec: &WriteSpec) -> Option<String> {
        let file = match &self.content {
            Content::Parquet(file) => file,
            Content::Csv(file) => return Some(file.description()),
            Content::Json(_) => return Some("Converting JSON to Parquet".to_owned()),
        };
        let reason = if let Some(reason) = &file.rewrite_reason {
            reason.clone()
        } else if let Some(index) = &file.index {
            format!("the pandas index '{}' becomes a column", index.column.name)
        } else if !self.input.partitions.is_empty() {
            "partition values become columns".to_owned()
        } else if !are_same(&file.footer.columns, &target.columns) {
            "its columns or types differ from the table's".to_owned()
        } else if !target.required.is_empty() {
            "the table has required fields".to_owned()
        } else {
            match spec.objection(&file.footer.codecs, self.input.size) {
                Some(why) => why,
                None => file.surplus(&self.input.file)?.to_owned(),
            }
        };
        Some(format!("Rewriting Parquet because {reason}"))
    }

    /// Passes the rows on in batches. A Parquet file may stop after `limit` rows.
    pub(super) fn read(
        &self,
        to: &Destination<'_>,
        limit: Option<usize>,
        sink: Sink<'_>,
    ) -> Result<(), ImportError> {
        let input = &self.input;
        let mut n_rows = 0;
        let sink: Sink<'_> = &mut |batch| {
            n_rows += batch.n_rows as u64;
            sink(batch)
        };
        match &self.content {
            Content::Parquet(file) => {
                rewrite::read(input, file, limit, to.progress, &mut |batch| {
                    let batch = file.time_types.restore(batch, to);
                    sink(batch.map_err(|problem| problem.in_file(&input.name))?)
                })
            }
            Content::Csv(file) => file.read(input, to, sink),
            Content::Json(file) => file.read(input, to, sink),
        }?;
        input.check_unchanged()?;
        if limit.is_none() && n_rows != self.n_rows() {
            let cause = format!("expected {} rows, found {n_rows}", self.n_rows());
            return Err(Problem::damaged(cause).in_file(&input.name));
        }
        Ok(())
    }
}
