use super::versions::Versions;
use super::*;
use crate::suite::{self, Restart};
use crate::{Durability, Error, Family, Kv, WriteBatch};
use proptest::prelude::*;
use std::sync::Arc;

const F: Family = Family("f");

#[test]
fn passes_the_suite() {
    suite::run(&|| Arc::new(MemKv::new()));
    suite::run(&|| Arc::new(MemKv::with_crashes()));
}

struct Crashing {
    kv: MemKv,
    /// How much of the buffered batches a crash leaves: the nth part.
    keeps: usize,
}

impl Restart for Crashing {
    fn kv(&self) -> Arc<dyn Kv> {
        Arc::new(self.kv.clone())
    }

    fn restart(&mut self) {
        let kept = self.kv.n_buffered() / self.keeps;
        self.kv = self.kv.crash_keeping(kept);
    }
}

#[test]
fn passes_the_durability_suite() {
    for keeps in [1, 2, usize::MAX] {
        suite::run_durability(&|| {
            let kv = MemKv::with_crashes();
            Box::new(Crashing { kv, keeps })
        });
    }
}

#[test]
fn a_crashed_store_refuses_everything() {
    let kv = MemKv::with_crashes();
    let rows = kv.rows(F);
    let snapshot = kv.snapshot(F).unwrap();
    kv.crash();
    assert!(matches!(rows.get(b"k"), Err(Error::Failed { .. })));
    assert!(matches!(snapshot.get(b"k"), Err(Error::Failed { .. })));
    assert!(matches!(kv.snapshot(F), Err(Error::Failed { .. })));
    let write = kv.write(WriteBatch::new(), Durability::Synced);
    assert!(matches!(write, Err(Error::Failed { .. })));
    assert!(kv.flush().unwrap_err().is_final());
}

/// A store that is written for ever under coming and going snapshots must not grow.
#[test]
fn versions_go_when_no_snapshot_needs_them() {
    let mut versions = Versions::default();
    let mut pins = Vec::new();
    for n in 0..100_u32 {
        let mut batch = WriteBatch::new();
        batch.put(F, "k", n.to_be_bytes());
        batch.put(F, n.to_be_bytes(), "v");
        batch.delete(F, n.to_be_bytes());
        versions.apply(&batch);
        if n % 10 == 3 {
            pins.push(versions.pin());
        }
        if n % 17 == 5 {
            versions.release(pins.swap_remove(0));
        }
    }
    for pin in pins.drain(..) {
        versions.release(pin);
    }
    assert_eq!(versions.held(), 1);
}

proptest! {
    #[test]
    fn a_pinned_version_stays_and_nothing_else(writes in proptest::collection::vec((0u8..4, any::<bool>(), any::<bool>()), 1..60)) {
        let mut versions = Versions::default();
        let mut pins: Vec<(u64, [Option<u8>; 4])> = Vec::new();
        let mut now = [None; 4];
        for (n, (key, put, pin)) in writes.into_iter().enumerate() {
            let n = n.to_le_bytes()[0];
            let mut batch = WriteBatch::new();
            if put {
                batch.put(F, [key], [n]);
            } else {
                batch.delete(F, [key]);
            }
            now[usize::from(key)] = put.then_some(n);
            versions.apply(&batch);
            if pin {
                pins.push((versions.pin(), now));
            } else if n.is_multiple_of(3) && !pins.is_empty() {
                let (pin, _) = pins.swap_remove(usize::from(n) % pins.len());
                versions.release(pin);
            }
            for (pin, then) in &pins {
                for key in 0..4u8 {
                    let found = versions.get(F, &[key], *pin).map(|v| v[0]);
                    prop_assert_eq!(found, then[usize::from(key)]);
                }
            }
        }
        for (pin, _) in pins {
            versions.release(pin);
        }
        prop_assert_eq!(versions.held(), now.iter().flatten().count());
    }
}
