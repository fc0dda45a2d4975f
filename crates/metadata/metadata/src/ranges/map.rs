//! Which index group has which keys of a bucket.

use crate::control::RowShapeError;
use lakeport_proto::control::{BucketRangesRow, MovePhase, RangeMoveRow, RangeStart};
use lakeport_types::{BucketId, IndexGroupId, TimestampMs};
use std::sync::Arc;

/// Ranges of one bucket. The map is one control row, and a listing may have to ask each range.
pub const RANGES_MAX: usize = 512;

/// The keys from `start` up to, but without, `end`, and their group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    pub start: String,
    /// Empty: no bound.
    pub end: String,
    pub group: IndexGroupId,
}

/// A move of keys to another group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeMove {
    /// Higher than that of every earlier move.
    pub id: u64,
    pub start: String,
    /// Empty: no bound.
    pub end: String,
    pub source: IndexGroupId,
    pub target: IndexGroupId,
    /// Whether the move is decided, and how.
    pub phase: MovePhase,
    pub started: TimestampMs,
}

/// The ranges of a bucket. Neighbours are in different groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeMap {
    pub bucket: String,
    pub bucket_id: BucketId,
    /// The group that decides about the bucket's settings and its deletion.
    pub home: IndexGroupId,
    /// Rises with each change of the map or of its move; 0 before the first.
    pub epoch: u64,
    pub moving: Option<RangeMove>,
    /// In order; the first is the empty key.
    starts: Arc<[(String, IndexGroupId)]>,
    hosts: Vec<IndexGroupId>,
}

impl RangeMap {
    /// The map of a bucket that never had a move.
    pub fn single(name: &str, bucket_id: BucketId, home: IndexGroupId) -> Self {
        Self {
            bucket: name.to_owned(),
            bucket_id,
            home,
            epoch: 0,
            moving: None,
            starts: Arc::new([(String::new(), home)]),
            hosts: vec![home],
        }
    }

    /// Whether the bucket never had a move.
    pub fn is_single(&self) -> bool {
        self.epoch == 0
    }

    pub fn group_of(&self, key: impl AsRef<[u8]>) -> IndexGroupId {
        self.starts[self.position(key.as_ref())].1
    }

    pub fn range_of(&self, key: impl AsRef<[u8]>) -> Range {
        self.range_at(self.position(key.as_ref()))
    }

    /// All ranges, in order.
    pub fn ranges(&self) -> impl Iterator<Item = Range> {
        (0..self.starts.len()).map(|at| self.range_at(at))
    }

    /// Every group that may have rows of the bucket, the home first.
    pub fn hosts(&self) -> &[IndexGroupId] {
        &self.hosts
    }

    fn position(&self, key: &[u8]) -> usize {
        self.starts.partition_point(|(start, _)| start.as_bytes() <= key) - 1
    }

    fn range_at(&self, at: usize) -> Range {
        let (start, group) = self.starts[at].clone();
        let end = self.starts.get(at + 1).map(|(next, _)| next.clone());
        Range { start, end: end.unwrap_or_default(), group }
    }

    pub(crate) fn add_host(&mut self, group: IndexGroupId) {
        if !self.hosts.contains(&group) {
            self.hosts.push(group);
        }
    }

    /// Gives the keys from `start` up to `end` to a group.
    pub(crate) fn assign(&mut self, start: &str, end: &str, group: IndexGroupId) {
        let all = || self.starts.iter().cloned();
        let mut starts: Vec<_> = all().filter(|(key, _)| key.as_str() < start).collect();
        starts.push((start.to_owned(), group));
        if !end.is_empty() {
            starts.push((end.to_owned(), self.group_of(end)));
            starts.extend(all().filter(|(key, _)| key.as_str() > end));
        }
        starts.dedup_by_key(|(_, group)| *group);
        self.starts = starts.into();
    }

    pub(crate) fn to_row(&self) -> BucketRangesRow {
        let ranges = self
            .starts
            .iter()
            .map(|(start, group)| RangeStart { start: start.clone(), index_group: group.0 });
        BucketRangesRow {
            name: self.bucket.clone(),
            bucket_id: self.bucket_id.0,
            epoch: self.epoch,
            ranges: ranges.collect(),
            hosts: self.hosts.iter().map(|group| group.0).collect(),
            moving: self.moving.clone().map(|moving| RangeMoveRow {
                id: moving.id,
                start: moving.start,
                end: moving.end,
                source: moving.source.0,
                target: moving.target.0,
                phase: moving.phase.into(),
                started_ms: moving.started.0,
            }),
        }
    }
}

impl TryFrom<BucketRangesRow> for RangeMap {
    type Error = RowShapeError;

    fn try_from(row: BucketRangesRow) -> Result<Self, Self::Error> {
        let is_whole = row.ranges.first().is_some_and(|first| first.start.is_empty())
            && row.ranges.is_sorted_by(|a, b| a.start < b.start);
        let home = row.hosts.first().copied().filter(|_| is_whole);
        let starts =
            row.ranges.into_iter().map(|range| (range.start, IndexGroupId(range.index_group)));
        Ok(Self {
            bucket: row.name,
            bucket_id: BucketId(row.bucket_id),
            home: IndexGroupId(home.ok_or(RowShapeError { what: "bucket ranges" })?),
            epoch: row.epoch,
            moving: row.moving.map(|moving| RangeMove {
                id: moving.id,
                phase: moving.phase(),
                start: moving.start,
                end: moving.end,
                source: IndexGroupId(moving.source),
                target: IndexGroupId(moving.target),
                started: TimestampMs(moving.started_ms),
            }),
            starts: starts.collect(),
            hosts: row.hosts.into_iter().map(IndexGroupId).collect(),
        })
    }
}

/// The start and end of the range of all keys with a prefix.
pub fn prefix_range(prefix: &str) -> (String, String) {
    let mut end = prefix.to_owned();
    while let Some(last) = end.pop() {
        if let Some(next) = (last..=char::MAX).nth(1) {
            end.push(next);
            break;
        }
    }
    (prefix.to_owned(), end)
}
