use crate::error::Error;
use crate::format::{Decoder, Encoder, FormatError};
use crate::guard::GROUPS_MAX;
use crate::keys;
use bytes::Bytes;
use lakeport_kv::{Durability, Kv, WriteBatch};
use lakeport_metadata::Plane;
use lakeport_types::{ClusterId, NodeId};
use uuid::Uuid;

const WHAT: &str = "node identity";
const MAGIC: [u8; 4] = *b"LKRN";
const VERSION: u8 = 1;

const MEMBER: u8 = 0;
const BOOTSTRAP: u8 = 1;
const JOINING: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    pub cluster: ClusterId,
    /// A node id is never reused, not even by the same machine after it lost its metadata.
    pub node: NodeId,
}

/// The stored identity of a node, with its local replicas and its bootstrap or join data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IdentityRow {
    pub(crate) identity: NodeIdentity,
    pub(crate) groups: Vec<Plane>,
    pub(crate) beginning: Beginning,
}

/// The data that a node relies on until it has control state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Beginning {
    /// The node has control state and needs nothing else.
    Over,
    /// The encoded bootstrap command. It is kept until it is known to be applied, so that a restart
    /// can complete the bootstrap.
    Bootstrap(Bytes),
    /// The nodes and sealed keys of the cluster that admitted this node. They are encoded as a
    /// bootstrap command, which is never proposed.
    Joining(Bytes),
}

impl Beginning {
    fn tag(&self) -> u8 {
        match self {
            Self::Over => MEMBER,
            Self::Bootstrap(_) => BOOTSTRAP,
            Self::Joining(_) => JOINING,
        }
    }

    pub(crate) fn command(&self) -> Option<&Bytes> {
        match self {
            Self::Over => None,
            Self::Bootstrap(command) | Self::Joining(command) => Some(command),
        }
    }
}

impl IdentityRow {
    fn encode(&self) -> Vec<u8> {
        let command = self.beginning.command().map_or(&[][..], |c| &c[..]);
        let mut out = Encoder::new(MAGIC, VERSION, 64 + self.groups.len() * 5 + command.len());
        out.bytes(self.identity.cluster.0.as_bytes());
        out.u64(self.identity.node.0);
        out.u16(u16::try_from(self.groups.len()).expect("few groups"));
        for plane in &self.groups {
            out.plane(*plane);
        }
        out.u8(self.beginning.tag());
        out.bytes(command);
        out.seal()
    }

    fn decode(row: &Bytes) -> Result<Self, FormatError> {
        let mut from = Decoder::open(WHAT, MAGIC, VERSION, row)?;
        let cluster = Uuid::from_slice(from.bytes(16, "cluster")?);
        let cluster = ClusterId(cluster.map_err(|_| from.malformed("cluster"))?);
        let node = NodeId(from.u64("node")?);
        let n = from.u16("groups")? as usize;
        if n > GROUPS_MAX {
            return Err(from.malformed("groups"));
        }
        let mut groups = Vec::new();
        for _ in 0..n {
            groups.push(from.plane()?);
        }
        let state = from.u8("state")?;
        let command = from.rest().len();
        let command = row.slice_ref(from.bytes(command, "beginning")?);
        let beginning = match state {
            MEMBER if command.is_empty() => Beginning::Over,
            BOOTSTRAP => Beginning::Bootstrap(command),
            JOINING => Beginning::Joining(command),
            _ => return Err(from.malformed("state")),
        };
        from.finish()?;
        Ok(Self { identity: NodeIdentity { cluster, node }, groups, beginning })
    }

    /// Returns `None` if the store doesn't belong to a node yet.
    pub(crate) fn load(kv: &dyn Kv) -> Result<Option<Self>, Error> {
        let row = kv.rows(keys::META).get(keys::IDENTITY)?;
        let row = row.map(|row| Self::decode(&row)).transpose();
        row.map_err(Error::IdentityDamaged)
    }

    /// Writes and syncs the row. Fails with [`Error::TooManyGroups`] if a start would reject the
    /// row.
    pub(crate) fn store(&self, kv: &dyn Kv) -> Result<(), Error> {
        let n = self.groups.len();
        let max = GROUPS_MAX;
        if n > max {
            return Err(Error::TooManyGroups { n, max });
        }
        let mut batch = WriteBatch::new();
        batch.put(keys::META, keys::IDENTITY, self.encode());
        Ok(kv.write(batch, Durability::Synced)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::golden;
    use lakeport_kv::MemKv;
    use lakeport_types::IndexGroupId;

    #[test]
    fn golden_identity() {
        let identity =
            NodeIdentity { cluster: ClusterId(Uuid::from_u128(0x0123_4567)), node: NodeId(3) };
        let mut row = IdentityRow {
            identity,
            groups: vec![Plane::Control, Plane::Index(IndexGroupId(2))],
            beginning: Beginning::Bootstrap(Bytes::from_static(b"found")),
        };
        golden::check("identity-founding", &row.encode());
        let stored = golden::read("identity-founding");
        assert_eq!(IdentityRow::decode(&stored).unwrap(), row);
        row.beginning = Beginning::Over;
        golden::check("identity-member", &row.encode());
        let stored = golden::read("identity-member");
        assert_eq!(IdentityRow::decode(&stored).unwrap(), row);
        row.beginning = Beginning::Joining(Bytes::from_static(b"joined"));
        golden::check("identity-joining", &row.encode());
        let stored = golden::read("identity-joining");
        assert_eq!(IdentityRow::decode(&stored).unwrap(), row);
    }

    #[test]
    fn the_identity_round_trips_and_limits_its_groups() {
        let kv = MemKv::new();
        assert_eq!(IdentityRow::load(&kv).unwrap(), None);
        let identity = NodeIdentity { cluster: ClusterId(Uuid::from_u128(9)), node: NodeId(1) };
        let row =
            IdentityRow { identity, groups: vec![Plane::Control], beginning: Beginning::Over };
        row.store(&kv).unwrap();
        assert_eq!(IdentityRow::load(&kv).unwrap().as_ref(), Some(&row));
        // A row with too many groups must not be stored, because no start could read it.
        let groups = (0..=GROUPS_MAX).map(|_| Plane::Control).collect();
        let full = IdentityRow { groups, ..row };
        assert!(matches!(full.store(&kv), Err(Error::TooManyGroups { .. })));
    }
}
