//! Starts moves of ranges, and does the background work that they need. Every step can be repeated by any node.

use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use lakeport_metadata::Freshness;
use lakeport_metadata::ranges::{self, Progress, RangeError, RangeMap, RangeMove};
use lakeport_types::IndexGroupId;

/// Pages of releases, or steps of a usage count, for one group or bucket in one round.
const STEPS_PER_ROUND: usize = 200;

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
        start: &str,
        end: &str,
        target: IndexGroupId,
    ) -> Result<RangeMove, RangeError> {
        let begun = ranges::begin_move(self.metadata(), bucket, start, end, target).await?;
        tracing::info!(bucket, source = %begun.source, %target, "moving a key range to another index group");
        Ok(begun)
    }

    /// Does the next step of a bucket's move. Returns whether there is more to do. It can be
    /// repeated after an error.
    pub async fn advance_move(&self, bucket: &str) -> Result<bool, RangeError> {
        let progress = Box::pin(ranges::advance(self.metadata(), bucket)).await?;
        Ok(matches!(progress, Progress::Working))
    }

    /// Tells the home groups of writes that rows in other groups no longer hold them, so that their
    /// space is reclaimed. If a group is unavailable, it fails after the others have had their
    /// turn.
    pub async fn deliver_releases(&self) -> Result<(), Error> {
        let map = self.map(Freshness::Confirmed).await?;
        let mut result = Ok(());
        for group in map.index_groups.values() {
            if !group.has_begun {
                continue;
            }
            for _ in 0..STEPS_PER_ROUND {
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
}
