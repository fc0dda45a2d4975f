//! Sequences of events that seeds reach too rarely. Each ends with the checks of an ordinary run.

use super::clients::{Client, SCRATCH};
use super::contents::WAREHOUSE;
use super::events::{Rollback, roll_back, set_up, snapshot_of};
use super::operator::{add, settle};
use super::site::{ALL, SiteId, propose};
use super::world::World;
use crate::run::Options;
use anyhow::{Context, Result};
use lakeport_admin_api::StandbySpec;
use lakeport_metadata::control::Bucket;
use lakeport_metadata::{Freshness, MetadataClient, Plane};
use lakeport_proto::{control, index};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const PRIMARY: SiteId = ALL[0];
const STANDBY: SiteId = ALL[1];

const OPTIONS: Options = Options { seed: 1, steps: 0, mutant: None, print: false };

fn converges_after(events: impl AsyncFnOnce(&Arc<World>) -> Result<()>) {
    let run = super::run_events(OPTIONS, async |world| {
        Box::pin(set_up(world)).await?;
        Box::pin(settle(world)).await?;
        Box::pin(events(world)).await?;
        // The primary notices a restart at its next heartbeat.
        sleep(Duration::from_secs(3)).await;
        Ok(())
    });
    assert_eq!(run.unwrap().violation, None);
}

async fn bucket(world: &World, site: SiteId, name: &str) -> Result<Bucket> {
    let view = world.process(site).metadata.control(Freshness::Linearizable).await?;
    view.bucket(name)?.context("there is no such bucket")
}

async fn commit(world: &Arc<World>, n_rounds: u32) -> Result<()> {
    for _ in 0..n_rounds {
        Box::pin(Client::new(world, PRIMARY).commit()).await?;
        sleep(Duration::from_secs(1)).await;
    }
    Box::pin(settle(world)).await
}

#[test]
fn a_standby_notices_an_index_group_from_before_its_reset() {
    converges_after(async |world| {
        let early = snapshot_of(world, STANDBY, 0)?;
        commit(world, 30).await?;
        let abandoned = snapshot_of(world, STANDBY, 1)?;
        roll_back(world, &early, Rollback::Reset).await?;
        commit(world, 1).await?;
        let group = Plane::Index(bucket(world, STANDBY, WAREHOUSE).await?.index_group);
        roll_back(world, &abandoned, Rollback::Group(group)).await
    });
}

#[test]
fn verify_accepts_a_bucket_whose_deletion_was_interrupted() {
    converges_after(async |world| {
        let primary = world.process(PRIMARY);
        let found = bucket(world, PRIMARY, SCRATCH).await?;
        let bucket_id = found.id.0;
        let begin = control::BeginDeleteBucket { name: found.name, bucket_id };
        propose(&*primary.metadata, control::command::Kind::BeginDeleteBucket(begin)).await?;
        for command in [
            index::command::Kind::CloseBucket(index::CloseBucket { bucket_id }),
            index::command::Kind::DropBucket(index::DropBucket { bucket_id }),
        ] {
            primary.metadata.propose_index(found.index_group, command).await?;
        }
        Ok(())
    });
}

#[test]
fn a_delayed_add_does_not_undo_a_later_one() {
    converges_after(async |world| {
        world.process(PRIMARY).replication.remove_replica(STANDBY, None).await?;
        add(world, PRIMARY, STANDBY).await?;
        let standby = world.process(STANDBY);
        let site = standby.metadata.control(Freshness::Linearizable).await?.site()?;
        let delayed = StandbySpec {
            family: uuid::Uuid::from_slice(&site.family)?.simple().to_string(),
            cluster: site.peer,
            key: "ab".repeat(32),
            ..StandbySpec::default()
        };
        let refusal = standby.replication.attach(delayed).await.unwrap_err();
        assert!(refusal.message.contains("another `replication add`"), "{refusal}");
        commit(world, 1).await
    });
}

#[test]
fn a_standby_that_is_reset_gets_no_bucket_before_its_access_rows() {
    let run = super::run_events(OPTIONS, async |world| {
        Box::pin(set_up(world)).await?;
        let standby = ALL[2];
        let empty = snapshot_of(world, ALL[2], 0)?;
        let first_bucket = async || {
            while bucket(world, standby, WAREHOUSE).await.is_err() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        first_bucket().await;
        roll_back(world, &empty, Rollback::Reset).await?;
        first_bucket().await;
        let site =
            world.process(standby).metadata.control(Freshness::Linearizable).await?.site()?;
        assert!(site.access.is_some_and(|state| !state.source.is_empty()));
        Ok(())
    });
    assert_eq!(run.unwrap().violation, None);
}

/// The standby's control state is rolled back around the end of a round, so the old session may still send its checkpoint.
#[test]
fn a_standby_keeps_a_commit_that_its_control_state_and_its_primary_have_lost() {
    for seed in 1..=24 {
        let run = super::run_events(Options { seed, ..OPTIONS }, async |world| {
            Box::pin(set_up(world)).await?;
            Box::pin(settle(world)).await?;
            let primary = snapshot_of(world, PRIMARY, 0)?;
            let standby = snapshot_of(world, STANDBY, 0)?;
            let n_facts = |site: SiteId| world.ledger.lock().sites[site].contents.facts.len();
            let before = n_facts(STANDBY);
            Box::pin(Client::new(world, PRIMARY).commit()).await?;
            while n_facts(STANDBY) == before {
                sleep(Duration::from_millis(1)).await;
            }
            world.sleep_up_to(150).await;
            world.ledger.lock().has_forked = true;
            roll_back(world, &standby, Rollback::Group(Plane::Control)).await?;
            world.sleep_up_to(1_500).await;
            roll_back(world, &primary, Rollback::Reset).await?;
            sleep(Duration::from_secs(3)).await;
            Ok(())
        });
        assert_eq!(run.unwrap().violation, None, "seed {seed}");
    }
}
