//! Runs every script with a fault at every step, and restarts with every subset of the drives. The
//! store must have the acknowledged state or refuse to open, and never serve an older state.

use super::super::{CopyState, Missing};
use super::script::{Event, Node};
use super::world::{Fault, World};
use Event::{Buffer, Flush, Kill, Maintain, Replace, Revive, Write};

const TWO: &[&[Event]] = &[
    &[],
    &[Write, Buffer, Write, Buffer, Buffer],
    &[Buffer, Buffer, Flush, Buffer],
    &[Write, Kill(0), Write, Buffer, Replace(0), Maintain, Write, Buffer],
    &[Write, Kill(1), Write, Revive(1), Write, Maintain, Buffer, Kill(0), Write],
    &[Write, Kill(0), Buffer, Kill(1), Write],
];

const THREE: &[&[Event]] = &[
    &[],
    &[Write, Buffer, Write, Buffer],
    &[Write, Kill(0), Write, Kill(1), Write, Write],
    &[Write, Kill(2), Buffer, Kill(0), Revive(2), Write, Maintain, Write],
    &[Write, Kill(0), Kill(1), Write, Revive(0), Replace(1), Maintain, Write, Kill(2), Buffer],
];

const FAULTS: [Fault; 4] = [
    Fault::PowerCut { done: false },
    Fault::PowerCut { done: true },
    Fault::Death { done: false },
    Fault::Death { done: true },
];

/// One test case: a script, a fault, and the drives that are present afterwards.
#[derive(Clone, Copy, Debug)]
struct Run {
    n_disks: usize,
    script: &'static [Event],
    fault: Option<(usize, Fault)>,
    missing: Missing,
    /// One in this many of the unflushed batches survives.
    keeps: usize,
    /// A bit mask of the drives that are present at the next start.
    there: usize,
    /// Whether an extra drive holds a witness file.
    witness: bool,
}

#[derive(Default, Debug)]
struct Tally {
    right: usize,
    refused: usize,
    /// Runs in which a stale copy was accepted and no present drive could have revealed that.
    unknowable: usize,
    /// Runs in which an absent copy returned with a diverged generation, and was left untouched.
    parted: usize,
}

impl Run {
    fn run_script(&self) -> Node {
        let mut world = World::new(self.n_disks, self.fault);
        if self.witness {
            world = world.with_witness();
        }
        let mut node = Node::new(world, self.missing);
        // A fault may hit the bootstrap.
        if node.open().is_ok() {
            node.run_events(self.script);
        }
        node.kv = None;
        node
    }

    fn run(&self, tally: &mut Tally) {
        let mut node = self.run_script();
        node.world.restart(self.keeps);
        for (index, disk) in node.world.disks.iter().enumerate() {
            if !disk.is_there() {
                disk.revive();
            }
            disk.set_absent(self.there >> index & 1 == 0);
        }
        let what = format!("{self:?}");
        let all_there = self.there + 1 == 1 << self.n_disks;
        // After an interrupted bootstrap any copy is acceptable, since nothing was acknowledged.
        let bootstrapped = !node.live.is_empty();
        let live_is_there =
            !bootstrapped || node.live.iter().any(|disk| self.there >> disk & 1 == 1);
        let told_old = witness_tells(&node);
        match node.open() {
            Err(error) => {
                let strict = self.missing == Missing::Refuse;
                assert!(!all_there || strict && !bootstrapped, "{what}: {error}");
                assert!(strict || !live_is_there || told_old || !bootstrapped, "{what}: {error}");
                tally.refused += 1;
            }
            Ok(()) => {
                let right = node.state_now().is_ok_and(|n| n.is_some_and(|n| n >= node.acked));
                // A stale state is excused if only dropped copies are present, and their drives
                // were dead when the witness files were written.
                let died = |event: &Event| matches!(event, Kill(_));
                let death = matches!(self.fault, Some((_, Fault::Death { .. })));
                let told = node.world.witness.as_ref().is_some_and(|disk| disk.is_there());
                let excused = self.missing == Missing::AssumeLost
                    && !live_is_there
                    && !told_old
                    && !told
                    && (death || self.script.iter().any(died));
                if !right && excused {
                    tally.unknowable += 1;
                    return;
                }
                tally.right += 1;
                node.check_state(&what);
                go_on(&mut node, &what, tally);
            }
        }
    }
}

/// Whether a present witness file has a newer generation than every present copy.
fn witness_tells(node: &Node) -> bool {
    let disks = node.world.disks.iter().chain(&node.world.witness);
    let there = disks.filter(|disk| disk.is_there());
    let records: Vec<_> = there.map(|disk| disk.records()).collect();
    let witnessed = records.iter().filter_map(|p| Some(p.1?.generation.number)).max();
    let known = records.iter().filter_map(|p| Some(p.0.as_ref()?.members.generation().number));
    witnessed > known.max()
}

/// Checks that the store keeps serving, that returning drives are filled, and that a single copy
/// then suffices.
fn go_on(node: &mut Node, what: &str, tally: &mut Tally) {
    node.run_events(&[Write, Maintain]);
    node.check_state(what);
    let parted = |node: &Node| {
        let report = node.kv.as_ref().expect("open").report();
        let mut copies = report.copies.into_iter();
        copies.any(|copy| matches!(copy.state, CopyState::Refused { .. }))
    };
    for disk in &node.world.disks {
        disk.set_absent(false);
    }
    node.run_events(&[Maintain, Write]);
    node.check_state(what);
    if parted(node) {
        tally.parted += 1;
        return;
    }
    assert_eq!(node.live.len(), node.world.disks.len(), "{what}: not all filled");
    node.kv = None;
    let n_disks = node.world.disks.len();
    for alone in 0..n_disks {
        node.world.restart(usize::MAX);
        for (index, disk) in node.world.disks.iter().enumerate() {
            disk.set_absent(index != alone);
        }
        let opened = node.open();
        if n_disks > 1 && matches!(opened, Err(crate::Error::CurrentCopyMissing { .. })) {
            // This happens under `Refuse`, or if an earlier iteration continued with another copy
            // alone.
            continue;
        }
        opened.unwrap_or_else(|error| panic!("{what}, disk {alone} alone: {error}"));
        node.check_state(what);
        node.kv = None;
        return;
    }
}

fn run_all(
    n_disks: usize,
    scripts: &'static [&'static [Event]],
    missing: Missing,
    witness: bool,
) -> Tally {
    let mut tally = Tally::default();
    for script in scripts {
        let run = Run { n_disks, script, fault: None, missing, keeps: 1, there: 1, witness };
        let n_steps = run.run_script().world.steps();
        assert!(n_steps > 0);
        let at_each = (0..n_steps).flat_map(|step| FAULTS.map(|fault| Some((step, fault))));
        for fault in at_each.chain([None]) {
            for keeps in [1, 2, usize::MAX] {
                for there in 1..1 << n_disks {
                    let run = Run { fault, keeps, there, ..run };
                    run.run(&mut tally);
                }
            }
        }
    }
    tally
}

#[test]
fn one_copy() {
    let tally = run_all(1, &TWO[..3], Missing::AssumeLost, false);
    assert_eq!((tally.unknowable, tally.refused, tally.parted), (0, 0, 0));
    assert!(tally.right > 100, "{tally:?}");
}

#[test]
fn two_copies() {
    let tally = run_all(2, TWO, Missing::AssumeLost, false);
    println!("{tally:?}");
    assert!(tally.right > 1000 && tally.refused > 50, "{tally:?}");
}

#[test]
fn three_copies() {
    let tally = run_all(3, THREE, Missing::AssumeLost, false);
    println!("{tally:?}");
    assert!(tally.right > 1000 && tally.refused > 50, "{tally:?}");
}

/// With a witness file on a third drive, a stale state is undetectable only if that drive dies too.
#[test]
fn two_copies_and_a_witness() {
    let without = run_all(2, TWO, Missing::AssumeLost, false);
    let with = run_all(2, TWO, Missing::AssumeLost, true);
    println!("{with:?}");
    assert!(with.right > 1000, "{with:?}");
    assert!(with.unknowable < without.unknowable / 4, "{with:?} {without:?}");
}

/// With `Refuse`, a stale state is always detected.
#[test]
fn strict_opens_are_never_stale() {
    for (n_disks, scripts) in [(2, TWO), (3, THREE)] {
        let tally = run_all(n_disks, scripts, Missing::Refuse, false);
        println!("{tally:?}");
        assert_eq!((tally.unknowable, tally.parted), (0, 0));
        assert!(tally.right > 1000 && tally.refused > 1000, "{tally:?}");
    }
}
