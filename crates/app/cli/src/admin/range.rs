//! `lakeport admin range`: the key ranges by which a bucket is spread over index groups.

use super::{UNREACHED_MAX, open_bucket};
use crate::api::Api;
use crate::output::table;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(500);

/// Key ranges of buckets
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin range list here/lake
  lakeport admin range split here/lake --prefix events/ --wait
  lakeport admin range move here/lake events/ --group 3")]
pub(crate) struct RangeArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin range list here/lake")]
    /// List a bucket's key ranges with their index groups, and the move in progress
    #[command(visible_aliases = ["ls", "info"])]
    List {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
    },
    #[command(before_help = "Examples:
  lakeport admin range split here/lake --prefix events/ --wait
  lakeport admin range split here/lake --at m --group 3")]
    /// Move a part of a range to another index group, while it stays in use
    Split {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
        /// Move the keys from this one to the end of its range
        #[arg(
            long,
            value_name = "KEY",
            required_unless_present = "prefix",
            conflicts_with = "prefix"
        )]
        at: Option<String>,
        /// Move the keys with this prefix
        #[arg(long)]
        prefix: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    #[command(before_help = "Examples:\n  lakeport admin range move here/lake events/ --group 3")]
    /// Move a whole range to another index group; it merges with its neighbours in that group
    Move {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
        /// Any key in the range
        key: String,
        #[command(flatten)]
        target: Target,
    },
    #[command(before_help = "Examples:\n  lakeport admin range cancel here/lake")]
    /// Cancel a bucket's move, unless the target already serves the keys
    Cancel {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
    },
}

#[derive(Args)]
struct Target {
    /// Number of the target index group (default: the least loaded other one)
    #[arg(long, value_name = "N")]
    group: Option<u32>,
    /// Wait until the move has finished
    #[arg(long)]
    wait: bool,
}

pub(super) async fn run(args: RangeArgs, context: &Context) -> Result<(), ClientError> {
    let mut spec = api::RangeMoveSpec::default();
    let (bucket, target) = match args.verb {
        Verb::List { bucket } => {
            let (client, bucket) = open_bucket(&bucket, context)?;
            let ranges = client.get(&api::LIST_RANGES, [&bucket]).await?;
            return context.out.result("BucketRanges", &ranges, || text(&ranges));
        }
        Verb::Cancel { bucket } => {
            let (client, bucket) = open_bucket(&bucket, context)?;
            client.call(&api::CANCEL_RANGE_MOVE, [&bucket], &()).await?;
            let done = serde_json::json!({ "bucket": bucket });
            return context.out.done("RangeMoveCancelled", &done, "Move cancelled.");
        }
        Verb::Split { bucket, at, prefix, target } => {
            (spec.from, spec.prefix) = (at, prefix);
            (bucket, target)
        }
        Verb::Move { bucket, key, target } => {
            spec.range_of = Some(key);
            (bucket, target)
        }
    };
    spec.group = target.group;
    let (client, bucket) = open_bucket(&bucket, context)?;
    let mut ranges = client.call(&api::MOVE_RANGE, [&bucket], &spec).await?;
    if let Some(moving) = ranges.moving.as_ref().filter(|_| target.wait) {
        ranges = wait(&client, &bucket, moving).await?;
    }
    context.out.done("BucketRanges", &ranges, &text(&ranges))
}

async fn wait(
    client: &Api,
    bucket: &str,
    ours: &api::KeyRangeMove,
) -> Result<api::BucketRanges, ClientError> {
    let mut n_failed = 0;
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let now = match client.get(&api::LIST_RANGES, [bucket]).await {
            Ok(now) => now,
            Err(error) if n_failed >= UNREACHED_MAX => return Err(error),
            Err(_) => {
                n_failed += 1;
                continue;
            }
        };
        n_failed = 0;
        let is_ours = |moving: &api::KeyRangeMove| {
            (&moving.started_at, &moving.start) == (&ours.started_at, &ours.start)
        };
        if now.moving.as_ref().is_some_and(is_ours) {
            continue;
        }
        let range = now.ranges.iter().rfind(|range| range.start <= ours.start);
        return if range.is_some_and(|range| range.group == ours.target) {
            Ok(now)
        } else {
            Err(ClientError::refused(
                412,
                "WrongState",
                "the move was cancelled, by an operator or because it stalled",
            )
            .with_remedy("check `lakeport admin cluster health ALIAS`, and start the move again"))
        };
    }
}

fn bound(key: &str) -> String {
    match key {
        "" => "-".to_owned(),
        key => format!("{key:?}"),
    }
}

fn text(ranges: &api::BucketRanges) -> String {
    let row = |range: &api::KeyRange| {
        vec![bound(&range.start), bound(&range.end), range.group.to_string()]
    };
    let text = table(&["FROM", "BEFORE", "GROUP"], ranges.ranges.iter().map(row));
    match &ranges.moving {
        None => text,
        Some(moving) => format!(
            "{}\nMoving the keys from {} before {} from group {} to group {}: {}.",
            text.trim_end(),
            bound(&moving.start),
            bound(&moving.end),
            moving.source,
            moving.target,
            moving.phase
        ),
    }
}
