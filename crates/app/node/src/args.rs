//! `lakeport server`: its command-line options and environment variables.

mod timeouts;

use self::timeouts::TimeoutArgs;
use crate::budgets::BudgetArgs;
use crate::console::ConsoleArgs;
use crate::kms::KmsArgs;
use crate::public::PublicArgs;
use clap::{Args, ValueEnum};
use lakeport_types::Secret;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

/// A node may come to vote in all of them, and has room for 256 groups, with the control plane: a store with more
/// would be bootstrapped, and never open (docs/internals/formats/vote-guard.md).
const INDEX_GROUPS_MAX: i64 = 255;

/// Runs a server.
#[derive(Args, Clone, Debug)]
#[command(
    before_help = "Examples:
  lakeport server /data
  lakeport server /data/d{1...4}
  lakeport server --address :9000 /mnt/d{1...8}
  lakeport server http://node{1...4}.lake.example.net:9000/mnt/d{1...4}",
    after_help = "One drive has no redundancy. With four drives, erasure coding tolerates the loss of any two.

For a cluster, run the same command on every node, with the same LAKEPORT_JOIN_SECRET.

LAKEPORT_ROOT_USER and LAKEPORT_ROOT_PASSWORD set the root credentials; with the suffix _FILE they name files that \
hold them. On a loopback address they default to \
minioadmin/minioadmin; otherwise they are generated at the first start and printed once."
)]
pub struct ServerArgs {
    /// Drive directories, or http://NODE:PORT/DIRECTORY for every drive of every node; {1...4} is a range
    /// (default: MINIO_VOLUMES)
    #[arg(required = minio_volumes().is_empty(), value_name = "DRIVE")]
    pub(crate) drives: Vec<String>,
    /// Listen address of the S3, sharing, catalog and admin APIs, such as :9000 (default: 127.0.0.1:9000 for a
    /// single node)
    #[arg(long, env = "LAKEPORT_ADDRESS", value_name = "HOST:PORT")]
    pub(crate) address: Option<String>,
    /// Listen address for traffic between nodes (default: the port of --address plus 10)
    #[arg(long, env = "LAKEPORT_CLUSTER_ADDRESS", value_name = "HOST:PORT")]
    pub(crate) cluster_address: Option<String>,
    /// Directory for the metadata store (default: on the drives); repeat for several copies
    #[arg(long, env = "LAKEPORT_META_DIR", value_name = "DIR", value_delimiter = ',')]
    pub(crate) meta_dir: Vec<PathBuf>,
    /// Directory on flash for the read cache of shared files (default: on the drives); repeat for several devices
    #[arg(long, env = "LAKEPORT_LOCAL_COPIES_DIR", value_name = "DIR", value_delimiter = ',')]
    pub(crate) local_copies_dir: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) zones: crate::zone::ZoneArgs,
    /// Allow drives that are not mount points (default on a loopback address)
    #[arg(long, env = "LAKEPORT_ALLOW_FOLDERS")]
    pub(crate) allow_folders: bool,
    /// Initialise a new store on paths that held one before
    #[arg(long = "force-init", visible_alias = "found-new")]
    pub(crate) initialize_new: bool,
    /// Number of index groups of a new store; the same on every node. Eight suffice for billions of objects, and
    /// `lakeport admin cluster expand` adds more with more nodes
    #[arg(long, env = "LAKEPORT_INDEX_GROUPS", value_name = "N", default_value_t = 8,
        value_parser = clap::value_parser!(u32).range(1..=INDEX_GROUPS_MAX))]
    pub(crate) index_groups: u32,
    /// Directory with public.crt and private.key; enables TLS and disables plain HTTP
    #[arg(long, env = "LAKEPORT_CERTS_DIR", value_name = "DIR")]
    pub(crate) certs_dir: Option<PathBuf>,
    /// Domain for virtual-hosted-style bucket addressing (repeatable)
    #[arg(long, env = "LAKEPORT_DOMAIN", value_name = "DOMAIN", value_delimiter = ',')]
    pub(crate) domain: Vec<String>,
    /// Region that S3 clients are told, and the only one in which buckets can be created (default: report
    /// us-east-1 and accept any). Requests may be signed for any region.
    #[arg(long, env = "LAKEPORT_REGION", value_name = "NAME", value_parser = parse_region)]
    pub(crate) region: Option<String>,
    /// Accept S3 requests with Signature Version 2, which boto3 uses for presigned URLs by default.
    #[arg(long, env = "LAKEPORT_SIGV2", value_enum, default_value = "on")]
    pub(crate) sigv2: Switch,
    /// Address or network of a load balancer or proxy, such as 10.1.0.0/16 (repeatable). X-Forwarded-For and the
    /// PROXY protocol are accepted only from these
    #[arg(long, env = "LAKEPORT_TRUSTED_PROXIES", value_name = "CIDR", value_delimiter = ',')]
    pub(crate) trusted_proxies: Vec<String>,
    /// HTTP proxy through which identity providers are reached, such as http://proxy.example.net:3128. Hosts in
    /// NO_PROXY are reached directly
    #[arg(long, env = "LAKEPORT_IDENTITY_PROXY", value_name = "URL", hide_env_values = true, value_parser = secret)]
    pub(crate) identity_proxy: Option<Secret<String>>,
    /// Raft log entries kept per group; a node that falls further behind is sent a snapshot
    #[arg(long, env = "LAKEPORT_RAFT_LOG_ENTRIES", value_name = "N", default_value_t = 50_000,
        value_parser = clap::value_parser!(u64).range(20..=10_000_000))]
    pub(crate) raft_log_entries: u64,
    /// Drive I/O backend
    #[arg(long, env = "LAKEPORT_IO", value_enum, default_value = "auto")]
    pub(crate) io: IoChoice,
    /// Shares that have their own label in metrics; any further ones are added up as "other shares"
    #[arg(long, env = "LAKEPORT_METRICS_MAX_SHARES", value_name = "N", default_value_t = 200,
        value_parser = clap::value_parser!(u16).range(..=10_000))]
    pub(crate) metrics_max_shares: u16,
    /// Log format
    #[arg(long, env = "LAKEPORT_LOG_FORMAT", value_enum, default_value = "text")]
    pub(crate) log_format: LogFormat,
    /// Start although the Raft log has lost acknowledged entries. Use once, on a single node, when no better copy
    /// of the metadata is left
    #[arg(long)]
    pub(crate) accept_log_loss: bool,
    /// Keep the store at this feature level, 20 or higher, so that an upgrade can be rolled back. The hold is stored: release it
    /// with `lakeport admin config reset ALIAS feature_level.hold`
    #[arg(long, env = "LAKEPORT_HOLD_FEATURE_LEVEL", value_name = "LEVEL",
        value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) hold_feature_level: Option<u32>,
    /// Length of a day in lifecycle rules. For testing rules only: a shorter day expires objects early
    #[arg(long, env = "LAKEPORT_LIFECYCLE_DAY", value_name = "DURATION", default_value = "1d",
        value_parser = |text: &str| lakeport_settings::parse::duration(text, "1s", "1d"))]
    pub(crate) lifecycle_day: Duration,
    /// Divide the waits for garbage collection and drive moves by this factor. For testing only
    #[arg(long, env = "LAKEPORT_TIMER_SPEEDUP", value_name = "FACTOR", default_value_t = 1, hide = true,
        value_parser = clap::value_parser!(u32).range(1..=10))]
    pub(crate) timer_speedup: u32,
    /// Make one round of a background job panic for each time that it is named. For testing only
    #[arg(
        long,
        env = "LAKEPORT_PANIC_JOBS",
        value_name = "JOB,...",
        value_delimiter = ',',
        hide = true
    )]
    pub(crate) panic_jobs: Vec<String>,
    /// Further authorities that identity providers are trusted by: a global option.
    #[arg(skip)]
    pub(crate) ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) public: Box<PublicArgs>,
    #[command(flatten)]
    pub(crate) console: Box<ConsoleArgs>,
    #[command(flatten)]
    pub(crate) kms: Box<KmsArgs>,
    #[command(flatten)]
    pub(crate) resources: Box<BudgetArgs>,
    #[command(flatten)]
    pub(crate) timeouts: Box<TimeoutArgs>,
}

fn secret(text: &str) -> Result<Secret<String>, Infallible> {
    Ok(Secret::new(text.to_owned()))
}

impl ServerArgs {
    #[must_use]
    pub fn with_ca_file(self, ca_file: Option<PathBuf>) -> Self {
        Self { ca_file, ..self }
    }

    pub(crate) fn drives(&self) -> Vec<String> {
        if self.drives.is_empty() { minio_volumes() } else { self.drives.clone() }
    }
}

fn minio_volumes() -> Vec<String> {
    let volumes = std::env::var("MINIO_VOLUMES").unwrap_or_default();
    volumes.split_whitespace().map(str::to_owned).collect()
}

/// A region name is sent in headers and is part of a credential scope.
fn parse_region(name: &str) -> Result<String, &'static str> {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    if name.len() <= 64 && name.bytes().all(is_allowed) {
        Ok(name.to_owned())
    } else {
        Err("use up to 64 letters, digits, '-', '_' and '.'")
    }
}

/// A feature that is on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Switch {
    #[value(alias = "true")]
    On,
    #[value(alias = "false")]
    Off,
}

/// How drives are read and written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum IoChoice {
    /// `io_uring` if the kernel allows it, otherwise threads
    Auto,
    /// Require `io_uring`
    Uring,
    /// A thread pool
    Threads,
}

/// Form of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}
