//! Writes manifests with added, existing and deleted entries.
//!
//! An entry from another manifest keeps its metrics, and its partition tuple byte for byte. After a type promotion,
//! tuples of one spec can have different Avro types, so each manifest is for one partition type.

use super::avro_schemas;
use super::entry::{DataFile, DeletedAs, Entry, EntryStatus, FileContent};
use super::list::{ListedManifest, ManifestCounts, ManifestFile};
use super::write::NewDataFile;
use crate::avro::{ContainerWriter, Schema, write_bytes, write_items, write_long, write_optional};
use crate::file_error::FileError;

/// The value that Iceberg's Java library writes for a field that format version 1 requires and nobody reads.
const V1_BLOCK_BYTES: i64 = 64 * 1024 * 1024;

/// The metadata of a manifest, which holds for all of its entries.
#[derive(Clone, Copy, Debug)]
pub struct ManifestHead<'a> {
    pub format_version: u8,
    pub has_deletes: bool,
    pub schema: &'a str,
    pub schema_id: i32,
    /// The fields of the partition spec, as JSON.
    pub spec_fields: &'a str,
    pub spec_id: i32,
    /// The Avro type of its partition tuples: see [`crate::ManifestReader::partition_type`].
    pub partition_type: &'a str,
    /// The snapshot that adds it.
    pub snapshot_id: i64,
}

pub struct ManifestWriter {
    container: ContainerWriter,
    /// Entries with status `DELETED`. They are written last, where they don't affect row id inheritance.
    deleted: Vec<Vec<u8>>,
    format_version: u8,
    /// The Avro schema of partition tuples.
    partitions: Schema,
    counts: ManifestCounts,
    min_sequence_number: Option<i64>,
    listed: ManifestFile,
    /// The snapshot id of `ADDED` entries, or `None` if they inherit it.
    added_by: Option<i64>,
}

impl ManifestWriter {
    /// An empty manifest. `sync` is the Avro sync marker: random, and new for each file.
    pub fn new(head: &ManifestHead<'_>, sync: [u8; 16]) -> Result<Self, FileError> {
        Self::with_metadata(head, sync, &[])
    }

    /// Begins a manifest with further keys and values in its Avro header.
    pub fn with_metadata(
        head: &ManifestHead<'_>,
        sync: [u8; 16],
        more: &[(&str, &str)],
    ) -> Result<Self, FileError> {
        let partitions = Schema::parse(head.partition_type.as_bytes())
            .map_err(|error| FileError::invalid(format!("invalid partition type: {error}")))?;
        let [schema_id, spec_id] = [head.schema_id, head.spec_id].map(|id| id.to_string());
        let format_version = head.format_version.to_string();
        let content = if head.has_deletes { "deletes" } else { "data" };
        let metadata = [
            ("schema", head.schema),
            ("schema-id", &schema_id),
            ("partition-spec", head.spec_fields),
            ("partition-spec-id", &spec_id),
            ("format-version", &format_version),
            ("content", content),
        ];
        let schema = avro_schemas::manifest_entry(head.format_version, head.partition_type);
        Ok(Self {
            container: ContainerWriter::new(&schema, &[&metadata[..], more].concat(), sync),
            deleted: Vec::new(),
            format_version: head.format_version,
            partitions,
            counts: ManifestCounts::default(),
            min_sequence_number: None,
            added_by: Some(head.snapshot_id),
            listed: ManifestFile {
                spec_id: Some(head.spec_id),
                has_deletes: head.has_deletes,
                added_snapshot_id: Some(head.snapshot_id),
                ..ManifestFile::default()
            },
        })
    }

    /// Leaves the snapshot id of later `ADDED` entries to the manifest list, so that several snapshots can each add the
    /// manifest. It has no effect in format version 1, which requires the id.
    pub fn inherit_snapshot_id(&mut self) {
        if self.format_version >= 2 {
            self.added_by = None;
        }
    }

    /// The approximate size so far, in bytes.
    pub fn len(&self) -> usize {
        self.container.len() + self.deleted.iter().map(Vec::len).sum::<usize>()
    }

    pub fn is_empty(&self) -> bool {
        self.counts.files == [0; 3]
    }

    /// Writes an entry with status `EXISTING`.
    pub fn keep(&mut self, entry: &Entry<'_>) {
        self.carry_over(entry, EntryStatus::Existing, entry.snapshot_id);
    }

    /// Writes an entry as `ADDED` by this manifest's snapshot, with its own sequence numbers.
    pub fn add_again(&mut self, entry: &Entry<'_>) {
        self.carry_over(entry, EntryStatus::Added, self.added_by);
    }

    /// Writes the file of an entry as [`Self::add`] writes a new one that inherits its sequence numbers.
    pub fn add_as_new(&mut self, entry: &Entry<'_>) {
        let head = EntryFields {
            status: EntryStatus::Added,
            snapshot_id: self.added_by,
            sequence_number: None,
            file_sequence_number: None,
        };
        self.count(head, &entry.file);
        let version = self.format_version;
        self.container.add(|out| write_entry(out, version, head, &entry.file));
    }

    fn carry_over(&mut self, entry: &Entry<'_>, status: EntryStatus, snapshot_id: Option<i64>) {
        let head = EntryFields {
            status,
            snapshot_id,
            sequence_number: Some(entry.sequence_number),
            file_sequence_number: Some(entry.file_sequence_number),
        };
        self.count(head, &entry.file);
        let version = self.format_version;
        self.container.add(|out| write_entry(out, version, head, &entry.file));
    }

    /// Writes an entry with status `DELETED`.
    pub fn remove(&mut self, entry: &Entry<'_>) {
        let head = EntryFields {
            status: EntryStatus::Deleted,
            snapshot_id: self.listed.added_snapshot_id,
            sequence_number: Some(entry.sequence_number),
            file_sequence_number: Some(entry.file_sequence_number),
        };
        self.count(head, &entry.file);
        let mut deleted = Vec::new();
        write_entry(&mut deleted, self.format_version, head, &entry.file);
        self.deleted.push(deleted);
    }

    /// Writes an entry with status `ADDED`. `partition` is encoded as [`DataFile::raw_partition`] returns it.
    /// `sequence_number` is the data sequence number; without one, the entry inherits the snapshot's.
    pub fn add(&mut self, file: &NewDataFile, partition: &[u8], sequence_number: Option<i64>) {
        let head = EntryFields {
            status: EntryStatus::Added,
            snapshot_id: self.added_by,
            sequence_number,
            file_sequence_number: None,
        };
        let file = DataFile::of_new(file, &self.partitions, partition);
        let version = self.format_version;
        self.container.add(|out| write_entry(out, version, head, &file));
        let n_rows = number(file.n_records);
        self.count_one(head, n_rows);
    }

    /// The same for position deletes of the one data file `referenced`: a Parquet file, or a `vector` in a Puffin file.
    pub fn add_deletes(
        &mut self,
        file: &NewDataFile,
        referenced: &str,
        vector: Option<DeletedAs>,
        partition: &[u8],
        sequence_number: i64,
    ) {
        let head = EntryFields {
            status: EntryStatus::Added,
            snapshot_id: self.added_by,
            sequence_number: Some(sequence_number),
            file_sequence_number: None,
        };
        self.count_one(head, file.n_records);
        let mut file = DataFile::of_new(file, &self.partitions, partition);
        file.content = FileContent::PositionDeletes;
        (file.referenced_data_file, file.vector) = (Some(referenced), vector);
        if vector.is_some() {
            file.format = "PUFFIN";
        }
        let version = self.format_version;
        self.container.add(|out| write_entry(out, version, head, &file));
    }

    fn count(&mut self, head: EntryFields, file: &DataFile<'_>) {
        self.count_one(head, number(file.n_records));
    }

    fn count_one(&mut self, head: EntryFields, n_rows: i64) {
        let at = match head.status {
            EntryStatus::Added => 0,
            EntryStatus::Existing => 1,
            EntryStatus::Deleted => 2,
        };
        self.counts.files[at] += 1;
        self.counts.rows[at] = self.counts.rows[at].saturating_add(n_rows);
        if head.status != EntryStatus::Deleted {
            let known = self.min_sequence_number.unwrap_or(i64::MAX);
            let own = head.sequence_number.unwrap_or(i64::MAX);
            self.min_sequence_number = Some(known.min(own));
        }
    }

    /// The bytes of the manifest, and its `manifest_file` at `path` for a snapshot with this sequence number.
    pub fn finish(mut self, path: String, sequence_number: i64) -> (Vec<u8>, ListedManifest) {
        for deleted in std::mem::take(&mut self.deleted) {
            self.container.add(|out| out.extend_from_slice(&deleted));
        }
        let bytes = self.container.finish();
        let [added, existing, _] = self.counts.files;
        let listed = ListedManifest {
            manifest: ManifestFile {
                path,
                sequence_number,
                n_live_files: u64::try_from(added + existing).ok(),
                ..self.listed
            },
            len: i64::try_from(bytes.len()).unwrap_or(i64::MAX),
            min_sequence_number: self
                .min_sequence_number
                .map_or(sequence_number, |min| min.min(sequence_number)),
            counts: Some(self.counts),
            partitions: None,
        };
        (bytes, listed)
    }
}

/// The fields of a manifest entry other than `data_file`.
#[derive(Clone, Copy)]
struct EntryFields {
    status: EntryStatus,
    snapshot_id: Option<i64>,
    sequence_number: Option<i64>,
    file_sequence_number: Option<i64>,
}

/// Avro has no unsigned integers. No real count or size exceeds a `long`.
fn number(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn write_entry(out: &mut Vec<u8>, format_version: u8, head: EntryFields, file: &DataFile<'_>) {
    write_long(
        out,
        match head.status {
            EntryStatus::Existing => 0,
            EntryStatus::Added => 1,
            EntryStatus::Deleted => 2,
        },
    );
    if format_version == 1 {
        write_long(out, head.snapshot_id.unwrap_or_default());
    } else {
        for number in [head.snapshot_id, head.sequence_number, head.file_sequence_number] {
            write_optional(out, number, write_long);
        }
    }
    write_file(out, format_version, file);
}

fn write_file(out: &mut Vec<u8>, format_version: u8, file: &DataFile<'_>) {
    if format_version >= 2 {
        write_long(out, file.content.number());
    }
    write_bytes(out, file.path.as_bytes());
    write_bytes(out, file.format.as_bytes());
    out.extend_from_slice(file.raw_partition());
    write_long(out, number(file.n_records));
    write_long(out, number(file.size));
    if format_version == 1 {
        write_long(out, V1_BLOCK_BYTES);
    }
    for numbers in [&file.column_sizes, &file.value_counts, &file.null_counts, &file.nan_counts] {
        write_by_column(out, numbers, |out, number| write_long(out, *number));
    }
    for bounds in [&file.lower_bounds, &file.upper_bounds] {
        write_by_column(out, bounds, |out, bound| write_bytes(out, bound));
    }
    // No `key_metadata`.
    out.push(0);
    let offsets = (!file.split_offsets.is_empty()).then_some(&file.split_offsets);
    write_optional(out, offsets, |out, offsets| {
        write_items(out, offsets, |out, offset| write_long(out, *offset));
    });
    let columns = (!file.equality_ids.is_empty()).then_some(&file.equality_ids);
    if format_version >= 2 {
        write_optional(out, columns, |out, columns| {
            write_items(out, columns, |out, column| write_long(out, (*column).into()));
        });
    }
    write_optional(out, file.sort_order_id, |out, id| write_long(out, id.into()));
    let referenced = file.referenced_data_file.map(str::as_bytes);
    if format_version >= 2 {
        write_optional(out, referenced, write_bytes);
    }
    if format_version >= 3 {
        write_optional(out, file.first_row_id, write_long);
        let vector = file.vector;
        write_optional(out, vector.map(|v| number(v.offset)), write_long);
        write_optional(out, vector.map(|v| number(v.len)), write_long);
    }
}

/// A map from field ids; null if it is empty.
fn write_by_column<T>(
    out: &mut Vec<u8>,
    columns: &[(i32, T)],
    mut write: impl FnMut(&mut Vec<u8>, &T),
) {
    let known = (!columns.is_empty()).then_some(columns);
    write_optional(out, known, |out, columns| {
        write_items(out, columns, |out, (id, value)| {
            write_long(out, (*id).into());
            write(out, value);
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ManifestList, ManifestReader, read_listed_manifests};

    const PARTITIONS: &str = r#"{"type":"record","name":"r102","fields":[{"name":"day","type":["null","int"],"field-id":1000}]}"#;

    fn head(format_version: u8) -> ManifestHead<'static> {
        ManifestHead {
            format_version,
            has_deletes: false,
            schema: "{}",
            schema_id: 0,
            spec_fields: "[]",
            spec_id: 3,
            partition_type: PARTITIONS,
            snapshot_id: 7,
        }
    }

    fn new_file(name: &str, n_records: i64) -> NewDataFile {
        NewDataFile {
            path: name.to_owned(),
            n_records,
            size: 100,
            split_offsets: vec![4, 50],
            sort_order_id: Some(1),
            ..NewDataFile::default()
        }
    }

    /// Everything that is known of each file, as text, in the order of the manifest.
    fn read(bytes: &[u8], listed: &ListedManifest) -> Vec<String> {
        let mut reader = ManifestReader::open(bytes, &listed.manifest).unwrap();
        let mut found = Vec::new();
        while let Some(entry) = reader.next_entry().unwrap() {
            let Entry { status, snapshot_id, sequence_number, file_sequence_number, file } = entry;
            let numbers = (snapshot_id, sequence_number, file_sequence_number);
            let partition = file.partition().unwrap();
            let rest = (&file.split_offsets, file.sort_order_id, file.first_row_id);
            let path = file.path;
            found.push(format!("{path} {status:?} {numbers:?} {partition:?} {rest:?}"));
        }
        found
    }

    #[test]
    fn files_move_from_one_manifest_to_another() {
        let mut writer = ManifestWriter::new(&head(3), [1; 16]).unwrap();
        for (name, rows) in [("a", 10), ("b", 20), ("c", 30)] {
            // The fifth day.
            writer.add(&new_file(name, rows), &[2, 10], Some(4));
        }
        let (first, mut listed) = writer.finish("m1".to_owned(), 5);
        listed.manifest.first_row_id = Some(1_000);
        let before = read(&first, &listed);
        assert_eq!(before.len(), 3);
        assert!(before[2].contains("c Added (Some(7), 4, 5)"), "{before:?}");
        assert!(before[2].ends_with("([4, 50], Some(1), Some(1030))"), "{before:?}");

        let second = ManifestHead { snapshot_id: 8, ..head(3) };
        let mut reader = ManifestReader::open(&first[..], &listed.manifest).unwrap();
        assert_eq!(reader.partition_type().unwrap(), PARTITIONS);
        let mut writer = ManifestWriter::new(&second, [2; 16]).unwrap();
        while let Some(entry) = reader.next_entry().unwrap() {
            match entry.file.path {
                "a" => writer.remove(&entry),
                _ => writer.keep(&entry),
            }
        }
        writer.add(&new_file("d", 5), &[2, 10], Some(4));
        let (second, mut listed) = writer.finish("m2".to_owned(), 6);
        listed.manifest.first_row_id = Some(2_000);
        let after = read(&second, &listed);
        let same = |at: usize| before[at].replace("Added", "Existing");
        assert_eq!(after[..2], [same(1), same(2)]);
        assert!(after[2].starts_with("d Added (Some(8), 4, 6)"), "{after:?}");
        assert!(after[2].ends_with("Some(2000))"), "{after:?}");
        assert!(after[3].starts_with("a Deleted (Some(8), 4, 5)"), "{after:?}");
        let counts = ManifestCounts { files: [1, 2, 1], rows: [5, 50, 10] };
        assert_eq!(listed.counts, Some(counts));
        assert_eq!((listed.min_sequence_number, listed.manifest.spec_id), (4, Some(3)));
    }

    #[test]
    fn entries_inherit_the_snapshot_id_from_format_version_2() {
        for (version, expected) in [(1, "(Some(7),"), (2, "(Some(8),")] {
            let mut writer = ManifestWriter::new(&head(version), [1; 16]).unwrap();
            writer.inherit_snapshot_id();
            writer.add(&new_file("a", 10), &[0], None);
            let (bytes, mut listed) = writer.finish("m".to_owned(), 5);
            listed.manifest.added_snapshot_id = Some(8);
            assert!(read(&bytes, &listed)[0].contains(expected), "version {version}");
        }
    }

    #[test]
    fn lists_are_taken_over() {
        let made = [2, 3].map(|version| {
            let mut writer = ManifestWriter::new(&head(version), [1; 16]).unwrap();
            writer.add(&new_file("a", 10), &[0], None);
            let (_, listed) = writer.finish(format!("m{version}"), 5);
            listed
        });
        let list = ManifestList {
            format_version: 3,
            snapshot_id: 9,
            parent_id: Some(7),
            sequence_number: 6,
        };
        let mut manifests = made.to_vec();
        assert_eq!(ListedManifest::give_row_ids(&mut manifests, 100).unwrap(), 120);
        let bytes = list.write(&manifests, [3; 16]).unwrap();
        let read = read_listed_manifests(&bytes[..], 9).unwrap();
        assert_eq!(read, manifests);
        // Manifests that have a first row id keep it.
        let mut read = read;
        assert_eq!(ListedManifest::give_row_ids(&mut read, 500).unwrap(), 500);
        assert_eq!(read[1].manifest.first_row_id, Some(110));
    }
}
