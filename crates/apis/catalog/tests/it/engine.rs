//! A small engine: it writes to a table of the catalog and reads it, as the large ones do.
#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use crate::support::{World, main_at, new_table};
use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use bytes::Bytes;
use lakeport_iceberg_format::{
    DeletedAs, DeletedRows, EntryStatus, FileContent, ListedManifest, ManifestHead, ManifestList,
    ManifestReader, ManifestWriter, NewDataFile, read_listed_manifests,
};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

const TABLE: &str = "/lake/namespaces/n/tables/t";

/// Ids of the columns of position deletes.
const PATH: i32 = 2_147_483_546;
const POSITION: i32 = 2_147_483_545;

/// The bytes between the blocks of Avro files. Nothing here asks that they differ.
const SYNC: [u8; 16] = [7; 16];

/// The table `n.t`, with the columns `id` and `name`.
pub(crate) struct Table {
    pub(crate) world: World,
}

/// The table at one of its snapshots.
pub(crate) struct State {
    pub(crate) metadata: Value,
    /// Null before the first one.
    pub(crate) snapshot: Value,
    manifests: Vec<ListedManifest>,
}

/// A file of a state.
#[derive(Debug)]
pub(crate) struct Live {
    pub(crate) path: String,
    pub(crate) content: FileContent,
    /// Its sequence number.
    pub(crate) age: i64,
    first_row_id: Option<i64>,
    /// A deletion vector, and its data file.
    vector: Option<(DeletedAs, String)>,
}

/// A row, with its identity and age in tables that keep them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Row {
    pub(crate) id: i64,
    pub(crate) row_id: Option<i64>,
    pub(crate) updated_by: Option<i64>,
}

impl State {
    pub(crate) fn id(&self) -> Option<i64> {
        self.snapshot["snapshot-id"].as_i64()
    }
}

impl Table {
    /// Makes it.
    pub(crate) async fn new(format_version: &str) -> Self {
        Self::in_world(World::new().await, format_version).await
    }

    pub(crate) async fn in_world(world: World, format_version: &str) -> Self {
        let mut table = new_table("t");
        table["properties"] = json!({"format-version": format_version});
        world.post("/lake/namespaces/n/tables", table).await.ok();
        Self { world }
    }

    pub(crate) async fn state(&self) -> State {
        let metadata = self.world.get(TABLE).await.ok()["metadata"].clone();
        let id = metadata["refs"]["main"]["snapshot-id"].as_i64();
        self.at(metadata, id).await
    }

    /// An earlier state, as far as snapshots tell.
    pub(crate) async fn at(&self, metadata: Value, id: Option<i64>) -> State {
        let mut snapshots = metadata["snapshots"].as_array().into_iter().flatten();
        let snapshot = snapshots.find(|s| id.is_some() && s["snapshot-id"].as_i64() == id);
        let snapshot = snapshot.cloned().unwrap_or_default();
        let manifests = match snapshot["manifest-list"].as_str() {
            Some(list) => read_listed_manifests(&*self.read(list).await, 1_000).unwrap(),
            None => Vec::new(),
        };
        State { metadata, snapshot, manifests }
    }

    async fn read(&self, location: &str) -> Bytes {
        let bytes = self.world.read(location).await;
        bytes.unwrap_or_else(|| panic!("{location} is gone"))
    }

    /// Adds rows in a file of their own, however often others are faster.
    pub(crate) async fn append(&self, ids: Range<i64>) {
        let rows = named(ids);
        while !self.commit(&self.state().await, &rows, None).await {}
    }

    /// The same with a file from elsewhere, which does not say which column is which.
    pub(crate) async fn adopt(&self, ids: Range<i64>) {
        let rows = without_ids(&named(ids));
        while !self.commit(&self.state().await, &rows, None).await {}
    }

    /// Deletes all rows with these ids that there are.
    pub(crate) async fn delete(&self, ids: &[i64]) {
        let rows = batch([("id", 1, Arc::new(Int64Array::from(ids.to_vec())))]);
        let content = Some(FileContent::EqualityDeletes);
        while !self.commit(&self.state().await, &rows, content).await {}
    }

    /// Deletes a row by its position.
    pub(crate) async fn delete_one(&self, id: i64) {
        loop {
            let state = self.state().await;
            let (path, position) = self.position_of(&state, id).await;
            let rows = batch([
                ("file_path", PATH, Arc::new(StringArray::from(vec![path]))),
                ("pos", POSITION, Arc::new(Int64Array::from(vec![position]))),
            ]);
            let content = Some(FileContent::PositionDeletes);
            if self.commit(&state, &rows, content).await {
                return;
            }
        }
    }

    async fn position_of(&self, state: &State, id: i64) -> (String, i64) {
        for file in self.files(state).await {
            if file.content == FileContent::Data {
                let rows = self.rows_of(&file.path).await;
                if let Some(at) = numbers(&rows, "id").iter().position(|i| *i == Some(id)) {
                    return (file.path, i64::try_from(at).unwrap());
                }
            }
        }
        panic!("there is no row {id}");
    }

    /// Adds a file to a state, unless there is a newer one.
    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    async fn commit(
        &self,
        state: &State,
        rows: &RecordBatch,
        deletes: Option<FileContent>,
    ) -> bool {
        let metadata = &state.metadata;
        let version = u8::try_from(metadata["format-version"].as_u64().unwrap()).unwrap();
        let number = metadata["last-sequence-number"].as_i64().unwrap() + 1;
        let location = metadata["location"].as_str().unwrap();
        let mut bytes = Vec::new();
        let mut writer = ArrowWriter::try_new(&mut bytes, rows.schema(), None).unwrap();
        writer.write(rows).unwrap();
        writer.close().unwrap();
        let file = NewDataFile {
            path: format!("{location}/data/{number}.parquet"),
            n_records: i64::try_from(rows.num_rows()).unwrap(),
            size: i64::try_from(bytes.len()).unwrap(),
            ..NewDataFile::default()
        };
        self.world.put(&file.path, bytes).await;
        let head = ManifestHead {
            format_version: version,
            has_deletes: deletes.is_some(),
            schema: &metadata["schemas"][0].to_string(),
            schema_id: 0,
            spec_fields: "[]",
            spec_id: 0,
            partition_type: r#"{"type":"record","name":"r102","fields":[]}"#,
            snapshot_id: number,
        };
        let path = format!("{location}/metadata/{number}-m0.avro");
        let (bytes, listed) = manifest(&head, &file, deletes, &path, number);
        self.world.put(&path, bytes).await;

        let mut manifests = state.manifests.clone();
        manifests.push(listed);
        let first_row_id = metadata["next-row-id"].as_i64().unwrap_or(0);
        let next = ListedManifest::give_row_ids(&mut manifests, first_row_id).unwrap();
        let list = ManifestList {
            format_version: version,
            snapshot_id: number,
            parent_id: state.id(),
            sequence_number: number,
        };
        let path = format!("{location}/metadata/snap-{number}.avro");
        let bytes = list.write(&manifests, SYNC).unwrap();
        self.world.put(&path, bytes).await;
        let mut snapshot = json!({
            "snapshot-id": number, "sequence-number": number, "schema-id": 0,
            "timestamp-ms": metadata["last-updated-ms"], "manifest-list": path,
            "summary": totals(&manifests, deletes),
        });
        if let Some(parent) = state.id() {
            snapshot["parent-snapshot-id"] = parent.into();
        }
        if version >= 3 {
            snapshot["first-row-id"] = first_row_id.into();
            snapshot["added-rows"] = (next - first_row_id).into();
        }
        let updates = json!([
            {"action": "add-snapshot", "snapshot": snapshot},
            {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": number},
        ]);
        let answer = self.world.commit("t", main_at(state.id()), updates).await;
        if answer.status != 409 {
            answer.ok();
        }
        answer.status == 200
    }

    /// The live files of a state.
    pub(crate) async fn files(&self, state: &State) -> Vec<Live> {
        let mut files = Vec::new();
        for listed in &state.manifests {
            let manifest = &listed.manifest;
            let bytes = self.read(&manifest.path).await;
            let mut reader = ManifestReader::open(&bytes[..], manifest).unwrap();
            while let Some(entry) = reader.next_entry().unwrap() {
                if entry.is_live() {
                    files.push(Live {
                        path: entry.file.path.to_owned(),
                        content: entry.file.content,
                        age: entry.sequence_number,
                        first_row_id: entry.file.first_row_id,
                        vector: entry
                            .file
                            .vector
                            .zip(entry.file.referenced_data_file.map(Into::into)),
                    });
                }
            }
        }
        files
    }

    /// The rows that a reader finds, sorted.
    pub(crate) async fn rows(&self, state: &State) -> Vec<Row> {
        let files = self.files(state).await;
        // With the youngest of their deletes.
        let mut positions: HashMap<(String, i64), i64> = HashMap::new();
        let mut ids: BTreeMap<i64, i64> = BTreeMap::new();
        for file in files.iter().filter(|f| f.content != FileContent::Data) {
            if let Some((blob, data)) = &file.vector {
                let [start, len] = [blob.offset, blob.len].map(|n| usize::try_from(n).unwrap());
                let rows =
                    DeletedRows::from_blob(&self.read(&file.path).await[start..][..len]).unwrap();
                positions
                    .extend(rows.iter().map(|at| ((data.clone(), at.cast_signed()), file.age)));
                continue;
            }
            let rows = self.rows_of(&file.path).await;
            if file.content == FileContent::EqualityDeletes {
                for id in numbers(&rows, "id").into_iter().flatten() {
                    let age = ids.entry(id).or_default();
                    *age = file.age.max(*age);
                }
                continue;
            }
            let paths = rows.column_by_name("file_path").unwrap();
            let paths = paths.as_string::<i32>().iter().flatten();
            for (path, position) in paths.zip(numbers(&rows, "pos").into_iter().flatten()) {
                let age = positions.entry((path.to_owned(), position)).or_default();
                *age = file.age.max(*age);
            }
        }
        let mut found = Vec::new();
        for file in files.iter().filter(|f| f.content == FileContent::Data) {
            let rows = self.rows_of(&file.path).await;
            let own = |name| numbers(&rows, name);
            let [row_ids, ages] = ["_row_id", "_last_updated_sequence_number"].map(own);
            for (id, at) in numbers(&rows, "id").into_iter().flatten().zip(0_i64..) {
                let by_position = positions.get(&(file.path.clone(), at));
                let is_deleted = by_position.is_some_and(|age| *age >= file.age)
                    || ids.get(&id).is_some_and(|age| *age > file.age);
                let at_position = |column: &[Option<i64>]| {
                    let index = usize::try_from(at).unwrap();
                    column.get(index).copied().flatten()
                };
                let inherited = file.first_row_id.map(|first| first + at);
                if !is_deleted {
                    found.push(Row {
                        id,
                        row_id: at_position(&row_ids).or(inherited),
                        updated_by: at_position(&ages).or(inherited.map(|_| file.age)),
                    });
                }
            }
        }
        found.sort_unstable();
        found
    }

    async fn rows_of(&self, path: &str) -> RecordBatch {
        let reader = ParquetRecordBatchReaderBuilder::try_new(self.read(path).await).unwrap();
        let mut batches = reader.with_batch_size(10_000).build().unwrap();
        let rows = batches.next().unwrap().unwrap();
        assert!(batches.next().is_none(), "more rows than tests have");
        rows
    }
}

fn named(ids: Range<i64>) -> RecordBatch {
    let names = ids.clone().map(|id| format!("n{id}"));
    batch([
        ("id", 1, Arc::new(Int64Array::from_iter_values(ids))),
        ("name", 2, Arc::new(StringArray::from_iter_values(names))),
    ])
}

fn without_ids(rows: &RecordBatch) -> RecordBatch {
    let schema = rows.schema();
    let fields = schema.fields().iter();
    let fields = fields.map(|field| Field::clone(field).with_metadata(HashMap::new()));
    let schema = Schema::new(fields.collect::<Vec<_>>());
    RecordBatch::try_new(Arc::new(schema), rows.columns().to_vec()).unwrap()
}

/// Columns with their names and ids.
fn batch<const N: usize>(columns: [(&str, i32, ArrayRef); N]) -> RecordBatch {
    let field = |name: &str, id: i32, kind: &DataType| {
        let id = ("PARQUET:field_id".to_owned(), id.to_string());
        Field::new(name, kind.clone(), true).with_metadata(std::collections::HashMap::from([id]))
    };
    let fields = columns.iter().map(|(n, id, c)| field(n, *id, c.data_type()));
    let schema = Schema::new(fields.collect::<Vec<_>>());
    let columns = columns.into_iter().map(|(_, _, column)| column).collect();
    RecordBatch::try_new(Arc::new(schema), columns).unwrap()
}

/// A column of numbers; nothing, if there is none of this name.
fn numbers(rows: &RecordBatch, name: &str) -> Vec<Option<i64>> {
    let column = rows.column_by_name(name);
    column.map_or_else(Vec::new, |c| c.as_primitive::<Int64Type>().iter().collect())
}

/// A manifest that adds one file.
fn manifest(
    head: &ManifestHead<'_>,
    file: &NewDataFile,
    deletes: Option<FileContent>,
    path: &str,
    number: i64,
) -> (Vec<u8>, ListedManifest) {
    let mut writer = ManifestWriter::new(head, SYNC).unwrap();
    writer.add(file, &[], Some(number));
    let (bytes, listed) = writer.finish(path.to_owned(), number);
    let Some(content) = deletes else {
        return (bytes, listed);
    };
    let mut reader = ManifestReader::open(&bytes[..], &listed.manifest).unwrap();
    let mut writer = ManifestWriter::new(head, SYNC).unwrap();
    while let Some(mut entry) = reader.next_entry().unwrap() {
        entry.status = EntryStatus::Existing;
        entry.file.content = content;
        if content == FileContent::EqualityDeletes {
            entry.file.equality_ids = vec![1];
        }
        writer.keep(&entry);
    }
    writer.finish(path.to_owned(), number)
}

/// What engines say of a table in its snapshots.
fn totals(manifests: &[ListedManifest], deletes: Option<FileContent>) -> Value {
    let total = |has_deletes: bool, number: fn(&ListedManifest) -> [i64; 3]| {
        let manifests = manifests.iter();
        let counted = manifests.filter(|m| m.manifest.has_deletes == has_deletes);
        let live = counted.map(|m| number(m)[0] + number(m)[1]);
        live.sum::<i64>().to_string()
    };
    json!({
        "operation": if deletes.is_some() { "delete" } else { "append" },
        "total-data-files": total(false, |m| m.counts.unwrap().files),
        "total-records": total(false, |m| m.counts.unwrap().rows),
        "total-delete-files": total(true, |m| m.counts.unwrap().files),
    })
}
