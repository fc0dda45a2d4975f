//! Write ids for one incarnation of a node.
//!
//! A write id names the home group, a write epoch that the group handed out, the incarnation, and a
//! counter. The group's fence is the lowest epoch that any incarnation may still have in flight: below it,
//! what is not referenced is garbage, and a commit is refused. So each id given out is registered
//! until its guard is dropped, and [`WriteIds::renew_all`], called from time to time, tells every
//! group in use what is the lowest epoch still in flight here and takes a new one.
//!
//! **Invariant:** an id in use has an epoch at or above what was last reported as lowest.

use crate::{MetadataClient, MetadataError, Plane};
use futures::future::BoxFuture;
use lakeport_proto::index::{
    EndIncarnation, Epoch, GroupStatus, OpenIncarnation, Reason, Refused, RenewEpoch,
    answer::Kind as Answer, command::Kind as Command, outcome::Kind as Outcome,
    query::Kind as Query,
};
use lakeport_types::{IndexGroupId, NodeId, WriteId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Renewals without a new id after which the incarnation is ended in a group: else it would hold the fence where
/// it is, and with it the garbage of everybody who still writes there.
const IDLE_RENEWALS: u32 = 2;

/// Hands out the write ids of one incarnation of a node.
pub struct WriteIds {
    client: Arc<dyn MetadataClient>,
    node: NodeId,
    incarnation: u64,
    counter: AtomicU64,
    groups: Mutex<HashMap<IndexGroupId, Arc<Group>>>,
}

struct Group {
    id: IndexGroupId,
    /// Held while the group is asked for its first epoch, so that one caller asks for all.
    opening: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The epoch of new ids; none before the group was opened.
    epoch: Option<u64>,
    /// Ids in use, counted by epoch.
    in_flight: BTreeMap<u64, u64>,
    /// Renewals since an id was given out.
    idle: u32,
}

impl State {
    /// The lowest epoch that is or may come into use.
    fn lowest(&self) -> Option<u64> {
        let used = self.in_flight.keys().next().copied();
        used.or(self.epoch)
    }
}

/// A write id in use. Keep it until the outcome of the commit is known; dropped earlier, the commit
/// may be refused as below the fence, and never worse.
pub struct WriteIdGuard {
    id: WriteId,
    group: Arc<Group>,
}

impl WriteIdGuard {
    pub fn id(&self) -> WriteId {
        self.id
    }
}

impl Drop for WriteIdGuard {
    fn drop(&mut self) {
        let mut state = self.group.state.lock();
        if let Some(n) = state.in_flight.get_mut(&self.id.epoch) {
            *n -= 1;
            if *n == 0 {
                state.in_flight.remove(&self.id.epoch);
            }
        }
    }
}

impl WriteIds {
    /// Ids of this incarnation. `incarnation` is the number that the control plane gave it.
    pub fn new(client: Arc<dyn MetadataClient>, node: NodeId, incarnation: u64) -> Arc<Self> {
        Arc::new(Self {
            client,
            node,
            incarnation,
            counter: AtomicU64::new(0),
            groups: Mutex::default(),
        })
    }

    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// A new id whose home is `group`. The first one of a group asks it for an epoch; the others
    /// cost no message.
    ///
    /// # Cancel safety
    /// Dropping the future gives out nothing.
    pub async fn next(&self, group: IndexGroupId) -> Result<WriteIdGuard, MetadataError> {
        let group = self.group(group);
        loop {
            if let Some(guard) = self.take(&group) {
                return Ok(guard);
            }
            self.open(&group).await?;
        }
    }

    /// Reports the lowest epoch in flight to every group in use, and takes new ones. Call it every
    /// minute or so: the fence, and with it the collection of garbage, waits for it. Returns the
    /// first error; the other groups are asked all the same.
    pub fn renew_all(&self) -> BoxFuture<'_, Result<(), MetadataError>> {
        Box::pin(async move {
            let groups: Vec<_> = self.groups.lock().values().cloned().collect();
            let mut result = Ok(());
            for group in groups {
                let renewed = self.renew(&group).await;
                result = result.and(renewed);
            }
            result
        })
    }

    /// Ends the earlier incarnations of this node in a group: nobody but this process writes as
    /// this node, so what they left uncommitted is over.
    pub fn end_earlier_incarnations(
        &self,
        group: IndexGroupId,
    ) -> BoxFuture<'_, Result<(), MetadataError>> {
        Box::pin(async move {
            let query = Query::GroupStatus(GroupStatus {});
            let answer = self.client.query_index(group, query).await?;
            let Answer::Status(status) = answer else {
                return Err(unexpected(group, "unexpected response to a status query"));
            };
            for incarnation in status.incarnation_rows {
                if incarnation.node == self.node.0 && incarnation.incarnation < self.incarnation {
                    self.end_incarnation(group, incarnation.incarnation).await?;
                }
            }
            Ok(())
        })
    }

    async fn end_incarnation(
        &self,
        group: IndexGroupId,
        incarnation: u64,
    ) -> Result<(), MetadataError> {
        let command = Command::EndIncarnation(EndIncarnation { incarnation });
        self.client.propose_index(group, command).await.map(drop)
    }

    fn group(&self, id: IndexGroupId) -> Arc<Group> {
        let mut groups = self.groups.lock();
        let group = groups.entry(id).or_insert_with(|| {
            Arc::new(Group { id, opening: tokio::sync::Mutex::default(), state: Mutex::default() })
        });
        group.clone()
    }

    /// An id, if the group was opened.
    fn take(&self, group: &Arc<Group>) -> Option<WriteIdGuard> {
        let mut state = group.state.lock();
        let epoch = state.epoch?;
        *state.in_flight.entry(epoch).or_default() += 1;
        state.idle = 0;
        let id = WriteId {
            group: group.id,
            epoch,
            incarnation: self.incarnation,
            counter: self.counter.fetch_add(1, Ordering::Relaxed) + 1,
        };
        Some(WriteIdGuard { id, group: group.clone() })
    }

    fn open<'a>(&'a self, group: &'a Group) -> BoxFuture<'a, Result<(), MetadataError>> {
        Box::pin(async move {
            let _one = group.opening.lock().await;
            if group.state.lock().epoch.is_some() {
                return Ok(());
            }
            let command = Command::OpenIncarnation(OpenIncarnation {
                node: self.node.0,
                incarnation: self.incarnation,
            });
            match self.client.propose_index(group.id, command).await? {
                Outcome::Epoch(Epoch { epoch, .. }) => {
                    group.state.lock().epoch = Some(epoch);
                    Ok(())
                }
                Outcome::Refused(Refused { detail, .. }) => Err(unexpected(group.id, &detail)),
                _ => Err(unexpected(group.id, "unexpected outcome of opening an incarnation")),
            }
        })
    }

    async fn renew(&self, group: &Group) -> Result<(), MetadataError> {
        // Nobody opens the group meanwhile.
        let _one = group.opening.lock().await;
        let lowest = {
            let mut state = group.state.lock();
            let Some(lowest) = state.lowest() else {
                return Ok(());
            };
            if state.in_flight.is_empty() && state.idle >= IDLE_RENEWALS {
                // The next id opens the group again, with a new epoch.
                state.epoch = None;
                None
            } else {
                state.idle = state.idle.saturating_add(1);
                Some(lowest)
            }
        };
        let Some(lowest) = lowest else {
            return self.end_incarnation(group.id, self.incarnation).await;
        };
        // An id given out from here on has at least the present epoch, which `lowest` is not above.
        let command = Command::RenewEpoch(RenewEpoch {
            incarnation: self.incarnation,
            lowest_in_flight: lowest,
        });
        match self.client.propose_index(group.id, command).await? {
            Outcome::Epoch(Epoch { epoch, .. }) => {
                let mut state = group.state.lock();
                state.epoch = state.epoch.max(Some(epoch));
                Ok(())
            }
            Outcome::Refused(refused) if refused.reason() == Reason::UnknownIncarnation => {
                // The cluster considers this incarnation ended. What is in flight will be refused;
                // the next id opens the group again, above the fence.
                tracing::warn!(group = %group.id, incarnation = self.incarnation, "an index group ended this node's incarnation; writes in flight will fail, and the next write \
                 reopens it");
                group.state.lock().epoch = None;
                Ok(())
            }
            _ => Err(unexpected(group.id, "unexpected outcome of renewing an epoch")),
        }
    }
}

fn unexpected(group: IndexGroupId, what: &str) -> MetadataError {
    MetadataError::Corrupt { plane: Plane::Index(group), what: what.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryMetadata;

    const GROUP: IndexGroupId = IndexGroupId(1);

    async fn fence(client: &dyn MetadataClient) -> u64 {
        let query = Query::GroupStatus(GroupStatus {});
        match client.query_index(GROUP, query).await.unwrap() {
            Answer::Status(status) => status.fence,
            other => panic!("{other:?}"),
        }
    }

    fn ids(client: &Arc<MemoryMetadata>, incarnation: u64) -> Arc<WriteIds> {
        WriteIds::new(client.clone(), NodeId(1), incarnation)
    }

    #[tokio::test]
    async fn ids_differ_and_hold_the_fence() {
        let client = Arc::new(MemoryMetadata::new(2));
        let ids = ids(&client, 7);
        let first = ids.next(GROUP).await.unwrap();
        let second = ids.next(GROUP).await.unwrap();
        assert_ne!(first.id(), second.id());
        assert_eq!((first.id().incarnation, first.id().group), (7, GROUP));
        drop(second);
        for _ in 0..5 {
            ids.renew_all().await.unwrap();
            assert!(fence(&*client).await <= first.id().epoch);
        }
        let later = ids.next(GROUP).await.unwrap();
        assert!(later.id().epoch > first.id().epoch);
        let epoch = first.id().epoch;
        drop((first, later));
        ids.renew_all().await.unwrap();
        ids.renew_all().await.unwrap();
        assert!(fence(&*client).await > epoch);
    }

    #[tokio::test]
    async fn an_idle_group_is_left_alone() {
        let client = Arc::new(MemoryMetadata::new(2));
        let ids = ids(&client, 1);
        let used = ids.next(GROUP).await.unwrap().id().epoch;
        for _ in 0..10 {
            ids.renew_all().await.unwrap();
        }
        assert!(fence(&*client).await > used);
        let next = ids.next(GROUP).await.unwrap().id().epoch;
        assert!(next <= used + u64::from(IDLE_RENEWALS) + 1, "{next} after {used}");
    }

    /// One node that had nothing more to write kept the garbage of all others from going, for ever.
    #[tokio::test]
    async fn an_idle_life_does_not_hold_the_fence_for_others() {
        let client = Arc::new(MemoryMetadata::new(2));
        let quiet = ids(&client, 1);
        let busy = ids(&client, 2);
        drop(quiet.next(GROUP).await.unwrap());
        for _ in 0..5 {
            quiet.renew_all().await.unwrap();
        }
        let written = busy.next(GROUP).await.unwrap().id().epoch;
        for _ in 0..3 {
            busy.renew_all().await.unwrap();
        }
        assert!(fence(&*client).await > written);
        quiet.next(GROUP).await.unwrap();
    }

    #[tokio::test]
    async fn a_life_that_was_ended_begins_above_the_fence() {
        let client = Arc::new(MemoryMetadata::new(2));
        let ids = ids(&client, 3);
        let before = ids.next(GROUP).await.unwrap();
        let command = Command::EndIncarnation(EndIncarnation { incarnation: 3 });
        client.propose_index(GROUP, command).await.unwrap();
        ids.renew_all().await.unwrap();
        let after = ids.next(GROUP).await.unwrap();
        assert!(fence(&*client).await > before.id().epoch);
        assert!(after.id().epoch >= fence(&*client).await);
    }

    #[tokio::test]
    async fn earlier_lives_of_this_node_end() {
        let client = Arc::new(MemoryMetadata::new(2));
        let old = ids(&client, 4).next(GROUP).await.unwrap().id();
        let other = WriteIds::new(client.clone(), NodeId(2), 5);
        let other = other.next(GROUP).await.unwrap();
        let new = ids(&client, 6);
        new.end_earlier_incarnations(GROUP).await.unwrap();
        // The other node's incarnation goes on and holds the fence at its epoch.
        assert!(fence(&*client).await > old.epoch);
        assert!(fence(&*client).await <= other.id().epoch);
    }
}
