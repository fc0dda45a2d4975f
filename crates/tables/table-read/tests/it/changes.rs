//! What commits did, one after the other: for who follows a table, and for the change data feed.

use crate::support::{EPOCH, Lake, add, load, metadata, metadata_with, protocol, remove};
use lakeport_table_read::{At, Changed, ChangesOf, Commits, Error, Feature, Settings};
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const CLIENT: Uuid = Uuid::from_u128(1);
const MINUTE: i64 = 60_000;

/// Version, action and path of each file; for a state its version, what was replaced, and the minimum version of its
/// writers or its name.
type Told = (u64, String, String);

async fn look(
    lake: &Lake,
    versions: RangeInclusive<u64>,
    wanted: ChangesOf,
) -> Result<Arc<Commits>, Error> {
    let looked = lake.reader.commits_for(&lake.table, versions, wanted, CLIENT);
    looked.await
}

async fn told(lake: &Lake, versions: RangeInclusive<u64>, wanted: ChangesOf) -> Vec<Told> {
    let commits = look(lake, versions, wanted).await.unwrap();
    let mut changes = lake.reader.changes_for(&commits, CLIENT).await.unwrap();
    let mut told = Vec::new();
    while let Some(change) = changes.next().await {
        let change = change.unwrap();
        let mut tell = |what: &str, name: String| told.push((change.version, what.into(), name));
        match change.what {
            Changed::Protocol(p) => tell("protocol", p.min_writer_version.to_string()),
            Changed::Metadata(m) => tell("metadata", m.name.unwrap_or_default()),
            Changed::Files(action, files) => {
                let paths = files.rows().map(|row| row.path().to_owned());
                paths.for_each(|path| tell(action.as_str(), path));
            }
        }
    }
    told.sort();
    told
}

fn all(expected: &[(u64, &str, &str)]) -> Vec<Told> {
    let owned =
        |(version, what, name): &(u64, &str, &str)| (*version, what.to_string(), name.to_string());
    expected.iter().map(owned).collect()
}

fn cdc(path: &str) -> Value {
    json!({"cdc": {"path": path, "partitionValues": {"p": "a"}, "size": 50, "dataChange": false}})
}

/// The same file, in a commit that moves rows and changes none.
fn moved(mut action: Value) -> Value {
    for name in ["add", "remove"] {
        if let Some(file) = action.get_mut(name) {
            file["dataChange"] = false.into();
        }
    }
    action
}

fn sized(mut action: Value) -> Value {
    action["remove"]["size"] = 100.into();
    action["remove"]["partitionValues"] = json!({"p": "a"});
    action
}

fn with_feed(is_on: bool) -> [Value; 2] {
    let protocol = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 4}});
    let configuration = json!({"delta.enableChangeDataFeed": is_on.to_string()});
    [protocol, metadata_with(&["p"], configuration)]
}

fn first_commit(is_on: bool, file: Value) -> Vec<Value> {
    let [protocol, metadata] = with_feed(is_on);
    vec![protocol, metadata, file]
}

#[tokio::test(flavor = "multi_thread")]
async fn files_come_and_go() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata(), add("0", "a", 0, 9)]);
    lake.commit(1, &[add("1", "a", 0, 9), add("2", "b", 0, 9)]);
    // Put together: nobody who follows the table wants to read these rows again.
    lake.commit(2, &[moved(remove("1")), moved(add("3", "a", 0, 9))]);
    lake.commit(3, &[remove("2"), cdc("_change_data/4"), add("4", "a", 0, 9)]);
    let everything = all(&[
        (0, "add", "0"),
        (1, "add", "1"),
        (1, "add", "2"),
        (3, "add", "4"),
        (3, "remove", "2"),
    ]);
    assert_eq!(told(&lake, 0..=3, ChangesOf::Files).await, everything);
    assert_eq!(told(&lake, 2..=3, ChangesOf::Files).await, everything[3..]);
    assert!(told(&lake, 2..=2, ChangesOf::Files).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_has_what_was_written_down_or_else_the_files() {
    let lake = Lake::new();
    lake.commit(0, &first_commit(true, add("0", "a", 0, 9)));
    let update = [sized(remove("0")), add("1", "a", 0, 9), cdc("_change_data/1")];
    lake.commit(1, &update);
    lake.commit(2, &[sized(remove("1"))]);
    // Spark writes files again for some merges that change nothing.
    let counts = json!({"numTargetRowsInserted": "0", "numTargetRowsUpdated": "0",
        "numTargetRowsDeleted": "0", "numOutputRows": "10"});
    let info = |operation: &str| json!({"commitInfo": {"operation": operation, "operationMetrics": counts}});
    lake.commit(3, &[info("MERGE"), add("2", "a", 0, 9)]);
    lake.commit(4, &[info("WRITE"), sized(remove("2")), add("3", "a", 0, 9)]);
    let expected = all(&[
        (0, "add", "0"),
        (1, "cdc", "_change_data/1"),
        (2, "remove", "1"),
        (4, "add", "3"),
        (4, "remove", "2"),
    ]);
    assert_eq!(told(&lake, 0..=4, ChangesOf::Rows).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_that_was_off_is_no_empty_feed() {
    let lake = Lake::new();
    lake.commit(0, &first_commit(false, add("0", "a", 0, 9)));
    lake.commit(1, &with_feed(true)[1..]);
    lake.commit(2, &[add("2", "a", 0, 9)]);
    lake.commit(3, &[with_feed(false)[1].clone(), add("3", "a", 0, 9)]);
    lake.commit(4, &with_feed(true)[1..]);
    let off_at = async |versions: RangeInclusive<u64>| {
        let looked = look(&lake, versions, ChangesOf::Rows).await;
        match looked.err() {
            Some(Error::NoChangeData { version }) => Some(version),
            None => None,
            Some(other) => panic!("{other:?}"),
        }
    };
    for (versions, off) in [(0..=4, Some(0)), (1..=2, None), (1..=4, Some(3)), (4..=4, None)] {
        assert_eq!(off_at(versions.clone()).await, off, "{versions:?}");
    }
    // Writers that don't know the property don't heed it.
    let old = Lake::new();
    old.commit(0, &[protocol(), with_feed(true)[1].clone()]);
    let looked = look(&old, 0..=0, ChangesOf::Rows).await;
    assert!(matches!(looked, Err(Error::NoChangeData { version: 0 })));
    // Without its size nobody could read the file that was removed.
    lake.commit(5, &[remove("2")]);
    let looked = look(&lake, 4..=5, ChangesOf::Rows).await;
    assert!(matches!(looked, Err(Error::ChangesUnavailable { version: 5, .. })));
    assert!(look(&lake, 4..=5, ChangesOf::Files).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn new_schemas_and_protocols_come_with_their_versions() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata(), add("0", "a", 0, 9)]);
    let mut renamed = metadata();
    renamed["metaData"]["name"] = "later".into();
    let upgraded = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 4}});
    lake.commit(1, &[renamed, add("1", "a", 0, 9)]);
    lake.commit(2, &[add("2", "a", 0, 9)]);
    lake.commit(3, &[upgraded]);
    let expected = all(&[
        (0, "add", "0"),
        (1, "add", "1"),
        (1, "metadata", "later"),
        (2, "add", "2"),
        (3, "protocol", "4"),
    ]);
    assert_eq!(told(&lake, 0..=3, ChangesOf::Files).await, expected);
    // What the first one brought is known from its snapshot.
    assert_eq!(
        told(&lake, 1..=2, ChangesOf::Files).await,
        [&expected[1..2], &expected[3..4]].concat()
    );
    let commits = look(&lake, 1..=2, ChangesOf::Files).await.unwrap();
    assert_eq!(commits.first.metadata.name.as_deref(), Some("later"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_client_needs_is_known_ahead_of_the_files() {
    let features = async |lake: &Lake, versions: RangeInclusive<u64>, wanted: ChangesOf| {
        let commits = look(lake, versions, wanted).await.unwrap();
        commits.features.clone()
    };
    let lake = Lake::new();
    let upgraded = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["deletionVectors", "timestampNtz"],
        "writerFeatures": ["deletionVectors", "timestampNtz", "changeDataFeed"]}});
    let [_, feed] = with_feed(true);
    lake.commit(0, &[upgraded, feed.clone(), add("0", "a", 0, 9)]);
    let mut deleted = add("0", "a", 0, 9);
    deleted["add"]["deletionVector"] = json!({"storageType": "u", "pathOrInlineDv": "ab^-aqEH.-t@S}K{vb[*k^",
        "offset": 4, "sizeInBytes": 40, "cardinality": 6});
    lake.commit(1, &[sized(remove("0")), deleted.clone()]);
    lake.commit(2, &[sized(remove("0")), deleted, cdc("_change_data/2")]);
    // For one version there was a time without a zone.
    let mut zoneless = feed.clone();
    let schema = zoneless["metaData"]["schemaString"].as_str().unwrap();
    zoneless["metaData"]["schemaString"] = schema.replace("long", "timestamp_ntz").into();
    lake.commit(3, &[zoneless]);
    lake.commit(4, &[feed]);
    for wanted in [ChangesOf::Files, ChangesOf::Rows] {
        assert!(features(&lake, 0..=0, wanted).await.is_empty());
        assert_eq!(features(&lake, 0..=1, wanted).await, [Feature::DeletionVectors]);
        assert_eq!(features(&lake, 3..=4, wanted).await, [Feature::TimestampNtz]);
    }
    // The file that holds the changes has no vector.
    let of_rows = features(&lake, 2..=2, ChangesOf::Rows).await;
    assert!(of_rows.is_empty(), "{of_rows:?}");
    let of_files = features(&lake, 2..=4, ChangesOf::Files).await;
    assert_eq!(of_files, [Feature::DeletionVectors, Feature::TimestampNtz]);
}

/// The times of the versions that have files.
async fn times(lake: &Lake, versions: RangeInclusive<u64>) -> Vec<i64> {
    let commits = look(lake, versions, ChangesOf::Files).await.unwrap();
    let mut changes = lake.reader.changes_for(&commits, CLIENT).await.unwrap();
    let mut times = Vec::new();
    while let Some(change) = changes.next().await {
        let change = change.unwrap();
        if let Changed::Files(..) = change.what {
            times.push(change.timestamp - i64::try_from(EPOCH).unwrap());
        }
    }
    times
}

#[tokio::test(flavor = "multi_thread")]
async fn times_rise_with_versions() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata(), add("0", "a", 0, 9)]);
    lake.commit_at(1, EPOCH + 600_000, &[add("1", "a", 0, 9)]);
    lake.commit_at(2, EPOCH + 300_000, &[add("2", "a", 0, 9)]);
    let expected = [0, 10 * MINUTE, 10 * MINUTE + 1];
    assert_eq!(times(&lake, 0..=2).await, expected);
    // Also where the later one is not among the versions asked for.
    assert_eq!(times(&lake, 2..=2).await, expected[2..]);
    // With the property, what a commit says of itself counts.
    let upgraded = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 7,
        "writerFeatures": ["inCommitTimestamp"]}});
    let configuration = json!({"delta.enableInCommitTimestamps": "true",
        "delta.inCommitTimestampEnablementVersion": "3",
        "delta.inCommitTimestampEnablementTimestamp": (EPOCH + 900_000).to_string()});
    let info = |time: u64| json!({"commitInfo": {"inCommitTimestamp": time, "operation": "WRITE"}});
    let configured = metadata_with(&["p"], configuration);
    let head = [info(EPOCH + 900_000), upgraded, configured, add("3", "a", 0, 9)];
    lake.commit_at(3, EPOCH + 9_000_000, &head);
    lake.commit_at(4, EPOCH, &[info(EPOCH + 960_000), add("4", "a", 0, 9)]);
    assert_eq!(times(&lake, 2..=4).await, [expected[2], 15 * MINUTE, 16 * MINUTE]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_cleaned_up_is_named_with_what_is_left() {
    let lake = Lake::new();
    load(&lake, "classic");
    let gone = Error::CleanedUp { version: 2, earliest: 4 };
    assert_eq!(look(&lake, 2..=6, ChangesOf::Files).await.err(), Some(gone.clone()));
    assert_eq!(lake.paths(At::Version(2)).await, Err(gone));
    assert!(!told(&lake, 4..=6, ChangesOf::Files).await.is_empty());
    // The checkpoint is left, and what its own version did is not.
    let commit = lake.table.key("_delta_log/00000000000000000004.json");
    lake.store.delete("lake", &commit);
    let gone = Error::CleanedUp { version: 4, earliest: 5 };
    assert_eq!(look(&lake, 4..=6, ChangesOf::Files).await.err(), Some(gone));
    assert!(look(&lake, 5..=6, ChangesOf::Files).await.is_ok());
    let too_many = look(&lake, 0..=1_000_000, ChangesOf::Files).await;
    assert!(matches!(too_many, Err(Error::TooManyVersions { start: 0, .. })));
}

/// More commits than are read in one go, some of them with more files than the kernel decodes at once, and empty ones.
#[tokio::test(flavor = "multi_thread")]
async fn long_ranges_come_whole_and_can_be_dropped() {
    const N_COMMITS: u64 = 700;
    let lake = Lake::with(Settings { threads: 1, ..Settings::default() });
    lake.commit(0, &[protocol(), metadata()]);
    let mut n_files = 0;
    for version in 1..N_COMMITS {
        let n = if version % 100 == 0 { 3_000 } else { version % 3 };
        let files = (0..n).map(|n| add(&format!("{version}-{n}"), "a", 0, 9));
        lake.commit(version, &files.collect::<Vec<_>>());
        n_files += n;
    }
    let all = told(&lake, 0..=N_COMMITS - 1, ChangesOf::Files).await;
    assert_eq!(all.len() as u64, n_files);
    assert!(all.iter().all(|(version, _, path)| path.starts_with(&format!("{version}-"))));
    let commits = look(&lake, 0..=N_COMMITS - 1, ChangesOf::Files).await.unwrap();
    for _ in 0..3 {
        let mut dropped = lake.reader.changes_for(&commits, CLIENT).await.unwrap();
        assert!(dropped.next().await.unwrap().is_ok());
    }
    // The only thread is free again, or this would wait until it is refused.
    let again = told(&lake, 0..=N_COMMITS - 1, ChangesOf::Files);
    let again = tokio::time::timeout(Duration::from_secs(60), again).await;
    assert_eq!(again.unwrap(), all);
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_commits_are_the_tables_fault() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata(), add("0", "a", 0, 9)]);
    lake.commit(1, &[add("1", "a", 0, 9)]);
    let broken = async |bytes: &'static [u8]| {
        lake.put("_delta_log/00000000000000000001.json", bytes);
        let looked = look(&lake, 0..=1, ChangesOf::Files).await;
        matches!(looked, Err(Error::InvalidLog { .. }))
    };
    for bytes in [&b"nonsense"[..], b"{\"add\":5}", b"{\"add\":{\"size\":[]}}", b"{"] {
        assert!(broken(bytes).await, "{}", String::from_utf8_lossy(bytes));
    }
    lake.commit(1, &[json!({"add": {"dataChange": true, "size": 5}})]);
    let commits = look(&lake, 0..=1, ChangesOf::Files).await.unwrap();
    let mut changes = lake.reader.changes_for(&commits, CLIENT).await.unwrap();
    let mut last = None;
    while let Some(change) = changes.next().await {
        last = Some(change.map(|change| change.version));
    }
    assert!(matches!(last, Some(Err(Error::InvalidLog { .. }))), "{last:?}");
}
