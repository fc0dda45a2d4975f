//! The jobs that look after recovery windows: expiry, unfinished erasures, the default window, and the health notices
//! about windows and about replication.

use crate::health::NodeHealth;
use lakeport_jobs::{Failure, Gauges, Job, JobSet};
use lakeport_lifecycle::Lifecycle;
use lakeport_metadata::Freshness;
use lakeport_object::{Retained, TableSearch};
use lakeport_proto::control::SiteRole;
use lakeport_replication::Replication;
use lakeport_settings::REPLICA_RECOVERY_WINDOW;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_secs(2);
/// A round that asks about each bucket is followed by a pause this many times as long.
const PAUSE_PER_ROUND: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// The least pause between two pages of the search for tables. It is as long as the page took, if that is longer.
const SEARCH_PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub(crate) struct Windows {
    store: Arc<Lifecycle>,
    replication: Arc<Replication>,
    health: Arc<NodeHealth>,
    is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
}

#[derive(Default)]
struct Progress {
    /// The setting that all buckets have, and the revision of the site's role then.
    followed: Option<(Option<Duration>, u64)>,
    /// The erasures that the round before found unfinished. A newer one is left to its request.
    unfinished: Vec<u64>,
    /// Only a recovery leaves orphaned buckets, and it restarts all nodes.
    has_reported_orphans: bool,
}

#[derive(Default)]
struct Defaults {
    /// The revision of buckets, settings and the site's role, and the number of warehouses, when all these had their window.
    warehouses: Option<(u64, u64)>,
    search: TableSearch,
}

pub(crate) fn pause_after(began: Instant) -> Duration {
    (began.elapsed() * PAUSE_PER_ROUND).clamp(EVERY, PAUSE_MAX)
}

impl Windows {
    pub(crate) fn start(
        jobs: &mut JobSet,
        store: &Arc<Lifecycle>,
        replication: &Arc<Replication>,
        health: &Arc<NodeHealth>,
        is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    ) {
        let store = Arc::clone(store);
        let replication = Arc::clone(replication);
        let health = Arc::clone(health);
        let windows = Self { store, replication, health, is_leader };
        jobs.spawn("recovery-expiry", &windows, Self::expire);
        jobs.spawn("recovery-default", &windows, Self::give_defaults);
        jobs.spawn("recovery-watch", &windows, Self::watch);
        jobs.every("replication-watch", EVERY, &windows, |windows| async move {
            let notice = windows.replication.health_notice().await;
            *windows.health.replication_notices.write() = Vec::from_iter(notice);
            Ok::<_, Failure>(())
        });
    }

    async fn expire(self, job: Job) {
        job.allow_long_rounds();
        let mut last = Progress::default();
        loop {
            let began = Instant::now();
            job.round(self.expire_once(&job, &mut last)).await;
            job.idle(job.pause(pause_after(began))).await;
        }
    }

    /// Only the leader reports these gauges, so that a sum over the nodes is right.
    fn report(&self, job: &Job, held: Retained) {
        let mut gauges = Gauges::default();
        gauges.set("lakeport_recovery_window_bytes", &[], held.bytes as f64);
        gauges.set("lakeport_recovery_window_versions", &[], held.objects as f64);
        let is_leader = Arc::clone(&self.is_leader);
        job.report_while(gauges, move || is_leader());
    }

    async fn expire_once(&self, job: &Job, last: &mut Progress) -> Result<(), Failure> {
        if !(self.is_leader)() {
            job.report(Gauges::default());
            *last = Progress::default();
            return Ok(());
        }
        let engine = &self.store.engine;
        let view = self.store.metadata.control(Freshness::Confirmed).await?;
        let site = view.site()?;
        let wanted = Some((REPLICA_RECOVERY_WINDOW.try_get(&view)?, site.revision));
        if site.role() == SiteRole::Standby && last.followed != wanted {
            for bucket in view.buckets("", None, usize::MAX)? {
                engine.follow_standby_window(&bucket.name).await?;
            }
            last.followed = wanted;
        }
        let before = std::mem::take(&mut last.unfinished);
        let mut result = Ok(());
        for row in view.erasures(0)? {
            if row.applied_ms == 0 {
                last.unfinished.push(row.id);
                if before.contains(&row.id) {
                    result = result.and(engine.apply_erasure(&row).await.map(drop));
                }
            }
        }
        if !view.is_restore_pending() {
            result = result.and(engine.expire_windows().await.map(|held| self.report(job, held)));
        }
        if !last.has_reported_orphans {
            for (group, row) in engine.orphaned_buckets().await? {
                tracing::warn!(bucket = row.name, %group, "a recovery has left an orphaned bucket: remove it with `lakeport admin erase ALIAS/BUCKET --deleted`");
            }
            last.has_reported_orphans = true;
        }
        Ok(result?)
    }

    async fn give_defaults(self, job: Job) {
        job.allow_long_rounds();
        let mut last = Defaults::default();
        loop {
            let began = Instant::now();
            job.round(self.give_defaults_once(&mut last)).await;
            job.idle(job.pause(EVERY.max(began.elapsed()).min(PAUSE_MAX))).await;
        }
    }

    async fn give_defaults_once(&self, last: &mut Defaults) -> Result<(), Failure> {
        if !(self.is_leader)() {
            *last = Defaults::default();
            return Ok(());
        }
        let engine = &self.store.engine;
        let view = self.store.metadata.control(Freshness::Confirmed).await?;
        let counters = view.counters();
        let revision = counters.buckets_revision.max(counters.settings_revision);
        let state = Some((revision.max(view.site()?.revision), counters.n_warehouses));
        let is_due = last.warehouses != state;
        let warehouses = if is_due { view.warehouses(None, usize::MAX)? } else { Vec::new() };
        drop(view);
        let mut is_done = true;
        for warehouse in warehouses {
            // A failure is repeated in the next round, and does not hold up the other buckets.
            is_done &= engine.give_default_window(&warehouse.name).await.is_ok();
        }
        last.warehouses = state.filter(|_| is_done);
        let mut began = Instant::now();
        while (self.is_leader)() && engine.search_for_tables(&mut last.search).await? {
            tokio::time::sleep(SEARCH_PAUSE.max(began.elapsed())).await;
            began = Instant::now();
        }
        Ok(())
    }

    async fn watch(self, job: Job) {
        job.allow_long_rounds();
        loop {
            let began = Instant::now();
            job.round(async {
                // Health reports an index group that does not respond anyway. The last notice stays meanwhile.
                if let Ok(notice) = self.replication.shortened_windows().await {
                    *self.health.window_notices.write() = Vec::from_iter(notice);
                }
                Ok::<_, Failure>(())
            })
            .await;
            job.idle(job.pause(pause_after(began).max(self.health.until_next_look()))).await;
        }
    }
}
