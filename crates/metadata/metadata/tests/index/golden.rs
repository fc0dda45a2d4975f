//! Released commands and rows decode for ever.
//!
//! `index-commands.txt` is a history as the first version proposed it (stamp, then the command in
//! hex); `index-rows.txt` are the rows it left (key and value in hex). To record a new version, set
//! `LAKEPORT_WRITE_GOLDEN` and write into a new folder: those of a release never change.

use super::script::{self, HOME, PLAIN, VERSIONED};
use bytes::Bytes;
use lakeport_kv::{Direction, Durability, Family, Kv, MemKv, Rows, WriteBatch};
use lakeport_metadata::index::IndexMachine;
use lakeport_metadata::{ApplyContext, Overlay, StateMachine};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;
use lakeport_types::TimestampMs;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::PathBuf;

const ROWS: Family = Family("rows");

fn path(name: &str) -> PathBuf {
    PathBuf::from("tests/data/v1").join(name)
}

fn golden(name: &str, lines: &[(String, String)]) -> Vec<(String, String)> {
    let path = path(name);
    if std::env::var_os("LAKEPORT_WRITE_GOLDEN").is_some() {
        let text: String = lines.iter().map(|(a, b)| format!("{a} {b}\n")).collect();
        std::fs::write(&path, text).unwrap();
    }
    std::fs::read_to_string(&path)
        .unwrap()
        .lines()
        .map(|line| {
            let (a, b) = line.split_once(' ').unwrap();
            (a.to_owned(), b.to_owned())
        })
        .collect()
}

fn hex_lines(rows: &[(Bytes, Bytes)]) -> Vec<(String, String)> {
    rows.iter().map(|(key, value)| (hex::encode(key), hex::encode(value))).collect()
}

/// Applies a history to an empty group, each command as an entry of its own.
fn play(commands: &[(u64, Vec<u8>)]) -> Vec<(Bytes, Bytes)> {
    let machine = IndexMachine::new(HOME);
    let kv = MemKv::new();
    for (index, (stamp_ms, command)) in (1..).zip(commands) {
        let rows = kv.rows(ROWS);
        let mut overlay = Overlay::new(&*rows);
        let ctx = ApplyContext { index, term: 1, stamp: TimestampMs(*stamp_ms) };
        let outcome = machine.apply(&mut overlay, ctx, command).unwrap();
        let outcome = IndexMachine::decode_outcome(&outcome).unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "command {index}: {outcome:?}");
        write(&kv, overlay.into_changes());
    }
    let rows = kv.rows(ROWS);
    let all: Result<Vec<_>, _> =
        rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward).collect();
    all.unwrap()
}

fn write(kv: &MemKv, changes: Vec<(Vec<u8>, Option<Bytes>)>) {
    let mut batch = WriteBatch::new();
    for (key, change) in changes {
        match change {
            Some(value) => batch.put(ROWS, key, value),
            None => batch.delete(ROWS, key),
        }
    }
    kv.write(batch, Durability::Synced).unwrap();
}

#[test]
fn released_commands_leave_the_released_rows() {
    let written: Vec<(String, String)> = script::commands()
        .into_iter()
        .map(|(stamp_ms, command)| {
            let command = IndexMachine::encode_command(command);
            (stamp_ms.to_string(), hex::encode(command))
        })
        .collect();
    let released = golden("index-commands.txt", &written);
    assert_eq!(written, released, "commands are encoded differently now");
    let commands: Vec<(u64, Vec<u8>)> = released
        .iter()
        .map(|(stamp_ms, command)| (stamp_ms.parse().unwrap(), hex::decode(command).unwrap()))
        .collect();
    let rows = hex_lines(&play(&commands));
    assert_eq!(rows, golden("index-rows.txt", &rows), "rows are written differently now");
}

/// The script leaves a row in every table but those that a history of minutes leaves empty.
#[test]
fn every_table_is_in_the_golden_rows() {
    let tables: BTreeSet<String> = golden("index-rows.txt", &recorded())
        .into_iter()
        .map(|(key, _)| key[..2].to_owned())
        .collect();
    let expected = [
        "01", "02", "10", "11", "12", "20", "21", "22", "28", "29", "2a", "2b", "2c", "30", "31",
        "32", "33", "40", "41",
    ];
    assert_eq!(tables, expected.map(str::to_owned).into());
}

/// What the script leaves, for when the golden files are written again.
fn recorded() -> Vec<(String, String)> {
    let commands: Vec<(u64, Vec<u8>)> = script::commands()
        .into_iter()
        .map(|(stamp_ms, command)| (stamp_ms, IndexMachine::encode_command(command)))
        .collect();
    hex_lines(&play(&commands))
}

#[test]
fn released_rows_answer() {
    let kv = MemKv::new();
    let rows = golden("index-rows.txt", &recorded());
    let changes = rows.iter().map(|(key, value)| {
        let value = hex::decode(value).unwrap();
        (hex::decode(key).unwrap(), Some(value.into()))
    });
    write(&kv, changes.collect());
    let rows = kv.rows(ROWS);
    check_versions(&*rows);
    check_uploads(&*rows);
    check_writes(&*rows);
}

fn ask(rows: &dyn Rows, query: Query) -> Answer {
    let answer = IndexMachine::new(HOME).query(rows, &IndexMachine::encode_query(query));
    IndexMachine::decode_answer(answer.unwrap()).unwrap()
}

fn lookup(rows: &dyn Rows, bucket_id: u64, key: &str, version_id: &str) -> Answer {
    ask(rows, Query::Lookup(Lookup { bucket_id, key: key.into(), version_id: version_id.into() }))
}

fn check_versions(rows: &dyn Rows) {
    let Answer::Bucket(bucket) = ask(rows, Query::GetBucket(GetBucket { bucket_id: VERSIONED }))
    else {
        panic!("no bucket")
    };
    let settings = bucket.settings.unwrap();
    assert_eq!(settings.versioning(), Versioning::Suspended);
    assert_eq!(settings.documents["policy"].as_ref(), b"{}");

    let query = ListVersions { bucket_id: VERSIONED, max_keys: 10, ..ListVersions::default() };
    let Answer::Versions(page) = ask(rows, Query::ListVersions(query)) else {
        panic!("no versions")
    };
    let listed: Vec<(String, bool)> = page
        .versions
        .iter()
        .map(|v| (v.key.clone(), v.object.as_ref().unwrap().delete_marker))
        .collect();
    let expected = [("gone", true), ("k", true), ("k", false), ("k", false)];
    assert_eq!(listed, expected.map(|(key, marker)| (key.to_owned(), marker)));

    let Answer::Object(inline) = lookup(rows, VERSIONED, "k", &page.versions[2].version_id) else {
        panic!("no inline version")
    };
    let body = body::Kind::Inline(Bytes::from_static(b"hello"));
    assert_eq!(inline.body.unwrap().kind, Some(body));
    assert_eq!(inline.user_metadata[0].value, "golden");
    let Answer::Object(null) = lookup(rows, VERSIONED, "k", "null") else {
        panic!("no null version")
    };
    assert_eq!(null.tags[0].value, "blue");
    let body = body::Kind::Striped(script::striped(3));
    assert_eq!(null.body.unwrap().kind, Some(body));

    let query = LocateObjects {
        bucket_id: PLAIN,
        keys: ["striped", "kept", "retried"].map(str::to_owned).into(),
    };
    let Answer::Locations(found) = ask(rows, Query::LocateObjects(query)) else {
        panic!("no locations")
    };
    let sizes: Vec<u64> = found.locations.iter().map(|l| l.size).collect();
    assert_eq!(sizes, [100_000, 100_000, 0]);
}

fn check_uploads(rows: &dyn Rows) {
    let query = PartsOfRange {
        bucket_id: PLAIN,
        upload_id: vec![1; 16].into(),
        start: 99_999,
        end: 100_001,
        ..PartsOfRange::default()
    };
    let Answer::Parts(page) = ask(rows, Query::PartsOfRange(query)) else { panic!("no parts") };
    let numbers: Vec<u32> = page.parts.iter().map(|part| part.number).collect();
    assert_eq!(numbers, [1, 3]);
    assert_eq!(page.parts[1].start, 100_000);

    let query = ListUploads { bucket_id: PLAIN, max_uploads: 10, ..ListUploads::default() };
    let Answer::Uploads(page) = ask(rows, Query::ListUploads(query)) else { panic!("no uploads") };
    assert_eq!(page.uploads.len(), 1);
    assert_eq!(page.uploads[0].key, "open");
    let query = ListParts {
        bucket_id: PLAIN,
        key: "open".into(),
        upload_id: vec![3; 16].into(),
        max_parts: 10,
        ..ListParts::default()
    };
    let Answer::Parts(page) = ask(rows, Query::ListParts(query)) else {
        panic!("no parts under way")
    };
    assert_eq!(page.parts.len(), 2);
}

fn check_writes(rows: &dyn Rows) {
    let write_ids = [1, 2, 4, 32, 99].map(|n| script::striped(n).write_id);
    let query = CheckWrites { write_ids: write_ids.into() };
    use WriteState::{Garbage, InFlight, Referenced};
    let states = [Garbage, Referenced, Referenced, Garbage, InFlight].map(i32::from);
    assert_eq!(
        ask(rows, Query::CheckWrites(query)),
        Answer::WriteStates(WriteStates { states: states.into() })
    );
    let query = ScanReferences {
        placement_group: 5,
        max: 10,
        only_degraded: true,
        ..ScanReferences::default()
    };
    let Answer::References(page) = ask(rows, Query::ScanReferences(query)) else {
        panic!("no references")
    };
    assert_eq!(page.items[0].write.as_ref().unwrap().flushed, 0b0111);
    let Answer::Status(status) = ask(rows, Query::GroupStatus(GroupStatus {})) else {
        panic!("no status")
    };
    assert_eq!((status.fence, status.next_epoch), (1, 4));
    assert_eq!(status.incarnation_rows.len(), 2);
}

/// Object Lock, a quota, a bucket key, and an encrypted object with a legal hold.
#[test]
fn commands_of_level_10_leave_the_released_rows() {
    use command::Kind as Command;
    let encryption = Encryption {
        mode: EncryptionMode::SseKms.into(),
        kms_key_id: "master".into(),
        bucket_key_id: vec![1; 16].into(),
        key_check: Bytes::new(),
        salt: vec![2; 16].into(),
        ..Encryption::default()
    };
    let settings = BucketSettings {
        versioning: Versioning::Enabled.into(),
        object_lock: Some(LockConfiguration {
            mode: RetentionMode::Compliance.into(),
            days: 0,
            years: 7,
        }),
        quota_bytes: 1_000,
        ..BucketSettings::default()
    };
    let key = BucketKey {
        id: vec![1; 16].into(),
        master_key: "master".into(),
        wrapped: "wrapped".into(),
        is_forgotten: false,
    };
    let object = ObjectVersion {
        size: 4,
        etag: "etag".into(),
        nonce: vec![3; 8].into(),
        encryption: Some(encryption),
        body: Some(Body { kind: Some(body::Kind::Inline(vec![4; 20].into())) }),
        ..ObjectVersion::default()
    };
    let bucket_id = PLAIN;
    let range_epoch = lakeport_metadata::index::limits::INITIAL_RANGE_EPOCH;
    let hold = ObjectLock { legal_hold: LegalHold::On.into(), ..ObjectLock::default() };
    let commands = [
        Command::CreateBucket(CreateBucket {
            bucket_id,
            name: "records".into(),
            settings: Some(settings),
            owner: "alice".into(),
        }),
        Command::SetBucketSettings(SetBucketSettings {
            bucket_id,
            based_on_revision: 0,
            change: Some(set_bucket_settings::Change::Key(key)),
        }),
        Command::CountUsage(CountUsage { bucket_id }),
        Command::CommitVersion(CommitVersion {
            bucket_id,
            range_epoch,
            key: "k".into(),
            object: Some(object),
            ..CommitVersion::default()
        }),
        Command::SetObjectLock(SetObjectLock {
            bucket_id,
            range_epoch,
            key: "k".into(),
            lock: Some(hold),
            ..SetObjectLock::default()
        }),
    ];
    assert_history("index-level-10.txt", commands.into());
}

#[test]
fn level_11_commands_leave_the_recorded_rows() {
    let tables = assert_history("index-level-11.txt", script::level_11());
    for table in [0x14, 0x15, 0x34, 0x38, 0x39, 0x3a] {
        assert!(tables.contains(&table), "no row of table {table:x}");
    }
}

#[test]
fn level_12_commands_leave_the_recorded_rows() {
    let tables = assert_history("index-level-12.txt", script::level_12());
    for table in [0x13, 0x50, 0x51, 0x52] {
        assert!(tables.contains(&table), "no row of table {table:x}");
    }
}

#[test]
fn retained_versions_leave_the_recorded_rows() {
    let tables = assert_history("index-level-14.txt", script::level_14());
    assert!(tables.contains(&0x16) && tables.contains(&0x23));
}

#[test]
fn a_recovery_window_leaves_the_recorded_rows() {
    let tables = assert_history("index-recovery-window.txt", script::recovery_window());
    assert!([0x17, 0x18, 0x24].iter().all(|table| tables.contains(table)));
}

#[test]
fn overwrites_leave_the_recorded_rows() {
    assert!(assert_history("index-contents.txt", script::contents()).contains(&0x25));
}

/// Compares commands, and the rows that they leave, with a file. Returns the tables of these rows.
fn assert_history(file: &str, commands: Vec<command::Kind>) -> BTreeSet<u8> {
    let commands: Vec<_> =
        (1_000_u64..).zip(commands.into_iter().map(IndexMachine::encode_command)).collect();
    let mut lines: Vec<_> =
        commands.iter().map(|(ms, command)| (ms.to_string(), hex::encode(command))).collect();
    let rows = play(&commands);
    lines.extend(hex_lines(&rows));
    assert_eq!(lines, golden(file, &lines));
    rows.iter().map(|(key, _)| key[0]).collect()
}

#[test]
fn fenced_placement_groups_give_the_recorded_rows() {
    let groups = lakeport_proto::index::PlacementGroups { ids: vec![1, 70_000] };
    let tables =
        assert_history("index-fenced-groups.txt", vec![command::Kind::FenceGroups(groups)]);
    assert!(tables.contains(&0x03));
}

#[test]
fn reopened_placement_groups_give_the_recorded_rows() {
    use lakeport_proto::index::{PlacementFence, PlacementFences, PlacementGroups};
    let close = command::Kind::FenceGroups(PlacementGroups { ids: vec![1, 2] });
    let fences = vec![PlacementFence { placement_group: 1, group_epoch: 3, revision: 1 }];
    let reopen = command::Kind::ReopenGroups(PlacementFences { fences });
    assert_history("index-reopened-groups.txt", vec![close.clone(), close, reopen]);
}
