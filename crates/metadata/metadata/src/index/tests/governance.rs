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
    let lock =
        change(Change::ObjectLock(LockConfiguration { mode: mode.into(), days: 1, years: 0 }));
    group.refused(lock.clone(), Reason::LockNeedsVersioning);
    group.set_versioning(BUCKET, Versioning::Enabled);
    group.ok(lock);
    let version = group.put("k", "1").0.version_id;
    (group, version)
}

fn delete(group: &mut Group, version: &str, bypass_governance: bool) -> Command {
    Command::DeleteObject(DeleteObject { bypass_governance, ..group.delete_command("k", version) })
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
            ObjectLock { mode: mode.into(), retain_until_ms: start + ms, legal_hold: 0 },
        )
    };
    group.refused(retain(RetentionMode::Compliance, DAY_MS - 1), Reason::ObjectLocked);
    group.refused(retain(RetentionMode::Governance, 2 * DAY_MS), Reason::ObjectLocked);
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
        set_lock(&version, ObjectLock { legal_hold: hold.into(), ..ObjectLock::default() })
    };
    let plain = delete(&mut group, &version, false);
    let bypass = delete(&mut group, &version, true);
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
        is_forgotten: false,
    };
    let mut put = |key| bucket(&mut group, change(Change::Key(key))).settings.unwrap().keys;
    assert_eq!(put(key("first", "v1")), [key("first", "v1")]);
    assert_eq!(put(key("second", "other")), [key("first", "v1")]);
    assert_eq!(put(key("first", "v2")), [key("first", "v2")]);

    let forgotten = |wrapped| BucketKey { is_forgotten: true, ..key("first", wrapped) };
    assert_eq!(put(forgotten("v2")), [forgotten("v2")]);
    let both = [forgotten("v2"), key("second", "v3")];
    assert_eq!(put(key("second", "v3")), both);
    assert_eq!(put(key("third", "v3")), both);
    assert_eq!(put(key("first", "v4"))[0], forgotten("v4"));
}

#[test]
fn an_expiry_misses_an_object_that_was_replaced_by_the_same_bytes() {
    let mut group = Group::new();
    let seen = group.put("k", "1").0;
    let newer = group.put("k", "1").0;
    let mut expire = |commit_order| {
        let precondition =
            Some(Precondition { if_commit_order: commit_order, ..Precondition::default() });
        Command::DeleteObject(DeleteObject { precondition, ..group.delete_command("k", "") })
    };
    let stale = expire(seen.commit_order);
    let fresh = expire(newer.commit_order);
    group.refused(stale, Reason::PreconditionFailed);
    assert!(group.deleted(fresh).existed);
}

#[test]
fn exempt_writes_pass_the_quota_and_count_as_usage() {
    let (mut group, _) = locked_for_a_day(RetentionMode::Compliance);
    group.ok(change(Change::QuotaBytes(1)));
    let before = count(&mut group).bytes;
    let put = |group: &mut Group, exemption: Exemption| {
        let write = group.write();
        Command::CommitVersion(CommitVersion {
            exemption: exemption.into(),
            ..group.put_command("k", "2", &write)
        })
    };
    let plain = put(&mut group, Exemption::None);
    group.refused(plain, Reason::QuotaExceeded);
    let [retained, record] = [Exemption::Quota, Exemption::Bookkeeping].map(|exemption| {
        let command = put(&mut group, exemption);
        group.committed(command)
    });
    assert_eq!(count(&mut group).bytes, before + retained.size + record.size);
    let locked = delete(&mut group, &retained.version_id, true);
    group.refused(locked, Reason::ObjectLocked);
    assert!(group.delete("k", &record.version_id).existed);
}

/// The delete of a version by facts that hold at the bucket's present revision, unless `edit` changes them.
fn expire(group: &mut Group, version: &Committed, edit: impl Fn(&mut Expiration)) -> Command {
    let count = Command::CountUsage(CountUsage { bucket_id: BUCKET });
    let mut facts = Expiration {
        bucket_revision: bucket(group, count).revision,
        newest_commit_order: group.status().last_order,
        ..Expiration::default()
    };
    edit(&mut facts);
    Command::DeleteObject(DeleteObject {
        precondition: Some(Precondition {
            if_commit_order: version.commit_order,
            if_expired: Some(facts),
            ..Precondition::default()
        }),
        ..group.delete_command("k", &version.version_id)
    })
}

#[test]
fn an_expiry_needs_its_rules_its_tags_and_its_time() {
    let mut group = Group::new();
    let version = group.put("k", "1").0;
    let tags = vec![Tag { key: "expire".into(), value: "yes".into() }];
    let due_ms = group.now_ms + DAY_MS;
    let early = expire(&mut group, &version, |facts| facts.due_ms = due_ms);
    group.refused(early.clone(), Reason::PreconditionFailed);
    let tagged = expire(&mut group, &version, |facts| facts.tags.clone_from(&tags));
    group.refused(tagged.clone(), Reason::PreconditionFailed);
    group.ok(Command::SetTags(SetTags {
        bucket_id: BUCKET,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: "k".into(),
        version_id: String::new(),
        tags: tags.clone(),
    }));
    group.now_ms = due_ms;
    group.ok(change(Change::Tags(Tags::default())));
    for outdated in [early, tagged] {
        group.refused(outdated, Reason::PreconditionFailed);
    }
    let due = expire(&mut group, &version, |facts| {
        facts.due_ms = due_ms;
        facts.tags.clone_from(&tags);
    });
    assert!(group.deleted(due).existed);
}

#[test]
fn an_expiry_needs_the_newer_versions_that_it_counted() {
    let mut group = Group::new();
    group.set_versioning(BUCKET, Versioning::Enabled);
    let [oldest, kept, current] = ["1", "2", "3"].map(|etag| group.put("k", etag).0);
    let alone = expire(&mut group, &current, |facts| facts.only_version = true);
    group.refused(alone, Reason::PreconditionFailed);
    let beyond_one = expire(&mut group, &oldest, |facts| facts.newer_noncurrent = 1);
    let by_age = expire(&mut group, &oldest, |_| {});
    group.delete("k", &kept.version_id);
    group.refused(beyond_one, Reason::PreconditionFailed);
    // It is restored, and becomes noncurrent again: its days start over.
    group.delete("k", &current.version_id);
    group.put("k", "4");
    group.refused(by_age, Reason::PreconditionFailed);
    group.put("k", "5");
    let due = expire(&mut group, &oldest, |facts| facts.newer_noncurrent = 1);
    group.put("k", "6");
    assert!(group.deleted(due).existed);
}
