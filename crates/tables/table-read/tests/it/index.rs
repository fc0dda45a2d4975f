//! The file index gives what a scan gives.

use crate::support::{Lake, add, metadata, protocol, remove};
use lakeport_table_read::{At, FileRow, Pruning, Settings, Totals};
use serde_json::{Value, json};

/// All that is known of a file.
fn describe(row: &FileRow<'_>) -> String {
    let partition: Vec<_> = row.partition_values().collect();
    let facts = (row.size(), row.modification_time(), row.stats());
    format!("{} {facts:?} {partition:?} {:?}", row.path(), row.deletion_vector())
}

/// The files in the order in which they come, their totals, and whether one has a deletion vector.
async fn listing(lake: &Lake) -> (Vec<String>, Option<Totals>, bool) {
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let mut stream = lake.reader.files(&snapshot).await.unwrap();
    let mut files = Vec::new();
    while let Some(batch) = stream.next().await {
        files.extend(batch.unwrap().rows().map(|row| describe(&row)));
    }
    let has_vectors = lake.reader.uses_deletion_vectors(&snapshot).await.unwrap();
    (files, snapshot.known_totals(), has_vectors)
}

/// A reader without memory for an index.
fn scanning() -> Lake {
    Lake::with(Settings { threads: 2, cache_bytes: 0, ..Settings::default() })
}

fn with_vector(mut action: Value, n: u64) -> Value {
    let file = action.as_object_mut().unwrap().values_mut().next().unwrap();
    if n > 0 {
        file["deletionVector"] = json!({"storageType": "p", "pathOrInlineDv": "s3://lake/some/table/dv",
            "offset": n, "sizeInBytes": 10, "cardinality": n});
    }
    action
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_are_applied_without_a_scan() {
    let indexed = Lake::new();
    let scanned = scanning();
    let commit = |version, actions: &[Value]| {
        indexed.commit(version, actions);
        scanned.commit(version, actions);
    };
    let features = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["deletionVectors"], "writerFeatures": ["deletionVectors"]}});
    let file = |n: u64, version: u64| add(&format!("f%20{n}"), "a", 0, version.cast_signed());
    // Each live file with the number of its deletion vector.
    let mut live: Vec<(u64, u64)> = (0..2_500).map(|n| (n, 0)).collect();
    let mut actions = vec![features, metadata()];
    actions.extend(live.iter().map(|(n, _)| file(*n, 0)));
    commit(0, &actions);
    assert_eq!(listing(&indexed).await, listing(&scanned).await);
    commit(1, &[file(2_500, 1)]);
    indexed.version().await;
    // A scan would fail from here on.
    let first = indexed.table.key(&format!("_delta_log/{:020}.json", 0));
    indexed.store.corrupt("lake", &first);

    let mut state = 7_u64;
    let mut draw = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % below
    };
    for version in 2..30 {
        let mut actions = Vec::new();
        let mut next = Vec::new();
        let one_in = [6, 100, 2_000][usize::try_from(draw(3)).unwrap()];
        for (n, vector) in live {
            let removal = with_vector(remove(&format!("f%20{n}")), vector);
            match draw(one_in) {
                0 | 1 => actions.push(removal),
                2 => {
                    actions.extend([removal, with_vector(file(n, version), version)]);
                    next.push((n, version));
                }
                // New statistics, without new rows.
                3 => {
                    let mut again = with_vector(file(n, version), vector);
                    again["add"]["dataChange"] = json!(false);
                    actions.push(again);
                    next.push((n, vector));
                }
                _ => next.push((n, vector)),
            }
        }
        for n in (0..=draw(200)).map(|n| version * 10_000 + n) {
            actions.push(file(n, version));
            next.push((n, 0));
        }
        live = next;
        commit(version, &actions);
        if draw(3) == 0 {
            let snapshot = indexed.reader.open(&indexed.table, At::Latest).await.unwrap();
            let totals = indexed.reader.totals(&snapshot).await.unwrap();
            assert_eq!(totals.n_files, live.len() as u64 + 1);
            assert!(listing(&indexed).await == listing(&scanned).await, "{version}");
        }
    }
    assert!(listing(&indexed).await == listing(&scanned).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_commits_give_the_files_of_a_scan() {
    let again = |path: &str| add(path, "b", 5, 6);
    for actions in [
        vec![remove("a b")],
        vec![again("a b")],
        vec![remove("never")],
        vec![remove("c"), again("c")],
        vec![again("c"), remove("c")],
        vec![again("d"), again("d")],
        vec![metadata(), remove("c")],
    ] {
        let lakes = [Lake::new(), scanning()];
        let first = [protocol(), metadata(), add("a%20b", "a", 1, 2), add("c", "a", 3, 4)];
        for lake in &lakes {
            lake.commit(0, &first);
            listing(lake).await;
            lake.commit(1, &actions);
        }
        assert_eq!(listing(&lakes[0]).await, listing(&lakes[1]).await, "{actions:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_skip_the_same_files_as_without_the_index() {
    let columns = [
        ("long", [json!(-5), json!(0), json!(7)], "0"),
        ("double", [json!(-0.0), json!(0.1), json!(1e300)], "0.1"),
        ("float", [json!(-1), json!(0.1), json!(2.5)], "0.1"),
        ("decimal(10,2)", [json!(-1.5), json!(1.1), json!(30)], "1.1"),
        ("string", [json!("a"), json!("a".repeat(32)), json!("é")], "'aa'"),
        ("date", [json!("1969-12-31"), json!("2026-01-02"), json!("2026-03-01")], "'2026-01-02'"),
        ("boolean", [json!(false), json!(false), json!(true)], "true"),
        (
            "timestamp",
            ["2020", "2021", "2022"].map(|y| json!(format!("{y}-01-01T00:00:00Z"))),
            "'2021-01-01T00:00:00Z'",
        ),
    ];
    for (kind, values, literal) in columns {
        let lake = Lake::new();
        let field = |name| json!({"name": name, "type": kind, "nullable": true, "metadata": {}});
        let schema = json!({"type": "struct", "fields": [field("n"), field("p")]});
        let mut actions = vec![protocol(), metadata()];
        actions[1]["metaData"]["schemaString"] = json!(schema.to_string());
        let bounds = || values.iter().chain([&Value::Null]);
        for (min, max) in bounds().flat_map(|min| bounds().map(move |max| (min, max))) {
            for n_null in [0, 3, 10] {
                let stats = json!({"numRecords": 10, "minValues": {"n": min}, "maxValues": {"n": max},
                    "nullCount": {"n": n_null}});
                let text = min.as_str().map_or_else(|| min.to_string(), str::to_owned);
                let mut file = add(&actions.len().to_string(), "", 0, 0);
                file["add"]["stats"] = json!(stats.to_string());
                file["add"]["partitionValues"]["p"] = json!((!min.is_null()).then_some(text));
                actions.push(file);
            }
        }
        lake.commit(0, &actions);
        listing(&lake).await;
        let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
        let comparisons = ["=", "<>", "<", "<=", ">", ">="].map(|op| format!("{op} {literal}"));
        let mut n_skipped = 0;
        for test in comparisons.iter().map(String::as_str).chain(["IS NULL"]) {
            for hint in ["n ?", "p ?", "NOT (n ?)", "n ? OR p IS NULL", "n ? AND NOT (p ?)"] {
                let hint = [hint.replace('?', test)];
                let pruning = Pruning::new(&snapshot.schema, &hint, None);
                let mut all = lake.reader.files(&snapshot).await.unwrap();
                let all = all.next().await.unwrap().unwrap();
                let expected = all.rows().filter(|row| pruning.keeps(row));
                let expected: Vec<String> = expected.map(|row| describe(&row)).collect();
                let mut files = lake.reader.files(&snapshot).await.unwrap();
                let mut found = Vec::new();
                files.skip_unmatched(&pruning);
                while let Some(batch) = files.next().await {
                    found.extend(batch.unwrap().rows().map(|row| describe(&row)));
                }
                assert_eq!(found, expected, "{kind}: {hint:?}");
                let skipped = files.take_skipped();
                assert_eq!(skipped, (all.len() - found.len()) as u64);
                n_skipped += skipped;
            }
        }
        assert!(n_skipped > 100, "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bounds_of_a_whole_chunk_skip_no_other_files() {
    let lake = Lake::new();
    let mut actions = vec![protocol(), metadata()];
    actions.extend((0..4_000).map(|n| add(&n.to_string(), "a", 10 * n, 10 * n + 9)));
    // Three of the four chunks get a file without a minimum, without a maximum, or with only nulls.
    for (at, stats) in [
        (1_500, json!({"numRecords": 10, "maxValues": {"n": 15_000}})),
        (2_500, json!({"numRecords": 10, "minValues": {"n": 25_000}})),
        (3_500, json!({"numRecords": 10, "nullCount": {"n": 10}})),
    ] {
        actions[at]["add"]["stats"] = json!(stats.to_string());
    }
    lake.commit(0, &actions);
    listing(&lake).await;
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let kept = async |pruning: &Pruning, uses_bounds: bool| {
        let mut files = lake.reader.files(&snapshot).await.unwrap();
        if uses_bounds {
            files.skip_unmatched(pruning);
        }
        let mut paths = Vec::new();
        let mut n_files = 0;
        while let Some(batch) = files.next().await {
            let batch = batch.unwrap();
            n_files += batch.len() as u64;
            paths.extend(batch.rows().filter(|row| pruning.keeps(row)).map(|row| describe(&row)));
        }
        assert_eq!(n_files + files.take_skipped(), 4_000);
        paths
    };
    for hint in ["n = 5", "n = 5", "n < 0", "n > 50000", "n IS NULL", "NOT (n < 39990)"] {
        let pruning = Pruning::new(&snapshot.schema, &[hint.to_owned()], None);
        let expected = kept(&pruning, false).await;
        assert!((1..10).contains(&expected.len()), "{hint}");
        assert_eq!(kept(&pruning, true).await, expected, "{hint}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_commit_invalidates_the_snapshot_the_index_and_the_listings() {
    for (is_deleted_first, is_continued) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let lake = Lake::new();
        lake.commit(0, &[protocol(), metadata()]);
        lake.commit(1, &[add("old", "a", 0, 9)]);
        lake.commit(2, &[add("kept", "a", 0, 9)]);
        assert_eq!(lake.paths(At::Latest).await.unwrap(), ["kept", "old"]);
        let past = lake.reader.open(&lake.table, At::Version(1)).await.unwrap();

        if is_deleted_first {
            let commit = lake.table.key(&format!("_delta_log/{:020}.json", 1));
            lake.store.delete("lake", &commit);
        }
        lake.commit(1, &[add("new", "a", 0, 9)]);
        if is_continued {
            lake.commit(3, &[]);
        }
        assert_eq!(lake.paths(At::Latest).await.unwrap(), ["kept", "new"]);
        let replaced = lake.reader.open(&lake.table, At::Version(1)).await.unwrap();
        assert_ne!(replaced.listing_id(""), past.listing_id(""));
    }
}
