use super::model::Numbers;
use super::{A, B};
use crate::{Direction, Durability, Kv, WriteBatch};
use std::ops::Bound;
use std::sync::Arc;

/// A store that can end without a clean close.
pub trait Restart {
    fn kv(&self) -> Arc<dyn Kv>;

    /// Ends it as a killed process or a power cut would, and opens what is left.
    fn restart(&mut self);
}

/// Checks that what was reported durable is found after a restart, that buffered batches are lost
/// only from the end, and that no batch is found in part. `new` makes an empty store.
///
/// # Panics
/// When the store breaks the contract.
pub fn run_durability(new: &dyn Fn() -> Box<dyn Restart>) {
    synced_batches_survive(&mut *new());
    a_synced_batch_takes_earlier_ones_along(&mut *new());
    flush_makes_durable(&mut *new());
    for seed in 1..=6 {
        survivors_are_a_prefix(&mut *new(), seed);
    }
}

fn synced_batches_survive(store: &mut dyn Restart) {
    for n in 0..20 {
        write(&*store.kv(), n, Durability::Synced);
        if n % 5 == 0 {
            store.restart();
        }
        assert_eq!(last(&*store.kv()), Some(n));
    }
}

fn a_synced_batch_takes_earlier_ones_along(store: &mut dyn Restart) {
    for n in 0..10 {
        write(&*store.kv(), n, Durability::Buffered);
    }
    write(&*store.kv(), 10, Durability::Synced);
    store.restart();
    assert_eq!(last(&*store.kv()), Some(10));
}

fn flush_makes_durable(store: &mut dyn Restart) {
    for n in 0..10 {
        write(&*store.kv(), n, Durability::Buffered);
    }
    store.kv().flush().expect("flush");
    store.restart();
    assert_eq!(last(&*store.kv()), Some(9));
}

fn survivors_are_a_prefix(store: &mut dyn Restart, seed: u64) {
    let mut numbers = Numbers(seed);
    let mut next = 0;
    for _ in 0..8 {
        let mut durable = next;
        for _ in 0..numbers.below(12) {
            let durability = match numbers.below(4) {
                0 => Durability::Synced,
                _ => Durability::Buffered,
            };
            write(&*store.kv(), next, durability);
            next += 1;
            if durability == Durability::Synced {
                durable = next;
            }
        }
        store.restart();
        let found = last(&*store.kv()).map_or(0, |n| n + 1);
        assert!(found >= durable, "{found} found, {durable} were durable");
        assert!(found <= next, "{found} found, {next} were written");
        next = found;
    }
}

/// Batch `n` puts row `n` into two families and moves a mark.
fn write(kv: &dyn Kv, n: u32, durability: Durability) {
    let mut batch = WriteBatch::new();
    batch.put(A, [b"row".as_slice(), &n.to_be_bytes()].concat(), "v");
    batch.put(B, [b"row".as_slice(), &n.to_be_bytes()].concat(), "v");
    batch.put(A, "mark", n.to_be_bytes());
    kv.write(batch, durability).expect("write");
}

/// The last batch found, when exactly the batches up to it are there, each whole.
fn last(kv: &dyn Kv) -> Option<u32> {
    let rows = |family| {
        let rows = kv.rows(family);
        let scan = rows.scan(Bound::Included(b"row"), Bound::Excluded(b"rox"), Direction::Forward);
        let keys: Vec<Vec<u8>> = scan.map(|row| row.expect("row").0[3..].to_vec()).collect();
        keys
    };
    let mark = kv.rows(A).get(b"mark").expect("get");
    let mark = mark.map(|m| u32::from_be_bytes(m[..].try_into().expect("4 bytes")));
    let n_rows = mark.map_or(0, |n| n + 1);
    let expected: Vec<Vec<u8>> = (0..n_rows).map(|n| n.to_be_bytes().to_vec()).collect();
    assert_eq!(rows(A), expected);
    assert_eq!(rows(B), expected);
    mark
}
