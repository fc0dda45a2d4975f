//! `lakeport admin drive add`, `drain`, `lost`, `keep` and `remove`: drives that come and go.

use super::leaving::{BEFORE_UNMOUNTING, Kind, LeaveArgs, Leaver, Way};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use serde_json::json;

#[derive(Subcommand)]
pub(super) enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin drive add here/2 /mnt/d5")]
    /// Add an empty drive to a running node; data is rebalanced automatically
    Add {
        /// Alias of the store
        alias: String,
        /// Node number
        node: String,
        /// Mount point of the drive on that node
        path: String,
    },
    #[command(before_help = "Examples:\n  lakeport admin drive attach here/2 /mnt/d5")]
    /// Attach a healthy drive of a dead node, with its data, to a running node
    Attach {
        /// Alias of the store
        alias: String,
        /// Number of the node on which the drive is mounted now
        node: String,
        /// Mount point of the drive on that node
        path: String,
    },
    #[command(before_help = "Examples:
  lakeport admin drive drain here/6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11
  lakeport admin drive drain here/6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11 --yes --wait")]
    /// Decommission a drive: move its data to other drives
    Drain(LeaveDrive),
    #[command(
        before_help = "Examples:\n  lakeport admin drive lost here/6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11"
    )]
    /// Declare a failed drive lost and rebuild its data on other drives
    Lost(LeaveDrive),
    #[command(
        before_help = "Examples:\n  lakeport admin drive keep here/6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11"
    )]
    /// Cancel a drive drain
    Keep(DriveArg),
    #[command(
        before_help = "Examples:\n  lakeport admin drive remove here/6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11"
    )]
    /// Remove a lost drive once its data is rebuilt (a drained drive is removed automatically)
    #[command(visible_alias = "rm")]
    Remove(DriveArg),
}

#[derive(Args)]
pub(super) struct DriveArg {
    /// Alias of the store
    alias: String,
    /// Drive ID
    id: String,
}

#[derive(Args)]
pub(super) struct LeaveDrive {
    #[command(flatten)]
    drive: DriveArg,
    #[command(flatten)]
    how: LeaveArgs,
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<(), ClientError> {
    let leaver = |arg: DriveArg| Leaver::open(Kind::Drive, &arg.alias, arg.id, context);
    match verb {
        Verb::Add { alias, node, path } => {
            let api = context.api_for(&alias, "node", &node)?;
            let new = api::NewDrive { path: path.clone() };
            let id = api.call(&api::ADD_DRIVE, [&node], &new).await?.id;
            let done = format!(
                "Drive {id} at {path} was added to node {node}; data is rebalanced automatically.\nAdd {path} \
                 to the node's command line too, so that it is available as soon as the node restarts."
            );
            let object = json!({ "id": id, "node": node, "path": path });
            context.out.done("DriveAdded", &object, &done)
        }
        Verb::Attach { alias, node, path } => {
            let api = context.api_for(&alias, "node", &node)?;
            let new = api::NewDrive { path: path.clone() };
            let attached = api.call(&api::ATTACH_DRIVE, [&node], &new).await?;
            let done = format!(
                "Drive {} at {path} now belongs to node {node}. Add {path} to that node's command line.\nOnce all \
                 healthy drives of the dead node are attached, run `lakeport admin node lost` for it.",
                attached.id
            );
            let object = json!({ "id": attached.id, "node": node, "path": path });
            context.out.done("DriveAttached", &object, &done)
        }
        Verb::Drain(args) => leaver(args.drive)?.leave(Way::Drain, &args.how).await,
        Verb::Lost(args) => leaver(args.drive)?.leave(Way::Lost, &args.how).await,
        Verb::Keep(drive) => leaver(drive)?.stay().await,
        Verb::Remove(DriveArg { alias, id }) => {
            let api = context.api_for(&alias, "drive", &id)?;
            api.call(&api::REMOVE_DRIVE, [&id], &()).await?;
            let done = format!("Drive {id} was removed. {BEFORE_UNMOUNTING}");
            context.out.done("Removed", &json!({ "id": id }), &done)
        }
    }
}
