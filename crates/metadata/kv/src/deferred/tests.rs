use super::*;
use crate::{MemKv, suite};
use std::sync::atomic::{AtomicBool, Ordering};

const F: Family = Family("f");

fn shortage() -> Error {
    Error::OutOfSpace { store: "test".into(), free_bytes: 0, floor_bytes: 1 }
}

/// A deferred store over `base`, which is writable once the flag is set.
fn deferred(base: &MemKv) -> (DeferredKv, Arc<AtomicBool>) {
    let has_room = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_room);
    let base: Arc<dyn Kv> = Arc::new(base.clone());
    let writable = Arc::clone(&base);
    let open = move || {
        if flag.load(Ordering::Relaxed) { Ok(Arc::clone(&writable)) } else { Err(shortage()) }
    };
    (DeferredKv::new(base, shortage(), Box::new(open)), has_room)
}

fn listed(rows: &dyn Rows, dir: Direction) -> String {
    let rows = rows.scan(Bound::Unbounded, Bound::Unbounded, dir).map(Result::unwrap);
    let texts = rows.map(|(key, value)| String::from_utf8([key, value].concat()).unwrap());
    texts.collect::<Vec<_>>().join(" ")
}

#[test]
fn passes_the_suite_before_and_after_there_is_room() {
    suite::run(&|| Arc::new(deferred(&MemKv::new()).0));
    suite::run(&|| {
        let (kv, has_room) = deferred(&MemKv::new());
        has_room.store(true, Ordering::Relaxed);
        kv.write_deferred().unwrap();
        Arc::new(kv)
    });
}

#[test]
fn writes_cover_the_stored_rows_and_reach_them_when_there_is_room() {
    let base = MemKv::new();
    let mut batch = WriteBatch::new();
    for key in ["a", "c", "e", "g", "i", "k"] {
        batch.put(F, key, "0");
    }
    base.write(batch, Durability::Synced).unwrap();
    let (kv, has_room) = deferred(&base);
    let rows = kv.rows(F);
    let mut batch = WriteBatch::new();
    batch.put(F, "b", "1");
    batch.put(F, "c", "1");
    batch.put(F, "f", "1");
    batch.delete_range(F, "e", "i");
    batch.put(F, "g", "1");
    batch.delete(F, "k");
    kv.write(batch, Durability::Synced).unwrap();
    assert_eq!(listed(&*rows, Direction::Forward), "a0 b1 c1 g1 i0");
    assert_eq!(listed(&*rows, Direction::Reverse), "i0 g1 c1 b1 a0");
    assert_eq!(rows.get(b"e"), Ok(None));
    assert_eq!(kv.check_space(), Err(shortage()));
    assert_eq!(kv.write_deferred(), Err(shortage()));
    assert_eq!(listed(&*base.rows(F), Direction::Forward), "a0 c0 e0 g0 i0 k0");

    has_room.store(true, Ordering::Relaxed);
    kv.write_deferred().unwrap();
    kv.check_space().unwrap();
    let mut batch = WriteBatch::new();
    batch.put(F, "z", "2");
    kv.write(batch, Durability::Synced).unwrap();
    assert_eq!(listed(&*base.rows(F), Direction::Forward), "a0 b1 c1 g1 i0 z2");
    assert_eq!(listed(&*rows, Direction::Forward), "a0 b1 c1 g1 i0 z2");
}

#[test]
fn what_waits_in_memory_is_bounded() {
    let (kv, _) = deferred(&MemKv::new());
    let mut batch = WriteBatch::new();
    batch.put(F, "k", vec![0; DEFERRED_BYTES_MAX / 2]);
    kv.write(batch.clone(), Durability::Buffered).unwrap();
    assert_eq!(kv.write(batch, Durability::Buffered), Err(shortage()));
}
