use super::{A, B};
use crate::{Durability, Error, Kv, MAX_BATCH_BYTES, WriteBatch};

pub(super) fn gets_what_was_put(kv: &dyn Kv) {
    let mut batch = WriteBatch::new();
    batch.put(A, "k", "v");
    kv.write(batch, Durability::Synced).expect("write");
    assert_eq!(get(kv, "k").as_deref(), Some(&b"v"[..]));
    assert_eq!(get(kv, "l"), None);
    let mut batch = WriteBatch::new();
    batch.put(A, "k", "w");
    kv.write(batch, Durability::Buffered).expect("overwrite");
    assert_eq!(get(kv, "k").as_deref(), Some(&b"w"[..]));
    let mut batch = WriteBatch::new();
    batch.delete(A, "k");
    batch.delete(A, "never-there");
    kv.write(batch, Durability::Synced).expect("delete");
    assert_eq!(get(kv, "k"), None);
}

pub(super) fn keeps_families_apart(kv: &dyn Kv) {
    let mut batch = WriteBatch::new();
    batch.put(A, "k", "in a");
    batch.put(B, "k", "in b");
    kv.write(batch, Durability::Synced).expect("write");
    let mut batch = WriteBatch::new();
    batch.delete(A, "k");
    kv.write(batch, Durability::Synced).expect("delete");
    assert_eq!(get(kv, "k"), None);
    let in_b = kv.rows(B).get(b"k").expect("get");
    assert_eq!(in_b.as_deref(), Some(&b"in b"[..]));
}

pub(super) fn applies_in_order_within_a_batch(kv: &dyn Kv) {
    let mut batch = WriteBatch::new();
    batch.put(A, "k", "1");
    batch.delete(A, "k");
    batch.put(A, "k", "2");
    batch.put(A, "gone", "1");
    batch.delete_range(A, "g", "h");
    batch.put(A, "ga", "after the range");
    kv.write(batch, Durability::Synced).expect("write");
    assert_eq!(get(kv, "k").as_deref(), Some(&b"2"[..]));
    assert_eq!(get(kv, "gone"), None);
    assert_eq!(get(kv, "ga").as_deref(), Some(&b"after the range"[..]));
}

pub(super) fn deletes_ranges(kv: &dyn Kv) {
    let mut batch = WriteBatch::new();
    for key in ["a", "b", "ba", "c", "d"] {
        batch.put(A, key, "v");
        batch.put(B, key, "v");
    }
    kv.write(batch, Durability::Synced).expect("write");
    let mut batch = WriteBatch::new();
    batch.delete_range(A, "b", "d");
    batch.delete_range(A, "z", "a");
    kv.write(batch, Durability::Synced).expect("delete");
    let left: Vec<bool> =
        ["a", "b", "ba", "c", "d"].iter().map(|key| get(kv, key).is_some()).collect();
    assert_eq!(left, [true, false, false, false, true]);
    assert!(kv.rows(B).get(b"c").expect("get").is_some());
}

pub(super) fn refuses_oversized_batches_whole(kv: &dyn Kv) {
    let mut batch = WriteBatch::new();
    batch.put(A, "small", "v");
    batch.put(A, "big", vec![0; MAX_BATCH_BYTES]);
    let refused = kv.write(batch, Durability::Buffered);
    assert!(matches!(refused, Err(Error::BatchTooLarge { .. })));
    assert_eq!(get(kv, "small"), None);
    let mut batch = WriteBatch::new();
    batch.put(A, "small", "v");
    kv.write(batch, Durability::Synced).expect("still serves");
}

pub(super) fn takes_empty_keys_values_and_batches(kv: &dyn Kv) {
    kv.write(WriteBatch::new(), Durability::Synced).expect("empty batch");
    kv.flush().expect("flush of nothing");
    let mut batch = WriteBatch::new();
    batch.put(A, "", "under the empty key");
    batch.put(A, "empty value", "");
    batch.put(A, [0xff; 40], [0; 3]);
    kv.write(batch, Durability::Synced).expect("write");
    assert_eq!(get(kv, "").as_deref(), Some(&b"under the empty key"[..]));
    assert_eq!(get(kv, "empty value").as_deref(), Some(&b""[..]));
    assert_eq!(get(kv, [0xff; 40]).as_deref(), Some(&[0u8; 3][..]));
}

fn get(kv: &dyn Kv, key: impl AsRef<[u8]>) -> Option<bytes::Bytes> {
    kv.rows(A).get(key.as_ref()).expect("get")
}
