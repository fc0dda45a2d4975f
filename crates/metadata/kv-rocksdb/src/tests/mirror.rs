//! The mirror over real RocksDB stores in directories.

use super::is_long;
use super::on_disk::{Damage, copy_tree, empty, files, image};
use crate::{RocksKv, RocksMemory, RocksOptions};
use crate::{RocksMirrorOptions, open_mirror};
use lakeport_kv::suite::{self, FAMILIES, Restart};
use lakeport_kv::{CopyState, MirrorOptions, MirrorReport, MirroredKv, Missing};
use lakeport_kv::{Direction, Durability, Error, Family, Kv, WriteBatch};
use parking_lot::Mutex;
use std::fs;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const F: Family = Family("f");
const G: Family = Family("g");

/// How long a test waits for something that takes a moment.
const TIMEOUT: Duration = Duration::from_secs(60);

fn options() -> RocksMirrorOptions {
    static MEMORY: OnceLock<RocksMemory> = OnceLock::new();
    RocksMirrorOptions {
        rocks: RocksOptions {
            memory: MEMORY.get_or_init(|| RocksMemory::new(8 << 20, 64 << 20)).clone(),
            free_floor_bytes: Some(0),
            ..RocksOptions::default()
        },
        mirror: MirrorOptions {
            initialize_if_blank: true,
            look_every: Duration::from_millis(20),
            ..MirrorOptions::default()
        },
        witness_dirs: Vec::new(),
    }
}

fn open_families(
    dirs: &[PathBuf],
    families: &[Family],
) -> Result<(MirroredKv, MirrorReport), Error> {
    open_mirror(dirs.to_vec(), families, options())
}

fn open(dirs: &[PathBuf]) -> Result<(MirroredKv, MirrorReport), Error> {
    open_families(dirs, &[F, G])
}

/// Directories on as many drives.
struct Drives {
    root: TempDir,
    dirs: Vec<PathBuf>,
}

impl Drives {
    fn new(n: usize) -> Self {
        let root = tempfile::tempdir().unwrap();
        let dirs: Vec<PathBuf> = (0..n).map(|n| root.path().join(format!("d{n}"))).collect();
        dirs.iter().for_each(|dir| fs::create_dir(dir).unwrap());
        Self { root, dirs }
    }

    /// What a kill at this moment would leave.
    fn killed(&self) -> Self {
        let root = image(self.root.path());
        let names = self.dirs.iter().map(|dir| dir.file_name().unwrap());
        let dirs = names.map(|name| root.path().join(name)).collect();
        Self { root, dirs }
    }
}

fn write(kv: &dyn Kv, n: u32) {
    let mut batch = WriteBatch::new();
    batch.put(F, n.to_be_bytes(), vec![n.to_le_bytes()[0]; 50]);
    batch.put(G, "number", n.to_be_bytes());
    kv.write(batch, Durability::Synced).unwrap();
}

/// Checks that exactly rows `0..n` are there.
fn check(kv: &dyn Kv, n: u32) {
    let rows = kv.rows(F);
    let scan = rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
    let keys: Vec<_> = scan.map(|row| row.unwrap().0).collect();
    let expected: Vec<_> = (0..n).map(|n| n.to_be_bytes().to_vec()).collect();
    assert_eq!(keys, expected);
    let number = kv.rows(G).get(b"number").unwrap();
    assert_eq!(number.as_deref(), n.checked_sub(1).map(u32::to_be_bytes).as_ref().map(|n| &n[..]));
}

fn wait_for_live(kv: &MirroredKv, n_live: usize) {
    let until = Instant::now() + TIMEOUT;
    while kv.report().n_live() < n_live {
        assert!(Instant::now() < until, "{:?}", kv.report());
        std::thread::yield_now();
    }
}

fn states(report: &MirrorReport) -> Vec<CopyState> {
    report.copies.iter().map(|copy| copy.state.clone()).collect()
}

#[test]
fn passes_the_suite() {
    let kept = Mutex::new(Vec::new());
    suite::run(&|| {
        let drives = Drives::new(2);
        let kv = open_families(&drives.dirs, &FAMILIES).unwrap().0;
        kept.lock().push(drives);
        Arc::new(kv)
    });
}

struct Killed {
    kv: Option<Arc<MirroredKv>>,
    drives: Drives,
}

impl Restart for Killed {
    fn kv(&self) -> Arc<dyn Kv> {
        self.kv.clone().unwrap()
    }

    fn restart(&mut self) {
        let left = self.drives.killed();
        self.kv = None;
        self.drives = left;
        let (kv, report) = open_families(&self.drives.dirs, &FAMILIES).unwrap();
        assert_eq!(report.n_live(), 2, "{report:?}");
        self.kv = Some(Arc::new(kv));
    }
}

#[test]
fn passes_the_durability_suite_when_killed() {
    suite::run_durability(&|| {
        let drives = Drives::new(2);
        let kv = open_families(&drives.dirs, &FAMILIES).unwrap().0;
        let kv = Some(Arc::new(kv));
        Box::new(Killed { kv, drives })
    });
}

#[test]
fn bootstrap_is_requested_for() {
    let drives = Drives::new(2);
    let not_requested = RocksMirrorOptions {
        mirror: MirrorOptions { initialize_if_blank: false, ..options().mirror },
        ..options()
    };
    let refused = open_mirror(drives.dirs.clone(), &[F, G], not_requested.clone());
    assert!(matches!(refused, Err(Error::NotFormatted { .. })));
    let (kv, report) = open(&drives.dirs).unwrap();
    assert!(report.bootstrapped);
    assert_eq!((report.generation, report.n_live()), (1, 2));
    write(&kv, 0);
    drop(kv);
    let (kv, report) = open_mirror(drives.dirs.clone(), &[F, G], not_requested).unwrap();
    assert!(!report.bootstrapped);
    check(&kv, 1);
    let twice = open(&drives.dirs);
    assert!(matches!(twice, Err(Error::InUse { .. })));
}

/// Each drive in turn is replaced by an empty one while the node is down, and filled again; in the
/// end no drive holds anything that was written before, but the store does.
#[test]
fn drives_replaced_one_after_the_other() {
    let drives = Drives::new(3);
    let mut n = 0;
    for round in 0..4 {
        let (kv, report) = open(&drives.dirs).unwrap();
        assert_eq!(report.n_live(), if round == 0 { 3 } else { 2 }, "{report:?}");
        check(&kv, n);
        wait_for_live(&kv, 3);
        for _ in 0..10 {
            write(&kv, n);
            n += 1;
        }
        drop(kv);
        empty(&drives.dirs[round % 3]);
    }
    let (kv, _) = open(&drives.dirs).unwrap();
    check(&kv, n);
}

/// A drive is pulled while the store runs without writes to notice, and an empty one put in.
#[test]
fn a_drive_replaced_while_open() {
    let drives = Drives::new(2);
    let kv = open(&drives.dirs).unwrap().0;
    write(&kv, 0);
    fs::remove_dir_all(&drives.dirs[0]).unwrap();
    // The copy is given up when its log can't be rolled, which large values make soon, or when its
    // directory is found gone.
    let until = Instant::now() + TIMEOUT;
    loop {
        let mut batch = WriteBatch::new();
        batch.put(G, b"fat", vec![1; 4 << 20]);
        kv.write(batch, Durability::Buffered).unwrap();
        if kv.report().n_live() < 2 {
            break;
        }
        assert!(Instant::now() < until);
    }
    write(&kv, 1);
    assert!(!kv.report().copies[0].state.is_live());
    fs::create_dir(&drives.dirs[0]).unwrap();
    wait_for_live(&kv, 2);
    drop(kv);
    fs::remove_dir_all(&drives.dirs[1]).unwrap();
    let (kv, report) = open(&drives.dirs).unwrap();
    assert!(matches!(report.copies[1].state, CopyState::Absent { .. }));
    assert!(kv.rows(G).get(b"fat").unwrap().is_some());
    let rows = kv.rows(F);
    let scan = rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
    assert_eq!(scan.count(), 2);
}

#[test]
fn an_old_copy_comes_back() {
    let drives = Drives::new(2);
    let kv = open(&drives.dirs).unwrap().0;
    write(&kv, 0);
    drop(kv);
    let old = image(&drives.dirs[0]);
    fs::remove_dir_all(&drives.dirs[0]).unwrap();
    let (kv, report) = open(&drives.dirs).unwrap();
    assert_eq!((report.generation, report.n_live()), (2, 1));
    write(&kv, 1);
    // Back while the store runs.
    fs::create_dir(&drives.dirs[0]).unwrap();
    copy_tree(old.path(), &drives.dirs[0]);
    wait_for_live(&kv, 2);
    drop(kv);
    // Back while it is down.
    empty(&drives.dirs[0]);
    let (kv, _) = open(&drives.dirs[1..]).unwrap();
    write(&kv, 2);
    drop(kv);
    copy_tree(old.path(), &drives.dirs[0]);
    let (kv, report) = open(&drives.dirs).unwrap();
    assert_eq!(states(&report)[0], CopyState::Stale { generation: 1 });
    check(&kv, 3);
    wait_for_live(&kv, 2);
    drop(kv);
    // The other one goes, and the one that was old is all there is.
    empty(&drives.dirs[1]);
    let (kv, _) = open(&drives.dirs).unwrap();
    check(&kv, 3);
}

/// A kill between the two copies' writes: one is some batches behind, and is brought forward.
#[test]
fn a_copy_that_is_behind_is_brought_forward() {
    let drives = Drives::new(2);
    let kv = open(&drives.dirs).unwrap().0;
    for n in 0..5 {
        write(&kv, n);
    }
    let behind = image(&drives.dirs[1]);
    for n in 5..12 {
        write(&kv, n);
    }
    let left = drives.killed();
    empty(&left.dirs[1]);
    copy_tree(behind.path(), &left.dirs[1]);
    drop(kv);
    let (kv, report) = open(&left.dirs).unwrap();
    let expected = [CopyState::Live, CopyState::CaughtUp { batches: 7 }];
    assert_eq!(states(&report), expected);
    assert_eq!(report.generation, 1);
    drop(kv);
    empty(&left.dirs[0]);
    let (kv, _) = open(&left.dirs).unwrap();
    check(&kv, 12);
}

/// One copy is damaged, in each file and in many places, after a clean close and after a kill: the
/// store opens with everything, and the damaged copy is made whole. With `LAKEPORT_LONG_TESTS` each
/// copy is damaged at each of these times, which takes minutes.
#[test]
fn damage_to_one_copy_costs_nothing() {
    let drives = Drives::new(2);
    let mut n = 0;
    for _ in 0..3 {
        let kv = open(&drives.dirs).unwrap().0;
        for _ in 0..10 {
            write(&kv, n);
            n += 1;
        }
    }
    let kv = open(&drives.dirs).unwrap().0;
    for _ in 0..10 {
        write(&kv, n);
        n += 1;
    }
    let killed = drives.killed();
    drop(kv);
    for (left, hurt) in [(killed, 0), (drives, 1)] {
        damage_each_file(&left, hurt, n);
        if is_long() {
            damage_each_file(&left, 1 - hurt, n);
        }
    }
}

fn damage_each_file(left: &Drives, hurt: usize, n: u32) {
    let dir = &left.dirs[hurt];
    for file in files(dir) {
        let name = file.strip_prefix(left.root.path()).unwrap();
        let part = name.to_string_lossy();
        if ["LOG", "OPTIONS", "IDENTITY", "LOCK"].iter().any(|skip| part.contains(skip)) {
            continue;
        }
        let len = fs::metadata(&file).unwrap().len();
        // Every fourth is still damage of each kind.
        for damage in Damage::all(len, 4).into_iter().step_by(if is_long() { 1 } else { 4 }) {
            let copy = left.killed();
            damage.apply(&copy.root.path().join(name));
            let (kv, report) = open(&copy.dirs)
                .unwrap_or_else(|error| panic!("{} {damage:?}: {error}", name.display()));
            assert!(report.copies[1 - hurt].state.is_live(), "{report:?}");
            check(&kv, n);
        }
    }
}

/// Without a readable pointer file a copy is still known to be ours by its witness file.
#[test]
fn a_copy_without_its_pointer_is_made_whole() {
    let drives = Drives::new(2);
    let kv = open(&drives.dirs).unwrap().0;
    write(&kv, 0);
    drop(kv);
    fs::remove_file(drives.dirs[0].join("store.lp")).unwrap();
    let (kv, report) = open(&drives.dirs).unwrap();
    assert!(matches!(report.copies[0].state, CopyState::Damaged { .. }));
    wait_for_live(&kv, 2);
    drop(kv);
    empty(&drives.dirs[1]);
    check(&open(&drives.dirs).unwrap().0, 1);
}

#[test]
fn a_store_that_is_no_copy_is_not_touched() {
    let drives = Drives::new(2);
    let kv = open(&drives.dirs).unwrap().0;
    write(&kv, 0);
    drop(kv);
    empty(&drives.dirs[0]);
    let plain = RocksKv::open(&drives.dirs[0], &[F], options().rocks).unwrap();
    let mut batch = WriteBatch::new();
    batch.put(F, "somebody's", "data");
    plain.write(batch, Durability::Synced).unwrap();
    drop(plain);
    let (kv, report) = open(&drives.dirs).unwrap();
    assert!(matches!(report.copies[0].state, CopyState::Refused { .. }));
    kv.maintain().unwrap();
    assert_eq!(kv.report().n_live(), 1);
    drop(kv);
    let plain = RocksKv::open(&drives.dirs[0], &[F], options().rocks).unwrap();
    assert!(plain.rows(F).get(b"somebody's").unwrap().is_some());
}

/// Strict opens name what is missing, and a witness on another drive speaks for a copy that is
/// gone.
#[test]
fn missing_copies() {
    let drives = Drives::new(3);
    let copies = &drives.dirs[..2];
    let witness = &drives.dirs[2];
    let with = |missing| RocksMirrorOptions {
        mirror: MirrorOptions { missing, ..options().mirror },
        witness_dirs: vec![witness.clone()],
        ..options()
    };
    let open = |dirs: &[PathBuf], missing| open_mirror(dirs.to_vec(), &[F, G], with(missing));
    let kv = open(copies, Missing::Refuse).unwrap().0;
    write(&kv, 0);
    drop(kv);
    let old = image(&copies[0]);
    let hide = |dir: &Path| fs::rename(dir, dir.with_extension("away")).unwrap();
    hide(&copies[0]);
    let refused = open(copies, Missing::Refuse);
    assert!(matches!(refused, Err(Error::CurrentCopyMissing { generation: 1, .. })));
    let kv = open(copies, Missing::AssumeLost).unwrap().0;
    write(&kv, 1);
    drop(kv);
    hide(&copies[1]);
    fs::create_dir(&copies[0]).unwrap();
    copy_tree(old.path(), &copies[0]);
    let refused = open(copies, Missing::AssumeLost);
    assert!(matches!(refused, Err(Error::CurrentCopyMissing { generation: 2, .. })));
}

/// An unmounted drive leaves an empty directory behind, and files that are open go on taking writes
/// that nobody will ever see again. Seen with a running server: it called such a copy live.
#[test]
fn a_directory_swapped_under_a_running_mirror_is_a_lost_copy() {
    let drives = Drives::new(3);
    let kv = open(&drives.dirs).unwrap().0;
    (0..10).for_each(|n| write(&kv, n));
    for dir in &drives.dirs[..2] {
        fs::rename(dir, dir.with_extension("away")).unwrap();
        fs::create_dir(dir).unwrap();
    }
    kv.look_now();
    let until = Instant::now() + TIMEOUT;
    while kv.report().generation == 1 {
        assert!(Instant::now() < until, "{:?}", kv.report());
        std::thread::yield_now();
    }
    wait_for_live(&kv, 3);
    (10..20).for_each(|n| write(&kv, n));
    drop(kv);
    // The new copies have everything, also what was written while they were being filled.
    let (kv, report) = open(&drives.dirs[..2]).unwrap();
    assert_eq!(report.n_live(), 2, "{report:?}");
    check(&kv, 20);
}

/// Drives filled up, the node was killed, and a copy is gone: the store opens, although it has to
/// write for that. It did not, and so nothing could be deleted.
#[test]
fn opens_where_space_is_short() {
    let drives = Drives::new(2);
    let kv = open(&drives.dirs).unwrap().0;
    write(&kv, 0);
    drop(kv);
    fs::remove_dir_all(&drives.dirs[0]).unwrap();
    let short = RocksMirrorOptions {
        rocks: RocksOptions { free_floor_bytes: Some(u64::MAX), ..options().rocks },
        ..options()
    };
    let (kv, report) = open_mirror(drives.dirs.clone(), &[F, G], short).unwrap();
    assert_eq!((report.generation, report.n_live()), (2, 1));
    kv.flush().unwrap();
    let refused = kv.check_room_to_grow();
    assert!(matches!(refused, Err(Error::OutOfSpace { .. })));
    write(&kv, 1);
    drop(kv);
    let (kv, _) = open(&drives.dirs).unwrap();
    check(&kv, 2);
}
