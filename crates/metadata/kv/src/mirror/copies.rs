use super::lane::{Lane, Work, no_answer};
use super::records::Id;
use crate::{Error, Family, Kv, Rows};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// A lagging copy is awaited in this many steps. Counting steps instead of elapsed time keeps a
/// process that was paused from mistaking its copies for hung.
const LAG_STEPS: u32 = 20;

/// A live copy, as writers see it.
pub(super) struct Member {
    pub(super) location: usize,
    pub(super) copy: Id,
    pub(super) kv: Arc<dyn Kv>,
    /// `None` when copies are written inline.
    pub(super) lane: Option<Lane>,
    /// Set by a reader that got an error. The next writer drops the copy.
    pub(super) suspect: Arc<AtomicBool>,
}

/// A live copy, as readers see it.
pub(super) struct Reader {
    pub(super) kv: Arc<dyn Kv>,
    rows: BTreeMap<Family, Arc<dyn Rows>>,
    in_memory: BTreeMap<Family, Arc<dyn Rows>>,
    suspect: Arc<AtomicBool>,
}

impl Member {
    pub(super) fn is_suspect(&self) -> bool {
        self.suspect.load(Ordering::Acquire)
    }

    pub(super) fn reader(&self, families: &[Family]) -> Reader {
        let rows = families.iter().map(|f| (*f, self.kv.rows(*f))).collect();
        let in_memory = |f: &Family| Some((*f, self.kv.rows_in_memory(*f)?));
        Reader {
            kv: self.kv.clone(),
            rows,
            in_memory: families.iter().filter_map(in_memory).collect(),
            suspect: self.suspect.clone(),
        }
    }
}

impl Reader {
    pub(super) fn rows(&self, family: Family) -> Result<&Arc<dyn Rows>, Error> {
        self.rows.get(&family).ok_or(Error::UnknownFamily { family: family.0 })
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.suspect.load(Ordering::Acquire)
    }

    pub(super) fn in_memory(&self, family: Family) -> Option<&dyn Rows> {
        self.in_memory.get(&family).map(|rows| &**rows)
    }

    /// Marks the copy as suspect, and returns whether it was healthy before.
    pub(super) fn suspect(&self) -> bool {
        !self.suspect.swap(true, Ordering::AcqRel)
    }

    pub(super) fn flag(&self) -> Arc<AtomicBool> {
        self.suspect.clone()
    }
}

/// Runs `work` on all members concurrently, and returns the results in member order. A member fails
/// if it lags half of `limit` behind the first success. Until one succeeds there is no timeout,
/// because there is no better copy to continue with.
pub(super) fn on_all(members: &[Member], work: &Work, limit: Duration) -> Vec<Result<(), Error>> {
    let [first, others @ ..] = members else {
        return Vec::new();
    };
    if others.is_empty() || first.lane.is_none() {
        let each = members.iter();
        return each.map(|m| work.clone().run(&*m.kv)).collect();
    }
    let (reply, replies) = channel();
    for (index, member) in members.iter().enumerate() {
        match &member.lane {
            Some(lane) => lane.send(member.kv.clone(), work.clone(), index, &reply),
            None => drop(reply.send((index, work.clone().run(&*member.kv)))),
        }
    }
    drop(reply);
    let mut results = vec![None; members.len()];
    let lag_limit = limit / 2;
    let mut steps = 0;
    while results.contains(&None) && steps < LAG_STEPS {
        match replies.recv_timeout(lag_limit / LAG_STEPS) {
            Ok((index, result)) => results[index] = Some(result),
            Err(RecvTimeoutError::Timeout) => steps += u32::from(results.contains(&Some(Ok(())))),
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    let answers = results.into_iter();
    answers.map(|result| result.unwrap_or_else(|| Err(no_answer(lag_limit)))).collect()
}
