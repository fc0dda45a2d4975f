//! Data files of the same tables, written again: their rows stay as they are.
#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::recipient::{Rows, expected, selected};
use super::story::Lake;
use arrow::compute::SortOptions;
use bytes::Bytes;
use lakeport_iceberg_format::{PartitionKey, TableMetadata};
use lakeport_table_read::{Error, TableRef};
use lakeport_table_write::{
    FileIo, RewriteMode, RewriteOptions, Rewritten, Selection, Survey, SurveyedFile, rewrite_files,
    survey_files,
};
use lakeport_types::TimestampMs;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use serde_json::json;
use std::collections::{BTreeMap, HashSet};
use std::io::Read;
use std::sync::Arc;

fn key_of(uri: &str) -> &str {
    uri.strip_prefix("s3://lake/").unwrap()
}

fn folder(location: &str) -> TableRef {
    TableRef::new("lake", key_of(location))
}

fn options(location: &str, name: &str, bytes_max: u64) -> RewriteOptions {
    RewriteOptions {
        bytes_max,
        folder: format!("{location}/data"),
        name: name.to_owned(),
        sort_bytes_max: usize::MAX,
        progress: Arc::new(|_| ()),
    }
}

/// Looks at the last version of a table.
async fn survey(lake: &Lake, name: &str) -> Arc<Survey> {
    survey_with(lake, name, &metadata(lake, name)).await
}

/// The same as if this were its metadata.
async fn survey_with(lake: &Lake, name: &str, metadata: &[u8]) -> Arc<Survey> {
    let location = lake.story(name).last().location;
    let table = Arc::new(TableMetadata::parse(metadata).unwrap());
    let selection = Selection {
        mode: RewriteMode::Compact,
        small_bytes: u64::MAX,
        takes_any_delete: false,
        footers: None,
        run: "new".to_owned(),
    };
    let survey = survey_files(&lake.reader, &folder(&location), table, selection).await;
    survey.unwrap().unwrap()
}

fn metadata(lake: &Lake, name: &str) -> Bytes {
    let state = lake.story(name).last();
    let mut text = lake.store.get("lake", key_of(&state.metadata_location)).unwrap();
    if state.metadata_location.contains(".gz.") {
        let mut plain = Vec::new();
        let mut unpacked = flate2::read::GzDecoder::new(&text[..]);
        unpacked.read_to_end(&mut plain).unwrap();
        text = plain.into();
    }
    text
}

/// Writes all files of a table again, partition by partition, and reads these columns of the new ones.
async fn rewrite(name: &str, bytes_max: u64, columns: &[&str]) -> (usize, Rows) {
    let lake = Lake::new();
    let location = lake.story(name).last().location;
    let mut survey = survey(&lake, name).await;
    // A single file of a partition would have nothing to win.
    let files = &mut Arc::get_mut(&mut survey).unwrap().files;
    files.iter_mut().for_each(|file| file.is_due = true);
    let mut partitions: BTreeMap<(i32, PartitionKey), Vec<usize>> = BTreeMap::new();
    for (at, file) in survey.files.iter().enumerate() {
        let partition = (file.spec_id, file.partition.clone());
        partitions.entry(partition).or_default().push(at);
    }
    let mut new = Vec::new();
    for (n, files) in partitions.into_values().enumerate() {
        let options = options(&location, &format!("new-{n}"), bytes_max);
        let folder = folder(&location);
        let store = Arc::new(FileIo::new(lake.store.clone()));
        let written = rewrite_files(&lake.reader, &folder, &survey, files.clone(), options, store);
        let written = written.await.unwrap();
        assert_eq!(written.old, files, "none is left alone");
        for file in written.new {
            let bytes = lake.store.get("lake", key_of(&file.path)).unwrap();
            assert_eq!(file.size, i64::try_from(bytes.len()).unwrap());
            let rows = selected([bytes.clone()], columns);
            assert_eq!(file.n_records, i64::try_from(rows.len() - 1).unwrap());
            new.push(bytes);
        }
    }
    (new.len(), selected(new, columns))
}

/// Checks that recipients and engines find what was there before.
async fn check(name: &str) {
    let story = Lake::new().story(name);
    let expected = expected(story.versions.last().unwrap().rows());
    let columns: Vec<&str> = expected[0].split(" | ").collect();
    for bytes_max in [1, u64::MAX] {
        let (_, found) = rewrite(name, bytes_max, &columns).await;
        assert_eq!(found, expected, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_of_today() {
    for name in ["plain", "renamed", "types", "version1", "added"] {
        check(name).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn types_that_recipients_cannot_read() {
    check("unreadable").await;
    let (_, rows) = rewrite("unreadable", u64::MAX, &["u", "f", "t", "l"]).await;
    let values = "00000000000000000000000000000005 | 616263 | 01:02:03 | [04:00:00]";
    assert_eq!(rows[1], values);
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions() {
    check("partitioned").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_deleted_is_gone() {
    for name in ["positions", "equalities", "vectors"] {
        check(name).await;
    }
    let (n_files, rows) = rewrite("vectors", u64::MAX, &["_row_id", "id"]).await;
    assert_eq!((n_files, rows.len()), (1, 1 + 2_000 - 804));
}

/// With no memory to sort in, each batch is a run of its own, and there are more runs than are merged at a time.
#[tokio::test(flavor = "multi_thread")]
async fn rows_are_sorted_through_temporary_files() {
    for name in ["vectors", "types"] {
        let lake = Lake::new();
        let location = lake.story(name).last().location;
        let mut table: serde_json::Value = serde_json::from_slice(&metadata(&lake, name)).unwrap();
        let key = json!({"source-id": 1, "transform": "identity", "direction": "desc", "null-order": "nulls-last"});
        table["sort-orders"] = json!([{"order-id": 7, "fields": [key]}]);
        table["default-sort-order-id"] = json!(7);
        let mut survey = survey_with(&lake, name, table.to_string().as_bytes()).await;
        let files = &mut Arc::get_mut(&mut survey).unwrap().files;
        *files = vec![files[0].clone(); 20];
        let mut outputs = Vec::new();
        for sort_bytes_max in [0, usize::MAX] {
            let options = RewriteOptions {
                sort_bytes_max,
                ..options(&location, &format!("new-{sort_bytes_max}"), u64::MAX)
            };
            let folder = folder(&location);
            let store = Arc::new(FileIo::new(lake.store.clone()));
            let all = (0..20).collect();
            let written = rewrite_files(&lake.reader, &folder, &survey, all, options, store);
            let written = written.await.unwrap();
            let [file] = &written.new[..] else {
                panic!("{written:?}");
            };
            assert_eq!(file.sort_order_id, Some(7));
            let bytes = lake.store.get("lake", key_of(&file.path)).unwrap();
            let reader = ParquetRecordBatchReader::try_new(bytes, usize::MAX).unwrap();
            outputs.push(reader.map(Result::unwrap).next().unwrap());
        }
        let runs = format!("{}/data/new-0-sort-", key_of(&location));
        assert_eq!(lake.store.keys("lake", &runs).len(), 21);
        assert_eq!(outputs[0], outputs[1], "{name}");
        let descending = Some(SortOptions::default().desc().nulls_last());
        let sorted = arrow::compute::sort(outputs[0].column(0), descending).unwrap();
        assert_eq!(outputs[0].column(0), &sorted, "{name}");
    }
}

/// Has all files of the table `added` written again together.
async fn together(lake: &Lake, survey: &Arc<Survey>, bytes_max: u64) -> Rewritten {
    let location = lake.story("added").last().location;
    let options = options(&location, "new", bytes_max);
    let folder = folder(&location);
    let store = Arc::new(FileIo::new(lake.store.clone()));
    let wanted = (0..survey.files.len()).collect();
    let written = rewrite_files(&lake.reader, &folder, survey, wanted, options, store);
    written.await.unwrap()
}

fn n_rows(written: &Rewritten) -> i64 {
    written.new.iter().map(|file| file.n_records).sum()
}

/// Two files of three have no ids of columns.
#[tokio::test(flavor = "multi_thread")]
async fn files_that_nothing_explains_are_left_out() {
    let lake = Lake::new();
    let text = String::from_utf8(metadata(&lake, "added").to_vec()).unwrap();
    let text = text.replace("schema.name-mapping.default", "something.else");
    let mut survey = survey_with(&lake, "added", text.as_bytes()).await;
    let written = together(&lake, &survey, u64::MAX).await;
    let nothing: [usize; 0] = [];
    assert_eq!(written.old, nothing, "the third has nothing to win");
    assert_eq!((written.left.len(), written.new.len()), (2, 0));

    let files = &mut Arc::get_mut(&mut survey).unwrap().files;
    files.iter_mut().for_each(|file| file.is_due = true);
    let written = together(&lake, &survey, u64::MAX).await;
    assert_eq!((written.old.len(), n_rows(&written)), (1, 1));
    for (at, why) in written.left {
        assert!(survey.files[at].uri.contains("foreign"), "{why}");
        assert!(matches!(why, Error::Unsupported { .. }), "{why}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_keeps_no_others_from_being_written() {
    for bytes_max in [1, u64::MAX] {
        for damaged in 0..3 {
            let lake = Lake::new();
            let survey = survey(&lake, "added").await;
            let file = &survey.files[damaged];
            // Its end is whole, so that only who reads the rows sees it.
            let mut bytes = lake.store.get("lake", key_of(&file.uri)).unwrap().to_vec();
            bytes[4..40].fill(0);
            let key = key_of(&file.uri);
            lake.store.put("lake", key, bytes, TimestampMs(1));
            let written = together(&lake, &survey, bytes_max).await;
            let others: Vec<usize> = (0..3).filter(|at| *at != damaged).collect();
            assert_eq!(written.old, others);
            let rows = others.iter().map(|at| survey.files[*at].n_records);
            assert_eq!(u64::try_from(n_rows(&written)).unwrap(), rows.sum::<u64>());
            let (at, why) = &written.left[0];
            assert_eq!((*at, written.left.len()), (damaged, 1), "{why}");
            assert!(matches!(why, Error::InvalidMetadata { .. }), "{why}");
        }
    }
}

/// Each costs what was written until then. So the others wait, but not for ever.
#[tokio::test(flavor = "multi_thread")]
async fn many_damaged_files() {
    let lake = Lake::new();
    let mut survey = survey(&lake, "added").await;
    let damaged = survey.files[0].clone();
    let key = key_of(&damaged.uri);
    let mut bytes = lake.store.get("lake", key).unwrap().to_vec();
    bytes[4..40].fill(0);
    lake.store.put("lake", key, bytes, TimestampMs(1));
    let files = &mut Arc::get_mut(&mut survey).unwrap().files;
    files.extend(vec![damaged; 5]);
    let written = together(&lake, &survey, u64::MAX).await;
    let nothing: [usize; 0] = [];
    assert_eq!(written.old, nothing);
    assert_eq!((written.left.len(), written.new.len()), (5, 0));
}

/// Files of positions go when nothing is left that they could be about.
#[tokio::test(flavor = "multi_thread")]
async fn deletes_that_nobody_needs() {
    let lake = Lake::new();
    let survey = survey(&lake, "positions").await;
    let gone = |is_gone: fn(&&SurveyedFile) -> bool| {
        let files = survey.files.iter().filter(is_gone);
        files.map(|file| &*file.uri).collect::<HashSet<&str>>()
    };
    let names = |gone: &HashSet<&str>, is_alone| {
        let idle = survey.idle_deletes(gone, is_alone).into_iter();
        let mut names: Vec<&str> = idle.filter_map(|uri| uri.rsplit('/').next()).collect();
        names.sort_unstable();
        names
    };
    let none: [&str; 0] = [];
    assert_eq!(names(&gone(|_| false), true), none);
    let of_a = gone(|file| file.uri.contains("part=a"));
    assert_eq!(names(&of_a, true), ["few.parquet", "more.parquet"]);
    // Somebody else may have brought old rows back.
    assert_eq!(names(&of_a, false), none);
    let all = gone(|_| true);
    let expected = ["few.parquet", "many.parquet", "more.parquet"];
    assert_eq!(names(&all, true), expected);
}
