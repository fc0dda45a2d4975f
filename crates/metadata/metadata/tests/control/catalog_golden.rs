//! The part of the golden history that is about the catalog.

use crate::lake::{
    LAKE, change, change_command, commit, create_warehouse, levels, new, property, remove, rename,
    request, requested, table,
};
use crate::world::{delta_table, id};
use bytes::Bytes;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    BeginCreateBucket, ChangeEntries, CreateNamespace, EntryKind, FinishCreateBucket, NewTable,
    RaiseFeatureLevel, RemoveNamespace, RemoveWarehouse, StartIncarnation, UniformSource,
    UpdateNamespace, UpdateShare, UpdateWarehouse, new_table,
};

fn text(text: &str) -> String {
    text.to_owned()
}

fn start(node_id: u64, feature_level: u32) -> Kind {
    Kind::StartIncarnation(StartIncarnation {
        node_id,
        feature_level,
        ..StartIncarnation::default()
    })
}

/// Commands of feature level 3, and what brings the cluster there.
pub(crate) fn commands() -> Vec<Kind> {
    let bucket =
        BeginCreateBucket { name: text("warehouse"), owner: text("anna"), settings: Bytes::new() };
    let namespace = |namespace: &str| {
        Kind::CreateNamespace(CreateNamespace {
            created_revision: None,
            warehouse_id: id(LAKE),
            levels: levels(namespace),
            properties: vec![property("owner", "anna")],
            once: None,
        })
    };
    let view = |change| requested(EntryKind::EntryView, "sales.eu.open", change);
    let committed = ChangeEntries {
        once: request(1, 1),
        ..change_command(vec![table("sales.eu.orders", commit(1, "orders", 1))])
    };
    vec![
        start(1, 3),
        start(2, 3),
        Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 3 }),
        Kind::BeginCreateBucket(bucket),
        Kind::FinishCreateBucket(FinishCreateBucket { name: text("warehouse"), bucket_id: 4 }),
        create_warehouse(LAKE, "warehouse"),
        Kind::UpdateWarehouse(UpdateWarehouse {
            warehouse_id: id(LAKE),
            based_on: None,
            set: vec![property("b", "2"), property("a", "1")],
            unset: vec![text("c")],
            kms_key: None,
        }),
        namespace("sales"),
        namespace("sales.eu"),
        namespace("former"),
        Kind::UpdateNamespace(UpdateNamespace {
            warehouse_id: id(LAKE),
            levels: levels("sales"),
            set: vec![property("comment", "what was sold")],
            unset: vec![text("owner")],
            once: None,
        }),
        Kind::RemoveNamespace(RemoveNamespace {
            warehouse_id: id(LAKE),
            levels: levels("former"),
            once: request(2, 1),
        }),
        change(vec![
            table("sales.eu.orders", new(1, "orders")),
            view(new(2, "open")),
            table("sales.eu.former", new(3, "former")),
        ]),
        Kind::ChangeEntries(committed.clone()),
        // Once more: answered, not done.
        Kind::ChangeEntries(committed),
        change(vec![view(rename("sales.open")), table("sales.eu.former", remove())]),
        create_warehouse(2, "lake"),
        Kind::RemoveWarehouse(RemoveWarehouse {
            warehouse_id: id(LAKE),
            based_on: None,
            once: None,
        }),
    ]
}

/// Tables of the catalog that are shared by their UUIDs, as they are from feature level 4 on.
pub(crate) fn shared_tables() -> Vec<Kind> {
    let share = |number, name: &str, table_uuid| {
        let source = UniformSource {
            warehouse: text("warehouse"),
            namespace: levels("sales.eu"),
            table: text(name),
            table_uuid,
            ..UniformSource::default()
        };
        let table = NewTable {
            source: Some(new_table::Source::Uniform(source)),
            ..delta_table(number, "eu", name)
        };
        Kind::UpdateShare(UpdateShare {
            share_id: id(1),
            add_tables: vec![table],
            ..UpdateShare::default()
        })
    };
    vec![
        start(1, 4),
        start(2, 4),
        Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 4 }),
        share(13, "orders", Bytes::new()),
        share(14, "missing", Bytes::new()),
        share(15, "renamed", id(1)),
    ]
}
