//! The faults and commands of a run, in the order that its seed chooses.

use super::clients::{self, Client};
use super::contents::{Contents, Fact};
use super::ledger::SiteRecord;
use super::link::LinkState;
use super::operator;
use super::site::{self, ALL, INDEX_GROUPS, SiteId};
use super::world::World;
use anyhow::Result;
use lakeport_metadata::control::RESTORE_SETTING;
use lakeport_metadata::{MemoryMetadata, Plane};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A site at an earlier moment.
pub(super) struct Snapshot {
    site: SiteId,
    step: u32,
    rows: MemoryMetadata,
    record: SiteRecord,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rollback {
    /// The machines are reset to a snapshot, and nothing tells the store.
    Reset,
    /// As after `lakeport recover`, when the surviving node lagged in only one group.
    Group(Plane),
    /// A backup is restored, and waits for confirmation.
    Backup,
}

/// Gives the first site its buckets, and the others as standbys.
pub(super) async fn set_up(world: &Arc<World>) -> Result<()> {
    Client::new(world, ALL[0]).set_up().await?;
    for standby in &ALL[1..] {
        operator::add(world, ALL[0], standby).await?;
    }
    Ok(())
}

pub(super) async fn play(world: &Arc<World>) -> Result<()> {
    set_up(world).await?;
    world.is_faulty.store(true, Relaxed);
    let mut tasks = Vec::from(ALL.map(|site| tokio::spawn(clients::work(world.clone(), site))));
    // A quarter of the runs lose nothing, and must never ask for a discard.
    let may_fork = !world.options.seed.is_multiple_of(4);
    let mut snapshots = Vec::new();
    let mut command = tokio::spawn(async {});
    for step in 0..world.options.steps {
        for site in ALL {
            snapshots.push(snapshot_of(world, site, step)?);
        }
        world.sleep_up_to(if world.one_in(3) { 300 } else { 5_000 }).await;
        let site = world.pick(ALL).unwrap_or_default();
        match world.below(12) {
            0..3 => {
                let state = world
                    .pick([LinkState::Slow, LinkState::Lossy, LinkState::Down])
                    .unwrap_or_default();
                world.note(format_args!("the link of {site} is {state:?}"));
                world.links.lock().insert(site, state);
            }
            3..5 => {
                world.note(format_args!("all links are up"));
                world.links.lock().clear();
            }
            5 => {
                world.note(format_args!("{site} restarts"));
                site::restart(world, site, copy_of(world, site)?);
            }
            6..8 => {
                let now = world.ledger.lock().contents(site).clone();
                let is_harmless = |then: &Contents| {
                    !then.is_primary
                        && !now.is_primary
                        && then.epoch == now.epoch
                        && command.is_finished()
                };
                let allowed = snapshots.iter().filter(|snapshot| {
                    snapshot.site == site && (may_fork || is_harmless(&snapshot.record.contents))
                });
                if let Some(snapshot) = world.pick(allowed.rev().take(5)) {
                    world.ledger.lock().has_forked |= may_fork;
                    roll_back(world, snapshot, any_rollback(world)).await?;
                }
            }
            _ if command.is_finished() => {
                command = tokio::spawn(operator::act(world.clone(), may_fork))
            }
            _ => {}
        }
    }
    world.note(format_args!("the faults end"));
    world.is_faulty.store(false, Relaxed);
    world.links.lock().clear();
    tasks.push(command);
    futures::future::try_join_all(tasks).await?;
    Ok(())
}

fn copy_of(world: &World, site: SiteId) -> Result<MemoryMetadata> {
    let process = world.process(site);
    Ok(MemoryMetadata::copy_from(|_| &process.metadata.rows)?)
}

pub(super) fn snapshot_of(world: &World, site: SiteId, step: u32) -> Result<Snapshot> {
    let record = world.ledger.lock().sites[site].clone();
    Ok(Snapshot { site, step, rows: copy_of(world, site)?, record })
}

fn any_rollback(world: &World) -> Rollback {
    let group = Plane::of_number(world.pick((0..INDEX_GROUPS).map(Some).chain([None])).flatten());
    let kinds = [Rollback::Reset, Rollback::Reset, Rollback::Group(group), Rollback::Backup];
    world.pick(kinds).unwrap_or(Rollback::Reset)
}

pub(super) async fn roll_back(
    world: &Arc<World>,
    snapshot: &Snapshot,
    kind: Rollback,
) -> Result<()> {
    let site = snapshot.site;
    let process = world.process(snapshot.site);
    world.note(format_args!("{site} is rolled back to step {}: {kind:?}", snapshot.step));
    world.count("rollbacks");
    let is_kept = |plane| matches!(kind, Rollback::Group(lost) if lost != plane);
    let rows = MemoryMetadata::copy_from(|plane| {
        if is_kept(plane) { &process.metadata.rows } else { &snapshot.rows }
    })?;
    if kind == Rollback::Backup {
        site::propose(&rows, site::setting(RESTORE_SETTING, Some("{}"))).await?;
    }
    let mut ledger = world.ledger.lock();
    ledger.has_damage |= matches!(kind, Rollback::Group(_));
    let record = if is_kept(Plane::Control) { &ledger.sites[site] } else { &snapshot.record };
    let record = SiteRecord { contents: Contents::read(&rows)?, ..record.clone() };
    if kind == Rollback::Group(Plane::Control) {
        // The fault took the objects of buckets that control state has forgotten. Their rows show again with the bucket.
        let lost = ledger.sites[site].contents.facts.difference(&record.contents.facts);
        let lost: Vec<_> =
            lost.filter(|fact| matches!(fact, Fact::Object { .. })).cloned().collect();
        ledger.discarded.extend(lost.into_iter().map(|fact| (site, fact)));
    }
    ledger.sites.insert(site, record);
    drop(ledger);
    site::restart(world, site, rows);
    Ok(())
}
