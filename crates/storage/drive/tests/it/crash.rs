//! The power goes at every point between two device operations of scripted histories.
//!
//! For each point the device keeps any mixture of what was not synced, and the map loses its
//! unsynced batches, all, some or none, or is lost as a whole. Then: what was acknowledged is there
//! byte for byte, what was deleted is gone, and what was under way is gone or whole. The drive then
//! goes on, reclaims space, and all of it is checked again, and once more from the extents alone.

use crate::rig::{
    CAPACITY, assert_gone, assert_here, contents, format, get, hashes, id, maintenance, open,
    place, put, put_bytes, put_with, settings, trailer,
};
use crate::rig::{is_long, long_trailer};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, Error, Purpose, Settings};
use lakeport_env::AlignedBuf;
use lakeport_env::sim::SimDrive;
use lakeport_kv::MemKv;
use lakeport_types::PlacementGroupId;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

#[derive(Clone, Debug)]
enum Step {
    Format,
    Open,
    /// Shards one after the other: first number, how many, length.
    Put(u64, u64, usize),
    /// Several at once, so that their extents and syncs mix.
    PutTogether(u64, u64, usize),
    /// With a trailer of several extents.
    PutLongTrailer(u64),
    /// Again under the same name, as healing does.
    Rewrite(u64),
    /// Begins, appends and gives up.
    Abort(u64),
    Delete(u64, u64),
    Checkpoint,
    Maintenance,
    Epoch(u64),
    /// Closes and opens again.
    Reopen,
}

/// What the caller of the drive knows.
#[derive(Clone, Debug, Default)]
struct Known {
    shards: BTreeMap<u64, ShardHistory>,
    epoch: u64,
    formatted: bool,
    opened: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct ShardHistory {
    len: usize,
    put_acknowledged: bool,
    delete_tried: bool,
    delete_acknowledged: bool,
}

/// Runs a history until it ends or the drive fails.
async fn run(steps: &[Step], disk: &SimDrive, kv: &MemKv, settings: &Settings) -> Known {
    let mut known = Known::default();
    let mut drive: Option<Arc<Drive>> = None;
    for step in steps {
        if run_step(step, disk, kv, settings, &mut drive, &mut known).await.is_err() {
            break;
        }
    }
    if let Some(drive) = drive {
        let _ = drive.close().await;
    }
    known
}

async fn run_step(
    step: &Step,
    disk: &SimDrive,
    kv: &MemKv,
    settings: &Settings,
    slot: &mut Option<Arc<Drive>>,
    known: &mut Known,
) -> Result<(), Error> {
    match step {
        Step::Format => {
            format(disk, kv, settings).await?;
            known.formatted = true;
            return Ok(());
        }
        Step::Open => {
            *slot = Some(open(disk, kv).await?);
            known.opened = true;
            return Ok(());
        }
        Step::Reopen => {
            if let Some(drive) = slot.take() {
                drive.close().await?;
            }
            *slot = Some(open(disk, kv).await?);
            return Ok(());
        }
        _ => {}
    }
    let drive = slot.as_ref().expect("open comes first");
    match *step {
        Step::Put(first, n, len) => {
            for number in first..first + n {
                known.try_put(number, len);
                put(drive, id(number), len).await?;
                known.put_acknowledged(number);
            }
        }
        Step::PutTogether(first, n, len) => put_together(drive, first, n, len, known).await?,
        Step::PutLongTrailer(number) => {
            let len = 2 * BLOCK + 9;
            let bytes = contents(id(number), len);
            known.try_put(number, len);
            let trailer = long_trailer(id(number), &bytes, 1200);
            put_with(drive, id(number), &bytes, Purpose::Client, trailer).await?;
            known.put_acknowledged(number);
        }
        Step::Rewrite(number) => {
            let bytes = contents(id(number), known.shards[&number].len);
            put_bytes(drive, id(number), &bytes, Purpose::Heal).await?;
        }
        Step::Abort(number) => {
            let bytes = contents(id(number), BLOCK);
            let hashes = hashes(id(number), &bytes);
            let mut writer = drive.begin(id(number), place(), Purpose::Client)?;
            for _ in 0..2 {
                let data = AlignedBuf::from_slice(&bytes);
                writer.append(data, hashes.clone()).await?;
            }
            writer.abort().await;
        }
        Step::Delete(first, n) => {
            let numbers = first..first + n;
            for number in numbers.clone() {
                known.shards.entry(number).or_default().delete_tried = true;
            }
            let shards: Vec<_> = numbers.clone().map(id).collect();
            drive.delete(&shards).await?;
            for number in numbers {
                known.shards.entry(number).or_default().delete_acknowledged = true;
            }
        }
        Step::Checkpoint => drive.checkpoint().await?,
        Step::Maintenance => maintenance(drive).await?,
        Step::Epoch(epoch) => {
            drive.set_epoch(PlacementGroupId(77), epoch).await?;
            known.epoch = epoch;
        }
        Step::Format | Step::Open | Step::Reopen => unreachable!("done above"),
    }
    Ok(())
}

async fn put_together(
    drive: &Arc<Drive>,
    first: u64,
    n: u64,
    len: usize,
    known: &mut Known,
) -> Result<(), Error> {
    let mut puts = tokio::task::JoinSet::new();
    for number in first..first + n {
        known.try_put(number, len);
        let drive = drive.clone();
        puts.spawn(async move { (number, put(&drive, id(number), len).await) });
    }
    let mut result = Ok(());
    for (number, done) in puts.join_all().await {
        match done {
            Ok(()) => known.put_acknowledged(number),
            Err(error) => result = Err(error),
        }
    }
    result
}

impl Known {
    fn try_put(&mut self, number: u64, len: usize) {
        self.shards.entry(number).or_default().len = len;
    }

    fn put_acknowledged(&mut self, number: u64) {
        self.shards.entry(number).or_default().put_acknowledged = true;
    }

    /// The promise.
    async fn check(&self, drive: &Drive) {
        for (number, history) in &self.shards {
            let shard = id(*number);
            if history.delete_acknowledged {
                assert_gone(drive, shard).await;
            } else if history.put_acknowledged && !history.delete_tried {
                assert_here(drive, shard, history.len).await;
            } else {
                match get(drive, shard).await {
                    Ok(bytes) => assert!(bytes == contents(shard, history.len), "{shard} torn"),
                    Err(answer) => assert!(answer.is_gone(), "{shard}: {answer}"),
                }
            }
        }
        assert!(drive.epoch(PlacementGroupId(77)) >= self.epoch);
    }

    /// From now on what was found is the truth: what was under way came out one way or the other.
    async fn settle(&mut self, drive: &Drive) {
        for (number, history) in &mut self.shards {
            let here = drive.stat(id(*number)).await.is_ok();
            history.put_acknowledged = here;
            history.delete_tried = !here;
            history.delete_acknowledged = !here;
        }
        self.epoch = drive.epoch(PlacementGroupId(77));
    }
}

/// What becomes of the map in the crash.
#[derive(Clone, Copy, Debug)]
enum MapOutcome {
    /// Unsynced batches are lost.
    Synced,
    /// Half of them.
    Half,
    /// None is.
    All,
    /// The whole map is.
    Lost,
}

const MAP_OUTCOMES: [MapOutcome; 4] =
    [MapOutcome::Synced, MapOutcome::Half, MapOutcome::All, MapOutcome::Lost];

impl MapOutcome {
    fn apply(self, kv: &MemKv) -> MemKv {
        match self {
            Self::Synced => kv.crash(),
            Self::Half => kv.crash_keeping(kv.n_buffered() / 2),
            Self::All => kv.crash_keeping(kv.n_buffered()),
            Self::Lost => MemKv::with_crashes(),
        }
    }
}

/// A runtime of its own for each boot of the drive, so that a crash takes all of its tasks.
fn boot<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work)
}

/// Cuts the power at every operation of a history. The long form combines every seed with every
/// outcome of the map; otherwise the outcomes take the seeds in turn.
fn enumerate(steps: &[Step], seeds: std::ops::Range<u64>) {
    enumerate_with(steps, seeds, &settings(), |_| {});
}

fn enumerate_with(
    steps: &[Step],
    seeds: std::ops::Range<u64>,
    settings: &Settings,
    prepare: impl Fn(&SimDrive),
) {
    let mut n_points = 0;
    for cut in 0.. {
        let mut reached = false;
        for seed in seeds.clone() {
            for (turn, map_outcome) in (cut..).zip(MAP_OUTCOMES) {
                if !is_long() && seed != seeds.start + turn % (seeds.end - seeds.start) {
                    continue;
                }
                let disk = SimDrive::new(CAPACITY);
                prepare(&disk);
                disk.shuffle(seed, u32::try_from(seed % 3).unwrap());
                disk.cut_power_at(cut);
                let kv = MemKv::with_crashes();
                let known = boot(run(steps, &disk, &kv, settings));
                reached |= disk.is_off();
                let case = format!("cut at {cut}, survival {seed}, map {map_outcome:?}");
                let found = (disk.crash(seed), map_outcome.apply(&kv));
                let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                    after_crash(known, found.0, found.1, settings, &prepare);
                }));
                if let Err(panic) = checked {
                    eprintln!("failed case: {case}");
                    std::panic::resume_unwind(panic);
                }
            }
        }
        if !reached {
            break;
        }
        n_points += 1;
    }
    assert!(n_points > 3, "the history did nothing");
}

/// Opens what is left, checks it, goes on with it, crashes again, and checks from the extents
/// alone.
fn after_crash(
    mut known: Known,
    disk: SimDrive,
    kv: MemKv,
    settings: &Settings,
    prepare: &impl Fn(&SimDrive),
) {
    prepare(&disk);
    let is_drive = boot(async {
        let drive = match open(&disk, &kv).await {
            Ok(drive) => drive,
            Err(error) => {
                assert_eq!(error, Error::Unformatted);
                assert!(!known.formatted, "a formatted drive is one after a crash");
                // It can be tried again.
                format(&disk, &kv, settings).await.unwrap();
                open(&disk, &kv).await.unwrap()
            }
        };
        known.check(&drive).await;
        known.settle(&drive).await;
        put(&drive, id(900), 3 * BLOCK).await.unwrap();
        put(&drive, id(901), 50).await.unwrap();
        maintenance(&drive).await.unwrap();
        known.check(&drive).await;
        let live = known.shards.iter().filter(|(_, f)| f.put_acknowledged);
        let victim = live.map(|(number, _)| *number).next();
        if let Some(number) = victim {
            drive.delete(&[id(number)]).await.unwrap();
            let history = known.shards.get_mut(&number).unwrap();
            (history.delete_tried, history.delete_acknowledged) = (true, true);
        }
        maintenance(&drive).await.unwrap();
        known.check(&drive).await;
        true
    });
    assert!(is_drive);
    // The map at a point of the past, then none at all.
    let again = disk.crash(0);
    let old_map = kv.crash();
    for kv in [old_map, MemKv::with_crashes()] {
        let disk = again.crash(1);
        boot(async {
            let drive = open(&disk, &kv).await.unwrap();
            known.check(&drive).await;
            assert_here(&drive, id(900), 3 * BLOCK).await;
            assert_here(&drive, id(901), 50).await;
            maintenance(&drive).await.unwrap();
            known.check(&drive).await;
        });
    }
}

fn begin(steps: &[Step]) -> Vec<Step> {
    let mut all = vec![Step::Format, Step::Open];
    all.extend_from_slice(steps);
    all
}

#[test]
fn format_and_open() {
    enumerate(&begin(&[Step::Reopen]), 0..10);
}

#[test]
fn put_small_and_large() {
    enumerate(
        &begin(&[Step::Put(1, 2, 100), Step::Put(3, 1, 2 * BLOCK + 7), Step::Put(4, 1, 0)]),
        0..6,
    );
}

/// Written, compacted and deleted, with payloads wholly and partly in the header page.
#[test]
fn packed_shards() {
    let first = crate::rig::PACKED.start;
    enumerate(
        &begin(&[
            Step::Put(first, 1, 2500),
            Step::PutTogether(first + 1, 2, 6700),
            Step::Put(first + 3, 1, 62_000),
            Step::Reopen,
            Step::Delete(first + 2, 2),
            Step::Maintenance,
        ]),
        0..3,
    );
}

#[test]
fn puts_at_the_same_time() {
    enumerate(
        &begin(&[Step::PutTogether(1, 4, 5000), Step::PutTogether(10, 3, BLOCK + 100)]),
        0..6,
    );
}

#[test]
fn long_trailers_and_aborts() {
    enumerate(
        &begin(&[Step::Abort(5), Step::PutLongTrailer(1), Step::Abort(6), Step::Put(2, 1, 10)]),
        0..4,
    );
}

#[test]
fn deletes() {
    enumerate(
        &begin(&[
            Step::Put(1, 3, 100),
            Step::Delete(1, 2),
            Step::Put(4, 1, 100),
            Step::Delete(3, 2),
            Step::Delete(1, 4),
        ]),
        0..6,
    );
}

#[test]
fn epochs() {
    enumerate(&begin(&[Step::Epoch(1), Step::Put(1, 1, 10), Step::Epoch(7)]), 0..8);
}

/// Segments fill, are sealed and followed by others, with marks in between.
#[test]
fn sealing_and_marks() {
    enumerate(
        &begin(&[
            Step::Put(1, 2, BLOCK),
            Step::Checkpoint,
            Step::Put(3, 2, BLOCK),
            Step::Delete(1, 1),
            Step::Checkpoint,
            Step::Put(5, 3, 100),
        ]),
        0..4,
    );
}

/// Most of a segment dies and is punched; the rest stays.
#[test]
fn punching() {
    enumerate(
        &begin(&[
            Step::Put(1, 3, BLOCK),
            Step::Put(4, 1, 30_000),
            Step::Put(5, 1, BLOCK),
            Step::Delete(1, 1),
            Step::Maintenance,
            Step::Delete(3, 1),
            Step::Maintenance,
        ]),
        0..4,
    );
}

/// Mostly dead segments are copied forward and go.
#[test]
fn compaction() {
    enumerate(
        &begin(&[
            Step::Put(1, 3, BLOCK),
            Step::Put(4, 2, 5000),
            Step::Put(6, 3, BLOCK),
            Step::Delete(1, 3),
            Step::Maintenance,
            Step::Put(9, 1, 100),
            Step::Delete(6, 3),
            Step::Maintenance,
        ]),
        0..4,
    );
}

/// As compaction, on a file system that can't punch: released segments are used again.
#[test]
fn compaction_and_reuse_without_punch() {
    enumerate_with(
        &begin(&[
            Step::Put(1, 3, BLOCK),
            Step::Put(4, 1, 5000),
            Step::Put(6, 3, BLOCK),
            Step::Delete(1, 3),
            Step::Maintenance,
            Step::Put(9, 4, BLOCK),
            Step::Delete(4, 3),
            Step::Maintenance,
            Step::Put(14, 2, BLOCK),
        ]),
        0..3,
        &settings(),
        SimDrive::forbid_punch,
    );
}

/// A shard is healed in place, deleted, and written again.
#[test]
fn rewriting() {
    enumerate(
        &begin(&[
            Step::Put(1, 2, BLOCK + 3),
            Step::Rewrite(1),
            Step::Delete(2, 1),
            Step::Rewrite(1),
            Step::Maintenance,
        ]),
        0..4,
    );
}

/// Restarts in between: segments of earlier lives are sealed as they are.
#[test]
fn restarts() {
    enumerate(
        &begin(&[
            Step::Put(1, 1, 100),
            Step::Reopen,
            Step::Put(2, 1, BLOCK),
            Step::Delete(1, 1),
            Step::Reopen,
            Step::Maintenance,
            Step::Put(3, 1, 100),
        ]),
        0..4,
    );
}

/// A second crash while the first is being recovered from.
#[test]
fn crash_during_recovery() {
    let steps = begin(&[
        Step::Put(1, 2, BLOCK),
        Step::PutTogether(3, 3, 20_000),
        Step::Delete(1, 1),
        Step::Abort(9),
    ]);
    for map_outcome in MAP_OUTCOMES {
        for cut in 0.. {
            let disk = SimDrive::new(CAPACITY);
            let kv = MemKv::with_crashes();
            // Without the close at its end.
            let known = boot(async {
                let mut known = Known::default();
                let mut drive = None;
                for step in &steps {
                    run_step(step, &disk, &kv, &settings(), &mut drive, &mut known).await.unwrap();
                }
                known
            });
            let disk = disk.crash(3);
            let kv = map_outcome.apply(&kv);
            disk.cut_power_at(cut);
            let reached = boot(async {
                if let Ok(drive) = open(&disk, &kv).await {
                    let _ = maintenance(&drive).await;
                }
                disk.is_off()
            });
            let disk = disk.crash(cut % 5);
            let kv = kv.crash();
            after_crash(known, disk, kv, &settings(), &|_| {});
            if !reached {
                break;
            }
        }
    }
}

/// A shard whose finish was cut short is found whole or not at all, and never blocks its name.
#[test]
fn an_interrupted_finish_can_be_repeated() {
    for cut in 0..60 {
        let disk = SimDrive::new(CAPACITY);
        let kv = MemKv::with_crashes();
        boot(async {
            format(&disk, &kv, &settings()).await.unwrap();
            let drive = open(&disk, &kv).await.unwrap();
            disk.cut_power_at(disk.ops() + cut);
            let bytes = contents(id(1), 3 * BLOCK);
            let trailer = trailer(id(1), &bytes);
            let _ = put_with(&drive, id(1), &bytes, Purpose::Client, trailer).await;
        });
        let disk = disk.crash(cut);
        let kv = kv.crash();
        boot(async {
            let drive = open(&disk, &kv).await.unwrap();
            put(&drive, id(1), 3 * BLOCK).await.unwrap();
            assert_here(&drive, id(1), 3 * BLOCK).await;
        });
    }
}
