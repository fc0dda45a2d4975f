//! Writes rows into new data files of the target size.

use super::ahead::Rows;
use super::fault::Fault;
use super::group::RewriteOptions;
use super::input::Inputs;
use super::output::{self, Upload};
use super::sort::{SortKeys, Sorter};
use super::survey::SurveyedFile;
use crate::data_file::partition_folder;
use crate::{FileIo, FileWriter, WriteSpec, data_file_name};
use arrow::array::RecordBatch;
use lakeport_iceberg_format::NewDataFile;
use lakeport_table_read::Error;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

/// How the new files of one partition are written.
pub(super) struct Layout {
    spec: WriteSpec,
    sort: Option<SortKeys>,
    /// Empty, or such as `region=eu/day=2026-01-01/`.
    partition: String,
}

impl Layout {
    /// For the partition of `file`.
    pub(super) fn of(inputs: &Inputs<'_>, file: &SurveyedFile) -> Result<Self, Error> {
        let table = &inputs.survey.table;
        let names = &inputs.survey.names;
        let spec = WriteSpec::iceberg_with_names(table, &|column| {
            let name = names.get(&column.id).map_or(column.name, String::as_str);
            Some(name.to_owned())
        })?;
        let sort = spec.sort_order.as_ref();
        let sort = sort.map(|order| SortKeys::of(order, &inputs.target.schema));
        let mut specs = table.partition_specs().iter();
        let fields = specs.find(|fields| fields.id() == file.spec_id);
        let partition = fields.and_then(|f| partition_folder(f, &spec.columns, &file.partition));
        Ok(Self { sort: sort.transpose()?, partition: partition.unwrap_or_default(), spec })
    }
}

/// Takes rows, and makes files of them.
pub(super) struct NewFiles<'a> {
    inputs: &'a Inputs<'a>,
    options: &'a RewriteOptions,
    layout: &'a Layout,
    store: &'a Arc<FileIo>,
    sorter: Option<Sorter<'a>>,
    /// Rows in the sorter, and the bytes of old files that are reported as done when these are written.
    unsorted: (u64, u64),
    /// The file that is being written, and its URI.
    open: Option<(FileWriter<Upload>, String)>,
    done: Vec<NewDataFile>,
    /// Counts abandoned files too: a name is never used twice.
    n_begun: usize,
}

impl<'a> NewFiles<'a> {
    pub(super) fn new(
        inputs: &'a Inputs<'a>,
        options: &'a RewriteOptions,
        layout: &'a Layout,
        store: &'a Arc<FileIo>,
    ) -> Self {
        let keys = layout.sort.as_ref();
        Self {
            inputs,
            options,
            layout,
            store,
            sorter: keys.map(|keys| Sorter::new(keys, inputs, options, store)),
            unsorted: (0, 0),
            open: None,
            done: Vec::new(),
            n_begun: 0,
        }
    }

    /// Takes all rows that come. Rows from an earlier call are abandoned.
    pub(super) fn take(&mut self, rows: Receiver<Rows>) -> Result<(), Fault> {
        self.open = None;
        self.done.clear();
        if let Some(sorter) = &mut self.sorter {
            sorter.clear();
            self.unsorted = (0, 0);
        }
        for rows in rows {
            match &mut self.sorter {
                Some(sorter) => sorter.push(rows.batch.clone())?,
                None => self.write(&rows.batch).map_err(|error| Fault {
                    at: matches!(error, Error::Unsupported { .. }).then_some(rows.at),
                    error,
                })?,
            }
            let old = &self.inputs.survey.files[rows.at];
            let n_rows = rows.batch.num_rows() as u64;
            let mut bytes = old.size.saturating_mul(n_rows) / old.n_records.max(1);
            if self.sorter.is_some() {
                // Half of the work is still to come.
                bytes /= 2;
                self.unsorted = (self.unsorted.0 + n_rows, self.unsorted.1 + bytes);
            }
            (self.options.progress)(bytes);
        }
        Ok(())
    }

    /// Completes the last file. A file that is not completed is never stored.
    pub(super) fn finish(&mut self) -> Result<Vec<NewDataFile>, Error> {
        if let Some(sorter) = self.sorter.take() {
            let (n_rows, bytes) = self.unsorted;
            sorter.finish(&mut |batch| {
                let share = bytes.saturating_mul(batch.num_rows() as u64) / n_rows.max(1);
                (self.options.progress)(share);
                self.write(batch)
            })?;
        }
        self.end()?;
        Ok(std::mem::take(&mut self.done))
    }

    fn write(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        let file_bytes = usize::try_from(self.options.bytes_max).unwrap_or(usize::MAX);
        let mut rest = Some(batch.clone());
        while let Some(rows) = rest.filter(|rows| rows.num_rows() > 0) {
            let (mut file, uri) = match self.open.take() {
                Some(open) => open,
                None => self.begin()?,
            };
            rest = file.fill(&rows, file_bytes)?;
            self.open = Some((file, uri));
            if rest.is_some() {
                self.end()?;
            }
        }
        Ok(())
    }

    fn begin(&mut self) -> Result<(FileWriter<Upload>, String), Error> {
        let name = data_file_name(format!("{}-{:05}", self.options.name, self.n_begun));
        self.n_begun += 1;
        let folder = &self.options.folder;
        let spec = &self.layout.spec;
        let path = spec.path_in(folder, &self.layout.partition, &name);
        let uri = format!("{folder}/{path}");
        Ok((output::begin(self.inputs, self.store, &uri, spec)?, uri))
    }

    fn end(&mut self) -> Result<(), Error> {
        let Some((file, uri)) = self.open.take() else {
            return Ok(());
        };
        let (stats, size) = output::finish(file)?;
        self.done.push(NewDataFile {
            sort_order_id: self.layout.sort.as_ref().map(|keys| keys.id),
            ..self.layout.spec.iceberg_entry(uri, size, &stats)
        });
        Ok(())
    }
}
