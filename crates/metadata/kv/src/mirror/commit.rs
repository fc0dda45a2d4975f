//! Commits a group on all live copies, and drops the copies that fail.

use super::copies::{Member, on_all};
use super::errors::changed_nothing;
use super::group::Group;
use super::lane::Work;
use super::records::{Id, Members, put_members, put_sequence};
use super::report::CopyState;
use super::shared::Shared;
use super::touched::{KEPT, TRIMMED_AT_ONCE, put_touched, trim_touched};
use super::witness::Witness;
use crate::{Durability, Error, WriteBatch};
use metrics::{counter, histogram};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The number and interval of retries of a new generation when all copies are out of space. The
/// copies then release their reserve, and resume within seconds.
const SPACE_RETRIES: u32 = 150;
const SPACE_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The state that carries over from one commit to the next.
pub(super) struct Commit {
    pub(super) set: Id,
    pub(super) members: Members,
    pub(super) sequence: u64,
    pub(super) live: Vec<Member>,
    /// The oldest batch whose touched keys are kept.
    pub(super) first_kept: u64,
    /// The locations that are being filled, each with the last batch that it has.
    pub(super) filling: BTreeMap<usize, u64>,
    /// Set when no copy is left. Every later write is refused.
    pub(super) failed: Option<String>,
}

impl Shared {
    /// Commits a group.
    ///
    /// # Durability
    /// When this returns `Ok`, a `Synced` group is flushed on every copy that is still live, and
    /// those copies have recorded that any dropped copy is stale.
    pub(super) fn commit_group(&self, group: &mut Group) -> Result<(), Error> {
        let mut commit = self.commit.lock();
        #[expect(clippy::cast_precision_loss, reason = "a statistic")]
        histogram!("lakeport_kv_mirror_group_batches").record(group.len() as f64);
        commit.check()?;
        self.drop_suspects(&mut commit)?;
        if group.batch.is_empty() {
            return match group.durability {
                Durability::Synced => self.do_on_all(&mut commit, Work::Flush),
                Durability::Buffered => Ok(()),
            };
        }
        // Space is checked on all copies before any is written. The mirror's own writes, which drop
        // a copy or catch one up, are small and exempt, because the store would be lost without
        // them.
        self.drop_full(&mut commit)?;
        let mut batch = std::mem::take(&mut group.batch);
        let sequence = commit.sequence + 1;
        let trimmed = self.locations.len() > 1 && commit.add_touched(&mut batch, sequence);
        put_sequence(&mut batch, sequence);
        self.do_on_all(&mut commit, Work::Write(batch, group.durability))?;
        commit.sequence = sequence;
        if trimmed {
            commit.first_kept += TRIMMED_AT_ONCE;
        }
        Ok(())
    }

    /// Drops the copies on which a read failed, provided that a healthy copy remains. If all are
    /// suspect, none is dropped, because each may hold rows that the others have lost.
    pub(super) fn drop_suspects(&self, commit: &mut Commit) -> Result<(), Error> {
        let good = commit.live.iter().filter(|m| !m.is_suspect()).count();
        // Even a suspect last copy is kept, since it can still serve its undamaged rows.
        if good == 0 || good == commit.live.len() {
            return Ok(());
        }
        let live = std::mem::take(&mut commit.live);
        let (suspects, good) = live.into_iter().partition(|member| member.is_suspect());
        commit.live = good;
        let suspects: Vec<Member> = suspects;
        let with_reason = |member: Member| {
            let reason = if self.locations[member.location].moved.load(Ordering::Acquire) {
                "its directory was removed, unmounted or replaced"
            } else {
                "a read failed"
            };
            (member, reason.to_owned())
        };
        self.continue_without(commit, suspects.into_iter().map(with_reason).collect())
    }

    /// Runs `work` on all live copies, and drops those that fail.
    fn do_on_all(&self, commit: &mut Commit, work: Work) -> Result<(), Error> {
        let results = on_all(&commit.live, &work, self.options.stall_limit);
        // If no copy accepted the work, those that refused it without a change are still in sync.
        let is_taken = results.iter().any(Result::is_ok);
        let mut lost = Vec::new();
        let mut outcome = Ok(());
        for (member, result) in std::mem::take(&mut commit.live).into_iter().zip(results) {
            match result {
                Ok(()) => commit.live.push(member),
                Err(error) if !is_taken && changed_nothing(&error) => {
                    commit.live.push(member);
                    outcome = Err(error);
                }
                Err(error) => lost.push((member, error.to_string())),
            }
        }
        if !lost.is_empty() {
            self.continue_without(commit, lost)?;
        }
        outcome
    }

    /// Raises the generation until all remaining copies have stored it, and then updates the
    /// witness files. A write that the lost copies lack may be acknowledged only after that.
    pub(super) fn continue_without(
        &self,
        commit: &mut Commit,
        mut lost: Vec<(Member, String)>,
    ) -> Result<(), Error> {
        while !commit.live.is_empty() {
            let failed = self.raise(commit);
            if failed.is_empty() {
                break;
            }
            lost.extend(failed);
        }
        for (member, reason) in &lost {
            counter!("lakeport_kv_mirror_lost_copies_total").increment(1);
            let location = &self.locations[member.location];
            tracing::error!(place = %location.location.name(), %reason, "dropped a metadata copy");
            let reason = reason.clone();
            self.set_state(member.location, CopyState::Lost { reason });
        }
        self.publish(commit);
        if commit.live.is_empty() {
            let reason = lost.pop().map_or_else(String::new, |(_, reason)| reason);
            commit.failed = Some(reason.clone());
            return Err(Error::WriteUnknown { store: "mirror".into(), reason });
        }
        drop(lost);
        self.update_witnesses(commit);
        self.notifier.notify();
        Ok(())
    }

    /// Raises the generation after an open that found a different set of live copies than was
    /// recorded.
    pub(super) fn continue_with_remaining(&self) -> Result<(), Error> {
        self.continue_without(&mut self.commit.lock(), Vec::new())
    }

    /// Raises the generation on the live copies to one that also names the `joining` copy. Returns
    /// `false` if a live copy failed, in which case the generation is raised again without the
    /// failed and the joining copy.
    pub(super) fn raise_with(&self, commit: &mut Commit, joining: Id) -> Result<bool, Error> {
        let live = commit.live.iter().map(|member| member.copy);
        let live = live.chain([joining]).collect();
        commit.members = commit.members.next(self.options.random.next_u64(), live);
        let lost = self.write_members(commit);
        if lost.is_empty() {
            return Ok(true);
        }
        self.continue_without(commit, lost)?;
        Ok(false)
    }

    /// Raises the generation on the live copies. Drops and returns those that fail.
    fn raise(&self, commit: &mut Commit) -> Vec<(Member, String)> {
        let live = commit.live.iter().map(|member| member.copy).collect();
        commit.members = commit.members.next(self.options.random.next_u64(), live);
        let failed = self.write_members(commit);
        let generation = commit.members.generation().number;
        tracing::info!(generation, n_live = commit.live.len(), "raised the metadata generation");
        failed
    }

    /// Writes the membership to all live copies. Drops and returns those that fail.
    fn write_members(&self, commit: &mut Commit) -> Vec<(Member, String)> {
        let mut batch = WriteBatch::new();
        put_members(&mut batch, &commit.members);
        let work = Work::Write(batch, Durability::Synced);
        let mut results = on_all(&commit.live, &work, self.options.stall_limit);
        for _ in 0..SPACE_RETRIES {
            let is_full =
                |result: &Result<(), Error>| matches!(result, Err(Error::OutOfSpace { .. }));
            let are_full = !results.is_empty() && results.iter().all(is_full);
            if !are_full || !self.notifier.pause(SPACE_RETRY_PAUSE) {
                break;
            }
            results = on_all(&commit.live, &work, self.options.stall_limit);
        }
        let mut failed = Vec::new();
        for (member, result) in std::mem::take(&mut commit.live).into_iter().zip(results) {
            match result {
                Ok(()) => commit.live.push(member),
                Err(error) => failed.push((member, error.to_string())),
            }
        }
        failed
    }
}

impl Commit {
    pub(super) fn check(&self) -> Result<(), Error> {
        match &self.failed {
            None => Ok(()),
            Some(reason) => Err(Error::Failed { store: "mirror".into(), reason: reason.clone() }),
        }
    }

    pub(super) fn witness(&self) -> Witness {
        Witness { set: self.set, generation: self.members.generation(), joining: None }
    }

    /// Adds the batch's row of touched keys, and returns whether old rows are also trimmed.
    fn add_touched(&self, batch: &mut WriteBatch, sequence: u64) -> bool {
        put_touched(batch, sequence);
        let needed = self.filling.values().min().map_or(sequence, |has| has + 1);
        let needed = needed.min((sequence + 1).saturating_sub(KEPT));
        let end = self.first_kept + TRIMMED_AT_ONCE;
        if end > needed {
            return false;
        }
        trim_touched(batch, self.first_kept, end);
        true
    }
}
