//! The promotion of a standby, in two steps, between which the operator confirms what it loses.

use crate::config::REBUILD;
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::roles::has_own_writes;
use crate::sender::HEARTBEAT_EVERY;
use crate::standby::{Standby, checkpoint_of};
use crate::timeline::{inherited_from, timeline_of};
use futures::future::BoxFuture;
use lakeport_admin_api as api;
use lakeport_backup::print_time;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{Lane, SiteRow};
use lakeport_types::TimestampMs;
use std::time::Duration;

/// A heartbeat may still arrive this long after `replication remove` has returned.
const LAST_HEARTBEAT_MS: u64 = 1_000;

/// A promotion that has passed its checks.
pub struct Promotion {
    /// What the operator must confirm, one sentence each.
    pub consequences: Vec<String>,
    site: SiteRow,
    kind: Kind,
}

enum Kind {
    Standby {
        is_drill: bool,
    },
    /// The primary was lost during a drill.
    DrillBecomesReal,
}

impl Replication {
    /// Checks a promotion, and changes nothing. Unless forced, it fails if the standby is incomplete or its primary is
    /// alive.
    pub fn plan_promotion(&self, spec: api::PromoteSpec) -> BoxFuture<'_, Result<Promotion>> {
        Box::pin(async move {
            let view = self.view().await?;
            let site = view.site()?;
            if spec.drill {
                check_drill(&view, &site)?;
            } else if site.is_drill && !view.is_read_only() {
                return plan_end_of_drill(site, spec.force);
            }
            let Some(standby) = view.counters().standby.filter(|standby| !standby.is_draining)
            else {
                return Err(Error::conflict("this store is a primary already", ""));
            };
            let own = Standby { node: self, site: site.clone() };
            let is_complete = standby.is_consistent
                && standby.heard_ms > 0
                && !own.has_lost(&checkpoint_of(&site)).await?;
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
                if !spec.drill {
                    self.check_silence(standby.heard_ms).await?;
                }
            }
            let mut consequences = vec![if is_complete {
                losses(&site, standby.heard_ms)
            } else if site.has_own_writes {
                "This store lacks all changes since it was fenced.".to_owned()
            } else {
                "The standby is incomplete, so its tables may lack files.".to_owned()
            }];
            consequences.extend(self.side_effects(&view, spec.drill)?);
            if is_complete {
                consequences.extend(crate::access::shares_ahead_of_data(&view)?);
            }
            let lacking = checkpoint_of(&site).set_aside();
            consequences
                .extend(lacking.iter().map(|item| format!("This was not replicated: {item}.")));
            Ok(Promotion { consequences, site, kind: Kind::Standby { is_drill: spec.drill } })
        })
    }

    fn side_effects(&self, view: &ControlView, is_drill: bool) -> Result<Vec<String>> {
        if is_drill {
            return Ok(vec![
                "During the drill this store takes writes, and receives no changes or revocations."
                    .to_owned(),
            ]);
        }
        let mut all = Vec::new();
        if view.counters().n_shared_tables > 0 {
            all.push(
                "Recipients may have read commits that this store lacks, so they must start their streams again with new checkpoints."
                    .to_owned(),
            );
        }
        // Until now the primary could send the bucket keys again.
        if let Ok(kms) = self.deps.engine.kms()
            && kms.provider() == "key-file"
            && kms.is_in_use()
            && crate::node::map_of(view)?.nodes.len() == 1
        {
            all.push(
                "Encrypted objects depend on this store's key file alone until you back it up."
                    .to_owned(),
            );
        }
        Ok(all)
    }

    /// Makes this standby the primary.
    pub fn promote(&self, promotion: Promotion) -> BoxFuture<'_, Result<api::RoleChanged>> {
        Box::pin(async move {
            let Promotion { consequences, site, kind } = promotion;
            let Kind::Standby { is_drill } = kind else {
                let epoch = site.epoch + 1;
                self.set_site(SiteRow { epoch, is_drill: false, ..site }, true, Vec::new()).await?;
                return Ok(api::RoleChanged { epoch, consequences, warnings: Vec::new() });
            };
            let timelines = if site.has_own_writes {
                [timeline_of(&site, Lane::Access)?, timeline_of(&site, Lane::Catalog)?]
            } else {
                inherited_from(&Standby { node: self, site: site.clone() }).await
            };
            let site = SiteRow { is_drill, ..site };
            let epoch = Box::pin(self.become_primary(site, false, timelines)).await?;
            let withheld = crate::access::warnings(&self.view().await?)?;
            let warnings = withheld.iter().map(|line| Warning::new(Advice::GrantsWithheld, line));
            Ok(api::RoleChanged { epoch, consequences, warnings: warnings.collect() })
        })
    }

    /// Fails if the primary, which was last heard at this time, keeps sending.
    async fn check_silence(&self, mut heard_ms: u64) -> Result<()> {
        let last_ms = self.now_ms() + LAST_HEARTBEAT_MS;
        loop {
            let silence = Duration::from_millis(self.now_ms().saturating_sub(heard_ms));
            tokio::time::sleep((2 * HEARTBEAT_EVERY).saturating_sub(silence)).await;
            match self.view().await?.counters().standby {
                Some(now) if now.heard_ms != heard_ms => heard_ms = now.heard_ms,
                _ => return Ok(()),
            }
            if !(1..=last_ms).contains(&heard_ms) {
                return Err(Error::conflict(
                    "the primary is alive",
                    "use `lakeport admin replication switchover`, which loses nothing; pass --drill for a drill, or --force to fence the primary",
                ));
            }
        }
    }
}

fn plan_end_of_drill(site: SiteRow, is_forced: bool) -> Result<Promotion> {
    if !is_forced {
        let error = Error::in_drill("REPLICA");
        let remedy = format!("{}; pass --force only if the primary is gone", error.remedy);
        return Err(Error { remedy, ..error });
    }
    let began = print_time(TimestampMs(site.since_ms));
    let consequence = format!(
        "This store keeps the changes of the drill, and has received nothing since {began}."
    );
    Ok(Promotion { consequences: vec![consequence], site, kind: Kind::DrillBecomesReal })
}

/// What a promoted standby may lack.
fn losses(site: &SiteRow, heard_ms: u64) -> String {
    let [writes, revocations] =
        [checkpoint_of(site).as_of_ms, heard_ms].map(|ms| print_time(TimestampMs(ms)));
    format!("Writes after {writes} and revocations after {revocations} may be missing.")
}

fn check_drill(view: &ControlView, site: &SiteRow) -> Result<()> {
    if crate::status::is_diverged(site) {
        return Err(Error::diverged("REPLICA", false));
    }
    if has_own_writes(site) || view.sealed_secret(REBUILD)?.is_some() {
        Err(Error::conflict("only a standby can be promoted for a drill", ""))
    } else {
        Ok(())
    }
}
