use super::membership::{decode_membership, encode_membership};
use super::{Decoder, Encoder, FormatError};
use crate::types::{BATCH_BYTES_MAX, CommandBatch, Entry, Payload};
use bytes::Bytes;
use lakeport_metadata::Plane;

const WHAT: &str = "log entry";
const MAGIC: [u8; 4] = *b"LKRE";
const VERSION: u8 = 1;

const BLANK: u8 = 0;
const COMMANDS: u8 = 1;
const MEMBERSHIP: u8 = 2;

#[derive(Clone, Debug)]
pub(crate) struct StoredEntry {
    pub(crate) entry: Entry,
    /// About how many bytes all entries of the group's log take up to and including this one, since
    /// the log was begun: the difference of two tells how much lies between them. This node's own
    /// count, not replicated.
    pub(crate) log_bytes: u64,
}

/// Encodes an entry; `log_bytes_before` counts the entries before it.
pub(crate) fn encode_entry(
    plane: Plane,
    entry: &Entry,
    log_bytes_before: u64,
) -> (Vec<u8>, u64 /* log_bytes */) {
    let size = match &entry.payload {
        Payload::Normal(batch) => 64 + batch.encoded().len(),
        _ => 256,
    };
    let log_bytes = log_bytes_before.saturating_add(size as u64);
    let mut out = Encoder::new(MAGIC, VERSION, size);
    out.plane(plane);
    out.log_id(&entry.log_id);
    out.u64(log_bytes);
    match &entry.payload {
        Payload::Blank => {
            out.u8(BLANK);
        }
        Payload::Normal(batch) => {
            out.u8(COMMANDS);
            out.bytes(batch.encoded());
        }
        Payload::Membership(membership) => {
            out.u8(MEMBERSHIP);
            encode_membership(&mut out, membership);
        }
    }
    (out.seal(), log_bytes)
}

/// Decodes the entry that must stand at `index` of a group's log.
pub(crate) fn decode_entry(
    plane: Plane,
    index: u64,
    record: &Bytes,
) -> Result<StoredEntry, FormatError> {
    let mut from = Decoder::open(WHAT, MAGIC, VERSION, record)?;
    from.expect_plane(plane)?;
    let log_id = from.log_id()?;
    if log_id.index != index {
        return Err(from.malformed("index"));
    }
    let log_bytes = from.u64("byte count")?;
    let payload = match from.u8("kind")? {
        BLANK => Payload::Blank,
        COMMANDS => {
            let rest = from.rest();
            if rest.len() > BATCH_BYTES_MAX {
                return Err(from.malformed("length"));
            }
            let rest = from.bytes(rest.len(), "commands")?;
            let batch = CommandBatch::decode(record.slice_ref(rest));
            Payload::Normal(batch.ok_or_else(|| from.malformed("commands"))?)
        }
        MEMBERSHIP => Payload::Membership(decode_membership(&mut from)?),
        _ => return Err(from.malformed("kind")),
    };
    from.finish()?;
    let entry = Entry { log_id, payload };
    Ok(StoredEntry { entry, log_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::golden;
    use crate::types::{LeaderId, LogId, Membership, PeerNode};
    use lakeport_types::{IndexGroupId, TimestampMs};
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    const PLANE: Plane = Plane::Index(IndexGroupId(3));

    fn log_id(index: u64) -> LogId {
        let leader = LeaderId { term: 7, node_id: 2 };
        LogId::new(leader, index)
    }

    fn samples() -> Vec<(&'static str, Entry)> {
        let commands = [Bytes::from_static(b"first"), Bytes::from_static(b"")];
        let batch = CommandBatch::encode(TimestampMs(1_700_000_000_123), &commands);
        let node = |a: &str| PeerNode { address: a.into() };
        let nodes = BTreeMap::from([(1, node("a:9010")), (2, node("b:9010")), (9, node("c:1"))]);
        let configs = vec![BTreeSet::from([1]), BTreeSet::from([1, 2])];
        let membership = Membership::new(configs, nodes).unwrap();
        let entry = |index, payload| Entry { log_id: log_id(index), payload };
        vec![
            ("entry-blank", entry(0, Payload::Blank)),
            ("entry-commands", entry(41, Payload::Normal(batch))),
            ("entry-membership", entry(42, Payload::Membership(membership))),
        ]
    }

    #[test]
    fn golden_entries() {
        for (name, entry) in samples() {
            let (bytes, log_bytes) = encode_entry(PLANE, &entry, 1000);
            golden::check(name, &bytes);
            let back = decode_entry(PLANE, entry.log_id.index, &golden::read(name)).unwrap();
            assert_eq!(back.entry, entry);
            assert_eq!(back.log_bytes, log_bytes);
        }
    }

    #[test]
    fn an_entry_passes_for_no_other() {
        for (_, entry) in samples() {
            let bytes = Bytes::from(encode_entry(PLANE, &entry, 0).0);
            let index = entry.log_id.index;
            assert!(decode_entry(PLANE, index + 1, &bytes).is_err());
            assert!(decode_entry(Plane::Control, index, &bytes).is_err());
        }
    }

    proptest! {
        #[test]
        fn any_flipped_bit_is_seen(sample in 0..3usize, at in any::<prop::sample::Index>(), bit in 0..8) {
            let (_, entry) = samples().swap_remove(sample);
            let (mut bytes, _) = encode_entry(PLANE, &entry, 0);
            let at = at.index(bytes.len());
            bytes[at] ^= 1u8 << bit;
            prop_assert!(decode_entry(PLANE, entry.log_id.index, &Bytes::from(bytes)).is_err());
        }

        #[test]
        fn any_cut_is_seen(sample in 0..3usize, at in any::<prop::sample::Index>()) {
            let (_, entry) = samples().swap_remove(sample);
            let (mut bytes, _) = encode_entry(PLANE, &entry, 0);
            bytes.truncate(at.index(bytes.len()));
            prop_assert!(decode_entry(PLANE, entry.log_id.index, &Bytes::from(bytes)).is_err());
        }
    }
}
