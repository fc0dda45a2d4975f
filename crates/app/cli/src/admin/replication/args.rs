//! The command line of `lakeport admin replication`.

use clap::{Args, Subcommand};

/// Replication and failover
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin replication add here standby
  lakeport admin replication status here
  lakeport admin replication promote standby")]
pub(crate) struct ReplicationArgs {
    #[command(subcommand)]
    pub(super) verb: Verb,
}

#[derive(Subcommand)]
pub(super) enum Verb {
    /// Start to replicate to an empty Lakeport store, or to an empty prefix of any S3 service
    #[command(before_help = "Examples:
  lakeport admin replication add here standby --bandwidth 200MB
  lakeport admin replication add here offsite/copies/lake --key-file copy.key")]
    Add(AddArgs),
    /// Show a store's role, and how far its replicas and their tables are behind
    #[command(before_help = "Examples:
  lakeport admin replication status here")]
    #[command(visible_alias = "list")]
    Status {
        /// Alias of the store
        alias: String,
    },
    /// Compare every object version and all metadata with a replica
    #[command(before_help = "Examples:
  lakeport admin replication verify here/standby --data")]
    Verify {
        #[command(flatten)]
        replica: Replica,
        /// Also read and compare every byte
        #[arg(long)]
        data: bool,
    },
    /// Compare listings with a replica, and repair what differs
    #[command(before_help = "Examples:
  lakeport admin replication resync here/standby
  lakeport admin replication resync here/standby --dry-run")]
    Resync {
        #[command(flatten)]
        replica: Replica,
        /// Also read and compare every byte
        #[arg(long)]
        data: bool,
        #[command(flatten)]
        discard: DiscardArgs,
    },
    /// Stop sending objects and tables for now; revocations go on
    #[command(before_help = "Examples:
  lakeport admin replication pause here/standby")]
    Pause(Replica),
    /// Go on after a pause
    #[command(before_help = "Examples:
  lakeport admin replication resume here/standby")]
    Resume(Replica),
    /// Change a replica's address, credentials, buckets or bandwidth limit
    #[command(before_help = "Examples:
  lakeport admin replication update here/standby --bandwidth 50MB
  lakeport admin replication update here/standby --add-bucket sales")]
    Update {
        #[command(flatten)]
        replica: Replica,
        #[command(flatten)]
        change: UpdateArgs,
    },
    /// Stop replicating to a replica, which keeps its data
    #[command(visible_alias = "rm")]
    #[command(before_help = "Examples:
  lakeport admin replication remove here/standby")]
    Remove(Replica),
    /// Swap the roles of a primary and its standby, without loss
    #[command(before_help = "Examples:
  lakeport admin replication switchover here/standby")]
    Switchover {
        #[command(flatten)]
        replica: Replica,
        /// How the standby's nodes reach the primary (default: the URL of its alias)
        #[arg(long, value_name = "URL")]
        endpoint: Option<String>,
    },
    /// Make a standby the primary after the loss of the other site
    #[command(before_help = "Examples:
  lakeport admin replication promote standby")]
    Promote {
        /// Alias of the standby
        alias: String,
        /// For a drill: the primary is not fenced, and `resync --discard-changes` makes this store its standby again
        #[arg(long)]
        drill: bool,
        /// Also if the primary is alive, or the standby is incomplete
        #[arg(long)]
        force: bool,
    },
    /// Fill a new, empty store from an off-site backup
    #[command(before_help = "Examples:
  lakeport admin replication rebuild here offsite/copies/lake --key-file copy.key")]
    Rebuild {
        /// Alias of the empty store
        alias: String,
        /// The copy: ALIAS/BUCKET[/PREFIX]
        copy: String,
        #[command(flatten)]
        address: AddressArgs,
        /// Also if the copy is incomplete or damaged
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args)]
pub(super) struct Replica {
    /// Alias of the primary
    pub(super) alias: String,
    /// Name of the replica
    pub(super) name: String,
}

#[derive(Args)]
pub(super) struct AddArgs {
    /// Alias of the primary
    pub(super) alias: String,
    /// Alias of the standby, or ALIAS/BUCKET[/PREFIX] for an off-site backup
    pub(super) target: String,
    /// Name of the replica (default: its alias)
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Replicate only this bucket or warehouse; may be repeated (default: all, also later ones)
    #[arg(long = "bucket", value_name = "NAME")]
    pub(super) buckets: Vec<String>,
    /// Bytes per second of all nodes together, such as 100MB (default: no limit)
    #[arg(long, value_name = "RATE")]
    pub(super) bandwidth: Option<String>,
    #[command(flatten)]
    pub(super) address: AddressArgs,
    /// Require an encrypted replica, which every off-site backup is
    #[arg(long)]
    pub(super) encrypt: bool,
    #[command(flatten)]
    pub(super) discard: DiscardArgs,
}

#[derive(Args)]
pub(super) struct DiscardArgs {
    /// List what the replica has and the primary lacks, and then let the replica lose it
    #[arg(long)]
    pub(super) discard_changes: bool,
    /// Only list what --discard-changes would discard
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Args)]
#[group(required = true, multiple = true)]
pub(super) struct UpdateArgs {
    /// Bytes per second of all nodes together, or 0 for no limit
    #[arg(long, value_name = "RATE")]
    pub(super) bandwidth: Option<String>,
    /// A new address of the same replica
    #[arg(long, value_name = "URL")]
    pub(super) endpoint: Option<String>,
    /// Allow that endpoint without TLS
    #[arg(long, requires = "endpoint")]
    pub(super) allow_http: bool,
    /// For an off-site backup: use the access key of this alias from now on
    #[arg(long, value_name = "ALIAS")]
    pub(super) credentials: Option<String>,
    /// For an off-site backup: its region
    #[arg(long, value_name = "NAME")]
    pub(super) region: Option<String>,
    /// Also replicate this bucket or warehouse; may be repeated
    #[arg(long = "add-bucket", value_name = "NAME")]
    pub(super) add_buckets: Vec<String>,
    /// Replicate all buckets, also later ones
    #[arg(long, conflicts_with = "add_buckets")]
    pub(super) all_buckets: bool,
    /// Require an encrypted replica, which every off-site backup is
    #[arg(long)]
    pub(super) encrypt: bool,
}

#[derive(Args, Default, PartialEq)]
pub(crate) struct AddressArgs {
    /// How the store's nodes reach the other side (default: the URL of its alias)
    #[arg(long, value_name = "URL")]
    pub(super) endpoint: Option<String>,
    /// For an off-site backup: file with its key, or - for standard input; create one with `openssl rand -hex 32`
    #[arg(long, value_name = "FILE")]
    pub(super) key_file: Option<String>,
    /// For an off-site backup: its region (default: us-east-1)
    #[arg(long, value_name = "NAME")]
    pub(super) region: Option<String>,
    /// Allow an endpoint without TLS
    #[arg(long)]
    pub(super) allow_http: bool,
}
