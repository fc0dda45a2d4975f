//! Warehouses, and the buckets that they are.

use crate::invariants;
use crate::lake::{LAKE, create_namespace, create_warehouse, lake, property, with_buckets};
use crate::world::{World, id};
use lakeport_metadata::control::basis_revision;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    BeginCreateBucket, BeginDeleteBucket, CancelDeleteBucket, FinishDeleteBucket, Reason,
    RemoveNamespace, RemoveWarehouse, UpdateWarehouse, WarehouseRow,
};

fn warehouse(world: &mut World, command: Kind) -> WarehouseRow {
    match world.apply(command) {
        Outcome::Warehouse(row) => row,
        other => panic!("{other:?}"),
    }
}

fn remove(warehouse: u128) -> Kind {
    Kind::RemoveWarehouse(RemoveWarehouse {
        warehouse_id: id(warehouse),
        based_on: None,
        once: None,
    })
}

fn begin_delete(name: &str, bucket_id: u64) -> Kind {
    let name = name.to_owned();
    Kind::BeginDeleteBucket(BeginDeleteBucket { name, bucket_id })
}

#[test]
fn a_bucket_becomes_a_warehouse_once() {
    let mut world = with_buckets(&["lake", "other"]);
    let made = warehouse(&mut world, create_warehouse(LAKE, "lake"));
    assert_eq!(made.bucket_id, 1);
    assert_eq!(made.catalog_group, 0);
    assert_eq!(world.view().catalog_revision(), made.revision);

    let again = warehouse(&mut world, create_warehouse(LAKE, "lake"));
    assert_eq!(again, made, "a retry");
    world.refused(create_warehouse(LAKE, "other"), Reason::AlreadyExists);
    world.refused(create_warehouse(2, "lake"), Reason::WarehouseExists);
    world.refused(create_warehouse(2, "none"), Reason::NoSuchBucket);
    world.refused(create_warehouse(0, "other"), Reason::InvalidCommand);
    let pending = BeginCreateBucket {
        name: "pending".to_owned(),
        owner: "anna".to_owned(),
        ..Default::default()
    };
    world.bucket(Kind::BeginCreateBucket(pending));
    world.refused(create_warehouse(2, "pending"), Reason::BucketBusy);

    world.done(create_warehouse(2, "other"));
    let view = world.view();
    let names = |after, n_max| -> Vec<String> {
        let found = view.warehouses(after, n_max).unwrap();
        found.into_iter().map(|w| w.name).collect()
    };
    assert_eq!(names(None, 10), ["lake", "other"]);
    assert_eq!(names(None, 1), ["lake"]);
    assert_eq!(names(Some("lake"), 10), ["other"]);
    assert_eq!(view.warehouse("lake").unwrap(), Some(made));
    assert_eq!(view.warehouse("none").unwrap(), None);
    invariants::check(&world);
}

#[test]
fn properties_are_set_and_unset() {
    let mut world = with_buckets(&["lake"]);
    let made = warehouse(&mut world, create_warehouse(LAKE, "lake"));
    let update = |set: &[(&str, &str)], unset: &[&str], revision| {
        Kind::UpdateWarehouse(UpdateWarehouse {
            warehouse_id: id(LAKE),
            based_on: basis_revision(revision),
            set: set.iter().map(|(n, v)| property(n, v)).collect(),
            unset: unset.iter().map(|&n| n.to_owned()).collect(),
            kms_key: None,
        })
    };
    let first = update(&[("b", "1"), ("a", "2")], &["none"], made.revision);
    let changed = warehouse(&mut world, first.clone());
    assert_eq!(changed.properties, [property("a", "2"), property("b", "1")]);
    world.refused(first, Reason::StaleRevision);

    let same = warehouse(&mut world, update(&[("a", "2")], &[], 0));
    assert_eq!(same, changed, "nothing had to change");
    let changed = warehouse(&mut world, update(&[("a", "3")], &["b"], 0));
    assert_eq!(changed.properties, [property("a", "3")]);

    for (set, unset) in [
        (&[("a", "1"), ("a", "2")][..], &[][..]),
        (&[("a", "1")], &["a"]),
        (&[], &["a", "a"]),
        (&[("", "1")], &[]),
    ] {
        world.refused(update(set, unset, 0), Reason::InvalidCommand);
    }
    let long = "x".repeat(32 * 1024);
    world.refused(update(&[("c", &long)], &[], 0), Reason::LimitReached);
    let names: Vec<String> = (0..256).map(|n| format!("p{n}")).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|n| (n.as_str(), "")).collect();
    world.refused(update(&many, &[], 0), Reason::LimitReached);
    world.done(update(&many, &["a"], 0));
}

#[test]
fn only_an_empty_warehouse_is_removed() {
    let mut world = lake();
    world.refused(remove(LAKE), Reason::NotEmpty);
    for namespace in [&["a", "b"][..], &["a"], &["b"]] {
        world.done(Kind::RemoveNamespace(RemoveNamespace {
            warehouse_id: id(LAKE),
            levels: namespace.iter().map(|&l| l.to_owned()).collect(),
            once: None,
        }));
    }
    let stale = Kind::RemoveWarehouse(RemoveWarehouse {
        warehouse_id: id(LAKE),
        based_on: basis_revision(1),
        once: None,
    });
    world.refused(stale, Reason::StaleRevision);
    world.done(remove(LAKE));
    invariants::check(&world);
    world.refused(remove(LAKE), Reason::NoSuchWarehouse);
    world.refused(create_namespace("a"), Reason::NoSuchWarehouse);
    assert!(world.view().bucket("lake").unwrap().unwrap().is_visible());
}

#[test]
fn the_bucket_of_a_warehouse_stays() {
    let mut world = lake();
    world.refused(begin_delete("lake", 1), Reason::InUse);
    let mut world = with_buckets(&["lake"]);
    world.bucket(begin_delete("lake", 1));
    world.refused(create_warehouse(LAKE, "lake"), Reason::BucketBusy);
}

/// Somebody began to delete the bucket and fell asleep; another called that off, and it was made a
/// warehouse. Then the first one woke up and sealed the bucket, which was empty, in its index group:
/// from there on nothing can keep it.
#[test]
fn a_bucket_that_goes_all_the_same_takes_an_empty_warehouse_along() {
    let finish =
        Kind::FinishDeleteBucket(FinishDeleteBucket { name: "lake".to_owned(), bucket_id: 1 });
    for is_empty in [true, false] {
        let mut world = with_buckets(&["lake"]);
        let attempt = world.bucket(begin_delete("lake", 1));
        world.bucket(Kind::CancelDeleteBucket(CancelDeleteBucket {
            name: "lake".to_owned(),
            bucket_id: 1,
            attempt_revision: attempt.revision,
        }));
        world.done(create_warehouse(LAKE, "lake"));
        if !is_empty {
            world.done(create_namespace("a"));
        }
        world.done(finish.clone());
        invariants::check(&world);
        let left = world.view().warehouse("lake").unwrap();
        assert_eq!(left.is_none(), is_empty);
    }
}
