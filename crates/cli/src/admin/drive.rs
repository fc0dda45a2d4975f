//! `lakeport admin drive add`, `drain`, `lost`, `keep` and `remove`: drives that come and go.

use super::leaving::{BEFORE_UNMOUNTING, LeaveArgs, Leaver};
use super::text;
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::Subcommand;
use reqwest::Method;
use serde_json::{Value, json};

#[derive(Subcommand)]
pub(super) enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin drive add here 2 /mnt/d5")]
    /// Add an empty drive to a running node; data is rebalanced automatically
    Add {
        /// Alias of the store
        alias: String,
        /// Node number
        node: String,
        /// Mount point of the drive on that node
        path: String,
    },
    #[command(before_help = "Examples:
  lakeport admin drive drain here 6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11
  lakeport admin drive drain here 6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11 --yes --wait")]
    /// Decommission a drive: move its data to other drives
    Drain {
        /// Alias of the store
        alias: String,
        /// Drive ID
        id: String,
        #[command(flatten)]
        how: LeaveArgs,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin drive lost here 6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11"
    )]
    /// Declare a failed drive lost and rebuild its data on other drives
    Lost {
        /// Alias of the store
        alias: String,
        /// Drive ID
        id: String,
        #[command(flatten)]
        how: LeaveArgs,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin drive keep here 6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11"
    )]
    /// Cancel a drive drain
    Keep {
        /// Alias of the store
        alias: String,
        /// Drive ID
        id: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin drive remove here 6f1c3a52-8a5e-4b57-9d0a-0d6f5b7f6c11"
    )]
    /// Remove a lost drive once its data is rebuilt (a drained drive is removed automatically)
    #[command(visible_alias = "rm")]
    Remove {
        /// Alias of the store
        alias: String,
        /// Drive ID
        id: String,
    },
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<(), ClientError> {
    let open = |alias: &str| context.api(&parse_alias(alias)?);
    let leaver = |id: String, way| {
        check_word("drive", &id)?;
        Ok::<_, ClientError>(Leaver {
            kind: "drive",
            list: "drives",
            id,
            way,
        })
    };
    match verb {
        Verb::Add { alias, node, path } => {
            check_word("node", &node)?;
            let new = json!({ "path": path });
            let route = ["nodes", &node, "drives"];
            let added: Value = open(&alias)?.send_for(Method::POST, &route, &new).await?;
            let id = text(&added, "id");
            let done = format!(
                "Drive {id} at {path} is part of node {node}; data moves to it by itself.\nName {path} \
                 in the command line of the node too, so that it is there from the first moment of the next start."
            );
            let object = json!({ "id": id, "node": node, "path": path });
            context.out.done("DriveAdded", &object, &done)
        }
        Verb::Drain { alias, id, how } => {
            let leaver = leaver(id, "drain")?;
            leaver.leave(&open(&alias)?, &how, context).await
        }
        Verb::Lost { alias, id, how } => {
            let leaver = leaver(id, "lost")?;
            leaver.leave(&open(&alias)?, &how, context).await
        }
        Verb::Keep { alias, id } => {
            let leaver = leaver(id, "keep")?;
            leaver.stay(&open(&alias)?, context).await
        }
        Verb::Remove { alias, id } => {
            check_word("drive", &id)?;
            open(&alias)?.delete(&["drives", &id]).await?;
            let done = format!("Drive {id} is out. {BEFORE_UNMOUNTING}");
            context.out.done("Removed", &json!({ "id": id }), &done)
        }
    }
}
