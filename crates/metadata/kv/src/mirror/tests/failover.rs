//! Tests read failover, locations that must not be overwritten, and concurrent writers.

use super::super::{CopyState, MirrorOptions, MirroredKv, Missing};
use super::script::{Event, F, G, Node};
use super::world::World;
use crate::suite::{self, FAMILIES, Restart};
use crate::{Direction, Durability, Error, Family, Kv, Rows, WriteBatch};
use std::ops::Bound;
use std::sync::Arc;

fn node(n_disks: usize) -> Node {
    let mut node = Node::new(World::new(n_disks, None), Missing::AssumeLost);
    node.open().unwrap();
    node
}

fn state(node: &Node, disk: usize) -> CopyState {
    let report = node.kv.as_ref().unwrap().report();
    report.copies[disk].state.clone()
}

#[test]
fn passes_the_suite() {
    for (n_disks, inline) in [(1, true), (2, true), (3, false)] {
        suite::run(&|| {
            let options =
                MirrorOptions { initialize_if_blank: true, inline, ..MirrorOptions::default() };
            let locations = World::new(n_disks, None).locations();
            let opened = MirroredKv::open_locations(locations, Vec::new(), &FAMILIES, options);
            Arc::new(opened.unwrap().0)
        });
    }
}

/// A mirror over drives whose power is cut at each restart.
struct Cut {
    world: World,
    kv: Arc<MirroredKv>,
}

impl Cut {
    fn open(world: World) -> Self {
        let options =
            MirrorOptions { initialize_if_blank: true, inline: true, ..MirrorOptions::default() };
        let opened = MirroredKv::open_locations(world.locations(), Vec::new(), &FAMILIES, options);
        let (kv, report) = opened.unwrap();
        assert_eq!(report.n_live(), world.disks.len(), "{report:?}");
        let kv = Arc::new(kv);
        Self { world, kv }
    }
}

impl Restart for Cut {
    fn kv(&self) -> Arc<dyn Kv> {
        self.kv.clone()
    }

    fn restart(&mut self) {
        self.world.restart(usize::MAX);
        let world = std::mem::replace(&mut self.world, World::new(0, None));
        *self = Self::open(world);
    }
}

#[test]
fn passes_the_durability_suite() {
    suite::run_durability(&|| Box::new(Cut::open(World::new(2, None))));
}

/// When the copy being read has a damaged block, the other copy answers, and the damaged one is
/// dropped and filled again.
#[test]
fn a_damaged_copy_is_read_around_and_filled_again() {
    let mut node = node(2);
    node.run_events(&[Event::Write, Event::Write]);
    let kv = node.kv.take().unwrap();
    let rows = kv.rows(G);
    let snapshot = kv.snapshot(G).unwrap();
    node.world.disks[0].set_unreadable(true);
    let retry = snapshot.get(b"number");
    assert!(matches!(retry, Err(Error::ReadFailed { .. })), "{retry:?}");
    assert_eq!(rows.get(b"number").unwrap().unwrap()[..], [2]);
    assert_eq!(all(&*kv.rows(F)).unwrap().len(), 2);
    assert!(kv.snapshot(G).unwrap().get(b"number").unwrap().is_some());
    node.kv = Some(kv);
    node.run_events(&[Event::Write]);
    assert!(matches!(state(&node, 0), CopyState::Lost { .. }));
    node.world.disks[0].set_unreadable(false);
    node.run_events(&[Event::Maintain]);
    assert_eq!(state(&node, 0), CopyState::Live);
    node.check_state("healed");
}

/// When a block goes bad during a scan, the scan fails with a retryable error and the next one
/// succeeds.
#[test]
fn a_scan_that_breaks_says_try_again() {
    let node = node(2);
    let kv = node.kv.unwrap();
    let mut batch = WriteBatch::new();
    for n in 0..500_u32 {
        batch.put(F, n.to_be_bytes(), "v");
    }
    kv.write(batch, Durability::Synced).unwrap();
    let rows = kv.rows(F);
    let mut scan = rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
    scan.next().unwrap().unwrap();
    node.world.disks[0].set_unreadable(true);
    let failed = scan.find_map(Result::err);
    assert!(matches!(failed, Some(Error::ReadFailed { .. })));
    drop(scan);
    assert_eq!(all(&*rows).unwrap().len(), 500);
}

/// When both copies are damaged, neither is dropped, because each may hold what the other lost.
#[test]
fn damage_on_all_copies_gives_none_up() {
    let mut node = node(2);
    node.run_events(&[Event::Write]);
    for disk in &node.world.disks {
        disk.set_unreadable(true);
    }
    let kv = node.kv.as_ref().unwrap();
    assert!(matches!(kv.rows(G).get(b"number"), Err(Error::Corrupt { .. })));
    node.run_events(&[Event::Write, Event::Maintain]);
    assert_eq!(node.live, [0, 1]);
    node.world.disks[1].set_unreadable(false);
    node.check_state("one copy is well again");
}

#[test]
fn a_returning_copy_of_another_history_is_not_touched() {
    let mut node = node(2);
    node.run_events(&[Event::Write]);
    node.kv = None;
    // Each copy continues alone while the other is absent.
    for alone in [0, 1] {
        node.world.restart(1);
        node.world.disks[1 - alone].set_absent(true);
        node.world.disks[alone].set_absent(false);
        node.open().unwrap();
        node.run_events(&[Event::Write]);
        if alone == 0 {
            node.kv = None;
        }
    }
    node.world.disks[0].set_absent(false);
    node.run_events(&[Event::Maintain, Event::Write]);
    assert!(matches!(state(&node, 0), CopyState::Refused { .. }));
    assert_eq!(node.live, [1]);
    node.kv = None;
    node.world.restart(1);
    assert!(matches!(node.open(), Err(Error::Parted { .. })));
}

#[test]
fn a_foreign_copy_is_not_touched() {
    let mut node = node(2);
    let mut other = self::node(2);
    other.run_events(&[Event::Write]);
    other.kv = None;
    node.run_events(&[Event::Write]);
    node.kv = None;
    // The mirror gets one drive from each node.
    let mixed = World::new(2, None);
    mixed.disks[0].take_from(&node.world.disks[0]);
    mixed.disks[1].take_from(&other.world.disks[1]);
    let mut node = Node::new(mixed, Missing::AssumeLost);
    assert!(matches!(node.open(), Err(Error::ForeignCopy { .. })));
    node.world.disks[1].set_absent(true);
    node.open().unwrap();
    node.world.disks[1].set_absent(false);
    node.run_events(&[Event::Maintain]);
    assert!(matches!(state(&node, 1), CopyState::Refused { .. }));
    let (rows, _) = node.world.disks[1].records();
    assert_ne!(rows.unwrap().record.set.to_string(), node.kv.unwrap().report().set);
}

#[test]
fn batches_of_unknown_families_change_nothing() {
    let node = node(2);
    let kv = node.kv.unwrap();
    for family in ["lakeport-mirror", "never opened"] {
        let mut batch = WriteBatch::new();
        batch.put(F, "k", "v");
        batch.put(Family(family), "k", "v");
        let refused = kv.write(batch, Durability::Synced);
        assert_eq!(refused, Err(Error::UnknownFamily { family }));
        assert!(kv.rows(Family(family)).get(b"k").is_err());
        assert!(kv.snapshot(Family(family)).is_err());
    }
    assert_eq!(kv.rows(F).get(b"k"), Ok(None));
    assert_eq!(kv.report().n_live(), 2);
}

/// While all drives are full, callers' batches are refused, but the mirror still flushes and drops
/// a copy that dies. No copy is dropped for lack of space.
#[test]
fn full_drives_cost_no_copy() {
    let mut node = node(3);
    node.run_events(&[Event::Write]);
    for disk in &node.world.disks {
        disk.set_full(true);
    }
    let kv = node.kv.as_ref().unwrap();
    let mut batch = WriteBatch::new();
    batch.put(F, "k", "v");
    let refused = kv.write(batch, Durability::Synced);
    assert!(matches!(refused, Err(Error::OutOfSpace { .. })));
    assert!(kv.check_space().is_err() && kv.check_room_to_grow().is_err());
    node.world.disks[0].kill();
    node.run_events(&[Event::Flush]);
    assert_eq!(node.live, [1, 2]);
    for disk in &node.world.disks {
        disk.set_full(false);
    }
    node.run_events(&[Event::Write]);
    assert_eq!(node.live, [1, 2]);
    node.check_state("there is space again");
}

/// One full drive must not block all writes, which include deletes.
#[test]
fn a_full_copy_is_dropped_and_returns_only_with_room() {
    let mut node = node(3);
    node.run_events(&[Event::Write]);
    node.world.disks[0].set_full(true);
    assert_eq!(node.kv.as_ref().unwrap().check_room_to_grow(), Ok(()));
    node.run_events(&[Event::Write]);
    assert_eq!(node.live, [1, 2]);
    let kv = node.kv.as_ref().unwrap();
    let generation = kv.report().generation;
    kv.maintain().unwrap();
    assert_eq!((kv.report().generation, kv.report().n_live()), (generation, 2));
    node.world.disks[0].set_full(false);
    kv.maintain().unwrap();
    node.run_events(&[Event::Write]);
    assert_eq!(node.live, [0, 1, 2]);
    node.check_state("the drive has room again");
}

/// Threads write while copies repeatedly die and are filled again. At the end all copies are equal
/// and hold every acknowledged row.
#[test]
fn writers_never_notice_copies_that_come_and_go() {
    const THREADS: u8 = 4;
    let world = World::new(3, None);
    let options = MirrorOptions { initialize_if_blank: true, ..MirrorOptions::default() };
    let opened = MirroredKv::open_locations(world.locations(), Vec::new(), &[F, G], options);
    let kv = opened.unwrap().0;
    let stop = std::sync::atomic::AtomicBool::new(false);
    let written: Vec<u32> = std::thread::scope(|scope| {
        let write = |thread: u8| {
            let kv = &kv;
            let stop = &stop;
            move || {
                let mut n = 0_u32;
                while !stop.load(std::sync::atomic::Ordering::Relaxed) || n < 50 {
                    let mut batch = WriteBatch::new();
                    batch.put(F, [&[thread][..], &n.to_be_bytes()].concat(), "v");
                    batch.put(G, [thread], n.to_be_bytes());
                    if n.is_multiple_of(16) {
                        let from = [&[thread][..], &(n / 2).to_be_bytes()].concat();
                        let to = [&[thread][..], &(n / 2 + 1).to_be_bytes()].concat();
                        batch.delete_range(F, from, to);
                    }
                    kv.write(batch, Durability::Synced).unwrap();
                    n += 1;
                }
                n
            }
        };
        let writers: Vec<_> = (0..THREADS).map(|t| scope.spawn(write(t))).collect();
        for round in 0..12 {
            let disk = &world.disks[round % 3];
            disk.kill();
            while kv.report().copies[round % 3].state.is_live() {
                std::thread::yield_now();
            }
            if round % 2 == 0 {
                disk.replace();
            } else {
                disk.revive();
            }
            while !kv.report().copies[round % 3].state.is_live() {
                kv.look_now();
                std::thread::yield_now();
            }
        }
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        writers.into_iter().map(|w| w.join().unwrap()).collect()
    });
    assert_eq!(kv.report().n_live(), 3);
    let expected = (all(&*kv.rows(F)).unwrap(), all(&*kv.rows(G)).unwrap());
    for (thread, n) in written.iter().enumerate() {
        assert_eq!(expected.1[thread].1[..], (n - 1).to_be_bytes());
    }
    for disk in &world.disks {
        let copy = disk.copy();
        let found = (all(&*copy.rows(F)).unwrap(), all(&*copy.rows(G)).unwrap());
        assert_eq!(found, expected);
    }
}

fn all(rows: &dyn Rows) -> Result<Vec<(bytes::Bytes, bytes::Bytes)>, Error> {
    rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward).collect()
}
