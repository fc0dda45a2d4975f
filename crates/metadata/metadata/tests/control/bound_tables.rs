//! Shares of tables of the catalog: a share is of a table, and not of its name.

use crate::invariants;
use crate::lake::{LAKE, lake, levels, new, raise_level_to, remove, rename, table};
use crate::levels::SHARED_BY_UUID;
use crate::world::{World, create_share, delta_table, id, uuid};
use bytes::Bytes;
use lakeport_metadata::control::{SharedTable, TableSource};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{NewTable, Reason, UniformSource, UpdateShare, new_table};

/// The table `a.NAME`, shared as `s.NAME`.
pub(crate) fn shared(number: u128, name: &str, table_uuid: Bytes) -> NewTable {
    let source = UniformSource {
        warehouse: "lake".to_owned(),
        namespace: levels("a"),
        table: name.to_owned(),
        table_uuid,
        ..UniformSource::default()
    };
    NewTable { source: Some(new_table::Source::Uniform(source)), ..delta_table(number, "s", name) }
}

pub(crate) fn add(tables: Vec<NewTable>) -> Kind {
    Kind::UpdateShare(UpdateShare { share_id: id(1), add_tables: tables, ..UpdateShare::default() })
}

pub(crate) fn row(world: &World, name: &str) -> SharedTable {
    let found = world.view().table(uuid(1), "s", name);
    found.unwrap().unwrap()
}

/// The uuid of the table that recipients read.
fn behind(world: &World, name: &str) -> Option<Bytes> {
    let TableSource::Uniform(source) = row(world, name).source else {
        panic!("{name} is no table of the catalog");
    };
    let (warehouse, entry) = world.view().shared_entry(&source).unwrap()?;
    assert_eq!(warehouse.warehouse_id, id(LAKE));
    Some(entry.uuid)
}

fn raised(mut world: World) -> World {
    for command in raise_level_to(SHARED_BY_UUID) {
        world.done(command);
    }
    world
}

/// Shares once followed names: what was made under the name of a shared table that had gone was published.
#[test]
fn a_share_follows_its_table() {
    let mut world = raised(lake());
    world.entries(vec![table("a.t", new(1, "t"))]);
    world.share(create_share(1, "test", vec![shared(10, "t", id(1))]));
    world.entries(vec![table("a.t", rename("b.u"))]);
    world.entries(vec![table("a.t", new(2, "u"))]);
    assert_eq!(behind(&world, "t"), Some(id(1)));
    world.entries(vec![table("b.u", remove())]);
    assert_eq!(behind(&world, "t"), None);
    // Registered again, wherever it is.
    world.entries(vec![table("a.b.t", new(1, "t"))]);
    assert_eq!(behind(&world, "t"), Some(id(1)));
    for bad in [Bytes::from_static(b"short"), id(0)] {
        world.refused(add(vec![shared(11, "u", bad)]), Reason::InvalidCommand);
    }
}

#[test]
fn a_table_that_is_shared_by_its_name_is_bound_at_once() {
    let mut world = raised(lake());
    world.entries(vec![table("a.t", new(1, "t"))]);
    let tables = vec![shared(10, "t", Bytes::new()), shared(11, "missing", Bytes::new())];
    world.share(create_share(1, "test", tables));
    world.entries(vec![table("a.t", rename("b.t")), table("a.missing", new(3, "m"))]);
    assert_eq!(behind(&world, "t"), Some(id(1)));
    assert_eq!(behind(&world, "missing"), None);
    invariants::check(&world);
}
