//! Versions of a table, as recipients of a share count them.

use crate::invariants;
use crate::lake::{
    change, change_command, commit, facts, lake, lake_id, new, pointer, raise_level_to, remove,
    requested, table,
};
use crate::levels::PROTECTION;
use crate::world::{World, id, uuid};
use lakeport_metadata::control::ControlMachine;
use lakeport_metadata::control::limits::{
    DELTA_TIMESTAMP_MS_MAX, DELTA_VERSIONS_MAX, DELTA_VERSIONS_PER_TABLE_MAX,
    DELTA_VERSIONS_PER_TABLE_MIN, DROPPED_TABLE_BYTES_MAX,
};
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::{
    CreateEntry, DeltaVersionRow, EntryChange, EntryFacts, EntryKind, Reason, SwapPointer,
};
use prost::Message;

fn versions(world: &World, from: u64, n_max: usize) -> Vec<(u64, DeltaVersionRow)> {
    let found = world.view().delta_versions(lake_id(), uuid(1), from, n_max);
    found.unwrap()
}

/// A commit of table 1 from the n-th to the next pointer.
fn swap(n: u32, new_version: bool, edit: impl FnOnce(&mut EntryFacts)) -> EntryChange {
    let mut facts = facts("t", n + 1);
    edit(&mut facts);
    let swap = SwapPointer {
        uuid: id(1),
        expected_metadata_location: pointer("t", n),
        facts: Some(facts),
        new_version,
    };
    table("a.t", Change::Swap(swap))
}

fn registered(history: Vec<DeltaVersionRow>) -> EntryChange {
    let create = CreateEntry { uuid: id(1), facts: Some(facts("t", 0)), history };
    table("a.t", Change::Create(create))
}

fn version(timestamp_ms: u64) -> DeltaVersionRow {
    DeltaVersionRow {
        snapshot_id: Some(7),
        schema_id: 0,
        timestamp_ms,
        committed_ms: 0,
        metadata_location: pointer("t", 0),
    }
}

#[test]
fn readers_see_a_new_version_when_rows_or_schema_change() {
    let mut world = lake();
    let row = world.entries(vec![table("a.t", new(1, "t"))]).remove(0);
    assert_eq!((row.first_delta_version, row.delta_version), (0, 0));
    let row = world.entries(vec![swap(0, true, |_| ())]).remove(0);
    assert_eq!(row.delta_version, 1);
    // Only a property changed.
    let row = world.entries(vec![swap(1, false, |_| ())]).remove(0);
    assert_eq!(row.delta_version, 1);
    // Back to the first snapshot, whose time was earlier.
    let rolled_back = swap(2, true, |facts| {
        facts.current_snapshot_id = Some(100);
        facts.data_ms = 1_001;
    });
    world.entries(vec![rolled_back]);

    let found = versions(&world, 0, 10);
    let numbers: Vec<_> = found.iter().map(|(n, _)| *n).collect();
    assert_eq!(numbers, [0, 1, 2]);
    let times: Vec<_> = found.iter().map(|(_, v)| v.timestamp_ms).collect();
    assert_eq!(times, [1_000, 1_001, 1_002], "they rise with every version");
    let snapshots: Vec<_> = found.iter().map(|(_, v)| v.snapshot_id).collect();
    assert_eq!(snapshots, [None, Some(100), Some(100)]);
    assert_eq!(found[1].1.metadata_location, pointer("t", 1));
    assert_eq!(versions(&world, 1, 1), found[1..2]);
    let one = world.view().delta_version(lake_id(), uuid(1), 2).unwrap();
    assert_eq!(one.as_ref(), Some(&found[2].1));
    let none = world.view().delta_version(lake_id(), uuid(1), 3).unwrap();
    assert_eq!(none, None);
    invariants::check(&world);
}

#[test]
fn a_registered_table_brings_its_versions() {
    let mut world = lake();
    // Iceberg lets clocks go back a little.
    let history = vec![version(50), version(40), version(60)];
    let row = world.entries(vec![registered(history)]).remove(0);
    assert_eq!(row.delta_version, 2);
    let found = versions(&world, 0, 10);
    let times: Vec<_> = found.iter().map(|(_, v)| v.timestamp_ms).collect();
    assert_eq!(times, [50, 51, 60]);
    let row = world.entries(vec![swap(0, true, |_| ())]).remove(0);
    assert_eq!(row.delta_version, 3);
    world.entries(vec![table("a.t", remove())]);
    assert!(versions(&world, 0, 10).is_empty());
    assert_eq!(world.view().counters().n_delta_versions, 0);
}

#[test]
fn times_that_nobody_can_show_are_refused() {
    let mut world = lake();
    let late = DELTA_TIMESTAMP_MS_MAX + 1;
    let registered = |time_ms| change(vec![registered(vec![version(time_ms)])]);
    world.refused(registered(late), Reason::InvalidCommand);
    // Versions after the latest time there is still come later.
    world.done(registered(late - 1));
    let row = world.entries(vec![swap(0, true, |_| ())]).remove(0);
    assert_eq!(row.delta_version, 1);
    assert_eq!(versions(&world, 1, 1)[0].1.timestamp_ms, late);
    let late = swap(1, true, |facts| facts.data_ms = i64::MAX);
    world.refused(change(vec![late]), Reason::InvalidCommand);
    let early = swap(1, true, |facts| facts.data_ms = -1);
    world.entries(vec![early]);
}

#[test]
fn a_view_has_no_versions() {
    let mut world = lake();
    let view = |change| requested(EntryKind::EntryView, "a.v", change);
    world.entries(vec![view(new(1, "t"))]);
    assert!(versions(&world, 0, 10).is_empty());
    let versioned = change(vec![view(commit(1, "t", 1))]);
    world.refused(versioned, Reason::InvalidCommand);
    let Some(Change::Create(mut create)) = registered(vec![version(1)]).change else {
        unreachable!("it is a creation");
    };
    create.uuid = id(2);
    create.facts = Some(facts("u", 0));
    let versioned = requested(EntryKind::EntryView, "a.u", Change::Create(create));
    world.refused(change(vec![versioned]), Reason::InvalidCommand);
}

/// As [`World::entries`], without a copy of all rows for each command.
fn apply(world: &mut World, requested: EntryChange) {
    let command = change_command(vec![requested]);
    let command = lakeport_proto::control::command::Kind::ChangeEntries(command);
    let outcome = world.apply_bytes(&ControlMachine::encode(command));
    let outcome = ControlMachine::decode_outcome(&outcome).unwrap();
    let is_done = matches!(outcome, lakeport_proto::control::outcome::Kind::Entries(_));
    assert!(is_done, "{outcome:?}");
}

#[test]
fn the_oldest_versions_are_forgotten_and_their_numbers_stay_used() {
    let n = u32::try_from(DELTA_VERSIONS_PER_TABLE_MAX).unwrap() + 5;
    let mut world = lake();
    world.entries(vec![table("a.t", new(1, "t"))]);
    for n in 0..n {
        apply(&mut world, swap(n, true, |_| ()));
    }
    let row = world.entry("a.t").unwrap();
    assert_eq!(row.delta_version, u64::from(n));
    assert_eq!(row.first_delta_version, 6);
    let found = versions(&world, 0, usize::MAX);
    assert_eq!(found.len() as u64, DELTA_VERSIONS_PER_TABLE_MAX);
    assert_eq!(found[0].0, 6);
    invariants::check(&world);
}

/// While all tables together have more versions than the cluster keeps, each comes down to a few
/// when it gets new ones.
#[test]
fn versions_of_all_tables_are_bounded() {
    let mut world = lake();
    world.entries(vec![registered((0..100).map(version).collect())]);
    let mut counters = *world.view().counters();
    counters.n_delta_versions += DELTA_VERSIONS_MAX;
    world.rows.0.insert(vec![0x02], counters.encode_to_vec().into());
    for n in 0..40 {
        apply(&mut world, swap(n, true, |_| ()));
    }
    let row = world.entry("a.t").unwrap();
    assert_eq!(row.delta_version, 139);
    let kept = row.delta_version - row.first_delta_version + 1;
    assert_eq!(kept, DELTA_VERSIONS_PER_TABLE_MIN);
    assert_eq!(versions(&world, 0, usize::MAX).len() as u64, kept);
    let counted = world.view().counters().n_delta_versions;
    assert_eq!(counted, DELTA_VERSIONS_MAX + kept);
}

/// Table 1 at the pointer `n`, with the snapshots of these pointers in its log.
fn restored(n: u32, log: &[i64]) -> EntryChange {
    let history = log.iter().map(|n| DeltaVersionRow { snapshot_id: Some(n * 100), ..version(5) });
    let create =
        CreateEntry { uuid: id(1), facts: Some(facts("t", n)), history: history.collect() };
    table("a.t", Change::Restore(create))
}

fn protect(world: &mut World) {
    for command in raise_level_to(PROTECTION) {
        world.done(command);
    }
}

/// Creates table 1, and gives it the snapshots 100 and 200 as versions 1 and 2.
fn fill(world: &mut World) {
    world.entries(vec![table("a.t", new(1, "t"))]);
    for n in 0..2 {
        world.entries(vec![swap(n, true, |_| ())]);
    }
}

fn snapshots(world: &World) -> Vec<(u64, i64)> {
    let all = versions(world, 0, usize::MAX).into_iter();
    all.map(|(n, row)| (n, row.snapshot_id.unwrap_or(0))).collect()
}

#[test]
fn a_number_keeps_its_meaning_when_a_table_is_registered_again() {
    let same = vec![(0, 0), (1, 100), (2, 200)];
    let newer = [&same[..], &[(3, 400)]].concat();
    for (again, expected) in [
        (restored(2, &[1, 2]), same.clone()),
        (restored(2, &[2]), same),
        (restored(4, &[1, 2, 3, 4]), newer),
        // An older file, and one that has diverged.
        (restored(1, &[1]), vec![(3, 100)]),
        (restored(9, &[1, 9]), vec![(3, 900)]),
    ] {
        let mut world = lake();
        protect(&mut world);
        fill(&mut world);
        let before = versions(&world, 0, usize::MAX);
        world.entries(vec![table("a.t", remove())]);
        invariants::check(&world);
        let row = world.entries(vec![again]).remove(0);
        assert_eq!(snapshots(&world), expected);
        assert_eq!(row.created_revision, 0, "it is back in its shares");
        for (n, row) in versions(&world, 0, usize::MAX) {
            match before.iter().find(|(old, _)| *old == n) {
                Some((_, old)) => assert_eq!(row.timestamp_ms, old.timestamp_ms),
                None => assert!(row.timestamp_ms > before[2].1.timestamp_ms),
            }
        }
        assert_eq!(world.view().counters().dropped_table_bytes, 0);
        invariants::check(&world);
    }
}

#[test]
fn a_table_dropped_before_the_upgrade_does_not_return_to_its_shares() {
    let mut world = lake();
    fill(&mut world);
    world.entries(vec![table("a.t", remove())]);
    assert_eq!(world.view().counters().dropped_table_bytes, 0);
    protect(&mut world);
    let row = world.entries(vec![restored(2, &[1, 2])]).remove(0);
    assert_eq!(row.created_revision, row.revision);
}

#[test]
fn the_numbers_of_a_forgotten_table_stay_used() {
    let mut world = lake();
    protect(&mut world);
    fill(&mut world);
    let mut counters = *world.view().counters();
    counters.dropped_table_bytes = DROPPED_TABLE_BYTES_MAX;
    let counters = counters.encode_to_vec().into();
    world.rows.0.insert(vec![0x02], counters);
    world.entries(vec![table("a.t", remove())]);
    assert!(invariants::raw(&world, 0x7a).is_empty() && invariants::raw(&world, 0x7b).is_empty());
    world.entries(vec![restored(2, &[1, 2])]);
    assert_eq!(snapshots(&world), [(3, 100), (4, 200)]);
}
