//! Makes commit orders comparable across the groups of a bucket.
//!
//! Each group counts its commits by itself. But table maintenance compares files with a marker object, and a shared file's
//! URL names the last commit before its query. A barrier raises all counters to the highest: what was committed before it
//! has a lower order than what is committed after it, in whichever range.

use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::try_join_all;
use lakeport_metadata::ranges::{self, RangeMap};
use lakeport_metadata::{MetadataError, Plane};
use lakeport_proto::index::{GroupStatus, answer, outcome, query};
use lakeport_types::IndexGroupId;
use std::collections::BTreeSet;
use std::time::Duration;

/// A barrier starts again if the map changes under it.
const BARRIER_ATTEMPTS: usize = 8;

/// How long a reader waits for counters to be raised. It goes on without that, because reads must not depend on writes.
const READER_WAIT: Duration = Duration::from_secs(2);

impl Engine {
    /// The last commit order of each group that owns keys or is about to, and the highest of them.
    async fn last_orders(
        &self,
        map: &RangeMap,
    ) -> Result<(Vec<(IndexGroupId, u64)>, u64), MetadataError> {
        let mut groups: BTreeSet<IndexGroupId> = map.ranges().map(|range| range.group).collect();
        groups.extend(map.moving.as_ref().map(|moving| moving.target));
        self.last_orders_of(groups).await
    }

    pub(crate) async fn last_orders_of(
        &self,
        groups: BTreeSet<IndexGroupId>,
    ) -> Result<(Vec<(IndexGroupId, u64)>, u64), MetadataError> {
        let mut asked = Vec::new();
        for group in groups {
            asked.push(async move {
                let ask = query::Kind::GroupStatus(GroupStatus {});
                match self.metadata().query_index(group, ask).await? {
                    answer::Kind::Status(status) => Ok((group, status.last_order)),
                    _ => Err(MetadataError::Corrupt {
                        plane: Plane::Index(group),
                        what: "the answer is not the group's status".to_owned(),
                    }),
                }
            });
        }
        let orders = try_join_all(asked).await?;
        let highest = orders.iter().map(|(_, order)| *order).max();
        Ok((orders, highest.unwrap_or(0)))
    }

    pub(crate) async fn raise_orders(
        &self,
        orders: Vec<(IndexGroupId, u64)>,
        to: u64,
    ) -> Result<(), Error> {
        let mut raised = Vec::new();
        for (group, order) in orders {
            if order < to {
                raised.push(self.metadata().propose_index(group, ranges::raise_order(to)));
            }
        }
        for outcome in try_join_all(raised).await? {
            if !matches!(outcome, outcome::Kind::Done(_)) {
                return Err(Error::unexpected("Done", &outcome));
            }
        }
        Ok(())
    }

    /// Commits a marker object so that its commit order separates the earlier versions of all ranges from the later ones.
    pub(crate) async fn between_barriers<T>(
        &self,
        bucket: &BucketHandle,
        commit: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let before = self.order_barrier(bucket).await;
        before.map_err(|error| Error::Unavailable { what: error.to_string() })?;
        let done = commit.await?;
        let after = self.order_barrier(bucket).await;
        after.map_err(|error| Error::OutcomeUnknown { what: error.to_string() })?;
        Ok(done)
    }

    async fn order_barrier(&self, bucket: &BucketHandle) -> Result<(), Error> {
        let Some(mut map) = self.ranges().map(bucket.id) else {
            return Ok(());
        };
        for _ in 0..BARRIER_ATTEMPTS {
            let (orders, highest) = self.last_orders(&map).await?;
            self.raise_orders(orders, highest).await?;
            let now = self.range_map(bucket).await?;
            if now.epoch == map.epoch {
                return Ok(());
            }
            map = now;
        }
        Err(Error::Unavailable {
            what: format!("the key ranges of bucket '{}' keep changing", bucket.name),
        })
    }

    /// A commit order that no version of the bucket exceeds yet, and that every later one does.
    pub async fn aligned_order(&self, map: &RangeMap) -> Result<u64, Error> {
        let (orders, highest) = self.last_orders(map).await?;
        self.raise_orders(orders, highest).await.map(|()| highest)
    }

    /// A commit order that no version of the bucket exceeds yet. Later versions do, unless their group can't commit just now.
    pub async fn last_order(&self, map: &RangeMap) -> Result<u64, MetadataError> {
        let (orders, highest) = self.last_orders(map).await?;
        let raised = tokio::time::timeout(READER_WAIT, self.raise_orders(orders, highest)).await;
        if !matches!(raised, Ok(Ok(()))) {
            tracing::debug!(
                bucket = map.bucket,
                "could not align the commit orders of the key ranges"
            );
        }
        Ok(highest)
    }
}
