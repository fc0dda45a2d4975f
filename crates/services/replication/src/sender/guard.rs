//! Keeps a session from changing a replica that has what this store lacks.

use super::{Link, Session, source_of};
use crate::discard::{LaneStatus, Sides};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::timeline::{LANES, swap, timeline_of};
use crate::versions::find_bucket;
use crate::wire::{Call, Checkpoint, Mark, MarkExtent, Response, Timeline};
use lakeport_metadata::ranges::raise_order;
use lakeport_proto::control::Lane;
use lakeport_types::IndexGroupId;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::MutexGuard;

/// Marks that a session remembers until the replica has reached them. Leaving some out only delays the next complete one.
const PENDING_MAX: usize = 16;
/// Revocations wait no longer for index groups that don't respond.
const INDEX_WAIT_MAX: Duration = Duration::from_secs(5);

/// What a session knows of the replica's timeline.
#[derive(Default)]
pub(super) struct Guard {
    held: Timeline,
    pending: VecDeque<(Mark, MarkExtent)>,
    complete: Option<Mark>,
}

impl Guard {
    pub(super) fn of(lane: Lane, opened: &mut Response) -> Self {
        let held = opened.timeline.take().unwrap_or_default().as_sent();
        if let (Lane::Access, Some(extent)) = (lane, &held.extent) {
            // Heartbeats advance it without a mark, so a rollback may have given the later positions to other changes.
            opened.state.position = opened.state.position.min(extent.position);
        }
        Self { held, pending: VecDeque::new(), complete: opened.checkpoint.complete }
    }
}

impl Link {
    pub(super) async fn guard(&self, lane: Lane) -> MutexGuard<'_, Guard> {
        self.guards[usize::from(lane == Lane::Catalog)].lock().await
    }

    pub(crate) fn sides<'a>(&'a self, node: &'a Replication) -> Sides<'a> {
        Sides { node, target: &*self.target, config: &self.config.value }
    }
}

impl Replication {
    /// Fails if a replica is stopped, or is about to be.
    pub(crate) async fn check_not_diverged(&self, link: &Link) -> Result<()> {
        for lane in LANES {
            link.sides(self).status(lane).await?.check(link)?;
        }
        Ok(())
    }

    /// Stops both lanes of a replica whose marks this store does not know, unless it would lose nothing.
    pub(super) async fn admit(&self, link: &Link, lane: Lane) -> Result<()> {
        let sides = link.sides(self);
        let access = sides.status(Lane::Access).await?;
        let catalog = sides.status(Lane::Catalog);
        let catalog = match lane {
            Lane::Catalog => Some(catalog.await?),
            Lane::Access => {
                tokio::time::timeout(INDEX_WAIT_MAX, catalog).await.ok().and_then(Result::ok)
            }
        };
        let is_fine = |lane: &LaneStatus| !lane.is_foreign && !lane.is_stopped();
        if is_fine(&access) && catalog.as_ref().is_none_or(is_fine) {
            return Ok(());
        }
        let _one_lane = link.admission.lock().await;
        let both = sides.statuses().await?;
        let Err(error) = both.iter().try_for_each(|lane| lane.check(link)) else {
            // This store has been brought back to the state that it had lost.
            return sides.set_diverged(both, false).await;
        };
        if both.iter().any(|lane| lane.held.is_drill) {
            return Err(error);
        }
        self.note_result(&link.config.id, lane as usize, Some(&error));
        if !both.iter().any(LaneStatus::is_stopped) && sides.first_loss(&both).await?.is_none() {
            sides.forget_progress(true).await?;
            return sides.adopt(both).await;
        }
        sides.set_diverged(both, true).await?;
        Err(error)
    }
}

impl Sides<'_> {
    pub(crate) async fn statuses(&self) -> Result<[LaneStatus; 2]> {
        Ok([self.status(Lane::Access).await?, self.status(Lane::Catalog).await?])
    }

    async fn status(&self, lane: Lane) -> Result<LaneStatus> {
        let Response { state, checkpoint, timeline, .. } =
            self.target.call(0, Call::State(lane.into())).await?;
        let view = self.node.view().await?;
        let held = *timeline.unwrap_or_default();
        let is_foreign = if held.tip().is_some() || !held.later.is_empty() {
            let own = self.node.own_timeline(lane).await?;
            held.tip().is_some_and(|tip| !own.includes(tip))
                || held.later.iter().any(|mark| !own.includes_fingerprint(*mark))
        } else {
            // The replica has no mark yet. Positions tell until this store has written past them.
            let source = source_of(&view, self.config)?;
            let mut is_ahead = state.source == source
                && state.position > view.counters().log.unwrap_or_default().last;
            if lane == Lane::Catalog && checkpoint.source == source {
                let heads = self.node.logs.heads(&view).await?.positions();
                is_ahead |= checkpoint.data.iter().any(|(id, at)| heads.get(id) < Some(at));
            }
            is_ahead
        };
        Ok(LaneStatus { lane, held, is_foreign, last_order: checkpoint.last_order })
    }

    async fn set_diverged(&self, both: [LaneStatus; 2], is_diverged: bool) -> Result<()> {
        for LaneStatus { lane, held, .. } in both {
            if held.is_diverged != is_diverged {
                swap(self.target, lane, held.clone(), Timeline { is_diverged, ..held }).await?;
            }
        }
        Ok(())
    }
}

impl LaneStatus {
    fn is_stopped(&self) -> bool {
        self.held.is_diverged
    }

    fn check(&self, link: &Link) -> Result<()> {
        let name = link.config.name();
        if self.held.is_drill {
            return Err(Error::in_drill(name));
        }
        if self.is_foreign {
            return Err(Error::diverged(name, link.config.value.location.is_some()));
        }
        Ok(())
    }
}

impl MarkExtent {
    fn is_reached(&self, checkpoint: &Checkpoint, position: u64) -> bool {
        self.position <= position
            && self.buckets_revision <= checkpoint.buckets_revision
            && self.heads.iter().all(|(group, head)| checkpoint.deletes.get(group) >= Some(head))
    }

    fn includes(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.buckets_revision <= self.buckets_revision
            && checkpoint.data.iter().all(|(group, at)| self.heads.get(group) >= Some(at))
    }
}

impl Session<'_> {
    async fn guard(&self) -> MutexGuard<'_, Guard> {
        self.link.guard(self.lane).await
    }

    /// Gives the replica a mark that follows all that this session has read so far.
    pub(super) async fn cover(&self) -> Result<()> {
        self.cover_lane(self.lane).await
    }

    async fn cover_lane(&self, lane: Lane) -> Result<()> {
        let mut guard = self.link.guard(lane).await;
        let own = self.node.mark(lane).await?;
        self.hand_mark(lane, &mut guard, own).await
    }

    async fn hand_mark(&self, lane: Lane, guard: &mut Guard, own: Timeline) -> Result<()> {
        let held = &guard.held;
        let (Some(tip), Some(extent)) = (own.tip(), own.extent.clone()) else {
            return Ok(());
        };
        if held.is_diverged || held.tip().is_some_and(|mark| !own.includes(mark)) {
            return Err(Error::timeline_changed());
        }
        let is_partial = self.node.recent_view().await?.site()?.is_partial;
        let next = Timeline {
            discarded_order: held.discarded_order,
            has_all_buckets: !is_partial && self.config().buckets.is_empty(),
            ..own
        };
        if next != *held {
            swap(&*self.link.target, lane, held.clone(), next.clone()).await?;
            guard.held = next;
        }
        if guard.pending.back().is_none_or(|(last, _)| *last != tip) {
            guard.pending.truncate(PENDING_MAX - 1);
            guard.pending.push_back((tip, extent));
        }
        Ok(())
    }

    /// Precedes every call of the session.
    pub(super) async fn prepare(&self, call: &mut Call) -> Result<()> {
        match call {
            Call::Rows(rows) if rows.lane() == Lane::Access && rows.rows.is_empty() => Ok(()),
            Call::Rows(rows) => self.cover_lane(rows.lane()).await,
            Call::PutBucket(_) | Call::DropBucket(_) => self.cover().await,
            Call::Save(checkpoint) => self.prepare_checkpoint(checkpoint).await,
            _ => Ok(()),
        }
    }

    async fn prepare_checkpoint(&self, checkpoint: &mut Checkpoint) -> Result<()> {
        let is_whole = self.is_whole(checkpoint);
        let is_covered =
            self.guard().await.pending.back().is_some_and(|(_, at)| at.includes(checkpoint));
        if is_whole || !is_covered {
            self.cover().await?;
        }
        let mut guard = self.guard().await;
        while is_whole
            && let Some((mark, _)) =
                guard.pending.pop_front_if(|(_, at)| at.is_reached(checkpoint, self.state.position))
        {
            guard.complete = Some(mark);
        }
        guard.complete = guard.complete.filter(|_| is_whole);
        checkpoint.complete = guard.complete;
        Ok(())
    }

    fn is_whole(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.source == self.source
            && self.state.source == self.source
            && checkpoint.comparison.is_none()
            && checkpoint.ledger.set_aside.is_empty()
            && !checkpoint.ledger.has_skipped
            && checkpoint
                .ledger
                .selection
                .as_ref()
                .is_none_or(|sent| sent.names.len() == self.config().buckets.len())
    }

    /// Passes on the marks that other replicas got, so that this one knows them if it is promoted.
    pub(super) async fn follow_marks(&self) -> Result<()> {
        let mut guard = self.guard().await;
        let view = self.node.recent_view().await?;
        let own = timeline_of(&view.site()?, self.lane)?;
        let is_known = own.tip().is_none_or(|tip| guard.held.includes(tip));
        if self.lane == Lane::Access {
            return if is_known {
                Ok(())
            } else {
                self.hand_mark(self.lane, &mut guard, own).await
            };
        }
        let is_reached =
            |(_, at): &(Mark, MarkExtent)| at.is_reached(&self.checkpoint, self.state.position);
        let is_due = !is_known || guard.pending.front().is_some_and(is_reached);
        drop(guard);
        if is_due && self.is_whole(&self.checkpoint) { self.save().await } else { Ok(()) }
    }

    /// Ends an idle session too, if the replica was stopped, restarted or rolled back.
    pub(super) async fn check_replica(&self) -> Result<()> {
        let guard = self.guard().await;
        let mut found = self.call(Call::State(self.lane.into())).await?;
        let now = Guard::of(self.lane, &mut found);
        if found.state.session == self.state.session && now.held == guard.held {
            Ok(())
        } else {
            Err(Error::timeline_changed())
        }
    }

    /// The discarded history may have used this store's bucket ids and commit orders for other things.
    pub(super) async fn finish_discard(&mut self) -> Result<()> {
        let held = self.guard().await.held.discarded_order;
        let Some(order) = held.filter(|_| self.lane == Lane::Catalog) else {
            return Ok(());
        };
        let logs = &self.node.logs;
        let view = self.node.view().await?;
        for group in logs.heads(&view).await?.0.into_keys() {
            logs.0.propose_index(IndexGroupId(group), raise_order(order)).await?;
        }
        for bucket in self.call(Call::ListBuckets(())).await?.buckets {
            if find_bucket(&view, &bucket)?.is_none() {
                self.checkpoint.is_consistent = false;
                self.save().await?;
                self.drop_bucket(bucket).await?;
            }
        }
        let mut guard = self.guard().await;
        let next = Timeline { discarded_order: None, ..guard.held.clone() };
        swap(&*self.link.target, self.lane, guard.held.clone(), next.clone()).await?;
        guard.held = next;
        Ok(())
    }
}
