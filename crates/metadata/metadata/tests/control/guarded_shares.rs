//! Unrestricted tables in shares with restricted ones, and the ids of shared Delta tables.

use crate::bound_tables::{add, row};
use crate::levels::BOUNDED_RETENTION;
use crate::publishing::world_at;
use crate::world::{World, delta_table, id, uuid};
use lakeport_metadata::control::{FEATURE_LEVEL, basis_revision};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AlterTable, Lineage, NewTable, OwnOptions, Reason, TableOptions, UpdateShare, VersionNumbering,
};

fn with(number: u128, name: &str, options: TableOptions) -> NewTable {
    NewTable { options: Some(options), ..delta_table(number, "s", name) }
}

fn filtered() -> TableOptions {
    TableOptions { row_filter: "tenant = 1".to_owned(), ..TableOptions::default() }
}

fn restrict(world: &mut World) {
    let alter = AlterTable {
        schema: "s".to_owned(),
        table: "d".to_owned(),
        options: Some(filtered()),
        ..AlterTable::default()
    };
    world.share(Kind::UpdateShare(UpdateShare {
        share_id: id(1),
        alter_tables: vec![alter],
        ..UpdateShare::default()
    }));
}

#[test]
fn an_unrestricted_table_does_not_slip_past_the_first_restriction() {
    for n_others in [0, 150] {
        let mut world = world_at(FEATURE_LEVEL);
        world.share(add((0..n_others)
            .map(|n| delta_table(1_000 + n, "s", &format!("t{n}")))
            .collect()));
        let share = world.share(add(vec![delta_table(20, "s", "early")]));
        assert_eq!(share.is_known_unrestricted, n_others > 0);
        restrict(&mut world);
        world.refused(add(vec![delta_table(21, "s", "late")]), Reason::StaleRevision);

        let exempt = TableOptions { exempt: true, ..TableOptions::default() };
        world.share(add(vec![with(22, "exempt", exempt), with(23, "filtered", filtered())]));
        let revision = world.view().share_by_id(uuid(1)).unwrap().unwrap().revision;
        let share = world.share(Kind::UpdateShare(UpdateShare {
            share_id: id(1),
            based_on: basis_revision(revision),
            add_tables: vec![delta_table(24, "s", "successor")],
            ..UpdateShare::default()
        }));
        assert!(!share.is_known_unrestricted);
    }
}

#[test]
fn the_log_of_an_earlier_release_adds_it_as_before() {
    let mut world = world_at(BOUNDED_RETENTION);
    restrict(&mut world);
    world.share(add(vec![delta_table(21, "s", "late")]));
    assert!(!row(&world, "late").is_filtered());
}

#[test]
fn a_delta_table_of_an_earlier_release_is_shared_by_name() {
    let mut world = world_at(BOUNDED_RETENTION);
    let old = TableOptions {
        numbering: Some(VersionNumbering { table_id: "first".to_owned(), version: 3 }),
        own: Some(OwnOptions::default()),
        ..TableOptions::default()
    };
    let lineage = Some(Lineage { table_id: "first".to_owned(), ..Lineage::default() });
    world.share(add(vec![
        with(20, "old", old.clone()),
        NewTable { discovered: true, ..with(21, "found", old.clone()) },
        with(22, "new", TableOptions { lineage, ..old }),
    ]));
    for (name, by_name) in [("old", Some(true)), ("found", None), ("new", None)] {
        let table = row(&world, name);
        assert_eq!(table.delta_id(), Some("first"), "{name}");
        assert_eq!(table.options.by_name, by_name.is_some(), "{name}");
        assert_eq!(table.options.own.unwrap().by_name, by_name, "{name}");
    }
}
