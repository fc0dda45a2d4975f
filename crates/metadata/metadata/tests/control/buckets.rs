//! Names of buckets.

use crate::levels::BOUNDED_RETENTION;
use crate::world::World;
use bytes::Bytes;
use lakeport_metadata::control::limits::BUCKET_DELETE_TAKEOVER_MS;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    BeginCreateBucket, BeginDeleteBucket, BucketState, CancelDeleteBucket, FinishCreateBucket,
    FinishDeleteBucket, IndexGroupState, Reason, SetIndexGroupState,
};

fn begin_create(name: &str, owner: &str) -> Kind {
    Kind::BeginCreateBucket(BeginCreateBucket {
        name: name.to_owned(),
        owner: owner.to_owned(),
        settings: Bytes::from_static(b"settings"),
    })
}

fn finish_create(name: &str, bucket_id: u64) -> Kind {
    let name = name.to_owned();
    Kind::FinishCreateBucket(FinishCreateBucket { name, bucket_id })
}

pub(crate) fn begin_delete(name: &str, bucket_id: u64) -> Kind {
    let name = name.to_owned();
    Kind::BeginDeleteBucket(BeginDeleteBucket { name, bucket_id })
}

fn cancel_delete(name: &str, bucket_id: u64, attempt_revision: u64) -> Kind {
    Kind::CancelDeleteBucket(CancelDeleteBucket {
        name: name.to_owned(),
        bucket_id,
        attempt_revision,
    })
}

pub(crate) fn finish_delete(name: &str, bucket_id: u64) -> Kind {
    let name = name.to_owned();
    Kind::FinishDeleteBucket(FinishDeleteBucket { name, bucket_id })
}

pub(crate) fn create(world: &mut World, name: &str) -> u64 {
    let id = world.bucket(begin_create(name, "anna")).bucket_id;
    world.done(finish_create(name, id));
    id
}

fn pending(world: &World) -> Vec<String> {
    let pending = world.view().pending_buckets(10).unwrap();
    pending.into_iter().map(|b| b.name).collect()
}

#[test]
fn a_bucket_comes_and_goes() {
    let mut world = World::bootstrapped();
    let row = world.bucket(begin_create("lake", "anna"));
    assert_eq!((row.bucket_id, row.state()), (1, BucketState::BucketCreating));
    assert_eq!(pending(&world), ["lake"]);
    let bucket = world.view().bucket("lake").unwrap().unwrap();
    assert!(!bucket.is_visible());
    assert_eq!(&bucket.settings[..], b"settings");

    assert_eq!(world.bucket(begin_create("lake", "anna")), row, "the same intent again");
    world.refused(begin_create("lake", "bob"), Reason::BucketExists);
    world.refused(begin_delete("lake", 1), Reason::BucketBusy);
    world.refused(finish_create("lake", 2), Reason::NoSuchBucket);
    world.refused(finish_delete("lake", 1), Reason::WrongState);
    world.refused(cancel_delete("lake", 1, row.revision), Reason::WrongState);
    let ready = world.bucket(finish_create("lake", 1));
    assert_eq!(ready.state(), BucketState::BucketReady);
    assert!(ready.settings.is_empty());
    assert_eq!(world.bucket(finish_create("lake", 1)), ready, "done is done");
    assert_eq!(pending(&world), Vec::<String>::new());
    world.refused(begin_create("lake", "anna"), Reason::BucketExists);

    world.refused(begin_delete("lake", 2), Reason::NoSuchBucket);
    world.done(begin_delete("lake", 1));
    assert_eq!(pending(&world), ["lake"]);
    assert!(world.view().bucket("lake").unwrap().unwrap().is_visible());
    world.refused(begin_create("lake", "anna"), Reason::BucketBusy);
    world.done(finish_delete("lake", 1));
    assert_eq!(world.view().bucket("lake").unwrap(), None);
    assert_eq!(pending(&world), Vec::<String>::new());
    world.done(finish_delete("lake", 1));

    // The name comes back, the id never.
    assert_eq!(create(&mut world, "lake"), 2);
    world.refused(begin_delete("lake", 1), Reason::NoSuchBucket);
    world.done(finish_delete("lake", 1));
    assert!(world.view().bucket("lake").unwrap().is_some());
}

#[test]
fn names() {
    let mut world = World::bootstrapped();
    world.refused(begin_create("ab", "anna"), Reason::InvalidName);
    world.refused(begin_create("a/../b", "anna"), Reason::InvalidName);
    world.refused(begin_create("_iceberg", "anna"), Reason::ReservedName);
    world.refused(begin_create("minio", "anna"), Reason::ReservedName);
    world.refused(begin_create("lake", ""), Reason::InvalidCommand);
}

#[test]
fn buckets_go_to_the_emptiest_open_group() {
    let mut world = World::bootstrapped();
    let group_of =
        |world: &mut World, name: &str| world.bucket(begin_create(name, "anna")).index_group;
    assert_eq!(group_of(&mut world, "one"), 0);
    assert_eq!(group_of(&mut world, "two"), 1);
    assert_eq!(group_of(&mut world, "three"), 0);
    let id = create(&mut world, "four");
    world.done(finish_delete("four", id));
    assert_eq!(group_of(&mut world, "five"), 1);
    let close = |index_group| {
        Kind::SetIndexGroupState(SetIndexGroupState {
            index_group,
            state: IndexGroupState::IndexGroupClosed.into(),
            based_on: None,
        })
    };
    world.done(close(1));
    assert_eq!(group_of(&mut world, "six"), 0);
    assert_eq!(group_of(&mut world, "seven"), 0);
    world.done(close(0));
    world.refused(begin_create("eight", "anna"), Reason::NoOpenIndexGroup);
}

#[test]
fn a_bucket_that_is_not_empty_stays() {
    let mut world = World::bootstrapped();
    let id = create(&mut world, "lake");
    let attempt = world.done(begin_delete("lake", id));
    world.done(cancel_delete("lake", id, attempt));
    let bucket = world.view().bucket("lake").unwrap().unwrap();
    assert_eq!(bucket.state, BucketState::BucketReady);
    world.done(cancel_delete("lake", id, attempt));
    assert_eq!(pending(&world), Vec::<String>::new());
}

// One node began to delete and slept; another took over and sealed the bucket in its group. When
// the first woke up and called the deletion off, the bucket stood ready and sealed at once.
#[test]
fn an_attempt_that_was_taken_over_is_not_called_off() {
    let mut world = World::bootstrapped();
    let id = create(&mut world, "lake");
    let first = world.done(begin_delete("lake", id));
    world.refused(begin_delete("lake", id), Reason::BucketBusy);
    world.stamp_ms += BUCKET_DELETE_TAKEOVER_MS - 1;
    world.refused(begin_delete("lake", id), Reason::BucketBusy);
    world.stamp_ms += 1;
    let second = world.done(begin_delete("lake", id));
    world.refused(cancel_delete("lake", id, first), Reason::StaleRevision);
    world.done(cancel_delete("lake", id, second));
    // The group has dropped it after all: that is a fact.
    world.done(finish_delete("lake", id));
    assert_eq!(world.view().bucket("lake").unwrap(), None);
}

#[test]
fn lists_page_and_filter() {
    let mut world = World::bootstrapped();
    for name in ["lake-b", "lake-a", "sea", "alps"] {
        create(&mut world, name);
    }
    let page = |prefix, after, max| {
        let buckets = world.view().buckets(prefix, after, max).unwrap();
        buckets.into_iter().map(|b| b.name).collect::<Vec<_>>()
    };
    assert_eq!(page("", None, 10), ["alps", "lake-a", "lake-b", "sea"]);
    assert_eq!(page("", Some("lake-a"), 1), ["lake-b"]);
    assert_eq!(page("lake-", None, 10), ["lake-a", "lake-b"]);
    assert_eq!(page("lake-", Some("lake-a"), 10), ["lake-b"]);
    assert_eq!(page("lake-", Some("a"), 10), ["lake-a", "lake-b"]);
    assert_eq!(page("lake-", Some("sea"), 10), Vec::<String>::new());
}

#[test]
fn a_deleted_bucket_counts_toward_the_limit_while_a_window_keeps_it() {
    use lakeport_metadata::control::{limits::BUCKETS_MAX, replicated::tag};
    let mut world = crate::publishing::world_at(BOUNDED_RETENTION);
    let bucket_id = create(&mut world, "gone");
    world.done(begin_delete("gone", bucket_id));
    let hidden =
        world.bucket(Kind::HideBucket(FinishDeleteBucket { name: "gone".to_owned(), bucket_id }));
    let mut counters = *world.view().counters();
    counters.n_buckets = BUCKETS_MAX - 1;
    world.rows.0.insert(vec![tag::COUNTERS], prost::Message::encode_to_vec(&counters).into());
    world.refused(begin_create("next", "anna"), Reason::LimitReached);
    world.done(finish_delete(&hidden.name, bucket_id));
    create(&mut world, "next");
}

#[test]
fn a_recovery_skips_the_ids_of_buckets_that_it_may_have_lost() {
    use lakeport_proto::control::{HistoryCommand, history_command};
    for (level, n_skipped) in [(BOUNDED_RETENTION - 1, 0), (BOUNDED_RETENTION, 1 << 20)] {
        let mut world = crate::publishing::world_at(level);
        let before = create(&mut world, "before");
        let kind = Some(history_command::Kind::RecoveredMs(1));
        world.done(Kind::History(HistoryCommand { kind }));
        assert_eq!(create(&mut world, "after"), before + 1 + n_skipped);
    }
}
