//! What concerns all ranges of a bucket at once.

use super::world::{GROUPS, HOME, SIZE, World, now};
use crate::ranges;
use lakeport_proto::index::set_bucket_settings::Change;
use lakeport_proto::index::{CommitVersion, Reason, Versioning, command};
use lakeport_types::IndexGroupId;

const OTHER: IndexGroupId = GROUPS[1];

fn split() -> World {
    let world = World::new();
    world.move_range("m", "", OTHER);
    world
}

#[test]
fn a_copy_that_missed_a_setting_refuses_those_who_know_of_it() {
    let world = split();
    let range_epoch = world.set(Change::Versioning(Versioning::Enabled.into()));
    let commit =
        command::Kind::CommitVersion(CommitVersion { range_epoch, ..world.commit(OTHER, "x") });
    assert_eq!(world.propose(OTHER, commit.clone()), Err(Reason::StaleRevision));
    now(ranges::sync_settings(&*world.metadata, &world.map())).unwrap();
    world.ok(OTHER, commit);
    assert!(!world.lookup(OTHER, "x").unwrap().is_null_version);
}

#[test]
fn a_quota_counts_all_ranges() {
    let world = split();
    let client = &*world.metadata;
    let map = world.map();
    world.set(Change::QuotaBytes(2 * SIZE));
    assert!(now(ranges::usage(client, &map)).unwrap().unwrap().is_complete);
    let put = |key: &str| {
        now(ranges::prepare_quota(client, &map, map.group_of(key), SIZE)).unwrap();
        world.put(map.group_of(key), key).map(drop)
    };
    assert_eq!([put("a"), put("x"), put("x")], [Ok(()); 3]);
    assert_eq!([put("b"), put("y")], [Err(Reason::QuotaExceeded); 2]);
    world.delete(HOME, "a", "").unwrap();
    assert_eq!(put("y"), Ok(()));
}

#[test]
fn a_bucket_is_sealed_in_all_groups_or_in_none() {
    let world = split();
    let close =
        |attempt| now(ranges::close_bucket(&*world.metadata, &world.map(), attempt)).unwrap();
    for (attempt, group, key) in [(1, HOME, "a"), (2, OTHER, "x")] {
        world.put(group, key).unwrap();
        assert!(!close(attempt));
        world.put(OTHER, "y").unwrap();
        world.delete(OTHER, "y", "").unwrap();
        world.delete(group, key, "").unwrap();
    }
    assert!(!close(2), "an attempt that was called off stays so");
    assert!(close(3) && close(3));
    assert_eq!(now(ranges::reopen_bucket(&*world.metadata, &world.map(), 3)), Ok(false));
    assert_eq!(world.put(HOME, "a"), Err(Reason::NoSuchBucket));
    assert_eq!(world.put(OTHER, "x"), Err(Reason::NoSuchBucket));
}
