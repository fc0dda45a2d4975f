//! Delays writes to a range whose move does not catch up with them. Without that, a move under heavy load never ends.

use crate::engine::Engine;
use crate::error::Error;
use lakeport_metadata::ranges::{self, RangeMove};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_types::BucketId;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::time::Duration;

/// A move that catches up within this time delays nothing.
const GRACE: Duration = Duration::from_secs(2);
/// Each further second adds a fiftieth of a second to the delay.
const RAMP: u32 = 50;
/// Well below the timeouts of clients. A thousand of them then make 500 writes per second.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The moves that are catching up, and since when on the monotonic clock.
#[derive(Default)]
pub(super) struct Throttles(RwLock<HashMap<BucketId, (RangeMove, Duration)>>);

impl Throttles {
    fn update(&self, moves: Vec<(BucketId, RangeMove)>, now: Duration) {
        let mut known = self.0.write();
        let before = std::mem::take(&mut *known);
        for (bucket, moving) in moves {
            let same = before.get(&bucket).filter(|(old, _)| old.id == moving.id);
            known.insert(bucket, (moving, same.map_or(now, |(_, since)| *since)));
        }
    }

    /// How long a write to a key has to wait.
    pub(super) fn delay(&self, bucket: BucketId, key: &str, now: Duration) -> Option<Duration> {
        let known = self.0.read();
        let (moving, since) = known.get(&bucket)?;
        let overdue = now.checked_sub(*since + GRACE)?;
        let is_inside =
            moving.start.as_str() <= key && (moving.end.is_empty() || key < moving.end.as_str());
        is_inside.then(|| (overdue / RAMP).min(DELAY_MAX))
    }
}

impl Engine {
    /// Finds the moves for which this node has to delay its writes. Every node calls it regularly.
    pub async fn update_range_throttles(&self) -> Result<(), Error> {
        let view = self.metadata().control(Freshness::Confirmed).await?;
        let mut moves = Vec::new();
        for map in view.ranged_buckets().map_err(MetadataError::from)? {
            // Slower writes do not help a move whose target is down.
            if Box::pin(ranges::is_catching_up(self.metadata(), &map)).await == Ok(true)
                && let Some(moving) = map.moving
            {
                moves.push((map.bucket_id, moving));
            }
        }
        self.ranges().throttles.update(moves, self.clock().monotonic());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_metadata::ranges::MovePhase;
    use lakeport_types::{IndexGroupId, TimestampMs};

    #[test]
    fn the_delay_grows_inside_the_span_and_ends_with_the_move() {
        let throttles = Throttles::default();
        let bucket = BucketId(1);
        let at = Duration::from_secs;
        let moving = |id| {
            let moving = RangeMove {
                id,
                start: "b".to_owned(),
                end: "d".to_owned(),
                source: IndexGroupId(0),
                target: IndexGroupId(1),
                phase: MovePhase::Copying,
                started: TimestampMs(0),
            };
            vec![(bucket, moving)]
        };
        let delay = |key, now| throttles.delay(bucket, key, at(now)).map(|d| d.as_millis());
        throttles.update(moving(7), at(10));
        throttles.update(moving(7), at(11));
        assert_eq!([11, 17, 999].map(|now| delay("b", now)), [None, Some(100), Some(2_000)]);
        assert_eq!((delay("a", 17), delay("d", 17)), (None, None));
        assert_eq!(throttles.delay(BucketId(2), "b", at(17)), None);
        throttles.update(moving(8), at(17));
        assert_eq!(delay("b", 18), None);
        throttles.update(Vec::new(), at(30));
        assert_eq!(delay("b", 30), None);
    }
}
