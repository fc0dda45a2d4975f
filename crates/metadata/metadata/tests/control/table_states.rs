//! The recorded states of shared tables.

use crate::invariants::raw;
use crate::lake::raise_level_to;
use crate::world::{World, create_share, delta_table, id, uuid};
use lakeport_metadata::control::{TABLE_STATES, TableStateRow};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{RecordTableStates, RemoveShare, TableCondition};

fn world() -> World {
    let mut world = World::bootstrapped();
    for command in raise_level_to(TABLE_STATES) {
        world.done(command);
    }
    world.done(create_share(1, "sales", vec![delta_table(10, "s", "t")]));
    world
}

fn record(state: Option<&str>, revision: u64) -> Kind {
    let condition = |state: &str| TableCondition { state: state.into(), ..Default::default() };
    let row = TableStateRow {
        schema: "s".into(),
        name: "t".into(),
        conditions: Vec::from_iter(state.map(condition)),
        columns: vec!["id".into()],
        revision,
        ..TableStateRow::default()
    };
    Kind::RecordTableStates(RecordTableStates { share_id: id(1), rows: vec![row], forget: vec![] })
}

fn recorded(world: &World) -> TableStateRow {
    world.view().table_state(uuid(1), "S", "T").unwrap().unwrap()
}

#[test]
fn only_the_first_of_two_observers_records_and_no_share_changes() {
    let mut world = world();
    let before = world.view();
    world.apply(record(Some("closed"), 0));
    let closed = recorded(&world);
    world.apply(record(None, 0));
    assert_eq!(recorded(&world), closed);
    let listed = TableStateRow { columns: Vec::new(), ..closed.clone() };
    assert_eq!(world.view().all_table_conditions().unwrap(), [(uuid(1), listed)]);

    world.apply(record(None, closed.revision));
    let after = world.view();
    assert_eq!(after.table_conditions(uuid(1)).unwrap(), []);
    assert_eq!(after.sharing_revision(), before.sharing_revision());
    assert_eq!(after.share("sales").unwrap(), before.share("sales").unwrap());
}

#[test]
fn records_go_with_their_share() {
    let mut world = world();
    world.apply(record(Some("stale"), 0));
    assert_eq!([0x5c, 0x5d].map(|tag| raw(&world, tag).len()), [1, 1]);
    world.done(Kind::RemoveShare(RemoveShare { share_id: id(1), based_on: None }));
    assert_eq!([0x5c, 0x5d].map(|tag| raw(&world, tag).len()), [0, 0]);
}
