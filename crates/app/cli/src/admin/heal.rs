//! `lakeport admin heal`, `census` and `drive`: looking after the drives.

use super::info::drive_row;
use super::job;
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use serde_json::json;

/// Reads every shard, and writes again what is missing or damaged
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin heal here --wait
  lakeport admin job list here")]
pub(crate) struct HealArgs {
    /// Alias of the store
    alias: String,
    /// Wait for the job to finish; Ctrl-C leaves it running
    #[arg(long)]
    wait: bool,
}

/// Reads every shard, and counts what is there: the proof that nothing is missing
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin verify here --wait
  lakeport admin verify here --wait --json | jq .census")]
pub(crate) struct CensusArgs {
    /// Alias of the store
    alias: String,
    /// Wait for the job to finish; exits non-zero if a shard is missing. Ctrl-C leaves it running
    #[arg(long)]
    wait: bool,
}

/// Drives
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin drive list here
  lakeport admin drive replace here/6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11")]
pub(crate) struct DriveArgs {
    #[command(subcommand)]
    verb: DriveVerb,
}

#[derive(Subcommand)]
enum DriveVerb {
    #[command(before_help = "Examples:\n  lakeport admin drive list here")]
    /// List drives with their states
    #[command(visible_alias = "ls")]
    List(AliasArg),
    /// Show a drive
    #[command(
        before_help = "Examples:\n  lakeport admin drive info here/6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11"
    )]
    Info {
        /// Alias of the store
        alias: String,
        /// Drive ID
        id: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin drive replace here/6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11"
    )]
    /// Format an empty drive mounted in place of a failed one, and rebuild the data on it
    Replace {
        /// Alias of the store
        alias: String,
        /// ID of the failed drive
        id: String,
    },
    #[command(flatten)]
    Member(super::drive::Verb),
}

pub(super) async fn heal(args: HealArgs, context: &Context) -> Result<(), ClientError> {
    job::start(&api::START_HEAL, "Heal", &args.alias, args.wait, context).await
}

pub(super) async fn census(args: CensusArgs, context: &Context) -> Result<(), ClientError> {
    job::start(&api::START_VERIFY, "Verification", &args.alias, args.wait, context).await
}

pub(super) async fn drive(args: DriveArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        DriveVerb::Member(verb) => super::drive::run(verb, context).await,
        DriveVerb::List(AliasArg { alias }) => list(&alias, None, context).await,
        DriveVerb::Info { alias, id } => list(&alias, Some(&id), context).await,
        DriveVerb::Replace { alias, id } => {
            let api = context.api_for(&alias, "drive", &id)?;
            let by = api.call(&api::REPLACE_DRIVE, [&id], &()).await?.replaced_by;
            let done = format!("Drive '{id}' was replaced by '{by}'; its data is being rebuilt.");
            context.out.done("DriveReplaced", &json!({ "id": id, "replacedBy": by }), &done)
        }
    }
}

async fn list(alias: &str, id: Option<&str>, context: &Context) -> Result<(), ClientError> {
    let info = context.api(alias)?.get(&api::GET_INFO, []).await?;
    let headings = ["DRIVE", "NODE", "PATH", "STATE", "CAPACITY", "SINCE", "REASON"];
    context.out.list_or_item(id, "Drive", &info.drives.unwrap_or_default(), &headings, drive_row)
}
