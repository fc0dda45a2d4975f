//! What the rows of a node's metadata store say of its groups, for who checks a cluster from outside: the
//! simulation holds them against one another after every write.

use crate::format::{Applied, FormatError, decode_entry, decode_log_id, decode_vote, encode_entry};
use crate::keys::{self, MetaTag};
use crate::types::{LogId, Payload, Vote};
use bytes::Bytes;
use lakeport_kv::Family;
use lakeport_metadata::Plane;
use lakeport_types::TimestampMs;
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredRow {
    /// Who this node is. Belongs to no group.
    Identity,
    Vote(Plane, Vote),
    Entry(Plane, LoggedEntry),
    /// The last entry taken away at the beginning of a log.
    Purged(Plane, LogId),
    /// The last entry known to be committed.
    Committed(Plane, LogId),
    /// How far a state machine has come.
    Applied(Plane, AppliedMark),
    /// A row of a state machine; which generation of its rows, and its key.
    State(Plane, u32, Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedEntry {
    pub id: LogId,
    /// All of it, in the same bytes on every node.
    pub content: Vec<u8>,
    /// Who votes from here on, when it says so: two sets while the votes change.
    pub voters: Option<Vec<BTreeSet<u64>>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedMark {
    /// The last entry applied whole.
    pub upto: Option<LogId>,
    /// Commands of the next entry that are applied too.
    pub commands_of_next: u32,
    /// Which generation of rows is in use.
    pub generation: u32,
    /// The stamp of the last command.
    pub stamp: TimestampMs,
}

impl StoredRow {
    /// Reads a row of one of [`crate::FAMILIES`].
    pub fn read(family: Family, key: &Bytes, value: &Bytes) -> Result<Self, FormatError> {
        if family == keys::META && key == keys::IDENTITY {
            return Ok(Self::Identity);
        }
        let misplaced = FormatError::Malformed { what: "row", field: "key" };
        let (plane, rest) = keys::split(key).ok_or_else(|| misplaced.clone())?;
        let mark = |tag| decode_log_id(plane, tag, value);
        match (family, rest) {
            (keys::LOG, _) => {
                let index = keys::log_index(key).ok_or(misplaced)?;
                let entry = decode_entry(plane, index, value)?.entry;
                // Without this node's own count of bytes.
                let (content, _) = encode_entry(plane, &entry, 0);
                let voters = match &entry.payload {
                    Payload::Membership(members) => Some(members.get_joint_config().clone()),
                    Payload::Blank | Payload::Normal(_) => None,
                };
                let id = entry.log_id;
                let entry = LoggedEntry { id, content, voters };
                Ok(Self::Entry(plane, entry))
            }
            (keys::META, [tag]) => match *tag {
                t if t == MetaTag::Vote as u8 => Ok(Self::Vote(plane, decode_vote(plane, value)?)),
                t if t == MetaTag::Purged as u8 => Ok(Self::Purged(plane, mark(MetaTag::Purged)?)),
                t if t == MetaTag::Committed as u8 => {
                    Ok(Self::Committed(plane, mark(MetaTag::Committed)?))
                }
                _ => Err(misplaced),
            },
            (keys::ROWS, []) => {
                let applied = Applied::decode(plane, value)?;
                let mark = AppliedMark {
                    upto: applied.log_id,
                    commands_of_next: applied.commands_of_next,
                    generation: applied.generation,
                    stamp: applied.stamp,
                };
                Ok(Self::Applied(plane, mark))
            }
            (keys::ROWS, rest) => {
                let generation = rest.first_chunk().ok_or(misplaced)?;
                let key = key.slice(keys::ROW_PREFIX_LEN..);
                Ok(Self::State(plane, u32::from_be_bytes(*generation), key))
            }
            _ => Err(misplaced),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Entry, LeaderId};
    use lakeport_types::IndexGroupId;

    const PLANE: Plane = Plane::Index(IndexGroupId(3));

    fn check(family: Family, key: &[u8], value: Vec<u8>, expected: StoredRow) {
        let key = Bytes::copy_from_slice(key);
        let read = StoredRow::read(family, &key, &Bytes::from(value));
        assert_eq!(read, Ok(expected));
    }

    #[test]
    fn rows_are_what_was_written() {
        let leader_id = LeaderId { term: 2, node_id: 1 };
        let id = LogId::new(leader_id, 7);
        let blank = Entry { log_id: id, payload: Payload::Blank };
        let content = encode_entry(PLANE, &blank, 0).0;
        let counted = encode_entry(PLANE, &blank, 1000).0;
        let entry = LoggedEntry { id, content, voters: None };
        let entry = StoredRow::Entry(PLANE, entry);
        check(keys::LOG, &keys::log(PLANE, 7), counted, entry);
        let vote = Vote { leader_id, committed: false };
        let row = crate::format::encode_vote(PLANE, &vote);
        let key = keys::meta(PLANE, MetaTag::Vote);
        check(keys::META, &key, row, StoredRow::Vote(PLANE, vote));
        let applied = Applied { log_id: Some(id), generation: 4, ..Applied::default() };
        let mark = AppliedMark { upto: Some(id), generation: 4, ..AppliedMark::default() };
        let row = applied.encode(PLANE);
        let key = keys::applied(PLANE);
        check(keys::ROWS, &key, row, StoredRow::Applied(PLANE, mark));
        let key = [&keys::rows(PLANE, 4)[..], b"k"].concat();
        let state = StoredRow::State(PLANE, 4, Bytes::from_static(b"k"));
        check(keys::ROWS, &key, b"v".to_vec(), state);
    }
}
