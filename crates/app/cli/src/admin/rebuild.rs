//! `lakeport admin rebuild`: automatic rebuilds and their maintenance holds.

use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use serde_json::json;

/// Automatic rebuilds of drives and nodes that stay down for longer than the setting `rebuild.after`
#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin rebuild status here\n  lakeport admin rebuild hold here --node 3 --for 4h"
)]
pub(crate) struct RebuildArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin rebuild status here")]
    /// Show whether automatic rebuilds are on, their holds, and what they wait for
    Status(AliasArg),
    #[command(
        before_help = "Examples:\n  lakeport admin rebuild hold here --for 2h\n  lakeport admin rebuild hold here --node 3 --for 4h"
    )]
    /// Start no automatic rebuild during maintenance; those that have started continue
    Hold {
        #[command(flatten)]
        scope: Scope,
        /// How long the hold lasts, at most 30d
        #[arg(long = "for", value_name = "DURATION")]
        duration: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin rebuild release here\n  lakeport admin rebuild release here --node 3"
    )]
    /// Release a maintenance hold before it expires
    Release(Scope),
}

#[derive(Args)]
struct Scope {
    /// Alias of the store
    alias: String,
    /// Number of a node; the default is the whole cluster
    #[arg(long)]
    node: Option<u64>,
}

impl Scope {
    fn name(&self) -> String {
        let cluster = || "cluster".to_owned();
        self.node.map_or_else(cluster, |node| node.to_string())
    }
}

pub(super) async fn run(args: RebuildArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Status(AliasArg { alias }) => {
            let state = context.api(&alias)?.get(&api::GET_REBUILD, []).await?;
            context.out.result("Rebuild", &state, || status_text(&state))
        }
        Verb::Hold { scope, duration } => {
            let client = context.api(&scope.alias)?;
            let name = scope.name();
            let request = api::NewRebuildHold { duration };
            let hold = client.call(&api::PUT_REBUILD_HOLD, [&name], &request).await?;
            context.out.done("RebuildHold", &hold, &hold_text(&hold))
        }
        Verb::Release(scope) => {
            let client = context.api(&scope.alias)?;
            let name = scope.name();
            client.call(&api::DELETE_REBUILD_HOLD, [&name], &()).await?;
            let mut lines = vec![format!("Released any hold on {}.", scope_text(&name))];
            let left = client.get(&api::GET_REBUILD, []).await?.holds;
            lines.extend(left.iter().map(hold_text));
            let released = json!({ "scope": name });
            context.out.done("RebuildHoldReleased", &released, &lines.join("\n"))
        }
    }
}

fn scope_text(scope: &str) -> String {
    match scope {
        "cluster" => "the cluster".to_owned(),
        node => format!("node {node}"),
    }
}

fn hold_text(hold: &api::RebuildHold) -> String {
    let scope = scope_text(&hold.scope);
    format!("Hold on {scope} until {}.", hold.expires_at)
}

fn status_text(state: &api::Rebuild) -> String {
    let mut lines = vec![match state.after_seconds {
        None => "Automatic rebuilds: off".to_owned(),
        Some(seconds) if seconds % 60 == 0 => {
            format!("Automatic rebuilds: after {} min", seconds / 60)
        }
        Some(seconds) => format!("Automatic rebuilds: after {seconds} s"),
    }];
    lines.extend(state.holds.iter().map(hold_text));
    lines.extend(state.notices.iter().map(|n| format!("Note: {n}")));
    lines.join("\n")
}
