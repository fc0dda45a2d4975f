//! An operator who gives replication commands at random, and at the end follows the manual until all sites are equal.

use super::clients::Client;
use super::contents::Fact;
use super::site::{self, ALL, Process, SiteId};
use super::world::World;
use crate::mutant::Mutant;
use anyhow::{Context, Result, bail, ensure};
use lakeport_admin_api as api;
use lakeport_metadata::control::RESTORE_SETTING;
use lakeport_metadata::{Freshness, MetadataClient};
use std::sync::Arc;
use std::time::Duration;

/// Longer than it takes an interrupted switchover to end by itself.
const SETTLE_ATTEMPTS: u32 = 100;
const SETTLE_EVERY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Add,
    Remove,
    Pause,
    Resume,
    Resync,
    Switchover,
    ConfirmRestore,
    /// Whatever the status and the errors advise for the replica, a discard included.
    FollowHints,
    Promote,
    Drill,
}

struct Operator {
    world: Arc<World>,
    primary: Arc<Process>,
    replica: SiteId,
}

pub(super) async fn add(world: &Arc<World>, primary: SiteId, replica: SiteId) -> Result<()> {
    Operator::new(world, primary, replica).give(Command::Add).await
}

/// Gives one command, which may well be refused.
pub(super) async fn act(world: Arc<World>, may_fork: bool) {
    use Command as C;
    let mut commands = vec![C::Add, C::Remove, C::Pause, C::Resume, C::Resync, C::Switchover];
    commands.extend([C::ConfirmRestore, C::FollowHints, C::FollowHints, C::FollowHints]);
    if may_fork {
        commands.extend([C::Promote, C::Promote, C::Drill]);
    }
    let primaries = ALL.into_iter().filter(|site| world.ledger.lock().contents(site).is_primary);
    let primary = world.pick(primaries).unwrap_or(ALL[0]);
    let replica = world.pick(ALL.into_iter().filter(|site| *site != primary)).unwrap_or_default();
    let command = world.pick(commands).unwrap_or(C::Add);
    let _ = Operator::new(&world, primary, replica).give(command).await;
}

/// With the faults over, the remedies must lead to one primary and two standbys that equal it.
pub(super) async fn settle(world: &Arc<World>) -> Result<()> {
    let mut last = String::new();
    for _ in 0..SETTLE_ATTEMPTS {
        tokio::time::sleep(SETTLE_EVERY).await;
        let newest = ALL.into_iter().max_by_key(|site| {
            let contents = world.ledger.lock().contents(site).clone();
            (contents.epoch, contents.is_primary && !contents.is_drill, !contents.is_drill)
        });
        let primary = newest.context("there is no site")?;
        let status = world.process(primary).replication.status().await?;
        let states = status.replicas.iter().map(|one| (&one.name, &one.state, &one.error));
        last = format!("{primary} is {} with {:?}", status.role, states.collect::<Vec<_>>());
        if !matches!(status.role.as_str(), "primary" | "draining") {
            let _ = Operator::new(world, primary, primary).give(Command::Promote).await;
            continue;
        }
        let others = ALL.into_iter().filter(|site| *site != primary);
        let operators: Vec<_> = others.map(|site| Operator::new(world, primary, site)).collect();
        if status.replicas.iter().filter(|replica| replica.state == "current").count()
            == operators.len()
        {
            for operator in &operators {
                operator.check_equal().await?;
            }
            return Ok(());
        }
        for operator in &operators {
            if let Err(error) = operator.give(Command::FollowHints).await {
                last = format!("{error}\n{last}");
            }
        }
    }
    bail!("the sites do not converge: {last}")
}

impl Operator {
    fn new(world: &Arc<World>, primary: SiteId, replica: SiteId) -> Self {
        Self { world: world.clone(), primary: world.process(primary), replica }
    }

    async fn give(&self, command: Command) -> Result<()> {
        let line = format!("{command:?} {} {}", self.primary.metadata.site, self.replica);
        self.world.note(format_args!("{line}"));
        let result = self.primary.run(Box::pin(self.execute(command))).await;
        match &result {
            Ok(()) => self.world.note(format_args!("{line}: done")),
            Err(error) => self.world.note(format_args!("{line}: {error}")),
        }
        result
    }

    fn spec(&self, discard_changes: bool) -> api::ReplicaSpec {
        let address = api::ReplicaAddress {
            endpoint: format!("https://{}", self.replica),
            access_key: "root".into(),
            secret_key: self.replica.into(),
            ..Default::default()
        };
        api::ReplicaSpec { address, discard_changes, ..Default::default() }
    }

    async fn update(&self, change: api::ReplicaChange) -> Result<()> {
        self.primary.replication.update_replica(self.replica, change, None).await?;
        Ok(())
    }

    async fn pause(&self, is_paused: bool) -> Result<()> {
        self.update(api::ReplicaChange { paused: Some(is_paused), ..Default::default() }).await
    }

    async fn resync(&self, discard_changes: bool) -> Result<()> {
        self.update(api::ReplicaChange { resync: true, discard_changes, ..Default::default() })
            .await
    }

    async fn add(&self, discard_changes: bool) -> Result<(), lakeport_replication::Error> {
        let primary = &self.primary.replication;
        let new = primary.plan_replica(self.replica, self.spec(discard_changes)).await?;
        primary.add_replica(new).await
    }

    async fn execute(&self, command: Command) -> Result<()> {
        let primary = &self.primary.replication;
        let name = self.replica;
        match command {
            Command::Add => self.add(false).await?,
            Command::Remove => primary.remove_replica(name, None).await?,
            Command::Pause | Command::Resume => self.pause(command == Command::Pause).await?,
            Command::Resync => self.resync(false).await?,
            Command::Switchover => {
                let own = self.primary.metadata.site;
                let spec =
                    api::SwitchoverSpec { endpoint: format!("https://{own}"), name: own.into() };
                primary.switch_over(name, spec).await?;
                self.world.count("switchovers");
            }
            Command::ConfirmRestore => confirm_restore(&self.primary).await?,
            Command::FollowHints => self.follow_hints().await?,
            Command::Promote | Command::Drill => {
                self.world.ledger.lock().has_forked = true;
                let spec = api::PromoteSpec { force: true, drill: command == Command::Drill };
                let standby = self.world.process(name);
                let promote = async {
                    let promotion = standby.replication.plan_promotion(spec).await?;
                    Ok(standby.replication.promote(promotion).await?)
                };
                standby.run(promote).await?;
                self.world.count("promotions");
            }
        }
        Ok(())
    }

    async fn follow_hints(&self) -> Result<()> {
        confirm_restore(&self.primary).await?;
        let primary = &self.primary.replication;
        let name = self.replica;
        let mut replicas = primary.status().await?.replicas.into_iter();
        if let Some(status) = replicas.find(|replica| replica.name == name) {
            let error = status.error.unwrap_or_default();
            self.world.note(format_args!("{name} is {}. {error}", status.state));
            if !error.contains("add it again") {
                if error.contains("--discard-changes") {
                    self.read_discard_list(None).await?;
                    self.resync(true).await?;
                }
                return if status.state == "paused" { self.pause(false).await } else { Ok(()) };
            }
            primary.remove_replica(name, None).await?;
        }
        match self.add(false).await {
            Err(error) if error.remedy.contains("--discard-changes") => {
                self.read_discard_list(Some(self.spec(false))).await?;
                Ok(self.add(true).await?)
            }
            added => Ok(added?),
        }
    }

    /// Tells the ledger what the list names. Nothing else may go.
    async fn read_discard_list(&self, replica: Option<api::ReplicaSpec>) -> Result<()> {
        if !self.world.ledger.lock().has_forked {
            self.world
                .violated(format!("{} needs a discard, though nothing was lost", self.replica));
        }
        let mut query = api::DiscardQuery { replica, cursor: None, stop_writes: true };
        let mut names = Vec::new();
        while self.world.options.mutant != Some(Mutant::UnlistedDiscard) {
            let page = self.primary.replication.list_discarded(self.replica, query.clone()).await?;
            names.extend(page.changes.into_iter().map(|change| change.name));
            query.cursor = page.next;
            if query.cursor.is_none() {
                break;
            }
        }
        self.world.note(format_args!("{} would lose {names:?}", self.replica));
        self.world.count("discards");
        let is_named = |fact: &&Fact| {
            names.iter().any(|name| match fact {
                Fact::Object { bucket, key, .. } => *name == format!("{bucket}/{key}"),
                Fact::Namespace(own) | Fact::User(own) | Fact::Disabled(own) => name.contains(own),
            })
        };
        let ledger = &mut *self.world.ledger.lock();
        let record = &ledger.sites[self.replica];
        let named = record.contents.facts.iter().chain(&record.deleted_users).filter(is_named);
        ledger.discarded.extend(named.map(|fact| (self.replica, fact.clone())));
        Ok(())
    }

    async fn check_equal(&self) -> Result<()> {
        let world = &self.world;
        let name = self.replica;
        let [own, other] = [self.primary.metadata.site, name]
            .map(|site| world.ledger.lock().contents(site).clone());
        let differences: Vec<_> = own.facts.symmetric_difference(&other.facts).collect();
        ensure!(differences.is_empty(), "{name} is current, but differs in {differences:?}");
        ensure!(own.enabled_users == other.enabled_users, "{name} is current, but lacks grants");
        ensure!(other.is_consistent_standby, "{name} is current, but incomplete");
        Client::new(world, name).check_bytes().await?;
        if world.ledger.lock().has_damage {
            // The primary may list a bucket that its index group has lost, which `verify` reports.
            return Ok(());
        }
        let mut cursor = None;
        loop {
            let check = api::ReplicaCheck { cursor, data: false };
            let page = self.primary.replication.verify(name, check).await?;
            ensure!(page.differences.is_empty(), "verify finds on {name}: {:?}", page.differences);
            cursor = page.next;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }
}

async fn confirm_restore(process: &Process) -> Result<()> {
    if process.metadata.control(Freshness::Linearizable).await?.is_restore_pending() {
        site::propose(&*process.metadata, site::setting(RESTORE_SETTING, None)).await?;
    }
    Ok(())
}
