//! Stores whose batches can be counted.

use crate::{RocksKv, RocksMemory, RocksOptions};
use lakeport_kv::{Direction, Durability, Error, Family, Kv, WriteBatch};
use std::ops::Bound;
use std::path::Path;
use std::sync::OnceLock;

pub(super) const F: Family = Family("f");
pub(super) const G: Family = Family("g");

/// Options with one memory for all tests of the process.
pub(super) fn options() -> RocksOptions {
    static MEMORY: OnceLock<RocksMemory> = OnceLock::new();
    RocksOptions {
        memory: MEMORY.get_or_init(|| RocksMemory::new(8 << 20, 64 << 20)).clone(),
        free_floor_bytes: Some(0),
        ..RocksOptions::default()
    }
}

pub(super) fn open(dir: &Path) -> Result<RocksKv, Error> {
    RocksKv::open(dir, &[F, G], options())
}

/// Batch `n` puts a row into each of two families and moves a mark.
pub(super) fn write(kv: &RocksKv, n: u32, durability: Durability) {
    let mut batch = WriteBatch::new();
    batch.put(F, n.to_be_bytes(), vec![n.to_le_bytes()[0]; 100]);
    batch.put(G, n.to_be_bytes(), vec![n.to_le_bytes()[0]; 10]);
    batch.put(G, b"mark", n.to_be_bytes());
    kv.write(batch, durability).unwrap();
}

/// How many batches are there, when exactly a prefix of them is, each whole.
pub(super) fn batches_found(kv: &RocksKv) -> Result<u32, Error> {
    let mark = kv.rows(G).get(b"mark")?;
    let n = mark.map_or(0, |m| u32::from_be_bytes(m[..].try_into().unwrap()) + 1);
    let count = |family| -> Result<u32, Error> {
        let rows = kv.rows(family);
        let scan = rows.scan(Bound::Unbounded, Bound::Excluded(b"mark"), Direction::Forward);
        let mut next = 0;
        for row in scan {
            let (key, value) = row?;
            assert_eq!(key[..], u32::to_be_bytes(next), "a hole");
            assert!(value.iter().all(|b| *b == next.to_le_bytes()[0]));
            next += 1;
        }
        Ok(next)
    };
    assert_eq!(count(F)?, n, "rows of the first family");
    assert_eq!(count(G)?, n, "rows of the second family");
    Ok(n)
}
