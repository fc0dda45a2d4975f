//! `lakeport admin`: the operators' nouns, over the routes of the admin API.

pub(crate) mod audit;
mod backup;
mod clock;
mod cluster;
mod config;
mod drive;
mod groups;
mod heal;
mod idp;
mod info;
mod job;
mod key;
mod kms;
mod lb_config;
mod leaving;
mod lifecycle;
mod node;
mod policy;
mod prometheus;
mod quota;
mod range;
mod rebuild;
pub(crate) mod recovery_window;
mod replication;
mod restore;
mod speedtest;
mod usage;
mod user;
mod user_group;
mod webhook;

use super::{ClientError, Context, Task};
use crate::target::AliasArg;
use clap::{Args, Subcommand};
use lakeport_backup::restore::Restorer;
pub(crate) use lakeport_client::words::read_input;
pub(super) use lakeport_types::format_size as human_bytes;
use serde_json::{Value, json};

/// Polls in a row that may fail to reach the store or a node: longer than the restart of a node.
const UNREACHED_MAX: u32 = 30;

/// For operators: state, users, keys, policies, settings, drives
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin info here
  lakeport admin user create here/alice --policy readwrite
  lakeport admin key create here/alice
  lakeport admin config set here delta_sharing.presigned_url_expiry 2h
  lakeport admin heal here --wait
  lakeport admin cluster info here")]
pub struct AdminArgs {
    #[command(subcommand)]
    noun: Noun,
}

#[derive(Subcommand)]
enum Noun {
    #[command(before_help = "Examples:\n  lakeport admin info here")]
    /// Show the nodes and drives of a store, and their health
    Info(AliasArg),
    /// Manage users
    User(user::UserArgs),
    /// Manage groups of users
    Group(user_group::GroupArgs),
    /// Manage access keys
    Key(key::KeyArgs),
    /// Manage access policies
    Policy(policy::PolicyArgs),
    /// Manage identity providers for temporary credentials
    Idp(idp::IdpArgs),
    /// Manage the master keys of encryption at rest
    Kms(kms::KmsArgs),
    /// Show the size and object counts of buckets
    Usage(usage::UsageArgs),
    /// Manage bucket quotas
    Quota(quota::QuotaArgs),
    /// Spread a bucket over index groups by key range
    Range(range::RangeArgs),
    /// Replicate to a standby or to S3, and fail over
    Replication(replication::ReplicationArgs),
    /// Keep what is deleted or overwritten in a bucket for a set time
    RecoveryWindow(recovery_window::WindowArgs),
    /// Erase retained versions here and on all replicas
    Erase(recovery_window::EraseArgs),
    /// Restore a key, prefix, table or bucket as of a time
    Restore(restore::RestoreArgs),
    /// Manage the webhooks and Kafka targets that receive events
    Webhook(webhook::WebhookArgs),
    /// See what lifecycle rules have deleted, or would delete
    Lifecycle(lifecycle::LifecycleArgs),
    /// Inspect, confirm and repair the cluster time
    Clock(clock::ClockArgs),
    /// Manage runtime settings
    Config(config::ConfigArgs),
    /// Search the audit log, and manage its sinks
    Audit(audit::AuditArgs),
    /// Read every shard and rebuild those that are missing or corrupt
    Heal(heal::HealArgs),
    /// Read every shard and report missing or corrupt ones, which are queued for repair
    #[command(name = "verify", visible_alias = "census")]
    Census(heal::CensusArgs),
    /// Inspect, expand and maintain the cluster
    Cluster(cluster::ClusterArgs),
    /// List and decommission nodes
    Node(node::NodeArgs),
    /// List, add, replace and decommission drives
    Drive(heal::DriveArgs),
    /// Inspect automatic rebuilds, and hold them during maintenance
    Rebuild(rebuild::RebuildArgs),
    /// Manage heal, scrub and rebalance jobs
    Job(job::JobArgs),
    /// Back up and restore the metadata
    Backup(backup::BackupArgs),
    /// Print a load balancer configuration for the current nodes
    LbConfig(lb_config::LbConfigArgs),
    /// Measure uploads, downloads and reads of a shared table, and find what limits them
    Speedtest(speedtest::SpeedtestArgs),
    /// Monitor the store with Prometheus
    Prometheus(prometheus::PrometheusArgs),
}

pub fn run<'a>(args: AdminArgs, context: &'a Context, restorer: &'a dyn Restorer) -> Task<'a> {
    Box::pin(async move {
        match args.noun {
            Noun::Info(AliasArg { alias }) => info::run(&alias, context).await,
            Noun::User(args) => user::run(args, context).await,
            Noun::Group(args) => user_group::run(args, context).await,
            Noun::Kms(args) => kms::run(args, context).await,
            Noun::Usage(args) => usage::run(args, context).await,
            Noun::Quota(args) => quota::run(args, context).await,
            Noun::Range(args) => range::run(args, context).await,
            Noun::Replication(args) => Box::pin(replication::run(args, context)).await,
            Noun::RecoveryWindow(args) => recovery_window::run(args, context).await,
            Noun::Erase(args) => recovery_window::erase(args, context).await,
            Noun::Restore(args) => Box::pin(restore::run(args, context)).await,
            Noun::Webhook(args) => webhook::run(args, context).await,
            Noun::Lifecycle(args) => lifecycle::run(args, context).await,
            Noun::Clock(args) => clock::run(args, context).await,
            Noun::Key(args) => key::run(args, context).await,
            Noun::Policy(args) => policy::run(args, context).await,
            Noun::Idp(args) => idp::run(args, context).await,
            Noun::Config(args) => config::run(args, context).await,
            Noun::Audit(args) => Box::pin(audit::run(args, context)).await,
            Noun::Heal(args) => heal::heal(args, context).await,
            Noun::Census(args) => heal::census(args, context).await,
            Noun::Cluster(args) => cluster::run(args, context).await,
            Noun::Node(args) => node::run(args, context).await,
            Noun::Drive(args) => heal::drive(args, context).await,
            Noun::Rebuild(args) => rebuild::run(args, context).await,
            Noun::Job(args) => job::run(args, context).await,
            Noun::Backup(args) => Box::pin(backup::run(args, context, restorer)).await,
            Noun::Prometheus(args) => prometheus::run(args, context).await,
            Noun::Speedtest(args) => speedtest::run(&args, context),
            Noun::LbConfig(args) => lb_config::run(args, context).await,
        }
    })
}

/// Reads `ALIAS/BUCKET`.
fn open_bucket(target: &str, context: &Context) -> Result<(crate::api::Api, String), ClientError> {
    let split = target.trim_end_matches('/').split_once('/');
    let (alias, bucket) = split.ok_or_else(|| {
        ClientError::usage(format!("'{target}' names no bucket"), "write ALIAS/BUCKET")
    })?;
    Ok((context.api_for(alias, "bucket", bucket)?, bucket.to_owned()))
}

/// Prints that something with a name was deleted. `noun` begins the sentence.
fn deleted(kind: &str, noun: &str, name: &str, context: &Context) -> Result<(), ClientError> {
    let text = format!("{noun} '{name}' deleted.");
    context.out.done(kind, &json!({ "name": name }), &text)
}

fn list_text(items: &[impl ToString]) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    items.join(",")
}

fn yes_no(value: bool) -> String {
    (if value { "yes" } else { "no" }).to_owned()
}

/// A field as text for people; empty when it is absent.
pub(super) fn text(object: &Value, field: &str) -> String {
    match &object[field] {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Bool(yes) => yes_no(*yes),
        Value::Array(items) => {
            let words: Vec<String> = items
                .iter()
                .map(|i| i.as_str().map_or_else(|| i.to_string(), str::to_owned))
                .collect();
            words.join(",")
        }
        other => other.to_string(),
    }
}

/// The items of a list in an answer such as `{"users":[…]}`.
pub(super) fn items(answer: &Value, field: &str) -> Vec<Value> {
    answer[field].as_array().cloned().unwrap_or_default()
}

/// The secret key of `--secret-file`, without the end of its line.
fn read_secret(path: Option<&str>) -> Result<Option<String>, ClientError> {
    let text = path.map(read_input).transpose()?;
    Ok(text.map(|text| text.trim_end_matches(['\n', '\r']).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn bytes() {
        for (n, expected) in [
            (0, "0 B"),
            (1_023, "1023 B"),
            (1_024, "1.0 KiB"),
            (1_536, "1.5 KiB"),
            (10 << 40, "10.0 TiB"),
            (u64::MAX, "15.9 EiB"),
        ] {
            assert_eq!(human_bytes(n), expected);
        }
    }

    #[test]
    fn fields() {
        let object = json!({ "a": "x", "b": true, "c": ["p", "q"], "d": 7, "e": null });
        let texts: Vec<String> = ["a", "b", "c", "d", "e", "f"].map(|f| text(&object, f)).into();
        assert_eq!(texts, ["x", "yes", "p,q", "7", "", ""]);
    }
}
