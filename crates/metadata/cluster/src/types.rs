//! The types that openraft is run with, and short names for the ones built from them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use lakeport_types::TimestampMs;
use openraft::impls::{InlineBatch, OneshotResponder, leader_id_adv};
use openraft::type_config::alias;
use openraft::{OptionalSend, RaftTypeConfig};
use std::fmt;

/// Commands in one entry: so that the order of a command, `index * 4096 + position`, fits a `u64`
/// for the first 2^52 entries, which at 10,000 entries a second is 14,000 years.
pub const COMMANDS_PER_ENTRY_MAX: usize = 1 << COMMAND_POSITION_BITS;

/// Low bits of a command's order that count within its entry.
pub(crate) const COMMAND_POSITION_BITS: u32 = 12;

/// Bytes of commands gathered in one entry. A larger command gets an entry of its own.
pub const ENTRY_BYTES: usize = 1024 * 1024;

/// The largest command. Completing an upload of 10,000 parts with checksums takes about 1 MiB.
pub const COMMAND_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The largest batch of commands in encoded form. Checked at encoding and at decoding.
pub(crate) const BATCH_BYTES_MAX: usize =
    BATCH_HEADER_LEN + COMMAND_BYTES_MAX + 4 * COMMANDS_PER_ENTRY_MAX;

const BATCH_HEADER_LEN: usize = 12;

const _: () = assert!(ENTRY_BYTES <= COMMAND_BYTES_MAX);

#[derive(Debug, Clone, Copy, Default, Eq, PartialEq, Ord, PartialOrd)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = CommandBatch;
    type R = BatchOutcome;
    type NodeId = u64;
    type Node = PeerNode;
    type Term = u64;
    type LeaderId = leader_id_adv::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, PeerNode>;
    type Payload = openraft::EntryPayload<Self::D, Membership>;
    type Entry = openraft::Entry<leader_id_adv::LeaderId<u64, u64>, Self::Payload>;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// Term and node of a leader.
pub type LeaderId = leader_id_adv::LeaderId<u64, u64>;
/// Leader and index of an entry.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A vote, and whether a quorum gave it.
pub type Vote = alias::VoteOf<TypeConfig>;
pub type Entry = alias::EntryOf<TypeConfig>;
pub type Payload = alias::PayloadOf<TypeConfig>;
/// Voters and learners.
pub type Membership = openraft::Membership<u64, PeerNode>;
/// A membership and the entry that made it.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
/// What a snapshot covers.
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;

/// How to reach a member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerNode {
    /// `host:port` of its cluster listener.
    pub address: String,
}

/// Commands that share one log entry, with the leader's stamp, in encoded form.
///
/// Cloning is cheap. The encoding is part of the log's format (`docs/internals/formats/raft-log.md`).
#[derive(Clone, PartialEq, Eq, derive_more::Display)]
#[display("{} commands, {} bytes", self.len(), self.encoded.len())]
pub struct CommandBatch {
    encoded: Bytes,
}

impl CommandBatch {
    /// Encodes commands under a stamp.
    ///
    /// # Panics
    /// On more than [`COMMANDS_PER_ENTRY_MAX`] commands, or more bytes than an entry holds: the
    /// proposer counts both.
    pub(crate) fn encode(stamp: TimestampMs, commands: &[Bytes]) -> Self {
        assert!(commands.len() <= COMMANDS_PER_ENTRY_MAX, "too many commands");
        let bytes: usize = commands.iter().map(|c| c.len() + 4).sum();
        assert!(BATCH_HEADER_LEN + bytes <= BATCH_BYTES_MAX, "too many bytes");
        let mut out = BytesMut::with_capacity(BATCH_HEADER_LEN + bytes);
        out.put_u64(stamp.0);
        out.put_u32(u32::try_from(commands.len()).expect("checked above"));
        for command in commands {
            out.put_u32(u32::try_from(command.len()).expect("checked above"));
            out.put_slice(command);
        }
        Self { encoded: out.freeze() }
    }

    /// Takes an encoded batch; `None` unless it is exactly well formed.
    pub(crate) fn decode(encoded: Bytes) -> Option<Self> {
        if encoded.len() < BATCH_HEADER_LEN || encoded.len() > BATCH_BYTES_MAX {
            return None;
        }
        let mut rest = &encoded[8..];
        let n = rest.get_u32();
        if n as usize > COMMANDS_PER_ENTRY_MAX {
            return None;
        }
        for _ in 0..n {
            let len = (rest.len() >= 4).then(|| rest.get_u32() as usize)?;
            rest = rest.get(len..)?;
        }
        rest.is_empty().then_some(Self { encoded })
    }

    pub(crate) fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// When the leader proposed it, by the leader's stamp.
    pub(crate) fn stamp(&self) -> TimestampMs {
        let mut head = &self.encoded[..8];
        TimestampMs(head.get_u64())
    }

    pub(crate) fn commands(&self) -> impl Iterator<Item = Bytes> + '_ {
        let mut rest = self.encoded.slice(BATCH_HEADER_LEN..);
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let len = rest.get_u32() as usize;
            Some(rest.split_to(len))
        })
    }

    pub(crate) fn len(&self) -> usize {
        let mut head = &self.encoded[8..BATCH_HEADER_LEN];
        head.get_u32() as usize
    }
}

impl fmt::Debug for CommandBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Outcomes of a batch, one for each command, in order. Empty for an entry without commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchOutcome {
    /// Encoded outcomes.
    pub outcomes: Vec<Vec<u8>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn batches_come_back(
            stamp in any::<u64>(),
            commands in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..20),
        ) {
            let commands: Vec<Bytes> = commands.into_iter().map(Bytes::from).collect();
            let batch = CommandBatch::encode(TimestampMs(stamp), &commands);
            let back = CommandBatch::decode(batch.encoded().clone()).unwrap();
            prop_assert_eq!(back.stamp(), TimestampMs(stamp));
            prop_assert_eq!(back.len(), commands.len());
            prop_assert_eq!(back.commands().collect::<Vec<_>>(), commands);
        }

        #[test]
        fn damaged_batches_are_refused(mut bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            // Whatever the bytes say: no panic, and what is taken is exactly what is iterated.
            if let Some(batch) = CommandBatch::decode(Bytes::from(bytes.clone())) {
                prop_assert_eq!(batch.commands().count(), batch.len());
            }
            bytes.truncate(11);
            prop_assert!(CommandBatch::decode(Bytes::from(bytes)).is_none());
        }
    }
}
