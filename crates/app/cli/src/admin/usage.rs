//! `lakeport admin usage`: the size and object counts of buckets.

use super::{human_bytes, open_bucket};
use crate::store::harmless;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;

#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin usage here\n  lakeport admin usage here/sales --json"
)]
pub(crate) struct UsageArgs {
    /// ALIAS for all buckets, or ALIAS/BUCKET
    #[arg(value_name = "ALIAS[/BUCKET]")]
    target: String,
    /// Show only what takes the space of the drives, also with --json
    #[arg(long)]
    drives: bool,
}

pub(super) async fn run(args: UsageArgs, context: &Context) -> Result<(), ClientError> {
    let target = args.target.trim_end_matches('/');
    if args.drives {
        return drives(target, "", context).await;
    }
    let buckets = read(target, context).await?;
    if buckets.iter().any(|usage| !usage.complete) {
        context
            .out
            .warn(Advice::PartialResult, "some buckets are still being counted: run this again");
    }
    let mut headings = vec!["BUCKET", "SIZE", "OBJECTS", "VERSIONS", "DELETE MARKERS", "RETAINED"];
    let before_retained = headings.len() - 1;
    let has_windows = buckets.iter().any(|usage| usage.recovery_window.is_some());
    headings.extend(has_windows.then_some("RECOVERY WINDOW"));
    context.out.list("BucketUsage", &buckets, &headings, |usage| {
        let mut row = vec![usage.bucket.clone()];
        if usage.complete {
            row.push(human_bytes(usage.bytes));
            row.extend(
                [usage.objects, usage.versions, usage.delete_markers].map(|n| n.to_string()),
            );
        }
        row.resize(before_retained, "-".to_owned());
        row.push(human_bytes(usage.retained_bytes));
        row.extend(has_windows.then(|| {
            usage
                .recovery_window
                .as_ref()
                .map_or_else(|| "-".to_owned(), super::recovery_window::summary)
        }));
        row
    })?;
    // Programs expect one kind of JSON line, and a caller may be allowed to see only some buckets.
    if !target.contains('/') && !context.out.json {
        match drives(target, "\n", context).await {
            Err(error) if !error.is_rejection() => context
                .out
                .warn(Advice::PartialResult, format!("the drives can't be measured: {error}")),
            _ => {}
        }
    }
    Ok(())
}

async fn drives(alias: &str, separator: &str, context: &Context) -> Result<(), ClientError> {
    let space = context.api(alias)?.get(&api::GET_SPACE, []).await?;
    if !space.missing_nodes.is_empty() {
        context.out.warn(
            Advice::PartialResult,
            format!(
                "nodes {:?} did not respond, so their drives are left out",
                space.missing_nodes
            ),
        );
    }
    let held = space
        .holders
        .iter()
        .filter(|held| held.bytes > 0)
        .map(|held| (held.label.as_str(), held.bytes));
    let rows = held.chain([
        ("Other", space.other_bytes),
        ("Used", space.used_bytes),
        ("Free", space.free_bytes),
    ]);
    let rows = rows.map(|(label, bytes)| vec![label.to_owned(), human_bytes(bytes)]);
    let text = crate::output::table(&["ON THE DRIVES", "WITH PARITY"], rows);
    context.out.result("SpaceUsage", &space, || format!("{separator}{text}"))
}

pub(super) async fn read(
    target: &str,
    context: &Context,
) -> Result<Vec<api::BucketUsage>, ClientError> {
    if target.contains('/') {
        let (client, bucket) = open_bucket(target, context)?;
        return Ok(vec![client.get(&api::GET_BUCKET_USAGE, [&bucket]).await?]);
    }
    let client = context.api(target)?;
    let mut buckets = Vec::new();
    let mut query = api::BucketUsageQuery::default();
    loop {
        let page = client.call(&api::LIST_BUCKET_USAGE, [], &query).await;
        let page = page.map_err(harmless)?;
        buckets.extend(page.buckets);
        query.cursor = page.next;
        if query.cursor.is_none() {
            return Ok(buckets);
        }
    }
}
