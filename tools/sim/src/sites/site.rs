//! A store of one node: its bootstrap, its process, and restarts with current or earlier metadata.

use super::link::Uplink;
use super::metadata::SiteMetadata;
use super::world::World;
use anyhow::{Result, bail};
use bytes::Bytes;
use lakeport_env::SeededRandom;
use lakeport_gateway::{Gateway, GatewaySettings, RootCredentials, Sealer};
use lakeport_jobs::{JobSet, Runner};
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_metadata::{MemoryMetadata, MetadataClient, WriteIds};
use lakeport_object::Engine;
use lakeport_proto::control::{self, command, outcome};
use lakeport_replication::Replication;
use lakeport_shard::testing::MemShards;
use lakeport_types::{DriveId, NodeId, Secret};
use std::sync::Arc;
use uuid::Uuid;

/// A site's host name, and its name as a replica.
pub(super) type SiteId = &'static str;

pub(super) const ALL: [SiteId; 3] = ["east", "west", "north"];
pub(super) const INDEX_GROUPS: u32 = 2;
const NODE: NodeId = NodeId(1);
const DRIVE: Uuid = Uuid::from_u128(1);

pub(super) struct Process {
    pub(super) metadata: Arc<SiteMetadata>,
    pub(super) engine: Engine,
    pub(super) replication: Arc<Replication>,
    pub(super) routes: axum::Router,
    /// No garbage is collected, so the shards of every earlier state are still here.
    shards: MemShards,
    jobs: JobSet,
}

impl Process {
    /// Fails when the process is killed first.
    pub(super) async fn run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut is_killed = self.metadata.is_killed.subscribe();
        tokio::select! {
            biased;
            _ = is_killed.wait_for(|is_killed| *is_killed) => bail!("the process was killed"),
            result = work => result,
        }
    }
}

/// A refusal is an error.
pub(super) async fn propose(metadata: &dyn MetadataClient, command: command::Kind) -> Result<()> {
    match metadata.propose_control(command).await? {
        outcome::Kind::Refused(refused) => bail!("refused: {}", refused.detail),
        _ => Ok(()),
    }
}

pub(super) fn setting(key: &str, value: Option<&str>) -> command::Kind {
    command::Kind::SetSetting(control::SetSetting {
        key: key.to_owned(),
        value: value.unwrap_or_default().to_owned(),
        unset: value.is_none(),
        source: "admin".to_owned(),
        ..Default::default()
    })
}

pub(super) async fn bootstrap(world: &Arc<World>, site: SiteId) -> Result<()> {
    let drive_id = Bytes::copy_from_slice(DRIVE.as_bytes());
    let index_group = |index_group| control::IndexGroupRow {
        index_group,
        voters: vec![NODE.0],
        ..Default::default()
    };
    let initialize = control::Initialize {
        cluster_id: Bytes::copy_from_slice(&blake3::hash(site.as_bytes()).as_bytes()[..16]),
        feature_level: FEATURE_LEVEL,
        nodes: vec![control::NodeRow {
            node_id: NODE.0,
            feature_level: FEATURE_LEVEL,
            ..Default::default()
        }],
        pools: vec![control::PoolRow { pool_id: 1, name: "default".into(), ..Default::default() }],
        drives: vec![control::DriveRow {
            drive_id: drive_id.clone(),
            node_id: NODE.0,
            pool_id: 1,
            capacity_bytes: 1 << 40,
            ..Default::default()
        }],
        placement_groups: vec![control::PlacementGroupRow {
            pool_id: 1,
            storage_class: "STANDARD".into(),
            layout_generation: 1,
            data: 1,
            most_per_node: 1,
            positions: vec![control::Position { drive_id, ..Default::default() }],
            ..Default::default()
        }],
        index_groups: (0..INDEX_GROUPS).map(index_group).collect(),
        ..Default::default()
    };
    let rows = MemoryMetadata::with_clock(INDEX_GROUPS, world.clone());
    propose(&rows, command::Kind::Initialize(initialize)).await?;
    // It would measure the real CPUs.
    propose(&rows, setting("replication.upload_priority", Some("off"))).await?;
    propose(&rows, setting("change_log.limit", Some("100"))).await?;
    world.observe(site, &rows);
    start(world, site, rows, MemShards::new(&[DriveId(DRIVE)]));
    Ok(())
}

/// Kills a site's process, and starts another on `rows`.
pub(super) fn restart(world: &Arc<World>, site: SiteId, rows: MemoryMetadata) {
    let old = world.process(site);
    old.metadata.is_killed.send_replace(true);
    old.jobs.abort();
    start(world, site, rows, old.shards.clone());
}

fn start(world: &Arc<World>, site: SiteId, rows: MemoryMetadata, shards: MemShards) {
    let is_killed = tokio::sync::watch::Sender::new(false);
    let metadata = Arc::new(SiteMetadata { world: world.clone(), site, rows, is_killed });
    let random = Arc::new(SeededRandom::new(world.below(u64::MAX)));
    let sealing_key = Secret::new(*blake3::hash(site.as_bytes()).as_bytes());
    let deps = lakeport_gateway::Deps {
        metadata: metadata.clone(),
        clock: world.clone(),
        random: random.clone(),
        sealer: Arc::new(Sealer::new(&sealing_key, random.clone())),
        root: RootCredentials { access_key: "root".into(), secret_key: Secret::new(site.into()) },
    };
    let gateway = Gateway::new(GatewaySettings::default(), deps);
    let deps = lakeport_object::Deps {
        metadata: metadata.clone(),
        shards: Arc::new(shards.clone()),
        write_ids: WriteIds::new(metadata.clone(), NODE, world.unique()),
        clock: world.clone(),
        random,
    };
    let engine = Engine::new(lakeport_object::Settings::default(), deps);
    let replication = Replication::new(lakeport_replication::Deps {
        gateway,
        engine: engine.clone(),
        node: NODE,
        peers: None,
        leader: Box::new(|| Some(NODE)),
        ca_file: None,
        region: site.into(),
    });
    replication.simulate_network(Arc::new(Uplink { world: world.clone(), from: site }));
    let seen = world.clone();
    let runner = Runner::new(move || seen.violated(format!("{site} exits")), Vec::new());
    let mut jobs = runner.job_set();
    replication.start(&mut jobs);
    jobs.every("buckets", std::time::Duration::from_secs(5), &engine, |engine| async move {
        engine.recover_buckets().await?;
        Ok(())
    });
    let routes = replication.routes();
    let process = Process { metadata, engine, replication, routes, shards, jobs };
    world.processes.lock().insert(site, Arc::new(process));
}
