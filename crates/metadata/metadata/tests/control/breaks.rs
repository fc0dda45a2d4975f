//! The version offset of a shared table jumps whenever its version numbers get another meaning.

use crate::bound_tables::{add, row, shared};
use crate::golden::assert_history;
use crate::lake::{lake, new, raise_level_to, table};
use crate::levels::{BOUNDED_RETENTION, VERSION_OFFSETS};
use crate::publishing::set;
use crate::world::{World, create_share, delta_table, id};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::history_command::Kind as History;
use lakeport_proto::control::{
    HistoryCommand, Lineage, NewTable, PutReader, ReaderRow, ResumeSharing, TableName,
    TableOptions, UpdateShare,
};

const DAY_MS: u64 = 86_400_000;

fn raise(world: &mut World, level: u32) {
    for command in raise_level_to(level) {
        world.done(command);
    }
}

/// Shares the Iceberg table `t` and the Delta table `d`.
fn world_at(level: u32) -> World {
    let mut world = lake();
    raise(&mut world, level);
    world.entries(vec![table("a.t", new(1, "t"))]);
    world.share(create_share(1, "test", vec![shared(10, "t", id(1)), with_log(11, "first")]));
    world.stamp_ms += DAY_MS;
    world
}

/// The Delta table `d`, whose metadata has this id.
fn with_log(number: u128, log_id: &str) -> NewTable {
    let lineage = Some(Lineage { table_id: log_id.to_owned(), ..Lineage::default() });
    NewTable {
        options: Some(TableOptions { lineage, ..TableOptions::default() }),
        ..delta_table(number, "s", "d")
    }
}

fn replace(name: &str, add_tables: Vec<NewTable>) -> Kind {
    let remove_tables = vec![TableName { schema: "s".to_owned(), table: name.to_owned() }];
    Kind::UpdateShare(UpdateShare {
        share_id: id(1),
        remove_tables,
        add_tables,
        ..UpdateShare::default()
    })
}

fn history(kind: History) -> Kind {
    Kind::History(HistoryCommand { kind: Some(kind) })
}

fn restore_log() -> Kind {
    restore_log_to(3)
}

fn restore_log_to(last: u64) -> Kind {
    history(History::Resume(ResumeSharing {
        share_id: id(1),
        schema: "s".to_owned(),
        name: "d".to_owned(),
        last_version: Some(last),
        ..ResumeSharing::default()
    }))
}

fn offset(world: &World, name: &str) -> u64 {
    world.view().version_offset(&row(world, name)).get()
}

/// Whether these commands make a table's offset jump. It must never fall.
fn jumps(world: &mut World, name: &str, commands: Vec<Kind>) -> bool {
    let before = offset(world, name);
    for command in commands {
        let outcome = format!("{:?}", world.apply(command));
        assert!(!outcome.starts_with("Refused"), "{outcome}");
    }
    let after = offset(world, name);
    assert!(after == before || after >= before + 1_000_000, "{before} became {after}");
    after > before
}

#[test]
fn only_another_table_under_the_name_is_a_break() {
    let world = &mut world_at(VERSION_OFFSETS);
    assert_eq!([offset(world, "t"), offset(world, "d")], [0, 0]);
    let later = |table| vec![replace("d", Vec::new()), add(vec![table])];
    assert!(!jumps(world, "d", later(with_log(12, "first"))));
    assert!(jumps(world, "d", later(with_log(13, "second"))));
    assert!(!jumps(world, "d", later(with_log(14, "second"))));
    assert!(!jumps(world, "d", vec![replace("d", vec![with_log(14, "second")])]));
    assert!(jumps(world, "d", vec![replace("d", vec![with_log(14, "first")])]));
    assert!(jumps(world, "d", vec![replace("d", vec![with_log(15, "third")])]));
    assert_eq!(offset(world, "t"), 0);
}

#[test]
fn a_branch_has_its_own_numbers_in_both_directions() {
    let world = &mut world_at(VERSION_OFFSETS);
    assert!(!jumps(world, "t", vec![set("delay:1h"), set("manual")]));
    for mode in ["ref:a", "ref:b", "immediate"] {
        assert!(jumps(world, "t", vec![set(mode)]), "{mode}");
    }
    assert_eq!(offset(world, "d"), 0);
}

#[test]
fn a_restored_log_is_a_break_even_while_its_table_is_not_shared() {
    let world = &mut world_at(VERSION_OFFSETS);
    assert!(jumps(world, "d", vec![restore_log()]));
    assert!(jumps(
        world,
        "d",
        vec![replace("d", Vec::new()), restore_log(), add(vec![with_log(12, "first")])]
    ));
}

#[test]
fn a_log_that_returns_whole_keeps_its_numbers_but_not_its_times() {
    let world = &mut world_at(VERSION_OFFSETS);
    assert!(!jumps(world, "d", vec![restore_log_to(u64::MAX)]));
    assert_eq!(world.view().version_offset(&row(world, "d")).break_ms, world.stamp_ms);
}

#[test]
fn a_fork_breaks_every_table_that_may_have_been_shared() {
    let world = &mut world_at(VERSION_OFFSETS);
    assert!(jumps(world, "d", vec![restore_log()]));
    let fork = |world: &World| history(History::RecoveredMs(world.stamp_ms));
    let first = fork(world);
    assert!(jumps(world, "d", vec![first]));
    assert_eq!(offset(world, "t"), offset(world, "d"));
    world.stamp_ms += DAY_MS;
    let second = fork(world);
    assert!(jumps(
        world,
        "d",
        vec![replace("d", Vec::new()), second, add(vec![with_log(12, "first")])]
    ));
    world.share(add(vec![delta_table(13, "s", "soon")]));
    world.stamp_ms += 31 * DAY_MS;
    world.share(add(vec![delta_table(14, "s", "late")]));
    assert!(offset(world, "soon") > 0 && offset(world, "late") == 0);
}

#[test]
fn a_replacement_below_level_21_has_the_same_offset_after_the_raise() {
    let world = &mut world_at(BOUNDED_RETENTION);
    let mut successor = with_log(12, "second");
    successor.options.as_mut().unwrap().lineage.as_mut().unwrap().is_successor = true;
    assert!(jumps(world, "d", vec![replace("d", vec![successor])]));
    assert_eq!(row(world, "d").timeline.version_offset, 0, "0.3.0 would not store it");
    world.stamp_ms += DAY_MS;
    assert!(!jumps(world, "d", raise_level_to(VERSION_OFFSETS).into()));
    assert!(!jumps(world, "d", vec![replace("d", vec![with_log(12, "second")])]));
    assert_eq!(offset(world, "t"), 0);
}

#[test]
fn the_raise_ends_the_numbers_of_a_reader_that_has_not_reloaded() {
    for (followed_id, expected) in
        [("first", false), ("other", true), ("ref", true), ("restored", true)]
    {
        let world = &mut world_at(BOUNDED_RETENTION);
        world.done(history(History::Reader(PutReader {
            recipient_id: id(0),
            share_id: id(1),
            schema: "s".to_owned(),
            table: "d".to_owned(),
            row: Some(ReaderRow { followed_id: followed_id.to_owned(), ..ReaderRow::default() }),
        })));
        assert_eq!(
            jumps(world, "d", raise_level_to(VERSION_OFFSETS).into()),
            expected,
            "{followed_id}"
        );
    }
}

#[test]
fn breaks_give_the_released_rows() {
    let commands = vec![
        replace("d", Vec::new()),
        add(vec![with_log(12, "second")]),
        set("ref:a"),
        restore_log(),
    ];
    assert_history(
        world_at(VERSION_OFFSETS),
        commands,
        0x50..0x60,
        "tests/data/v1/control-breaks.txt",
    );
}
