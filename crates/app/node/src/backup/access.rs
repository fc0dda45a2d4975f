//! Writes an access snapshot beside the backups after each change of access.

use super::Backups;
use super::state::Config;
use lakeport_backup::{AccessSnapshot, Recipient};
use lakeport_jobs::{Failure, Gauges, Job};
use lakeport_metadata::{Freshness, Plane};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The job rests this many times as long as it took to read the rows, so a large store spends a tenth of a thread on it.
const REST_FACTOR: u32 = 10;

/// What this node has written last.
#[derive(Default)]
struct Saved {
    /// Those of the areas of control state that decide access, and that of the backups' configuration.
    revisions: [u64; 5],
    /// That of the rows, with the revision of the configuration under which they were written.
    digest: Option<(blake3::Hash, u64)>,
    rest: Duration,
}

impl Backups {
    pub(crate) async fn save_access(self, job: Job) {
        job.allow_long_rounds();
        let mut saved = Saved::default();
        loop {
            let pause = LOOK_EVERY.max(std::mem::take(&mut saved.rest));
            job.round_after(pause, self.save_if_changed(&job, &mut saved)).await;
        }
    }

    async fn save_if_changed(&self, job: &Job, saved: &mut Saved) -> Result<(), Failure> {
        if !self.node.runs_jobs_of(Plane::Control) {
            *saved = Saved::default();
            job.report(Gauges::default());
            return Ok(());
        }
        let view = self.node.client().control(Freshness::Confirmed).await?;
        let all = view.counters();
        let revision = view.revision();
        let revisions = [
            all.iam_revision,
            all.sharing_revision,
            all.buckets_revision,
            all.settings_revision,
            all.keys_revision,
        ];
        if revisions != saved.revisions {
            // Until a restore is confirmed, another one may still need the state from before it.
            let config = self.read::<Option<Config>>(&view)?.filter(|_| !view.is_restore_pending());
            if let Some(config) = config
                && self.latest_runs(&view)?.last_success.is_some()
            {
                let configured = view
                    .sealed_secret(lakeport_admin::BACKUP_CONFIG)?
                    .map_or(0, |row| row.revision);
                let began = Instant::now();
                let now = view.clock().running_time();
                let snapshot =
                    tokio::task::spawn_blocking(move || AccessSnapshot::of(&view)).await??;
                saved.rest = began.elapsed() * REST_FACTOR;
                let digest = Some((snapshot.digest, configured));
                if digest != saved.digest {
                    let repository = self.open(&config.location).await?;
                    let recipient = Recipient::parse(&config.recipient)?;
                    if let Err(error) = snapshot
                        .write(
                            &repository,
                            &recipient,
                            self.node.cluster(),
                            now,
                            self.random.as_ref(),
                        )
                        .await?
                    {
                        tracing::warn!(%error, "failed to delete old access snapshots");
                    }
                }
                saved.digest = digest;
            } else {
                saved.digest = None;
            }
            saved.revisions = revisions;
        }
        let mut gauges = Gauges::default();
        let current = saved.digest.map_or(0, |_| revision);
        gauges.set("lakeport_backup_access_revision", &[], current as f64);
        let node = Arc::clone(&self.node);
        job.report_while(gauges, move || node.runs_jobs_of(Plane::Control));
        Ok(())
    }
}
