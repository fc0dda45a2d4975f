//! A warehouse of 100,000 tables.

use crate::lake::{change_command, lake, lake_id, levels, new, pointer, table};
use crate::world::{World, uuid};
use lakeport_metadata::control::ControlMachine;
use lakeport_metadata::control::limits::{COMMAND_BYTES_MAX, ENTRY_CHANGES_MAX};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{EntryKind, Reason};

const N_TABLES: usize = 100_000;

fn location(n: usize) -> String {
    format!("warehouse/of/the/company/table-{n}")
}

fn name(n: usize) -> String {
    format!("a.b.table_{n:06}")
}

/// As [`World::apply`], without a copy of all rows for each command.
fn apply(world: &mut World, numbers: impl Iterator<Item = usize>) -> Outcome {
    let changes = numbers.map(|n| table(&name(n), new(n as u128 + 1, &location(n))));
    let command = Kind::ChangeEntries(change_command(changes.collect()));
    let command = ControlMachine::encode(command);
    assert!(command.len() < COMMAND_BYTES_MAX);
    ControlMachine::decode_outcome(&world.apply_bytes(&command)).unwrap()
}

#[test]
fn a_large_warehouse_is_found_its_way_through() {
    let mut world = lake();
    for from in (0..N_TABLES).step_by(ENTRY_CHANGES_MAX) {
        let outcome = apply(&mut world, from..from + ENTRY_CHANGES_MAX);
        assert!(matches!(outcome, Outcome::Entries(_)), "{outcome:?}");
    }
    let refused = apply(&mut world, std::iter::once(5));
    assert!(matches!(refused, Outcome::Refused(r) if r.reason() == Reason::EntryExists));

    let view = world.view();
    let namespace = levels("a.b");
    let row = view.namespace(lake_id(), &namespace).unwrap().unwrap();
    assert_eq!(row.n_entries, N_TABLES as u64);
    let mut after: Option<String> = None;
    let mut n_listed = 0;
    loop {
        let kind = EntryKind::EntryTable;
        let page = view.entries(lake_id(), &namespace, kind, after.as_deref(), 999);
        let page = page.unwrap();
        let Some(last) = page.last() else { break };
        n_listed += page.len();
        after = Some(last.name.clone());
    }
    assert_eq!(n_listed, N_TABLES);
    for n in [0, 77_777, N_TABLES - 1] {
        let at = view.entry_at(lake_id(), &pointer(&location(n), 0));
        let at = at.unwrap().unwrap();
        assert_eq!(at.name, name(n).split_off("a.b.".len()));
        let by_uuid = view.entry_by_uuid(lake_id(), uuid(n as u128 + 1));
        assert_eq!(by_uuid.unwrap(), Some(at));
    }
}
