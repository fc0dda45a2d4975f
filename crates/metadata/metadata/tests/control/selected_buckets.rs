//! The catalog of a replica that has only some buckets.

use crate::lake::{
    change_command, create_namespace, create_warehouse, lake_with_data, new, register_delta, table,
};
use crate::world::{World, id};
use crate::{catalog_invariants, invariants};
use lakeport_metadata::control::replicated::{Owner, for_buckets, owner_of};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{ChangeEntries, Counters, EntryRow};

/// The warehouses "lake" and "data", each with a Delta table in its own bucket and one in the other's.
fn primary() -> World {
    let mut world = lake_with_data();
    world.done(create_warehouse(2, "data"));
    let Kind::CreateNamespace(mut namespace) = create_namespace("a") else { panic!("a namespace") };
    namespace.warehouse_id = id(2);
    world.done(Kind::CreateNamespace(namespace));
    world.entries(vec![
        table("a.iceberg", new(1, "i")),
        register_delta("a.lake-in-lake", 2, "lake/x"),
        register_delta("a.lake-in-data", 3, "data/x"),
    ]);
    let changes = vec![
        register_delta("a.data-in-lake", 4, "lake/y"),
        register_delta("a.data-in-data", 5, "data/y"),
    ];
    world.done(Kind::ChangeEntries(ChangeEntries {
        warehouse_id: id(2),
        ..change_command(changes)
    }));
    world
}

fn replica(primary: &World, buckets: &[&str]) -> World {
    let view = primary.view();
    let has_bucket = |name: &str| buckets.contains(&name);
    let mut replica = primary.clone();
    replica.rows.0.retain(|key, value| {
        let has_owner = match owner_of(key) {
            Some(Owner::Bucket(name)) => has_bucket(name),
            Some(Owner::Warehouse(id)) => {
                has_bucket(&view.warehouse_by_id(id).unwrap().unwrap().name)
            }
            _ => true,
        };
        let kept =
            for_buckets(&view, key, value.clone(), &has_bucket).unwrap().filter(|_| has_owner);
        kept.map(|kept| *value = kept).is_some()
    });
    replica
}

#[test]
fn a_delta_table_needs_its_warehouse_and_its_bucket() {
    let primary = primary();
    assert_eq!(replica(&primary, &["lake", "data"]).rows, primary.rows);
    for (bucket, expected) in
        [("lake", &["iceberg", "lake-in-lake"][..]), ("data", &["data-in-data"])]
    {
        let replica = replica(&primary, &[bucket]);
        let entries = invariants::rows::<EntryRow>(&replica, 0x73);
        assert_eq!(entries.values().map(|row| &row.name).collect::<Vec<_>>(), expected);
        // The totals are the primary's on every replica.
        let count = |tag| invariants::len(&invariants::raw(&replica, tag));
        let counters = Counters {
            n_warehouses: count(0x70),
            n_namespaces: count(0x72),
            n_entries: count(0x73),
            n_delta_versions: count(0x76),
            ..*replica.view().counters()
        };
        catalog_invariants::check(&replica, &counters);
    }
}
