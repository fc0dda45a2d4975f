//! Starts moves of ranges, and does the background work that they need. Every step can be repeated by any node.

use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use bytes::{Buf, BufMut, Bytes};
use lakeport_metadata::control::PROTECTION;
use lakeport_metadata::ranges::{self, Progress, RangeError, RangeMap, RangeMove};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::index::{ListBodies, answer};
use lakeport_types::IndexGroupId;
use tokio::sync::RwLockWriteGuard;

/// Pages of releases, or steps of a usage count, for one group or bucket in one round.
const STEPS_PER_ROUND: usize = 200;

/// Begins a cursor of [`Engine::list_bodies`] that names a group. No row key begins with it.
const HOST_CURSOR: u8 = 0xff;

#[derive(Clone, Copy, Debug)]
pub enum RangeSelector<'a> {
    /// From this key to the end of its range.
    From(&'a str),
    /// All keys with this prefix.
    Prefix(&'a str),
    /// The whole range that has this key.
    RangeOf(&'a str),
}

impl RangeSelector<'_> {
    /// The first key, and the key behind the last; an empty end is unbounded.
    pub fn span(self, map: &RangeMap) -> (String, String) {
        match self {
            Self::From(key) => (key.to_owned(), map.range_of(key).end),
            Self::Prefix(prefix) => ranges::prefix_range(prefix),
            Self::RangeOf(key) => {
                let range = map.range_of(key);
                (range.start, range.end)
            }
        }
    }
}

impl Engine {
    /// Records that a span inside one range is to move. [`Self::advance_move`] carries it out.
    pub async fn begin_move(
        &self,
        bucket: &str,
        (start, end): (&str, &str),
        target: IndexGroupId,
    ) -> Result<RangeMove, RangeError> {
        let begun = ranges::begin_move(self.metadata(), bucket, start, end, target).await?;
        tracing::info!(bucket, source = %begun.source, %target, "moving a key range to another index group");
        Ok(begun)
    }

    /// Does the next step of a bucket's move. Returns whether there is more to do. It can be
    /// repeated after an error.
    pub async fn advance_move(&self, bucket: &str) -> Result<bool, RangeError> {
        let _running = self.ranges().pause.read().await;
        let progress = Box::pin(ranges::advance(self.metadata(), bucket)).await?;
        Ok(matches!(progress, Progress::Working))
    }

    /// Waits for this node's steps between groups, and holds back further ones until the guard is dropped.
    pub async fn pause_range_moves(&self) -> RwLockWriteGuard<'_, ()> {
        self.ranges().pause.write().await
    }

    /// Tells the home groups of writes that rows in other groups no longer hold them, so that their
    /// space is reclaimed. If a group is unavailable, it fails after the others have had their
    /// turn.
    pub async fn deliver_releases(&self) -> Result<(), Error> {
        let map = self.map(Freshness::Confirmed).await?;
        let mut result = Ok(());
        for group in map.index_groups.values() {
            if map.cluster.feature_level < PROTECTION || !group.has_begun {
                continue;
            }
            for _ in 0..STEPS_PER_ROUND {
                let _running = self.ranges().pause.read().await;
                match Box::pin(ranges::deliver_releases(self.metadata(), group.id)).await {
                    Ok(1..) => continue,
                    Ok(0) => {}
                    Err(error) => result = Err(error.into()),
                }
                break;
            }
        }
        result
    }

    /// Completes a change of settings that did not reach all groups of a bucket, and continues the count of its usage.
    pub async fn reconcile_ranges(&self, map: &RangeMap) -> Result<(), RangeError> {
        let _running = self.ranges().pause.read().await;
        Box::pin(ranges::sync_settings(self.metadata(), map)).await?;
        for _ in 0..STEPS_PER_ROUND {
            let usage = Box::pin(ranges::usage(self.metadata(), map)).await?;
            if usage.is_none_or(|usage| usage.is_complete) {
                break;
            }
        }
        Ok(())
    }

    /// The groups that may have rows of a bucket, as last seen.
    pub fn hosts_of(&self, bucket: &BucketHandle) -> Vec<IndexGroupId> {
        match self.ranges().map(bucket.id) {
            Some(map) => map.hosts().to_vec(),
            None => vec![bucket.group],
        }
    }

    /// A page of a bucket's bodies, one group after the other. A range that moves meanwhile may be missed or repeated.
    pub async fn list_bodies(
        &self,
        map: &RangeMap,
        mut ask: ListBodies,
    ) -> Result<answer::Kind, MetadataError> {
        // The cursor is the tag, the bucket's ID, the position of the group among the hosts, and that group's cursor.
        let mut host = 0;
        if ask.after.len() >= 17 && ask.after[0] == HOST_CURSOR {
            ask.after.advance(9);
            host = usize::try_from(ask.after.get_u64()).unwrap_or(usize::MAX);
        }
        let Some(group) = map.hosts().get(host) else {
            return Ok(answer::Kind::Bodies(Default::default()));
        };
        let mut page = match ranges::list_bodies(self.metadata(), *group, ask).await? {
            answer::Kind::Bodies(page) => page,
            other => return Ok(other),
        };
        host += usize::from(page.next.is_empty());
        if host > 0 && host < map.hosts().len() {
            let mut next = vec![HOST_CURSOR];
            next.put_u64(map.bucket_id.0);
            next.put_u64(host as u64);
            next.extend_from_slice(&page.next);
            page.next = Bytes::from(next);
        }
        Ok(answer::Kind::Bodies(page))
    }
}
