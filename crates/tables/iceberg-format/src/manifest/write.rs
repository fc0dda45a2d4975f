//! What a manifest records about a new data file.

/// A Parquet file.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct NewDataFile {
    /// `file_path`: a URI.
    pub path: String,
    /// `record_count`
    pub n_records: i64,
    /// `file_size_in_bytes`
    pub size: i64,
    pub columns: Vec<ColumnFacts>,
    /// Where its row groups begin.
    pub split_offsets: Vec<i64>,
    /// The sort order that its rows have, if it is one of the table's.
    pub sort_order_id: Option<i32>,
}

/// The metrics of one column in a data file.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ColumnFacts {
    pub id: i32,
    /// Its entry in `column_sizes`.
    pub size: Option<i64>,
    /// Its entry in `value_counts`, which includes nulls and NaNs.
    pub n_values: Option<i64>,
    /// Its entry in `null_value_counts`.
    pub n_nulls: Option<i64>,
    /// Its entry in `nan_value_counts`, for `float` and `double`.
    pub n_nans: Option<i64>,
    /// The lower bound, in the single-value serialization: see [`crate::SingleValue`].
    pub lower_bound: Option<Vec<u8>>,
    pub upper_bound: Option<Vec<u8>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EntryStatus, ManifestReader, read_manifest_list};

    use crate::manifest::list::{ListedManifest, ManifestList};
    use crate::manifest::writer::{ManifestHead, ManifestWriter};

    /// Data files to append to an unpartitioned table of format version 2.
    #[derive(Clone, Copy, Debug)]
    struct NewFiles<'a> {
        /// The snapshot that adds them.
        snapshot_id: i64,
        sequence_number: i64,
        /// The schema they were written with, as JSON.
        schema: &'a str,
        /// The id of that schema.
        schema_id: i32,
        files: &'a [NewDataFile],
    }

    impl NewFiles<'_> {
        /// Their manifest. `sync` is the Avro sync marker.
        fn manifest(&self, sync: [u8; 16]) -> Vec<u8> {
            let (bytes, _) = self.write(String::new(), sync);
            bytes
        }

        /// The manifest list, when the manifest at `path`, of `len` bytes, is the only one.
        fn manifest_list(&self, path: &str, len: i64, sync: [u8; 16]) -> Vec<u8> {
            let (_, listed) = self.write(path.to_owned(), sync);
            let list = ManifestList {
                format_version: 2,
                snapshot_id: self.snapshot_id,
                parent_id: None,
                sequence_number: self.sequence_number,
            };
            let written = list.write(&[ListedManifest { len, ..listed }], sync);
            written.expect("the files were counted just now")
        }

        fn write(&self, path: String, sync: [u8; 16]) -> (Vec<u8>, ListedManifest) {
            let head = ManifestHead {
                format_version: 2,
                has_deletes: false,
                schema: self.schema,
                schema_id: self.schema_id,
                spec_fields: "[]",
                spec_id: 0,
                partition_type: r#"{"type":"record","name":"r102","fields":[]}"#,
                snapshot_id: self.snapshot_id,
            };
            let mut writer = ManifestWriter::new(&head, sync).expect("a record without fields");
            for file in self.files {
                // Sequence numbers are inherited: the snapshot may get another one.
                writer.add(file, &[], None);
            }
            writer.finish(path, self.sequence_number)
        }
    }

    fn file(n: i64) -> NewDataFile {
        let column = |id: i32| ColumnFacts {
            id,
            size: Some(100),
            n_values: Some(n),
            n_nulls: (id == 1).then_some(0),
            n_nans: None,
            lower_bound: Some(vec![1, 2]),
            upper_bound: (id == 2).then(|| vec![3]),
        };
        NewDataFile {
            path: format!("s3://lake/t/data/{n}.parquet"),
            n_records: n,
            size: 1_000 + n,
            columns: vec![column(1), column(2)],
            ..NewDataFile::default()
        }
    }

    #[test]
    fn what_is_written_is_read() {
        // Enough for several blocks.
        let files: Vec<NewDataFile> = (0..2_000).map(file).collect();
        let new = NewFiles {
            snapshot_id: 77,
            sequence_number: 1,
            schema: "{}",
            schema_id: 0,
            files: &files,
        };
        let manifest = new.manifest([7; 16]);
        let len = i64::try_from(manifest.len()).unwrap();
        let list = new.manifest_list("s3://lake/t/metadata/m.avro", len, [8; 16]);
        let listed = read_manifest_list(&list[..], 10).unwrap();
        assert_eq!(listed.len(), 1);
        assert_eq!(listed[0].path, "s3://lake/t/metadata/m.avro");
        assert_eq!(listed[0].n_live_files, Some(2_000));
        assert_eq!((listed[0].sequence_number, listed[0].spec_id), (1, Some(0)));
        let mut reader = ManifestReader::open(&manifest[..], &listed[0]).unwrap();
        let mut n_files = 0;
        while let Some(entry) = reader.next_entry().unwrap() {
            assert_eq!(entry.status, EntryStatus::Added);
            assert_eq!((entry.snapshot_id, entry.sequence_number), (Some(77), 1));
            let expected = &files[n_files];
            assert_eq!(entry.file.path, expected.path);
            assert_eq!(entry.file.format, "PARQUET");
            assert_eq!(entry.file.null_counts, [(1, 0)]);
            let both: [(i32, &[u8]); 2] = [(1, &[1, 2]), (2, &[1, 2])];
            assert_eq!(entry.file.lower_bounds, both);
            let one: [(i32, &[u8]); 1] = [(2, &[3])];
            assert_eq!(entry.file.upper_bounds, one);
            assert!(entry.file.equality_ids.is_empty());
            n_files += 1;
        }
        assert_eq!(n_files, 2_000);
        let mut blocks = crate::avro::Container::open(&manifest[..]).unwrap();
        assert!(blocks.next_block().unwrap().unwrap().n_values < n_files, "it has only one block");
    }
}
