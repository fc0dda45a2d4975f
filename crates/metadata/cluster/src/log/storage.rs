use super::{GroupLog, LogWriter};
use crate::types::{Entry, LogId, TypeConfig, Vote};
use futures::stream::{self, Stream};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// Bytes of entries read for one replication request. A request must fit into a heartbeat interval
/// on a slow link: 200 ms of 100 Mbit/s carry 2.5 MB.
const REPLICATION_READ_BYTES: usize = 2 * 1024 * 1024;

/// Bytes of entries held while many are applied at once, at a start or behind a leader.
const APPLY_READ_BYTES: usize = 8 * 1024 * 1024;

pub(crate) struct GroupLogStorage {
    log: Arc<GroupLog>,
    writer: Arc<LogWriter>,
}

pub(crate) struct GroupLogReader {
    log: Arc<GroupLog>,
}

impl GroupLogStorage {
    pub(crate) fn new(log: Arc<GroupLog>, writer: Arc<LogWriter>) -> Self {
        Self { log, writer }
    }
}

impl RaftLogStorage<TypeConfig> for GroupLogStorage {
    type LogReader = GroupLogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let (last_purged_log_id, last_log_id) = self.log.ends();
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        GroupLogReader { log: self.log.clone() }
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.writer.save_vote(self.log.clone(), *vote).await?;
        self.log.set_vote(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.log.set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.committed())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (batch, last) = self.log.stage(entries.into_iter().collect())?;
        self.writer.append(self.log.clone(), batch, last, callback);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let batch = self.log.stage_truncate(last_log_id)?;
        let log = self.log.clone();
        self.writer.truncate(log, batch, last_log_id).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let batch = self.log.stage_purge(log_id);
        self.writer.purge(batch).await
    }
}

/// First index and the index behind the last of any range.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(i) => *i,
        Bound::Excluded(i) => i.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(i) => i.saturating_add(1),
        Bound::Excluded(i) => *i,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for GroupLogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (from, to) = bounds(&range);
        self.log.read(from, to, usize::MAX)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.log.read(start, end, REPLICATION_READ_BYTES)
    }

    /// Reads as it goes, so that a long stretch to be applied does not have to fit into memory.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let pending: VecDeque<Entry> = VecDeque::new();
        let state = Some((self.log.clone(), from, pending));
        stream::unfold(state, move |state| async move {
            let (log, from, mut pending) = state?;
            if pending.is_empty() && from < to {
                match log.read(from, to, APPLY_READ_BYTES) {
                    Ok(entries) => pending.extend(entries),
                    Err(e) => return Some((Err(e), None)),
                }
            }
            let entry = pending.pop_front()?;
            let next = entry.log_id.index + 1;
            let from = if pending.is_empty() { next } else { from };
            Some((Ok(entry), Some((log, from, pending))))
        })
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.log.vote())
    }
}
