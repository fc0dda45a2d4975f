//! Power cuts: what was flushed is there, what was not is there as a prefix or not at all, and the
//! store opens without anybody's help.

use super::is_long;
use super::on_disk::{files, image, newest_log};
use super::store_image::{batches_found, open, write};
use crate::RocksKv;
use lakeport_kv::{Durability, Family, Kv, WriteBatch};
use std::fs;
use std::path::{Path, PathBuf};

const SECTOR: usize = 512;
const SYNCED: u32 = 20;
const BUFFERED: u32 = 20;

/// A running store, and its log as it was at the last flush and as it is with later batches.
struct Running {
    image: tempfile::TempDir,
    log: PathBuf,
    flushed: Vec<u8>,
    written: Vec<u8>,
}

fn run(dir: &Path, kv: &RocksKv) -> Running {
    for n in 0..SYNCED {
        write(kv, n, Durability::Synced);
    }
    let log = newest_log(dir);
    let flushed = fs::read(&log).unwrap();
    for n in SYNCED..SYNCED + BUFFERED {
        write(kv, n, Durability::Buffered);
    }
    assert_eq!(newest_log(dir), log, "the log changed under the test");
    let written = fs::read(&log).unwrap();
    let image = image(dir);
    drop_old_logs(image.path());
    Running { image, log: log.strip_prefix(dir).unwrap().to_owned(), flushed, written }
}

/// Logs that wait to be recycled are large and of no use to recovery.
fn drop_old_logs(dir: &Path) {
    let newest = newest_log(dir);
    for path in files(dir) {
        if path != newest && path.extension().is_some_and(|ext| ext == "log") {
            fs::remove_file(path).unwrap();
        }
    }
}

fn check(running: &Running, log: &[u8], what: &str) {
    let left = image(running.image.path());
    fs::write(left.path().join(&running.log), log).unwrap();
    let kv = open(left.path()).unwrap_or_else(|error| panic!("{what}: {error}"));
    let found = batches_found(&kv).unwrap();
    assert!(found >= SYNCED, "{what}: {found} found");
    // Goes on, and what is written now survives another kill.
    write(&kv, found, Durability::Synced);
    let left = image(left.path());
    drop(kv);
    assert_eq!(batches_found(&open(left.path()).unwrap()), Ok(found + 1));
}

#[test]
fn a_log_cut_anywhere_behind_the_flush() {
    let dir = tempfile::tempdir().unwrap();
    let kv = open(dir.path()).unwrap();
    let running = run(dir.path(), &kv);
    let from = running.flushed.len();
    let to = running.written.len();
    assert!(to > from + 2000, "buffered batches reach the file");
    for len in (from..=to).step_by(if is_long() { 23 } else { 131 }) {
        check(&running, &running.written[..len], &format!("cut at {len}"));
        let mut zeroed = running.written[..len].to_vec();
        zeroed.resize(to, 0);
        check(&running, &zeroed, &format!("zeroes from {len}"));
    }
}

#[test]
fn sectors_behind_the_flush_written_in_any_order() {
    let dir = tempfile::tempdir().unwrap();
    let kv = open(dir.path()).unwrap();
    let running = run(dir.path(), &kv);
    check_sector_mixes(&running);
}

/// A recycled log holds whole, valid records of its earlier life behind the new ones.
#[test]
fn sectors_of_a_recycled_log_written_in_any_order() {
    const BULK: Family = Family("g");
    let dir = tempfile::tempdir().unwrap();
    let kv = open(dir.path()).unwrap();
    while !newest_is_recycled(dir.path()) {
        let mut batch = WriteBatch::new();
        batch.put(BULK, b"\xff bulk", vec![3; 1 << 20]);
        kv.write(batch, Durability::Synced).unwrap();
    }
    let running = run(dir.path(), &kv);
    assert_eq!(running.flushed.len(), running.written.len());
    check_sector_mixes(&running);
}

/// The file is longer than what can have been written since it got its name.
fn newest_is_recycled(dir: &Path) -> bool {
    let len = fs::metadata(newest_log(dir)).unwrap().len();
    let others =
        files(dir).into_iter().filter(|path| path.extension().is_some_and(|ext| ext == "log"));
    len > 8 << 20 && others.count() > 1 && {
        // The number of the log in a recyclable record's header stays behind in the old part.
        let bytes = fs::read(newest_log(dir)).unwrap();
        let number = |at: usize| u32::from_le_bytes(bytes[at + 7..at + 11].try_into().unwrap());
        let last_block = bytes.len() / 32768 * 32768;
        number(0) != number(last_block)
    }
}

fn check_sector_mixes(running: &Running) {
    let mut old = running.flushed.clone();
    old.resize(running.written.len(), 0);
    let changed: Vec<usize> = (0..old.len() / SECTOR + 1)
        .filter(|s| sector(&old, *s) != sector(&running.written, *s))
        .collect();
    assert!(changed.len() > 4);
    let mut seed = 1_u64;
    for round in 0..if is_long() { 40 } else { 10 } {
        seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        let mut log = old.clone();
        for (n, s) in changed.iter().enumerate() {
            if seed >> (n % 64) & 1 == 1 {
                let range = s * SECTOR..((s + 1) * SECTOR).min(log.len());
                log[range.clone()].copy_from_slice(&running.written[range]);
            }
        }
        check(running, &log, &format!("mix {round}"));
    }
}

fn sector(bytes: &[u8], n: usize) -> &[u8] {
    &bytes[n * SECTOR..((n + 1) * SECTOR).min(bytes.len())]
}

/// A record that was flushed is damaged, and a later record vouches for it: refused, at this open
/// and at the next, though the first one consumed the log.
#[test]
fn damage_under_the_flush_is_refused_and_stays_refused() {
    let dir = tempfile::tempdir().unwrap();
    let kv = open(dir.path()).unwrap();
    let running = run(dir.path(), &kv);
    let mut refusals = 0;
    for at in (0..running.flushed.len()).step_by(97) {
        let left = image(running.image.path());
        let mut log = running.written.clone();
        log[at] ^= 0x40;
        fs::write(left.path().join(&running.log), log).unwrap();
        for _ in 0..2 {
            match open(left.path()) {
                Err(error) => {
                    assert!(matches!(error, lakeport_kv::Error::Corrupt { .. }), "{error}");
                    refusals += 1;
                }
                // The bit may lie in the last flushed record.
                Ok(kv) => assert!(batches_found(&kv).unwrap() >= SYNCED - 1, "flip at {at}"),
            }
        }
    }
    assert!(refusals > 50, "{refusals} refusals");
}
