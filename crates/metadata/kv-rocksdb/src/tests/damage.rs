//! Damage to the files of a cleanly closed store: the acknowledged state or a refusal, for every
//! file, never an older state or one with holes.

use super::is_long;
use super::on_disk::{Damage, files, image};
use super::store_image::{batches_found, open, write};
use lakeport_kv::{Durability, Error};
use std::fs;
use std::path::Path;

/// A store with tables, an old log, a MANIFEST of several edits, and a log with batches.
fn worn_store(dir: &Path) -> u32 {
    let mut n = 0;
    for round in 0..4 {
        let kv = open(dir).unwrap();
        for _ in 0..20 + round {
            write(&kv, n, Durability::Synced);
            n += 1;
        }
    }
    n
}

#[test]
fn a_damaged_file_gives_the_right_state_or_a_refusal() {
    let dir = tempfile::tempdir().unwrap();
    let written = worn_store(dir.path());
    let mut refused_because_of = Vec::new();
    for file in files(dir.path()) {
        let len = fs::metadata(&file).unwrap().len();
        let name = file.strip_prefix(dir.path()).unwrap().to_owned();
        for damage in Damage::all(len, if is_long() { 12 } else { 3 }) {
            let hurt = image(dir.path());
            damage.apply(&hurt.path().join(&name));
            let found = open(hurt.path()).and_then(|kv| batches_found(&kv));
            match found {
                Ok(n) => assert_eq!(n, written, "{} {damage:?}", name.display()),
                Err(Error::Corrupt { .. }) => refused_because_of.push(name.display().to_string()),
                Err(error) => panic!("{} {damage:?}: {error}", name.display()),
            }
        }
    }
    // The test would prove little if nothing were found.
    for part in ["store.lp", "MANIFEST", "CURRENT", ".log", ".sst"] {
        let n = refused_because_of.iter().filter(|name| name.contains(part)).count();
        assert!(n > if is_long() { 10 } else { 3 }, "{part}: {n} refusals");
    }
}

#[test]
fn a_lost_database_is_not_an_empty_one() {
    let dir = tempfile::tempdir().unwrap();
    worn_store(dir.path());
    for entry in fs::read_dir(dir.path()).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            fs::remove_dir_all(path).unwrap();
        }
    }
    assert!(matches!(open(dir.path()), Err(Error::Corrupt { .. })));
}
