use super::{RaftHandle, seen};
use crate::log::GroupLog;
use crate::settings::KeptLog;
use crate::state::GroupState;
use lakeport_metadata::Plane;
use openraft::async_runtime::WatchReceiver;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The log may grow beyond what is kept by one part in eight before it is cut, so that a cut is rare.
const fn grown(kept: u64) -> u64 {
    kept + kept / 8
}

const PAUSE: Duration = Duration::from_secs(5);

/// Keeps a group's log short.
pub(crate) struct Retention {
    pub(crate) plane: Plane,
    pub(crate) raft: RaftHandle,
    pub(crate) log: Arc<GroupLog>,
    pub(crate) state: Arc<GroupState>,
    pub(crate) kept: KeptLog,
}

impl Retention {
    /// Looks at the log from time to time, until the group ends.
    pub(crate) async fn run(self) {
        loop {
            tokio::time::sleep(PAUSE).await;
            self.report();
            match self.cut_below() {
                Ok(None) => {}
                Ok(Some(upto)) => {
                    if self.purge(upto).await.is_err() {
                        return;
                    }
                }
                Err(e) => {
                    tracing::warn!(plane = %self.plane, error = %e, "failed to truncate the Raft log")
                }
            }
        }
    }

    fn report(&self) {
        let m = seen(&self.raft.data_metrics());
        let index = |id: &Option<crate::types::LogId>| id.map_or(0, |id| id.index);
        let (committed, applied) = (index(&m.local_committed), index(&m.last_applied));
        let group = self.plane.to_string();
        metrics::gauge!("lakeport_raft_commit_index", "group" => group.clone())
            .set(committed as f64);
        metrics::gauge!("lakeport_raft_apply_lag_entries", "group" => group)
            .set(committed.saturating_sub(applied) as f64);
    }

    /// The last entry to be purged, when the log has grown enough.
    fn cut_below(&self) -> io::Result<Option<u64>> {
        let Some(applied) = self.state.applied().0 else {
            return Ok(None);
        };
        let first = self.log.ends().0.map_or(0, |id| id.index + 1);
        let bytes_after = |index| self.log.bytes_after(index);
        plan(self.kept, first, applied.index, bytes_after)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn check(first: u64, last: u64, entry_bytes: u64, expected: Option<u64>) {
        let bytes_after = |index| Ok((last - index) * entry_bytes);
        let planned = plan(KeptLog::default(), first, last, bytes_after).unwrap();
        assert_eq!(planned, expected, "{first}..={last} of {entry_bytes}");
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
