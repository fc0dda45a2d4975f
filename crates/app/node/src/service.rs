//! Everything that runs behind the API of a node, wired together.

use crate::address;
use crate::auto_rebuild::AutoRebuild;
use crate::backup::Backups;
use crate::banner::Banner;
use crate::budgets::Budgets;
use crate::cluster::{ClusterDuties, ClusterJobs, Links, Member, NodeService, Rotation};
use crate::console::ConsolePort;
use crate::drive_watch::{Watch, places};
use crate::health::NodeHealth;
use crate::listener::{ApiListener, peer_route};
use crate::notify::{self, notify};
use crate::public::PublicListener;
use crate::recovery_window::Windows;
use crate::replace::Replacer;
use crate::restore::sweep_after_restore;
use crate::sealing::KeyRotation;
use crate::setup::{Setup, Store, first_view};
use crate::space::Space;
use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::{OptionFuture, join};
use lakeport_admin::{
    AdminSettings, AuthorityRotation, Build, DriveReplacer, DriveSpace, JobBoard, LdapSync,
    Mirrors, ShareDiscovery,
};
use lakeport_audit::{Audit, TableAccess};
use lakeport_cluster::NodeIdentity;
use lakeport_console::Console;
use lakeport_gateway::{
    Apis, BucketHosts, DataFiles, Gateway, GatewaySettings, Health, RootCredentials, TlsReloader,
};
use lakeport_heal::{Duties, Everything, Healer};
use lakeport_jobs::{Job, Runner};
use lakeport_kms::Kms;
use lakeport_lifecycle::Lifecycle;
use lakeport_metadata::MetadataError;
use lakeport_object::Engine;
use lakeport_replication::Replication;
use lakeport_s3::{S3Api, S3Settings};
use lakeport_shard::{ClusterShards, DriveStatus, LocalShards, ShardService, ShardStore};
use lakeport_sharing_pipeline::Pipeline;
use lakeport_table_maintenance::Maintenance;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The ports on which a node serves.
pub(crate) struct Listeners {
    pub(crate) api: ApiListener,
    pub(crate) public: Option<PublicListener>,
    pub(crate) console_port: Option<ConsolePort>,
}

/// How long a drive may take to close at the end.
const CLOSE_LIMIT: Duration = Duration::from_secs(10);

/// How often a start looks whether requests may come.
const READY_EVERY: Duration = Duration::from_millis(50);

pub(crate) struct Service {
    store: Store,
    gateway: Arc<Gateway>,
    health: Arc<NodeHealth>,
    auto_rebuild: Arc<AutoRebuild>,
    healer: Healer,
    maintenance: Maintenance,
    backups: Backups,
    key_rotation: Arc<KeyRotation>,
    runner: Runner,
    duties: Arc<dyn Duties>,
    discovery: Arc<ShareDiscovery>,
    mirrors: Arc<Mirrors>,
    lifecycle: Arc<Lifecycle>,
    replication: Arc<Replication>,
    kms: (Arc<Kms>, Engine),
    budgets: Budgets,
    sharing: Arc<Pipeline>,
    space: Space,
    audit: (Audit, TableAccess),
    copy_dirs: Vec<lakeport_object::LocalCopyDrive>,
    console: Arc<Console>,
    apis: Apis,
    /// In a cluster: the other nodes, and the drives of all.
    links: Option<Arc<Links>>,
    /// In a cluster: who this node is.
    member: Option<Member>,
    everywhere: Option<Arc<ClusterShards>>,
}

/// The variable that sets the endpoint for recipients, and its value.
fn sharing_variable() -> Option<(&'static str, String)> {
    let names = ["LAKEPORT_DELTA_SHARING_ENDPOINT", "MINIO_DELTA_SHARING_ENDPOINT"];
    let mut set = names.into_iter().filter_map(|name| Some((name, std::env::var(name).ok()?)));
    set.find(|(_, endpoint)| !endpoint.is_empty())
}

/// Where recipients reach the sharing API, when the environment says so.
fn sharing_endpoint() -> Result<Option<String>> {
    let parsed = sharing_variable().map(|(_, endpoint)| {
        let parsed = lakeport_settings::parse::public_url(&endpoint);
        parsed.map_err(|why| anyhow::anyhow!("delta sharing endpoint '{endpoint}': {why}"))
    });
    parsed.transpose()
}

/// What the environment overrides of the stored settings.
fn overrides() -> BTreeMap<&'static str, String> {
    let endpoint = sharing_variable().map(|(name, value)| format!("{name}={value}"));
    endpoint.map(|text| (lakeport_settings::SHARING_ENDPOINT.name(), text)).into_iter().collect()
}

fn s3_settings(setup: &Setup<'_>, hosts: BucketHosts) -> S3Settings {
    S3Settings {
        hosts,
        region: setup.args.region.clone().unwrap_or_default(),
        disable_sigv2: setup.args.sigv2 == super::args::Switch::Off,
    }
}

/// A single node has no certificate authority to rotate.
fn authority_rotation(
    links: Option<Arc<Links>>,
    member: Option<Member>,
    store: &Store,
) -> Option<Arc<dyn AuthorityRotation>> {
    Some(Arc::new(Rotation { links: links?, member: member?, metadata: store.node.client() }))
}

impl Service {
    #[allow(clippy::too_many_lines, reason = "one step for each component")]
    pub(crate) fn build(
        setup: &Setup<'_>,
        store: Store,
        root: RootCredentials,
        api_port: u16,
        public: Option<&PublicListener>,
    ) -> Result<Self> {
        let links = setup.cluster.map(|(_, links)| Arc::clone(links));
        let (everywhere, shards) = shards(links.as_ref(), &store);
        let kms = crate::kms::open(setup, &store, links.as_deref())?;
        let engine = engine(setup, &store, Arc::clone(&shards), Arc::clone(&kms));
        let gateway = gateway(setup, &store, root, public)?;
        let build = Build {
            public_listener: public.map(|public| public.url.to_string()),
            ..crate::version::local()
        };
        let peers = links.as_ref().map(|links| Arc::clone(&links.peers));
        let runner = setup.runner.clone();
        let health = NodeHealth::new(
            Arc::clone(&store.node),
            peers,
            Arc::clone(&shards),
            runner.clone(),
            Arc::clone(&kms),
        );
        let kms = (kms, engine.clone());
        let duties = duties(setup, &store);
        let healer = healer(setup, &store, &engine, Arc::clone(&duties));
        let led = Arc::clone(&duties);
        healer.report_layouts_to(Arc::clone(&health.layout_notices));
        let replacer = replacer(setup, &store, &healer);
        let budgets = setup.budgets;
        super::workers::install(&budgets, &store.node.client()).context("setting up workers")?;
        let tables =
            super::apis::table_reader(&engine, &budgets).context("starting the table engine")?;
        let sharing = Pipeline::new(
            Arc::clone(&tables),
            engine.clone(),
            Arc::clone(&gateway),
            budgets.rewrites(),
        );
        sharing.history.retain_promised_files();
        if let Some(links) = &links {
            serve_peers(links, &store, &replacer, &health, &healer, build.clone());
            sharing.join(store.node.node(), &links.peers, &links.services);
        }
        let console = Console::new(Arc::clone(&gateway), setup.args.console.settings(api_port));
        let node = store.node.node();
        let gate = Arc::clone(&gateway);
        let vectors = sharing.downloads.virtual_files();
        let delta_sharing =
            super::apis::delta_sharing(gate, Arc::clone(&sharing), engine.clone(), node);
        let audit = super::audit::audit(setup, &store, &gateway, links.as_deref());
        let auto_rebuild = Arc::new(AutoRebuild {
            node: Arc::clone(&store.node),
            peers: links.as_ref().map(|links| Arc::clone(&links.peers)),
            shards: Arc::clone(&shards),
            health: Arc::clone(&health),
            gateway: Arc::clone(&gateway),
            audit: audit.clone(),
        });
        let discovery = ShareDiscovery::new(
            Arc::clone(&gateway),
            Arc::clone(&sharing),
            engine.clone(),
            Arc::new(audit.clone()),
        );

        let (maintenance, catalog, catalog_api) = super::apis::catalog(
            &gateway,
            &engine,
            &sharing,
            led,
            links.as_deref(),
            &store.node,
            &budgets,
        );
        let metrics = crate::metrics::metrics(
            setup,
            &store,
            &health,
            &engine,
            &duties,
            &healer,
            &maintenance,
        );
        let lifecycle = crate::lifecycle::lifecycle(
            Arc::clone(&catalog_api),
            audit.clone(),
            setup.args.lifecycle_day,
        );
        let voters = Arc::clone(&store.node);
        let member = links.is_some().then(|| {
            let cluster = store.cluster;
            let node = store.node.node();
            setup.member(NodeIdentity { cluster, node }, &store.sealing_key)
        });
        let audit_table = TableAccess {
            gateway: Arc::clone(&gateway),
            catalog: catalog.clone(),
            engine: engine.clone(),
        };
        let backups = Backups::new(setup, &store, &engine, &health, &healer, catalog_api.clone());
        let key_rotation = KeyRotation::new(setup, &store);
        let replication = replication(setup, &store, &gateway, &engine);
        let guarded = Arc::new(super::apis::GuardedTables(Arc::clone(&catalog_api)));
        replication.restore_tables_with(catalog_api);
        let space = Space {
            engine: engine.clone(),
            sharing: Arc::clone(&sharing),
            metadata: store.node.client(),
            node: Arc::clone(&store.node),
            kv: Arc::clone(&store.kv),
            drives: Arc::clone(&store.drives),
            health: Arc::clone(&health),
            peers: links.as_ref().map(|links| Arc::clone(&links.peers)),
            timer_speedup: setup.args.timer_speedup,
        };
        if let Some(links) = &links {
            space.serve_peers(&links.services);
        }
        let measured = space.clone();
        let mirrors = Mirrors::new(Arc::clone(&gateway), engine.clone());
        let admin = lakeport_admin::router(AdminSettings {
            space_usage: Arc::new(move || Box::pin(measured.clone().usage())),
            replication: Arc::clone(&replication),
            audit: audit.clone(),
            backups: Arc::new(backups.clone()),
            sealing_key: key_rotation.clone(),
            lifecycle: Arc::clone(&lifecycle),
            gateway: Arc::clone(&gateway),
            tables: Arc::clone(&tables),
            health: Arc::clone(&health) as Arc<dyn lakeport_gateway::Health>,
            discovery: Arc::clone(&discovery),
            mirrors: Arc::clone(&mirrors),
            sharing: Arc::clone(&sharing),
            engine: engine.clone(),
            overrides: overrides(),
            healer: healer.clone(),
            jobs: jobs(links.as_deref(), &store, &healer),
            drives: replacer,
            drive_space: Arc::new(move || shards.drives().iter().map(space_of).collect()),
            control_voters: Arc::new(move || voters.control_voters()),
            groups: Arc::clone(health.leaders()) as Arc<dyn lakeport_admin::GroupBoard>,
            builds: crate::version::of_nodes(node, build, links.as_deref()),
            is_suspect: health.suspicion(),
            authority: authority_rotation(links.clone(), member.clone(), &store),
        });
        let peer = links.as_ref().map(|links| peer_route(&links.address));
        let hosts = BucketHosts::new(&setup.args.domain).map_err(|e| anyhow::anyhow!("{e}"))?;
        let s3_settings = s3_settings(setup, hosts.clone());
        let s3 = S3Api::new(engine.clone(), Arc::clone(&gateway), tables, guarded, s3_settings);
        let apis = Apis {
            routes: delta_sharing
                .merge(lakeport_gateway::stream_probe(Arc::clone(&gateway)))
                .merge(catalog)
                .merge(admin)
                .merge(replication.routes())
                .merge(console.api_routes())
                .merge(peer.unwrap_or_default()),
            files: DataFiles::new(node, Arc::clone(&gateway), engine, vectors),
            health: Arc::clone(&health) as Arc<dyn lakeport_gateway::Health>,
            gateway: Arc::clone(&gateway),
            metrics,
            fallback: Arc::new(move |request| {
                let s3 = s3.clone();
                Box::pin(async move { s3.call(request).await })
            }),
            hosts,
            audit: Some(Arc::new(audit.clone())),
        };
        Ok(Self {
            store,
            gateway,
            health,
            auto_rebuild,
            healer,
            maintenance,
            backups,
            key_rotation,
            runner,
            duties,
            discovery,
            mirrors,
            lifecycle,
            replication,
            kms,
            budgets,
            space,
            sharing,
            audit: (audit, audit_table),
            copy_dirs: crate::local_copies::directories(&setup.args.local_copies_dir)?,
            apis,
            console,
            links,
            member,
            everywhere,
        })
    }

    fn drive_watch(&self) -> Watch {
        Watch {
            node: self.store.node.node(),
            metadata: self.store.node.client(),
            drives: Arc::clone(&self.store.drives),
            health: Arc::clone(&self.health),
            kv: Arc::clone(&self.store.kv),
            healer: self.healer.clone(),
            cluster: self.links.clone().zip(self.everywhere.clone()),
        }
    }

    /// Serves until a signal comes. `origin` is how clients reach this node of a cluster.
    #[allow(clippy::too_many_lines, reason = "the order of start and stop")]
    pub(crate) async fn run(
        self,
        listeners: Listeners,
        tls: Option<Arc<TlsReloader>>,
        origin: Option<String>,
        started: Instant,
        banner: Option<Banner>,
    ) -> Result<()> {
        let Listeners { api, public, console_port } = listeners;
        let endpoint = origin.unwrap_or_else(|| address::endpoint(api.address, tls.is_some()));
        self.gateway.set_detected_endpoint(endpoint.clone());
        let on_loopback = api.address.ip().is_loopback();
        self.gateway.set_on_loopback(on_loopback);
        let mut jobs = self.runner.job_set();
        self.drive_watch().start(&mut jobs);
        self.health.start(&mut jobs);
        self.healer.start(&mut jobs);
        self.key_rotation.follow(&first_view(&self.store).await?).await?;
        let duties = Arc::clone(&self.duties);
        let is_leader = Arc::new(move || duties.tends_cluster());
        self.maintenance.start(&mut jobs);
        self.key_rotation.start_job(&mut jobs);
        self.discovery.start(&mut jobs, is_leader.clone());
        let mirrors = &self.mirrors;
        lakeport_admin::watch_table_states(&mut jobs, &self.sharing, mirrors, is_leader.clone());
        let health = Arc::clone(&self.health);
        let set_problems = Arc::new(move |lines| *health.mirror_problems.write() = lines);
        mirrors.start(&mut jobs, is_leader.clone(), set_problems);
        let ldap = LdapSync::new(Arc::clone(&self.gateway), Arc::new(self.audit.0.clone()));
        ldap.start(&mut jobs, is_leader.clone());
        jobs.spawn("backups", &self.backups, Backups::run);
        jobs.spawn("access-snapshots", &self.backups, Backups::save_access);
        sweep_after_restore(&mut jobs, &self.store);
        let duties = self.duties;
        self.lifecycle.start(&mut jobs, Arc::new(move |group| duties.tends(group)));
        crate::kms::start(&mut jobs, &self.kms, self.links.is_none()).await;
        crate::ranges::start(&mut jobs, &self.lifecycle, is_leader.clone());
        self.replication.start(&mut jobs);
        crate::usage::start(&mut jobs, &self.lifecycle, is_leader.clone());
        Windows::start(
            &mut jobs,
            &self.lifecycle,
            &self.replication,
            &self.health,
            is_leader.clone(),
        );
        self.space.start(&mut jobs);
        self.sharing.start_jobs(&mut jobs, self.store.node.node(), is_leader);
        crate::local_copies::start(&mut jobs, &self.kms.1, &self.store, self.copy_dirs);
        let Budgets { cpus, memory_bytes, .. } = self.budgets;
        self.gateway.start_admission(
            &mut jobs,
            self.kms.1.clone(),
            cpus,
            self.store.drives.layouts().len(),
            memory_bytes,
        );
        lakeport_gateway::fold_metrics(&mut jobs);
        let console_url =
            console_port.as_ref().map(|port| address::endpoint(port.address, tls.is_some()));
        if let Some(tls) = tls {
            tls.watch(&mut jobs);
        }
        if let Some((links, member)) = self.links.clone().zip(self.member) {
            links.follow_authorities(&mut jobs, member, self.store.node.client());
        }
        if let Some(everywhere) = self.everywhere {
            // A write chooses among drives that are known to be well.
            let view = first_view(&self.store).await?;
            if let Some(map) = view.map().map_err(MetadataError::from)? {
                everywhere.set_drive_nodes(places(&map));
                everywhere.look().await;
            }
            jobs.spawn("drive-status", &everywhere, watch_remote_drives);
        }
        let audit = self.audit.0.start(self.audit.1, &self.runner).await;
        self.auto_rebuild.start(&mut jobs);
        if let Some(links) = &self.links {
            crate::lifecycle::join_cluster(
                &self.lifecycle,
                self.store.node.node(),
                links,
                &self.health,
            );
        }
        let hosts = self.apis.hosts.clone();
        let mut apis = self.apis.into_dispatch();
        if let Some(public) = &public {
            public.hand_over(Arc::clone(&apis), &mut jobs);
        }
        if let Some(port) = console_port {
            let serving;
            (apis, serving) = port.serve(self.console, apis, hosts);
            jobs.spawn_essential("console-listener", |_| serving);
        }
        // Before readiness is reported: without a handler, a stop signal ends the process at once.
        let mut signals = Signals::new()?;
        api.hand_over(apis);
        tracing::info!(
            %endpoint,
            address = %api.address,
            console = console_url,
            cluster = %self.store.cluster,
            node = %self.store.node.node(),
            started_ms = started.elapsed().as_millis(),
            "lakeport is up"
        );
        if let Some(banner) = banner {
            let public = public.as_ref().map(PublicListener::endpoint);
            banner.print(
                &endpoint,
                public.as_deref(),
                console_url.as_deref(),
                self.health.disk_warning(),
            );
        }
        if !on_loopback && !endpoint.starts_with("https://") {
            tracing::info!(
                "the catalog vends no credentials over plain HTTP: engines need their own S3 access keys"
            );
        }
        self.gateway.record_token_uses(&mut jobs);
        self.gateway.watch_token_expiry(&mut jobs);
        jobs.spawn("endpoint-certificate", &self.gateway, crate::endpoint_certificate::watch);
        jobs.spawn_finite("ready-notification", &self.health, say_when_ready);
        signals.next().await;
        notify(notify::STOPPING);
        tracing::info!("stopping: waiting for open requests");
        self.health.drain();
        // First, so that nobody waits for an election.
        self.store.node.hand_over().await;
        self.store.node.announce_shutdown().await;
        let closing = join(api.close(), OptionFuture::from(public.map(PublicListener::close)));
        tokio::select! {
            _ = closing => {}
            () = signals.next() => tracing::warn!("second stop signal: aborting open requests"),
        }
        crate::leave::limit_stop();
        audit.stop().await;
        // Again, should a new leader have taken the last answers for a return, and groups have come back here.
        self.store.node.hand_over().await;
        self.store.node.announce_shutdown().await;
        jobs.shutdown().await;
        if let Some(links) = &self.links {
            links.close().await;
        }
        self.store.node.shutdown().await;
        close_drives(self.store.drives.shards()).await;
        tracing::info!("stopped");
        Ok(())
    }
}

/// Tells the service manager, which may wait for it with the next node.
async fn say_when_ready(health: Arc<NodeHealth>, _: Job) {
    while !health.report().ready {
        tokio::time::sleep(READY_EVERY).await;
    }
    notify(notify::READY);
}

async fn watch_remote_drives(shards: Arc<ClusterShards>, job: Job) {
    loop {
        job.round(shards.look().map(Ok)).await;
        job.pause(shards.until_next_look()).await;
    }
}

pub(crate) fn space_of(drive: &DriveStatus) -> DriveSpace {
    DriveSpace {
        drive: drive.drive,
        used_bytes: drive.total_bytes.saturating_sub(drive.free_bytes),
        free_bytes: drive.free_bytes,
        file_system: drive.hardware.as_ref().map(|on| on.file_system.clone()),
    }
}

/// Closes all drives at once: one that hangs is left behind.
async fn close_drives(shards: &LocalShards) {
    let drives = shards.drives().into_iter();
    let drives = drives.filter_map(|status| shards.remove(status.drive));
    let closing = drives.map(|drive| async move {
        let id = drive.identity().drive;
        // The next start reads a little more then; nothing is lost.
        match tokio::time::timeout(CLOSE_LIMIT, drive.close()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(drive = %id, %error, "drive not closed cleanly"),
            Err(_) => tracing::warn!(drive = %id, "the drive did not close in time"),
        }
    });
    futures::future::join_all(closing).await;
}

/// The drives of all nodes, if there are others, and those that the engine uses.
fn shards(
    links: Option<&Arc<Links>>,
    store: &Store,
) -> (Option<Arc<ClusterShards>>, Arc<dyn ShardStore>) {
    let here = store.drives.shards();
    let everywhere = links.map(|links| {
        let limits = lakeport_shard::Limits::default();
        let peers = Arc::clone(&links.peers);
        ClusterShards::new(store.node.node(), Arc::clone(here), peers, limits)
    });
    let shards = match &everywhere {
        Some(everywhere) => Arc::clone(everywhere) as Arc<dyn ShardStore>,
        None => Arc::clone(here) as Arc<dyn ShardStore>,
    };
    (everywhere, shards)
}

fn engine(setup: &Setup<'_>, store: &Store, shards: Arc<dyn ShardStore>, kms: Arc<Kms>) -> Engine {
    let deps = lakeport_object::Deps {
        metadata: store.node.client(),
        shards,
        write_ids: store.node.write_ids(),
        clock: Arc::clone(setup.clock),
        random: Arc::clone(setup.random),
    };
    let drives = Arc::clone(&store.drives);
    let settings = lakeport_object::Settings {
        spool: lakeport_object::Spool::new(move || drives.homes()),
        kms: Some(kms),
        body_idle: setup.args.timeouts.resolve().body,
        ..setup.budgets.of_objects()
    };
    Engine::new(settings, deps)
}

fn gateway(
    setup: &Setup<'_>,
    store: &Store,
    root: RootCredentials,
    public: Option<&PublicListener>,
) -> Result<Arc<Gateway>> {
    let settings = GatewaySettings {
        sharing_endpoint: sharing_endpoint()?,
        public_listener: public.map(|public| public.url.clone()),
        recipient_body_bytes: Some(setup.budgets.recipient_body_bytes()),
        recipient_downloads_max: Some(setup.budgets.recipient_downloads()),
        has_implicit_root: setup.choices.has_implicit_root,
        ca_file: setup.args.ca_file.clone(),
        identity_proxy: setup.args.identity_proxy.clone(),
        metrics_max_shares: setup.args.metrics_max_shares.into(),
    };
    let deps = lakeport_gateway::Deps {
        metadata: store.node.client(),
        clock: Arc::clone(setup.clock),
        random: Arc::clone(setup.random),
        sealer: Arc::clone(store.sealing_key.sealer()),
        root,
    };
    Ok(Gateway::new(settings, deps))
}

fn replication(
    setup: &Setup<'_>,
    store: &Store,
    gateway: &Arc<Gateway>,
    engine: &Engine,
) -> Arc<Replication> {
    let links = setup.cluster.map(|(_, links)| links);
    let node = Arc::clone(&store.node);
    let replication = Replication::new(lakeport_replication::Deps {
        gateway: Arc::clone(gateway),
        engine: engine.clone(),
        node: node.node(),
        peers: links.map(|links| Arc::clone(&links.peers)),
        leader: Box::new(move || node.job_runner(lakeport_metadata::Plane::Control)),
        ca_file: setup.args.ca_file.clone(),
        region: setup.args.region.clone().unwrap_or_else(|| "us-east-1".to_owned()),
    });
    if let Some(links) = links {
        replication.serve_peers(&links.services);
    }
    replication
}

/// What this node does of the work that is done once for all.
fn duties(setup: &Setup<'_>, store: &Store) -> Arc<dyn Duties> {
    match setup.cluster {
        Some(_) => Arc::new(ClusterDuties {
            node: Arc::clone(&store.node),
            drives: Arc::clone(&store.drives),
        }),
        None => Arc::new(Everything),
    }
}

fn healer(setup: &Setup<'_>, store: &Store, engine: &Engine, duties: Arc<dyn Duties>) -> Healer {
    Healer::new(
        lakeport_heal::Settings::default().sped_up(setup.args.timer_speedup),
        engine.clone(),
        store.node.client(),
        Arc::clone(setup.clock),
        duties,
    )
    .in_incarnation(store.node.incarnation())
}

fn jobs(links: Option<&Links>, store: &Store, healer: &Healer) -> Arc<dyn JobBoard> {
    match links {
        Some(links) => Arc::new(ClusterJobs {
            node: store.node.node(),
            peers: Arc::clone(&links.peers),
            healer: healer.clone(),
        }),
        None => Arc::new(healer.clone()),
    }
}

fn replacer(setup: &Setup<'_>, store: &Store, healer: &Healer) -> Arc<dyn DriveReplacer> {
    Arc::new(Replacer {
        node: store.node.node(),
        peers: setup.cluster.map(|(_, links)| Arc::clone(&links.peers)),
        cluster: store.cluster,
        opener: setup.opener.clone(),
        metadata: store.node.client(),
        drives: Arc::clone(&store.drives),
        healer: healer.clone(),
        random: Arc::clone(setup.random),
        sealing_key: store.sealing_key.clone(),
        kv: Arc::clone(&store.kv),
        allow_folders: setup.choices.allow_folders,
    })
}

/// Lets the other nodes reach what is here.
fn serve_peers(
    links: &Links,
    store: &Store,
    replacer: &Arc<dyn DriveReplacer>,
    health: &Arc<NodeHealth>,
    healer: &Healer,
    build: Build,
) {
    let here = Arc::clone(store.drives.shards()) as Arc<dyn ShardStore>;
    links.services.add(ShardService::NAME, ShardService::new(here));
    let batches = crate::cluster::BatchClient(Arc::clone(&links.peers));
    healer.join_cluster(store.node.node(), Arc::new(batches));
    let node = NodeService {
        node: store.node.node(),
        peers: Arc::clone(&links.peers),
        replacer: Arc::clone(replacer),
        health: Arc::clone(health),
        healer: healer.clone(),
        leaders: Arc::clone(health.leaders()),
        build,
    };
    node.register(&links.services);
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Cancel safe.
    async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
