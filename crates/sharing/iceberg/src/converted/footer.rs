//! Describes new data files from their footers, which a worker decodes.

use super::fit::{check, check_note};
use super::hidden::HiddenColumns;
use super::table::ConvertedTable;
use lakeport_iceberg_format::{NewDataFile, SimpleType};
use lakeport_table_read::low_level::{Files, any_id, decode_footer, explain_store};
use lakeport_table_read::worker::{Host, Task};
use lakeport_table_read::{ColumnMapping, CurrentColumns, Error, TableMetadata};
use lakeport_table_write::FileStats;
use lakeport_table_write::iceberg_schema::{columns_of, stored_entry};
use parquet::file::metadata::ParquetMetaData;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Files of one task.
pub(super) const AT_ONCE: usize = 16;
/// Longest footer: a thousand columns in a hundred row groups.
const FOOTER_BYTES_MAX: u64 = 16 * 1024 * 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DataFile {
    pub(super) key: String,
    pub(super) size: u64,
    /// Whether clients get another file in its place.
    pub(super) is_replaced: bool,
    /// Whether that file is known to lack the dropped columns.
    pub(super) is_trimmed: bool,
}

/// A file that Iceberg readers read correctly. Its flags and columns are those of [`super::fit::Fit`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Described {
    /// Its manifest entry, without the path.
    pub(super) entry: NewDataFile,
    pub(super) has_ids: bool,
    pub(super) has_int96: bool,
    pub(super) has_vague_times: bool,
    pub(super) hidden: HiddenColumns,
    /// Empty unless the file is replaced.
    pub(super) measured: Vec<(Vec<String>, (i32, SimpleType))>,
}

/// Describes some files, in the same order.
pub(super) fn read_footers(
    files: &Files,
    table: &ConvertedTable,
    wanted: Vec<DataFile>,
) -> Result<Vec<Described>, Error> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let files =
        files.with_tails(wanted.iter().map(|file| (file.key.clone(), file.size)).collect())?;
    let metadata = Arc::clone(&table.metadata);
    files.run(&DescribeFiles { metadata, mapping: table.mapping, files: wanted })
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DescribeFiles {
    metadata: Arc<TableMetadata>,
    mapping: ColumnMapping,
    files: Vec<DataFile>,
}

impl Task for DescribeFiles {
    const NAME: &'static str = "iceberg-entries";
    type Output = Vec<Described>;

    fn run(self, host: &Host) -> Result<Self::Output, Error> {
        let (columns, _) = columns_of(&self.metadata)?;
        let has_trimmed = self.files.iter().any(|file| file.is_trimmed);
        let current = has_trimmed.then(|| CurrentColumns::of_delta(&self.metadata)).transpose()?;
        let mut described = Vec::new();
        for file in &self.files {
            let footer = read_footer(host.files(), file)?;
            let schema = footer.file_metadata().schema_descr();
            let fit = check(&columns, self.mapping, schema.root_schema())?;
            check_note(footer.file_metadata())?;
            let trimmed_to = current.as_ref().filter(|_| file.is_trimmed);
            let measured = fit.measured.iter().filter(|_| file.is_replaced);
            described.push(Described {
                measured: measured.map(|(path, column)| (path.clone(), *column)).collect(),
                has_ids: any_id(schema.root_schema()),
                hidden: HiddenColumns::of_file(&columns, schema, trimmed_to)?,
                has_int96: fit.has_int96,
                has_vague_times: fit.has_vague_times,
                entry: stored_entry(
                    String::new(),
                    file.size,
                    &FileStats::of(&footer),
                    fit.measured,
                ),
            });
        }
        Ok(described)
    }
}

fn read_footer(files: &Files, file: &DataFile) -> Result<ParquetMetaData, Error> {
    let footer = files.wait(files.footer(&file.key, file.size, FOOTER_BYTES_MAX));
    let footer = footer.map_err(explain_store)?.filter(|(_, size)| *size == file.size);
    footer.and_then(|(bytes, _)| decode_footer(&bytes).ok()).ok_or_else(|| Error::InvalidLog {
        what: format!("'{}' is not a readable Parquet file of {} bytes", file.key, file.size),
    })
}
