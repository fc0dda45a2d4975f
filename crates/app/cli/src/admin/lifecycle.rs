//! `lakeport admin lifecycle`: what a bucket's rules have deleted, or would. S3 clients set the rules.

use super::{human_bytes, open_bucket};
use crate::output::escaped;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use serde_json::json;

/// Lifecycle rules. Set them with `mc ilm rule add` or `aws s3api put-bucket-lifecycle-configuration`
#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin lifecycle dry-run here/logs --after 30d\n  lakeport admin lifecycle status here/logs"
)]
pub(crate) struct LifecycleArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin lifecycle status here/logs")]
    /// Show what the last run has expired and spared
    Status {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin lifecycle dry-run here/logs\n  lakeport admin lifecycle dry-run here/logs --include-disabled --after 30d"
    )]
    /// List the versions that the rules would expire or spare, and change nothing
    DryRun {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
        /// Evaluate the rules as of this long from now, such as 30d
        #[arg(long, value_name = "DURATION")]
        after: Option<String>,
        /// Also evaluate disabled rules, to try a rule before enabling it
        #[arg(long)]
        include_disabled: bool,
    },
}

pub(super) async fn run(args: LifecycleArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Status { bucket } => {
            let (client, bucket) = open_bucket(&bucket, context)?;
            let status = client.get(&api::GET_LIFECYCLE_STATUS, [&bucket]).await?;
            context.out.result("LifecycleStatus", &status, || status_text(&status))
        }
        Verb::DryRun { bucket, after, include_disabled } => {
            dry_run(
                &bucket,
                api::LifecycleDryRun { after, include_disabled, cursor: None },
                context,
            )
            .await
        }
    }
}

fn status_text(status: &api::LifecycleStatus) -> String {
    let mut lines = vec![format!("Enabled expiration rules: {}", status.rules)];
    for run in status.last.iter().chain(&status.running) {
        lines.push(match &run.finished_at {
            Some(at) => format!("Last run, finished {at}:"),
            None => format!("Running since {}:", run.started_at),
        });
        lines.push(format!("  Scanned: {}", run.scanned));
        lines.push(format!("  Expired: {} ({})", run.expired, human_bytes(run.expired_bytes)));
        lines.extend(
            run.spared
                .iter()
                .map(|spared| format!("  Spared: {} ({})", spared.versions, spared.reason)),
        );
    }
    if status.last.is_none() && status.running.is_none() {
        lines.push("No run yet.".to_owned());
    }
    lines.extend(status.error.iter().map(|error| format!("Error: {error}")));
    lines.join("\n")
}

/// Prints each page as it comes: a bucket may have billions of versions.
async fn dry_run(
    target: &str,
    mut request: api::LifecycleDryRun,
    context: &Context,
) -> Result<(), ClientError> {
    let (client, bucket) = open_bucket(target, context)?;
    let mut scanned = 0;
    let mut expired = 0u64;
    let mut bytes = 0;
    let mut spared = 0u64;
    loop {
        let page = client.call(&api::PREVIEW_LIFECYCLE, [&bucket], &request).await?;
        scanned += page.scanned;
        for found in &page.findings {
            let (action, why) = match &found.spared_for {
                Some(reason) => {
                    spared += 1;
                    ("spare", reason.clone())
                }
                None => {
                    (expired, bytes) = (expired + 1, bytes + found.size);
                    (found.action.as_str(), format!("rule {}", found.rule))
                }
            };
            let version = if found.action == "expire" {
                String::new()
            } else {
                format!(", version {}", found.version_id)
            };
            context.out.result("LifecycleFinding", found, || {
                escaped(&format!("{action:<17}  {}  ({why}{version})", found.key), &[])
            })?;
        }
        request.cursor = page.next;
        if request.cursor.is_none() {
            break;
        }
    }
    let summary = json!({ "bucket": bucket, "scanned": scanned, "expired": expired, "expiredBytes": bytes, "spared": spared });
    let text = format!(
        "Of {scanned} versions, {expired} would expire ({}) and {spared} would be spared. Nothing was changed.",
        human_bytes(bytes)
    );
    context.out.done("LifecycleDryRun", &summary, &text)
}
