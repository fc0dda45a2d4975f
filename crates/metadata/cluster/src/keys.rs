//! Where a group's rows lie in the node's key-value store.
//!
//! All groups of a node share three families. Every key begins with the group's prefix: one byte
//! for the plane, four for the number of the group, big endian, so that the rows of a group lie
//! together and in log order. Described byte by byte in `docs/internals/formats/raft-log.md`.

use lakeport_kv::Family;
use lakeport_metadata::Plane;
use lakeport_types::IndexGroupId;

pub(crate) const LOG: Family = Family("raft_log");
/// Votes, purge marks, commit marks of all groups, and the node's identity.
pub(crate) const META: Family = Family("raft_meta");
/// Rows of the state machines of all groups, and what was applied last.
pub(crate) const ROWS: Family = Family("group_rows");

/// The families that a store must be opened with.
pub const FAMILIES: [Family; 3] = [LOG, META, ROWS];

/// Bytes of a group's prefix.
pub(crate) const PREFIX_LEN: usize = 5;
/// Bytes in front of a state machine's own key: prefix and generation.
pub(crate) const ROW_PREFIX_LEN: usize = 9;

/// Key of the node's identity: shorter than any group's key.
pub(crate) const IDENTITY: &[u8] = &[0];
/// Key of the node's [`crate::StartRecord`].
pub(crate) const START: &[u8] = &[0, 1];
/// Key of the node's [`crate::RecoveryMark`].
pub(crate) const RECOVERED: &[u8] = &[0, 2];
/// Prefix of each drive's [`crate::DriveStamp`].
pub(crate) const DRIVE_STAMP: &[u8] = &[0, 3];

const CONTROL: u8 = 1;
const INDEX: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetaTag {
    Vote = 1,
    Purged = 2,
    Committed = 3,
}

pub(crate) fn plane_parts(plane: Plane) -> (u8, u32) {
    match plane {
        Plane::Control => (CONTROL, 0),
        Plane::Index(group) => (INDEX, group.0),
    }
}

/// The reverse of [`plane_parts`]; `None` for a plane of a newer version.
pub(crate) fn plane_from_parts(plane: u8, number: u32) -> Option<Plane> {
    match (plane, number) {
        (CONTROL, 0) => Some(Plane::Control),
        (INDEX, n) => Some(Plane::Index(IndexGroupId(n))),
        _ => None,
    }
}

/// The first bytes of all keys of a group.
pub(crate) fn prefix(plane: Plane) -> [u8; PREFIX_LEN] {
    let (byte, number) = plane_parts(plane);
    let mut out = [0; PREFIX_LEN];
    out[0] = byte;
    out[1..].copy_from_slice(&number.to_be_bytes());
    out
}

/// The group that a key belongs to, and what follows its prefix; `None` for a key of no group.
pub(crate) fn split(key: &[u8]) -> Option<(Plane, &[u8])> {
    let (prefix, rest) = key.split_first_chunk::<PREFIX_LEN>()?;
    let [plane, number @ ..] = *prefix;
    let plane = plane_from_parts(plane, u32::from_be_bytes(number))?;
    Some((plane, rest))
}

pub(crate) fn log(plane: Plane, index: u64) -> [u8; PREFIX_LEN + 8] {
    let mut out = [0; PREFIX_LEN + 8];
    out[..PREFIX_LEN].copy_from_slice(&prefix(plane));
    out[PREFIX_LEN..].copy_from_slice(&index.to_be_bytes());
    out
}

/// The index in a key of [`LOG`]; `None` when it is none.
pub(crate) fn log_index(key: &[u8]) -> Option<u64> {
    let bytes = key.get(PREFIX_LEN..)?.try_into().ok()?;
    Some(u64::from_be_bytes(bytes))
}

pub(crate) fn meta(plane: Plane, tag: MetaTag) -> [u8; PREFIX_LEN + 1] {
    let mut out = [0; PREFIX_LEN + 1];
    out[..PREFIX_LEN].copy_from_slice(&prefix(plane));
    out[PREFIX_LEN] = tag as u8;
    out
}

/// Key in [`ROWS`] of what a group applied last. It sorts before the group's own rows.
pub(crate) fn applied(plane: Plane) -> [u8; PREFIX_LEN] {
    prefix(plane)
}

/// What precedes the state machine's key in [`ROWS`]. A snapshot that is being received is written
/// under the next generation, beside the rows in use.
pub(crate) fn rows(plane: Plane, generation: u32) -> [u8; ROW_PREFIX_LEN] {
    let mut out = [0; ROW_PREFIX_LEN];
    out[..PREFIX_LEN].copy_from_slice(&prefix(plane));
    out[PREFIX_LEN..].copy_from_slice(&generation.to_be_bytes());
    out
}

/// The smallest key behind all keys that begin with `prefix`; `None` when there is none.
pub(crate) fn after(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|b| *b != u8::MAX)?;
    let mut out = prefix[..=last].to_vec();
    out[last] += 1;
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planes_keep_apart() {
        let planes = [
            Plane::Control,
            Plane::Index(IndexGroupId(0)),
            Plane::Index(IndexGroupId(255)),
            Plane::Index(IndexGroupId(u32::MAX)),
        ];
        for pair in planes.windows(2) {
            let end = after(&prefix(pair[0])).unwrap();
            assert!(end.as_slice() <= &prefix(pair[1])[..]);
        }
        for plane in planes {
            let (byte, number) = plane_parts(plane);
            assert_eq!(plane_from_parts(byte, number), Some(plane));
            assert_eq!(log_index(&log(plane, 77)), Some(77));
            assert_eq!(split(&applied(plane)), Some((plane, &[][..])));
            assert!(applied(plane).as_slice() < &rows(plane, 0)[..]);
        }
        assert_eq!(plane_from_parts(3, 1), None);
        assert_eq!(after(&[255, 255]), None);
        assert_eq!(after(&[1, 255]), Some(vec![2]));
    }
}
