use super::*;
use crate::iceberg_rewrite::RewriteMode;
use arrow::array::StringArray;
use lakeport_iceberg_format::TableMetadata;
use lakeport_table_read::low_level::{Cancel, DeleteIndex, key_columns};
use lakeport_table_read::{MemoryTableStore, ReadOnlyStore, TableRef};
use std::collections::HashSet;
use tokio::runtime::Runtime;

/// A table that came from Hive was divided by region, which stands in no file. Flink deleted rows by id and region. Then
/// the table was no longer divided so, and the column was dropped: the rows must not come back.
#[test]
fn deleted_by_a_column_that_was_dropped() {
    let json = r#"{"format-version": 2, "table-uuid": "00000000-0000-0000-0000-000000000001", "location": "s3://lake/t",
        "last-sequence-number": 0, "last-updated-ms": 0, "last-column-id": 2, "current-schema-id": 1, "schemas": [
            {"type": "struct", "schema-id": 0, "fields": [
                {"id": 1, "name": "id", "required": false, "type": "long"},
                {"id": 2, "name": "region", "required": false, "type": "string"}]},
            {"type": "struct", "schema-id": 1, "fields": [
                {"id": 1, "name": "id", "required": false, "type": "long"}]}],
        "default-spec-id": 1, "last-partition-id": 1000, "partition-specs": [
            {"spec-id": 0, "fields": [{"source-id": 2, "field-id": 1000, "name": "region", "transform": "identity"}]},
            {"spec-id": 1, "fields": []}]}"#;
    let table = TableMetadata::parse(json.as_bytes()).unwrap();
    let emea = [&[1][..], &4_u64.to_le_bytes(), b"emea"].concat();
    let file = SurveyedFile {
        uri: "s3://lake/t/1.parquet".into(),
        size: 1,
        n_records: 1,
        sequence_number: 1,
        spec_id: 0,
        partition: PartitionKey::from_bytes(emea),
        manifest: "m".into(),
        is_due: false,
        needs_repair: false,
        is_misplaced: false,
        first_row_id: None,
        sort_order_id: None,
    };
    let survey = Survey {
        snapshot_id: 1,
        sequence_number: 1,
        manifests: HashSet::new(),
        files: Vec::new(),
        has_more: false,
        deletes: DeleteIndex::default(),
        columns: key_columns(&table),
        mapping: None,
        names: HashMap::new(),
        mode: RewriteMode::Compact,
        skipped: Default::default(),
        others: Default::default(),
        table: Arc::new(table),
    };
    let runtime = Runtime::new().unwrap();
    let files = Files {
        store: ReadOnlyStore::new(Arc::new(MemoryTableStore::new())),
        handle: runtime.handle().clone(),
        table: TableRef::new("lake", "t"),
        cancel: Cancel::default(),
        cache: None,
    };
    let inputs = Inputs::new(&files, &survey).unwrap();
    let lacking = inputs.lacking(&file).unwrap();
    let emea: ArrayRef = Arc::new(StringArray::from(vec!["emea"]));
    assert_eq!(inputs.value_of_all(&lacking, 2), Some(emea));
}
