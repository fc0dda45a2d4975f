//! Retained versions, and the views that read them.

use super::harness::{BUCKET, Group};
use crate::index::limits::{INITIAL_RANGE_EPOCH, MAX_PAGE};
use lakeport_env::{Randomness, SeededRandom};
use lakeport_proto::index::answer::Kind as Answer;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::query::Kind as Query;
use lakeport_proto::index::*;

pub(super) const KEYS: [&str; 5] = ["a", "a/", "a/b", "a\u{1}", "c/d"];

fn retaining() -> Option<Precondition> {
    Some(Precondition { retain: true, ..Precondition::default() })
}

pub(super) fn as_of(at_ms: u64, removed_after_ms: u64) -> ReadView {
    ReadView { at_ms, removed_after_ms, ..ReadView::default() }
}

pub(super) fn release(key: &str, commit_order: u64) -> Command {
    Command::ReleaseRetained(ReleaseRetained {
        bucket_id: BUCKET,
        range_epoch: INITIAL_RANGE_EPOCH,
        key: key.to_owned(),
        commit_order,
        is_checksum: false,
    })
}

impl Group {
    fn put_retaining(&mut self, key: &str, etag: &str) -> Committed {
        let write = self.write();
        let put =
            CommitVersion { precondition: retaining(), ..self.put_command(key, etag, &write) };
        self.committed(Command::CommitVersion(put))
    }

    pub(super) fn delete_retaining(&mut self, key: &str, version_id: &str) {
        let delete =
            DeleteObject { precondition: retaining(), ..self.delete_command(key, version_id) };
        self.ok(Command::DeleteObject(delete));
    }

    pub(super) fn n_referenced(&self) -> usize {
        self.references(0, false).len() + self.references(1, false).len()
    }

    /// All retained versions, whose sum is the usage.
    pub(super) fn retained(&self) -> Vec<(String, ObjectVersion)> {
        let mut all = Vec::new();
        let mut from = Some(VersionName::default());
        while from.is_some() {
            let ask = ListRetained { bucket_id: BUCKET, prefix: String::new(), from };
            let Answer::RetainedPage(page) = self.query(Query::ListRetained(ask)) else { panic!() };
            all.extend(page.versions.into_iter().map(|one| (one.key, one.object.unwrap())));
            from = page.next;
        }
        let sum =
            Retained { objects: all.len() as u64, bytes: all.iter().map(|one| one.1.size).sum() };
        assert_eq!(self.query(Query::RetainedUsage(BUCKET)), Answer::Retained(sum));
        all
    }

    pub(super) fn etag_in(&self, key: &str, view: ReadView) -> Option<String> {
        let ask = LookupInView { bucket_id: BUCKET, key: key.to_owned(), view: Some(view) };
        match self.query(Query::LookupInView(ask)) {
            Answer::Object(object) => Some(object.etag),
            _ => None,
        }
    }

    /// Keys with their ETags, and common prefixes, of listings with and without a delimiter.
    pub(super) fn listed_in(&self, view: Option<ReadView>) -> Vec<String> {
        let mut all = Vec::new();
        for (delimiter, max_keys) in [("", 1), ("/", 1), ("", 9), ("/", 9)] {
            let mut next = Some(String::new());
            while let Some(after) = next {
                let ask = ListObjects {
                    bucket_id: BUCKET,
                    delimiter: delimiter.to_owned(),
                    after,
                    max_keys,
                    view,
                    ..ListObjects::default()
                };
                let Answer::Objects(page) = self.query(Query::ListObjects(ask)) else { panic!() };
                all.extend(
                    page.objects.into_iter().flat_map(|one| [one.key, one.object.unwrap().etag]),
                );
                all.extend(page.common_prefixes);
                next = page.truncated.then_some(page.next_after);
            }
        }
        all
    }
}

/// The oracle is a second group that gets the same commands and retains nothing.
#[test]
fn every_past_state_can_be_read_and_clients_see_no_difference() {
    for seed in 0..40 {
        let random = SeededRandom::new(seed);
        let below = |n: usize| usize::try_from(random.next_u64() % n as u64).unwrap();
        let mut group = Group::new();
        let mut plain = Group::new();
        let mut states = Vec::new();
        let mut written = Vec::new();
        for step in 0..60 {
            let key = KEYS[below(KEYS.len())];
            let all = plain.versions(BUCKET, 1_000);
            group.now_ms += 1;
            plain.now_ms += 1;
            match below(12) {
                0 => {
                    let versioning = [Versioning::Enabled, Versioning::Suspended][below(2)];
                    group.set_versioning(BUCKET, versioning);
                    plain.set_versioning(BUCKET, versioning);
                }
                1..4 => {
                    group.delete_retaining(key, "");
                    plain.delete(key, "");
                }
                4..7 if !all.is_empty() => {
                    let one = &all[below(all.len())];
                    group.delete_retaining(&one.key, &one.version_id);
                    plain.delete(&one.key, &one.version_id);
                }
                _ => {
                    written.push((key, group.put_retaining(key, &step.to_string())));
                    plain.put(key, &step.to_string());
                }
            }
            assert_eq!(group.versions(BUCKET, 1_000), plain.versions(BUCKET, 1_000));
            states.push((
                plain.now_ms,
                plain.listed_in(None),
                KEYS.map(|key| plain.etag(key, "").ok()),
            ));
        }
        for (ms, listed, etags) in states {
            assert_eq!(group.listed_in(Some(as_of(ms, ms))), listed, "seed {seed}");
            assert_eq!(KEYS.map(|key| group.etag_in(key, as_of(ms, ms))), etags, "seed {seed}");
        }
        assert_eq!(group.n_referenced(), written.len());
        for (key, one) in written {
            let view = ReadView { commit_order: Some(one.commit_order), ..ReadView::default() };
            assert_eq!(group.etag_in(key, view), Some(one.etag));
            group.ok(release(key, one.commit_order));
        }
        for (key, marker) in group.retained() {
            assert!(marker.delete_marker);
            group.ok(release(&key, marker.commit_order));
        }
        assert_eq!(group.retained(), []);
        assert_eq!(group.status(), plain.status());
        assert_eq!(group.bodies(BUCKET, 3), plain.bodies(BUCKET, 3));
        group.check_replay(7);
    }
}

#[test]
fn a_view_falls_back_to_what_was_removed_after_its_bound() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled, Versioning::Suspended] {
        let mut group = Group::new();
        group.set_versioning(BUCKET, versioning);
        let start = group.now_ms;
        for etag in ["first", "second"] {
            group.put_retaining("k", etag);
            group.now_ms += 10;
            group.delete_retaining("k", "");
            group.now_ms += 10;
        }
        for (view, etag) in [
            (as_of(start - 1, 0), None),
            (as_of(start + 15, start + 9), Some("first")),
            (as_of(start + 15, start + 10), None),
            (as_of(u64::MAX, 0), Some("second")),
            (as_of(u64::MAX, start + 30), None),
        ] {
            assert_eq!(group.etag_in("k", view).as_deref(), etag, "{versioning:?} {view:?}");
        }
    }
}

#[test]
fn a_noncurrent_version_is_in_no_view_unless_it_is_retained() {
    let mut group = Group::new();
    group.set_versioning(BUCKET, Versioning::Enabled);
    let [earlier, released] = ["earlier", "released"].map(|key| group.put(key, key).0);
    group.delete("earlier", "");
    group.delete_retaining("released", "");
    group.ok(release("released", released.commit_order));
    for one in [earlier, released] {
        let by_order = ReadView { commit_order: Some(one.commit_order), ..ReadView::default() };
        assert!(group.etag(&one.etag, &one.version_id).is_ok());
        assert_eq!(
            [by_order, as_of(u64::MAX, 0)].map(|view| group.etag_in(&one.etag, view)),
            [None, None]
        );
        // Nor does its expiry bring it back.
        group.delete_retaining(&one.etag, &one.version_id);
        assert_eq!(group.retained(), []);
    }
}

#[test]
fn object_lock_still_refuses() {
    let mut group = Group::new();
    group.set_versioning(BUCKET, Versioning::Enabled);
    let lock = LockConfiguration { mode: RetentionMode::Compliance.into(), days: 1, years: 0 };
    let change = Some(set_bucket_settings::Change::ObjectLock(lock));
    group.ok(Command::SetBucketSettings(SetBucketSettings {
        bucket_id: BUCKET,
        based_on_revision: 0,
        change,
    }));
    let locked = group.put_retaining("k", "locked");
    let delete =
        DeleteObject { precondition: retaining(), ..group.delete_command("k", &locked.version_id) };
    group.refused(Command::DeleteObject(delete), Reason::ObjectLocked);
    group.ok(release("k", locked.commit_order));
    assert_eq!(group.etag("k", "").as_deref(), Ok("locked"));
}

#[test]
fn a_removal_in_the_future_is_dated_again() {
    let mut group = Group::new();
    let now_ms = group.put("k", "e").0.modified_ms;
    group.now_ms += 86_400_000;
    group.delete_retaining("k", "");
    (group.now_ms, group.time) = (now_ms, Some(ClusterTime { now_ms, ..ClusterTime::default() }));
    group.ok(Command::RepairTimes(RepairTimes::default()));
    assert_eq!(group.retained()[0].1.removed_ms, now_ms);
}

#[test]
fn a_bucket_is_dropped_only_after_all_its_pages() {
    let mut group = Group::new();
    for _ in 0..=MAX_PAGE {
        group.put_retaining("k", "e");
    }
    group.delete_retaining("k", "");
    assert_eq!(group.retained().len(), MAX_PAGE + 1);
    let drop = Command::DropBucket(DropBucket { bucket_id: BUCKET });
    group.refused(drop.clone(), Reason::BucketNotEmpty);
    group.ok(Command::CloseBucket(CloseBucket { bucket_id: BUCKET }));
    let is_done = [(); 3].map(|()| matches!(group.ok(drop.clone()), outcome::Kind::Done(_)));
    assert_eq!(is_done, [false, false, true]);
    assert_eq!((group.retained(), group.n_referenced()), (Vec::new(), 0));
}
