use super::timers::next_beat;
use super::{RaftHandle, metrics_of, seen};
use crate::blocking::blocking;
use crate::log::{GroupLog, LogHolds};
use crate::settings::KeptLog;
use crate::state::GroupState;
use lakeport_kv::Headroom;
use lakeport_metadata::Plane;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The log may grow beyond what is kept by one part in eight before it is cut, so that a cut is rare.
const fn grown(kept: u64) -> u64 {
    kept + kept / 8
}

const MIB: u64 = 1024 * 1024;

const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_WHEN_SHORT: Duration = Duration::from_secs(1);

/// The log holds small objects too, also deleted ones. So entries older than this many pauses are
/// kept only while they are smaller than the group's rows: otherwise a snapshot is cheaper to send.
const RECENT_PAUSES: usize = 12;
const OLD_BYTES_MIN: u64 = 4 * MIB;
/// What is kept on a drive that is short of space.
const BYTES_WHEN_SHORT: u64 = MIB / 4;
/// What both rules leave: four times what a leader has in flight.
const ENTRIES_LEAST: u64 = 8;

/// The most that is kept for a follower that is catching up, by snapshot or from the log.
const HELD_BYTES: u64 = 16 * 1024 * MIB;
const HELD_BYTES_WHEN_SHORT: u64 = 4 * MIB;
/// Nothing is kept for a follower that has not responded for this long.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// Keeps a group's log short.
pub(crate) struct Retention {
    pub(crate) plane: Plane,
    pub(crate) raft: RaftHandle,
    pub(crate) log: Arc<GroupLog>,
    pub(crate) state: Arc<GroupState>,
    pub(crate) kept: KeptLog,
    pub(crate) holds: Arc<LogHolds>,
    /// The entries up to this index go as soon as the followers have them, because they may hold erased objects.
    pub(crate) erased_through: Arc<AtomicU64>,
    /// The origin of the node's heartbeats, so that all groups check their logs in one wake-up.
    pub(crate) origin: tokio::time::Instant,
}

impl Retention {
    pub(crate) async fn run(self) {
        // The applied index at each of the last looks.
        let mut recent = VecDeque::new();
        loop {
            let pause = if self.is_short() { PAUSE_WHEN_SHORT } else { PAUSE };
            let now = tokio::time::Instant::now();
            tokio::time::sleep_until(next_beat(self.origin, pause, now)).await;
            self.report();
            if self.state.has_abandoned_transfer()
                && let Err(error) = blocking(|| self.state.discard_transfer())
            {
                tracing::warn!(plane = %self.plane, %error, "failed to remove an incomplete snapshot");
            }
            let Some(applied) = self.state.applied().0 else {
                continue;
            };
            recent.push_back(applied.index);
            let old = (recent.len() > RECENT_PAUSES).then(|| recent.pop_front());
            match self.cut_below(applied.index, old.flatten()) {
                Ok(None) => {}
                Ok(Some(upto)) => {
                    if self.purge(upto).await.is_err() {
                        return;
                    }
                }
                Err(e) => {
                    tracing::warn!(plane = %self.plane, error = %e, "failed to truncate the Raft log");
                }
            }
        }
    }

    fn is_short(&self) -> bool {
        self.state.kv().headroom() < Headroom::Ample
    }

    fn report(&self) {
        let m = seen(&self.raft.data_metrics());
        let index = |id: &Option<crate::types::LogId>| id.map_or(0, |id| id.index);
        let committed = index(&m.local_committed);
        let applied = index(&m.last_applied);
        let group = self.plane.to_string();
        metrics::gauge!("lakeport_raft_commit_index", "group" => group.clone())
            .set(committed as f64);
        metrics::gauge!("lakeport_raft_purged_index", "group" => group.clone())
            .set(index(&self.log.ends().0) as f64);
        metrics::gauge!("lakeport_raft_apply_lag_entries", "group" => group)
            .set(committed.saturating_sub(applied) as f64);
    }

    /// The last entry to be purged, when the log has grown enough. Entries up to `last` are applied,
    /// and those up to `old` are not recent.
    fn cut_below(&self, last: u64, old: Option<u64>) -> io::Result<Option<u64>> {
        let first = self.log.ends().0.map_or(0, |id| id.index + 1);
        let bytes_after = |index| self.log.bytes_after(index);
        let down_to = |bytes| {
            let entries_min = self.kept.entries_min.min(ENTRIES_LEAST);
            let kept = KeptLog { entries_min, bytes, ..self.kept };
            plan(kept, first, last, bytes_after)
        };
        let is_short = self.is_short();
        let early = if is_short {
            down_to(BYTES_WHEN_SHORT)?
        } else if old >= Some(first) && bytes_after(first)? > grown(OLD_BYTES_MIN) {
            let stored = blocking(|| self.state.stored_bytes());
            stored.map_or(Ok(None), |bytes| down_to(bytes.max(OLD_BYTES_MIN)))?.min(old)
        } else {
            None
        };
        let erased = Some(self.erased_through.load(Ordering::Relaxed).min(last))
            .filter(|index| *index >= first.max(1));
        let Some(upto) = plan(self.kept, first, last, bytes_after)?.max(early).max(erased) else {
            return Ok(None);
        };
        let held_bytes = if is_short { HELD_BYTES_WHEN_SHORT } else { HELD_BYTES };
        spare_followers(first..=upto, &self.followers(), held_bytes, bytes_after)
    }

    /// The last entry of each follower that responds, and of each snapshot that is being sent.
    fn followers(&self) -> Vec<u64> {
        let metrics = metrics_of(&self.raft);
        let responds = |id: &u64| {
            let mut acks = metrics.heartbeat.iter().flatten();
            let ack = acks.find(|(node, _)| *node == id).and_then(|(_, at)| at.as_ref());
            ack.is_some_and(|at| at.into_inner().elapsed() < SILENT_AFTER)
        };
        let others = metrics.replication.iter().flatten();
        let others = others.filter(|(id, _)| **id != metrics.id && responds(id));
        let has = others.filter_map(|(_, at)| at.map(|at| at.index));
        has.chain(self.holds.indexes()).collect()
    }

    async fn purge(&self, upto: u64) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        // Only what a snapshot covers may be purged; ours are markers of the present state.
        self.raft.trigger().snapshot().await?;
        let mut metrics = self.raft.data_metrics();
        let covered = metrics.wait_until(|m| m.snapshot.is_some_and(|id| id.index >= upto));
        if tokio::time::timeout(PAUSE, covered).await.is_err() {
            return Ok(());
        }
        self.raft.trigger().purge_log(upto).await?;
        Ok(())
    }
}

/// What of `first..=last` is to be purged, where `last` is the entry applied last. `bytes_after` tells
/// how many bytes lie behind an index.
fn plan(
    kept: KeptLog,
    first: u64,
    last: u64,
    bytes_after: impl Fn(u64) -> io::Result<u64>,
) -> io::Result<Option<u64>> {
    let n = last + 1 - first.min(last + 1);
    if n <= kept.entries_min {
        return Ok(None);
    }
    let large = bytes_after(first)? > grown(kept.bytes);
    if n <= grown(kept.entries) && !large {
        return Ok(None);
    }
    // The smallest index that may stay first: by count, then by bytes between the two bounds.
    let mut low = first.max((last + 1).saturating_sub(kept.entries));
    let mut high = last + 1 - kept.entries_min;
    while low < high {
        let middle = low.midpoint(high);
        if bytes_after(middle)? > kept.bytes {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low.checked_sub(1).filter(|upto| *upto >= first))
}

/// The end of what can be purged of `planned` without taking from a follower what it needs next,
/// given the last entry that each has. One that lacks more than `held_bytes` is not waited for.
fn spare_followers(
    planned: RangeInclusive<u64>,
    followers: &[u64],
    held_bytes: u64,
    bytes_after: impl Fn(u64) -> io::Result<u64>,
) -> io::Result<Option<u64>> {
    let (first, mut upto) = planned.into_inner();
    for has in followers {
        if has + 1 >= first && *has < upto && bytes_after(has + 1)? <= held_bytes {
            upto = *has;
        }
    }
    Ok(Some(upto).filter(|upto| *upto >= first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(first: u64, last: u64, entry_bytes: u64, expected: Option<u64>) {
        let bytes_after = |index| Ok((last - index) * entry_bytes);
        let planned = plan(KeptLog::default(), first, last, bytes_after).unwrap();
        assert_eq!(planned, expected, "{first}..={last} of {entry_bytes}");
    }

    #[test]
    fn keeps_what_followers_need_within_a_bound() {
        let bytes_after = |index| Ok(1000 - index);
        let cut = |followers: &[u64], held| {
            spare_followers(100..=900, followers, held, bytes_after).unwrap()
        };
        assert_eq!(cut(&[950], 1000), Some(900));
        assert_eq!(cut(&[600, 300], 1000), Some(300));
        assert_eq!(cut(&[600, 300], 500), Some(600));
        assert_eq!(cut(&[99], 1000), None);
        // What it needs is gone already.
        assert_eq!(cut(&[98], 1000), Some(900));
    }

    #[test]
    fn keeps_enough_and_not_much_more() {
        check(0, 0, 100, None);
        check(0, 56_248, 100, None);
        check(0, 56_250, 100, Some(6_250));
        check(100_000, 156_000, 100, None);
        check(100_000, 160_000, 100, Some(110_000));
        // 64 KiB each: a gigabyte holds 16,384 of them.
        check(0, 20_000, 65_536, Some(20_000 - 16_384 - 1));
        check(0, 16_000, 65_536, None);
        // 1 MiB each: the floor holds.
        check(0, 20_000, 1 << 20, Some(15_000));
        check(0, 4_999, 4 << 20, None);
    }
}
