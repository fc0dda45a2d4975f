//! From the user's arguments to Parquet files that can be uploaded into the table.
//!
//! All files are inspected before any is converted, so most errors come before the long part of the work.

use super::batch::Destination;
use super::columns::Column;
use super::correction::{Descriptions, Effects, StoredRows};
use super::inputs::{Finder, local};
use super::notes::Notes;
use super::objects::{Downloaded, ObjectInput};
use super::partition_by::PartitionBy;
use super::problem::{Answer, Problem};
use super::schema::{Target, listed};
use super::source::{Content, Scanner, Source};
use super::summary::{PREVIEW_ROWS, Preview, describe};
use super::text::shape::{Fields, Inference};
use super::text::{TextOptions, choices};
use super::types::Types;
use super::{Format, ImportError, Mode, Phase, Properties, Reporter, delta, iceberg};
use arrow::array::RecordBatch;
use lakeport_diagnostics::Warning;
use lakeport_table_read::matching::Matcher;
use lakeport_table_read::{LocalFile, SourceEncryption};
use lakeport_table_write::{
    FileStats, Partition, PartitionedWriter, WriteError, WriteSpec, WrittenFile,
};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// A Parquet file that is ready for upload.
#[derive(Debug)]
pub(super) struct DataFile {
    pub(super) file: LocalFile,
    pub(super) size: u64,
    pub(super) partition: Partition,
    pub(super) stats: FileStats,
}

impl From<WrittenFile<LocalFile>> for DataFile {
    fn from(file: WrittenFile<LocalFile>) -> Self {
        Self { file: file.sink, size: file.size, partition: file.partition, stats: file.stats }
    }
}

/// The specification of an existing table once it has these columns.
pub(super) type SpecFor = Box<dyn Fn(&[Column]) -> Result<WriteSpec, ImportError> + Send>;

pub(super) struct Preparation {
    /// Files, folders and patterns.
    pub(super) inputs: Vec<String>,
    /// Those of them that are in a store, and their copies.
    pub(super) objects: Vec<ObjectInput>,
    pub(super) downloaded: Vec<Downloaded>,
    pub(super) partition_by: PartitionBy,
    pub(super) mode: Mode,
    pub(super) descriptions: Descriptions,
    pub(super) if_version: Option<String>,
    pub(super) effects: Effects,
    /// Rows of the table that come before those of the files.
    pub(super) stored: Option<StoredRows>,
    pub(super) adds_columns: bool,
    pub(super) may_empty: bool,
    pub(super) options: TextOptions,
    pub(super) types: Types,
    pub(super) uses_partitions: bool,
    pub(super) format: Format,
    /// The schema of the table, if it exists.
    pub(super) table: Option<Target>,
    pub(super) properties: Properties,
    pub(super) spec_for: Option<SpecFor>,
    /// Set once the columns are known.
    pub(super) spec: WriteSpec,
    /// Whether rows are only converted and previewed, not written.
    pub(super) is_dry: bool,
    /// For converted files.
    pub(super) scratch: PathBuf,
    pub(super) reporter: Arc<dyn Reporter>,
}

#[derive(Default)]
pub(super) struct Prepared {
    pub(super) columns: Vec<Column>,
    /// Empty after a dry run.
    pub(super) files: Vec<DataFile>,
    pub(super) n_inputs: usize,
    pub(super) n_rows: u64,
    /// Filled by a dry run.
    pub(super) preview: Preview,
    pub(super) warnings: Vec<Warning>,
    pub(super) effects: Effects,
    /// The table properties that the commit sets.
    pub(super) properties: Properties,
    /// How the objects among the inputs are encrypted.
    pub(super) encryption: SourceEncryption,
}

impl Preparation {
    /// Stops at the first file that cannot be imported, or with the questions that the files leave open.
    pub(super) fn run(mut self) -> Result<Prepared, ImportError> {
        let notes = Notes::default();
        let mut prepared = Prepared::default();
        let done = self.fill(&mut prepared, &notes);
        let is_new = |name: &String, value: &mut String| self.properties.get(name) != Some(&*value);
        prepared.properties.retain(is_new);
        for input in &self.downloaded {
            prepared.encryption.merge(input.encryption.clone());
        }
        prepared.effects = std::mem::take(&mut self.effects);
        // They may explain an error too.
        prepared.warnings.extend(notes.report(&*self.reporter));
        // An open question may be the cause of an error.
        notes.check_answered()?;
        done.map(|()| prepared)
    }

    fn fill(&mut self, prepared: &mut Prepared, notes: &Notes) -> Result<(), ImportError> {
        if let (Mode::Convert | Mode::Undo, Some(target)) = (self.mode, &self.table) {
            self.spec = self.write_spec(&target.columns)?;
            prepared.columns.clone_from(&target.columns);
            return self.copy_stored(target, prepared, notes);
        }
        for change in &self.effects.changes {
            notes.info(format!("--type alters the table. {change}"));
        }
        let stored = self.properties.get(choices::PROPERTY);
        let columns = self.table.as_ref().map_or(&[][..], |table| &table.columns[..]);
        self.options.reuse(stored.map(String::as_str), columns);
        let mut fields = Fields::default();
        let sources = self.scan(&mut fields, notes)?;
        let text = Inference::new(&fields, &self.options, notes);
        let target = self.target(&sources, &text, notes)?;
        self.spec = self.write_spec(&target.columns)?;
        let is_empty = sources.iter().all(|source| source.n_rows() == 0);
        if is_empty && self.mode == Mode::Overwrite && self.table.is_some() && !self.may_empty {
            let message = "the files have no rows, so --overwrite would leave the table empty";
            let confirm = Answer::switch("yes", "remove all its rows");
            return Err(Problem::question(message, [confirm]).into());
        }
        let mut n_bytes = 0;
        for source in &sources {
            if let Some(conversion) = source.conversion(&target, &self.spec) {
                notes.info_about(&source.input.name, conversion);
                n_bytes += source.input.size;
            }
        }
        let inputs: Vec<_> = sources.iter().map(|source| &source.input).collect();
        let resolved = text.resolve(&target.columns, &self.types, &inputs);
        notes.check_answered()?;
        prepared.properties = match self.table {
            None => resolved.properties,
            Some(_) => (self.options.stored).with_new_columns(&resolved.properties, &target.added),
        };
        prepared.warnings = notes.report(&*self.reporter);
        if !self.is_dry && self.table.is_none() {
            self.reporter.schema(&describe(&target.columns));
        }
        let progress = self.reporter.start(Phase::Writing, n_bytes);
        let to = Destination {
            schema: target.arrow_schema(),
            matcher: Matcher::new(target.columns.iter().map(|c| c.name.as_str())),
            readings: resolved.readings,
            options: &self.options,
            types: &self.types,
            progress: &*progress,
            notes,
        };
        prepared.n_inputs = sources.len();
        prepared.columns.clone_from(&target.columns);
        prepared.n_rows = sources.iter().map(Source::n_rows).sum();
        if self.is_dry {
            self.preview(&sources, &target, &to, &mut prepared.preview)?
        } else {
            self.write(sources, &target, &to, &mut prepared.files)?
        }
        drop(progress);
        self.copy_stored(&target, prepared, notes)
    }

    /// Converts the rows that the table keeps. A dry run only checks them.
    fn copy_stored(
        &self,
        target: &Target,
        prepared: &mut Prepared,
        notes: &Notes,
    ) -> Result<(), ImportError> {
        let Some(stored) = &self.stored else {
            return Ok(());
        };
        let progress = self.reporter.start(Phase::Writing, 0);
        let to = Destination {
            schema: target.arrow_schema(),
            matcher: Matcher::new(target.columns.iter().map(|c| c.name.as_str())),
            readings: Vec::new(),
            options: &self.options,
            types: &self.types,
            progress: &*progress,
            notes,
        };
        let failed = |error| self.failed(error, "the table");
        let mut writer = self.writer("stored", &to).map_err(failed)?;
        let encryption = stored.convert(target, &to, &mut |rows| {
            if self.is_dry {
                self.spec.check_partitions(rows).map_err(failed)
            } else {
                writer.write(rows).map_err(failed)
            }
        })?;
        prepared.encryption.merge(encryption);
        let written = writer.finish().map_err(failed)?;
        prepared.files.splice(..0, written.into_iter().map(DataFile::from));
        Ok(())
    }

    /// Writes encrypted files into the scratch folder.
    fn writer(
        &self,
        prefix: &'static str,
        to: &Destination<'_>,
    ) -> Result<PartitionedWriter<'_, LocalFile>, WriteError> {
        let mut numbers = 0_u64..;
        let writer = PartitionedWriter::new(&self.spec, &to.schema, move || {
            let name = format!("{prefix}-{}.parquet", numbers.next().unwrap_or_default());
            LocalFile::named(self.scratch.join(name))
        })?;
        Ok(writer.on_all_cores())
    }

    fn write_spec(&self, columns: &[Column]) -> Result<WriteSpec, ImportError> {
        match (&self.spec_for, self.format) {
            (Some(spec_for), _) => spec_for(columns),
            _ if self.partition_by.0.is_empty() => Ok(WriteSpec::default()),
            (None, Format::Delta) => delta::new_spec(columns, &self.partition_by),
            (None, Format::Iceberg) => iceberg::new_spec(columns, &self.partition_by),
        }
    }

    /// Converts all that an import would, and keeps the first rows.
    fn preview(
        &self,
        sources: &[Source],
        target: &Target,
        to: &Destination<'_>,
        preview: &mut Preview,
    ) -> Result<(), ImportError> {
        for source in sources {
            let is_kept = source.conversion(target, &self.spec).is_none();
            if !is_kept || !preview.is_full() {
                convert(source, to, is_kept.then_some(PREVIEW_ROWS), |rows| {
                    let checked = self.spec.check_partitions(rows);
                    checked.map_err(|error| self.failed(error, &source.input.name))?;
                    Ok(preview.add(rows, &target.columns)?)
                })?;
            }
        }
        Ok(())
    }

    fn scan(&self, fields: &mut Fields, notes: &Notes) -> Result<Vec<Source>, ImportError> {
        let finder = Finder {
            scratch: &self.scratch,
            downloaded: &self.downloaded,
            uses_partitions: self.uses_partitions,
            options: &self.options,
            notes,
            underscored: RefCell::default(),
        };
        let inputs = finder.find(&self.inputs)?;
        let n_bytes = inputs.iter().map(|input| input.size).sum();
        let progress = self.reporter.start(Phase::Reading, n_bytes);
        let mut scanner = Scanner {
            format: self.format,
            options: &self.options,
            notes,
            progress: &*progress,
            fields,
        };
        let sources = inputs.into_iter().map(|input| scanner.scan(input));
        let sources: Vec<Source> = sources.collect::<Result<_, _>>()?;
        drop(progress);
        // The values depend on the layout, so its questions come first.
        notes.check_answered()?;
        self.compare(&sources, fields)?;
        if sources.iter().all(|source| source.columns().is_empty()) {
            let problem =
                Problem::new("the file has no columns", "check that the export is complete");
            return Err(problem.in_file(&sources[0].input.name));
        }
        let partitions = sources.iter().flat_map(|source| &source.input.partitions);
        let names: BTreeSet<&str> = partitions.map(|p| p.name.as_str()).collect();
        if !names.is_empty() {
            let names = listed(names.into_iter());
            notes.info(format!(
                "Columns from folder names: {names}. Pass --no-partition-columns to leave them out"
            ));
        }
        Ok(sources)
    }

    /// Reads the text files again if only that can tell whether two spellings are one number.
    fn compare(&self, sources: &[Source], fields: &mut Fields) -> Result<(), ImportError> {
        let Some(mut copy) = fields.start_comparison() else {
            return Ok(());
        };
        let texts = sources.iter().filter(|source| !matches!(source.content, Content::Parquet(_)));
        let n_bytes = texts.map(|source| source.input.size).sum();
        let progress = self.reporter.start(Phase::Reading, n_bytes);
        let mut scanner = Scanner {
            format: self.format,
            options: &self.options,
            // The first pass has said everything.
            notes: &Notes::default(),
            progress: &*progress,
            fields: &mut copy,
        };
        sources.iter().try_for_each(|source| scanner.compare(source))
    }

    fn target(
        &self,
        sources: &[Source],
        text: &Inference<'_>,
        notes: &Notes,
    ) -> Result<Target, ImportError> {
        if let Some(table) = &self.table {
            let table = if self.adds_columns {
                table.with_new_columns(sources, text, &self.types, notes)?
            } else {
                table.clone()
            };
            table.check(sources, &self.types, notes)?;
            return Ok(table);
        }
        let target = Target::union(sources, text, &self.types, notes)?;
        if self.format == Format::Delta {
            delta::check_columns(&target.columns, notes)?;
        }
        Ok(target)
    }

    /// Converts the inputs that need it into encrypted files in the scratch folder. In a partitioned table, they share files.
    fn write(
        &self,
        sources: Vec<Source>,
        target: &Target,
        to: &Destination<'_>,
        files: &mut Vec<DataFile>,
    ) -> Result<(), ImportError> {
        let failed = |error| self.failed(error, "the table");
        let is_partitioned = self.spec.is_partitioned().map_err(failed)?;
        let mut writer = self.writer("converted", to).map_err(failed)?;
        let n_sources = sources.len();
        for (at, source) in sources.into_iter().enumerate() {
            let failed = |error| self.failed(error, &source.input.name);
            if let (None, Content::Parquet(file)) =
                (source.conversion(target, &self.spec), &source.content)
            {
                source.input.check_unchanged()?;
                files.push(DataFile {
                    file: source.input.file.clone(),
                    size: source.input.size,
                    partition: Partition::default(),
                    stats: file.footer.stats.clone(),
                });
                continue;
            }
            convert(&source, to, None, |rows| writer.write(rows).map_err(failed))?;
            if source.n_rows() == 0 {
                // An input without rows gives a file too.
                let none = RecordBatch::new_empty(Arc::clone(&to.schema));
                writer.write(&none).map_err(failed)?;
            }
            if !is_partitioned || at + 1 == n_sources {
                let written = writer.finish().map_err(failed)?.into_iter();
                files.extend(written.map(DataFile::from));
            }
        }
        Ok(())
    }

    /// Keeps the kind of an I/O error, so that a full disk gets its remedy.
    fn failed(&self, error: WriteError, input: &str) -> ImportError {
        match error {
            WriteError::Io(error) => local(&self.scratch)(error),
            WriteError::Unsupported(what) => {
                let remedy = match self.table {
                    Some(_) => "change the rows, or append them with an engine",
                    None => "change the rows, or choose other fields for --partition-by",
                };
                Problem::new(what, remedy).in_file(input)
            }
        }
    }
}

/// Passes the rows of a file on as rows of the table.
fn convert(
    source: &Source,
    to: &Destination<'_>,
    limit: Option<usize>,
    mut take: impl FnMut(&RecordBatch) -> Result<(), ImportError>,
) -> Result<(), ImportError> {
    let input = &source.input;
    let mut n_rows = 0;
    source.read(to, limit, &mut |batch| {
        let rows = to.assemble(batch, &input.partitions, n_rows);
        let rows = rows.map_err(|problem| problem.in_file(&input.name))?;
        n_rows += rows.num_rows() as u64;
        take(&rows)
    })
}
