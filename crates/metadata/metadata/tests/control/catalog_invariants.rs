//! What holds of the catalog's rows after every command, read from the rows themselves.

use crate::invariants::{Rows, joined, keys, len, raw, rows};
use crate::world::World;
use bytes::Bytes;
use lakeport_proto::control::{
    Counters, DeltaVersionRow, EntryKind, EntryRow, GroupRow, NamespaceRow, OnceRow,
    TableLocationKind, UserRow, WarehouseRow,
};
use std::collections::BTreeSet;

pub(crate) fn check(world: &World, counters: &Counters) {
    warehouses(world, counters);
    namespaces(world, counters);
    entries(world, counters);
    grants(world, counters);
    versions(world, counters);
    answers(world, counters);
}

/// The number of levels, then the levels with a NUL behind each.
fn path(n_levels: usize, levels: &[String]) -> Vec<u8> {
    let mut path = vec![u8::try_from(n_levels).unwrap()];
    for level in levels {
        path.extend_from_slice(level.as_bytes());
        path.push(0);
    }
    path
}

fn warehouses(world: &World, counters: &Counters) {
    let warehouses = rows::<WarehouseRow>(world, 0x70);
    let namespaces = rows::<NamespaceRow>(world, 0x72);
    let entries = rows::<EntryRow>(world, 0x73);
    assert_eq!(counters.n_warehouses, len(&warehouses));
    let by_name = warehouses.values().map(|w| (w.name.as_bytes().to_vec(), w.warehouse_id.clone()));
    assert_eq!(by_name.collect::<Rows<_>>(), raw(world, 0x71));
    for (id, warehouse) in &warehouses {
        assert_eq!(*id, warehouse.warehouse_id);
        let count = |keys: BTreeSet<Vec<u8>>| keys.iter().filter(|k| k.starts_with(id)).count();
        assert_eq!(warehouse.n_namespaces, count(keys(&namespaces)) as u64);
        assert_eq!(warehouse.n_entries, count(keys(&entries)) as u64);
    }
}

fn namespaces(world: &World, counters: &Counters) {
    let warehouses = rows::<WarehouseRow>(world, 0x70);
    let namespaces = rows::<NamespaceRow>(world, 0x72);
    let entries = rows::<EntryRow>(world, 0x73);
    assert_eq!(counters.n_namespaces, len(&namespaces));
    for (key, row) in &namespaces {
        let warehouse = &key[..16];
        assert!(warehouses.contains_key(warehouse), "a namespace of nothing");
        let (name, parent) = row.levels.split_last().unwrap();
        let expected = [warehouse, &path(row.levels.len(), parent), name.as_bytes()];
        assert_eq!(*key, joined(&expected));
        let is_here = |k: &[u8]| k[..16] == *warehouse;
        if !parent.is_empty() {
            let mut there = namespaces.iter().filter(|(k, _)| is_here(k));
            assert!(there.any(|(_, n)| n.levels == parent), "an orphan");
        }
        let inside = namespaces
            .iter()
            .filter(|(k, n)| is_here(k) && n.levels[..n.levels.len() - 1] == row.levels);
        assert_eq!(row.n_namespaces, inside.count() as u64);
        let inside = entries.iter().filter(|(k, e)| is_here(k) && e.levels == row.levels);
        assert_eq!(row.n_entries, inside.count() as u64);
    }
}

fn entries(world: &World, counters: &Counters) {
    let namespaces = keys(&raw(world, 0x72));
    let entries = rows::<EntryRow>(world, 0x73);
    assert_eq!(counters.n_entries, len(&entries));
    let mut names = BTreeSet::new();
    let mut by_uuid: Rows<Bytes> = Rows::new();
    let mut by_added = BTreeSet::new();
    let mut by_location: Rows<Bytes> = Rows::new();
    let mut by_delta_location: Rows<Bytes> = Rows::new();
    for (key, row) in &entries {
        let warehouse = &key[..16];
        let kind = [u8::try_from(row.kind).unwrap()];
        let path = path(row.levels.len(), &row.levels);
        assert_eq!(*key, joined(&[warehouse, &path, &kind, row.name.as_bytes()]));
        assert!(names.insert((warehouse, &row.levels, &row.name)), "two entries have one name");
        let namespace = joined(&[warehouse, &path[..path.len() - 1]]);
        assert!(namespaces.contains(&namespace), "an entry in no namespace");
        let suffix = Bytes::copy_from_slice(&key[16..]);
        by_uuid.insert(joined(&[warehouse, &row.uuid]), suffix);
        if row.kind() == EntryKind::EntryDelta {
            let facts = row.facts.as_ref().unwrap();
            assert!(row.locations.is_empty() && facts.metadata_location.is_empty());
            let ids = joined(&[warehouse, &row.uuid]).into();
            let other = by_delta_location.insert(joined(&[facts.location.as_bytes(), b"/"]), ids);
            assert_eq!(other, None, "two Delta tables at one place");
            continue;
        }
        assert!(row.properties.is_empty(), "only a Delta table has properties in its row");
        let (previous, added): (Vec<_>, Vec<_>) =
            (row.locations.iter()).partition(|l| l.kind() == TableLocationKind::LocationPrevious);
        let previous = previous.iter().map(|l| &l.location);
        let owned = previous.chain([&row.facts.as_ref().unwrap().location]);
        let owned: Vec<_> = owned.map(|l| joined(&[warehouse, l.as_bytes(), b"/"])).collect();
        for location in &owned {
            if !owned.iter().any(|outer| outer != location && location.starts_with(outer)) {
                let other = by_location.insert(location.clone(), row.uuid.clone());
                assert_eq!(other, None, "two entries at one place");
            }
        }
        let added = added.iter().map(|l| l.location.as_bytes());
        by_added.extend(added.map(|l| joined(&[warehouse, l, b"/\0", &row.uuid])));
    }
    assert_eq!(by_uuid, raw(world, 0x74));
    assert_eq!(by_location, raw(world, 0x75));
    assert_eq!(by_added, keys(&raw(world, 0x79)));
    let locations: Vec<_> = by_location.keys().collect();
    for pair in locations.windows(2) {
        assert!(!pair[1].starts_with(pair[0]), "an entry lies in another");
    }
    assert_eq!(by_delta_location, raw(world, 0x7f));
    let warehouses = rows::<WarehouseRow>(world, 0x70);
    let is_at_home = |key: &&Vec<u8>| {
        key[16..].starts_with(format!("s3://{}/", warehouses[&key[..16]].name).as_bytes())
    };
    let others: Vec<_> = by_location.keys().filter(is_at_home).map(|key| &key[16..]).collect();
    for delta in by_delta_location.keys() {
        let all = by_delta_location.keys().map(Vec::as_slice).chain(others.iter().copied());
        let overlapping = all.filter(|other| other.starts_with(delta) || delta.starts_with(other));
        assert_eq!(overlapping.count(), 1, "a Delta table overlaps another entry");
    }
}

fn grants(world: &World, counters: &Counters) {
    assert!(counters.names_revision <= counters.catalog_revision);
    let of_users =
        rows::<UserRow>(world, 0x30).into_values().map(|row| (row.revision, row.table_grants));
    let of_groups =
        rows::<GroupRow>(world, 0x31).into_values().map(|row| (row.revision, row.table_grants));
    for (revision, grants) in of_users.chain(of_groups) {
        let mut targets = BTreeSet::new();
        for grant in grants {
            assert!((1..=revision).contains(&grant.revision));
            assert_ne!(grant.namespace.is_empty(), grant.table_uuid.is_empty());
            let is_first = targets.insert((grant.warehouse, grant.namespace, grant.table_uuid));
            assert!(is_first, "two grants on one table or namespace");
        }
    }
}

fn versions(world: &World, counters: &Counters) {
    let versions = rows::<DeltaVersionRow>(world, 0x76);
    assert_eq!(counters.n_delta_versions, len(&versions));
    let mut expected = BTreeSet::new();
    for (key, row) in rows::<EntryRow>(world, 0x73) {
        if row.kind() != EntryKind::EntryTable {
            continue;
        }
        let mut before_ms = None;
        for version in row.first_delta_version..=row.delta_version {
            let key = joined(&[&key[..16], &row.uuid, &version.to_be_bytes()]);
            let time_ms = Some(versions[&key].timestamp_ms);
            assert!(time_ms > before_ms, "a version is no later than the last");
            before_ms = time_ms;
            expected.insert(key);
        }
    }
    assert_eq!(expected, keys(&versions));
}

fn answers(world: &World, counters: &Counters) {
    let answers = rows::<OnceRow>(world, 0x77);
    let by_age = answers.iter().map(|(key, row)| {
        assert!(row.done_ms >= counters.once_from_ms, "it is never forgotten");
        joined(&[&row.done_ms.to_be_bytes(), key])
    });
    assert_eq!(by_age.collect::<BTreeSet<_>>(), keys(&raw(world, 0x78)));
    let bytes = raw(world, 0x77);
    let bytes = bytes.iter().map(|(k, v)| 2 * (k.len() + 1) + 8 + v.len());
    assert_eq!(counters.once_bytes, bytes.sum::<usize>() as u64);
}
