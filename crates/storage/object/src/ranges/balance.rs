//! Decides where ranges go: a new table's prefix, parts of the group with the most objects or writes, and empty ranges.

use super::RangeSelector;
use super::load::{Sample, middle_folder};
use crate::engine::Engine;
use crate::error::Error;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::ranges::{self, RANGES_MAX, Range, RangeMap};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::NodeState;
use lakeport_settings_core::{RANGES_AUTO, RANGES_SPLIT_OBJECTS, RANGES_SPLIT_WRITES, RangeMode};
use lakeport_types::{BucketName, IndexGroupId};
use std::collections::BTreeMap;
use std::time::Duration;

/// In the choice of a group, each range that the bucket has there counts as so many objects: new ones are still empty.
const OBJECTS_PER_RANGE: u64 = 10_000;

/// Steps of its move that a new table waits for, and for how long. The background job does the rest.
const STEPS_FOR_NEW_TABLE: usize = 16;
const WAIT_FOR_NEW_TABLE: Duration = Duration::from_secs(2);

/// Above so many ranges, empty ones are merged. Otherwise dropped tables would use up the map, and slow down listings.
const RANGES_KEPT: usize = 32;

/// Pause after a search that found no range worth splitting. Such a search reads all keys of a large group.
const MEASURE_AGAIN_AFTER: Duration = Duration::from_hours(1);

/// Pages of keys that are read to find a split point, which bounds the size of one move.
const MEASURED_PAGES: usize = 20;

struct Plan {
    bucket: String,
    span: (String, String),
    target: IndexGroupId,
}

fn is_automatic(view: &ControlView) -> bool {
    // The groups of a single node share its drives and CPUs, so it splits only if the operator asks for that.
    let is_cluster = view.map().is_ok_and(|map| map.is_some_and(|map| map.nodes.len() > 1));
    let is_chosen = matches!(view.setting_value(RANGES_AUTO.name()), Ok(Some(_)));
    (is_cluster || is_chosen)
        && RANGES_AUTO.get(view) != RangeMode::Off
        && !view.is_restore_pending()
}

fn map_of(view: &ControlView, bucket: &str) -> Result<Option<RangeMap>, MetadataError> {
    match view.bucket(bucket)? {
        Some(row) if row.is_visible() && !BucketName::is_internal(bucket) => {
            Ok(Some(view.range_map(&row)?))
        }
        _ => Ok(None),
    }
}

/// The two groups with the most and the least, if the first is above `limit` and has more than twice as much.
fn imbalance(
    amounts: &BTreeMap<IndexGroupId, u64>,
    limit: u64,
) -> Option<(IndexGroupId, IndexGroupId)> {
    let (most, high) = amounts.iter().max_by_key(|(_, amount)| **amount)?;
    let (least, low) = amounts.iter().min_by_key(|(_, amount)| **amount)?;
    (limit > 0 && *high > limit && *high > low.saturating_mul(2)).then_some((*most, *least))
}

/// Whether a bucket can take another range from the balancer.
fn has_room(map: &RangeMap) -> bool {
    map.ranges().count() + 2 <= RANGES_MAX
}

impl Engine {
    /// The object versions in each group that takes new ranges and responds.
    async fn group_sizes(&self) -> Result<BTreeMap<IndexGroupId, u64>, Error> {
        let map = self.map(Freshness::Confirmed).await?;
        let mut asked = Vec::new();
        for group in map.index_groups.values() {
            let id = group.id;
            if group.open {
                asked.push(async move { Some((id, self.status_of(id).await.ok()?.n_objects)) });
            }
        }
        let sizes = futures::future::join_all(asked).await;
        Ok(sizes.into_iter().flatten().collect())
    }

    /// The group in which a new range of the bucket adds the least load; `None` if there is none but `except`.
    pub async fn least_loaded_group(
        &self,
        map: &RangeMap,
        except: Option<IndexGroupId>,
    ) -> Result<Option<IndexGroupId>, Error> {
        let mut sizes = self.group_sizes().await?;
        sizes.retain(|group, _| Some(*group) != except);
        for range in map.ranges() {
            sizes.entry(range.group).and_modify(|size| *size += OBJECTS_PER_RANGE);
        }
        let least = sizes.into_iter().min_by_key(|(_, size)| *size);
        Ok(least.map(|(group, _)| group))
    }

    /// In automatic mode, lets the empty folder of a new table start in the least loaded group. If that fails, the table
    /// starts where its keys are routed now.
    pub async fn place_new_folder(&self, bucket: &str, folder: &str) {
        let prefix = format!("{folder}/");
        let placing = Box::pin(self.try_place(bucket, &prefix));
        if let Ok(Err(error)) = tokio::time::timeout(WAIT_FOR_NEW_TABLE, placing).await {
            tracing::info!(bucket, %error, "a new table did not get a key range of its own");
        }
    }

    async fn try_place(&self, bucket: &str, prefix: &str) -> Result<(), Error> {
        let view = self.metadata().control(Freshness::Confirmed).await?;
        let is_wanted = RANGES_AUTO.get(&view) == RangeMode::On
            || map_of(&view, bucket)?.is_some_and(|map| !map.is_single());
        if !is_wanted || !is_automatic(&view) {
            return Ok(());
        }
        let map = map_of(&self.metadata().control(Freshness::Linearizable).await?, bucket)?;
        // Half of the ranges are kept for splits.
        let is_free =
            |map: &RangeMap| map.moving.is_none() && map.ranges().count() < RANGES_MAX / 2;
        let Some(map) = map.filter(is_free) else {
            return Ok(());
        };
        let target = self.least_loaded_group(&map, None).await?;
        let Some(target) = target.filter(|target| *target != map.group_of(prefix)) else {
            return Ok(());
        };
        let (start, end) = RangeSelector::Prefix(prefix).span(&map);
        self.begin_move(bucket, &start, &end, target).await?;
        for _ in 0..STEPS_FOR_NEW_TABLE {
            if !self.advance_move(bucket).await? {
                break;
            }
        }
        Ok(())
    }

    /// One round of the balancer, `elapsed` after the last. Begins at most one move, and none while another is in progress.
    /// Returns whether it did.
    pub async fn balance_ranges(&self, is_leader: bool, elapsed: Duration) -> Result<bool, Error> {
        let sample = self.ranges().load.take(false);
        if !is_leader {
            return Ok(false);
        }
        let view = self.metadata().control(Freshness::Confirmed).await?;
        if !is_automatic(&view) {
            return Ok(false);
        }
        let planned = Box::pin(self.plan_balance(&view, &sample, elapsed)).await;
        self.ranges().load.take(true);
        let Some(plan) = planned? else {
            return Ok(false);
        };
        self.begin_move(&plan.bucket, &plan.span.0, &plan.span.1, plan.target).await?;
        Ok(true)
    }

    async fn plan_balance(
        &self,
        view: &ControlView,
        sample: &Sample,
        elapsed: Duration,
    ) -> Result<Option<Plan>, Error> {
        let maps = view.ranged_buckets().map_err(MetadataError::from)?;
        if maps.iter().any(|map| map.moving.is_some()) {
            return Ok(None);
        }
        let sizes = self.group_sizes().await?;
        if let Some(plan) = plan_by_load(view, &sizes, sample, elapsed)? {
            return Ok(Some(plan));
        }
        match self.plan_by_size(view, &sizes).await? {
            Some(plan) => Ok(Some(plan)),
            None => self.plan_merge(&maps, &sizes).await,
        }
    }

    /// Gives an empty range to the group of the range before it.
    async fn plan_merge(
        &self,
        maps: &[RangeMap],
        sizes: &BTreeMap<IndexGroupId, u64>,
    ) -> Result<Option<Plan>, Error> {
        for map in maps {
            let all: Vec<Range> = map.ranges().collect();
            if all.len() <= RANGES_KEPT || BucketName::is_internal(&map.bucket) {
                continue;
            }
            for (before, range) in all.iter().zip(&all[1..]) {
                if sizes.contains_key(&before.group)
                    && ranges::is_empty(self.metadata(), map, range).await?
                {
                    return Ok(Some(Plan {
                        bucket: map.bucket.clone(),
                        span: (range.start.clone(), range.end.clone()),
                        target: before.group,
                    }));
                }
            }
        }
        Ok(None)
    }

    /// Moves the front of the largest range in the largest group.
    async fn plan_by_size(
        &self,
        view: &ControlView,
        sizes: &BTreeMap<IndexGroupId, u64>,
    ) -> Result<Option<Plan>, Error> {
        let limit = RANGES_SPLIT_OBJECTS.get(view);
        let Some((source, smallest)) = imbalance(sizes, limit) else {
            return Ok(None);
        };
        let now = self.clock().monotonic();
        if now < *self.ranges().measure_after.lock() {
            return Ok(None);
        }
        // Splitting a smaller range would not relieve the group.
        let mut most_keys = limit / 100;
        let mut plan = None;
        for row in view.buckets("", None, usize::MAX).map_err(MetadataError::from)? {
            let Some(map) = map_of(view, &row.name)?.filter(has_room) else {
                continue;
            };
            let all: Vec<Range> = map.ranges().collect();
            for (at, range) in all.iter().enumerate() {
                if range.group != source {
                    continue;
                }
                let found = ranges::measure(self.metadata(), &map, range, MEASURED_PAGES).await?;
                let Some(split) = found.split_key.filter(|_| found.n_keys > most_keys) else {
                    continue;
                };
                // Joined to the range before it, the front adds no range to the map.
                let is_small = |group: &IndexGroupId| {
                    sizes.get(group).is_some_and(|size| *size < sizes[&source] / 2)
                };
                let before = at.checked_sub(1).map(|at| all[at].group).filter(is_small);
                most_keys = found.n_keys;
                plan = Some(Plan {
                    bucket: row.name.clone(),
                    span: (range.start.clone(), split),
                    target: before.unwrap_or(smallest),
                });
                if !found.is_complete {
                    return Ok(plan);
                }
            }
        }
        if plan.is_none() {
            *self.ranges().measure_after.lock() = now + MEASURE_AGAIN_AFTER;
        }
        Ok(plan)
    }
}

/// Moves the hottest range of the hottest group, or about half of its load. This node's writes stand for those of all nodes.
fn plan_by_load(
    view: &ControlView,
    sizes: &BTreeMap<IndexGroupId, u64>,
    sample: &Sample,
    elapsed: Duration,
) -> Result<Option<Plan>, MetadataError> {
    let mut by_bucket: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (bucket, key) in &sample.keys {
        by_bucket.entry(bucket.as_str()).or_default().push(key);
    }
    let mut hits: BTreeMap<IndexGroupId, u64> = sizes.keys().map(|group| (*group, 0)).collect();
    let mut candidates = Vec::new();
    for (bucket, mut keys) in by_bucket {
        let Some(map) = map_of(view, bucket)? else {
            continue;
        };
        keys.sort_unstable();
        for keys in keys.chunk_by(|a, b| map.range_of(a).start == map.range_of(b).start) {
            let range = map.range_of(keys[0]);
            hits.entry(range.group).and_modify(|n| *n += keys.len() as u64);
            if has_room(&map) {
                candidates.push((bucket, range, keys.len() as u64, middle_folder(keys)));
            }
        }
    }
    let n_nodes = view.map()?.map_or(1, |map| {
        let nodes = map.nodes.values();
        nodes.filter(|node| node.state == NodeState::NodeUp).count().max(1)
    });
    let writes_per_hit = sample.n_writes * n_nodes as u64 / (sample.keys.len() as u64).max(1);
    let limit = RANGES_SPLIT_WRITES.get(view).saturating_mul(elapsed.as_secs().max(1));
    let writes = hits.iter().map(|(group, n)| (*group, n * writes_per_hit));
    let Some((source, target)) = imbalance(&writes.collect(), limit) else {
        return Ok(None);
    };
    candidates.retain(|(_, range, ..)| range.group == source);
    candidates.sort_by_key(|(_, _, n_hits, _)| std::cmp::Reverse(*n_hits));
    let gap = hits[&source] - hits[&target];
    Ok(candidates.into_iter().find_map(|(bucket, range, n_hits, middle)| {
        // A range with little load is not worth its move, and one with all of it would only take the problem along.
        let start = match n_hits {
            n if n * 10 < gap => return None,
            n if n * 3 <= gap * 2 => range.start,
            _ => middle
                .filter(|key| *key > range.start.as_str() && !key.contains("_delta_log/"))?
                .to_owned(),
        };
        Some(Plan { bucket: bucket.to_owned(), span: (start, range.end), target })
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_above_the_limit_and_twice_the_smallest_gives_up_keys() {
        let of = |amounts: [u64; 3], limit| {
            imbalance(&(0..).map(IndexGroupId).zip(amounts).collect(), limit)
        };
        assert_eq!(of([50, 101, 70], 100), Some((IndexGroupId(1), IndexGroupId(0))));
        assert_eq!(of([51, 101, 70], 100), None);
        assert_eq!(of([0, 100, 0], 100), None);
        assert_eq!(of([0, 100, 0], 0), None);
    }
}
