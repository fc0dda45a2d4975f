//! Rows of data files whose columns the table has to tell.

use super::*;
use crate::reader::{Settings, TableReader};
use crate::store::MemoryTableStore;
use crate::table_ref::TableRef;
use arrow::array::{Int64Array, RecordBatch, StringArray};
use lakeport_iceberg_format::{Json, PartitionKey};
use lakeport_types::TimestampMs;
use parquet::arrow::ArrowWriter;
use proptest::collection::vec;
use proptest::{prop_assert_eq, proptest};
use tokio::runtime::Runtime;

const ID: i32 = 1;
const REGION: i32 = 2;

/// A table's folder without a table.
struct Folder {
    store: Arc<MemoryTableStore>,
    files: Files,
    _runtime: Runtime,
}

impl Folder {
    fn new() -> Self {
        let runtime = Runtime::new().unwrap();
        let store = Arc::new(MemoryTableStore::new());
        let reader = TableReader::new(store.clone(), Settings::default(), runtime.handle().clone());
        let files = reader.unwrap().files_in(TableRef::new("lake", "t"));
        Self { files, store, _runtime: runtime }
    }

    /// Writes a file without ids of columns, and returns its size.
    #[expect(clippy::disallowed_methods, reason = "imitates another writer")]
    fn write(&self, name: &str, columns: Vec<(&str, ArrayRef)>) -> u64 {
        let batch = RecordBatch::try_from_iter(columns).unwrap();
        let mut bytes = Vec::new();
        let mut writer = ArrowWriter::try_new(&mut bytes, batch.schema(), None).unwrap();
        writer.write(&batch).unwrap();
        writer.close().unwrap();
        let size = bytes.len() as u64;
        let key = format!("t/{name}");
        self.store.put("lake", &key, bytes, TimestampMs(1));
        size
    }
}

fn numbers(numbers: &[i64]) -> ArrayRef {
    Arc::new(Int64Array::from(numbers.to_vec()))
}

fn texts(texts: &[&str]) -> ArrayRef {
    Arc::new(StringArray::from(texts.to_vec()))
}

/// What the table knows, with the region of all rows where a file lacks it.
fn told<'a>(mapping: Option<&'a NameMapping>, region: Option<&str>) -> Told<'a> {
    let region = region.map(|region| (REGION, texts(&[region])));
    Told { mapping, values: region.into_iter().collect() }
}

#[test]
fn files_that_do_not_name_their_columns() {
    let folder = Folder::new();
    let key = |kind, has_default| KeyColumn { kind, has_default };
    let columns = KeyColumns::from([
        (ID, key(SimpleType::Long, false)),
        (REGION, key(SimpleType::String, true)),
    ]);
    let compared = BTreeSet::from([ID, REGION]);
    let json = r#"[{"field-id": 1, "names": ["id", "nr"]}, {"field-id": 2, "names": ["region"]}]"#;
    let mapping = NameMapping::read(&Json::parse(json.as_bytes()).unwrap()).unwrap();

    let deleted_regions = texts(&["emea", "apac"]);
    let deletes = vec![("id", numbers(&[1, 3])), ("region", deleted_regions)];
    let size = folder.write("deletes", deletes);
    let uri = "s3://lake/t/deletes";
    let all = told(Some(&mapping), None);
    let keys = KeyFile {
        uri,
        size,
        is_delete_file: true,
        compared: &compared,
        columns: &columns,
        told: &all,
        settled: &[],
    };
    let mut deleted = DeletedKeys::empty(Arc::default());
    deleted.kinds = keys.read_in_worker(&folder.files, |key| deleted.add(key, 2)).unwrap();

    let ids = || ("nr", numbers(&[1, 2, 3]));
    let find = |data: Vec<(&str, ArrayRef)>, told: &Told<'_>| {
        let target = DeleteTarget {
            uri: "s3://lake/t/data",
            size: folder.write("data", data),
            n_records: 3,
            sequence_number: 1,
            spec_id: 0,
            partition: PartitionKey::default(),
        };
        let found = deleted.find_in(&folder.files, &target, &compared, &columns, told);
        let by_worker = deleted.find_by_worker(&folder.files, &target, &compared, &columns, told);
        assert_eq!(by_worker.map(|found| found.rows), found);
        found.map(|rows| rows.iter().collect::<Vec<u64>>())
    };
    let regions = || ("region", texts(&["emea", "emea", "apac"]));
    assert_eq!(find(vec![ids(), regions()], &all), Ok(vec![0, 2]));
    let unknown = find(vec![ids(), regions()], &told(None, None));
    assert!(matches!(unknown, Err(Error::Unsupported { .. })));

    // A column that the file lacks has the value of its partition, or its default.
    let emea = told(Some(&mapping), Some("emea"));
    assert_eq!(find(vec![ids()], &emea), Ok(vec![0]));
    let unknown = find(vec![ids()], &all);
    assert!(matches!(unknown, Err(Error::Unsupported { .. })));

    // What the partition says comes before what is in the file.
    let others = mapping.without(&|id| id == REGION);
    let apac = told(Some(&others), Some("apac"));
    assert_eq!(find(vec![ids(), regions()], &apac), Ok(vec![2]));
}

proptest! {
    #[test]
    fn each_row_has_the_first_sequence_number_that_deletes_it(
        deletions in vec((0..8_i64, 0..6_u8), 0..40),
        keys in vec(0..7_u8, 0..12),
        age in 0..8_i64,
        since in 0..9_i64,
    ) {
        let mut deletions = deletions;
        deletions.sort_unstable_by(|a, b| b.cmp(a));
        let mut deleted = DeletedKeys::empty(Arc::default());
        deleted.since = since;
        for (number, key) in &deletions {
            deleted.add(&[*key], *number).unwrap();
        }
        let mut search = Search { deleted: &deleted, age, n_rows: 0, found: Found::default() };
        let mut expected = Found::default();
        for (position, key) in (0..).zip(keys) {
            search.add(&[key]).unwrap();
            let own = deletions.iter().filter(|(number, other)| *other == key && *number > age);
            match own.map(|(number, _)| *number).min() {
                Some(number) if number <= since => expected.rows.insert(position),
                Some(sequence_number) => {
                    expected.later.push(LaterRow { position, sequence_number });
                }
                None => {}
            }
        }
        prop_assert_eq!(search.found, expected);
    }
}
