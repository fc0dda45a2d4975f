use super::FAMILIES;
use crate::{Direction, Durability, Family, Kv, Rows, WriteBatch};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

type Map = BTreeMap<(Family, Vec<u8>), Vec<u8>>;

/// Random batches against a map, with snapshots taken and compared on the way.
pub(super) fn agrees_with_a_map(kv: &dyn Kv, seed: u64) {
    let mut numbers = Numbers(seed);
    let mut map = Map::new();
    let mut held: Vec<(Arc<dyn Rows>, Family, Map)> = Vec::new();
    for _ in 0..120 {
        let batch = random_batch(&mut numbers, &mut map);
        let durability = match numbers.below(8) {
            0 => Durability::Synced,
            _ => Durability::Buffered,
        };
        kv.write(batch, durability).expect("write");
        if numbers.below(10) == 0 {
            let family = FAMILIES[numbers.below(FAMILIES.len())];
            let snapshot = kv.snapshot(family).expect("snapshot");
            held.push((snapshot, family, map.clone()));
        }
        if numbers.below(20) == 0 && !held.is_empty() {
            let (snapshot, family, then) = held.swap_remove(numbers.below(held.len()));
            check(&*snapshot, family, &then);
        }
    }
    for family in FAMILIES {
        check(&*kv.rows(family), family, &map);
    }
    for (snapshot, family, then) in held {
        check(&*snapshot, family, &then);
    }
}

fn random_batch(numbers: &mut Numbers, map: &mut Map) -> WriteBatch {
    let mut batch = WriteBatch::new();
    for _ in 0..numbers.below(6) {
        let family = FAMILIES[numbers.below(FAMILIES.len())];
        let key = numbers.key();
        match numbers.below(8) {
            0 => {
                let end = numbers.key();
                batch.delete_range(family, &key, &end);
                map.retain(|(f, k), _| *f != family || *k < key || *k >= end);
            }
            1 | 2 => {
                batch.delete(family, &key);
                map.remove(&(family, key));
            }
            _ => {
                let value = vec![7; numbers.below(200)];
                batch.put(family, &key, &value);
                map.insert((family, key), value);
            }
        }
    }
    batch
}

fn check(rows: &dyn Rows, family: Family, map: &Map) {
    let expected: Vec<(&[u8], &[u8])> = map
        .iter()
        .filter(|((f, _), _)| *f == family)
        .map(|((_, key), value)| (key.as_slice(), value.as_slice()))
        .collect();
    let scan = rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
    let found: Vec<_> = scan.map(|row| row.expect("row")).collect();
    let found: Vec<(&[u8], &[u8])> = found.iter().map(|(k, v)| (&k[..], &v[..])).collect();
    assert_eq!(found, expected);
    for (key, value) in expected {
        let got = rows.get(key).expect("get");
        assert_eq!(got.as_deref(), Some(value));
    }
}

/// The same numbers for the same seed (Marsaglia's xorshift).
pub(super) struct Numbers(pub(super) u64);

impl Numbers {
    pub(super) fn below(&mut self, n: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from((self.0 >> 33) % (n as u64)).expect("less than n")
    }

    /// Few different keys, so that they meet.
    fn key(&mut self) -> Vec<u8> {
        let len = 1 + self.below(2);
        (0..len).map(|_| b'a' + u8::try_from(self.below(6)).expect("small")).collect()
    }
}
