//! The manual heal, which checks and repairs every shard.

use crate::healer::{HealRun, Shared};
use crate::job::{Job, JobId, JobKind, JobState, Trigger};
use crate::pass::{Pass, Scope};
use lakeport_jobs::catch_panic;
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_object::Error;
use lakeport_types::IndexGroupId;
use std::sync::Arc;

impl Shared {
    pub(crate) fn start_heal(self: Arc<Self>) -> JobId {
        let mut slot = self.slot.lock();
        if let Some(id) = slot.running {
            slot.again = true;
            return id;
        }
        let now = self.clock.wall();
        let job = self.jobs.begin_as(Trigger::Manual, JobKind::Heal, now);
        let id = job.id();
        slot.running = Some(id);
        drop(slot);
        tokio::spawn(async move {
            tokio::select! {
                () = lakeport_env::Priority::Background.scope(self.heal(&job)) => {}
                () = job.stopped() => {
                    let mut slot = self.slot.lock();
                    job.end(JobState::Stopped, self.clock.wall());
                    *slot = HealRun::default();
                }
            }
        });
        id
    }

    async fn heal(&self, job: &Job) {
        let pass = Pass { shared: self, scope: Scope::Everything };
        loop {
            let state = match catch_panic(self.heal_once(&pass, job)).await.flatten() {
                Ok(()) => JobState::Done,
                Err(message) => {
                    tracing::warn!(%message, "heal aborted");
                    job.update(|view| view.message = message);
                    JobState::Failed
                }
            };
            let mut slot = self.slot.lock();
            if std::mem::take(&mut slot.again) {
                drop(slot);
                // The next pass revisits the unhealed writes and counts them again.
                job.update(|view| {
                    (view.shards_left, view.writes_lost) = (0, 0);
                    view.message.clear();
                });
                continue;
            }
            // The job ends under the lock, so a caller that finds no running heal sees this one as
            // finished.
            job.end(state, self.clock.wall());
            *slot = HealRun::default();
            return;
        }
    }

    async fn heal_once(&self, pass: &Pass<'_>, job: &Job) -> Result<(), String> {
        let map = self.newest_map().await.map_err(|e| e.to_string())?;
        let homes: Vec<IndexGroupId> = map.index_groups.keys().copied().collect();
        let healed = pass.run(&map, &homes, job).await;
        healed.map_err(|e| e.to_string())
    }

    pub(crate) async fn newest_map(&self) -> Result<Arc<ClusterMap>, Error> {
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let map = view.map().map_err(MetadataError::from)?;
        map.ok_or_else(|| Error::Unavailable {
            what: "the cluster is not initialised yet".to_owned(),
        })
    }
}
