//! The locations of tables that are staged.

use crate::lake::{LAKE, lake, lake_id, new, raise_level_to, table};
use crate::levels::PROTECTION;
use crate::world::{World, id};
use lakeport_metadata::control::limits::STAGED_TABLE_KEPT_MS;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{Reason, StageTable};
use lakeport_types::TimestampMs;

fn stage(folder: &str) -> Kind {
    Kind::StageTable(StageTable {
        warehouse_id: id(LAKE),
        location: format!("s3://lake/{folder}"),
        ..StageTable::default()
    })
}

fn replace(folder: &str, table: u8) -> Kind {
    Kind::StageTable(StageTable {
        warehouse_id: id(LAKE),
        location: format!("s3://lake/{folder}"),
        replaced_table: vec![table; 16].into(),
    })
}

fn replaced_at(world: &World, key: &str) -> Option<u8> {
    let path = format!("s3://lake/{key}");
    let now = TimestampMs(world.stamp_ms);
    let table = world.view().table_replaced_at(lake_id(), &path, now);
    table.unwrap().map(|table| table.as_bytes()[0])
}

fn is_staged(world: &World, key: &str, now_ms: u64) -> bool {
    let path = format!("s3://lake/{key}");
    world.view().is_staged(lake_id(), &path, TimestampMs(now_ms)).unwrap()
}

#[test]
fn a_location_is_staged_until_its_table_is_created_or_abandoned() {
    let mut world = lake();
    for command in raise_level_to(PROTECTION) {
        world.done(command);
    }
    world.done(stage("x/t"));
    world.done(stage("abandoned"));
    let start = world.stamp_ms;
    let found = ["x/t/data/1", "x/t2/data/1", "x/1"].map(|key| is_staged(&world, key, start));
    assert_eq!(found, [true, false, false]);
    world.entries(vec![table("a.t", new(1, "x/t"))]);
    assert!(!is_staged(&world, "x/t/data/1", start));

    world.stamp_ms += STAGED_TABLE_KEPT_MS;
    assert!(is_staged(&world, "abandoned/1", start));
    assert!(!is_staged(&world, "abandoned/1", world.stamp_ms));
    world.done(stage("next"));
    assert!(!is_staged(&world, "abandoned/1", start), "its row is gone");
}

#[test]
fn a_new_location_is_staged_for_one_table() {
    let mut world = lake();
    for command in raise_level_to(PROTECTION) {
        world.done(command);
    }
    world.done(stage("x/created"));
    world.done(replace("x/new", 1));
    world.done(replace("x/new", 1));
    for overlapping in ["x", "x/new", "x/new/data", "x/created", "x/created/t"] {
        world.refused(replace(overlapping, 2), Reason::InvalidCommand);
    }
    world.done(replace("x/new2", 2));
    world.done(stage("x/new/data/inner"));
    for (key, table) in [
        ("x/new/data/1", Some(1)),
        ("x/new/metadata/1", Some(1)),
        ("x/new2/data/1", Some(2)),
        ("x/new/other/1", None),
        ("x/new/data/inner/data/1", None),
        ("x/created/data/1", None),
    ] {
        assert_eq!(replaced_at(&world, key), table, "{key}");
    }
    world.stamp_ms += STAGED_TABLE_KEPT_MS;
    assert_eq!(replaced_at(&world, "x/new/data/1"), None);
}
