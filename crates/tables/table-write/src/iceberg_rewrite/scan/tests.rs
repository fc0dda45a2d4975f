use crate::{ParquetReader, RowFilter, StoredFile};
use arrow::array::{ArrayRef, AsArray, Int64Array, ListArray, RecordBatch};
use arrow::datatypes::Int64Type;
use lakeport_table_read::{Error, MemoryTableStore, TableReader, TableRef};
use lakeport_types::TimestampMs;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use std::cell::Cell;
use std::sync::Arc;

const N_ROWS: i64 = 50_000;

/// Passes the rows with these ids, and counts the batches that it is shown.
struct Ids(&'static [i64], Cell<usize>);

fn ids(rows: &RecordBatch) -> &Int64Array {
    rows["id"].as_primitive()
}

impl RowFilter for Ids {
    fn may_pass(&self, lower: RecordBatch, upper: RecordBatch) -> Result<Vec<bool>, Error> {
        let bounds = ids(&lower)
            .iter()
            .zip(ids(&upper))
            .map(|(lower, upper)| lower.unwrap_or(0)..=upper.unwrap_or(N_ROWS));
        Ok(bounds.map(|range| self.0.iter().any(|id| range.contains(id))).collect())
    }

    fn count(&self, rows: RecordBatch) -> Result<usize, Error> {
        self.1.set(self.1.get() + 1);
        Ok(self.0.iter().filter(|id| ids(&rows).values().contains(id)).count())
    }
}

#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
fn parquet(group_rows: usize, statistics: EnabledStatistics) -> Vec<u8> {
    let lists = (0..N_ROWS).map(|n| (n % 7 > 0).then(|| (n..n + n % 3).map(Some)));
    let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists));
    let rows = RecordBatch::try_from_iter([
        ("list", lists),
        ("id", Arc::new(Int64Array::from_iter_values(0..N_ROWS))),
    ])
    .unwrap();
    let properties = WriterProperties::builder()
        .set_statistics_enabled(statistics)
        .set_data_page_row_count_limit(1_500);
    let mut writer =
        ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties.build())).unwrap();
    for start in (0..rows.num_rows()).step_by(group_rows) {
        writer.write(&rows.slice(start, group_rows.min(rows.num_rows() - start))).unwrap();
        writer.flush().unwrap();
    }
    writer.into_inner().unwrap()
}

#[test]
fn the_batches_that_are_left_are_those_of_a_full_read() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let store = Arc::new(MemoryTableStore::new());
    let reader =
        TableReader::new(store.clone(), Default::default(), runtime.handle().clone()).unwrap();
    let files = reader.files_in(TableRef::new("lake", ""));
    for group_rows in [1_000, 8_192, 20_001, 50_000] {
        for statistics in [EnabledStatistics::Page, EnabledStatistics::None] {
            let bytes = parquet(group_rows, statistics);
            let file =
                StoredFile { key: format!("{group_rows}{statistics:?}"), size: bytes.len() as u64 };
            store.put("lake", &file.key, bytes, TimestampMs(1));
            let read_rows = |filter: Option<&dyn RowFilter>, rows| {
                let mut batches = Vec::new();
                let mut keep = |first, rows| {
                    batches.push((first, rows));
                    Ok(())
                };
                ParquetReader::open(&files, &file)
                    .unwrap()
                    .read(&[0, 1], Some(&[1][..]).zip(filter), rows, &mut keep)
                    .unwrap();
                batches
            };
            let read = |filter: Option<&dyn RowFilter>| read_rows(filter, None);
            let all = read(None);
            let starts = (0..N_ROWS.unsigned_abs()).step_by(group_rows);
            let alone = starts.flat_map(|start| read_rows(None, Some(start..start + 1)));
            let together = read_rows(None, Some(0..u64::MAX));
            assert_eq!(Vec::from_iter(alone), together, "{}", file.key);
            let read_ids = together.iter().flat_map(|(_, rows)| ids(rows).values());
            assert!(read_ids.copied().eq(0..N_ROWS), "{}", file.key);
            for wanted in [&[][..], &[0], &[8_191, 8_192], &[20_001, 49_999], &[40_001]] {
                let filter = Ids(wanted, Cell::new(0));
                let mut expected = all.clone();
                expected
                    .retain(|(_, rows)| wanted.iter().any(|id| ids(rows).values().contains(id)));
                assert_eq!(read(Some(&filter)), expected, "{} {wanted:?}", file.key);
                if statistics == EnabledStatistics::Page {
                    assert!(
                        filter.1.get() <= 2 * expected.len(),
                        "a page lies in at most two batches"
                    );
                }
                if (group_rows, statistics) == (8_192, EnabledStatistics::Page) {
                    assert_eq!(filter.1.get(), expected.len(), "statistics rule out the others");
                }
            }
            let scattered = Ids(&[0, 9_000, 17_000, 25_000, 33_000, 42_000, 49_999], Cell::new(0));
            assert_eq!(
                (read(Some(&scattered)), scattered.1.get()),
                (all, super::MIXED_BATCHES_MAX)
            );
        }
    }
}

#[test]
fn windows_of_any_size_give_the_same_rows_and_read_a_file_about_once() {
    use lakeport_table_read::low_level::{Batches, ParquetFile, Windows};

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let store = Arc::new(MemoryTableStore::new());
    let reader =
        TableReader::new(store.clone(), Default::default(), runtime.handle().clone()).unwrap();
    let files = reader.files_in(TableRef::new("lake", ""));
    let bytes = parquet(20_001, EnabledStatistics::Page);
    let size = bytes.len() as u64;
    store.put("lake", "file", bytes, TimestampMs(1));
    let whole = files.parquet_in("s3://lake/file", size, Windows { bytes: size, number: 1 });
    let whole = whole.unwrap();
    let metadata = super::super::input::read_footer(&whole).unwrap();
    let rows_of = |file: ParquetFile| {
        let batches = Batches::new(file, &metadata, &super::ProjectionMask::all()).unwrap();
        batches.collect::<Result<Vec<_>, _>>().unwrap()
    };
    let expected = rows_of(whole.clone());
    let n_chunks = 2 * metadata.metadata().num_row_groups() as u64;
    for bytes in [1, 700, 4_096, 50_000, 300_000] {
        let windows = Windows { bytes, number: 4 };
        assert!(rows_of(whole.with_windows(windows)) == expected, "{bytes}");
        let before = store.reads();
        assert!(rows_of(whole.with_column_windows(windows, metadata.metadata())) == expected);
        assert!(store.reads() - before <= size / bytes + 2 * n_chunks, "{bytes}");
    }
}
