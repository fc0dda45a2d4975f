//! `lakeport admin clock`: the cluster time that expiry and cleanup go by.

use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;

/// The cluster time. A clock that jumps pauses expiry and cleanup until it returns or is confirmed
#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin clock status here\n  lakeport admin clock confirm here"
)]
pub(crate) struct ClockArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin clock status here")]
    /// Show the node's clock and the cluster time, and whether expiry and cleanup are paused
    Status(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin clock confirm here")]
    /// Accept the nodes' clocks after a jump or a long downtime, and resume expiry and cleanup
    Confirm(AliasArg),
    #[command(
        before_help = "Examples:\n  lakeport admin clock repair here --dry-run\n  lakeport admin clock repair here"
    )]
    /// Give the present time to objects, uploads and garbage that a wrong clock has dated in the future
    Repair {
        /// Alias of the store
        alias: String,
        /// Only count them
        #[arg(long)]
        dry_run: bool,
    },
}

pub(super) async fn run(args: ClockArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Status(AliasArg { alias }) => {
            let clock = context.api(&alias)?.get(&api::GET_CLOCK, []).await?;
            context.out.result("Clock", &clock, || status_text(&clock))
        }
        Verb::Confirm(AliasArg { alias }) => confirm_time(&alias, context).await,
        Verb::Repair { alias, dry_run } => repair(&alias, dry_run, context).await,
    }
}

fn status_text(clock: &api::Clock) -> String {
    let mut lines = vec![
        format!("Node's clock:  {}", clock.node_time),
        format!("Cluster time:  {}", clock.cluster_time),
    ];
    lines.push(match &clock.reason {
        Some(reason) => format!("! {reason}"),
        None => "Expiry and cleanup are running.".to_owned(),
    });
    if clock.compliance_delay_seconds > 0 {
        let hours = clock.compliance_delay_seconds.div_ceil(3_600);
        lines.push(format!(
            "Compliance retention from before the last jump or downtime ends up to {hours} h late."
        ));
    }
    lines.join("\n")
}

async fn confirm_time(alias: &str, context: &Context) -> Result<(), ClientError> {
    let client = context.api(alias)?;
    let before = client.get(&api::GET_CLOCK, []).await?;
    let after = if before.paused {
        let time = before.node_time;
        let request = api::ClockConfirmation { time };
        client.call(&api::CONFIRM_CLOCK, [], &request).await?
    } else {
        before
    };
    if let Some(reason) = &after.reason {
        return Err(ClientError::refused(412, "WrongState", reason));
    }
    context.out.done("Clock", &after, &status_text(&after))
}

async fn repair(alias: &str, dry_run: bool, context: &Context) -> Result<(), ClientError> {
    let client = context.api(alias)?;
    let mut total = api::ClockRepairPage::default();
    loop {
        let cursor = total.next.take();
        let request = api::ClockRepair { dry_run, cursor };
        total.add(client.call(&api::REPAIR_CLOCK, [], &request).await?);
        if total.next.is_none() {
            break;
        }
    }
    let text = format!(
        "{} {} versions ({} with a default retention that starts again), {} uploads and {} other records.",
        if dry_run { "Would re-date" } else { "Re-dated" },
        total.versions,
        total.retentions,
        total.uploads,
        total.others
    );
    context.out.done("ClockRepair", &total, &text)
}
