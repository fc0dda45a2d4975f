//! A replica's side of the timelines, and how a standby notices a rollback of its own.

use super::{FINGERPRINT, Timelines, marks_of, rolled_back, timeline_of};
use crate::config::SOURCE_KEY;
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::roles::{has_forgotten_promotion, has_own_writes};
use crate::standby::{Standby, checkpoint_of};
use crate::target::{Archive, Target, token_of};
use crate::wire::{Call, Checkpoint, Response, Swap, Timeline};
use lakeport_gateway::Sealer;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::Lane;
use std::time::Duration;

/// The key with which a would-be primary compares contents, before it changes anything.
pub(crate) const INSPECTION_KEY: &str = "replication-inspection";
/// Each request of an operator brings a new key.
const INSPECTION_MAX: Duration = Duration::from_mins(10);

pub(crate) async fn swap(
    target: &dyn Target,
    lane: Lane,
    previous: Timeline,
    next: Timeline,
) -> Result<()> {
    let swap = Swap { lane: lane.into(), previous, next };
    target.call(0, Call::SwapTimeline(Box::new(swap))).await.map(drop)
}

/// The timelines of a primary that has this replica's data. Empty ones are always safe, so they stand for an error.
pub(crate) async fn inherited_from(replica: &dyn Target) -> Timelines {
    let access = replica.call(0, Call::State(Lane::Access.into())).await.unwrap_or_default();
    let catalog = replica.call(0, Call::State(Lane::Catalog.into())).await.unwrap_or_default();
    let held = access.timeline.unwrap_or_default();
    let state = access.state;
    let has_rows = !state.source.is_empty()
        && held.extent.as_ref().is_some_and(|extent| extent.position <= state.position);
    [
        held.until(held.tip().filter(|_| has_rows)),
        catalog.timeline.unwrap_or_default().inherited(catalog.checkpoint),
    ]
}

impl Swap {
    fn check(&self, held: &Timeline) -> Result<()> {
        if [self.previous.as_sent(), self.next.as_sent()].contains(&held.as_sent()) {
            Ok(())
        } else {
            Err(Error::timeline_changed())
        }
    }
}

fn object_of(lane: Lane) -> &'static str {
    if lane == Lane::Access { "timeline-access" } else { "timeline-catalog" }
}

impl Archive {
    pub(crate) async fn timeline(&self, lane: Lane) -> Result<Timeline> {
        match self.read(object_of(lane)).await {
            Ok(found) => Ok(found.unwrap_or_default()),
            // It is damaged.
            Err(error) if error.code != "Unavailable" => Ok(Timeline::unknown()),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn swap_timeline(&self, swap: Swap) -> Result<()> {
        swap.check(&self.timeline(swap.lane()).await?)?;
        self.write(object_of(swap.lane()), &swap.next).await
    }
}

impl Standby<'_> {
    pub(crate) async fn swap_timeline(&self, swap: Swap) -> Result<()> {
        let node = self.node;
        let lane = swap.lane();
        let held = timeline_of(&self.site, lane)?;
        swap.check(&held)?;
        let mut next = Timeline { own_mark: held.own_mark, ..swap.next.as_sent() };
        let is_new = next.tip() != held.tip() || next.discarded_order.is_some();
        if lane == Lane::Access || next.is_diverged || !is_new {
            return node.store_timeline(&self.site, lane, &next).await;
        }
        let found = marks_of(&node.logs.heads(&node.recent_view().await?).await?);
        next.own_mark = next.next_group_mark(&found);
        node.store_timeline(&self.site, lane, &next).await?;
        // A new mark would hide from the next session that a group has been rolled back.
        let expected = checkpoint_of(&self.site).group_marks;
        let intact = found.into_iter().filter(|(group, mark)| expected.get(group) <= Some(mark));
        node.mark_groups(intact.map(|(group, _)| group).collect(), next.own_mark, None).await
    }

    /// A lane's timeline, with what the index groups have beyond it if control state was rolled back alone.
    pub(crate) async fn timeline(&self, view: &ControlView, lane: Lane) -> Result<Timeline> {
        let site = view.site()?;
        if has_own_writes(&site) {
            return Ok(Timeline { is_drill: site.is_drill, ..Timeline::unknown() });
        }
        let held = timeline_of(&site, lane)?;
        if lane == Lane::Access {
            return Ok(held);
        }
        let heads = self.node.logs.heads(view).await?;
        if has_forgotten_promotion(&site, &heads) {
            self.node.enforce_role().await?;
            return Err(Error::timeline_changed());
        }
        let later = marks_of(&heads).into_values().filter(|mark| *mark > held.own_mark);
        let later = later.map(|mark| mark & FINGERPRINT);
        let later = later.filter(|mark| *mark != 0 && !held.includes_fingerprint(*mark)).collect();
        Ok(Timeline { later, ..held.as_sent() })
    }

    /// Ties a checkpoint to the present state of the index groups.
    pub(crate) async fn mark_groups(&self, checkpoint: &mut Checkpoint) -> Result<()> {
        let view = self.node.recent_view().await?;
        let found = marks_of(&self.node.logs.heads(&view).await?);
        let mark = timeline_of(&self.site, Lane::Catalog)?.next_group_mark(&found);
        checkpoint.group_marks = found.keys().map(|group| (*group, mark)).collect();
        let run = self.node.process_id();
        checkpoint.group_runs = found.keys().map(|group| (*group, run)).collect();
        self.node.mark_groups(found.into_keys().collect(), mark, Some(run)).await
    }

    /// Whether an index group has lost what the checkpoint says that it has.
    pub(crate) async fn has_lost(&self, checkpoint: &Checkpoint) -> Result<bool> {
        let heads = self.node.logs.heads(&self.node.recent_view().await?).await?;
        Ok(!rolled_back(&heads, &checkpoint.group_marks, &checkpoint.group_runs).is_empty())
    }

    /// A session does not outlive a restart, since the store may have lost what it had acknowledged in it.
    pub(crate) fn check_not_restarted(&self, session: u64) -> Result<()> {
        let last_old = self.node.own_runs.last_old_session.get().copied().unwrap_or(0);
        if (1..=last_old).contains(&session) {
            Err(Error::failed("the replication session has ended"))
        } else {
            Ok(())
        }
    }
}

impl Replication {
    /// The key of the last inspection, until it expires.
    pub(crate) fn inspection_key(&self, view: &ControlView) -> Result<Option<String>> {
        let is_recent = view.sealed_secret(INSPECTION_KEY)?.is_some_and(|row| {
            Duration::from_millis(self.now_ms().abs_diff(row.changed.0)) < INSPECTION_MAX
        });
        if !is_recent {
            return Ok(None);
        }
        Ok(self.stored::<String>(view, INSPECTION_KEY)?.map(|key| key.value))
    }

    /// The keys that open the route between sites.
    pub(crate) fn link_keys(&self, view: &ControlView) -> Result<Vec<String>> {
        let source = self.stored::<String>(view, SOURCE_KEY)?.map(|key| key.value);
        Ok(source.into_iter().chain(self.inspection_key(view)?).collect())
    }

    /// Answers an inspection, and the primary of a drill. `None` for the ordinary requests of a primary.
    pub(crate) async fn answer_in_any_role(
        &self,
        sealer: &Sealer,
        epoch: u64,
        call: &Call,
    ) -> Result<Option<Response>> {
        let view = self.view().await?;
        let site = view.site()?;
        self.own_runs.last_old_session.get_or_init(|| {
            let in_role = Duration::from_millis(self.now_ms().abs_diff(site.since_ms));
            if in_role < self.own_runs.started.elapsed() { 0 } else { view.revision() }
        });
        let is_linked = match self.stored::<String>(&view, SOURCE_KEY)? {
            Some(key) => token_of(&self.sealer_of(&key.value)?) == token_of(sealer),
            None => false,
        };
        if is_linked && !(site.is_drill && site.epoch == epoch) {
            return Ok(None);
        }
        match call {
            Call::Ping(())
            | Call::State(_)
            | Call::RowDigests(_)
            | Call::ListBuckets(())
            | Call::BucketDigest(_)
            | Call::Scan(_)
            | Call::Probe(_) => Standby { node: self, site }.call(0, call.clone()).await.map(Some),
            // A rollback may have undone the `add` that followed the inspection.
            _ if !is_linked => Err(Error::conflict(
                "this store is not a standby of the sender",
                "remove the replica, and add it again",
            )),
            Call::SwapTimeline(swap) if swap.previous.is_drill => {
                if swap.next.is_drill {
                    self.stop_writes(&view).await?;
                } else {
                    let site = self.demoted(&site, epoch).await?;
                    self.set_site(site, false, Vec::new()).await?;
                }
                Ok(Some(Response::default()))
            }
            _ => Err(Error::in_drill("REPLICA")),
        }
    }
}
