//! Parses table properties, and turns those about the Parquet encoding into the options of the writer.

use super::WriteError;
use super::metrics::ColumnSpec;
use parquet::basic::{BrotliLevel, Compression, GzipLevel, ZstdLevel};
use parquet::file::properties::{
    DEFAULT_WRITE_BATCH_SIZE, EnabledStatistics, WriterPropertiesBuilder, WriterVersion,
};
use parquet::schema::types::ColumnPath;
use std::collections::BTreeMap;
use std::str::FromStr;

pub(super) const MIB: usize = 1024 * 1024;

/// How the properties begin that turn a column's dictionary on or off.
pub(super) const COLUMN_DICTIONARY: &str = "write.parquet.dict-encoding-enabled.column.";

/// Memory for the bloom filters of one row group.
const BLOOM_BYTES_MAX: usize = 64 * MIB;

/// A size in Spark's syntax, which Delta properties use. Unlike in [`lakeport_types::parse_size`],
/// every unit is binary and of either case: `100mb`, `100M` and `100MB` are all 100 MiB.
pub(crate) fn spark_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text[number.len()..].trim_end_matches('b');
    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == unit)?;
    number.trim().parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

/// The properties of a table. A value that can't be followed is an error, never the default.
#[derive(Clone, Copy)]
pub(super) struct Properties<'a>(pub(super) &'a BTreeMap<String, String>);

/// A property's name and value, if it is set.
pub(super) type Property<'a> = Option<(&'a str, &'a str)>;

impl<'a> Properties<'a> {
    pub(super) fn get(self, name: &str) -> Property<'a> {
        let (name, value) = self.0.get_key_value(name)?;
        Some((name, value))
    }

    /// The property that consists of `prefix` and a name of the column.
    pub(super) fn of_column(self, prefix: &str, names: &[String]) -> Property<'a> {
        let mut names = names.iter();
        names.find_map(|name| self.get(&format!("{prefix}{name}")))
    }

    pub(super) fn size(self, name: &str) -> Result<Option<usize>, WriteError> {
        parse(self.get(name), "a positive number", |size| *size > 0)
    }

    /// A positive [`spark_size`].
    pub(super) fn size_with_unit(self, name: &str) -> Result<Option<usize>, WriteError> {
        let Some((name, value)) = self.get(name) else {
            return Ok(None);
        };
        let size = spark_size(value).and_then(|size| usize::try_from(size).ok());
        let size = size.filter(|size| *size > 0).map(Some);
        size.ok_or_else(|| invalid(name, value, "a size such as 104857600 or 100mb"))
    }

    /// Applies the options of an Iceberg table for pages and columns.
    pub(super) fn encoding(
        self,
        mut builder: WriterPropertiesBuilder,
        columns: &[ColumnSpec],
    ) -> Result<WriterPropertiesBuilder, WriteError> {
        let page_bytes = self.size("write.parquet.page-size-bytes")?.unwrap_or(MIB);
        let page_rows = self.size("write.parquet.page-row-limit")?.unwrap_or(20_000);
        let version = match self.get("write.parquet.page-version") {
            None => WriterVersion::PARQUET_1_0,
            Some((_, value)) if value.eq_ignore_ascii_case("v1") => WriterVersion::PARQUET_1_0,
            Some((_, value)) if value.eq_ignore_ascii_case("v2") => WriterVersion::PARQUET_2_0,
            Some((name, value)) => return Err(invalid(name, value, "v1 or v2")),
        };
        // Limits are checked after each batch of values.
        let batch = (page_bytes / 64).clamp(1, DEFAULT_WRITE_BATCH_SIZE);
        builder = builder
            .set_writer_version(version)
            .set_data_page_size_limit(page_bytes)
            .set_data_page_row_count_limit(page_rows)
            .set_write_batch_size(batch.min(page_rows));
        if let Some(bytes) = self.size("write.parquet.dict-size-bytes")? {
            builder = builder.set_dictionary_page_size_limit(bytes);
        }
        // PyIceberg's limit, in rows.
        if let Some(n_rows) = self.size("write.parquet.row-group-limit")? {
            builder = builder.set_max_row_group_row_count(Some(n_rows));
        }
        let mut filtered = Vec::new();
        for column in columns {
            let is_on = |prefix| flag(self.of_column(prefix, &column.names));
            let path = || ColumnPath::new(column.path.clone());
            if is_on("write.parquet.stats-enabled.column.")? == Some(false) {
                builder = builder.set_column_statistics_enabled(path(), EnabledStatistics::None);
            }
            if let Some(is_enabled) = is_on(COLUMN_DICTIONARY)? {
                builder = builder.set_column_dictionary_enabled(path(), is_enabled);
            }
            if is_on("write.parquet.bloom-filter-enabled.column.")? == Some(true) {
                filtered.push(column);
            }
        }
        let bytes_max = self.size("write.parquet.bloom-filter-max-bytes")?;
        let bytes_max = bytes_max.unwrap_or(MIB);
        let bytes_max = bytes_max.min(BLOOM_BYTES_MAX / filtered.len().max(1));
        let mut filtered = filtered.into_iter();
        filtered.try_fold(builder, |builder, column| self.bloom_filter(builder, column, bytes_max))
    }

    fn bloom_filter(
        self,
        builder: WriterPropertiesBuilder,
        column: &ColumnSpec,
        bytes_max: usize,
    ) -> Result<WriterPropertiesBuilder, WriteError> {
        let fpp = self.of_column("write.parquet.bloom-filter-fpp.column.", &column.names);
        let is_probability = |fpp: &f64| *fpp > 0.0 && *fpp < 1.0;
        let fpp = parse(fpp, "a number between 0 and 1", is_probability)?.unwrap_or(0.01);
        let ndv = self.of_column("write.parquet.bloom-filter-ndv.column.", &column.names);
        let ndv: Option<u64> = parse(ndv, "a positive number", |ndv| *ndv > 0)?;
        let ndv = ndv.unwrap_or(u64::MAX).min(bloom_capacity(bytes_max, fpp));
        let path = ColumnPath::new(column.path.clone());
        Ok(builder
            .set_column_bloom_filter_enabled(path.clone(), true)
            .set_column_bloom_filter_fpp(path.clone(), fpp)
            .set_column_bloom_filter_max_ndv(path, ndv))
    }
}

/// The number of distinct values for which the writer makes a filter of at most this size. Sizes are powers of two.
#[allow(clippy::cast_possible_truncation, reason = "rounds an estimate down")]
fn bloom_capacity(bytes_max: usize, fpp: f64) -> u64 {
    let bytes = f64::from(1_u32 << bytes_max.max(1).ilog2());
    let n_values = -bytes * (1.0 - fpp.powf(1.0 / 8.0)).ln();
    (n_values as u64).max(1)
}

pub(super) fn compression(
    name: &str,
    codec: &str,
    level: Property<'_>,
) -> Result<Compression, WriteError> {
    Ok(match codec.trim().to_ascii_lowercase().as_str() {
        "uncompressed" | "none" => Compression::UNCOMPRESSED,
        "snappy" => Compression::SNAPPY,
        // Parquet has deprecated its other LZ4 codec, whose framing readers disagree on.
        "lz4" | "lz4_raw" => Compression::LZ4_RAW,
        "gzip" => Compression::GZIP(with_level(level, "0 to 9", GzipLevel::try_new)?),
        "brotli" => Compression::BROTLI(with_level(level, "0 to 11", BrotliLevel::try_new)?),
        "zstd" => Compression::ZSTD(with_level(level, "at most 22", ZstdLevel::try_new)?),
        _ => {
            let expected = "zstd, gzip, snappy, lz4, brotli or uncompressed";
            return Err(invalid(name, codec, expected));
        }
    })
}

fn with_level<N: FromStr, L: Default, E>(
    property: Property<'_>,
    range: &str,
    level: fn(N) -> Result<L, E>,
) -> Result<L, WriteError> {
    let Some((name, value)) = property else {
        return Ok(L::default());
    };
    let level = value.trim().parse().ok().and_then(|n| level(n).ok());
    level.ok_or_else(|| invalid(name, value, &format!("a level of the codec ({range})")))
}

pub(super) fn invalid(name: &str, value: &str, expected: &str) -> WriteError {
    WriteError::Unsupported(format!("table property {name} is '{value}'; set it to {expected}"))
}

pub(super) fn parse<T: FromStr>(
    property: Property<'_>,
    expected: &str,
    is_valid: impl Fn(&T) -> bool,
) -> Result<Option<T>, WriteError> {
    let parse = |(name, value): (&str, &str)| {
        let parsed = value.trim().to_ascii_lowercase().parse().ok();
        let parsed = parsed.filter(is_valid);
        parsed.ok_or_else(|| invalid(name, value, expected))
    };
    property.map(parse).transpose()
}

pub(super) fn flag(property: Property<'_>) -> Result<Option<bool>, WriteError> {
    parse(property, "true or false", |_| true)
}
