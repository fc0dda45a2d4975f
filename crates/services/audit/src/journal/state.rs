//! What a node remembers about its journal besides the records: `state.json`.

use super::segment::{Segment, Stream};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const FILE: &str = "state.json";

/// With more gaps, the two oldest of one kind are merged.
const GAPS_MAX: usize = 32;
/// Drops that are closer in time make one gap.
const GAP_DISTANCE_MS: u64 = 60_000;

/// Where records go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Sink {
    Local,
    File,
    Webhook,
    Table,
}

impl Sink {
    pub(crate) const ALL: [Self; 4] = [Self::Local, Self::File, Self::Webhook, Self::Table];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::File => "file",
            Self::Webhook => "webhook",
            Self::Table => "table",
        }
    }
}

/// How far a sink has come: for each stream a segment's ID, and the number of its records that were delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor([(u64, u64); 3]);

impl Cursor {
    /// Records of a segment that are still to be delivered.
    pub(crate) fn remaining(&self, segment: &Segment) -> u64 {
        let (id, n_done) = self.0[segment.stream as usize];
        match segment.id.cmp(&id) {
            std::cmp::Ordering::Less => 0,
            std::cmp::Ordering::Equal => segment.extent.n_records.saturating_sub(n_done),
            std::cmp::Ordering::Greater => segment.extent.n_records,
        }
    }

    pub(super) fn set(&mut self, segment: &Segment, n_done: u64) {
        self.0[segment.stream as usize] = (segment.id, n_done);
    }

    pub(super) fn last_segment(&self) -> u64 {
        self.0.iter().map(|(id, _)| *id).max().unwrap_or(0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Cause {
    /// They could not be stored.
    Dropped,
    /// The process ended without writing its queue.
    Crashed,
    /// `audit.enabled` was off.
    Disabled,
    /// The node had run before its journal began.
    NoJournal,
    /// They were deleted before their usage was counted. Only usage has such gaps.
    Uncounted,
}

/// A period in which records are, or may be, missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Gap {
    pub(crate) cause: Cause,
    pub(crate) from_ms: u64,
    /// `u64::MAX` while it lasts.
    pub(crate) to_ms: u64,
    /// How many, if that is known.
    pub(crate) n_records: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct State {
    /// Of the copies on several drives, the one with the highest serial counts.
    pub(super) serial: u64,
    /// The node that saved it. A drive that another node takes over brings a state that is not that node's.
    pub(super) node: u64,
    /// The node's number when the journal began. A node that rejoins gets a new one, and keeps its journal.
    pub(crate) first_node: u64,
    /// When the running process started; 0 after a clean stop.
    pub(super) started_ms: u64,
    pub(crate) cursors: BTreeMap<Sink, Cursor>,
    pub(crate) dropped: BTreeMap<Sink, u64>,
    pub(crate) gaps: Vec<Gap>,
    /// Requests that were deleted for space before the archive had them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) uncounted: Vec<Gap>,
    /// For each stream, the time of the newest record that was deleted.
    pub(super) expired_ms: [u64; 3],
    /// When the node began to record users' reads; 0 if it always has. Absent in the state of an earlier release.
    pub(crate) users_reads_since_ms: Option<u64>,
}

impl State {
    pub(crate) fn expired_ms(&self, stream: Stream) -> u64 {
        self.expired_ms[stream as usize]
    }

    pub(super) fn count_dropped(&mut self, sink: Sink, n_records: u64) {
        *self.dropped.entry(sink).or_default() += n_records;
        metrics::counter!("lakeport_audit_dropped_total", "sink" => sink.name())
            .increment(n_records);
    }

    /// The periods in which usage is, or may be, missing.
    pub(crate) fn usage_gaps(&self) -> Vec<Gap> {
        self.gaps.iter().chain(&self.uncounted).copied().collect()
    }

    pub(super) fn add_gap(&mut self, gap: Gap) {
        // The previous release must be able to read `gaps`.
        let gaps = if gap.cause == Cause::Uncounted { &mut self.uncounted } else { &mut self.gaps };
        let last = gaps.iter_mut().rfind(|last| last.cause == gap.cause);
        match last {
            Some(last)
                if matches!(gap.cause, Cause::Dropped | Cause::Uncounted)
                    && gap.from_ms <= last.to_ms.saturating_add(GAP_DISTANCE_MS) =>
            {
                last.merge(gap);
            }
            _ => gaps.push(gap),
        }
        shorten_gaps(gaps, GAPS_MAX);
    }

    /// If the journal was lost after the archive was complete up to a time, with these gaps, only the rest is missing.
    pub(super) fn resume(&mut self, complete_ms: u64, gaps: &[Gap]) {
        let is_loss = |gap: &&mut Gap| {
            gap.cause == Cause::NoJournal && gap.from_ms == 0 && gap.to_ms > complete_ms
        };
        let Some(loss) = self.gaps.iter_mut().find(is_loss).filter(|_| complete_ms > 0) else {
            return;
        };
        loss.from_ms = complete_ms;
        let earlier = gaps.iter().map(|gap| Gap { to_ms: gap.to_ms.min(complete_ms), ..*gap });
        self.gaps = earlier.chain(self.gaps.iter().copied()).collect();
    }

    /// Begins or ends the period in which recording is off.
    pub(super) fn set_enabled(&mut self, is_enabled: bool, now_ms: u64) {
        let open = self.gaps.iter_mut().find(|gap| gap.to_ms == u64::MAX);
        match (open, is_enabled) {
            (Some(gap), true) => gap.to_ms = now_ms,
            (None, false) => self.add_gap(Gap::new(Cause::Disabled, now_ms, u64::MAX)),
            _ => {}
        }
    }
}

/// Merges the two oldest gaps of one cause until at most `n_max` are left.
pub(crate) fn shorten_gaps(gaps: &mut Vec<Gap>, n_max: usize) {
    while gaps.len() > n_max {
        let earlier = |at: usize| gaps[..at].iter().position(|gap| gap.cause == gaps[at].cause);
        let Some((first, second)) = (1..gaps.len()).find_map(|at| Some((earlier(at)?, at))) else {
            return;
        };
        let gap = gaps.remove(second);
        gaps[first].merge(gap);
    }
}

impl Gap {
    pub(crate) fn new(cause: Cause, from_ms: u64, to_ms: u64) -> Self {
        Self { cause, from_ms, to_ms, n_records: 0 }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.from_ms = self.from_ms.min(other.from_ms);
        self.to_ms = self.to_ms.max(other.to_ms);
        self.n_records += other.n_records;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_journal_lacks_only_what_was_not_archived() {
        let mut state = State::default();
        state.add_gap(Gap::new(Cause::NoJournal, 0, 900));
        let archived = [Gap::new(Cause::Disabled, 200, u64::MAX)];
        let expected = [Gap::new(Cause::Disabled, 200, 500), Gap::new(Cause::NoJournal, 500, 900)];
        for _ in 0..2 {
            state.resume(500, &archived);
            assert_eq!(state.gaps, expected);
        }
        // The archive began after that loss, and has nothing from before it.
        state.gaps = vec![Gap::new(Cause::NoJournal, 0, 400)];
        state.resume(500, &[]);
        assert_eq!(state.gaps, [Gap::new(Cause::NoJournal, 0, 400)]);
    }
}
