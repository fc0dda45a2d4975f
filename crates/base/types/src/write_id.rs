use crate::ids::IndexGroupId;

/// Names the bytes of one write attempt, for ever. Never reused: the home index group hands out
/// epochs, an incarnation is one run of a node process, and the counter rises within it.
///
/// Encoded as 28 bytes, big endian, in field order, so that byte order is field order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display)]
#[display("{}.{epoch}.{incarnation}.{counter}", self.group.0)]
pub struct WriteId {
    /// The index group that knows whether this write is referenced.
    pub group: IndexGroupId,
    /// Write epoch, given out by that group; compared with its fence.
    pub epoch: u64,
    /// Incarnation of the writing node.
    pub incarnation: u64,
    /// Number of the write within the incarnation.
    pub counter: u64,
}

impl WriteId {
    /// Bytes of the encoded form.
    pub const ENCODED_LEN: usize = 28;

    /// The encoded form.
    pub fn to_bytes(self) -> [u8; Self::ENCODED_LEN] {
        let mut out = [0; Self::ENCODED_LEN];
        out[0..4].copy_from_slice(&self.group.0.to_be_bytes());
        out[4..12].copy_from_slice(&self.epoch.to_be_bytes());
        out[12..20].copy_from_slice(&self.incarnation.to_be_bytes());
        out[20..28].copy_from_slice(&self.counter.to_be_bytes());
        out
    }

    /// Reads the encoded form; `None` unless it is exactly [`Self::ENCODED_LEN`] bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        if bytes.len() != Self::ENCODED_LEN {
            return None;
        }
        let word = |at: usize| bytes[at..at + 8].try_into().ok().map(u64::from_be_bytes);
        Some(Self {
            group: IndexGroupId(u32::from_be_bytes(bytes[0..4].try_into().ok()?)),
            epoch: word(4)?,
            incarnation: word(12)?,
            counter: word(20)?,
        })
    }
}

/// One shard of one write: what a drive stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display)]
#[display("{write}#{index}")]
pub struct ShardId {
    pub write: WriteId,
    /// Position in the placement group: data shards first, then parity.
    pub index: u8,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn encoding_keeps_value_and_order(a in any::<(u32, u64, u64, u64)>(), b in any::<(u32, u64, u64, u64)>()) {
            let id = |t: (u32, u64, u64, u64)| WriteId {
                group: IndexGroupId(t.0), epoch: t.1, incarnation: t.2, counter: t.3,
            };
            let a = id(a);
            let b = id(b);
            prop_assert_eq!(WriteId::from_bytes(&a.to_bytes()), Some(a));
            prop_assert_eq!(a.cmp(&b), a.to_bytes().cmp(&b.to_bytes()));
        }
    }
}
