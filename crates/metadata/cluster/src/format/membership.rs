use super::{Decoder, Encoder, FormatError};
use crate::types::{Membership, PeerNode};
use std::collections::{BTreeMap, BTreeSet};

/// Members that one group can have, learners included: every node is a learner of the control
/// group, and 4,096 nodes are four times what the design is drawn for.
const MEMBERS_MAX: usize = 4096;
/// Bytes of a peer's address: a host name has at most 253, and a port.
const ADDRESS_BYTES_MAX: usize = 512;

pub(crate) fn encode_membership(out: &mut Encoder, membership: &Membership) {
    let configs = membership.get_joint_config();
    out.u16(len(configs.len()));
    for config in configs {
        out.u16(len(config.len()));
        for node in config {
            out.u64(*node);
        }
    }
    let nodes: Vec<_> = membership.nodes().collect();
    out.u16(len(nodes.len()));
    for (id, node) in nodes {
        out.u64(*id);
        out.u16(len(node.address.len()));
        out.bytes(node.address.as_bytes());
    }
}

pub(crate) fn decode_membership(from: &mut Decoder<'_>) -> Result<Membership, FormatError> {
    let n_configs = bounded(from, "number of configurations")?;
    let mut configs = Vec::new();
    for _ in 0..n_configs {
        let n = bounded(from, "number of voters")?;
        let mut config = BTreeSet::new();
        for _ in 0..n {
            config.insert(from.u64("voter")?);
        }
        configs.push(config);
    }
    let n_nodes = bounded(from, "number of members")?;
    let mut nodes = BTreeMap::new();
    for _ in 0..n_nodes {
        let id = from.u64("member")?;
        let n = from.u16("address")? as usize;
        if n > ADDRESS_BYTES_MAX {
            return Err(from.malformed("address"));
        }
        let address = std::str::from_utf8(from.bytes(n, "address")?)
            .map_err(|_| from.malformed("address"))?
            .to_owned();
        nodes.insert(id, PeerNode { address });
    }
    Membership::new(configs, nodes).map_err(|_| from.malformed("membership"))
}

fn bounded(from: &mut Decoder<'_>, field: &'static str) -> Result<usize, FormatError> {
    let n = from.u16(field)? as usize;
    if n > MEMBERS_MAX {
        return Err(from.malformed(field));
    }
    Ok(n)
}

/// Counts are kept far below 2^16 by who makes memberships.
fn len(n: usize) -> u16 {
    u16::try_from(n).expect("memberships and addresses are small")
}
