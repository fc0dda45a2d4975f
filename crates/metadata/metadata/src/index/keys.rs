//! Keys of the index rows, byte by byte as in `docs/internals/formats/index-rows.md`.
//!
//! All numbers are big endian, so that byte order is number order. Object keys hold no NUL, so a NUL
//! ends a key inside a longer row key and keeps the order of the keys.

use lakeport_types::WriteId;

/// First byte of a row's key.
pub(super) mod table {
    pub(crate) const GROUP: u8 = 0x01;
    pub(crate) const INCARNATION: u8 = 0x02;
    pub(crate) const PLACEMENT_FENCE: u8 = 0x03;
    pub(crate) const LOG_REVISION: u8 = 0x04;
    pub(crate) const BUCKET: u8 = 0x10;
    pub(crate) const BUCKET_DETAILS: u8 = 0x11;
    pub(crate) const DROPPED_BUCKET: u8 = 0x12;
    pub(crate) const BUCKET_USAGE: u8 = 0x13;
    pub(crate) const HOSTED: u8 = 0x14;
    pub(crate) const DIRTY: u8 = 0x15;
    pub(crate) const RETAINED_USAGE: u8 = 0x16;
    pub(crate) const RECOVERABLE_USAGE: u8 = 0x17;
    pub(crate) const REMOVAL: u8 = 0x18;
    pub(crate) const CURRENT: u8 = 0x20;
    pub(crate) const OLDER: u8 = 0x21;
    pub(crate) const NULL_AMONG_OLDER: u8 = 0x22;
    pub(crate) const RETAINED: u8 = 0x23;
    pub(crate) const RECOVERABLE: u8 = 0x24;
    pub(crate) const OVERWRITTEN: u8 = 0x25;
    pub(crate) const CHECKSUM: u8 = 0x26;
    pub(crate) const UPLOAD: u8 = 0x28;
    pub(crate) const PART: u8 = 0x29;
    pub(crate) const ADOPTED: u8 = 0x2a;
    pub(crate) const PART_SET: u8 = 0x2b;
    pub(crate) const RELEASED_SET: u8 = 0x2c;
    pub(crate) const RELEASING: u8 = 0x2d;
    pub(crate) const WRITE: u8 = 0x30;
    pub(crate) const REFERENCED: u8 = 0x31;
    pub(crate) const DEGRADED: u8 = 0x32;
    pub(crate) const GARBAGE: u8 = 0x33;
    pub(crate) const AT_RISK: u8 = 0x34;
    pub(crate) const HOLD: u8 = 0x38;
    pub(crate) const FOREIGN: u8 = 0x39;
    pub(crate) const OUTBOX: u8 = 0x3a;
    pub(crate) const REMEMBERED: u8 = 0x40;
    pub(crate) const FORGET: u8 = 0x41;
    pub(crate) const CHANGE: u8 = 0x50;
    pub(crate) const CURSORS: u8 = 0x51;
    pub(crate) const UNREPLICATED: u8 = 0x52;
    pub(crate) const RUN_MARKS: u8 = 0x53;
    pub(crate) const QUEUED: u8 = 0x58;
    pub(crate) const QUEUE_LENGTHS: u8 = 0x59;
}

pub(super) const UPLOAD_ID_LEN: usize = 16;
/// Bytes before the object key in rows of a bucket.
pub(super) const BUCKET_HEAD_LEN: usize = 9;

pub(super) type UploadId = [u8; UPLOAD_ID_LEN];

fn build(table: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|p| p.len()).sum::<usize>());
    key.push(table);
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

pub(super) fn group() -> Vec<u8> {
    vec![table::GROUP]
}

pub(super) fn change(number: u64) -> Vec<u8> {
    build(table::CHANGE, &[&number.to_be_bytes()])
}

pub(super) fn unreplicated(bucket_id: u64, key: &str, commit_order: u64) -> Vec<u8> {
    build(
        table::UNREPLICATED,
        &[&bucket_id.to_be_bytes(), &commit_order.to_be_bytes(), key.as_bytes()],
    )
}

pub(super) fn incarnation(incarnation: u64) -> Vec<u8> {
    build(table::INCARNATION, &[&incarnation.to_be_bytes()])
}

pub(super) fn placement_fence(placement_group: u32) -> Vec<u8> {
    build(table::PLACEMENT_FENCE, &[&placement_group.to_be_bytes()])
}

/// A row of a table that has one row per bucket, and the head of tables that have many.
pub(super) fn of_bucket(table: u8, bucket_id: u64) -> Vec<u8> {
    build(table, &[&bucket_id.to_be_bytes()])
}

pub(super) fn current(bucket_id: u64, key: &str) -> Vec<u8> {
    build(table::CURRENT, &[&bucket_id.to_be_bytes(), key.as_bytes()])
}

pub(super) fn older_of(bucket_id: u64, key: &str) -> Vec<u8> {
    versions_in(table::OLDER, bucket_id, key)
}

/// The prefix of a key's rows in a table that has one for each version.
pub(super) fn versions_in(table: u8, bucket_id: u64, key: &str) -> Vec<u8> {
    build(table, &[&bucket_id.to_be_bytes(), key.as_bytes(), &[0]])
}

/// From the key of a current or retained row. A current version is filed under the highest commit order.
pub(super) fn overwritten(row: &[u8]) -> Vec<u8> {
    let order: &[u8] = if row.first() == Some(&table::CURRENT) { &[0; 9] } else { &[] };
    build(table::OVERWRITTEN, &[&row[1..], order])
}

/// Newest first: the commit order is inverted.
pub(super) fn older(bucket_id: u64, key: &str, commit_order: u64) -> Vec<u8> {
    let mut row = older_of(bucket_id, key);
    row.extend_from_slice(&(!commit_order).to_be_bytes());
    row
}

/// Ordered as older versions are.
pub(super) fn retained(bucket_id: u64, key: &str, commit_order: u64) -> Vec<u8> {
    let mut row = older(bucket_id, key, commit_order);
    row[0] = table::RETAINED;
    row
}

/// A version that a recovery window retains.
pub(super) fn recoverable(bucket_id: u64, key: &str, commit_order: u64) -> Vec<u8> {
    let mut row = older(bucket_id, key, commit_order);
    row[0] = table::RECOVERABLE;
    row
}

/// The kept checksum of a deleted object.
pub(super) fn checksum(bucket_id: u64, key: &str, commit_order: u64) -> Vec<u8> {
    let mut row = older(bucket_id, key, commit_order);
    row[0] = table::CHECKSUM;
    row
}

/// Orders a bucket's recoverable rows by the time of their removal.
pub(super) fn removal(recoverable: &[u8], removed_ms: u64) -> Vec<u8> {
    let (head, rest) = recoverable.split_at(BUCKET_HEAD_LEN);
    build(table::REMOVAL, &[&head[1..], &removed_ms.to_be_bytes(), rest])
}

/// The inverse of [`removal`].
pub(super) fn parse_removal(row: &[u8]) -> Option<(Vec<u8>, u64)> {
    let (head, rest) = row.split_at_checked(BUCKET_HEAD_LEN)?;
    let (removed_ms, rest) = rest.split_first_chunk::<8>()?;
    Some((build(table::RECOVERABLE, &[&head[1..], rest]), u64::from_be_bytes(*removed_ms)))
}

/// Object key and commit order of an older or retained version's row, from what follows table and bucket.
pub(super) fn parse_older(rest: &[u8]) -> Option<(&[u8], u64)> {
    let at = rest.len().checked_sub(9)?;
    let inverted = u64::from_be_bytes(rest[at + 1..].try_into().ok()?);
    (rest[at] == 0).then_some((&rest[..at], !inverted))
}

pub(super) fn null_among_older(bucket_id: u64, key: &str) -> Vec<u8> {
    build(table::NULL_AMONG_OLDER, &[&bucket_id.to_be_bytes(), key.as_bytes()])
}

pub(super) fn upload(bucket_id: u64, key: &str, id: &UploadId) -> Vec<u8> {
    build(table::UPLOAD, &[&bucket_id.to_be_bytes(), key.as_bytes(), &[0], id])
}

/// Object key and upload id of an upload's row, from what follows table and bucket.
pub(super) fn parse_upload(rest: &[u8]) -> Option<(&[u8], UploadId)> {
    let at = rest.len().checked_sub(1 + UPLOAD_ID_LEN)?;
    let id = rest[at + 1..].try_into().ok()?;
    (rest[at] == 0).then_some((&rest[..at], id))
}

pub(super) fn parts_of(id: &UploadId) -> Vec<u8> {
    build(table::PART, &[id])
}

pub(super) fn part(id: &UploadId, number: u16) -> Vec<u8> {
    build(table::PART, &[id, &number.to_be_bytes()])
}

pub(super) fn adopted_of(id: &UploadId) -> Vec<u8> {
    build(table::ADOPTED, &[id])
}

/// Where the part that holds byte `end - 1` is found by one seek. The number tells an empty last
/// part from the one before it.
pub(super) fn adopted(id: &UploadId, end: u64, number: u16) -> Vec<u8> {
    build(table::ADOPTED, &[id, &end.to_be_bytes(), &number.to_be_bytes()])
}

/// End offset and number of an adopted part's row.
pub(super) fn parse_adopted(row: &[u8]) -> Option<(u64, u16)> {
    let rest: &[u8; 10] = row.get(1 + UPLOAD_ID_LEN..)?.try_into().ok()?;
    let end = u64::from_be_bytes(rest[..8].try_into().ok()?);
    Some((end, u16::from_be_bytes([rest[8], rest[9]])))
}

pub(super) fn part_set(id: &UploadId) -> Vec<u8> {
    build(table::PART_SET, &[id])
}

/// An upload or part set whose parts are still to be released.
pub(super) fn releasing(id: &UploadId) -> Vec<u8> {
    build(table::RELEASING, &[id])
}

pub(super) fn parse_releasing(row: &[u8]) -> Option<UploadId> {
    row.get(1..)?.try_into().ok()
}

pub(super) fn released_set(expires_ms: u64, id: &UploadId) -> Vec<u8> {
    build(table::RELEASED_SET, &[&expires_ms.to_be_bytes(), id])
}

pub(super) fn parse_released_set(row: &[u8]) -> Option<(u64, UploadId)> {
    let expires = u64::from_be_bytes(row.get(1..9)?.try_into().ok()?);
    Some((expires, row.get(9..)?.try_into().ok()?))
}

/// Head of a table's rows of one placement group.
pub(super) fn of_placement_group(table: u8, placement_group: u32) -> Vec<u8> {
    build(table, &[&placement_group.to_be_bytes()])
}

/// What the group knows of a write.
pub(super) fn write(write: &WriteId) -> Vec<u8> {
    build(table::WRITE, &[&write.to_bytes()])
}

/// A write in a table ordered by placement group.
pub(super) fn in_placement_group(table: u8, placement_group: u32, write: &WriteId) -> Vec<u8> {
    build(table, &[&placement_group.to_be_bytes(), &write.to_bytes()])
}

pub(super) fn parse_in_placement_group(row: &[u8]) -> Option<WriteId> {
    WriteId::from_bytes(row.get(5..)?)
}

/// A write that lacks shards, ordered by the number of shards that it can still lose.
pub(super) fn at_risk(write: &lakeport_proto::index::Striped) -> Vec<u8> {
    let spare = write.flushed.count_ones().saturating_sub(write.data);
    let class = [spare, write.placement_group, write.flushed].map(u32::to_be_bytes);
    build(table::AT_RISK, &[class.as_flattened(), &write.write_id])
}

/// A place in the garbage queue.
pub(super) fn garbage(queued_ms: u64, write: &WriteId) -> Vec<u8> {
    build(table::GARBAGE, &[&queued_ms.to_be_bytes(), &write.to_bytes()])
}

pub(super) fn parse_garbage(row: &[u8]) -> Option<(u64, WriteId)> {
    let queued_ms = u64::from_be_bytes(row.get(1..9)?.try_into().ok()?);
    Some((queued_ms, WriteId::from_bytes(row.get(9..)?)?))
}

/// The mark of a row that changed while its range is copied.
pub(super) fn dirty(bucket_id: u64, row: &[u8]) -> Vec<u8> {
    build(table::DIRTY, &[&bucket_id.to_be_bytes(), row])
}

/// Another group's hold on a write or part set of this one.
pub(super) fn hold(holder: u32, hold_id: u64, id: &[u8]) -> Vec<u8> {
    build(table::HOLD, &[&holder.to_be_bytes(), &hold_id.to_be_bytes(), id])
}

/// This group's holders of a write or part set of another one.
pub(super) fn foreign(id: &[u8]) -> Vec<u8> {
    build(table::FOREIGN, &[id])
}

pub(super) fn outbox(id: u64) -> Vec<u8> {
    build(table::OUTBOX, &[&id.to_be_bytes()])
}

pub(super) fn remembered(token: &[u8; 32]) -> Vec<u8> {
    build(table::REMEMBERED, &[token])
}

pub(super) fn forget(expires_ms: u64, token: &[u8; 32]) -> Vec<u8> {
    build(table::FORGET, &[&expires_ms.to_be_bytes(), token])
}

pub(super) fn parse_forget(row: &[u8]) -> Option<(u64, [u8; 32])> {
    let expires = u64::from_be_bytes(row.get(1..9)?.try_into().ok()?);
    Some((expires, row.get(9..)?.try_into().ok()?))
}

/// The first key after all keys that begin with `prefix`; `None` when there is none.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|b| *b != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn check_order(key_a: &str, number_a: u64, key_b: &str, number_b: u64) {
        // Older rows sort by key, then newest first.
        let expected = key_a.as_bytes().cmp(key_b.as_bytes()).then(number_b.cmp(&number_a));
        let row_a = older(7, key_a, number_a);
        let row_b = older(7, key_b, number_b);
        assert_eq!(row_a.cmp(&row_b), expected, "{key_a:?} {number_a}, {key_b:?} {number_b}");
        let rest = &row_a[BUCKET_HEAD_LEN..];
        assert_eq!(parse_older(rest), Some(((key_a, number_a).0.as_bytes(), (key_a, number_a).1)));
    }

    proptest! {
        #[test]
        fn older_rows_sort_by_key_then_newest_first(
            a in "[\u{1}-\u{3}a/é]{1,4}", b in "[\u{1}-\u{3}a/é]{1,4}", x: u64, y: u64,
        ) {
            check_order(&a, x, &b, y);
            check_order(&a, x, &a, y);
        }

        #[test]
        fn prefix_end_is_the_first_key_after(prefix: Vec<u8>, tail: Vec<u8>, other: Vec<u8>) {
            match prefix_end(&prefix) {
                Some(end) => {
                    let inside = [prefix.as_slice(), tail.as_slice()].concat();
                    prop_assert!(inside < end);
                    prop_assert_eq!(
                        other >= prefix && other < end,
                        other.starts_with(&prefix)
                    );
                }
                None => prop_assert!(prefix.iter().all(|b| *b == 0xff)),
            }
        }
    }

    #[test]
    fn uploads_and_adopted_parts_parse_back() {
        let id = [9; UPLOAD_ID_LEN];
        assert_eq!(
            parse_upload(&upload(1, "k/é", &id)[BUCKET_HEAD_LEN..]),
            Some(("k/é".as_bytes(), id))
        );
        assert_eq!(parse_adopted(&adopted(&id, 77, 3)), Some((77, 3)));
        assert_eq!(parse_forget(&forget(5, &[1; 32])), Some((5, [1; 32])));
        assert_eq!(parse_released_set(&released_set(5, &id)), Some((5, id)));
        assert_eq!(parse_older(b"short"), None);
        assert_eq!(parse_upload(b""), None);
    }
}
