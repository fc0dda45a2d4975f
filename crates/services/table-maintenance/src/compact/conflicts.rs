//! Detects concurrent changes to the files that compaction has rewritten.

use lakeport_iceberg_format::{
    DataFile, FileContent, FileError, ManifestFile, ManifestReader, PartitionKey,
};
use lakeport_table_write::Survey;
use std::collections::{HashMap, HashSet};

/// The reserved field id of `file_path` in position delete files.
const PATH_COLUMN: i32 = 2_147_483_546;

/// Data files with position deletes that the survey did not see, by their indexes in it.
#[derive(Default)]
pub(super) struct Touched {
    pub(super) certainly: HashSet<usize>,
    /// Only the content of a delete file for several data files can tell.
    pub(super) possibly: HashSet<usize>,
    /// Whether there are new equality deletes for a single partition. They would miss the rows that have left it.
    pub(super) has_partition_deletes: bool,
}

/// Finds those of the `inputs` that got position deletes in `manifest` since the survey. Newer
/// equality deletes do not conflict: new data files keep the sequence number of the surveyed
/// snapshot, so those deletes apply to them too.
pub(super) fn touched_since(
    survey: &Survey,
    inputs: &HashMap<Box<str>, usize>,
    manifest: &ManifestFile,
    bytes: &[u8],
) -> Result<Touched, FileError> {
    let mut touched = Touched::default();
    let mut reader = ManifestReader::open(bytes, manifest)?;
    let spec_id = reader.spec_id();
    while let Some(entry) = reader.next_entry()? {
        let file = &entry.file;
        // A rewritten deletion vector may keep an old data sequence number.
        let number = entry.sequence_number.max(entry.file_sequence_number);
        let is_new = number > survey.sequence_number;
        if !entry.is_live() || !is_new {
            continue;
        }
        if file.content != FileContent::PositionDeletes {
            touched.has_partition_deletes |= file.partition()? != PartitionKey::default();
            continue;
        }
        if let Some(named) = file.referenced_data_file {
            touched.certainly.extend(inputs.get(named));
            continue;
        }
        let partition = file.partition()?;
        let named = inputs.values().filter(|at| {
            let data = &survey.files[**at];
            may_name(file, &data.uri, data.spec_id == spec_id && data.partition == partition)
        });
        match (path_bound(&file.lower_bounds), path_bound(&file.upper_bounds)) {
            (Some(low), Some(high)) if low == high => touched.certainly.extend(named),
            _ => touched.possibly.extend(named),
        }
    }
    Ok(touched)
}

fn path_bound<'a>(bounds: &[(i32, &'a [u8])]) -> Option<&'a [u8]> {
    bounds.iter().find(|(column, _)| *column == PATH_COLUMN).map(|(_, bound)| *bound)
}

/// Whether a position delete file may refer to the data file `uri`, going by its manifest entry.
fn may_name(deletes: &DataFile<'_>, uri: &str, is_same_partition: bool) -> bool {
    let uri = uri.as_bytes();
    // Bounds may be truncated.
    is_same_partition
        && path_bound(&deletes.lower_bounds).is_none_or(|low| low <= uri)
        && path_bound(&deletes.upper_bounds).is_none_or(|high| uri <= high || uri.starts_with(high))
}

/// The rows from before the survey in a data manifest that was written after it.
#[derive(Default)]
pub(super) struct OldRows {
    /// The inputs that have moved into it, by their indexes in the survey.
    pub(super) inputs: Vec<usize>,
    /// Whether another writer has rewritten such rows into a file that the survey did not see.
    pub(super) has_new_files: bool,
}

/// `later` are the ids of the snapshots after the surveyed one.
pub(super) fn old_rows_in(
    survey: &Survey,
    later: &HashSet<i64>,
    inputs: &HashMap<Box<str>, usize>,
    manifest: &ManifestFile,
    bytes: &[u8],
) -> Result<OldRows, FileError> {
    let mut found = OldRows::default();
    let mut reader = ManifestReader::open(bytes, manifest)?;
    while let Some(entry) = reader.next_entry()? {
        if entry.is_live() && entry.sequence_number <= survey.sequence_number {
            found.inputs.extend(inputs.get(entry.file.path));
            found.has_new_files |= entry.file_sequence_number > survey.sequence_number
                || entry.snapshot_id.is_none_or(|id| later.contains(&id));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_iceberg_format::{ColumnFacts, ManifestHead, ManifestWriter, NewDataFile};

    /// Checks whether deletes with these path bounds may refer to a data file of the same
    /// partition.
    fn check(bounds: Option<(&str, &str)>, uri: &str, expected: bool) {
        let bound = |bound: &str| Some(bound.as_bytes().to_vec());
        let paths = bounds.map(|(low, high)| ColumnFacts {
            id: PATH_COLUMN,
            lower_bound: bound(low),
            upper_bound: bound(high),
            ..ColumnFacts::default()
        });
        let file = NewDataFile {
            path: "s3://lake/t/deletes.parquet".to_owned(),
            columns: paths.into_iter().collect(),
            ..NewDataFile::default()
        };
        let head = ManifestHead {
            format_version: 2,
            has_deletes: true,
            schema: "{}",
            schema_id: 0,
            spec_fields: "[]",
            spec_id: 0,
            partition_type: r#"{"type":"record","name":"r102","fields":[]}"#,
            snapshot_id: 1,
        };
        let mut writer = ManifestWriter::new(&head, [0; 16]).unwrap();
        writer.add(&file, &[], Some(1));
        let (bytes, listed) = writer.finish("m".to_owned(), 1);
        let mut reader = ManifestReader::open(&bytes[..], &listed.manifest).unwrap();
        let entry = reader.next_entry().unwrap().unwrap();
        assert_eq!(may_name(&entry.file, uri, true), expected, "{bounds:?}");
        assert!(!may_name(&entry.file, uri, false), "of another partition");
    }

    #[test]
    fn deletes_by_the_files_that_they_name() {
        let a = "s3://lake/t/a";
        let b = "s3://lake/t/b";
        let c = "s3://lake/t/c";
        check(None, b, true);
        check(Some((a, c)), b, true);
        check(Some((b, b)), b, true);
        check(Some((a, a)), b, false);
        check(Some((b, c)), a, false);
        // Truncated bounds.
        check(Some(("s3://lake", "s3://lake")), b, true);
    }
}
