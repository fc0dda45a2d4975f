//! The write specification: all that a table says about how its data files are written.

use super::WriteError;
use super::metrics::{self, ColumnSpec, METRICS, Mode, StoredName};
use super::partition::Partitioning;
use super::properties::{COLUMN_DICTIONARY, MIB, Properties, compression, flag};
use super::stats::FileStats;
use arrow::array::RecordBatch;
use lakeport_iceberg_format::{IdentityField, NewDataFile, SimpleType, SortOrder, TableMetadata};
use lakeport_table_read::delta_schema::{self, Field};
use lakeport_table_read::low_level::IcebergFacts;
use lakeport_table_read::low_level::murmur3;
use lakeport_table_read::{TableMetadata as DeltaMetadata, TableSchema};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

/// The default size of an Iceberg row group, and the largest: a row group is held in memory until it is complete.
pub(crate) const ROW_GROUP_BYTES: usize = 128 * MIB;
/// The same for Delta tables, of which compaction writes four files at a time, and for shared copies.
const DELTA_ROW_GROUP_BYTES: usize = 64 * MIB;
const COPY_ROW_GROUP_BYTES: usize = 32 * MIB;
/// The size of a file in a table that sets none: the one that engines aim at.
const FILE_BYTES: usize = 512 * MIB;
/// Longest data folder with partition folders. Beyond it these are left out: keys are limited, and readers take partition
/// values from metadata.
const FOLDER_BYTES_MAX: usize = 700;

const ICEBERG_CODEC: &str = "write.parquet.compression-codec";
const DELTA_CODEC: &str = "delta.parquet.compression.codec";
/// How the properties begin that decide the encoding of a file, and those that decide its statistics.
const ICEBERG_PREFIXES: [&str; 2] = ["write.parquet.", METRICS];
const DELTA_PREFIXES: [&str; 2] = [DELTA_CODEC, "delta.dataSkipping"];

/// Properties that name a class which computes the paths of data files.
const LOCATION_PROVIDERS: [&str; 2] =
    ["write.location-provider.impl", "write.py-location-provider.impl"];

/// How the data files of a table are written: codec, sizes, statistics, partitioning, paths and sort order.
///
/// Server-side encryption is applied by the store, from the default of the bucket or the server, to the files of every
/// writer. A table that demands encryption by the writer has no specification.
#[derive(Clone, Debug)]
pub struct WriteSpec {
    pub(super) parquet: WriterProperties,
    /// The table's properties about encoding and statistics.
    properties: BTreeMap<String, String>,
    /// The sizes of row groups and files, if the table sets them.
    pub(super) row_group_bytes: Option<usize>,
    file_bytes: Option<usize>,
    pub(crate) columns: Vec<ColumnSpec>,
    /// By the default spec. A rewrite uses the spec of its files, so it does not mind an error here.
    partitioning: Result<Partitioning, String>,
    /// Only compaction sorts. The files of other writers claim no order.
    pub(crate) sort_order: Option<SortOrder>,
    /// Whether paths begin with a hash of the file's name.
    has_hashed_paths: bool,
    has_partition_folders: bool,
}

/// The `created_by` of copies for recipients.
pub(super) const COPY_WRITER: &str = "lakeport version 1 (build rewrite)";

fn defaults(row_group_bytes: usize) -> WriterPropertiesBuilder {
    WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_max_row_group_bytes(Some(row_group_bytes))
}

fn with_prefix(all: &BTreeMap<String, String>, prefixes: [&str; 2]) -> BTreeMap<String, String> {
    let all = all.iter();
    let chosen = all.filter(|(name, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)));
    chosen.map(|(k, v)| (k.clone(), v.clone())).collect()
}

impl Default for WriteSpec {
    /// For the files of a table that does not exist yet.
    fn default() -> Self {
        Self::plain(defaults(ROW_GROUP_BYTES))
    }
}

impl WriteSpec {
    fn plain(parquet: WriterPropertiesBuilder) -> Self {
        Self {
            parquet: parquet.build(),
            properties: BTreeMap::new(),
            row_group_bytes: None,
            file_bytes: None,
            columns: Vec::new(),
            partitioning: Ok(Partitioning::default()),
            sort_order: None,
            has_hashed_paths: false,
            has_partition_folders: true,
        }
    }

    /// Applies the properties of either format to a writer's defaults, whose row group size is also the limit.
    fn new(
        properties: BTreeMap<String, String>,
        columns: Vec<ColumnSpec>,
        mut parquet: WriterPropertiesBuilder,
    ) -> Result<Self, WriteError> {
        let set = Properties(&properties);
        if let Some((name, codec)) = set.get(ICEBERG_CODEC).or(set.get(DELTA_CODEC)) {
            let level = set.get("write.parquet.compression-level");
            parquet = parquet.set_compression(compression(name, codec, level)?);
        } else if let Some(level) = set.get("write.parquet.compression-level") {
            parquet = parquet.set_compression(compression(ICEBERG_CODEC, "zstd", Some(level))?);
        }
        let mut row_group_bytes = set.size("write.parquet.row-group-size-bytes")?;
        if row_group_bytes.is_some() {
            row_group_bytes = row_group_bytes.min(parquet.clone().build().max_row_group_bytes());
            parquet = parquet.set_max_row_group_bytes(row_group_bytes);
        }
        let parquet = set.encoding(parquet, &columns)?;
        let parquet = parquet.set_statistics_truncate_length(metrics::footer_bound_bytes(set));
        Ok(Self { properties, row_group_bytes, columns, ..Self::plain(parquet) })
    }

    /// For an Iceberg table, in whose new files the columns have their current names. Fails for a
    /// property that can't be followed.
    pub fn iceberg(table: &TableMetadata) -> Result<Self, WriteError> {
        Self::iceberg_with_names(table, &|column| Some(column.name.to_owned()))
    }

    /// The same for files that have other names for columns, or lack those without a name.
    pub fn iceberg_with_names(
        table: &TableMetadata,
        stored_name: StoredName<'_>,
    ) -> Result<Self, WriteError> {
        let all = Properties(table.properties());
        let order = table.default_sort_order();
        check_writable(table)?;
        let columns = table.current_schema().columns();
        let columns = metrics::of_iceberg(all, &columns, order, stored_name)?;
        let has_hashed_paths = flag(all.get("write.object-storage.enabled"))? == Some(true);
        let partitioned_paths = flag(all.get("write.object-storage.partitioned-paths"))?;
        let parquet = defaults(ROW_GROUP_BYTES).set_dictionary_page_size_limit(2 * MIB);
        Ok(Self {
            file_bytes: all.size("write.target-file-size-bytes")?,
            partitioning: Partitioning::of_iceberg(table.default_partition_spec(), &columns),
            sort_order: (!order.fields().is_empty()).then(|| order.clone()),
            has_hashed_paths,
            has_partition_folders: !has_hashed_paths || partitioned_paths != Some(false),
            ..Self::new(with_prefix(all.0, ICEBERG_PREFIXES), columns, parquet)?
        })
    }

    /// For the position delete files of an Iceberg table. `write.delete.parquet.*` overrides `write.parquet.*`.
    pub(crate) fn iceberg_deletes(table: &TableMetadata) -> Result<Self, WriteError> {
        let mut properties = with_prefix(table.properties(), ICEBERG_PREFIXES);
        for (name, value) in table.properties() {
            if let Some(option) = name.strip_prefix("write.delete.parquet.") {
                properties.insert(format!("write.parquet.{option}"), value.clone());
            } else if name == "write.delete.format.default"
                && !value.trim().eq_ignore_ascii_case("parquet")
            {
                return Err(super::properties::invalid(name, value, "'parquet'"));
            }
        }
        Self::new(properties, Vec::new(), defaults(ROW_GROUP_BYTES))
    }

    pub fn delta(table: &DeltaMetadata) -> Result<Self, WriteError> {
        let fields = TableSchema::parse(table)
            .and_then(|schema| delta_schema::parse(&table.schema_string, schema.mapping))
            .map_err(|error| WriteError::Unsupported(error.to_string()))?;
        let all = Properties(&table.configuration);
        let columns = delta_columns(table, &fields, |field| &field.physical)?;
        let parquet = defaults(DELTA_ROW_GROUP_BYTES);
        Ok(Self {
            file_bytes: all.size_with_unit("delta.targetFileSize")?,
            partitioning: Partitioning::of_delta(&fields, &table.partition_columns),
            ..Self::new(with_prefix(all.0, DELTA_PREFIXES), columns, parquet)?
        })
    }

    /// For the copy that recipients get of one file of a table with these `fields`. It has logical names, and the
    /// partition and row order of its source.
    ///
    /// An invalid property must not close a share, so it gives the default encoding and no statistics of columns.
    pub fn shared_copy(
        table: &DeltaMetadata,
        fields: &[Field],
        iceberg: Option<&IcebergFacts>,
    ) -> Self {
        Self::shared_copy_with(table, fields, iceberg, None, &BTreeMap::new())
    }

    /// The same with the [properties](Self::properties) that an Iceberg table had `earlier`, and with new
    /// names for the top-level columns in `renamed`.
    pub fn shared_copy_with(
        table: &DeltaMetadata,
        fields: &[Field],
        iceberg: Option<&IcebergFacts>,
        earlier: Option<&BTreeMap<String, String>>,
        renamed: &BTreeMap<String, String>,
    ) -> Self {
        let (properties, mut columns) = match iceberg {
            None => (
                with_prefix(&table.configuration, DELTA_PREFIXES),
                delta_columns(table, fields, |field| &field.name),
            ),
            Some(IcebergFacts { table, schema_id, .. }) => {
                let all = Properties(earlier.unwrap_or(table.properties()));
                let order = table.default_sort_order();
                let columns = table.schema(*schema_id).map(|schema| schema.columns());
                let columns = columns.unwrap_or_default();
                (
                    with_prefix(all.0, ICEBERG_PREFIXES),
                    metrics::of_iceberg(all, &columns, order, &|c| Some(c.name.to_owned())),
                )
            }
        };
        if let Ok(columns) = &mut columns {
            let taken: BTreeSet<&String> = renamed.values().collect();
            columns.retain_mut(|column| match renamed.get(&column.path[0]) {
                Some(name) => {
                    column.path[0].clone_from(name);
                    true
                }
                None => !taken.contains(&column.path[0]),
            });
        }
        // Every client reads Snappy. URLs name the ETag of a copy, so its bytes must not depend on a library's version.
        let parquet = defaults(COPY_ROW_GROUP_BYTES)
            .set_compression(Compression::SNAPPY)
            .set_key_value_metadata(Some(Vec::new()))
            .set_created_by(COPY_WRITER.to_owned());
        let spec = columns.and_then(|c| Self::new(properties.clone(), c, parquet.clone()));
        let mut spec = spec.unwrap_or_else(|_| Self { properties, ..Self::plain(parquet) });
        // Copies have Delta's types, and no field ids.
        spec.columns.iter_mut().for_each(|c| c.field = None);
        spec
    }

    /// The same with metrics only for the columns whose path has an Iceberg field id and type.
    pub(crate) fn with_field_ids(
        mut self,
        of_path: impl Fn(&[String]) -> Option<(i32, SimpleType)>,
    ) -> Self {
        self.columns.retain_mut(|column| {
            column.field = of_path(&column.path);
            column.field.is_some()
        });
        self
    }

    /// For temporary files, which are written fast and read side by side, page by page.
    pub(crate) fn spill(page_bytes: usize, row_group_bytes: usize) -> Self {
        Self::plain(
            defaults(row_group_bytes)
                .set_compression(Compression::LZ4_RAW)
                .set_dictionary_enabled(false)
                .set_statistics_enabled(EnabledStatistics::None)
                .set_data_page_size_limit(page_bytes),
        )
    }

    /// Records the bounds of an Iceberg column whatever its metrics mode, for a writer that relies on them.
    pub fn require_bounds(&mut self, field_id: i32) {
        for column in &mut self.columns {
            if column.field.is_some_and(|(id, _)| id == field_id) {
                column.mode = Mode::Full;
                let builder = self.parquet.clone().into_builder();
                let path = column.path.clone();
                let builder =
                    builder.set_column_statistics_enabled(path.into(), EnabledStatistics::Page);
                self.parquet = builder.build();
            }
        }
    }

    /// Records statistics for the Delta columns with these physical paths, whatever the table's properties say.
    pub(crate) fn require_delta_stats(&mut self, paths: &[Vec<String>]) {
        for column in &mut self.columns {
            if column.mode == Mode::None && paths.contains(&column.path) {
                column.mode = Mode::Full;
            }
        }
    }

    /// The table's properties that decide the bytes of a file and its statistics.
    pub fn properties(&self) -> &BTreeMap<String, String> {
        &self.properties
    }

    /// Whether the table turns the dictionary of a top-level column on or off.
    pub(super) fn sets_dictionary_of(&self, name: &str) -> bool {
        self.properties.contains_key(&format!("{COLUMN_DICTIONARY}{name}"))
    }

    /// The codec, unless the table says more about the encoding or the metrics of its files.
    pub(super) fn codec_alone(&self) -> Option<Compression> {
        let mut names = self.properties.keys();
        names
            .all(|name| name == ICEBERG_CODEC || name == DELTA_CODEC)
            .then(|| self.parquet.compression(&"".into()))
    }

    /// The size after which the next file is begun.
    pub(super) fn file_bytes(&self) -> usize {
        self.file_bytes.unwrap_or(FILE_BYTES)
    }

    pub(super) fn partitioning(&self) -> Result<&Partitioning, WriteError> {
        let partitioning = self.partitioning.as_ref();
        partitioning.map_err(|why| WriteError::Unsupported(why.clone()))
    }

    /// Whether new rows are split into partitions. Fails if the table's partitioning can't be
    /// applied.
    pub fn is_partitioned(&self) -> Result<bool, WriteError> {
        Ok(!self.partitioning()?.fields.is_empty())
    }

    /// Checks that each of these rows has a valid partition.
    pub fn check_partitions(&self, rows: &RecordBatch) -> Result<(), WriteError> {
        if self.is_partitioned()? { self.partitioning()?.split(rows).map(drop) } else { Ok(()) }
    }

    /// The Avro type of [`super::Partition::tuple`].
    pub fn partition_type(&self) -> Result<String, WriteError> {
        Ok(IdentityField::partition_type(&self.partitioning()?.fields).unwrap_or_default())
    }

    /// Why another writer's file can't go into the table as it is. Of the encoding, a footer only confirms the codec.
    pub fn objection(&self, codecs: &[Compression], size: u64) -> Option<String> {
        if !matches!(self.is_partitioned(), Ok(false)) {
            return Some("the table is partitioned".to_owned());
        }
        // A little more is no reason for a second, small file.
        if self.file_bytes.is_some_and(|max| size / 3 * 2 > max as u64) {
            return Some("it exceeds the table's target file size".to_owned());
        }
        let codec = discriminant(&self.parquet.compression(&"".into()));
        let is_unmet = |name: &&String| match name.as_str() {
            ICEBERG_CODEC | DELTA_CODEC => codecs.iter().any(|own| discriminant(own) != codec),
            _ => name.starts_with(ICEBERG_PREFIXES[0]),
        };
        let name = self.properties.keys().find(is_unmet)?;
        Some(format!("the table sets {name}"))
    }

    /// The path of a new file relative to the data folder, as the location providers of engines make it.
    pub fn path_in(&self, data_folder: &str, partition_folder: &str, name: &str) -> String {
        let fits = data_folder.len() + partition_folder.len() <= FOLDER_BYTES_MAX;
        let partition = if fits { partition_folder } else { "" };
        // The lowest 20 bits of the name's hash, as three folders and a rest.
        let bits = format!("{:020b}", murmur3(name.as_bytes()) & 0xf_ffff);
        let hash = [&bits[..4], &bits[4..8], &bits[8..12], &bits[12..]].join("/");
        match (self.has_hashed_paths, self.has_partition_folders) {
            (false, _) => format!("{partition}{name}"),
            (true, true) => format!("{hash}/{partition}{name}"),
            (true, false) => format!("{hash}-{name}"),
        }
    }

    /// The manifest entry of a file, with the metrics that the table asks for.
    pub fn iceberg_entry(&self, uri: String, size: u64, stats: &FileStats) -> NewDataFile {
        stats.to_iceberg(uri, size, &self.columns)
    }

    /// The columns that have statistics, each with the characters of its bounds if it has those.
    pub fn bound_lengths(&self) -> impl Iterator<Item = (&[String], Option<usize>)> {
        self.columns.iter().filter_map(|column| {
            let length = match column.mode {
                metrics::Mode::None => return None,
                metrics::Mode::Counts => None,
                metrics::Mode::Truncate(length) => Some(length),
                metrics::Mode::Full => Some(usize::MAX),
            };
            Some((&column.path[..], length))
        })
    }

    /// The `stats` of a file's `add` action, with the columns that the table asks for.
    pub fn delta_stats(&self, stats: &FileStats) -> String {
        stats.to_delta(&self.columns)
    }
}

fn delta_columns(
    table: &DeltaMetadata,
    fields: &[Field],
    stored_name: fn(&Field) -> &String,
) -> Result<Vec<ColumnSpec>, WriteError> {
    let stored = fields.iter();
    let stored = stored.filter(|field| !table.partition_columns.contains(&field.name));
    metrics::of_delta(Properties(&table.configuration), stored, stored_name)
}

/// Refuses an Iceberg table whose files only an engine can write.
fn check_writable(table: &TableMetadata) -> Result<(), WriteError> {
    let all = Properties(table.properties());
    let format = all.get("write.format.default");
    let why = if all.get("encryption.key-id").is_some() || !table.encryption_keys().is_empty() {
        "it is encrypted by its writers (encryption.key-id); write it with an engine".to_owned()
    } else if let Some((name, format)) =
        format.filter(|(_, format)| !format.trim().eq_ignore_ascii_case("parquet"))
    {
        format!(
            "table property {name} is '{format}', and only Parquet can be written; set it to 'parquet', or use an engine"
        )
    } else if let Some((name, _)) = LOCATION_PROVIDERS.iter().find_map(|name| all.get(name)) {
        format!(
            "table property {name} names a custom location provider, which can't be run; remove it, or use an engine"
        )
    } else {
        return Ok(());
    };
    Err(WriteError::Unsupported(why))
}
