//! Object Lock, quotas, bucket keys, and the conditional deletes of lifecycle rules.

use super::harness::{BUCKET, Group};
use crate::index::limits::{INITIAL_RANGE_EPOCH, ROWS_PER_COUNT};
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::set_bucket_settings::Change;
use lakeport_proto::index::*;

const DAY_MS: u64 = 86_400_000;

fn change(change: Change) -> Command {
    Command::SetBucketSettings(SetBucketSettings {
        bucket_id: BUCKET,
        based_on_revision: 0,
        change: Some(change),
    })
}

fn bucket(group: &mut Group, command: Command) -> BucketRow {
    match group.ok(command) {
        Outcome::Bucket(bucket) => bucket,
        outcome => panic!("not a bucket: {outcome:?}"),
    }
}

fn count(group: &mut Group) -> BucketUsage {
    let command = Command::CountUsage(CountUsage { bucket_id: BUCKET });
    bucket(group, command).usage.unwrap()
}

fn locked_for_a_day(mode: RetentionMode) -> (Group, String) {
    let mut group = Group::new();
    let lock = change(Change::ObjectLock(LockConfiguration {
        mode: mode.into(),
        days: 1,
        years: 0,
    }));
    group.refused(lock.clone(), Reason::LockNeedsVersioning);
    group.set_versioning(BUCKET, Versioning::Enabled);
    group.ok(lock);
    let version = group.put("k", "1").0.version_id;
    (group, version)
}

fn delete(group: &mut Group, version: &str, bypass_governance: bool) -> Command {
    Command::DeleteObject(DeleteObject {
        bypass_governance,
        ..group.delete_command("k", version)
    })
}

fn set_lock(version: &str, lock: ObjectLock) -> Command {
    Command::SetObjectLock(SetObjectLock {
        bucket_id: BUCKET,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: "k".into(),
        version_id: version.into(),
        lock: Some(lock),
        bypass_governance: true,
    })
}

#[test]
fn compliance_retention_can_only_be_extended() {
    let (mut group, version) = locked_for_a_day(RetentionMode::Compliance);
    let start = group.now_ms;
    let retain = |mode: RetentionMode, ms| {
        set_lock(
            &version,
            ObjectLock {
                mode: mode.into(),
                retain_until_ms: start + ms,
                legal_hold: 0,
            },
        )
    };
    group.refused(
        retain(RetentionMode::Compliance, DAY_MS - 1),
        Reason::ObjectLocked,
    );
    group.refused(
        retain(RetentionMode::Governance, 2 * DAY_MS),
        Reason::ObjectLocked,
    );
    group.refused(
        change(Change::Versioning(Versioning::Suspended.into())),
        Reason::LockNeedsVersioning,
    );
    group.ok(retain(RetentionMode::Compliance, 2 * DAY_MS));
    // Under a delete marker it is as safe.
    group.delete("k", "");
    group.now_ms = start + 2 * DAY_MS - 1;
    let early = delete(&mut group, &version, true);
    group.refused(early, Reason::ObjectLocked);
    assert_eq!(group.etag("k", &version).unwrap(), "1");
    group.now_ms += 2;
    assert!(group.delete("k", &version).existed);
    group.check_replay(3);
}

#[test]
fn a_bypass_lifts_governance_retention_but_no_legal_hold() {
    let (mut group, version) = locked_for_a_day(RetentionMode::Governance);
    let hold = |hold: LegalHold| {
        set_lock(
            &version,
            ObjectLock {
                legal_hold: hold.into(),
                ..ObjectLock::default()
            },
        )
    };
    let (plain, bypass) = (
        delete(&mut group, &version, false),
        delete(&mut group, &version, true),
    );
    group.ok(hold(LegalHold::On));
    group.refused(bypass.clone(), Reason::ObjectLocked);
    group.ok(hold(LegalHold::Off));
    group.refused(plain, Reason::ObjectLocked);
    assert!(group.deleted(bypass).existed);
}

#[test]
fn changes_while_a_bucket_is_counted_are_counted_once() {
    let mut group = Group::new();
    let n_keys = ROWS_PER_COUNT as u64 + 10;
    for n in 0..n_keys {
        group.put(&format!("k{n:05}"), "1");
    }
    group.ok(change(Change::QuotaBytes(10 * (n_keys + 1))));
    assert!(!count(&mut group).is_complete);
    // On both sides of the last key that was counted.
    group.delete("k00000", "");
    group.delete(&format!("k{:05}", n_keys - 1), "");
    for key in ["a", "z", "zz"] {
        group.put(key, "1");
    }
    let usage = count(&mut group);
    assert_eq!((usage.is_complete, usage.bytes), (true, 10 * (n_keys + 1)));

    let write = group.write();
    let more = Command::CommitVersion(group.put_command("more", "1", &write));
    group.refused(more.clone(), Reason::QuotaExceeded);
    // Replacing an object of the same size needs no room.
    group.put("a", "2");
    group.delete("a", "");
    group.ok(more);
}

#[test]
fn the_first_key_for_a_master_key_stays_and_can_be_rewrapped() {
    let mut group = Group::new();
    let key = |id: &'static str, wrapped: &str| BucketKey {
        id: id.into(),
        master_key: "master".into(),
        wrapped: wrapped.into(),
    };
    let mut put = |key| {
        bucket(&mut group, change(Change::Key(key)))
            .settings
            .unwrap()
            .keys
    };
    assert_eq!(put(key("first", "v1")), [key("first", "v1")]);
    assert_eq!(put(key("second", "other")), [key("first", "v1")]);
    assert_eq!(put(key("first", "v2")), [key("first", "v2")]);
}

#[test]
fn an_expiry_misses_an_object_that_was_replaced_by_the_same_bytes() {
    let mut group = Group::new();
    let (seen, newer) = (group.put("k", "1").0, group.put("k", "1").0);
    let mut expire = |commit_order| {
        let precondition = Some(Precondition {
            if_commit_order: commit_order,
            ..Precondition::default()
        });
        Command::DeleteObject(DeleteObject {
            precondition,
            ..group.delete_command("k", "")
        })
    };
    let (stale, fresh) = (expire(seen.commit_order), expire(newer.commit_order));
    group.refused(stale, Reason::PreconditionFailed);
    assert!(group.deleted(fresh).existed);
}
