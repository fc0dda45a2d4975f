use super::{A, B};
use crate::{Direction, Durability, Kv, WriteBatch};
use std::ops::Bound;
use std::sync::Arc;

pub(super) fn snapshot_stays(kv: &dyn Kv) {
    set(kv, "1");
    let first = kv.snapshot(A).expect("snapshot");
    set(kv, "2");
    let second = kv.snapshot(A).expect("snapshot");
    let mut batch = WriteBatch::new();
    batch.delete_range(A, "", "z");
    batch.put(A, "new", "v");
    kv.write(batch, Durability::Synced).expect("write");
    assert_eq!(first.get(b"k").expect("get").as_deref(), Some(&b"1"[..]));
    assert_eq!(second.get(b"k").expect("get").as_deref(), Some(&b"2"[..]));
    assert_eq!(second.get(b"new").expect("get"), None);
    drop(first);
    let rows = second.scan(Bound::Unbounded, Bound::Unbounded, Direction::Reverse);
    let rows: Vec<_> = rows.map(|row| row.expect("row")).collect();
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0].1, "2");
    assert_eq!(kv.rows(A).get(b"k").expect("get"), None);
}

pub(super) fn snapshot_outlives_the_handle(kv: Arc<dyn Kv>) {
    set(&*kv, "1");
    let snapshot = kv.snapshot(A).expect("snapshot");
    let rows = kv.rows(A);
    drop(kv);
    assert!(snapshot.get(b"k").expect("get").is_some());
    assert!(rows.get(b"k").expect("get").is_some());
}

pub(super) fn live_rows_see_later_writes(kv: &dyn Kv) {
    let rows = kv.rows(A);
    assert_eq!(rows.get(b"k").expect("get"), None);
    set(kv, "1");
    assert_eq!(rows.get(b"k").expect("get").as_deref(), Some(&b"1"[..]));
}

/// Writers put the same number under many keys of two families; a reader never sees two numbers
/// in one snapshot.
pub(super) fn batches_are_seen_whole(kv: Arc<dyn Kv>) {
    const KEYS: u8 = 40;
    let write = |kv: &dyn Kv, n: u32| {
        let mut batch = WriteBatch::new();
        for key in 0..KEYS {
            batch.put(A, [key], n.to_be_bytes());
            batch.put(B, [key], n.to_be_bytes());
        }
        kv.write(batch, Durability::Buffered).expect("write");
    };
    write(&*kv, 0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (1..300).for_each(|n| write(&*kv, n)));
        let mut looked = false;
        while !writer.is_finished() || !looked {
            looked = true;
            let snapshot = kv.snapshot(A).expect("snapshot");
            let rows = snapshot.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
            let values: Vec<_> = rows.map(|row| row.expect("row").1).collect();
            assert_eq!(values.len(), usize::from(KEYS));
            assert!(values.windows(2).all(|pair| pair[0] == pair[1]));
        }
    });
}

fn set(kv: &dyn Kv, value: &str) {
    let mut batch = WriteBatch::new();
    batch.put(A, "k", value);
    kv.write(batch, Durability::Buffered).expect("write");
}
