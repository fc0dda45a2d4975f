use super::membership::{decode_membership, encode_membership};
use super::{Decoder, Encoder, FormatError};
use crate::types::{LogId, StoredMembership};
use lakeport_metadata::Plane;
use lakeport_types::TimestampMs;

const WHAT: &str = "applied mark";
const MAGIC: [u8; 4] = *b"LKRA";
/// Version 2 has `commands_of_next` at its end, and is written only when that is not 0.
const VERSION: u8 = 2;

/// How far a group's state machine has come. Written in the same batch as the rows it speaks of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The last entry whose effects are in the rows.
    pub(crate) log_id: Option<LogId>,
    /// The last membership among the entries applied.
    pub(crate) membership: StoredMembership,
    /// The stamp of the last commands applied; no later one is lower.
    pub(crate) stamp: TimestampMs,
    /// Generation of the rows in use.
    pub(crate) generation: u32,
    /// Commands of the entry behind `log_id` whose effects are in the rows too: an entry whose
    /// changes are too large for one batch is written in several.
    pub(crate) commands_of_next: u32,
}

impl Applied {
    pub(crate) fn encode(&self, plane: Plane) -> Vec<u8> {
        let version = if self.commands_of_next == 0 { 1 } else { VERSION };
        let mut out = Encoder::new(MAGIC, version, 192);
        out.plane(plane);
        out.u32(self.generation);
        out.u64(self.stamp.0);
        out.optional_log_id(self.log_id.as_ref());
        out.optional_log_id(self.membership.log_id().as_ref());
        encode_membership(&mut out, self.membership.membership());
        if version == VERSION {
            out.u32(self.commands_of_next);
        }
        out.seal()
    }

    pub(crate) fn decode(plane: Plane, record: &[u8]) -> Result<Self, FormatError> {
        let mut from = Decoder::open(WHAT, MAGIC, VERSION, record)?;
        from.expect_plane(plane)?;
        let generation = from.u32("generation")?;
        let stamp = TimestampMs(from.u64("stamp")?);
        let log_id = from.optional_log_id("log id")?;
        let membership_id = from.optional_log_id("membership log id")?;
        let membership = decode_membership(&mut from)?;
        let commands_of_next = match from.version() {
            1 => 0,
            _ => from.u32("commands of the next entry")?,
        };
        from.finish()?;
        Ok(Self {
            log_id,
            membership: StoredMembership::new(membership_id, membership),
            stamp,
            generation,
            commands_of_next,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::golden;
    use crate::types::{LeaderId, Membership, PeerNode};
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn golden_applied() {
        let leader = LeaderId { term: 9, node_id: 4 };
        let node = PeerNode { address: "10.0.0.4:9010".into() };
        let membership =
            Membership::new(vec![BTreeSet::from([4])], BTreeMap::from([(4, node)])).unwrap();
        let applied = Applied {
            log_id: Some(LogId::new(leader, 1000)),
            membership: StoredMembership::new(Some(LogId::new(leader, 0)), membership),
            stamp: TimestampMs(1_700_000_000_000),
            generation: 2,
            commands_of_next: 0,
        };
        golden::check("applied", &applied.encode(Plane::Control));
        let back = Applied::decode(Plane::Control, &golden::read("applied"));
        assert_eq!(back.as_ref(), Ok(&applied));
        let within = Applied { commands_of_next: 77, ..applied };
        golden::check("applied-within", &within.encode(Plane::Control));
        let back = Applied::decode(Plane::Control, &golden::read("applied-within"));
        assert_eq!(back, Ok(within));

        let nothing = Applied::default();
        let bytes = nothing.encode(Plane::Control);
        assert_eq!(Applied::decode(Plane::Control, &bytes), Ok(nothing));
    }
}
