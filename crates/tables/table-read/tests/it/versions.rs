//! Every version is cached alike, and gives what a reader without a cache gives.

use crate::support::{EPOCH, Lake, add, load, metadata, metadata_with, protocol, remove};
use lakeport_proto::control::PublishedVersion;
use lakeport_table_read::heads::{Delayed, Published, Selection};
use lakeport_table_read::{
    At, ChangesOf, Error, FileRow, LogLife, Position, Settings, Sse, Subject, TableReader,
    commit_path,
};
use lakeport_types::{ReadView, TimestampMs};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const MINUTE: u64 = 60_000;
const CLIENT: Uuid = Uuid::from_u128(1);

/// A table whose commits each add one file.
fn table_of(n_commits: u64) -> Lake {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata()]);
    for version in 1..n_commits {
        append(&lake, version);
    }
    lake
}

fn name_of(version: u64) -> String {
    format!("{}.parquet", Uuid::from_u128(version.into()))
}

fn append(lake: &Lake, version: u64) {
    lake.commit(version, &[add(&name_of(version), "a", 0, 9)]);
}

/// Another reader of the same table, which has no memory for a cache.
fn uncached(lake: &Lake) -> Lake {
    let settings = Settings { threads: 2, cache_bytes: 0, ..Settings::default() };
    let handle = tokio::runtime::Handle::current();
    let reader = TableReader::new(Arc::clone(&lake.store) as _, settings, handle).unwrap();
    Lake { store: Arc::clone(&lake.store), reader, table: lake.table.clone() }
}

fn delete(lake: &Lake, path: &str) {
    lake.store.delete("lake", &lake.table.key(path));
}

fn time_of(version: u64) -> i64 {
    (EPOCH + version * MINUTE).cast_signed()
}

#[derive(Debug, PartialEq, Eq)]
struct Cost {
    reads: u64,
    lists: u64,
}

async fn cost_of(lake: &Lake, work: impl Future<Output = ()>) -> Cost {
    let reads = lake.store.reads();
    let lists = lake.store.lists();
    work.await;
    Cost { reads: lake.store.reads() - reads, lists: lake.store.lists() - lists }
}

async fn assert_files(lake: &Lake, at: At, n_files: usize) {
    assert_eq!(lake.paths(at).await.unwrap().len(), n_files, "{at:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_past_version_costs_one_listing_whatever_is_committed_after_it() {
    let lake = table_of(40);
    assert_files(&lake, At::Version(20), 20).await;
    for version in 40..70 {
        append(&lake, version);
        let cost = cost_of(&lake, assert_files(&lake, At::Version(20), 20)).await;
        assert_eq!(cost, Cost { reads: 0, lists: 1 }, "{version}");
        lake.paths(At::Latest).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_version_is_derived_from_the_nearest_one() {
    let lake = table_of(200);
    assert_files(&lake, At::Version(100), 100).await;
    // Three commits, and the attempt to read `_last_checkpoint`.
    assert_eq!(cost_of(&lake, assert_files(&lake, At::Version(103), 103)).await.reads, 4);
    let earlier = async {
        let snapshot = lake.reader.open(&lake.table, At::Version(98)).await.unwrap();
        assert_eq!((snapshot.version, snapshot.timestamp), (98, Some(time_of(98))));
    };
    assert_eq!(cost_of(&lake, earlier).await.reads, 3);
    assert_eq!(cost_of(&lake, assert_files(&lake, At::Version(98), 98)).await.reads, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_appends_are_undone() {
    let replacement = || add(&name_of(3), "b", 5, 6);
    for actions in [
        vec![replacement()],
        vec![remove(&name_of(3))],
        vec![remove(&name_of(3)), add("new", "a", 0, 9)],
        vec![remove("never")],
    ] {
        // The index of the latest version is scanned, or derived from an earlier one.
        for is_scanned in [true, false] {
            let lake = table_of(10);
            if !is_scanned {
                assert_files(&lake, At::Latest, 9).await;
            }
            (10..20).for_each(|version| append(&lake, version));
            lake.commit(20, &actions);
            append(&lake, 21);
            for at in [At::Latest, At::Version(20), At::Version(19), At::Version(18)] {
                let expected = describe(&uncached(&lake), at).await;
                assert_eq!(describe(&lake, at).await, expected, "{actions:?}, {at:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_is_undone_unless_it_replaces_a_file_of_the_checkpoint() {
    for replaces in [false, true] {
        let lake = Lake::new();
        load(&lake, "classic");
        delete(&lake, &commit_path(5));
        delete(&lake, &commit_path(6));
        let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
        assert!(snapshot.log().unwrap().has_checkpoint());
        let before = uncached(&lake).paths(At::Latest).await.unwrap();
        lake.commit(5, &[add(if replaces { &before[0] } else { "new" }, "a", 0, 9)]);
        assert_files(&lake, At::Latest, before.len() + usize::from(!replaces)).await;
        if !replaces {
            // A scan would fail from here on.
            let checkpoint = format!("_delta_log/{:020}.checkpoint.parquet", 4);
            lake.store.corrupt("lake", &lake.table.key(&checkpoint));
        }
        assert_eq!(lake.paths(At::Version(4)).await.unwrap(), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_for_overwritten_files_fills_the_index() {
    let lake = table_of(50);
    let snapshot = lake.reader.open(&lake.table, At::Version(40)).await.unwrap();
    let query = async {
        lake.reader.check_not_overwritten(&snapshot, None, CLIENT, false).await.unwrap();
        assert_files(&lake, At::Version(40), 40).await;
    };
    assert_eq!(cost_of(&lake, query).await.reads, 41);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_of_a_reusable_name_lasts_only_if_its_file_came_before_its_commit() {
    for (name, is_stored, lasts) in [
        ("0.parquet", true, true),
        ("0.parquet", false, false),
        ("0.json", true, false),
        (&name_of(9), true, false),
    ] {
        let lake = table_of(1);
        if is_stored {
            lake.store.put("lake", &lake.table.key(name), "rows", TimestampMs(EPOCH));
        }
        lake.commit(1, &[add(name, "a", 0, 9)]);
        append(&lake, 2);
        let snapshot = lake.reader.open(&lake.table, At::Version(1)).await.unwrap();
        let check =
            |is_checked| lake.reader.check_not_overwritten(&snapshot, None, CLIENT, is_checked);
        assert_eq!(check(false).await, Ok(lasts), "{name}");
        if lasts {
            lake.store.put("lake", &lake.table.key(name), "other rows", TimestampMs(EPOCH));
            assert_eq!(check(false).await, Err(Error::FilesOverwritten { version: 1 }));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn promised_files_need_only_the_new_commits() {
    let lake = table_of(100);
    let check = async |first: u64, last: u64| {
        let found = lake.reader.promised_files(&lake.table, first, Some(last), false).await;
        let needed = found.unwrap().unwrap();
        let is_needed = |version: &u64| needed.contains(&lake.table.key(&name_of(*version)));
        assert!((1..200).filter(is_needed).eq(1..=last));
    };
    check(80, 99).await;
    append(&lake, 100);
    // The new commit, and two attempts to read `_last_checkpoint`.
    assert_eq!(cost_of(&lake, check(81, 100)).await.reads, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_version_ends_with_the_key_of_any_of_its_commits() {
    let lake = table_of(10);
    let key = Sse::Kms("logs".to_owned());
    lake.store.encrypt("lake", &lake.table.key(&commit_path(5)), key.clone());
    let versions = [At::Latest, At::Version(7), At::Version(5), At::Version(4)];
    for at in versions {
        lake.paths(at).await.unwrap();
    }
    let latest = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let id = latest.listing_id("");
    let paged = Subject::Snapshot(latest);
    let page = async || lake.reader.list_from(id, &paged, Position::default(), CLIENT).await;
    assert!(page().await.is_ok());
    lake.store.revoke(key);
    tokio::time::sleep(Duration::from_secs(1)).await;
    for at in versions {
        assert_eq!(lake.paths(at).await.is_ok(), at == At::Version(4), "{at:?}");
    }
    assert!(page().await.is_err());
    append(&lake, 10);
    assert!(lake.paths(At::Latest).await.is_err(), "a derived version needs the key too");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encryption_of_each_commit_is_looked_up_once() {
    let lake = table_of(30);
    for version in 30..40 {
        append(&lake, version);
        for at in [At::Latest, At::Latest, At::Version(version - 20)] {
            lake.reader.open(&lake.table, at).await.unwrap();
        }
    }
    // The first past version is derived backwards, and each of the other nine from the one before it.
    assert_eq!(lake.store.encryption_lookups(), 40 + 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn remembered_heads_stay_within_the_budget() {
    let cache_bytes = 1024 * 1024;
    let lake = Lake::with(Settings { threads: 2, cache_bytes, ..Settings::default() });
    lake.commit(0, &[protocol(), metadata()]);
    let found = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let ids = (0..2_000).map(Uuid::from_u128);
    for id in ids.clone() {
        let selection = Selection::Pinned(PublishedVersion::default());
        let life = LogLife::default();
        let published = Published { selection, life, last_life: life };
        lake.reader.remember_head(id, &lake.table, &found, published).await.unwrap();
    }
    let n_known = ids.filter(|id| lake.reader.known_head(*id, &lake.table).is_some()).count();
    assert!((1..=cache_bytes / 8 / 512).contains(&(n_known as u64)), "{n_known}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_is_parsed_once_for_its_snapshot_its_index_and_its_changes() {
    let lake = table_of(300);
    assert_files(&lake, At::Latest, 299).await;
    append(&lake, 300);
    append(&lake, 301);
    let serve = async {
        assert_files(&lake, At::Latest, 301).await;
        let wanted = ChangesOf::Files;
        let reader = &lake.reader;
        let commits = reader.commits_for(&lake.table, 300..=301, wanted, CLIENT).await.unwrap();
        reader.check_changes_not_overwritten(&commits, wanted, None, CLIENT).await.unwrap();
        let mut changes = reader.changes_for(&commits, CLIENT).await.unwrap();
        let mut versions = Vec::new();
        while let Some(change) = changes.next().await {
            versions.push(change.unwrap().version);
        }
        assert_eq!(versions, [300, 301]);
    };
    // Each of the two snapshots also looks for `_last_checkpoint`.
    assert_eq!(cost_of(&lake, serve).await.reads, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_view_without_an_end_starts_from_a_live_version() {
    let lake = table_of(50);
    assert_files(&lake, At::Latest, 49).await;
    append(&lake, 50);
    let reads_in = async |view: ReadView, at: At, n_files: usize| {
        let table = lake.table.with_views(view, view);
        let other =
            Lake { store: Arc::clone(&lake.store), reader: Arc::clone(&lake.reader), table };
        cost_of(&other, assert_files(&other, at, n_files)).await.reads
    };
    let removed_after = TimestampMs(EPOCH);
    let endless = ReadView::AsOf { at: TimestampMs(u64::MAX), removed_after };
    assert_eq!(reads_in(endless, At::Version(49), 49).await, 0);
    assert_eq!(
        reads_in(endless.without_removed_by(TimestampMs(EPOCH + 1)), At::Latest, 50).await,
        2
    );
    let ended = ReadView::AsOf { at: TimestampMs(u64::MAX - 1), removed_after };
    assert!(reads_in(ended, At::Version(49), 49).await >= 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_is_found_without_listing_the_log_again() {
    // A listing of this log has two pages.
    let lake = table_of(1_500);
    let find = async |version: u64| {
        let time = time_of(version);
        assert_eq!(lake.reader.version_from(&lake.table, time - 1).await, Ok(version));
        assert_eq!(lake.reader.committed_by(&lake.table, time + 1).await, Ok(Some(version)));
    };
    find(7).await;
    assert_eq!(cost_of(&lake, find(1_200)).await, Cost { reads: 0, lists: 2 });
    append(&lake, 1_500);
    assert_eq!(cost_of(&lake, find(1_499)).await.reads, 2);
    assert_eq!(cost_of(&lake, find(3)).await, Cost { reads: 0, lists: 2 });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleaned_up_version_is_gone_at_once_and_returns_with_its_commits() {
    let lake = Lake::new();
    load(&lake, "classic");
    let early = |version: u64| {
        let actions = if version == 0 { vec![protocol(), metadata()] } else { Vec::new() };
        lake.commit_at(version, EPOCH - (4 - version) * MINUTE, &actions);
    };
    let time = time_of(0) - (2 * MINUTE).cast_signed();
    for _ in 0..2 {
        assert_eq!(lake.reader.committed_by(&lake.table, time).await, Ok(None));
        let gone = Error::CleanedUp { version: 2, earliest: 4 };
        assert_eq!(lake.paths(At::Version(2)).await, Err(gone));
        // Writing a missing file does not change the revision of the log.
        (0..4).for_each(early);
        assert_eq!(lake.reader.committed_by(&lake.table, time).await, Ok(Some(2)));
        assert_files(&lake, At::Version(2), 0).await;
        delete(&lake, &commit_path(1));
        assert!(lake.paths(At::Version(2)).await.is_err());
        for version in [0, 2, 3] {
            delete(&lake, &commit_path(version));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_is_written_late_decides_the_order_of_a_limited_query() {
    let lake = Lake::new();
    load(&lake, "classic");
    let names = ["_last_checkpoint".to_owned(), format!("{:020}.checkpoint.parquet", 4)];
    let paths = names.map(|name| format!("_delta_log/{name}"));
    let bytes = paths.clone().map(|path| lake.store.get("lake", &lake.table.key(&path)).unwrap());
    for path in &paths {
        delete(&lake, path);
    }
    lake.commit(0, &[protocol(), metadata()]);
    for version in 1..=6 {
        append(&lake, version);
    }
    let first_files = async |lake: &Lake| {
        let snapshot = lake.reader.open(&lake.table, At::Version(5)).await.unwrap();
        let mut files = lake.reader.first_files_for(&snapshot, CLIENT).await.unwrap();
        let mut paths = Vec::new();
        while let Some(batch) = files.next().await {
            paths.extend(batch.unwrap().rows().map(|row| row.path().to_owned()));
        }
        paths
    };
    let before = first_files(&lake).await;
    // This checkpoint has other files than the commits, which shows where a scan starts.
    for (path, bytes) in paths.iter().zip(bytes) {
        lake.put(path, bytes);
    }
    let after = first_files(&lake).await;
    assert_ne!(after, before);
    assert_eq!(after, first_files(&uncached(&lake)).await);
}

/// What a version is, with its files in the order of a scan.
async fn describe(lake: &Lake, at: At) -> Result<String, Error> {
    let snapshot = lake.reader.open(&lake.table, at).await?;
    let mut files = lake.reader.files(&snapshot).await?;
    let mut paths = Vec::new();
    while let Some(batch) = files.next().await {
        let describe =
            |row: FileRow<'_>| format!("{} {:?}", row.path(), row.partition_values().next());
        paths.extend(batch?.rows().map(describe));
    }
    let totals = lake.reader.totals(&snapshot).await?;
    let state = (snapshot.version, snapshot.timestamp, &snapshot.metadata.configuration);
    Ok(format!("{state:?} {:?} {totals:?} {paths:?}", snapshot.log()?.head()))
}

/// Writes random commits.
struct Writer {
    state: u64,
    has_own_times: bool,
    n_files: u64,
}

impl Writer {
    fn draw(&mut self, below: u64) -> u64 {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.state >> 33) % below
    }

    fn commit(&mut self, lake: &Lake, version: u64) {
        let time = EPOCH + version * MINUTE;
        let mut actions: Vec<Value> = vec![json!({"commitInfo": {"inCommitTimestamp": time}})];
        if version == 0 {
            actions.push(json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 7,
                "writerFeatures": ["inCommitTimestamp"]}}));
        }
        if version == 0 || self.draw(8) == 0 {
            let properties = json!({"note": self.draw(100).to_string(),
                "delta.enableInCommitTimestamps": self.has_own_times.to_string()});
            actions.push(metadata_with(&["p"], properties));
        }
        if self.n_files > 0 && self.draw(3) == 0 {
            actions.push(remove(&self.draw(self.n_files).to_string()));
        }
        if self.n_files > 0 && self.draw(8) == 0 {
            actions.push(add(&self.draw(self.n_files).to_string(), "b", 0, 9));
        }
        actions.push(add(&self.n_files.to_string(), "a", 0, 9));
        self.n_files += 1;
        // Now and then the clock is behind that of the previous commit.
        lake.commit_at(version, time + self.draw(2 * MINUTE), &actions);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_never_changes_an_answer() {
    for seed in 0..4 {
        let lake = Lake::new();
        let oracle = uncached(&lake);
        let mut writer = Writer { state: seed, has_own_times: seed % 2 == 1, n_files: 0 };
        let mut latest = 0;
        writer.commit(&lake, 0);
        for step in 0..80 {
            match writer.draw(16) {
                0 => {
                    let replaced = writer.draw(latest + 1);
                    writer.commit(&lake, replaced);
                }
                1 if latest > 0 => {
                    delete(&lake, &commit_path(latest));
                    latest -= 1;
                }
                2..8 => {
                    latest += 1;
                    writer.commit(&lake, latest);
                }
                _ => {}
            }
            let time = time_of(writer.draw(latest + 3)) + writer.draw(2).cast_signed() - 1;
            let all = [At::Latest, At::Version(writer.draw(latest + 2)), At::Timestamp(time)];
            let at = all[usize::try_from(writer.draw(3)).unwrap()];
            let found = describe(&lake, at).await;
            assert_eq!(found, describe(&oracle, at).await, "seed {seed}, step {step}, {at:?}");
            if step % 4 == 0 {
                let found = lake.reader.version_from(&lake.table, time).await;
                assert_eq!(found, oracle.reader.version_from(&lake.table, time).await, "{step}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_is_reopened_only_while_its_log_is_unchanged() {
    let lake = table_of(5);
    let reader = &lake.reader;
    let commit = reader.open(&lake.table, At::Version(4)).await.unwrap().commit().unwrap();
    append(&lake, 5);
    let again = reader.reopen(&lake.table, commit).await.unwrap().unwrap();
    assert_eq!((again.version, again.log().unwrap().head()), (4, None));
    lake.store.put("lake", &lake.table.key(&commit_path(1)), "", TimestampMs(EPOCH));
    assert!(reader.reopen(&lake.table, commit).await.unwrap().is_none());
    assert_files(&lake, At::Version(4), 3).await;
    assert!(reader.reopen(&lake.table, commit).await.unwrap().is_none());
}

/// Searches the version that a delay publishes at a time, and caches it.
async fn remember_delayed(lake: &Lake, since: i64) {
    let found = lake.reader.snapshot_by(&lake.table, since).await.unwrap().unwrap();
    let commit = lake.reader.find_commit(&lake.table, found.version).await.unwrap().unwrap();
    let selection = Selection::Delayed(Delayed { since, until: None, commit });
    let life = lake.reader.log_before(&lake.table, None).await.unwrap();
    let published = Published { selection, life, last_life: life };
    lake.reader.remember_head(CLIENT, &lake.table, &found, published).await.unwrap();
}

/// Returns the version to which the cached one advances, and the time of the next commit.
async fn advance(lake: &Lake, time: i64) -> Option<(u64, Option<i64>)> {
    let known = lake.reader.known_head(CLIENT, &lake.table).unwrap();
    let advanced = lake.reader.advance_head(CLIENT, &known, time).await.unwrap()?;
    let found = lake.reader.reopen_head(&advanced).await.unwrap().unwrap();
    let delayed = advanced.delayed().unwrap();
    let commit = lake.reader.find_commit(&lake.table, found.version).await.unwrap();
    assert_eq!(commit.as_ref(), Some(&delayed.commit));
    Some((found.version, delayed.until))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_version_advances_to_the_one_that_a_search_finds() {
    for seed in 0..4 {
        let lake = Lake::new();
        let oracle = uncached(&lake);
        let mut writer = Writer { state: seed, has_own_times: seed % 2 == 1, n_files: 0 };
        (0..60).for_each(|version| writer.commit(&lake, version));
        let mut time = time_of(3);
        let mut n_advances = 0;
        remember_delayed(&lake, time).await;
        while time < time_of(55) {
            time += (100 + writer.draw(2 * MINUTE)).cast_signed();
            let Some((version, _)) = advance(&lake, time).await else {
                remember_delayed(&lake, time).await;
                continue;
            };
            let expected = oracle.reader.committed_by(&lake.table, time).await.unwrap();
            assert_eq!(Some(version), expected, "seed {seed}, {time}");
            let at = At::Version(version);
            assert_eq!(describe(&lake, at).await.unwrap(), describe(&oracle, at).await.unwrap());
            n_advances += 1;
        }
        assert!(n_advances > 20, "seed {seed}: {n_advances}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_version_advances_only_over_a_few_commits_of_an_unchanged_log() {
    let lake = table_of(100);
    remember_delayed(&lake, time_of(10)).await;
    assert_eq!(advance(&lake, time_of(11) - 1).await, Some((10, Some(time_of(11)))));
    assert_eq!(advance(&lake, time_of(11)).await, Some((11, Some(time_of(12)))));
    assert_eq!(advance(&lake, time_of(90)).await, None);
    remember_delayed(&lake, time_of(90)).await;
    assert_eq!(advance(&lake, time_of(200)).await, Some((99, None)));
    append(&lake, 101);
    assert_eq!(advance(&lake, time_of(201)).await, None, "the log has a gap");
    append(&lake, 100);
    assert_eq!(advance(&lake, time_of(202)).await, Some((101, None)));
    delete(&lake, &commit_path(101));
    assert_eq!(advance(&lake, time_of(203)).await, None, "its commit was taken back");
}
