//! The background jobs. The control leader does their work.

use crate::config::{REBUILD, REPLICA};
use crate::error::Result;
use crate::node::Replication;
use crate::peers::Progress;
use crate::restore::CopiedPolicies;
use crate::roles::CATCH_UP_MAX;
use crate::status::retained_bytes;
use crate::webhooks::describe;
use futures::FutureExt;
use futures::future::{BoxFuture, Fuse};
use lakeport_change_log::{Heads, Positions};
use lakeport_jobs::{Failure, Gauges, Job, JobSet};
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{SiteRole, site_command};
use lakeport_proto::index::change_log_command::Kind;
use lakeport_types::TimestampMs;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CONFIG_EVERY: Duration = Duration::from_millis(200);
const MAINTAIN_EVERY: Duration = Duration::from_secs(1);
/// Without replicas and webhooks, only listeners leave rows.
const UNUSED_EVERY: Duration = Duration::from_secs(30);
/// Rows stay this long for listeners, which have no cursor.
const KEPT_FOR: Duration = Duration::from_secs(15);
/// With less free space, deletes free theirs at once, at the price of a comparison of listings.
const SHORT_PERCENT: u64 = 5;

/// The senders, deliveries, restores and rebuild that run, with the revisions of their configurations.
type Workers = BTreeMap<String, (u64, Fuse<BoxFuture<'static, ()>>)>;

#[derive(Default)]
struct Maintenance {
    seen: VecDeque<(Instant, Positions)>,
    was_used: bool,
}

impl Replication {
    pub fn start(self: &Arc<Self>, jobs: &mut JobSet) {
        jobs.spawn("replication", self, Self::supervise);
        jobs.spawn("policy-copies", self, |node, job| async move {
            let mut copied = CopiedPolicies::default();
            loop {
                job.round_after(CONFIG_EVERY, async {
                    Ok::<_, Failure>(Box::pin(node.copy_policies(&mut copied)).await?)
                })
                .await;
            }
        });
        jobs.spawn("change-log", self, |node, job| async move {
            let mut state = Maintenance::default();
            loop {
                job.round_after(MAINTAIN_EVERY, async {
                    Ok::<_, Failure>(Box::pin(node.maintain(&job, &mut state)).await?)
                })
                .await;
            }
        });
    }

    /// Returns the view if this node is the leader.
    async fn duty(&self) -> Result<Option<ControlView>> {
        if !self.is_leader() {
            return Ok(None);
        }
        self.recent_view().await.map(Some)
    }

    /// A replica or webhook that fails is no failure of this job: each has its own status and alert.
    async fn supervise(self: Arc<Self>, job: Job) {
        let mut workers = Workers::new();
        let mut revision = None;
        loop {
            let mut next = Box::pin(job.pause(CONFIG_EVERY).then(|()| self.duty()));
            let duty = std::future::poll_fn(|context| {
                for (_, worker) in workers.values_mut() {
                    let _ = worker.poll_unpin(context);
                }
                next.poll_unpin(context)
            })
            .await;
            let updated = duty.and_then(|view| {
                let now = view.as_ref().map(|view| (view.keys_revision(), view.is_read_only()));
                if now != revision {
                    self.update_workers(view.as_ref(), &mut workers)?;
                    revision = now;
                }
                Ok(())
            });
            job.round(async { Ok::<_, Failure>(updated?) }).await;
        }
    }

    fn update_workers(
        self: &Arc<Self>,
        view: Option<&ControlView>,
        workers: &mut Workers,
    ) -> Result<()> {
        let mut wanted = Vec::new();
        if let Some(view) = view {
            for webhook in self.stored_webhooks(view)? {
                wanted.push((
                    webhook.id.clone(),
                    webhook.revision,
                    Arc::clone(self).deliver(webhook).boxed(),
                ));
            }
            if let Some(copy) = self.stored(view, REBUILD)? {
                wanted.push((copy.id, copy.revision, Arc::clone(self).rebuild(copy.value).boxed()));
            }
            for restore in self.stored_restores(view)? {
                let id = restore.id.clone();
                let revision = restore.revision;
                wanted.push((id, revision, Arc::clone(self).run_restore(restore).boxed()));
            }
            if view.site()?.role() != SiteRole::Standby {
                for replica in self.replicas(view)? {
                    wanted.push((
                        replica.id.clone(),
                        replica.revision,
                        Arc::clone(self).send(replica).boxed(),
                    ));
                }
            }
        }
        let mut running = std::mem::take(workers);
        let mut progress = self.progress.lock();
        for (id, revision, new) in wanted {
            let worker =
                running.remove(&id).filter(|(known, _)| *known == revision).unwrap_or_else(|| {
                    let known = progress.remove(&id).unwrap_or_default();
                    progress.insert(
                        id.clone(),
                        Progress { revision, results: BTreeMap::new(), ..known },
                    );
                    (revision, new.fuse())
                });
            workers.insert(id, worker);
        }
        progress.retain(|id, _| workers.contains_key(id));
        Ok(())
    }

    async fn maintain(self: &Arc<Self>, job: &Job, state: &mut Maintenance) -> Result<()> {
        let Some(view) = self.duty().await? else {
            job.report(Gauges::default());
            return Ok(());
        };
        let is_used = view.is_read_only()
            || !self.replicas(&view)?.is_empty()
            || !self.stored_webhooks(&view)?.is_empty();
        if !is_used
            && !state.was_used
            && state.seen.back().is_some_and(|(at, _)| at.elapsed() < UNUSED_EVERY)
        {
            return Ok(());
        }
        let heads = self.logs.heads(&view).await?;
        // After the heads, so that it knows the reader of each of their cursors.
        let view = self.view().await?;
        let site = view.site()?;
        if heads.0.values().any(|head| head.role.unwrap_or_default().revision != site.revision) {
            self.enforce_role().await?;
        }
        // The node that ran the switchover is gone.
        if Duration::from_millis(self.now_ms().abs_diff(site.since_ms)) > 2 * CATCH_UP_MAX {
            self.end_drain(site).await?;
        }
        for webhook in self.stored_webhooks(&view)? {
            self.ensure_cursors(&view, &heads, &webhook.id, &webhook.value, false).await?;
        }
        self.remove_unused_cursors(&heads).await?;
        self.free_space(&heads).await?;
        let through = state.old_enough(&heads);
        let limit = lakeport_settings::CHANGE_LOG_LIMIT.try_get(&view)?;
        for (group, head) in &heads.0 {
            self.logs.trim(*group, head, through.get(group).copied().unwrap_or(0), limit).await?;
        }
        let node = Arc::clone(self);
        job.report_while(self.measure(&view, &heads).await?, move || node.is_leader());
        state.was_used = is_used
            || heads.0.values().any(|head| head.log.is_some_and(|log| log.trimmed < log.last));
        Ok(())
    }

    pub(crate) async fn remove_unused_cursors(&self, heads: &Heads) -> Result<()> {
        let view = self.view().await?;
        let used: BTreeSet<String> =
            view.sealed_secrets()?.into_iter().map(|secret| secret.name).collect();
        for (group, head) in &heads.0 {
            for cursor in &head.cursors {
                if !used.contains(&cursor.name) {
                    self.logs.change(*group, Kind::Remove(cursor.name.clone())).await?;
                }
            }
        }
        for cursor in view.cursors()? {
            if !used.contains(&cursor.name) {
                self.change_site(site_command::Kind::RemoveCursor(cursor.name)).await?;
            }
        }
        Ok(())
    }

    /// A replica that is away must not keep deletes from freeing space on a full store.
    async fn free_space(&self, heads: &Heads) -> Result<()> {
        let drives = self.deps.engine.drive_space();
        let map = self.recent_view().await?.map()?;
        let percent = map.and_then(|map| self.deps.engine.writable_percent(&map));
        let free: u64 = drives.iter().map(|(free, _)| free).sum();
        // For less than a tenth more room, every comparison would start over in vain.
        if percent.is_none_or(|percent| percent >= SHORT_PERCENT)
            || retained_bytes(heads) < free / 10
        {
            return Ok(());
        }
        for (group, head) in &heads.0 {
            for cursor in &head.cursors {
                if !cursor.name.starts_with(REPLICA)
                    || head.log.unwrap_or_default().retained_bytes == 0
                {
                    continue;
                }
                let oldest = self.logs.read(*group, cursor.position, 1).await?.changes.pop();
                if oldest.is_some_and(|change| {
                    Duration::from_millis(self.now_ms().saturating_sub(change.stamp_ms))
                        > CATCH_UP_MAX
                }) {
                    tracing::warn!(
                        replica = cursor.name,
                        "the drives are almost full: giving up the deleted versions that a replica has not passed"
                    );
                    self.logs.change(*group, Kind::Remove(cursor.name.clone())).await?;
                }
            }
        }
        Ok(())
    }

    async fn measure(&self, view: &ControlView, heads: &Heads) -> Result<Gauges> {
        let n_rows: u64 =
            heads.0.values().filter_map(|head| head.log).map(|log| log.last - log.trimmed).sum();
        let is_diverged = crate::status::is_diverged(&view.site()?);
        let is_stale = view.refuses_recipients(TimestampMs(self.now_ms()));
        let mut gauges = Gauges::default();
        gauges.set("lakeport_change_log_rows", &[], n_rows as f64);
        gauges.set("lakeport_change_log_retained_bytes", &[], retained_bytes(heads) as f64);
        gauges.set("lakeport_replication_read_only", &[], view.is_read_only());
        gauges.set("lakeport_replication_standby_diverged", &[], is_diverged);
        gauges.set("lakeport_replication_standby_stale", &[], is_stale);
        let mut progress = self.progress.lock().clone();
        for replica in self.replicas(view)? {
            let status =
                self.replica_status(view, heads, &replica, progress.remove(&replica.id)).await?;
            let labels = [("replica", status.name.as_str())];
            let pending = status.pending_changes as f64;
            gauges.set("lakeport_replication_diverged", &labels, status.state == "diverged");
            gauges.set("lakeport_replication_lag_seconds", &labels, status.lag_seconds);
            gauges.set("lakeport_replication_pending_changes", &labels, pending);
            gauges.set("lakeport_replication_failing", &labels, status.error.is_some());
        }
        for webhook in self.stored_webhooks(view)? {
            let status = describe(view, heads, &webhook)?;
            let error = progress.get(&webhook.id).and_then(Progress::error);
            let labels = [("webhook", status.name.as_str())];
            gauges.set("lakeport_webhook_backlog", &labels, status.backlog as f64);
            gauges.set("lakeport_webhook_dropped_events", &labels, status.dropped as f64);
            gauges.set("lakeport_webhook_failing", &labels, error.is_some());
        }
        Ok(gauges)
    }
}

impl Maintenance {
    /// The heads as they were at least [`KEPT_FOR`] ago.
    fn old_enough(&mut self, heads: &Heads) -> Positions {
        let mut old = Positions::new();
        while let Some((_, positions)) = self.seen.pop_front_if(|(at, _)| at.elapsed() >= KEPT_FOR)
        {
            old = positions;
        }
        self.seen.push_back((Instant::now(), heads.positions()));
        old
    }
}
