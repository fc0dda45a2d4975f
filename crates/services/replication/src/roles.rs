//! Changes of a store's role: becoming a standby or a primary, fencing and switchover.

use crate::config::{self, REBUILD, REPLICA, ReplicaConfig, SOURCE_KEY, removal};
use crate::error::{Error, Result};
use crate::manage::{as_bad_address, check_selection};
use crate::node::{Replication, map_of};
use crate::rows::SiteRows;
use crate::sender::{HEARTBEAT_EVERY, Link, source_of};
use crate::standby::checkpoint_of;
use crate::target::{Remote, Target};
use crate::timeline::{INSPECTION_KEY, LANES, Timelines, timeline_of};
use crate::wire::{Call, Checkpoint, Rows, TakeOver, Timeline};
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_change_log::Heads;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::replicated::PROMOTION_GAP;
use lakeport_metadata::control::sequencers::PROMOTION_STEP;
use lakeport_metadata::index::ORDERS_PER_MS;
use lakeport_proto::control::{
    Lane, LaneState, PutSealedSecret, SetSite, SiteRole, SiteRow, site_command,
};
use lakeport_proto::index::{GroupRole, command};
use lakeport_types::IndexGroupId;
use prost::Message;
use std::time::Duration;
use tokio::time::Instant;

/// How long a switchover waits for the standby: once before writes stop, and once after.
pub(crate) const CATCH_UP_MAX: Duration = Duration::from_mins(1);
/// The sender passes a mark on with its next round.
const MARKS_WAIT_MAX: Duration = Duration::from_secs(20);
const MARKS_POLL_EVERY: Duration = Duration::from_millis(50);
const TAKE_OVER_ATTEMPTS: usize = 3;
/// More commit orders than clients use while a change of role reaches the index groups.
const ORDERS_IN_FLIGHT: u64 = 1 << 20;
/// The code with which a store of another family answers an inspection.
pub(crate) const UNRELATED: &str = "UnrelatedStore";

/// The same site as a standby that has received nothing yet.
pub(crate) fn as_standby(site: &SiteRow, epoch: u64) -> SiteRow {
    SiteRow {
        role: SiteRole::Standby.into(),
        epoch,
        access: None,
        catalog: None,
        checkpoint: checkpoint_of(site).without_progress().encode_to_vec().into(),
        has_own_writes: false,
        is_drill: false,
        ..site.clone()
    }
}

/// Whether clients have written to this store since it last was a standby.
pub(crate) fn has_own_writes(site: &SiteRow) -> bool {
    site.role() != SiteRole::Standby || site.has_own_writes
}

/// Whether the index groups know of a promotion that control state has lost.
pub(crate) fn has_forgotten_promotion(site: &SiteRow, heads: &Heads) -> bool {
    heads.0.values().filter_map(|head| head.role).any(|role| role.last_order > site.order_floor)
}

impl Replication {
    pub(crate) async fn set_site(
        &self,
        site: SiteRow,
        is_current: bool,
        secrets: Vec<PutSealedSecret>,
    ) -> Result<()> {
        self.change_site(site_command::Kind::Set(SetSite {
            row: Some(site),
            is_current,
            secrets,
            revision_floor: 0,
        }))
        .await?;
        self.enforce_role().await.map_err(|error| {
            Error::new(
                "OutcomeUnknown",
                format!("the change is recorded, and not in force everywhere yet: {error}"),
                "see `lakeport admin replication status`",
            )
        })
    }

    /// Tells the index groups of the store's role. From then on each refuses the writes of clients, or those of the primary.
    pub(crate) async fn enforce_role(&self) -> Result<()> {
        let heads = self.logs.heads(&self.view().await?).await?;
        let mut view = self.view().await?;
        let mut site = view.site()?;
        let roles: Vec<GroupRole> = heads.0.values().filter_map(|head| head.role).collect();
        let is_later = |role: &GroupRole| {
            role.revision > site.revision
                || role.last_order > site.order_floor && !has_own_writes(&site)
                || role.session > view.revision()
                || role.revision == site.revision && role.is_read_only != view.is_read_only()
        };
        // Control state was rolled back alone, so the groups would take its commands for delayed ones.
        if roles.iter().any(is_later) {
            let revision_floor = roles.iter().map(|role| role.session).max().unwrap_or(0);
            let row = Some(if has_own_writes(&site) {
                site
            } else if has_forgotten_promotion(&site, &heads) {
                let order_floor = roles.iter().map(|role| role.last_order).max().unwrap_or(0);
                SiteRow { order_floor, ..self.demoted(&site, site.epoch).await? }
            } else {
                as_standby(&site, site.epoch)
            });
            let set = SetSite { row, revision_floor, ..SetSite::default() };
            self.change_site(site_command::Kind::Set(set)).await?;
            view = self.view().await?;
            site = view.site()?;
        }
        let role = GroupRole {
            revision: site.revision,
            is_read_only: view.is_read_only(),
            session: site.revision,
            last_order: site.order_floor,
        };
        for (group, head) in heads.0 {
            if head.role.unwrap_or_default().revision < role.revision {
                self.logs.0.propose_index(IndexGroupId(group), command::Kind::Role(role)).await?;
            }
        }
        Ok(())
    }

    fn without_replicas(&self, view: &ControlView) -> Result<Vec<PutSealedSecret>> {
        Ok(self.replicas(view)?.iter().map(|replica| removal(&replica.id)).collect())
    }

    /// Refuses to overwrite a store that has a part in another family.
    pub(crate) fn check_unused(&self, view: &ControlView) -> Result<()> {
        if view.is_read_only() || !self.replicas(view)?.is_empty() {
            Err(Error::conflict(
                "the store takes part in the replication of another store",
                "start a new store on empty drives",
            ))
        } else {
            Ok(())
        }
    }

    /// Makes this store a standby. Fails if it has data that would be lost.
    pub fn attach(&self, spec: api::StandbySpec) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let view = self.view().await?;
            let site = view.site()?;
            let family = hex::decode(&spec.family).map_err(Error::invalid)?;
            self.sealer_of(&spec.key)?;
            if family.len() != 16 || spec.cluster.len() > 64 || spec.epoch > u64::from(u16::MAX) {
                return Err(Error::invalid("the family, cluster or epoch is out of range"));
            }
            if spec.cluster == map_of(&view)?.cluster.id.to_string() {
                return Err(Error::new(
                    "InvalidArgument",
                    "a store can't be its own standby",
                    "name another store",
                ));
            }
            if site.family == family {
                self.check_rejoin(&view, &spec)?;
            } else {
                self.check_unused(&view)?;
                if spec.inspect {
                    return Err(Error::new(
                        UNRELATED,
                        "the store was never a replica of the caller",
                        "",
                    ));
                }
            }
            if spec.inspect {
                if spec.stop_writes {
                    self.stop_writes(&view).await?;
                }
                return self.store(self.sealed(INSPECTION_KEY, &spec.key), None).await;
            }
            let mut secrets = self.without_replicas(&view)?;
            secrets.extend([self.sealed(SOURCE_KEY, &spec.key), removal(REBUILD)]);
            let inspection = self.inspection_key(&view)?;
            // A request that was delayed must not undo the one that replaced it.
            if inspection.as_ref().is_some_and(|key| *key != spec.key) {
                return Err(Error::conflict(
                    "another `replication add` has reached this store meanwhile",
                    "try again",
                ));
            }
            // Only a primary that has inspected this store replaces its marks.
            let standby = if site.family != family || inspection.is_none() {
                self.with_timelines(as_standby(&site, spec.epoch), Timelines::default()).await?
            } else if has_own_writes(&site) {
                self.demoted(&site, spec.epoch).await?
            } else {
                as_standby(&site, spec.epoch)
            };
            let site = SiteRow {
                family: family.into(),
                is_partial: spec.partial,
                peer: spec.cluster,
                ..standby
            };
            self.set_site(site, false, secrets).await
        })
    }

    /// Whether this store may follow another primary of its own family.
    fn check_rejoin(&self, view: &ControlView, spec: &api::StandbySpec) -> Result<()> {
        let site = view.site()?;
        // A store that was promoted for a drill has no replicas.
        if site.epoch > spec.epoch && !(has_own_writes(&site) && self.replicas(view)?.is_empty()) {
            return Err(Error::superseded(site.epoch));
        }
        if spec.partial && !site.is_partial {
            return Err(Error::conflict(
                "the store has all buckets, and would lose those that are not replicated",
                "start a new store on empty drives",
            ));
        }
        if has_own_writes(&site) && !spec.discard_changes {
            return Err(refusal_of_primary(&site, spec.epoch));
        }
        let buckets = crate::versions::buckets_of(view)?;
        check_selection(&spec.buckets, buckets.into_iter().map(|(bucket, _)| bucket.name))
    }

    /// The row that makes a former primary a standby.
    pub(crate) async fn demoted(&self, site: &SiteRow, epoch: u64) -> Result<SiteRow> {
        let last_order = self.logs.heads(&self.view().await?).await?.last_order();
        let discarded_order = Some(last_order + ORDERS_IN_FLIGHT);
        // The sender of a drill is running, and has nothing to decide.
        let unknown = Timeline { is_diverged: site.is_drill, ..Timeline::unknown() };
        let timelines = [unknown.clone(), Timeline { discarded_order, ..unknown }];
        self.with_timelines(as_standby(site, epoch), timelines).await
    }

    /// Keeps this store as it is, so that a list of what it would lose stays complete.
    pub(crate) async fn stop_writes(&self, view: &ControlView) -> Result<()> {
        let site = view.site()?;
        if site.role() != SiteRole::Standby {
            let fenced = SiteRow {
                has_own_writes: true,
                is_drill: site.is_drill,
                ..as_standby(&site, site.epoch)
            };
            return self.set_site(fenced, false, self.without_replicas(view)?).await;
        }
        if !site.has_own_writes && view.sealed_secret(SOURCE_KEY)?.is_some() {
            return self.set_site(site, false, vec![removal(SOURCE_KEY)]).await;
        }
        self.enforce_role().await
    }

    /// Makes this primary read-only, because a replica has met its successor.
    pub(crate) async fn fence(&self, epoch: u64) -> Result<()> {
        let view = self.view().await?;
        let site = view.site()?;
        if site.role() == SiteRole::Standby || epoch <= site.epoch {
            return Ok(());
        }
        tracing::error!(
            epoch,
            "a replica was promoted: this store is read-only now, and refuses recipients"
        );
        self.set_site(
            SiteRow { has_own_writes: true, ..as_standby(&site, epoch) },
            false,
            self.without_replicas(&view)?,
        )
        .await
    }

    /// Returns the new epoch. `is_current` says that the store has all that its primary had.
    pub(crate) async fn become_primary(
        &self,
        site: SiteRow,
        is_current: bool,
        mut timelines: Timelines,
    ) -> Result<u64> {
        let view = self.view().await?;
        let checkpoint = checkpoint_of(&site);
        if !site.has_own_writes {
            self.drop_unfinished().await?;
        }
        // What a drill deletes or overwrites is still wanted on the other replicas.
        if site.is_drill {
            timelines = Timelines::default();
        } else if !is_current && !crate::access::warnings(&view)?.is_empty() {
            timelines[0] = Timeline::default();
        }
        let held = timeline_of(&site, Lane::Catalog)?;
        let own = self.logs.heads(&view).await?.last_order();
        let epoch = site.epoch + u64::from(!site.is_drill);
        let site = SiteRow {
            role: SiteRole::Primary.into(),
            // A restore may have lifted the primary's orders to its clock, and sequencers must not fall.
            order_floor: (own.max(checkpoint.last_order) + (site.epoch + 1) * PROMOTION_GAP)
                .max(self.now_ms().saturating_mul(ORDERS_PER_MS)),
            is_drill: site.is_drill,
            is_partial: site.is_partial && !(held.has_all_buckets && checkpoint.complete.is_some()),
            ..as_standby(&site, epoch)
        };
        let site = self.with_timelines(site, timelines).await?;
        let raise =
            view.raise_sequencer_epoch(PROMOTION_STEP)?.filter(|_| !is_current && !site.is_drill);
        self.set_site(site, is_current, vec![removal(REBUILD)]).await?;
        if let Some(command) = raise
            && let Err(error) = self.propose(command).await
        {
            tracing::warn!(%error, "if the former primary was restored recently, events may repeat its sequencers");
        }
        tracing::info!(epoch, "this store is the primary now");
        Ok(epoch)
    }

    /// Validates a switchover, and returns what the operator must confirm.
    pub async fn switchover_consequences(
        &self,
        name: &str,
        spec: &api::SwitchoverSpec,
    ) -> Result<Vec<String>> {
        let view = self.view().await?;
        let config = self.replica(&view, name)?.value;
        if view.is_read_only() {
            return Err(Error::conflict(
                "this store is no primary, or a switchover is in progress",
                "",
            ));
        }
        if config.location.is_some() || !config.buckets.is_empty() {
            return Err(Error::invalid("a switchover needs a standby with all buckets"));
        }
        config::check_name(&spec.name)?;
        config::endpoint(&spec.endpoint, config.allow_http)?;
        let mut all = vec![format!("'{}' becomes read-only, and '{name}' the primary.", spec.name)];
        for other in self.replicas(&view)?.iter().filter(|other| other.name() != name) {
            all.push(format!(
                "The replica '{}' gets no changes until you add it to the new primary.",
                other.name()
            ));
        }
        Ok(all)
    }

    /// Swaps roles with a standby, once that has everything. Fails if the standby does not catch
    /// up, or can't reach this store. Unless the error says otherwise, the roles are then as
    /// before.
    pub fn switch_over<'a>(
        &'a self,
        name: &'a str,
        spec: api::SwitchoverSpec,
    ) -> BoxFuture<'a, Result<api::RoleChanged>> {
        Box::pin(async move {
            let view = self.view().await?;
            let link = self.link(&view, name)?;
            let site = view.site()?;
            let config = &link.config.value;
            let consequences = self.switchover_consequences(name, &spec).await?;
            let back = ReplicaConfig {
                endpoint: config::endpoint(&spec.endpoint, config.allow_http)?,
                key: hex::encode(self.random::<32>()),
                since_ms: self.now_ms(),
                resync_data_ms: 0,
                ..config.clone()
            };
            let request = TakeOver {
                name: spec.name,
                config: serde_json::to_vec(&back).map_err(Error::invalid)?.into(),
                is_dry_run: false,
            };
            self.catch_up(&link).await?;
            self.store(self.sealed(SOURCE_KEY, &back.key), None).await?;
            link.target
                .call(0, Call::TakeOver(TakeOver { is_dry_run: true, ..request.clone() }))
                .await?;

            let standby = Box::pin(self.drain(&link, site)).await?;
            let epoch = standby.epoch;
            self.set_site(standby, true, self.without_replicas(&view)?).await?;
            hand_over(&link, request, epoch).await?;
            Ok(api::RoleChanged { epoch, consequences, warnings: Vec::new() })
        })
    }

    /// Stops writes, and waits until the standby has all. After an error they go on. Returns this store's row as a standby.
    async fn drain(&self, link: &Link, site: SiteRow) -> Result<SiteRow> {
        self.set_site(SiteRow { role: SiteRole::Draining.into(), ..site }, true, Vec::new())
            .await?;
        let view = self.view().await?;
        let site = view.site()?;
        let drained = if view.pending_buckets(1)?.is_empty() && site.role() == SiteRole::Draining {
            Box::pin(self.hand_down_marks(link)).await
        } else {
            Err(Error::conflict("a bucket is being created or deleted", "try again"))
        };
        if drained.is_err() {
            self.end_drain(site.clone()).await?;
        }
        self.with_timelines(as_standby(&site, site.epoch + 1), drained?).await
    }

    /// Waits until a standby has everything, and the marks of all other replicas. Returns its timelines.
    async fn hand_down_marks(&self, link: &Link) -> Result<Timelines> {
        self.catch_up(link).await?;
        let mut timelines = Timelines::default();
        let until = Instant::now() + MARKS_WAIT_MAX;
        for (lane, timeline) in LANES.into_iter().zip(&mut timelines) {
            let last = self.mark(lane).await?.tip();
            loop {
                let found = link.target.call(0, Call::State(lane.into())).await?;
                let held = found.timeline.unwrap_or_default();
                let is_complete = lane == Lane::Access || found.checkpoint.complete == held.tip();
                if is_complete && last.is_none_or(|last| held.includes(last)) {
                    *timeline = *held;
                    break;
                }
                if Instant::now() > until {
                    return Err(Error::conflict("the standby has not caught up", "try again"));
                }
                tokio::time::sleep(MARKS_POLL_EVERY).await;
            }
        }
        Ok(timelines)
    }

    pub(crate) async fn end_drain(&self, site: SiteRow) -> Result<()> {
        match site.role() {
            SiteRole::Draining => {
                self.set_site(SiteRow { role: SiteRole::Primary.into(), ..site }, true, Vec::new())
                    .await
            }
            _ => Ok(()),
        }
    }

    /// The standby's half of a switchover.
    pub(crate) async fn take_over(&self, site: SiteRow, request: TakeOver) -> Result<()> {
        let config: ReplicaConfig =
            serde_json::from_slice(&request.config).map_err(|_| Error::malformed("the request"))?;
        config::endpoint(&config.endpoint, config.allow_http)?;
        let former = Remote::new(self, &config, site.epoch + 1)?;
        if request.is_dry_run {
            let reached = former.call(0, Call::Ping(())).await.map(drop).map_err(as_bad_address);
            return reached.map_err(|error| Error {
                remedy: "pass the address by which it can as --endpoint, and check its --ca-file"
                    .to_owned(),
                ..error.about("the standby can't reach the primary")
            });
        }
        let id = format!("{REPLICA}{}", request.name);
        self.store(self.sealed(&id, &config), None).await?;
        let access = timeline_of(&site, Lane::Access)?;
        let catalog = timeline_of(&site, Lane::Catalog)?;
        let timelines = [access.until(access.tip()), catalog.inherited(checkpoint_of(&site))];
        if let Err(error) = self.mark_current(&id, &config, &former).await {
            tracing::warn!(%error, "the former primary does not respond, so listings will be compared");
        }
        self.become_primary(site, true, timelines).await.map(drop)
    }

    /// Both sites are read-only and equal now, so the former primary needs no comparison.
    async fn mark_current(&self, id: &str, config: &ReplicaConfig, former: &Remote) -> Result<()> {
        let view = self.view().await?;
        let source = source_of(&view, config)?;
        let start = self.start_logs(id, source.clone()).await?;
        let position = view.counters().log.unwrap_or_default().last;
        let mut session = 0;
        for lane in [Lane::Access, Lane::Catalog] {
            session = former.call(0, Call::Open(lane.into())).await?.state.session;
            let commit = Some(SiteRows::new(self, &view, None)?.export_counters());
            let rows = Rows {
                lane: lane.into(),
                state: LaneState { session, source: source.clone(), position },
                rows: Vec::new(),
                feature_level: map_of(&view)?.cluster.feature_level,
                commit,
            };
            former.call(session, Call::Rows(Box::new(rows))).await?;
        }
        let checkpoint = Checkpoint {
            is_consistent: true,
            revision: view.revision(),
            buckets_revision: view.buckets_revision(),
            as_of_ms: self.now_ms(),
            ..start
        };
        former.call(session, Call::Save(Box::new(checkpoint))).await.map(drop)
    }
}

async fn hand_over(link: &Link, request: TakeOver, epoch: u64) -> Result<()> {
    let mut last = Error::default();
    for _ in 0..TAKE_OVER_ATTEMPTS {
        match link.target.call(0, Call::TakeOver(request.clone())).await {
            Err(error) if error.later_epoch != Some(epoch) => last = error,
            _ => return Ok(()),
        }
        tokio::time::sleep(HEARTBEAT_EVERY).await;
    }
    Err(Error::new(
        "OutcomeUnknown",
        format!(
            "both stores have all data and this one is a standby now, but the other has not confirmed its promotion: {}",
            last.message
        ),
        "if `lakeport admin replication status` shows two standbys, promote the other and add this one to it",
    ))
}

/// Why a store that has taken writes does not follow a primary of this epoch unasked.
fn refusal_of_primary(site: &SiteRow, epoch: u64) -> Error {
    let steps = "list what it would lose with --dry-run, copy from it what you need, and repeat with --discard-changes";
    if site.is_drill || site.epoch > epoch {
        Error::conflict(
            "the store was promoted, and would lose what was written to it since",
            format!("only if that was a drill: {steps}"),
        )
    } else if site.has_own_writes {
        Error::conflict(
            "the store is a former primary, and would lose what it had not replicated",
            steps,
        )
    } else {
        Error::conflict(
            "the store is a primary that still takes writes, and may be in production",
            format!(
                "after a drill, swap the two aliases, so that the drilled store is the replica. Only if its clients have moved for good: {steps}"
            ),
        )
    }
}
