//! Shares of tables of the catalog: a share is of a table, and not of its name.

use crate::invariants;
use crate::lake::{LAKE, lake, levels, new, raise_level_to, remove, rename, table};
use crate::world::{World, create_share, delta_table, id, uuid};
use bytes::Bytes;
use lakeport_metadata::control::limits::{BOUND_BYTES_MAX, DESCRIPTION_BYTES_MAX};
use lakeport_metadata::control::{SHARED_BY_UUID, SharedTable, TableSource};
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
fn tables_that_were_shared_by_name_are_bound_once() {
    let mut world = lake();
    world.entries(vec![table("a.t", new(1, "t"))]);
    let nobody = Bytes::new();
    let tables = vec![
        shared(10, "t", nobody.clone()),
        shared(11, "missing", nobody.clone()),
        delta_table(12, "s", "delta"),
    ];
    world.share(create_share(1, "test", tables));
    // An older node would read past it.
    world.refused(add(vec![shared(13, "u", id(1))]), Reason::WrongState);
    world.entries(vec![table("a.t", rename("a.former"))]);
    assert_eq!(behind(&world, "t"), None);
    world.entries(vec![table("a.t", new(2, "u"))]);
    assert_eq!(behind(&world, "t"), Some(id(2)));

    let generation = row(&world, "t").generation;
    let mut world = raised(world);
    assert_eq!(row(&world, "t").generation, generation, "URLs stay good");
    world.entries(vec![table("a.t", rename("b.t")), table("a.missing", new(3, "m"))]);
    assert_eq!(behind(&world, "t"), Some(id(2)));
    assert_eq!(behind(&world, "missing"), None);

    // Proposed before the level rose, and applied after.
    world.share(add(vec![shared(14, "former", nobody)]));
    world.entries(vec![table("a.former", rename("b.former"))]);
    assert_eq!(behind(&world, "former"), Some(id(1)));
    invariants::check(&world);
}

/// A store takes no batch above 64 MiB, and what a command changes is in one: with some hundred thousand shared tables all
/// nodes would have stopped at the command that raised the level, for ever.
#[test]
fn many_tables_are_bound_by_more_than_one_command() {
    // As many as one command can bring.
    const AT_ONCE: usize = 15;
    let n_tables = BOUND_BYTES_MAX / DESCRIPTION_BYTES_MAX + AT_ONCE;
    let mut world = lake();
    world.entries(vec![table("a.t000", new(1, "t")), table("a.z", new(2, "z"))]);
    let z = shared(9, "z", Bytes::new());
    world.share(create_share(1, "test", vec![z]));
    for first in (0..n_tables).step_by(AT_ONCE) {
        let tables = (first..first + AT_ONCE).map(|n| NewTable {
            description: "x".repeat(DESCRIPTION_BYTES_MAX),
            ..shared(n as u128 + 10, &format!("t{n:03}"), Bytes::new())
        });
        world.share(add(tables.collect()));
    }
    let mut world = raised(world);
    let level = world.view().cluster().unwrap().unwrap().feature_level;
    assert_eq!(level, SHARED_BY_UUID, "no older node comes back now");
    assert!(world.view().has_unbound_tables().unwrap());
    // The first is bound, and the last goes by its name.
    world.entries(vec![table("a.t000", rename("b.t")), table("a.z", rename("b.z"))]);
    world.entries(vec![table("a.z", new(3, "other"))]);
    assert_eq!(behind(&world, "t000"), Some(id(1)));
    assert_eq!(behind(&world, "z"), Some(id(3)));
    // One that comes meanwhile is bound at once.
    world.share(add(vec![shared(8, "a", Bytes::new())]));

    let mut world = raised(world);
    assert!(!world.view().has_unbound_tables().unwrap());
    world.entries(vec![table("a.z", rename("b.other"))]);
    assert_eq!(behind(&world, "z"), Some(id(3)));
    let bound = world.view().tables(uuid(1), None, usize::MAX).unwrap();
    let is_bound = |table: &SharedTable| match &table.source {
        TableSource::Uniform(source) => source.uuid.is_some(),
        TableSource::Delta { .. } => false,
    };
    assert!(bound.iter().all(is_bound));
    let revision = world.view().revision();
    let [_, raise] = raise_level_to(SHARED_BY_UUID);
    world.done(raise);
    assert_eq!(world.view().revision(), revision, "nothing is left to do");
    invariants::check(&world);
}
