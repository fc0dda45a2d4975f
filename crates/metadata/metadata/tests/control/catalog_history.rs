//! Random commands to a small catalog, its buckets included.

use crate::lake::{
    LAKE, create_warehouse, facts, levels, new, pointer, property, request, requested,
};
use crate::world::id;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::{
    BeginDeleteBucket, CancelDeleteBucket, ChangeEntries, CreateNamespace, EntryChange, EntryKind,
    FinishDeleteBucket, Once, RemoveEntry, RemoveNamespace, RemoveWarehouse, RenameEntry,
    SwapPointer, UpdateNamespace, UpdateWarehouse,
};
use proptest::prelude::*;
use proptest::sample::select;

fn namespace() -> impl Strategy<Value = Vec<String>> {
    select(&["a", "b", "a.b", "b.a", "a.b.c", ""][..]).prop_map(levels)
}

fn name() -> impl Strategy<Value = &'static str> {
    select(&["t", "u", "v"][..])
}

fn location() -> impl Strategy<Value = &'static str> {
    select(&["x", "x/a", "y", "y0"][..])
}

/// Mostly the first one, so that commands meet.
fn warehouse() -> impl Strategy<Value = u128> {
    prop_oneof![6 => Just(LAKE), 1 => Just(2)]
}

fn once() -> impl Strategy<Value = Option<Once>> {
    prop_oneof![
        2 => Just(None),
        1 => (1..=4u128, 1..=2u8).prop_map(|(key, digest)| request(key, digest)),
    ]
}

fn change() -> impl Strategy<Value = Change> {
    let swap = (1..=4u128, location(), 0..=2u32, location(), any::<bool>());
    prop_oneof![
        3 => (1..=4u128, location()).prop_map(|(entry, location)| new(entry, location)),
        4 => swap.prop_map(|(entry, from, n, to, new_version)| Change::Swap(SwapPointer {
            uuid: id(entry),
            expected_metadata_location: pointer(from, n),
            facts: Some(facts(to, n + 1)),
            new_version,
        })),
        2 => (namespace(), name()).prop_map(|(to_levels, to_name)| Change::Rename(RenameEntry {
            to_levels,
            to_name: to_name.to_owned(),
            ..RenameEntry::default()
        })),
        1 => Just(Change::Remove(RemoveEntry::default())),
    ]
}

fn entry() -> impl Strategy<Value = EntryChange> {
    let kind = prop_oneof![3 => Just(EntryKind::EntryTable), 1 => Just(EntryKind::EntryView)];
    let namespace = select(&["a", "b", "a.b"][..]);
    (kind, namespace, name(), change()).prop_map(|(kind, namespace, name, change)| {
        requested(kind, &format!("{namespace}.{name}"), change)
    })
}

fn bucket_command() -> impl Strategy<Value = Kind> {
    let name = || "lake".to_owned();
    prop_oneof![
        Just(Kind::BeginDeleteBucket(BeginDeleteBucket { name: name(), bucket_id: 1 })),
        (1..60u64).prop_map(move |attempt_revision| {
            Kind::CancelDeleteBucket(CancelDeleteBucket {
                name: name(),
                bucket_id: 1,
                attempt_revision,
            })
        }),
        Just(Kind::FinishDeleteBucket(FinishDeleteBucket { name: name(), bucket_id: 1 })),
    ]
}

pub(crate) fn command() -> BoxedStrategy<Kind> {
    prop_oneof![
        2 => (warehouse(), select(&["lake", "other"][..]))
            .prop_map(|(warehouse, name)| create_warehouse(warehouse, name)),
        1 => (warehouse(), name()).prop_map(|(warehouse, value)| {
            Kind::UpdateWarehouse(UpdateWarehouse {
                warehouse_id: id(warehouse),
                set: vec![property("p", value)],
                ..UpdateWarehouse::default()
            })
        }),
        1 => warehouse().prop_map(|warehouse| Kind::RemoveWarehouse(RemoveWarehouse {
            warehouse_id: id(warehouse),
            based_on: None,
            once: None,
        })),
        6 => (warehouse(), namespace(), once()).prop_map(|(warehouse, levels, once)| {
            Kind::CreateNamespace(CreateNamespace {
                warehouse_id: id(warehouse),
                levels,
                properties: vec![],
                once,
            })
        }),
        1 => (warehouse(), namespace(), name(), once()).prop_map(|(warehouse, levels, value, once)| {
            Kind::UpdateNamespace(UpdateNamespace {
                warehouse_id: id(warehouse),
                levels,
                set: vec![property("p", value)],
                unset: vec![],
                once,
            })
        }),
        2 => (warehouse(), namespace(), once()).prop_map(|(warehouse, levels, once)| {
            Kind::RemoveNamespace(RemoveNamespace { warehouse_id: id(warehouse), levels, once })
        }),
        16 => (warehouse(), prop::collection::vec(entry(), 1..=3), once()).prop_map(
            |(warehouse, changes, once)| Kind::ChangeEntries(ChangeEntries {
                warehouse_id: id(warehouse),
                changes,
                once,
            })
        ),
        1 => bucket_command(),
    ]
    .boxed()
}
