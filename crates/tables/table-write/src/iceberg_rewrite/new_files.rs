//! Writes rows into new data files of the target size.

use super::ahead::Rows;
use super::group::RewriteOptions;
use super::input::Inputs;
use super::merge::Buffers;
use super::mode::RewriteMode;
use super::output::{self, NewFile};
use super::sort::{SortKeys, Sorter};
use super::strays::Strays;
use super::survey::SurveyedFile;
use super::target::unsupported;
use crate::data_file::{Partitioning, partition_folder};
use crate::fault::Fault;
use crate::{PartitionTuple, WriteSpec, data_file_name};
use arrow::array::RecordBatch;
use lakeport_iceberg_format::{IdentityField, NewDataFile, PartitionKey};
use lakeport_table_read::Error;
use lakeport_table_read::worker::Host;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

/// How the new files of one partition are written.
pub(super) struct Layout {
    spec: WriteSpec,
    sort: Option<SortKeys>,
    /// Empty, or such as `region=eu/day=2026-01-01/`.
    partition: String,
    spec_id: i32,
    key: PartitionKey,
    /// Set if the partition of each row is computed again.
    partitioning: Option<Partitioning>,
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
        let fields =
            fields.filter(|f| inputs.survey.mode != RewriteMode::Compact && !f.fields().is_empty());
        let partitioning = match fields.map(|f| Partitioning::of_iceberg(f, &spec.columns)) {
            Some(Err(why)) if file.is_misplaced => {
                return unsupported(format!(
                    "it is in a wrong partition, and {why}; rewrite it with an engine"
                ));
            }
            partitioning => partitioning.and_then(Result::ok),
        };
        Ok(Self {
            sort: sort.transpose()?,
            partition: partition.unwrap_or_default(),
            spec_id: file.spec_id,
            key: file.partition.clone(),
            partitioning,
            spec,
        })
    }
}

/// Takes rows, and makes files of them.
pub(super) struct NewFiles<'a> {
    inputs: &'a Inputs<'a>,
    options: &'a RewriteOptions,
    layout: &'a Layout,
    host: &'a Host,
    sorter: Option<Sorter<'a>>,
    /// Rows in the sorter, and the bytes of old files that are reported as done when these are written.
    unsorted: (u64, u64),
    /// The file that is being written, and its URI.
    open: Option<(NewFile, String)>,
    done: Vec<NewDataFile>,
    strays: Option<Strays<'a>>,
    /// The files of other partitions. They are not sorted.
    pub(super) moved: Vec<(NewDataFile, PartitionTuple)>,
    n_begun: usize,
}

impl<'a> NewFiles<'a> {
    pub(super) fn new(
        inputs: &'a Inputs<'a>,
        options: &'a RewriteOptions,
        layout: &'a Layout,
        buffers: &Buffers,
        host: &'a Host,
    ) -> Self {
        let keys = layout.sort.as_ref();
        let partitioning = layout.partitioning.as_ref();
        Self {
            inputs,
            options,
            layout,
            host,
            sorter: keys.map(|keys| Sorter::new(keys, inputs, options, buffers.sort, host)),
            unsorted: (0, 0),
            open: None,
            done: Vec::new(),
            strays: partitioning.map(|by| Strays::new(by, &layout.key, buffers.strays)),
            moved: Vec::new(),
            n_begun: 0,
        }
    }

    /// Takes all rows that come.
    pub(super) fn take(&mut self, rows: Receiver<Rows>) -> Result<(), Fault> {
        for rows in rows {
            let fault = |error| Fault {
                at: matches!(error, Error::Unsupported { .. }).then_some(rows.at),
                error,
            };
            let own = match &mut self.strays {
                Some(strays) => strays.set_aside(&rows.batch).map_err(fault)?,
                None => rows.batch.clone(),
            };
            match &mut self.sorter {
                _ if own.num_rows() == 0 => {}
                Some(sorter) => sorter.push(own)?,
                None => self.write(&own).map_err(fault)?,
            }
            if self.strays.as_ref().is_some_and(Strays::is_full) {
                self.write_strays()?;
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
        self.write_strays()?;
        Ok(std::mem::take(&mut self.done))
    }

    /// Writes the rows that wait for other partitions, into one file for each.
    fn write_strays(&mut self) -> Result<(), Error> {
        let layout = self.layout;
        let Some((strays, partitioning)) = self.strays.as_mut().zip(layout.partitioning.as_ref())
        else {
            return Ok(());
        };
        let avro_type =
            Arc::from(IdentityField::partition_type(&partitioning.fields).unwrap_or_default());
        for (partition, batches) in strays.take() {
            let (mut file, uri) = self.begin(&partition.folder)?;
            for batch in batches {
                file.write(&batch)?;
            }
            let (stats, size) = output::finish(file)?;
            let tuple = PartitionTuple::computed(layout.spec_id, partition, &avro_type);
            self.moved.push((layout.spec.iceberg_entry(uri, size, &stats), tuple));
        }
        Ok(())
    }

    fn write(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        let file_bytes = usize::try_from(self.options.bytes_max).unwrap_or(usize::MAX);
        let layout = self.layout;
        let mut rest = Some(batch.clone());
        while let Some(rows) = rest.filter(|rows| rows.num_rows() > 0) {
            let (mut file, uri) = match self.open.take() {
                Some(open) => open,
                None => self.begin(&layout.partition)?,
            };
            rest = file.fill(&rows, file_bytes)?;
            self.open = Some((file, uri));
            if rest.is_some() {
                self.end()?;
            }
        }
        Ok(())
    }

    fn begin(&mut self, partition_folder: &str) -> Result<(NewFile, String), Error> {
        let name = data_file_name(format!("{}-{:05}", self.options.name, self.n_begun));
        self.n_begun += 1;
        let folder = &self.options.folder;
        let spec = &self.layout.spec;
        let path = spec.path_in(folder, partition_folder, &name);
        let uri = format!("{folder}/{path}");
        Ok((output::begin(self.inputs, self.host, &uri, spec)?, uri))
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
