//! Changes of a store's role: becoming a standby, promotion, fencing and switchover.

use crate::config::{self, REBUILD, REPLICA, ReplicaConfig, SOURCE_KEY, removal};
use crate::error::{Error, Result};
use crate::manage::{as_bad_address, check_selection};
use crate::node::{Replication, map_of};
use crate::rows::SiteRows;
use crate::sender::{HEARTBEAT_EVERY, Link, source_of};
use crate::standby::checkpoint_of;
use crate::target::{Remote, Target};
use crate::wire::{Call, Checkpoint, Rows, TakeOver};
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_backup::print_time;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::replicated::PROMOTION_GAP;
use lakeport_proto::control::{
    Lane, LaneState, PutSealedSecret, SetSite, SiteRole, SiteRow, site_command,
};
use lakeport_proto::index::{GroupRole, command};
use lakeport_types::{IndexGroupId, TimestampMs};
use std::time::Duration;

/// How long a switchover waits for the standby: once before writes stop, and once after.
pub(crate) const CATCH_UP_MAX: Duration = Duration::from_mins(1);
const TAKE_OVER_ATTEMPTS: usize = 3;

/// The same site as a standby that has received nothing yet.
pub(crate) fn as_standby(site: &SiteRow, epoch: u64) -> SiteRow {
    SiteRow {
        role: SiteRole::Standby.into(),
        epoch,
        access: None,
        catalog: None,
        checkpoint: bytes::Bytes::new(),
        has_own_writes: false,
        ..site.clone()
    }
}

impl Replication {
    pub(crate) async fn set_site(
        &self,
        site: SiteRow,
        is_current: bool,
        secrets: Vec<PutSealedSecret>,
    ) -> Result<()> {
        self.change_site(site_command::Kind::Set(SetSite { row: Some(site), is_current, secrets }))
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
        let view = self.view().await?;
        let site = view.site()?;
        let role = GroupRole {
            revision: site.revision,
            is_read_only: view.is_read_only(),
            session: site.revision,
            last_order: site.order_floor,
        };
        for (group, head) in self.logs.heads(&view).await?.0 {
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
        match view.is_read_only() || !self.replicas(view)?.is_empty() {
            true => Err(Error::conflict(
                "the store takes part in the replication of another store",
                "start a new store on empty drives",
            )),
            false => Ok(()),
        }
    }

    /// Makes this store a standby. Fails if it has data that would be lost.
    pub fn attach(&self, spec: api::StandbySpec) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let view = self.upgraded_view().await?;
            let (site, family) = (view.site()?, hex::decode(&spec.family).map_err(Error::invalid)?);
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
            let is_primary = site.role() != SiteRole::Standby;
            if site.family != family {
                self.check_unused(&view)?;
            } else if site.epoch > spec.epoch || site.epoch == spec.epoch && is_primary {
                return Err(Error::superseded(site.epoch));
            } else if spec.partial && !site.is_partial {
                return Err(Error::conflict(
                    "the store has all buckets, and would lose those that are not replicated",
                    "start a new store on empty drives",
                ));
            } else if (is_primary || site.has_own_writes) && !spec.discard_changes {
                return Err(Error::conflict(
                    "the store is a former primary, and would lose what it had not replicated",
                    "copy from it what you need, and repeat with --discard-changes",
                ));
            }
            if site.family == family {
                check_selection(
                    &spec.buckets,
                    crate::versions::buckets_of(&view)?.into_iter().map(|(bucket, _)| bucket.name),
                )?;
            }
            let mut secrets = self.without_replicas(&view)?;
            secrets.extend([self.sealed(SOURCE_KEY, &spec.key), removal(REBUILD)]);
            let site = SiteRow {
                family: family.into(),
                is_partial: spec.partial,
                peer: spec.cluster,
                ..as_standby(&site, spec.epoch)
            };
            self.set_site(site, false, secrets).await
        })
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

    /// Makes this standby the primary. Unless forced, it fails if the standby is incomplete or its
    /// primary is alive.
    pub fn promote(&self, spec: api::PromoteSpec) -> BoxFuture<'_, Result<api::RoleChanged>> {
        Box::pin(async move {
            let view = self.view().await?;
            let site = view.site()?;
            let Some(standby) = view.counters().standby.filter(|standby| !standby.is_draining)
            else {
                return Err(Error::conflict("this store is a primary already", ""));
            };
            let is_complete = standby.is_consistent && standby.heard_ms > 0;
            if !spec.force {
                if site.has_own_writes {
                    return Err(Error::conflict(
                        "this store was fenced, because another was promoted",
                        "make it a standby of that one; pass --force only if that one is gone",
                    ));
                }
                if !is_complete {
                    return Err(Error::conflict(
                        "this standby is incomplete, so tables may lack files",
                        "wait for the primary, or pass --force if it is gone",
                    ));
                }
                let silence = Duration::from_millis(self.now_ms().saturating_sub(standby.heard_ms));
                tokio::time::sleep((2 * HEARTBEAT_EVERY).saturating_sub(silence)).await;
                if self
                    .view()
                    .await?
                    .counters()
                    .standby
                    .is_some_and(|now| now.heard_ms != standby.heard_ms)
                {
                    return Err(Error::conflict(
                        "the primary is alive",
                        "use `lakeport admin replication switchover`, which loses nothing, or pass --force",
                    ));
                }
            }
            let mut warnings = match is_complete {
                true => losses(&view, &site, standby.heard_ms)?,
                false if site.has_own_writes => Vec::new(),
                false => vec!["The standby was incomplete: check its tables.".to_owned()],
            };
            if view.counters().n_shared_tables > 0 {
                warnings.push(
                    "Recipients may have read commits that this store lacks, so they must start their streams again with new checkpoints."
                        .to_owned(),
                );
            }
            Ok(api::RoleChanged { epoch: self.become_primary(site, false).await?, warnings })
        })
    }

    /// Returns the new epoch. `is_current` says that the store has all that its primary had.
    pub(crate) async fn become_primary(&self, site: SiteRow, is_current: bool) -> Result<u64> {
        let own = self.logs.heads(&self.view().await?).await?.last_order();
        let (epoch, order_floor) = (
            site.epoch + 1,
            own.max(checkpoint_of(&site).last_order) + (site.epoch + 1) * PROMOTION_GAP,
        );
        let site =
            SiteRow { role: SiteRole::Primary.into(), order_floor, ..as_standby(&site, epoch) };
        self.set_site(site, is_current, vec![removal(REBUILD)]).await?;
        tracing::info!(epoch, "this store is the primary now");
        Ok(epoch)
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
            let (link, site) = (self.link(&view, name)?, view.site()?);
            let config = &link.config.value;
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
            let back = ReplicaConfig {
                endpoint: config::endpoint(&spec.endpoint, config.allow_http)?,
                key: hex::encode(self.random::<32>()),
                since_ms: self.now_ms(),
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

            let draining = Box::pin(self.drain(&link, site)).await?;
            let (epoch, others) = (draining.epoch + 1, self.replicas(&view)?);
            self.set_site(as_standby(&draining, epoch), true, self.without_replicas(&view)?)
                .await?;
            hand_over(&link, request, epoch).await?;
            let others = others.iter().filter(|other| other.name() != name);
            let warnings = others.map(|other| {
                format!(
                    "The replica '{}' gets no changes until you add it to the new primary.",
                    other.name()
                )
            });
            Ok(api::RoleChanged { epoch, warnings: warnings.collect() })
        })
    }

    /// Stops writes, and waits until the standby has all. After an error they go on.
    async fn drain(&self, link: &Link, site: SiteRow) -> Result<SiteRow> {
        self.set_site(SiteRow { role: SiteRole::Draining.into(), ..site }, true, Vec::new())
            .await?;
        let view = self.view().await?;
        let site = view.site()?;
        let drained = match view.pending_buckets(1)?.is_empty() && site.role() == SiteRole::Draining
        {
            true => self.catch_up(link).await,
            false => Err(Error::conflict("a bucket is being created or deleted", "try again")),
        };
        if drained.is_err() {
            self.end_drain(site.clone()).await?;
        }
        drained.map(|()| site)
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
        if let Err(error) = self.mark_current(&id, &config, &former).await {
            tracing::warn!(%error, "the former primary does not respond, so listings will be compared");
        }
        self.become_primary(site, true).await.map(drop)
    }

    /// Both sites are read-only and equal now, so the former primary needs no comparison.
    async fn mark_current(&self, id: &str, config: &ReplicaConfig, former: &Remote) -> Result<()> {
        let view = self.view().await?;
        let source = source_of(&view, config)?;
        let start = self.start_logs(id, source.clone()).await?;
        let (position, mut session) = (view.counters().log.unwrap_or_default().last, 0);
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

/// What a promoted standby may lack.
fn losses(view: &ControlView, site: &SiteRow, heard_ms: u64) -> Result<Vec<String>> {
    let time = |ms| print_time(TimestampMs(ms));
    let mut warnings = vec![format!(
        "Writes after {} and revocations after {} may be missing.",
        time(checkpoint_of(site).as_of_ms),
        time(heard_ms)
    )];
    for share in view.shares(None, usize::MAX)? {
        if view
            .tables(share.id, None, usize::MAX)?
            .iter()
            .any(|table| view.is_ahead_of_data(table.generation))
        {
            warnings.push(format!("The share '{}' was changed after that: check that its tables have no rows that were deleted first.", share.name));
        }
    }
    Ok(warnings)
}
