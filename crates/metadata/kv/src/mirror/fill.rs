//! Fills a copy while the store serves requests.
//!
//! A snapshot of all families is copied into a new store, next to whatever the location holds.
//! Concurrent batches record their touched keys, which are then copied in rounds. The last round
//! blocks commits. It names the new copy in a new generation, makes the copy durable, and activates
//! it.

use super::copies::Member;
use super::lane::{Lane, Work};
use super::records::{CopyRecord, Id, put_copy, put_members, put_sequence};
use super::report::CopyState;
use super::shared::Shared;
use super::touched::Touched;
use super::witness::Witness;
use crate::{Direction, Durability, Error, Family, Kv, Op, Rows, WriteBatch};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Rows are copied in batches of this size, which amortises the calls and still lets a fill stop
/// promptly.
const STEP_BYTES: usize = 1024 * 1024;
/// The last round, which blocks writers, copies at most this many batches, unless writes outpace
/// all the earlier rounds.
const LAST_ROUND: u64 = 64;
const MAX_ROUNDS: usize = 50;

pub(super) enum FillError {
    /// The store is being closed.
    Closed,
    /// The target location or the source copy failed.
    Failed(Error),
}

impl From<Error> for FillError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// A snapshot of every family, with the sequence number of its last batch.
struct Source {
    kv: Arc<dyn Kv>,
    suspect: Arc<AtomicBool>,
    families: Vec<(Family, Arc<dyn Rows>)>,
    sequence: u64,
}

impl Shared {
    /// Fills the copy at a location and makes it live.
    pub(super) fn fill(&self, index: usize) -> Result<(), FillError> {
        let target = self.locations[index].location.build()?;
        let source = self.begin_fill(index)?;
        let result = self.fill_from(index, &target, source);
        self.commit.lock().filling.remove(&index);
        result
    }

    fn fill_from(
        &self,
        index: usize,
        target: &Arc<dyn Kv>,
        source: Source,
    ) -> Result<(), FillError> {
        let name = self.locations[index].location.name();
        self.check_fits(&name, &*source.kv, &**target)?;
        let mut step = Step::new(self, &name, target)?;
        for (family, rows) in &source.families {
            let family = *family;
            for row in rows.scan(Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
                let (key, value) = row.inspect_err(|_| self.mark_suspect(&source))?;
                step.add(Op::Put { family, key, value })?;
            }
        }
        // The snapshots are released, because they pin old row versions.
        let source = Source { families: Vec::new(), ..source };
        let mut at = source.sequence;
        for _ in 0..MAX_ROUNDS {
            let through = self.commit.lock().sequence;
            if through - at <= LAST_ROUND {
                break;
            }
            self.copy_changes(&source, &mut step, at, through)?;
            at = through;
            self.commit.lock().filling.insert(index, at);
        }
        self.join(index, target, &source, step, at)
    }

    /// Chooses a source copy, and retains the touched keys of all later batches.
    fn begin_fill(&self, index: usize) -> Result<Source, Error> {
        let mut commit = self.commit.lock();
        commit.check()?;
        let good = commit.live.iter().find(|member| !member.is_suspect());
        let member = good.or(commit.live.first()).expect("checked: a copy is live");
        let families = self.families.iter().map(|family| {
            let rows = member.kv.snapshot(*family)?;
            Ok((*family, rows))
        });
        let source = Source {
            families: families.collect::<Result<_, Error>>()?,
            kv: member.kv.clone(),
            suspect: member.suspect.clone(),
            sequence: commit.sequence,
        };
        let sequence = commit.sequence;
        commit.filling.insert(index, sequence);
        Ok(source)
    }

    /// Marks the source as suspect after a failed read, so that fills and readers use another copy.
    fn mark_suspect(&self, source: &Source) {
        source.suspect.store(true, Ordering::Release);
        self.notifier.notify();
    }

    fn copy_changes(
        &self,
        source: &Source,
        step: &mut Step<'_>,
        mut at: u64,
        through: u64,
    ) -> Result<(), FillError> {
        while at < through {
            let found = Touched::collect(&*source.kv, &self.families, at, through, STEP_BYTES);
            let found = found.inspect_err(|_| self.mark_suspect(source))?;
            let (touched, last) = found.ok_or_else(|| Error::Corrupt {
                store: "copy".into(),
                reason: format!("change records after {at} are missing"),
            })?;
            let mut target_failed = false;
            let done = touched
                .changes(&*source.kv, |op| step.add(op).inspect_err(|_| target_failed = true));
            if done.is_err() && !target_failed {
                self.mark_suspect(source);
            }
            done?;
            at = last;
        }
        Ok(())
    }

    /// Copies the last batches and makes the copy live, while commits are blocked.
    ///
    /// The order keeps a stale copy from being mistaken for a current one. First the location's
    /// witness file names the new copy, then the live copies do, and only then is it activated. Any
    /// copy that it later leaves behind therefore knows that it exists.
    fn join(
        &self,
        index: usize,
        target: &Arc<dyn Kv>,
        source: &Source,
        mut step: Step<'_>,
        at: u64,
    ) -> Result<(), FillError> {
        let location = &self.locations[index];
        let copy = self.random_id();
        self.announce(index, copy)?;
        let mut commit = self.commit.lock();
        commit.check()?;
        if !commit.live.iter().any(|m| Arc::ptr_eq(&m.kv, &source.kv)) {
            return Err(lost_meanwhile());
        }
        self.copy_changes(source, &mut step, at, commit.sequence)?;
        if !self.raise_with(&mut commit, copy)? {
            return Err(lost_meanwhile());
        }
        let set = commit.set;
        put_copy(&mut step.batch, CopyRecord { set, copy });
        put_members(&mut step.batch, &commit.members);
        put_sequence(&mut step.batch, commit.sequence);
        let activate = Work::Activate(location.location.clone());
        let done = step.end().and_then(|()| Ok(step.run(activate)?));
        if let Err(error) = done {
            // The copy may have been activated despite the error, so the others must move to a
            // higher generation before anything else is written.
            self.continue_without(&mut commit, Vec::new())?;
            return Err(error);
        }
        location.ours.store(true, Ordering::Release);
        commit.live.push(Member {
            location: index,
            copy,
            kv: target.clone(),
            lane: step.lane,
            suspect: Arc::new(AtomicBool::new(false)),
        });
        self.set_state(index, CopyState::Live);
        self.publish(&commit);
        self.update_witnesses(&commit);
        Ok(())
    }

    /// Records in the location's witness file which copy is about to become live there.
    fn announce(&self, index: usize, copy: Id) -> Result<(), Error> {
        let witness = Witness { joining: Some(copy), ..self.commit.lock().witness() };
        self.locations[index].location.write_witness(&witness.encode())
    }
}

fn lost_meanwhile() -> FillError {
    FillError::Failed(Error::ReadFailed {
        store: "copy".into(),
        reason: "a live copy was lost during the rebuild".into(),
    })
}

/// Buffers changes for the new copy and writes them in batches. It uses its own thread, which can
/// be abandoned if the drive hangs, because writers wait for the last batches.
struct Step<'a> {
    shared: &'a Shared,
    target: &'a Arc<dyn Kv>,
    lane: Option<Lane>,
    batch: WriteBatch,
}

impl<'a> Step<'a> {
    fn new(shared: &'a Shared, name: &str, target: &'a Arc<dyn Kv>) -> Result<Self, Error> {
        Ok(Self { shared, target, lane: shared.new_lane(name)?, batch: WriteBatch::new() })
    }

    fn add(&mut self, op: Op) -> Result<(), FillError> {
        self.batch.push(op);
        if self.batch.approximate_bytes() < STEP_BYTES {
            return Ok(());
        }
        if self.shared.notifier.is_closed() {
            return Err(FillError::Closed);
        }
        // The remaining space is reserved for the stores that are in use on that drive.
        self.target.check_room_to_grow()?;
        let batch = std::mem::take(&mut self.batch);
        Ok(self.run(Work::Write(batch, Durability::Buffered))?)
    }

    /// Writes the remaining changes and syncs the copy.
    fn end(&mut self) -> Result<(), FillError> {
        let batch = std::mem::take(&mut self.batch);
        Ok(self.run(Work::Write(batch, Durability::Synced))?)
    }

    fn run(&self, work: Work) -> Result<(), Error> {
        match &self.lane {
            Some(lane) => lane.run(self.target, work, self.shared.options.stall_limit),
            None => work.run(&**self.target),
        }
    }
}
