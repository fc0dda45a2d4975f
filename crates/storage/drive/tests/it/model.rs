//! Random histories against a map in memory: what the drive answers is what the map says.

use crate::refusing_kv::RefusingKv;
use crate::rig::{
    CAPACITY, CELL, assert_gone, assert_here, contents, expect, format, get, id, maintenance, put,
    put_bytes, settings,
};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, DriveState, Purpose};
use lakeport_env::sim::SimDrive;
use lakeport_kv::MemKv;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug)]
#[expect(clippy::enum_variant_names, reason = "an operation that fails is no operation here")]
enum Op {
    Put(u64, usize),
    Heal(u64),
    Delete(u64, u64),
    Get(u64),
    Checkpoint,
    Maintenance,
    MaintenanceOnce,
    Crash(u64, usize),
    CrashWithoutMap(u64),
    Reopen,
    /// A device operation soon fails.
    FailOp(u64),
    /// A sync soon fails.
    FailSync(u64),
    /// The power goes soon.
    CutSoon(u64),
    /// The map soon refuses a change for lack of space.
    RefuseMap(u64),
}

fn length() -> impl Strategy<Value = usize> {
    prop_oneof![
        4 => 0..6000_usize,
        2 => BLOCK - 10..BLOCK + 10,
        1 => Just(3 * BLOCK + 17),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    // Few numbers, so that shards are deleted and written again.
    let n = 0..24_u64;
    prop_oneof![
        12 => (n.clone(), length()).prop_map(|(n, len)| Op::Put(n, len)),
        3 => n.clone().prop_map(Op::Heal),
        8 => (n.clone(), 1..6_u64).prop_map(|(n, k)| Op::Delete(n, k)),
        4 => n.prop_map(Op::Get),
        2 => Just(Op::Checkpoint),
        3 => Just(Op::Maintenance),
        3 => Just(Op::MaintenanceOnce),
        2 => (any::<u64>(), 0..50_usize).prop_map(|(seed, kept)| Op::Crash(seed, kept)),
        1 => any::<u64>().prop_map(Op::CrashWithoutMap),
        1 => Just(Op::Reopen),
        1 => (0..6_u64).prop_map(Op::FailOp),
        1 => (0..6_u64).prop_map(Op::FailSync),
        1 => (0..40_u64).prop_map(Op::CutSoon),
    ]
}

/// Also with a map that refuses changes. Apart from the others, whose recorded seeds count only as
/// long as they are drawn in the same way.
fn op_or_refusal() -> impl Strategy<Value = Op> {
    prop_oneof![
        10 => op(),
        1 => (0..4_u64).prop_map(Op::RefuseMap),
    ]
}

/// What may be found of a shard.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Expected {
    Here(usize),
    Gone,
    /// A change was under way: these bytes, or none.
    Either(usize),
}

struct Harness {
    disk: SimDrive,
    kv: MemKv,
    map: RefusingKv,
    drive: Arc<Drive>,
    model: BTreeMap<u64, Expected>,
}

impl Harness {
    async fn new() -> Self {
        let disk = SimDrive::new(CAPACITY);
        let kv = MemKv::with_crashes();
        format(&disk, &kv, &settings()).await.unwrap();
        let (map, drive) = open_over(&disk, &kv).await;
        Self { disk, kv, map, drive, model: BTreeMap::new() }
    }

    /// The length under which a shard is written: the same in every attempt, as its bytes are.
    fn len_of(&self, n: u64, wanted: usize) -> usize {
        match self.model.get(&n) {
            Some(Expected::Here(len) | Expected::Either(len)) => *len,
            _ => wanted,
        }
    }

    async fn run(&mut self, op: &Op) {
        match *op {
            Op::Put(n, wanted) => {
                let len = self.len_of(n, wanted);
                let result = put(&self.drive, id(n), len).await;
                self.note_put(n, len, result.is_ok());
            }
            Op::Heal(n) => {
                let len = self.len_of(n, 100);
                let bytes = contents(id(n), len);
                let result = put_bytes(&self.drive, id(n), &bytes, Purpose::Heal).await;
                self.note_put(n, len, result.is_ok());
            }
            Op::Delete(first, k) => {
                let shards: Vec<_> = (first..first + k).map(id).collect();
                let done = self.drive.delete(&shards).await.is_ok();
                for n in first..first + k {
                    let before = self.model.get(&n).copied().unwrap_or(Expected::Gone);
                    let after = match (before, done) {
                        (_, true) | (Expected::Gone, false) => Expected::Gone,
                        (Expected::Here(len) | Expected::Either(len), false) => {
                            Expected::Either(len)
                        }
                    };
                    self.model.insert(n, after);
                }
            }
            Op::Get(n) => self.check(n).await,
            Op::Checkpoint => drop(self.drive.checkpoint().await),
            Op::Maintenance => drop(maintenance(&self.drive).await),
            Op::MaintenanceOnce => drop(self.drive.maintenance_once().await),
            Op::Crash(seed, kept) => self.crash(seed, Some(kept)).await,
            Op::CrashWithoutMap(seed) => self.crash(seed, None).await,
            Op::Reopen => {
                let _ = self.drive.close().await;
                self.crash(0, Some(0)).await;
            }
            Op::FailOp(after) => self.disk.fail_op(self.disk.ops() + after),
            Op::FailSync(after) => self.disk.fail_sync(self.disk.syncs() + after),
            Op::RefuseMap(after) => self.map.refuse_after(after),
            Op::CutSoon(after) => self.disk.cut_power_at(self.disk.ops() + after),
        }
        if matches!(self.drive.state(), DriveState::Failed { .. }) || self.disk.is_off() {
            self.crash(7, Some(3)).await;
        }
        self.check_space();
    }

    /// The drive keeps sums instead of counting: they are what a count of its shards comes to, as
    /// long as it is certain which are here.
    fn check_space(&self) {
        let mut live = 0;
        for expected in self.model.values() {
            match expected {
                Expected::Here(len) => live += footprint(*len),
                Expected::Gone => {}
                Expected::Either(_) => return,
            }
        }
        assert_eq!(self.drive.space().live_bytes, live);
    }

    fn note_put(&mut self, n: u64, len: usize, done: bool) {
        let before = self.model.get(&n).copied().unwrap_or(Expected::Gone);
        let after = match (before, done) {
            (_, true) => Expected::Here(len),
            (Expected::Here(_), false) => before,
            (_, false) => Expected::Either(len),
        };
        self.model.insert(n, after);
    }

    async fn crash(&mut self, seed: u64, kept: Option<usize>) {
        let disk = self.disk.crash(seed);
        let kv = match kept {
            Some(kept) => self.kv.crash_keeping(kept.min(self.kv.n_buffered())),
            None => MemKv::with_crashes(),
        };
        (self.map, self.drive) = open_over(&disk, &kv).await;
        (self.disk, self.kv) = (disk, kv);
        // What was under way has come out one way or the other.
        for n in self.model.keys().copied().collect::<Vec<_>>() {
            self.check(n).await;
            if let Expected::Either(len) = self.model[&n] {
                let found = match self.drive.stat(id(n)).await {
                    Ok(_) => Expected::Here(len),
                    Err(_) => Expected::Gone,
                };
                self.model.insert(n, found);
            }
        }
    }

    async fn check(&self, n: u64) {
        match self.model.get(&n).copied().unwrap_or(Expected::Gone) {
            Expected::Here(len) => assert_here(&self.drive, id(n), len).await,
            Expected::Gone => assert_gone(&self.drive, id(n)).await,
            Expected::Either(len) => match get(&self.drive, id(n)).await {
                Ok(bytes) => assert!(bytes == contents(id(n), len)),
                Err(answer) => assert!(answer.is_gone(), "{answer}"),
            },
        }
    }
}

/// What a shard takes on the drive: a header page for each cell, and one for the trailer, unless
/// that stands in the header of the only cell.
fn footprint(len: usize) -> u64 {
    const PAGE: usize = 4096;
    let cells = (0..len).step_by(CELL).map(|at| CELL.min(len - at).next_multiple_of(PAGE));
    let headers = match len.div_ceil(CELL) {
        1 => 1,
        n => n + 1,
    };
    (cells.sum::<usize>() + headers * PAGE) as u64
}

async fn open_over(disk: &SimDrive, kv: &MemKv) -> (RefusingKv, Arc<Drive>) {
    let map = RefusingKv::new(kv.clone());
    let io = Arc::new(disk.clone());
    let kv = Arc::new(map.clone());
    let drive = Drive::open(io, kv, expect(), settings()).await.unwrap();
    drive.ready().await.unwrap();
    (map, drive)
}

fn run(ops: &[Op]) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut harness = Harness::new().await;
        for op in ops {
            harness.run(op).await;
        }
        harness.crash(1, None).await;
        drop(maintenance(&harness.drive).await);
        harness.crash(0, None).await;
        let drive = &harness.drive;
        let here = harness.model.values();
        let n_here = here.filter(|e| matches!(e, Expected::Here(_))).count();
        let group = crate::rig::place().placement_group;
        let listed = drive.shards_of(group, None, usize::MAX).await.unwrap();
        assert_eq!(listed.len(), n_here);
    });
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 2000, ..ProptestConfig::default() })]

    #[test]
    fn the_drive_is_a_map(ops in prop::collection::vec(op(), 1..80)) {
        run(&ops);
    }

    #[test]
    fn the_drive_is_a_map_whose_store_refuses(
        ops in prop::collection::vec(op_or_refusal(), 1..80)
    ) {
        run(&ops);
    }
}

/// Found by `the_drive_is_a_map`, shrunk. A segment could not be given away: its new header could
/// not be written, its file not be removed. The map had already forgotten what lay in it, so the
/// next segment took the tombstones along, and a map made again found deleted shards alive.
#[test]
fn a_segment_that_can_not_be_given_away_keeps_its_tombstones() {
    use Op::{
        Checkpoint, Crash, Delete, FailOp, FailSync, Heal, Maintenance, MaintenanceOnce, Put,
        Reopen,
    };
    run(&[
        Put(12, 0),
        Heal(14),
        Put(3, 0),
        Put(11, 0),
        Put(0, 0),
        Crash(0, 0),
        Put(4, 0),
        Put(11, 0),
        Put(5, 0),
        Put(4, 0),
        Delete(6, 1),
        Put(21, 0),
        Delete(13, 1),
        FailSync(0),
        Checkpoint,
        Delete(17, 5),
        FailSync(1),
        FailOp(0),
        Put(0, 0),
        Delete(8, 4),
        Put(0, 0),
        MaintenanceOnce,
        Put(0, 0),
        Delete(5, 1),
        FailOp(3),
        Reopen,
        Delete(3, 2),
        FailOp(5),
        Maintenance,
        Maintenance,
    ]);
}

/// Found by `the_drive_is_a_map_whose_store_refuses`, shrunk. The power went while a shard was
/// written for the third time, and its header survived without its bytes. The segment also held the
/// first, replaced attempt, and by that the torn one passed for a replaced one too when the segment
/// was sealed. The directory vouched for it, and in a map made again it beat the attempt that had been
/// acknowledged.
#[test]
fn a_torn_attempt_does_not_get_into_a_directory() {
    use Op::{CutSoon, Heal, Put};
    run(&[
        Put(5, 0),
        Put(0, 0),
        Put(3, 513),
        Heal(20),
        CutSoon(17),
        Put(20, 0),
        Heal(0),
        Put(0, 0),
        Put(6, 65537),
        Put(0, 0),
        Heal(0),
        Heal(3),
        Put(3, 0),
    ]);
}
