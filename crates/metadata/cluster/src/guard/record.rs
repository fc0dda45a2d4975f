use crate::format::{Decoder, Encoder, FormatError};
use crate::types::{LeaderId, LogId, Vote};
use lakeport_metadata::Plane;
use lakeport_types::{ClusterId, NodeId};
use std::collections::HashMap;
use uuid::Uuid;

const MAGIC: [u8; 4] = *b"LKVG";
const VERSION: u8 = 1;

pub(super) const SLOT_BYTES: usize = 16 * 1024;

/// Groups that fit a slot. A node holds tens of groups (docs/internals/scale.md), a few times less than this.
pub(crate) const GROUPS_MAX: usize = 256;

/// Magic, version, length.
const HEADER_LEN: usize = 9;
const GROUP_LEN: usize = 47;
const _: () = assert!(HEADER_LEN + 16 + 8 + 8 + 2 + GROUPS_MAX * GROUP_LEN + 16 <= SLOT_BYTES);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GuardedGroup {
    /// The highest vote given.
    pub(crate) vote: Option<Vote>,
    /// The log was flushed at least up to here.
    pub(crate) flushed: Option<LogId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GuardRecord {
    /// Whose guard it is: that of another node is refused.
    pub(crate) cluster: ClusterId,
    /// See [`Self::cluster`].
    pub(crate) node: NodeId,
    /// Rises with each record; the highest one counts.
    pub(crate) sequence: u64,
    pub(crate) groups: HashMap<Plane, GuardedGroup>,
}

impl GuardRecord {
    pub(crate) fn new(cluster: ClusterId, node: NodeId) -> Self {
        Self { cluster, node, sequence: 0, groups: HashMap::new() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Encoder::new(MAGIC, VERSION, 64 + self.groups.len() * GROUP_LEN);
        let body = 16 + 8 + 8 + 2 + self.groups.len() * GROUP_LEN;
        out.u32(u32::try_from(HEADER_LEN + body + 16).expect("a slot is small"));
        out.bytes(self.cluster.0.as_bytes());
        out.u64(self.node.0).u64(self.sequence);
        out.u16(u16::try_from(self.groups.len()).expect("few groups"));
        let mut groups: Vec<_> = self.groups.iter().collect();
        groups.sort_by_key(|(plane, _)| crate::keys::prefix(**plane));
        for (plane, group) in groups {
            encode_group(&mut out, *plane, group);
        }
        out.seal()
    }

    /// Reads a slot, padding and all.
    pub(crate) fn decode(slot: &[u8]) -> Result<Self, FormatError> {
        let what = "vote guard";
        let too_short = FormatError::TooShort { what, len: slot.len() };
        let Some(length) = slot.get(5..HEADER_LEN) else {
            return Err(too_short);
        };
        let length = u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
        let record = slot.get(..length).ok_or(too_short)?;
        let mut from = Decoder::open(what, MAGIC, VERSION, record)?;
        from.u32("length")?;
        let cluster = Uuid::from_slice(from.bytes(16, "cluster")?);
        let cluster = ClusterId(cluster.map_err(|_| from.malformed("cluster"))?);
        let node = NodeId(from.u64("node")?);
        let sequence = from.u64("sequence")?;
        let n = from.u16("groups")? as usize;
        if n > GROUPS_MAX {
            return Err(from.malformed("groups"));
        }
        let mut groups = HashMap::new();
        for _ in 0..n {
            let (plane, group) = decode_group(&mut from)?;
            groups.insert(plane, group);
        }
        from.finish()?;
        Ok(Self { cluster, node, sequence, groups })
    }
}

const HAS_VOTE: u16 = 1;
const VOTE_COMMITTED: u16 = 2;
const HAS_FLUSHED: u16 = 4;

fn encode_group(out: &mut Encoder, plane: Plane, group: &GuardedGroup) {
    let mut flags = 0;
    if let Some(vote) = &group.vote {
        flags |= HAS_VOTE;
        flags |= if vote.committed { VOTE_COMMITTED } else { 0 };
    }
    if group.flushed.is_some() {
        flags |= HAS_FLUSHED;
    }
    out.plane(plane).u16(flags);
    let nobody = LeaderId { term: 0, node_id: 0 };
    out.leader(group.vote.map_or(nobody, |v| v.leader_id));
    match &group.flushed {
        Some(id) => out.log_id(id),
        None => out.u64(0).u64(0).u64(0),
    };
}

fn decode_group(from: &mut Decoder<'_>) -> Result<(Plane, GuardedGroup), FormatError> {
    let plane = from.plane()?;
    let flags = from.u16("flags")?;
    let leader_id = from.leader()?;
    let flushed = from.log_id()?;
    let vote = Vote { leader_id, committed: flags & VOTE_COMMITTED != 0 };
    let group = GuardedGroup {
        vote: (flags & HAS_VOTE != 0).then_some(vote),
        flushed: (flags & HAS_FLUSHED != 0).then_some(flushed),
    };
    Ok((plane, group))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::format::golden;
    use lakeport_types::IndexGroupId;
    use proptest::prelude::*;

    pub(in crate::guard) fn sample(sequence: u64) -> GuardRecord {
        let leader_id = LeaderId { term: 3, node_id: 1 };
        let vote = Some(Vote { leader_id, committed: true });
        let flushed = Some(LogId::new(leader_id, 900 + sequence));
        let cluster = ClusterId(Uuid::from_u128(0x1234));
        let mut record = GuardRecord::new(cluster, NodeId(1));
        record.sequence = sequence;
        record.groups.insert(Plane::Control, GuardedGroup { vote, flushed });
        let new = GuardedGroup::default();
        record.groups.insert(Plane::Index(IndexGroupId(7)), new);
        record
    }

    #[test]
    fn golden_record() {
        golden::check("vote-guard", &sample(5).encode());
        let mut slot = golden::read("vote-guard").to_vec();
        slot.resize(SLOT_BYTES, 0xee);
        assert_eq!(GuardRecord::decode(&slot), Ok(sample(5)));
    }

    proptest! {
        #[test]
        fn a_torn_slot_is_refused(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let mut slot = sample(1).encode();
            let at = at.index(slot.len());
            prop_assume!(slot[at] != byte);
            slot[at] = byte;
            slot.resize(SLOT_BYTES, 0);
            prop_assert!(GuardRecord::decode(&slot).is_err());
        }
    }
}
