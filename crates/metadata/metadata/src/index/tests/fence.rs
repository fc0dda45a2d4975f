//! Write epochs, the fence, and what it proves about writes.

use super::harness::*;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::*;

fn open(g: &mut Group, node: u64, incarnation: u64) -> (u64, u64) {
    epoch(g.ok(Command::OpenIncarnation(OpenIncarnation { node, incarnation })))
}

fn renew(g: &mut Group, incarnation: u64, lowest_in_flight: u64) -> (u64, u64) {
    epoch(g.ok(Command::RenewEpoch(RenewEpoch { incarnation, lowest_in_flight })))
}

fn end(g: &mut Group, incarnation: u64) -> u64 {
    g.ok(Command::EndIncarnation(EndIncarnation { incarnation }));
    g.status().fence
}

fn epoch(outcome: Outcome) -> (u64, u64) {
    match outcome {
        Outcome::Epoch(e) => (e.epoch, e.fence),
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn the_fence_is_the_lowest_epoch_in_flight() {
    // `Group::new` opened incarnation 1 with epoch 1.
    let mut g = Group::new();
    assert_eq!(open(&mut g, 1, 1), (1, 1), "opening again changes nothing");
    assert_eq!(open(&mut g, 2, 2), (2, 1));
    assert_eq!(renew(&mut g, 1, 1), (3, 1));
    assert_eq!(renew(&mut g, 1, u64::MAX), (4, 2), "2 is held by the other");
    assert_eq!(renew(&mut g, 1, 0), (5, 2), "never back");
    assert_eq!(renew(&mut g, 2, u64::MAX), (6, 4));
    assert_eq!(end(&mut g, 1), 6);
    assert_eq!(end(&mut g, 1), 6, "ending again changes nothing");
    assert_eq!(end(&mut g, 2), 7, "nobody is left");
    assert_eq!(open(&mut g, 3, 3), (7, 7));
    assert_eq!(g.status().incarnations, [3]);
    assert_eq!(g.status().incarnation_rows[0].node, 3);
    let unknown = RenewEpoch { incarnation: 1, lowest_in_flight: 1 };
    g.refused(Command::RenewEpoch(unknown), Reason::UnknownIncarnation);
    let foreign = OpenIncarnation { node: 4, incarnation: 3 };
    g.refused(Command::OpenIncarnation(foreign), Reason::InvalidCommand);
}

#[test]
fn below_the_fence_nothing_is_committed() {
    let mut g = Group::new();
    let late = g.write();
    let never = g.write();
    let ahead = g.write_of_epoch(99);
    assert_eq!(g.state(&late), WriteState::InFlight);
    renew(&mut g, 1, u64::MAX);
    let command = g.put_command("k", "a", &late);
    g.refused(Command::CommitVersion(command), Reason::BelowFence);
    let command = g.put_command("k", "a", &ahead);
    g.refused(Command::CommitVersion(command), Reason::InvalidCommand);

    assert_eq!(g.state(&late), WriteState::Orphan);
    assert_eq!(g.state(&ahead), WriteState::InFlight);
    let mut foreign = late.clone();
    foreign.write_id = [&[0, 0, 0, 9], &late.write_id[4..]].concat().into();
    assert_eq!(g.state(&foreign), WriteState::Unspecified);
    foreign.write_id = foreign.write_id.slice(..5);
    assert_eq!(g.state(&foreign), WriteState::Unspecified);

    let in_flight = g.write_of_epoch(2);
    let held = g.write_of_epoch(2);
    let command = g.put_command("k", "a", &held);
    g.ok(Command::CommitVersion(command));
    renew(&mut g, 1, 2);
    g.ok(Command::QueueOrphans(QueueOrphans {
        writes: vec![late.clone(), in_flight.clone(), held.clone()],
    }));
    let expected = [
        (&late, WriteState::Garbage),
        (&never, WriteState::Orphan),
        (&in_flight, WriteState::InFlight),
        (&held, WriteState::Referenced),
    ];
    for (write, state) in expected {
        assert_eq!(g.state(write), state);
    }
}

#[test]
fn garbage_waits_for_grace_and_fence() {
    let mut g = Group::new();
    let (_, old) = g.put("k", "a");
    g.now_ms += 10;
    let queued_ms = g.now_ms;
    g.put("k", "b");
    assert!(g.garbage(0).is_empty(), "not below the fence yet");
    let drop = |write: &Striped| {
        Command::DropGarbage(DropGarbage { write_ids: vec![write.write_id.clone()] })
    };
    g.ok(drop(&old));
    assert_eq!(
        g.state(&old),
        WriteState::Garbage,
        "or the id would be unknown and could be committed"
    );
    renew(&mut g, 1, u64::MAX);
    g.now_ms += 99;
    assert!(g.garbage(100).is_empty());
    g.now_ms += 1;
    let found = g.garbage(100);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].queued_ms, queued_ms);
    assert_eq!(found[0].write, Some(old.clone()));
    g.ok(drop(&old));
    g.ok(drop(&old));
    assert_eq!(g.state(&old), WriteState::Orphan);
    assert!(g.garbage(0).is_empty());
    assert_eq!(g.status().n_garbage, 0);
}

/// A list of what may go is old by the time it is acted on; what is held stays.
#[test]
fn held_writes_are_never_dropped() {
    let mut g = Group::new();
    let (_, held) = g.put("k", "a");
    renew(&mut g, 1, u64::MAX);
    g.ok(Command::DropGarbage(DropGarbage { write_ids: vec![held.write_id.clone()] }));
    assert_eq!(g.state(&held), WriteState::Referenced);
    let malformed = DropGarbage { write_ids: vec![held.write_id.slice(..7)] };
    g.refused(Command::DropGarbage(malformed), Reason::InvalidCommand);
}

#[test]
fn degraded_writes_are_listed_and_healed() {
    let mut g = Group::new();
    let mut write = g.write();
    write.flushed = 0b011;
    let pg = write.placement_group;
    let command = g.put_command("k", "a", &write);
    g.ok(Command::CommitVersion(command));
    g.put("whole", "b");
    assert_eq!(g.references(pg, true).len(), 1);
    let flushed = |g: &Group| match g.lookup(BUCKET, "k", "") {
        answer::Kind::Object(object) => match object.body.unwrap().kind.unwrap() {
            body::Kind::Striped(striped) => striped.flushed,
            body => panic!("{body:?}"),
        },
        answer => panic!("{answer:?}"),
    };
    assert_eq!(flushed(&g), 0b011);
    let pay = |write: &Striped, flushed| {
        Command::MarkHealed(MarkHealed {
            paid: vec![DegradedWrite {
                write_id: write.write_id.clone(),
                placement_group: write.placement_group,
                flushed,
            }],
        })
    };
    g.ok(pay(&write, 0b1_0000));
    assert_eq!(flushed(&g), 0b011, "bits beyond the width are not shards");
    g.ok(pay(&write, 0b100));
    assert!(g.references(pg, true).is_empty());
    assert_eq!(g.references(pg, false)[0].n_holders, 1);
    assert_eq!(flushed(&g), 0b111);
    g.delete("k", "");
    g.ok(pay(&write, 0b100));
    assert_eq!(g.state(&write), WriteState::Garbage);
    let gone = g.write();
    g.ok(pay(&gone, 0b111));

    // A backlog entry goes with the object that had it.
    let mut write = g.write();
    write.flushed = 0b101;
    let command = g.put_command("k", "a", &write);
    g.ok(Command::CommitVersion(command));
    assert_eq!(g.references(write.placement_group, true).len(), 1);
    g.delete("k", "");
    assert!(g.references(write.placement_group, true).is_empty());
}

/// A record that could not be read, or whose row could not be found again, never lands.
#[test]
fn malformed_bodies_are_refused() {
    let mut g = Group::new();
    let mut check = |change: fn(&mut Striped)| {
        let mut write = g.write();
        change(&mut write);
        let mut command = g.put_command("k", "a", &write);
        command.object.as_mut().unwrap().size = 10;
        g.refused(Command::CommitVersion(command), Reason::InvalidCommand);
    };
    check(|w| w.flushed = 0b001);
    check(|w| w.flushed = 0b1011);
    check(|w| w.data = 0);
    check(|w| w.data = u32::MAX);
    check(|w| w.parity = 15);
    check(|w| w.cell_bytes = 0);
    check(|w| w.cell_bytes = 65_537);
    check(|w| w.cell_bytes = 100);
    check(|w| w.cell_bytes = 2 << 20);
    check(|w| w.roots_hash = w.roots_hash.slice(..31));
    check(|w| w.size = 11);
    check(|w| w.write_id = w.write_id.slice(..27));
    check(|w| w.write_id = [&[1], &w.write_id[1..]].concat().into());
}

#[test]
fn a_placement_fence_refuses_new_writes_under_older_maps() {
    let mut g = Group::new();
    let before = g.write();
    let committed = g.put_command("before", "a", &before);
    g.ok(Command::CommitVersion(committed.clone()));
    // The second, lower one changes nothing.
    for group_epoch in [3, 1] {
        g.ok(Command::FencePlacement(FencePlacement {
            placement_group: before.placement_group,
            group_epoch,
        }));
    }
    g.ok(Command::CommitVersion(committed));
    let mut write = g.write();
    (write.placement_group, write.group_epoch) = (before.placement_group, 2);
    let command = g.put_command("k", "a", &write);
    g.refused(Command::CommitVersion(command), Reason::BelowFence);
    write.group_epoch = 3;
    let command = g.put_command("k", "a", &write);
    g.ok(Command::CommitVersion(command));
    let mut elsewhere = g.write();
    elsewhere.placement_group = before.placement_group + 1;
    let command = g.put_command("other", "a", &elsewhere);
    g.ok(Command::CommitVersion(command));
}
