//! Fills an empty metadata store from exported groups while the node is stopped.
//!
//! Every member of a group imports the same rows at the same log position. To Raft they look like
//! nodes that have installed the same snapshot, so they elect a leader as after any restart.

use super::identity::{Beginning, IdentityRow, NodeIdentity};
use crate::error::Error;
use crate::format::{Applied, encode_log_id, encode_vote};
use crate::keys::{self, MetaTag};
use crate::state::GroupRows;
use crate::types::{LeaderId, LogId, Membership, PeerNode, StoredMembership, Vote};
use lakeport_kv::{Durability, Kv, Rows, WriteBatch};
use lakeport_metadata::Plane;
use lakeport_types::TimestampMs;
use std::collections::{BTreeMap, BTreeSet};

const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// The initial Raft state of an imported group. It must be the same on all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStart {
    /// Both the term and the index of the log. It exceeds any that the group has used, so that an
    /// old vote guard accepts the log.
    pub position: u64,
    /// The lower bound for the timestamps of later commands.
    pub stamp: TimestampMs,
    pub voters: BTreeSet<u64>,
    /// All members, with their cluster addresses.
    pub members: BTreeMap<u64, String>,
}

/// An import in progress. The store belongs to no node before [`Import::finish`]. All calls block.
pub struct Import<'a> {
    kv: &'a dyn Kv,
    batch: WriteBatch,
    groups: Vec<Plane>,
}

impl<'a> Import<'a> {
    /// Starts an import into an empty store. Fails with [`Error::AlreadyBootstrapped`] if the store
    /// belongs to a node.
    pub fn new(kv: &'a dyn Kv) -> Result<Self, Error> {
        if let Some(row) = IdentityRow::load(kv)? {
            let NodeIdentity { cluster, node } = row.identity;
            return Err(Error::AlreadyBootstrapped { cluster, node });
        }
        Ok(Self { kv, batch: WriteBatch::new(), groups: Vec::new() })
    }

    /// Writes a row of a group, or deletes it if `value` is `None`.
    pub fn put(&mut self, plane: Plane, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        let key = [&keys::rows(plane, 0)[..], key].concat();
        match value {
            Some(value) => self.batch.put(keys::ROWS, key, value),
            None => self.batch.delete(keys::ROWS, key),
        }
        if self.batch.approximate_bytes() >= BATCH_BYTES { self.write() } else { Ok(()) }
    }

    /// Returns the rows that have been imported into a group so far.
    pub fn rows(&mut self, plane: Plane) -> Result<Box<dyn Rows>, Error> {
        self.write()?;
        Ok(Box::new(GroupRows::new(self.kv.rows(keys::ROWS), plane, 0)))
    }

    /// Completes the import of a group.
    pub fn finish_group(&mut self, plane: Plane, start: &GroupStart) -> Result<(), Error> {
        let invalid = |reason: String| Error::Raft { plane, reason };
        let first = start.voters.first().copied();
        let first = first.ok_or_else(|| invalid("the group has no voter".to_owned()))?;
        let peer = |(id, address): (&u64, &String)| {
            let address = address.clone();
            (*id, PeerNode { address })
        };
        let members: BTreeMap<u64, PeerNode> = start.members.iter().map(peer).collect();
        let membership = Membership::new(vec![start.voters.clone()], members);
        let membership = membership.map_err(|error| invalid(error.to_string()))?;
        let leader = LeaderId { term: start.position, node_id: first };
        let id = LogId::new(leader, start.position);
        let applied = Applied {
            log_id: Some(id),
            membership: StoredMembership::new(Some(id), membership),
            stamp: start.stamp,
            ..Applied::default()
        };
        let batch = &mut self.batch;
        batch.put(keys::ROWS, keys::applied(plane), applied.encode(plane));
        for tag in [MetaTag::Purged, MetaTag::Committed] {
            let mark = encode_log_id(plane, tag, &id);
            batch.put(keys::META, keys::meta(plane, tag), mark);
        }
        let vote = encode_vote(plane, &Vote::new(start.position, first));
        batch.put(keys::META, keys::meta(plane, MetaTag::Vote), vote);
        self.groups.push(plane);
        self.write()
    }

    /// Assigns the store to a node.
    ///
    /// # Durability
    /// On `Ok` everything is synced, and the node can start.
    pub fn finish(mut self, identity: NodeIdentity) -> Result<(), Error> {
        self.groups.sort_by_key(|plane| keys::prefix(*plane));
        let row = IdentityRow { identity, groups: self.groups, beginning: Beginning::Over };
        row.store(self.kv)
    }

    fn write(&mut self) -> Result<(), Error> {
        let batch = std::mem::take(&mut self.batch);
        if !batch.is_empty() {
            self.kv.write(batch, Durability::Buffered)?;
        }
        Ok(())
    }
}
