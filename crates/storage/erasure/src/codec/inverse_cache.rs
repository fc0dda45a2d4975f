use super::matrix::Square;
use parking_lot::Mutex;
use std::sync::Arc;

/// Inverses kept. A dead drive gives one pattern per geometry, and two dead drives a few; an inversion
/// takes about as long as coding 64 KiB, so it is worth a look-up but no more.
const MAX_ENTRIES: usize = 32;

/// Decoding matrices by the set of shards they decode from, replaced in turn.
#[derive(Default)]
pub(super) struct InverseCache {
    entries: Mutex<Entries>,
}

#[derive(Default)]
struct Entries {
    by_mask: Vec<(u16, Arc<Square>)>,
    next: usize,
}

impl InverseCache {
    /// The matrix for the shards in `mask`, made outside the lock when it isn't there.
    pub(super) fn get_or_insert(&self, mask: u16, make: impl FnOnce() -> Square) -> Arc<Square> {
        if let Some(found) = self.lookup(mask) {
            return found;
        }
        let made = Arc::new(make());
        let mut entries = self.entries.lock();
        let entry = (mask, Arc::clone(&made));
        if entries.by_mask.len() < MAX_ENTRIES {
            entries.by_mask.push(entry);
        } else {
            let at = entries.next;
            entries.by_mask[at] = entry;
            entries.next = (at + 1) % MAX_ENTRIES;
        }
        made
    }

    fn lookup(&self, mask: u16) -> Option<Arc<Square>> {
        let entries = self.entries.lock();
        let found = entries.by_mask.iter().find(|(key, _)| *key == mask);
        found.map(|(_, matrix)| Arc::clone(matrix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::matrix::unit_row;

    #[test]
    fn stays_bounded_and_right() {
        let cache = InverseCache::default();
        let matrix = |mask: u16| Square::new([unit_row(usize::from(mask % 16))].into_iter());
        for round in 0..3 {
            for mask in 0..100u16 {
                let got = cache.get_or_insert(mask, || matrix(mask));
                assert_eq!(*got, matrix(mask), "round {round}");
            }
        }
        assert_eq!(cache.entries.lock().by_mask.len(), MAX_ENTRIES);
        let kept = cache.get_or_insert(99, || unreachable!("the last one is kept"));
        assert_eq!(*kept, matrix(99));
    }
}
