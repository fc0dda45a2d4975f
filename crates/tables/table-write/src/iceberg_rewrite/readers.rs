//! Reads single data files for shared tables. Deleted rows are not left out. All reads block.

use super::input::{
    FOOTER, Inputs, check_row_count, identities, read_footer, reader_options, with_row_windows,
};
use super::mode::RewriteMode;
use super::projection::Projection;
use super::scan::{EachBatch, RowFilter, Scan};
use super::survey::{Oldest, Survey, SurveyedFile};
use super::target::{Target, find_field, unsupported};
use super::values::of_partition;
use crate::data_file::{
    Chunks, ColumnSource, FileStats, FileWriter, OffsetIndexes, Splice, SpliceCheck, Trim,
    WriteSpec, surplus, trim,
};
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{DataType, Fields, Schema};
use lakeport_iceberg_format::TableMetadata;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{
    Calendar, DeleteIndex, Files, IcebergFacts, IcebergOrigin, KeyColumns, NAME_MAPPING,
    NameMapping, ParquetFile, Windows, fields_by_id, is_int96, precision, read_as_micros,
};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::arrow::{ArrowSchemaConverter, parquet_to_arrow_schema};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::SchemaDescriptor;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

#[derive(Clone, Debug)]
pub struct StoredFile {
    pub key: String,
    /// Bytes.
    pub size: u64,
}

impl StoredFile {
    fn uri(&self, files: &Files) -> String {
        format!("s3://{}/{}", files.table.bucket, self.key)
    }
}

/// A Parquet file with the columns that it stores. INT96 timestamps are read as microseconds.
pub struct ParquetReader<'a> {
    files: &'a Files,
    file: &'a StoredFile,
    metadata: ArrowReaderMetadata,
    footer_start: u64,
    /// Has the end of the file in memory, which often includes its offset indexes.
    tail: ParquetFile,
}

impl<'a> ParquetReader<'a> {
    /// Reads the footer.
    pub fn open(files: &'a Files, file: &'a StoredFile) -> Result<Self, Error> {
        let parquet = files.parquet_in(&file.uri(files), file.size, FOOTER)?;
        let tail = parquet.get_bytes(file.size.saturating_sub(8), 4);
        let metadata = read_footer(&parquet)?;
        let tail = tail.map_err(|error| parquet.explain(&error))?;
        let footer_bytes = u32::from_le_bytes(std::array::from_fn(|at| tail[at]));
        let footer_start = file.size.saturating_sub(8 + u64::from(footer_bytes));
        let leaves = metadata.parquet_schema().columns().iter();
        let are_int96: Vec<bool> = leaves.map(|leaf| is_int96(leaf)).collect();
        let metadata = read_as_micros(metadata, reader_options(), &are_int96);
        Ok(Self {
            metadata: metadata.map_err(|error| parquet.explain(&error))?,
            files,
            file,
            footer_start,
            tail: parquet,
        })
    }

    pub fn footer(&self) -> &ParquetMetaData {
        self.metadata.metadata()
    }

    /// The chunks of a top-level column in all row groups.
    pub fn chunks_of(&self, root: usize) -> impl Iterator<Item = &ColumnChunkMetaData> {
        let schema = self.metadata.parquet_schema();
        let groups = self.footer().row_groups();
        let leaves =
            (0..schema.num_columns()).filter(move |leaf| schema.get_column_root_idx(*leaf) == root);
        leaves
            .flat_map(move |leaf| groups.iter().filter_map(move |group| group.columns().get(leaf)))
    }

    pub fn columns(&self) -> &Fields {
        self.metadata.schema().fields()
    }

    /// Reads the strings among these top-level columns as views of their pages, if it can. That saves copying those which a
    /// filter then drops.
    pub fn prefer_string_views(&mut self, roots: &[usize]) {
        let fields = self.columns().iter().enumerate().map(|(at, field)| {
            if *field.data_type() == DataType::Utf8 && roots.contains(&at) {
                Arc::new(field.as_ref().clone().with_data_type(DataType::Utf8View))
            } else {
                Arc::clone(field)
            }
        });
        let options =
            reader_options().with_schema(Arc::new(Schema::new(fields.collect::<Fields>())));
        let footer = Arc::clone(self.metadata.metadata());
        if let Ok(metadata) = ArrowReaderMetadata::try_new(footer, options) {
            self.metadata = metadata;
        }
    }

    pub fn calendar(&self) -> Calendar<'_> {
        Calendar::of(self.metadata.metadata())
    }

    /// Whether a reader that ignores the calendar would get other dates or timestamps than [`Self::read`] gives.
    pub fn has_shifted_dates(&self) -> Result<bool, Error> {
        let parquet = Arc::new(self.for_rows()?);
        let column = self.calendar().shifted_column(&parquet, &|_| false);
        Ok(column.map_err(|error| parquet.explain(&error))?.is_some())
    }

    fn int96_leaves(&self) -> impl Iterator<Item = usize> {
        let leaves = self.metadata.parquet_schema().columns().iter().enumerate();
        leaves.filter(|(_, leaf)| is_int96(leaf)).map(|(at, _)| at)
    }

    pub fn has_int96(&self) -> bool {
        self.int96_leaves().next().is_some()
    }

    /// Whether an INT96 timestamp lies outside the range of 64-bit nanoseconds. Decodes such columns.
    pub fn has_wrapping_int96(&self) -> Result<bool, Error> {
        let parquet = Arc::new(self.for_rows()?);
        for leaf in self.int96_leaves() {
            let found = precision(&parquet, self.footer(), leaf);
            if found.map_err(|error| parquet.explain(&error))?.exceeds_nanos {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether it may hold values that none of its rows has: in dictionaries, bounds, bloom filters or the footer.
    pub fn has_surplus(&self) -> Result<bool, Error> {
        if let Some(known) = self.has_surplus_by_footer() {
            return Ok(known);
        }
        let parquet = Arc::new(self.for_rows()?);
        surplus::in_pages(&parquet, self.metadata.metadata()).map_err(|e| parquet.explain(&e))
    }

    /// The same, or `None` if that takes decoding the file.
    pub fn has_surplus_by_footer(&self) -> Option<bool> {
        surplus::by_footer(self.metadata.metadata())
    }

    /// Writes a trimmed file with the rows at the positions that `is_kept` accepts, and no other value. `constants` are the
    /// values of the added columns. If no row is left, it writes nothing and returns `None`.
    pub fn copy_trimmed(
        &self,
        trim: &Trim,
        constants: &[ArrayRef],
        is_kept: &dyn Fn(u64) -> bool,
        sink: impl std::io::Write + Send,
    ) -> Result<Option<FileStats>, Error> {
        let parquet = Arc::new(self.for_rows()?);
        let copied = trim::copy(&parquet, self.footer(), trim, constants, is_kept, sink);
        copied.map_err(|error| parquet.explain(&error))
    }

    /// Describes a trimmed file with all rows, made of this one's chunks. `None` if it needs a copy.
    pub fn splice_trimmed(
        &self,
        trim: &Trim,
        constants: &[ArrayRef],
    ) -> Result<Option<Splice>, Error> {
        let offsets = OffsetIndexes::read(&self.tail, self.footer());
        let offsets = offsets.map_err(|error| self.tail.explain(&error))?;
        Ok(Splice::trimmed(self.footer(), self.footer_start, trim, constants, &offsets))
    }

    fn for_rows(&self) -> Result<ParquetFile, Error> {
        let uri = self.file.uri(self.files);
        Ok(with_row_windows(&self.files.parquet_in(&uri, self.file.size, FOOTER)?, &self.metadata))
    }

    /// The top-level columns at these positions, if a [`FileWriter`] with these arguments can take them as they are encoded.
    pub fn chunks(
        &self,
        roots: &[usize],
        spec: &WriteSpec,
        schema: &Schema,
        descriptor: Option<&SchemaDescriptor>,
    ) -> Option<Chunks> {
        let footer = self.metadata.metadata();
        let written = parquet_to_arrow_schema(
            self.metadata.parquet_schema(),
            footer.file_metadata().key_value_metadata(),
        )
        .ok()?;
        let calendar = self.calendar();
        if roots.iter().any(|root| calendar.may_shift(*root)) {
            return None;
        }
        for (root, field) in roots.iter().zip(schema.fields()) {
            // Arrow writes a categorical column with its whole dictionary, which may have the values of deleted rows.
            let is_categorical =
                matches!(written.fields().get(*root)?.data_type(), DataType::Dictionary(..));
            if is_categorical || self.columns().get(*root)?.data_type() != field.data_type() {
                return None;
            }
        }
        let default = ArrowSchemaConverter::new().convert(schema).ok()?;
        Chunks::of(footer, self.footer_start, roots, descriptor.unwrap_or(&default), spec)
    }

    /// Describes a file with the schema `target`, made of this one's chunks. It may be listed only after [`Self::can_serve`].
    pub fn splice(
        &self,
        target: &SchemaDescriptor,
        columns: &[ColumnSource],
        with_index: bool,
        patch: Option<&ParquetMetaData>,
    ) -> Result<Option<Splice>, Error> {
        let offsets =
            with_index.then(|| OffsetIndexes::read(&self.tail, self.footer())).transpose();
        let offsets = offsets.map_err(|error| self.tail.explain(&error))?.unwrap_or_default();
        Ok(Splice::of(self.footer(), self.footer_start, target, columns, (&offsets, patch)))
    }

    /// Whether clients find the values of a copy in a spliced file, and no others. `None` if that takes decoding columns,
    /// and `check` does not allow it.
    pub fn can_serve(
        &self,
        splice: &Splice,
        check: &SpliceCheck<'_>,
    ) -> Result<Option<bool>, Error> {
        let uri = self.file.uri(self.files);
        let size = self.file.size;
        let parquet = Arc::new(self.files.parquet_in(&uri, size, Windows::default())?);
        check.run(splice, &parquet, self.metadata.metadata()).map_err(|e| parquet.explain(&e))
    }

    /// Completes a new file with [`Self::chunks`].
    pub fn copy(
        self,
        chunks: Chunks,
        writer: FileWriter<impl std::io::Write + Send>,
    ) -> Result<FileStats, Error> {
        let parquet = self.for_rows()?;
        writer.finish_with(&parquet, chunks).map_err(|error| parquet.explain(&error))
    }

    /// Passes on the top-level columns at these positions. A filter comes with the positions of its
    /// own. With `rows`, it reads only the row groups that begin there, each independently of the others. Stops at the first error of `each`.
    pub fn read(
        self,
        roots: &[usize],
        filter: Option<(&[usize], &dyn RowFilter)>,
        rows: Option<Range<u64>>,
        each: EachBatch<'_>,
    ) -> Result<(), Error> {
        let parquet = self.for_rows()?;
        Scan { parquet, metadata: self.metadata }.read(roots, filter, rows, each).map(drop)
    }
}

/// Reads some columns of an Iceberg table's files as one of its schemas has them.
#[derive(Clone)]
pub struct IcebergReader {
    pub(super) table: Arc<TableMetadata>,
    schema_id: i32,
    /// The field ids of the columns, and of all that is read in them.
    pub(super) ids: HashSet<i32>,
    /// The columns with their types.
    columns: OnceLock<Fields>,
}

impl IcebergReader {
    pub fn new(facts: &IcebergFacts, ids: HashSet<i32>) -> Self {
        Self {
            table: Arc::clone(&facts.table),
            schema_id: facts.schema_id,
            columns: OnceLock::new(),
            ids,
        }
    }

    /// Makes it read other columns.
    pub fn set_ids(&mut self, ids: HashSet<i32>) {
        (self.ids, self.columns) = (ids, OnceLock::new());
    }

    /// Changes with whatever gives values to columns that a file lacks, apart from its partition.
    pub fn fallbacks(&self) -> String {
        let schema = self.table.schema(self.schema_id);
        let columns = schema.into_iter().flat_map(|schema| schema.columns());
        let columns = columns.filter(|column| self.ids.contains(&column.id));
        let defaults = columns.filter_map(|column| Some((column.id, column.initial_default?)));
        let defaults: Vec<_> = defaults.collect();
        format!("{defaults:?} {:?}", self.table.properties().get(NAME_MAPPING))
    }

    /// Whether new files are partitioned by the value of a column itself.
    pub fn is_partitioned_by(&self, id: i32) -> bool {
        let mut fields = self.table.default_partition_spec().fields().iter();
        fields.any(|f| f.transform.eq_ignore_ascii_case("identity") && f.source_ids[..] == [id])
    }

    /// The identity partition values of a file among the columns, by field id, as arrays of one row. Those that its bounds
    /// contradict are left out, so that the stored column is read.
    pub fn partition_values(&self, origin: &IcebergOrigin) -> Result<Vec<(i32, ArrayRef)>, Error> {
        let unfit = || Error::invalid_metadata("a partition does not fit its spec".to_owned());
        let columns = match self.columns.get() {
            Some(columns) => columns,
            None => {
                let target = Target::of_columns(self.schema()?, &self.ids)?;
                self.columns.get_or_init(|| target.schema.fields().clone())
            }
        };
        let mut specs = self.table.partition_specs().iter();
        let spec = specs.find(|spec| spec.id() == origin.spec_id);
        let (spec, partition) = spec.zip(origin.partition()).ok_or_else(unfit)?;
        let mut values = identities(spec, &partition).ok_or_else(unfit)?;
        for (position, field) in fields_by_id(spec).into_iter().enumerate() {
            if origin.placement().is_contradicted(position) {
                values.retain(|column, _| !field.source_ids.contains(column));
            }
        }
        let values = values.into_iter().filter_map(|(id, value)| {
            let (_, field) = find_field(columns, id)?;
            let value = of_partition(value, field.data_type());
            Some(value.map(|value| (id, value)).ok_or_else(unfit))
        });
        values.collect()
    }

    /// The columns that a file stores, with their field ids. `None` if it lacks a value that only metadata has.
    pub fn complete_columns(
        &self,
        files: &Files,
        file: &StoredFile,
        origin: &IcebergOrigin,
    ) -> Result<Option<Fields>, Error> {
        let survey = self.survey(files, file, origin)?;
        let inputs = Inputs::for_sharing(files, &survey, self.schema()?, &self.ids)?;
        inputs.complete_columns(&survey.files[0])
    }

    /// Passes on the rows of a file. A filter comes with the field ids of its columns. With `rows`, it reads only the
    /// row groups that begin there, each independently of the others. Stops at the first error of `each`.
    pub fn read(
        &self,
        files: &Files,
        file: &StoredFile,
        origin: &IcebergOrigin,
        filter: Option<(&HashSet<i32>, &dyn RowFilter)>,
        rows: Option<Range<u64>>,
        each: EachBatch<'_>,
    ) -> Result<(), Error> {
        let survey = self.survey(files, file, origin)?;
        let inputs = Inputs::for_sharing(files, &survey, self.schema()?, &self.ids)?;
        let (scan, projection) = inputs.open(0)?.into_scan();
        let project = |(ids, filter)| {
            let inputs = Inputs::for_sharing(files, &survey, self.schema()?, ids)?;
            let projection = inputs.project(&survey.files[0], &scan.metadata)?;
            Ok::<_, Error>(ProjectedFilter {
                columns: Projected { projection, target: inputs.target, scan: &scan },
                filter,
            })
        };
        let filter = filter.map(project).transpose()?;
        let filter = filter
            .as_ref()
            .map(|filter| (&filter.columns.projection.roots[..], filter as &dyn RowFilter));
        let columns = Projected { projection, target: inputs.target, scan: &scan };
        let n_rows = scan.read(&columns.projection.roots, filter, rows, &mut |first, stored| {
            each(first, columns.of(&stored)?)
        })?;
        check_row_count(&survey.files[0], n_rows)
    }

    fn schema(&self) -> Result<&lakeport_iceberg_format::Schema, Error> {
        let missing = || Error::invalid_metadata("a schema is missing".to_owned());
        self.table.schema(self.schema_id).ok_or_else(missing)
    }

    /// A survey of this one file.
    fn survey(
        &self,
        files: &Files,
        file: &StoredFile,
        origin: &IcebergOrigin,
    ) -> Result<Survey, Error> {
        let Some(partition) = origin.partition() else {
            return unsupported("a file has an invalid partition".to_owned());
        };
        let file = SurveyedFile {
            uri: file.uri(files).into(),
            size: file.size,
            n_records: origin.n_records,
            sequence_number: 0,
            spec_id: origin.spec_id,
            partition,
            manifest: "".into(),
            is_due: true,
            needs_repair: false,
            is_misplaced: origin.placement().is_misplaced(),
            first_row_id: None,
            sort_order_id: None,
        };
        Ok(Survey {
            snapshot_id: 0,
            sequence_number: 0,
            manifests: HashSet::new(),
            files: vec![file],
            has_more: false,
            skipped: BTreeMap::new(),
            mode: RewriteMode::All { truncates_timestamps: true },
            table: Arc::clone(&self.table),
            deletes: DeleteIndex::default(),
            columns: KeyColumns::new(),
            mapping: NameMapping::of(&self.table)?,
            names: HashMap::new(),
            others: Oldest::default(),
        })
    }
}

/// Some columns of an Iceberg table in one of its files.
struct Projected<'a> {
    projection: Projection,
    target: Target,
    scan: &'a Scan,
}

impl Projected<'_> {
    fn of(&self, stored: &RecordBatch) -> Result<RecordBatch, Error> {
        let columns = self.projection.read(stored.columns(), stored.num_rows())?;
        RecordBatch::try_new(Arc::clone(&self.target.schema), columns)
            .map_err(|error| self.scan.parquet.explain(&error))
    }
}

/// A filter on the table's columns, for those of a file.
struct ProjectedFilter<'a> {
    columns: Projected<'a>,
    filter: &'a dyn RowFilter,
}

impl RowFilter for ProjectedFilter<'_> {
    fn may_pass(&self, lower: RecordBatch, upper: RecordBatch) -> Result<Vec<bool>, Error> {
        self.filter.may_pass(self.columns.of(&lower)?, self.columns.of(&upper)?)
    }

    fn count(&self, rows: RecordBatch) -> Result<usize, Error> {
        self.filter.count(self.columns.of(&rows)?)
    }
}
