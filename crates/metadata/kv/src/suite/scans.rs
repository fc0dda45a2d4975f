use super::{A, B};
use crate::{Direction, Durability, Kv, Rows, WriteBatch};
use std::ops::Bound;

pub(super) fn scans_all_bounds_both_ways(kv: &dyn Kv) {
    let keys: [&[u8]; 5] = [b"a", b"b", b"ba", b"c", b"\xff"];
    let mut batch = WriteBatch::new();
    for key in keys {
        batch.put(A, key, key);
        batch.put(B, [key, b"other"].concat(), "v");
    }
    kv.write(batch, Durability::Synced).expect("write");
    let rows = kv.rows(A);
    let snapshot = kv.snapshot(A).expect("snapshot");
    let marks: [&[u8]; 8] = [b"", b"a", b"aa", b"b", b"bb", b"c", b"\xff", b"\xff\xff"];
    let bounds = || {
        let ends = marks.iter().flat_map(|m| [Bound::Included(*m), Bound::Excluded(*m)]);
        ends.chain([Bound::Unbounded])
    };
    for from in bounds() {
        for to in bounds() {
            let mut expected: Vec<&[u8]> =
                keys.into_iter().filter(|key| within(key, from, to)).collect();
            assert_eq!(scan(&*rows, from, to, Direction::Forward), expected);
            assert_eq!(scan(&*snapshot, from, to, Direction::Forward), expected);
            expected.reverse();
            assert_eq!(scan(&*rows, from, to, Direction::Reverse), expected);
            assert_eq!(scan(&*snapshot, from, to, Direction::Reverse), expected);
        }
    }
}

pub(super) fn scans_nothing_in_an_empty_range(kv: &dyn Kv) {
    let none: Vec<Vec<u8>> = Vec::new();
    let all = (Bound::Unbounded, Bound::Unbounded);
    let rows = kv.rows(A);
    assert_eq!(scan(&*rows, all.0, all.1, Direction::Forward), none);
    put(kv, "b");
    for direction in [Direction::Forward, Direction::Reverse] {
        let turned = (Bound::Included(&b"c"[..]), Bound::Included(&b"a"[..]));
        assert_eq!(scan(&*rows, turned.0, turned.1, direction), none);
        let point = (Bound::Excluded(&b"b"[..]), Bound::Excluded(&b"b"[..]));
        assert_eq!(scan(&*rows, point.0, point.1, direction), none);
    }
}

/// More rows than any implementation takes in one go.
pub(super) fn scans_many_rows(kv: &dyn Kv) {
    const N: u32 = 3000;
    let mut batch = WriteBatch::new();
    for n in 0..N {
        batch.put(A, n.to_be_bytes(), vec![0; 64]);
    }
    kv.write(batch, Durability::Synced).expect("write");
    let mut batch = WriteBatch::new();
    for n in (0..N).filter(|n| n % 3 != 0) {
        batch.delete(A, n.to_be_bytes());
    }
    kv.write(batch, Durability::Synced).expect("delete");
    let rows = kv.rows(A);
    let left: Vec<Vec<u8>> = (0..N).step_by(3).map(|n| n.to_be_bytes().to_vec()).collect();
    let all = (Bound::Unbounded, Bound::Unbounded);
    assert_eq!(scan(&*rows, all.0, all.1, Direction::Forward), left);
    let mut reversed = scan(&*rows, all.0, all.1, Direction::Reverse);
    reversed.reverse();
    assert_eq!(reversed, left);
}

pub(super) fn scan_is_of_the_moment_of_the_call(kv: &dyn Kv) {
    for n in 0..400_u32 {
        put(kv, n.to_be_bytes());
    }
    let rows = kv.rows(A);
    let scan = rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward);
    let mut batch = WriteBatch::new();
    batch.delete_range(A, 100_u32.to_be_bytes(), 300_u32.to_be_bytes());
    batch.put(A, 1000_u32.to_be_bytes(), "later");
    kv.write(batch, Durability::Buffered).expect("write");
    let rows: Vec<_> = scan.map(|row| row.expect("row")).collect();
    assert_eq!(rows.len(), 400);
}

fn within(key: &[u8], from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    let after = match from {
        Bound::Included(from) => key >= from,
        Bound::Excluded(from) => key > from,
        Bound::Unbounded => true,
    };
    let before = match to {
        Bound::Included(to) => key <= to,
        Bound::Excluded(to) => key < to,
        Bound::Unbounded => true,
    };
    after && before
}

fn scan(rows: &dyn Rows, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> Vec<Vec<u8>> {
    rows.scan(from, to, dir).map(|row| row.expect("row").0.to_vec()).collect()
}

fn put(kv: &dyn Kv, key: impl AsRef<[u8]>) {
    let mut batch = WriteBatch::new();
    batch.put(A, key, "v");
    kv.write(batch, Durability::Buffered).expect("write");
}
