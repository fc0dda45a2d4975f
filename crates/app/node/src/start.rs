//! Starts a server: opens or bootstraps the store, wires the crates together, serves, and stops.

use crate::address;
use crate::args::{LogFormat, ServerArgs};
use crate::banner::Banner;
use crate::bootstrapped::BootstrapRecord;
use crate::cluster::{
    Admission, Formed, Forming, JoinStatus, Links, NodeList, Others, RollbackCheck, Secrets,
    find_me_in_time,
};
use crate::console::ConsolePort;
use crate::layout::{Layout, Occupancy, on_drives};
use crate::leave::{BROKEN, leave};
use crate::listener::{ApiListener, load_tls};
use crate::meta::{MetaReconciler, MetadataLost};
use crate::minio_environment::{self, Configured};
use crate::new_store::offers;
use crate::public::PublicListener;
use crate::secrets::{root_from_environment, root_mark, secret_from_environment};
use crate::service::{Listeners, Service};
use crate::setup::{Setup, Store};
use crate::store::Opener;
use crate::survey::{Caution, Plan, survey};
use crate::watchdog::Watchdog;
use anyhow::{Context, Result};
use futures::future::{Either, LocalBoxFuture};
use lakeport_cluster::NodeIdentity;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_env::{Clock, Mutant, Randomness, SystemClock, SystemRandom};
use lakeport_gateway::{ListenerKind, ListenerSettings, TrustedProxies};
use lakeport_jobs::{JobSet, Runner};
use lakeport_rpc::JoinSecret;
use lakeport_types::Secret;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Where a server listens by default: this machine alone.
const DEFAULT_ADDRESS: &str = "127.0.0.1:9000";
/// What is logged by default. The S3 library logs the mistakes of clients as errors of
/// ours; the access log of the S3 API has them as what they are. The raft library warns of every
/// heartbeat that a node doesn't answer, ten times a second; that the node is down is logged once.
/// The Kafka library logs every attempt to connect; a target that fails is logged once.
const LOG_FILTER: &str = "info,openraft=error,delta_kernel=warn,rskafka=off,s3s=off";
/// Credentials of a server that was told nothing, on loopback only: the quickstart.
const QUICKSTART: &str = "minioadmin";

/// After so many steps of tasks a busy thread looks whether something has arrived. A step may encrypt or check a
/// megabyte: after tokio's usual 61 of them an answer is 50 ms late.
const POLLS_PER_LOOK: u32 = 7;

/// Runs a server until it is told to stop. `commit` is the one that the binary was built from.
pub fn run(args: &ServerArgs, commit: &'static str) -> Result<()> {
    init_log(args.log_format)?;
    if let Some(mutant) = Mutant::name() {
        tracing::error!("THIS BUILD IS FOR TESTS, AND LOSES DATA: it does {mutant}");
    }
    lakeport_gateway::install_metrics().context("metrics")?;
    crate::version::publish(commit);
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .map_err(|_| anyhow::anyhow!("a TLS provider is installed already"))?;
    raise_file_limit();
    crate::private::restrict_new_files();
    crate::private::restrict_directories(&args.meta_dir, &args.local_copies_dir)?;
    let runtime = runtime_builder(args).event_interval(POLLS_PER_LOOK).build()?;
    // Threads of their own for Raft, and for what nodes ask each other: both are little work that somebody waits
    // for, and would stand in line behind the bodies of all requests.
    let quick = runtime_builder(args).thread_name("cluster").build()?;
    let watched = [("requests", &runtime), ("cluster", &quick)];
    let watched = watched.map(|(name, runtime)| (name, runtime.handle().clone()));
    let watchdog = Watchdog::start(watched).context("watchdog")?;
    // Boxed, as tokio has several ways to run a future, and each would have all of this one's code.
    let serving: LocalBoxFuture<'_, _> = Box::pin(serve(args, quick.handle()));
    let done = runtime.block_on(serving);
    drop(watchdog);
    lakeport_env::expect_runtime_shutdown();
    for runtime in [runtime, quick] {
        runtime.shutdown_timeout(std::time::Duration::from_secs(5));
    }
    super::leave::close();
    done
}

fn runtime_builder(args: &ServerArgs) -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // Tokio reads this variable itself.
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(args.budgets().cpus);
    }
    builder.enable_all();
    builder
}

fn init_log(format: LogFormat) -> Result<()> {
    use tracing_subscriber::EnvFilter;
    let filter = log_filter(std::env::var("LAKEPORT_LOG").ok());
    let filter = EnvFilter::try_new(filter).unwrap_or_else(|_| LOG_FILTER.into());
    let has_colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(has_colours)
        .with_writer(std::io::stderr);
    let result = match format {
        LogFormat::Text => builder.try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
    result.map_err(|e| anyhow::anyhow!("log: {e}"))
}

/// What is logged. The S3 library writes whole requests at the level of debugging, with signatures and
/// session tokens: only for who names it.
fn log_filter(requested: Option<String>) -> String {
    match requested.filter(|requested| !requested.is_empty()) {
        None => LOG_FILTER.to_owned(),
        Some(requested) if requested.contains("s3s") => requested,
        Some(requested) => format!("s3s=off,{requested}"),
    }
}

/// Segments, tables of RocksDB and connections are files: as many as the system gives.
pub(crate) fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if setrlimit(Resource::Nofile, raised).is_err() {
        tracing::warn!("could not raise the open file limit");
    }
}

/// What was decided from the command line and the environment alone.
pub(crate) struct Choices {
    address: SocketAddr,
    pub(crate) root: Option<(String, Secret<String>)>,
    /// Whether `root` has the well-known defaults because none were set.
    pub(crate) has_implicit_root: bool,
    pub(crate) allow_folders: bool,
    /// Off loopback without credentials: made at the bootstrap.
    pub(crate) makes_root: bool,
    trusted_proxies: TrustedProxies,
}

impl Choices {
    /// A log in JSON is read by programs, and gets no banner.
    fn banner(&self, format: LogFormat) -> Option<Banner> {
        matches!(format, LogFormat::Text)
            .then(|| Banner { has_default_credentials: self.has_default_credentials() })
    }

    fn has_default_credentials(&self) -> bool {
        let root = self.root.as_ref();
        root.is_some_and(|(user, password)| user == QUICKSTART && password.expose() == QUICKSTART)
    }

    fn of(args: &ServerArgs, nodes: Option<&Others>) -> Result<Self> {
        let address = match (&args.address, nodes) {
            (Some(address), _) => address::parse(address)?,
            (None, None) => address::parse(DEFAULT_ADDRESS)?,
            (None, Some(nodes)) => {
                let own = nodes.own();
                if own.is_loopback() {
                    address::parse(&format!("{}:{}", own.host, own.port))?
                } else {
                    // By whatever name or address a client comes.
                    address::parse(&format!(":{}", own.port))?
                }
            }
        };
        let is_loopback = address.ip().is_loopback();
        let has_others = |nodes: &Others| nodes.nodes.iter().any(|node| !node.is_loopback());
        if is_loopback && nodes.is_some_and(has_others) {
            let text = format!(
                "{address} is a loopback address, which other nodes can't reach: set another --address"
            );
            tracing::warn!("{}", Warning::new(Advice::NodesDiffer, text));
        }
        let given = root_from_environment()?;
        minio_environment::check(Configured {
            has_root: given.is_some(),
            has_tls: args.certs_dir.is_some(),
        })?;
        let has_implicit_root = given.is_none() && is_loopback;
        let root = match given {
            Some((user, password)) => {
                if !is_loopback && user == QUICKSTART && password.expose() == QUICKSTART {
                    let text = format!(
                        "the environment sets WELL-KNOWN ROOT CREDENTIALS for {address}: change or unset \
                         LAKEPORT_ROOT_USER and LAKEPORT_ROOT_PASSWORD"
                    );
                    tracing::warn!("{}", Warning::new(Advice::ExplicitChoice, text));
                }
                Some((user, password))
            }
            None if is_loopback => {
                tracing::info!(
                    "using the default root credentials {QUICKSTART}/{QUICKSTART} (loopback only)"
                );
                Some((QUICKSTART.to_owned(), Secret::new(QUICKSTART.to_owned())))
            }
            None => None,
        };
        let makes_root = root.is_none();
        let trusted_proxies = TrustedProxies::new(&args.trusted_proxies);
        Ok(Self {
            address,
            root,
            has_implicit_root,
            allow_folders: args.allow_folders || is_loopback,
            makes_root,
            trusted_proxies: trusted_proxies
                .map_err(|why| anyhow::anyhow!("--trusted-proxies: {why}"))?,
        })
    }
}

async fn serve(args: &ServerArgs, quick: &Handle) -> Result<()> {
    let started = std::time::Instant::now();
    let (paths, nodes) = match NodeList::parse(&args.drives())? {
        NodeList::Alone(paths) => (paths, None),
        NodeList::Many(nodes) => {
            let address = args.address.as_deref().map(address::parse).transpose()?;
            let nodes = find_me_in_time(nodes, address).await?;
            check_scheme(&nodes, args)?;
            (nodes.own().drives.clone(), Some(nodes))
        }
    };
    let choices = Choices::of(args, nodes.as_ref())?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let random: Arc<dyn Randomness> = Arc::new(SystemRandom);
    let runner = runner(args);
    let opener = Opener::new(args.io, Arc::clone(&random));
    let opener = opener.within(&args.budgets(), paths.len(), runner.clone());
    let tls = load_tls(args.certs_dir.as_deref(), ListenerKind::Api, &clock)?;
    let links = match &nodes {
        Some(nodes) => {
            Some(open_links(args, nodes, &choices, clock.as_ref(), quick, &runner).await?)
        }
        None => None,
    };
    let settings = ListenerSettings {
        trusted_proxies: choices.trusted_proxies.clone(),
        connections_max: args.budgets().connections,
        timeouts: args.timeouts.resolve(),
        ..ListenerSettings::default()
    };
    // Before anything is formatted, so that a port in use leaves the drives untouched.
    let listener = ApiListener::bind(choices.address, &settings, tls.as_ref(), &random)?;
    let api_address = listener.address()?;
    let public = PublicListener::open(args, &settings, tls.as_ref(), &clock, &random, &runner)?;
    // Cluster nodes find each other through this port. A single node accepts connections once it can serve them.
    let api_listener = match &links {
        Some(links) => {
            Either::Left(ApiListener::open(listener, Some(links.address.clone()), &runner)?)
        }
        None => Either::Right(listener),
    };
    let endpoint = match &nodes {
        Some(nodes) => nodes.own().origin.clone(),
        None => address::endpoint(choices.address, tls.is_some()),
    };
    let setup = Setup {
        args,
        budgets: args.publish_budgets(paths.len()),
        choices: &choices,
        opener: &opener,
        clock: &clock,
        random: &random,
        runner: &runner,
        cluster: nodes.as_ref().zip(links.as_ref()),
    };
    let (store, formed) = open_store(&setup, &paths, &endpoint).await?;
    let _watching = watch_peers(&setup, &store);
    let root = setup.root(&store).await?;
    if let Some(formed) = &formed {
        let admission = Admission {
            cluster: store.cluster,
            metadata: store.node.client(),
            sealing_key: store.sealing_key.clone(),
        };
        admission.open(formed);
    }
    // Its first round comes before the node is ready, so that "can lose" counts the copies from then on.
    let _reconciling = MetaReconciler::new(&setup, &store).start(&runner).await;
    let _labelling = args.zones.start(&store, &runner);
    crate::recover::report_recovery(&store.node, &*store.kv).await?;
    let service = Service::build(&setup, store, root, api_address.port(), public.as_ref())?;
    let has_default_credentials = choices.has_default_credentials();
    let console = ConsolePort::bind(
        args,
        api_address,
        has_default_credentials,
        settings,
        tls.clone(),
        Arc::clone(&random),
    );
    let api_listener = match api_listener {
        Either::Left(api_listener) => api_listener,
        Either::Right(listener) => ApiListener::open(listener, None, &runner)?,
    };
    let origin = nodes.map(|_| endpoint);
    let banner = choices.banner(args.log_format);
    let listeners = Listeners { api: api_listener, public, console_port: console };
    service.run(listeners, tls, origin, started, banner).await
}

/// Starts the jobs that ask the other nodes. The rest of the start already depends on finding them.
fn watch_peers(setup: &Setup<'_>, store: &Store) -> JobSet {
    let mut jobs = setup.runner.job_set();
    if let Some((nodes, links)) = setup.cluster {
        RollbackCheck::keep_checking(&mut jobs, links, store);
        Arc::clone(links).find_members_again(&mut jobs, nodes.clone(), Arc::clone(&store.node));
    }
    jobs
}

fn runner(args: &ServerArgs) -> Runner {
    if args.timer_speedup > 1 {
        let text =
            "LAKEPORT_TIMER_SPEEDUP is set: deleted objects are freed before their grace ends";
        tracing::warn!("{}", Warning::new(Advice::ExplicitChoice, text));
    }
    if !args.panic_jobs.is_empty() {
        let text = "LAKEPORT_PANIC_JOBS is set: background jobs will panic";
        tracing::warn!(jobs = ?args.panic_jobs, "{}", Warning::new(Advice::ExplicitChoice, text));
    }
    Runner::new(|| leave(BROKEN), args.panic_jobs.clone())
}

/// Opens what nodes reach each other by.
async fn open_links(
    args: &ServerArgs,
    nodes: &Others,
    choices: &Choices,
    clock: &dyn Clock,
    quick: &Handle,
    runner: &Runner,
) -> Result<Arc<Links>> {
    let secret = secret_from_environment(&["LAKEPORT_JOIN_SECRET"])?.unwrap_or_default();
    if secret.is_empty() {
        anyhow::bail!(
            "a cluster needs a join secret\n  fix: generate one with `openssl rand -hex 32` and set \
             LAKEPORT_JOIN_SECRET to it on every node"
        );
    }
    let root_mark = root_mark(choices.root.as_ref(), &secret);
    let secrets = Secrets { join: JoinSecret::new(&secret)?, root_mark };
    let address = args.cluster_address.as_deref();
    Links::open(nodes, choices.address, address, secrets, clock, quick, runner).await
}

/// Nodes look for each other at the addresses listed, so these have to say what is spoken there.
fn check_scheme(nodes: &Others, args: &ServerArgs) -> Result<()> {
    let own = &nodes.own().origin;
    match (nodes.own().is_secure, args.certs_dir.is_some()) {
        (true, false) => anyhow::bail!(
            "{own} uses TLS but has no certificate\n  fix: pass --certs-dir, or list the nodes with http://"
        ),
        (false, true) => anyhow::bail!(
            "{own} is listed without TLS, but --certs-dir disables plain HTTP\n  fix: list the nodes with \
             https://"
        ),
        _ => Ok(()),
    }
}

/// Opens the store on these drives, or bootstraps it first.
async fn open_store(
    setup: &Setup<'_>,
    paths: &[String],
    endpoint: &str,
) -> Result<(Store, Option<Formed>)> {
    let bootstrapped = BootstrapRecord::of_this_user();
    let bootstrapped = bootstrapped.as_ref();
    let caution = Caution {
        allow_folders: setup.choices.allow_folders,
        initialize_new: setup.args.initialize_new,
        meta_dirs: &setup.args.meta_dir,
        bootstrapped,
    };
    let forming = setup.cluster.map(|(nodes, links)| Forming { setup, links, nodes });
    let plan = survey(paths, &caution)?;
    let is_new = matches!(plan, Plan::Found { .. });
    let (present, absent, formed) = match plan {
        Plan::Found { layouts, begun } => {
            setup.clear_for_bootstrap(&layouts, begun.as_ref(), bootstrapped)?;
            let formed = match &forming {
                Some(forming) => Some(forming.form(&layouts, begun.as_ref()).await?),
                None => {
                    setup.initialize_alone(&layouts).await?;
                    None
                }
            };
            (layouts, Vec::new(), formed)
        }
        Plan::Open { present, absent } => {
            for (layout, found) in &absent {
                log_absent(layout, found);
            }
            let absent: Vec<Layout> = absent.into_iter().map(|(layout, _)| layout).collect();
            let formed = forming.as_ref().map(Forming::member);
            (present, absent, formed)
        }
    };
    let (kv, present, absent) = match (setup.open_metadata(&present).await, &forming) {
        (Err(error), Some(forming)) if error.is::<MetadataLost>() => {
            tracing::error!("{error}; asking the other nodes to rejoin");
            let reopened = forming.rejoin(paths, &caution).await?;
            (reopened.kv, reopened.present, reopened.absent)
        }
        (Err(error), None) if error.is::<MetadataLost>() => anyhow::bail!(
            "{error}\n  fix: mount and list all drives, including those added later, and pass the same --meta-dir as \
             before. If every copy is lost, run `lakeport admin backup restore`"
        ),
        (opened, _) => (opened?, present, absent),
    };
    let announce = |identity: NodeIdentity| {
        if let (Some(forming), Some(formed)) = (&forming, &formed) {
            let NodeIdentity { cluster, node } = identity;
            let mut offer = forming.offer(JoinStatus::Member { cluster, node }, &[])?;
            let drives = on_drives(&present, |layout| offers(std::slice::from_ref(layout)));
            offer.drives = drives.into_iter().flat_map(|(_, drive)| drive).collect();
            formed.announce(offer);
        }
        anyhow::Ok(())
    };
    // Only while it starts: after that control state says where everybody is.
    let mut finding = setup.runner.job_set();
    if let Some((nodes, links)) = setup.cluster {
        let state = (Arc::clone(links), nodes.clone());
        finding.spawn("peer-search", &state, |(links, nodes), job| links.find_members(nodes, job));
    }
    let opened = setup.open(kv, &present, &absent, bootstrapped, endpoint, announce);
    let mut store = opened.await?;
    store.is_new = is_new;
    Ok((store, formed))
}

fn log_absent(layout: &Layout, found: &std::io::Result<Occupancy>) {
    let drive = layout.mount.display();
    match found {
        Ok(found) => tracing::error!(
            %drive,
            ?found,
            "drive is missing: mount it, or replace it with `lakeport admin drive replace`"
        ),
        Err(error) => tracing::error!(
            %drive,
            %error,
            "drive can't be read, and is down until it responds: repair it, or replace it with `lakeport admin drive \
             replace`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_logged_only_for_who_asks() {
        let filter = |requested: &str| log_filter(Some(requested.to_owned()));
        assert_eq!([log_filter(None), filter("")], [LOG_FILTER; 2]);
        assert_eq!(filter("debug"), "s3s=off,debug");
        assert_eq!(filter("info,s3s=debug"), "info,s3s=debug");
    }
}
