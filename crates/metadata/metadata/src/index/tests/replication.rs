//! The change log, and a replica that is built from it.

use super::harness::{BUCKET, Group, move_command};
use super::retained::release;
use crate::index::limits::INITIAL_RANGE_EPOCH;
use lakeport_env::{Randomness, SeededRandom};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::change_log_command::Kind as Log;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;

const SESSION: u64 = 5;

pub(super) fn cursor(name: &str, scope: LogScope, position: u64) -> LogCursor {
    LogCursor { name: name.to_owned(), position, scope: scope.into(), n_dropped: 0 }
}

fn origin(session: u64) -> Origin {
    Origin { session, ..Origin::default() }
}

fn change_of(key: &str, session: u64, kind: replicate_change::Kind) -> Command {
    Command::ReplicateChange(ReplicateChange {
        bucket_id: BUCKET,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: key.to_owned(),
        origin: Some(origin(session)),
        kind: Some(kind),
    })
}

impl Group {
    fn primary() -> Self {
        let mut group = Self::new();
        group.change_log(Log::Put(cursor("replica", LogScope::All, 0)));
        group
    }

    fn set_read_only(&mut self, revision: u64, is_read_only: bool) {
        self.ok(Command::Role(GroupRole {
            revision,
            is_read_only,
            session: revision,
            last_order: 0,
        }));
    }

    pub(super) fn change_log(&mut self, kind: Log) {
        self.ok(Command::ChangeLog(ChangeLogCommand { kind: Some(kind) }));
    }

    pub(super) fn configure(&mut self, change: set_bucket_settings::Change) {
        self.ok(Command::SetBucketSettings(SetBucketSettings {
            bucket_id: BUCKET,
            based_on_revision: 0,
            change: Some(change),
        }));
    }

    pub(super) fn changes(&self) -> ChangePage {
        let Answer::Changes(page) =
            self.query(Query::ReadChanges(ReadChanges { after: 0, max: 1_000, queue: None }))
        else {
            panic!()
        };
        page
    }

    fn record(&self, key: &str, commit_order: u64) -> Option<ObjectVersion> {
        let versions = vec![VersionName { key: key.to_owned(), commit_order }];
        let Answer::FoundVersions(mut found) = self.query(Query::GetVersions(GetVersions {
            bucket_id: BUCKET,
            versions,
            retained: false,
        })) else {
            panic!()
        };
        found.versions.remove(0).object
    }

    /// The command that brings a version of another store, with bytes of this one.
    fn replica_of(&mut self, key: &str, session: u64, object: ObjectVersion) -> Command {
        if object.delete_marker {
            return change_of(key, session, replicate_change::Kind::Marker(object));
        }
        let write = self.write();
        let own = self.put_command(key, "", &write);
        let object = Some(ObjectVersion { body: own.object.clone().unwrap().body, ..object });
        Command::CommitVersion(CommitVersion { object, origin: Some(origin(session)), ..own })
    }

    /// The counts equal those of a listing, and every write that is held belongs to a listed version.
    fn check_counts(&mut self) {
        let outcome::Kind::Bucket(row) =
            self.ok(Command::CountUsage(CountUsage { bucket_id: BUCKET }))
        else {
            panic!()
        };
        let usage = row.usage.unwrap();
        let all = self.versions(BUCKET, 1_000);
        let objects: Vec<_> = all
            .iter()
            .flat_map(|listed| &listed.object)
            .filter(|object| !object.delete_marker)
            .collect();
        let counts = usage.counts.unwrap();
        let counts = [counts.n_objects, counts.n_versions, counts.n_delete_markers]
            .map(|n| usize::try_from(n).unwrap());
        assert_eq!(counts, [self.keys(BUCKET).len(), objects.len(), all.len() - objects.len()]);
        assert_eq!(usage.bytes, objects.iter().map(|object| object.size).sum::<u64>());
        assert_eq!(
            self.references(0, false).len() + self.references(1, false).len(),
            objects.len()
        );
    }
}

#[test]
fn a_replica_ends_up_equal_in_any_order_and_with_repeats() {
    let counting = || set_bucket_settings::Change::StartCounting(Done {});
    for seed in 0..100 {
        let random = SeededRandom::new(seed);
        let below = |n: usize| usize::try_from(random.next_u64() % n as u64).unwrap();
        let mut primary = Group::primary();
        let mut replica = Group::new();
        replica.configure(counting());
        replica.set_read_only(1, true);
        for step in 0..60 {
            let key = ["a", "b"][below(2)];
            let all = primary.versions(BUCKET, 1_000);
            primary.now_ms += 1;
            match below(12) {
                _ if step == seed % 30 => {
                    primary.configure(counting());
                    primary.ok(Command::CountUsage(CountUsage { bucket_id: BUCKET }));
                }
                0 => primary
                    .set_versioning(BUCKET, [Versioning::Enabled, Versioning::Suspended][below(2)]),
                1 | 2 => drop(primary.delete(key, "")),
                3..6 if !all.is_empty() => {
                    let chosen = &all[below(all.len())];
                    primary.delete(&chosen.key, &chosen.version_id);
                }
                _ => drop(primary.put(key, &step.to_string())),
            }
        }
        for phase in [ChangeKind::Put, ChangeKind::Marker, ChangeKind::Delete] {
            let mut changes = primary.changes().changes;
            changes.retain(|change| change.kind() == phase);
            changes.extend_from_within(..changes.len() / 2);
            while !changes.is_empty() {
                let Change { key, commit_order, .. } = changes.swap_remove(below(changes.len()));
                let command = match phase {
                    ChangeKind::Delete => {
                        change_of(&key, SESSION, replicate_change::Kind::Remove(commit_order))
                    }
                    _ => replica.replica_of(
                        &key,
                        SESSION,
                        primary.record(&key, commit_order).unwrap(),
                    ),
                };
                replica.ok(command);
            }
        }
        assert_eq!(replica.versions(BUCKET, 7), primary.versions(BUCKET, 7), "seed {seed}");
        primary.change_log(Log::Advance(cursor("replica", LogScope::All, u64::MAX)));
        primary.change_log(Log::Trim(u64::MAX));
        for group in [&mut primary, &mut replica] {
            group.check_counts();
            group.check_replay(9);
            assert_eq!(group.changes().changes, []);
        }
    }
}

#[test]
fn only_a_replica_that_is_behind_keeps_deleted_bytes() {
    let mut group = Group::primary();
    group.change_log(Log::Put(cursor("dead webhook", LogScope::Rules, 0)));
    let (committed, write) = group.put("k", "1");
    group.delete("k", "");
    for (position, state) in [(1, WriteState::Referenced), (2, WriteState::Garbage)] {
        group.change_log(Log::Advance(cursor("replica", LogScope::All, position)));
        group.change_log(Log::Trim(u64::MAX));
        assert_eq!(group.state(&write), state);
        assert_eq!(group.record("k", committed.commit_order).is_some(), position == 1);
        assert_eq!(group.etag("k", ""), Err(Reason::NoSuchKey));
    }
    assert_eq!(group.changes().changes.len(), 2);
}

#[test]
fn an_overflow_drops_the_replica_and_counts_events() {
    let mut group = Group::primary();
    let rule = NotificationRule {
        target: "hook".to_owned(),
        kinds: ChangeKind::Put.bit(),
        ..NotificationRule::default()
    };
    group.configure(set_bucket_settings::Change::Notifications(NotificationRules {
        rules: vec![rule],
        document: "x".into(),
    }));
    group.change_log(Log::Put(cursor("hook", LogScope::Rules, 0)));
    group.change_log(Log::Limit(10));
    for _ in 0..30 {
        group.put("k", "1");
    }
    let page = group.changes();
    let cursors: Vec<_> =
        page.cursors.iter().map(|cursor| (&cursor.name[..], cursor.n_dropped)).collect();
    assert_eq!((page.changes.len(), cursors), (10, vec![("hook", 20)]));
    assert_eq!(group.status().n_garbage, 29);
}

#[test]
fn a_standby_obeys_only_its_latest_session_and_keeps_compliance_locks() {
    let mut group = Group::new();
    group.set_versioning(BUCKET, Versioning::Enabled);
    group.configure(set_bucket_settings::Change::ObjectLock(LockConfiguration {
        mode: RetentionMode::Compliance.into(),
        days: 1,
        years: 0,
    }));
    let order = group.put("k", "1").0.commit_order;
    let locked = group.record("k", order).unwrap();
    let remove = |session| change_of("k", session, replicate_change::Kind::Remove(order));
    group.refused(remove(SESSION), Reason::StaleSession);

    group.set_read_only(1, true);
    let delete = Command::DeleteObject(group.delete_command("k", ""));
    group.refused(delete.clone(), Reason::ReadOnly);
    group.ok(change_of(
        "k",
        SESSION,
        replicate_change::Kind::Update(ObjectVersion { lock: None, ..locked.clone() }),
    ));
    group.refused(remove(SESSION), Reason::ObjectLocked);
    group.now_ms += 86_400_000;
    group.ok(remove(SESSION + 1));
    let delayed = group.replica_of("k", SESSION, locked);
    group.refused(delayed, Reason::StaleSession);

    group.set_read_only(9, false);
    group.set_read_only(1, true);
    group.refused(remove(99), Reason::StaleSession);
    group.ok(delete);
}

#[test]
fn a_release_and_a_replica_each_give_up_their_own_hold() {
    for is_released_first in [false, true] {
        let mut primary = Group::primary();
        let (old, write) = primary.put("k", "old");
        primary.delete_retaining("k", "");
        let kinds: Vec<_> = primary.changes().changes.iter().map(Change::kind).collect();
        assert_eq!(kinds, [ChangeKind::Put, ChangeKind::Retained, ChangeKind::Delete]);
        for releases in [is_released_first, !is_released_first] {
            assert_eq!(primary.state(&write), WriteState::Referenced);
            if releases {
                primary.ok(release("k", old.commit_order));
                assert_eq!(primary.changes().changes.last().unwrap().kind(), ChangeKind::Released);
            } else {
                primary.change_log(Log::Advance(cursor("replica", LogScope::All, u64::MAX)));
                primary.change_log(Log::Trim(u64::MAX));
            }
        }
        assert_eq!(primary.state(&write), WriteState::Garbage);
    }
}

#[test]
fn a_standby_retains_its_own_bytes_or_those_that_it_is_sent() {
    use replicate_change::Kind;
    let mut primary = Group::primary();
    let order = primary.put("k", "old").0.commit_order;
    let live = primary.record("k", order).unwrap();
    primary.now_ms += 7;
    primary.delete_retaining("k", "");
    let retained = ObjectVersion { removed_ms: primary.now_ms, ..live.clone() };
    for sent in [live, retained.clone()] {
        let mut standby = Group::new();
        standby.set_read_only(1, true);
        for _ in 0..2 {
            let put = standby.replica_of("k", SESSION, sent.clone());
            standby.ok(put);
            standby.ok(change_of("k", SESSION, Kind::Update(retained.clone())));
        }
        // Restriping reaches every row that names the bytes.
        let write = standby.write();
        standby.ok(move_command(BUCKET, &standby.bodies(BUCKET, 9)[0], write.clone()));
        standby.ok(change_of("k", SESSION, Kind::Remove(order)));
        assert_eq!(standby.state(&write), WriteState::Referenced);
        assert_eq!(standby.etag("k", ""), Err(Reason::NoSuchKey));
        assert_eq!(standby.retained(), primary.retained());
        standby.refused(release("k", order), Reason::ReadOnly);
        standby.ok(change_of("k", SESSION, Kind::Release(order)));
        assert_eq!((standby.retained(), standby.n_referenced()), (Vec::new(), 0));
    }
}

#[test]
fn a_group_keeps_the_highest_mark_of_its_latest_runs() {
    let mut group = Group::new();
    for (run, mark) in (1..=40).flat_map(|run| [(run, run), (0, 100 - run)]) {
        group.change_log(Log::RunMark(RunMark { run, mark }));
    }
    let page = group.changes();
    let expected = (10..=40).map(|run| (run, run)).chain([(0, 99)]);
    assert!(page.runs.iter().map(|last| (last.run, last.mark)).eq(expected));
    assert_eq!(page.log.unwrap().mark, 99);
    let stored = RunMarks { runs: page.runs[..1].to_vec() };
    assert_eq!(
        prost::Message::encode_to_vec(&stored),
        [10, 11, 9, 10, 0, 0, 0, 0, 0, 0, 0, 16, 10]
    );
}

#[test]
fn the_body_of_an_unreplicated_version_moves() {
    let mut g = Group::primary();
    let (version, former) = g.put("a", "e");
    g.delete("a", "");
    let find = |g: &Group| {
        let versions =
            vec![VersionName { key: "a".to_owned(), commit_order: version.commit_order }];
        let ask = GetVersions { bucket_id: BUCKET, versions, ..GetVersions::default() };
        let Answer::FoundVersions(mut found) = g.query(Query::GetVersions(ask)) else { panic!() };
        found.versions.remove(0)
    };
    let mut expected = find(&g);
    assert!(expected.removed_order > 0 && g.bodies(BUCKET, 9).is_empty());
    let found = g.list_bodies(BUCKET, 1, true);
    let write = g.write();
    g.ok(move_command(BUCKET, &found[0], write.clone()));
    assert_eq!(g.state(&former), WriteState::Garbage);
    expected.object.as_mut().unwrap().body = Some(Body { kind: Some(body::Kind::Striped(write)) });
    assert_eq!(find(&g), expected);
}
