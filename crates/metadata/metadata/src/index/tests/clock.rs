//! Commands that carry the cluster time, and the repair of dates in the future.

use super::harness::{BUCKET, Group};
use super::multipart;
use bytes::Bytes;
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::*;

const DAY_MS: u64 = 86_400_000;

fn locked_for_a_day() -> Group {
    let mut group = Group::new();
    group.set_versioning(BUCKET, Versioning::Enabled);
    let default = LockConfiguration { mode: RetentionMode::Compliance.into(), days: 1, years: 0 };
    group.ok(Command::SetBucketSettings(SetBucketSettings {
        bucket_id: BUCKET,
        based_on_revision: 0,
        change: Some(set_bucket_settings::Change::ObjectLock(default)),
    }));
    group
}

fn set_time(group: &mut Group, stamp_ms: u64, now_ms: u64) {
    group.now_ms = stamp_ms;
    group.time = Some(ClusterTime { now_ms, paused: stamp_ms != now_ms, delays: Vec::new() });
}

fn expect_locked(group: &mut Group, key: &str, version: &str) {
    let delete = Command::DeleteObject(group.delete_command(key, version));
    group.refused(delete, Reason::ObjectLocked);
}

/// The date of a version, and the end of its retention.
fn dates(group: &Group, key: &str, version: &str) -> (u64, u64) {
    match group.lookup(BUCKET, key, version) {
        Answer::Object(found) => {
            (found.modified_ms, found.lock.unwrap_or_default().retain_until_ms)
        }
        answer => panic!("{answer:?}"),
    }
}

fn repair(group: &mut Group, dry_run: bool) -> Vec<Repaired> {
    let mut pages = Vec::new();
    let mut from = Bytes::new();
    loop {
        let Outcome::Repaired(page) = group.ok(Command::RepairTimes(RepairTimes { from, dry_run }))
        else {
            panic!("not a repair");
        };
        from = page.next.clone();
        pages.push(page);
        if from.is_empty() {
            return pages;
        }
    }
}

#[test]
fn retention_ends_by_the_cluster_time() {
    let mut group = locked_for_a_day();
    let start = group.now_ms;
    let version = group.put("k", "1").0.version_id;
    set_time(&mut group, start + 400 * DAY_MS, start);
    expect_locked(&mut group, "k", &version);
    set_time(&mut group, start + 2 * DAY_MS, start + 2 * DAY_MS);
    let delay = RetentionDelay { before_ms: start + 1, delay_ms: DAY_MS + 1 };
    group.time.as_mut().unwrap().delays.push(delay);
    expect_locked(&mut group, "k", &version);
    group.time.as_mut().unwrap().delays[0].delay_ms -= 1;
    assert!(group.delete("k", &version).existed);
    group.check_replay(2);
}

#[test]
fn stamps_return_from_the_future_only_with_a_cluster_time() {
    let mut group = Group::new();
    let start = group.now_ms;
    group.now_ms += DAY_MS;
    group.put("k", "1");
    group.now_ms = start;
    assert_eq!(group.put("k", "2").0.modified_ms, start + DAY_MS);
    set_time(&mut group, start, start);
    assert_eq!(group.put("k", "3").0.modified_ms, start);
    set_time(&mut group, start - 60_000, start - 60_000);
    assert_eq!(group.put("k", "4").0.modified_ms, start);
}

#[test]
fn a_repair_restarts_a_default_retention_and_shortens_no_other() {
    let mut group = locked_for_a_day();
    let start = group.now_ms;
    let future = group.now_ms + 400 * DAY_MS;
    let past = group.put("k", "0").0.version_id;
    group.now_ms = future;
    let default = group.put("k", "1").0.version_id;
    let write = group.write();
    let mut own = group.put_command("k", "2", &write);
    own.object.as_mut().unwrap().lock = Some(ObjectLock {
        mode: RetentionMode::Compliance.into(),
        retain_until_ms: future + 2 * DAY_MS,
        legal_hold: 0,
    });
    let own = group.committed(Command::CommitVersion(own)).version_id;

    set_time(&mut group, future, start);
    group.refused(Command::RepairTimes(RepairTimes::default()), Reason::InvalidCommand);
    let now = start + 1_000;
    set_time(&mut group, now, now);
    let planned = repair(&mut group, true);
    assert_eq!((planned[0].n_versions, planned[0].n_retentions), (2, 1));
    assert_eq!(repair(&mut group, false), planned);
    assert_eq!(dates(&group, "k", &past), (start, start + DAY_MS));
    assert_eq!(dates(&group, "k", &default), (now, now + DAY_MS));
    assert_eq!(dates(&group, "k", &own), (now, future + 2 * DAY_MS));
    expect_locked(&mut group, "k", &default);
    assert_eq!(repair(&mut group, false), [Repaired::default()]);
    group.check_replay(3);
}

#[test]
fn a_repair_reaches_uploads_garbage_and_every_page() {
    let mut group = Group::new();
    let start = group.now_ms;
    group.now_ms += 400 * DAY_MS;
    for n in 0..2_100 {
        group.put(&format!("key-{n}"), "1");
    }
    group.put("key-0", "2");
    group.ok(Command::CreateUpload(multipart::create(1)));
    group.ok(Command::EndIncarnation(EndIncarnation { incarnation: 1 }));
    set_time(&mut group, start, start);
    assert!(group.garbage(0).is_empty());
    let pages = repair(&mut group, false);
    let sum = |count: fn(&Repaired) -> u64| pages.iter().map(count).sum::<u64>();
    assert_eq!(pages.len(), 2);
    assert_eq!((sum(|p| p.n_versions), sum(|p| p.n_uploads), sum(|p| p.n_others)), (2_100, 1, 1));
    group.now_ms += 1;
    let write_ids = group.garbage(0).into_iter().map(|item| item.write.unwrap().write_id);
    let write_ids = write_ids.collect();
    group.ok(Command::DropGarbage(DropGarbage { write_ids }));
    assert_eq!(group.status().n_garbage, 0);
}
