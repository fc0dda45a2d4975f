//! How far each replica is behind. It is read from the logs, so it is right while the replica is unreachable too.

use crate::config::{REBUILD, ReplicaConfig, Stored};
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::peers::Progress;
use crate::standby::checkpoint_of;
use crate::timeline::{LANES, timeline_of};
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_backup::print_time;
use lakeport_change_log::{Heads, Reader};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::index::commit_of_file;
use lakeport_proto::control::{Lane, SiteRole, SiteRow};
use lakeport_types::TimestampMs;
use std::collections::BTreeMap;
use std::time::Duration;

/// Pending changes that are searched for tables, and tables that are shown.
const SEARCHED_MAX: usize = 50_000;
const TABLES_MAX: usize = 100;
/// Health is reported without a quorum too.
const HEALTH_TIME_MAX: Duration = Duration::from_millis(300);

pub(crate) fn retained_bytes(heads: &Heads) -> u64 {
    heads.0.values().map(|head| head.log.unwrap_or_default().retained_bytes).sum()
}

/// The position of a reader in the log of control state.
pub(crate) fn control_position(view: &ControlView, id: &str) -> Result<Option<u64>> {
    Ok(view.cursors()?.into_iter().find(|cursor| cursor.name == id).map(|cursor| cursor.position))
}

/// Whether this is a standby that is stopped, because it has what its primary lacks.
pub(crate) fn is_diverged(site: &SiteRow) -> bool {
    LANES.iter().any(|lane| timeline_of(site, *lane).is_ok_and(|held| held.is_diverged))
}

/// A replica that waits for its operator always shows the remedy, whichever error a lane had last.
fn error_of(progress: &Progress, replica: &Stored<ReplicaConfig>) -> Option<String> {
    let last = progress.error()?;
    let stop = match progress.stop.as_deref() {
        Some("drill") => Error::in_drill(replica.name()),
        Some(_) => Error::diverged(replica.name(), replica.value.location.is_some()),
        None => return Some(last),
    };
    Some(if last.contains(stop.message.as_str()) {
        stop.to_string()
    } else {
        format!("{stop}. The last attempt failed: {last}")
    })
}

impl Replication {
    /// For the store's health. Anybody may read it, so it names no replica.
    pub async fn health_notice(&self) -> Option<String> {
        let find = async {
            let view = self.recent_view().await.ok()?;
            if is_diverged(&view.site().ok()?) {
                return Some("this standby has changes that its primary has lost");
            }
            if self.replicas(&view).ok()?.is_empty() {
                return None;
            }
            let progress = self.leader_progress().await.ok()?;
            let is_stopped = progress.values().any(|one| one.stop.as_deref() == Some("diverged"));
            is_stopped.then_some("a replica has changes that this store has lost")
        };
        let cause = tokio::time::timeout(HEALTH_TIME_MAX, find).await.ok()??;
        Some(format!(
            "replication is stopped, because {cause}: see `lakeport admin replication status`"
        ))
    }

    pub fn status(&self) -> BoxFuture<'_, Result<api::ReplicationStatus>> {
        Box::pin(async move {
            let view = self.view().await?;
            let site = view.site()?;
            let role = match site.role() {
                _ if site.is_drill => "drill",
                SiteRole::Primary => "primary",
                SiteRole::Draining => "draining",
                SiteRole::Standby if site.has_own_writes => "fenced",
                SiteRole::Standby if view.sealed_secret(REBUILD)?.is_some() => "rebuilding",
                SiteRole::Standby => "standby",
            };
            let mut status = api::ReplicationStatus {
                role: role.to_owned(),
                epoch: site.epoch,
                ..api::ReplicationStatus::default()
            };
            let heads = self.logs.heads(&view).await?;
            let mut progress = self.leader_progress().await?;
            let time = |ms: u64| (ms > 0).then(|| print_time(TimestampMs(ms)));
            let revision = view.sealed_secret(REBUILD)?.map(|secret| secret.revision);
            let rebuild = progress.remove(REBUILD).filter(|known| Some(known.revision) == revision);
            let rebuild = rebuild.unwrap_or_default();
            let diverged = is_diverged(&site);
            status.withheld = crate::access::warnings(&view)?;
            status.notes = self.recovery_notes().await?;
            status.retained_bytes = retained_bytes(&heads);
            status.standby =
                view.counters().standby.filter(|standby| !standby.is_draining).map(|standby| {
                    api::StandbyStatus {
                        consistent: standby.is_consistent,
                        serves_recipients: !view.refuses_recipients(TimestampMs(self.now_ms())),
                        heard_at: time(standby.heard_ms),
                        data_as_of: time(checkpoint_of(&site).as_of_ms),
                        rebuilt_versions: rebuild.n_versions.unwrap_or(0),
                        error: rebuild.error().or_else(|| {
                            diverged.then(|| Error::diverged("REPLICA", false).to_string())
                        }),
                        losses: rebuild.losses.clone().filter(|_| rebuild.error().is_some()),
                        diverged,
                    }
                });
            for replica in self.replicas(&view)? {
                let mut one = self
                    .replica_status(&view, &heads, &replica, progress.remove(&replica.id))
                    .await?;
                one.tables = self.tables_behind(&view, &heads, &replica).await?;
                status.replicas.push(one);
            }
            Ok(status)
        })
    }

    fn age_s(&self, ms: u64) -> f64 {
        self.now_ms().saturating_sub(ms) as f64 / 1e3
    }

    /// Without its tables.
    pub(crate) async fn replica_status(
        &self,
        view: &ControlView,
        heads: &Heads,
        replica: &Stored<ReplicaConfig>,
        progress: Option<Progress>,
    ) -> Result<api::ReplicaStatus> {
        let config = &replica.value;
        let progress = progress.unwrap_or_default();
        let positions = heads.positions_of(&replica.id);
        let last = heads.positions();
        let control = control_position(view, &replica.id)?.unwrap_or(0);
        let mut oldest: Vec<u64> =
            view.changes(control, 1)?.iter().map(|change| change.stamp_ms).collect();
        for (group, position) in &positions {
            if last[group] > *position {
                oldest.extend(
                    self.logs
                        .read(*group, *position, 1)
                        .await?
                        .changes
                        .first()
                        .map(|change| change.stamp_ms),
                );
            }
        }
        let is_comparing = progress.n_versions.is_some() || positions.len() < last.len();
        if is_comparing {
            oldest.push(if progress.as_of_ms > 0 { progress.as_of_ms } else { config.since_ms });
        }
        let pending_changes = heads.backlog_of(&replica.id)
            + view.counters().log.unwrap_or_default().last.saturating_sub(control);
        let has_started = progress.revision == replica.revision
            && progress.results.contains_key(&(Lane::Catalog as usize));
        let has_metadata = progress.buckets_revision >= view.buckets_revision()
            && progress.access_position >= view.counters().log.unwrap_or_default().last;
        let state = match progress.error() {
            // What is set aside is not retried during a pause.
            Some(_) if config.is_paused && progress.results.values().all(Option::is_none) => {
                "paused"
            }
            Some(_) => progress.stop.as_deref().unwrap_or("failing"),
            None if config.is_paused => "paused",
            None if is_comparing => "comparing",
            None if pending_changes > 0 || !has_started || !has_metadata => "sending",
            None => "current",
        };
        Ok(api::ReplicaStatus {
            revision: replica.revision,
            name: replica.name().to_owned(),
            endpoint: config.endpoint.clone(),
            location: config.location.as_ref().map(ToString::to_string),
            buckets: config.buckets.clone(),
            bandwidth: config.bandwidth,
            state: state.to_owned(),
            lag_seconds: oldest.into_iter().min().map_or(0.0, |ms| self.age_s(ms)),
            pending_changes,
            compared_versions: progress.n_versions.unwrap_or(0),
            tables: Vec::new(),
            error: error_of(&progress, replica),
            set_aside: progress.set_aside.clone(),
            copy: progress.copy.clone(),
        })
    }

    async fn tables_behind(
        &self,
        view: &ControlView,
        heads: &Heads,
        replica: &Stored<ReplicaConfig>,
    ) -> Result<Vec<api::TableLag>> {
        let mut tables = BTreeMap::new();
        let mut note = |bucket: &str, table: String, stamp_ms| {
            if replica.value.includes(bucket) {
                tables
                    .entry(table.clone())
                    .or_insert(api::TableLag {
                        table,
                        commits: 0,
                        lag_seconds: self.age_s(stamp_ms),
                    })
                    .commits += 1;
            }
        };
        for change in
            view.changes(control_position(view, &replica.id)?.unwrap_or(0), SEARCHED_MAX)?
        {
            for event in change.events.iter().filter(|event| event.name.starts_with("Table:")) {
                let path = ["warehouse", "namespace", "name"]
                    .map(|name| event.fields.get(name).map_or("", String::as_str));
                note(path[0], path.join("/"), change.stamp_ms);
            }
        }
        let mut reader =
            Reader::new(&self.logs, heads.positions_of(&replica.id), heads.positions());
        let mut n_searched = 0;
        while n_searched < SEARCHED_MAX
            && let Some(page) = reader.next().await?
        {
            n_searched += page.changes.len();
            for change in page.changes {
                if let Some((table, _)) =
                    commit_of_file(&change.key).filter(|_| change.kind().is_creation())
                {
                    note(
                        &change.bucket,
                        format!("s3://{}/{}", change.bucket, table.trim_end_matches('/')),
                        change.stamp_ms,
                    );
                }
            }
        }
        let mut tables: Vec<_> = tables.into_values().collect();
        tables.sort_by(|a, b| b.lag_seconds.total_cmp(&a.lag_seconds));
        tables.truncate(TABLES_MAX);
        Ok(tables)
    }
}
