//! Single moves: their size, their limits and what they carry along.

use super::world::{BUCKET, GROUPS, HOME, NAME, SIZE, World, commit_part, now};
use crate::ranges::{self, RangeError, prefix_range};
use lakeport_proto::control;
use lakeport_proto::index::*;
use lakeport_types::IndexGroupId;

const OTHER: IndexGroupId = GROUPS[1];

fn refusal(world: &World, start: &str, end: &str, target: IndexGroupId) -> control::Reason {
    match now(ranges::begin_move(&*world.metadata, NAME, start, end, target)) {
        Err(RangeError::Refused { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_move_is_refused_unless_it_fits_the_map() {
    use control::Reason::{AlreadyExists, BucketBusy, InvalidCommand, NoSuchIndexGroup};
    let world = World::new();
    assert_eq!(refusal(&world, "a", "", HOME), AlreadyExists);
    assert_eq!(refusal(&world, "b", "a", OTHER), InvalidCommand);
    assert_eq!(refusal(&world, "t/_delta_log/5", "", OTHER), InvalidCommand);
    assert_eq!(refusal(&world, "a", "", IndexGroupId(9)), NoSuchIndexGroup);
    let id = world.begin("m", "n", OTHER);
    assert_eq!(world.begin("m", "n", OTHER), id);
    assert_eq!(refusal(&world, "a", "b", OTHER), BucketBusy);
    world.finish();
    assert_eq!(refusal(&world, "a", "z", GROUPS[2]), InvalidCommand);
    assert_eq!(world.map().ranges().count(), 3);
    world.move_range("m", "n", HOME);
    assert_eq!(world.map().ranges().count(), 1);
}

#[test]
fn a_prefix_is_a_range() {
    assert_eq!(prefix_range("t/"), ("t/".into(), "t0".into()));
    assert_eq!(prefix_range("\u{d7ff}").1, "\u{e000}");
    assert_eq!(prefix_range("a\u{10ffff}").1, "b");
    assert_eq!(prefix_range("").1, "");
}

#[test]
fn many_pages_of_versions_and_parts_move_there_and_back() {
    let world = World::new();
    for n in 0..1_100 {
        world.put(HOME, &format!("t/{n}")).unwrap();
    }
    let id = world.create_upload(HOME, "t/big").unwrap();
    let numbers: Vec<u32> = (1..=1_200).collect();
    for number in &numbers {
        world.ok(HOME, commit_part("t/big", &id, *number, world.write(HOME)));
    }
    let before = world.referenced();
    for target in [OTHER, HOME] {
        world.move_range("t/", "t0", target);
        world.settle();
        assert!(world.referenced() == before, "holders changed");
        assert_eq!(world.n_objects(), 1_100);
    }
    world.complete(HOME, "t/big", &id, &numbers).unwrap();
    assert_eq!(world.lookup(HOME, "t/big").unwrap().size, 1_200 * SIZE);
}

#[test]
fn the_target_continues_above_the_source() {
    let world = World::new();
    let log = "t/_delta_log/0.json";
    let revision = || {
        let list = query::Kind::ListObjects(ListObjects {
            bucket_id: BUCKET,
            prefix: "t/_delta_log/".into(),
            internal: true,
            ..ListObjects::default()
        });
        match now(ranges::list(&*world.metadata, &world.map(), list)).unwrap() {
            answer::Kind::Objects(page) => page.log_revision.unwrap(),
            other => panic!("{other:?}"),
        }
    };
    let mut seen = vec![revision()];
    for _ in 0..2 {
        world.put(HOME, log).unwrap();
        seen.push(revision());
    }
    let before = world.lookup(HOME, log).unwrap();
    world.move_range("t/", "t0", OTHER);
    assert_eq!(world.lookup(OTHER, log), Ok(before.clone()));
    assert!(!seen.contains(&revision()));
    world.put(OTHER, log).unwrap();
    let after = world.lookup(OTHER, log).unwrap();
    assert!(after.commit_order > before.commit_order && after.modified_ms >= before.modified_ms);
    assert!(!seen.contains(&revision()));
}

#[test]
fn parts_in_another_group_are_listed_and_restriped() {
    let world = World::new();
    let id = world.create_upload(HOME, "k").unwrap();
    world.ok(HOME, commit_part("k", &id, 1, world.write(HOME)));
    world.complete(HOME, "k", &id, &[1]).unwrap();
    world.move_range("k", "", OTHER);
    let bodies = |group| {
        let list = ListBodies {
            bucket_id: BUCKET,
            placement_groups: vec![1],
            max: 100,
            ..ListBodies::default()
        };
        match now(ranges::list_bodies(&*world.metadata, group, list)).unwrap() {
            answer::Kind::Bodies(page) => page.bodies,
            other => panic!("{other:?}"),
        }
    };
    assert!(bodies(HOME).is_empty());
    let part = bodies(OTHER).remove(0);
    let set = part.part_set.unwrap();
    assert_eq!(ranges::set_home(&set, OTHER), HOME);
    let write = world.write(HOME);
    let change = MoveBody {
        part_number: 1,
        part_end: SIZE,
        former_write_id: part.write.unwrap().write_id,
        write: Some(write.clone()),
        ..MoveBody::default()
    };
    world.ok(HOME, ranges::move_part(&set, change));
    assert_eq!(bodies(OTHER)[0].write.as_ref(), Some(&write));
    assert_eq!(world.referenced().into_keys().collect::<Vec<_>>(), [write.write_id]);
}

#[test]
fn a_range_is_split_between_tables() {
    let world = World::new();
    for (table, n_files) in [("a", 20), ("b", 110), ("c", 170)] {
        for n in 0..n_files {
            world.put(HOME, &format!("db/{table}/data/{n:03}")).unwrap();
        }
    }
    let map = world.map();
    let measured = now(ranges::measure(&*world.metadata, &map, &map.range_of(""), 1)).unwrap();
    assert_eq!((measured.n_keys, measured.bytes, measured.is_complete), (300, 300 * SIZE, true));
    assert_eq!(measured.split_key.as_deref(), Some("db/c/"));
}

#[test]
fn a_scan_of_bodies_finds_each_version_once_while_ranges_move() {
    let keys = ["a", "b", "c", "c/1", "d", "e", "f", "g"];
    let mut n_stale = 0;
    for (max, steps_per_page) in [(1, 1), (1, 3), (2, 7), (3, 2), (100, 5)] {
        let world = World::new();
        world.set(set_bucket_settings::Change::Versioning(Versioning::Enabled.into()));
        for key in keys.iter().chain(&keys) {
            world.put(HOME, key).unwrap();
        }
        let mut moves =
            [("c", "f", OTHER), ("", "c", GROUPS[2]), ("d", "f", HOME), ("c", "d", HOME)]
                .into_iter();
        let mut list = ListBodies {
            bucket_id: BUCKET,
            placement_groups: vec![1],
            max,
            ..ListBodies::default()
        };
        let mut found = Vec::new();
        let mut n_objects = 0;
        let mut map = world.map();
        loop {
            for _ in 0..steps_per_page {
                if world.advance() == ranges::Progress::Idle
                    && let Some((start, end, target)) = moves.next()
                {
                    world.begin(start, end, target);
                }
            }
            match now(ranges::scan_bodies(&*world.metadata, &map, list.clone())).unwrap() {
                answer::Kind::Bodies(page) => {
                    found.extend(page.bodies.into_iter().map(|body| body.key));
                    n_objects += page.n_objects;
                    list.after = page.next;
                    if list.after.is_empty() {
                        break;
                    }
                }
                answer::Kind::Missing(missing) if missing.reason() == Reason::StaleRange => {
                    (map, n_stale) = (world.map(), n_stale + 1);
                }
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(found, [keys, keys].concat());
        assert_eq!(n_objects, 16);
    }
    assert!(n_stale > 0);
}

#[test]
fn an_overwritten_key_is_listed_only_by_the_group_that_owns_it() {
    let world = World::new();
    for etag in ["first", "second"] {
        let mut commit = world.commit(HOME, "t/a");
        commit.precondition.get_or_insert_default().records_contents = true;
        commit.object.as_mut().unwrap().etag = etag.to_owned();
        world.ok(HOME, command::Kind::CommitVersion(commit));
    }
    let n_listed = |group| {
        let ask = ListRetained { bucket_id: BUCKET, prefix: "t/".to_owned(), from: None };
        match world.ask(group, query::Kind::ListOverwritten(ask)) {
            answer::Kind::RetainedPage(page) => Some(page.versions.len()),
            _ => None,
        }
    };
    world.move_range("t/", "t0", OTHER);
    assert_eq!([HOME, OTHER].map(n_listed), [None, Some(1)]);
    world.delete(OTHER, "t/a", "").unwrap();
    world.move_range("t/", "t0", HOME);
    assert_eq!([HOME, OTHER].map(n_listed), [Some(0), None]);
}
