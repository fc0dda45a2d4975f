//! Detects concurrent changes to the files that compaction has rewritten.

use lakeport_iceberg_format::{DataFile, FileContent, FileError, ManifestFile, ManifestReader};
use lakeport_table_write::{Rewritten, Survey};
use std::collections::HashSet;

/// The reserved field id of `file_path` in position delete files.
const PATH_COLUMN: i32 = 2_147_483_546;

/// Returns the groups whose input files may have lost rows to position deletes in `manifest` since
/// the survey. Newer equality deletes do not conflict: the new files keep the sequence number of
/// the surveyed snapshot, so those deletes apply to them too.
pub(super) fn touched_since(
    survey: &Survey,
    groups: &[Rewritten],
    manifest: &ManifestFile,
    bytes: &[u8],
) -> Result<HashSet<usize>, FileError> {
    let mut touched = HashSet::new();
    let mut reader = ManifestReader::open(bytes, manifest)?;
    let spec_id = reader.spec_id();
    while let Some(entries) = reader.next_block()? {
        for entry in entries {
            let entry = entry?;
            let file = &entry.file;
            let is_new = entry.sequence_number > survey.sequence_number;
            if !entry.is_live() || !is_new || file.content != FileContent::PositionDeletes {
                continue;
            }
            let partition = file.partition()?;
            for (at, group) in groups.iter().enumerate() {
                let mut old = group.old.iter().filter_map(|at| survey.files.get(*at));
                let is_of_group = old.any(|data| {
                    let is_same_partition = data.spec_id == spec_id && data.partition == partition;
                    may_name(file, &data.uri, is_same_partition)
                });
                if is_of_group {
                    touched.insert(at);
                }
            }
        }
    }
    Ok(touched)
}

/// Whether a position delete file may refer to the data file `uri`, going by its manifest entry.
fn may_name(deletes: &DataFile<'_>, uri: &str, is_same_partition: bool) -> bool {
    if let Some(named) = deletes.referenced_data_file {
        return named == uri;
    }
    let bound = |bounds: &[(i32, &[u8])]| {
        let mut bounds = bounds.iter();
        let found = bounds.find(|(column, _)| *column == PATH_COLUMN);
        found.map(|(_, bound)| bound.to_vec())
    };
    let uri = uri.as_bytes();
    // Bounds may be truncated.
    is_same_partition
        && bound(&deletes.lower_bounds).is_none_or(|low| low.as_slice() <= uri)
        && bound(&deletes.upper_bounds)
            .is_none_or(|high| uri <= &high[..] || uri.starts_with(&high))
}

/// Returns those of the `wanted` files that are live in a data manifest.
pub(super) fn live_among(
    wanted: &HashSet<Box<str>>,
    manifest: &ManifestFile,
    bytes: &[u8],
) -> Result<HashSet<Box<str>>, FileError> {
    let mut found = HashSet::new();
    let mut reader = ManifestReader::open(bytes, manifest)?;
    while let Some(entries) = reader.next_block()? {
        for entry in entries {
            let entry = entry?;
            if entry.is_live() && wanted.contains(entry.file.path) {
                found.insert(entry.file.path.into());
            }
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
        let mut entries = reader.next_block().unwrap().unwrap();
        let entry = entries.next().unwrap().unwrap();
        assert_eq!(may_name(&entry.file, uri, true), expected, "{bounds:?}");
        assert!(!may_name(&entry.file, uri, false), "of another partition");
    }

    #[test]
    fn deletes_by_the_files_that_they_name() {
        let (a, b, c) = ("s3://lake/t/a", "s3://lake/t/b", "s3://lake/t/c");
        check(None, b, true);
        check(Some((a, c)), b, true);
        check(Some((b, b)), b, true);
        check(Some((a, a)), b, false);
        check(Some((b, c)), a, false);
        // Truncated bounds.
        check(Some(("s3://lake", "s3://lake")), b, true);
    }
}
