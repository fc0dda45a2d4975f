//! `lakeport admin usage`: the size and object counts of buckets.

use super::{human_bytes, open_bucket};
use crate::store::harmless;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api as api;

#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin usage here\n  lakeport admin usage here/sales --json"
)]
pub(crate) struct UsageArgs {
    /// ALIAS for all buckets, or ALIAS/BUCKET
    #[arg(value_name = "ALIAS[/BUCKET]")]
    target: String,
}

pub(super) async fn run(args: UsageArgs, context: &Context) -> Result<(), ClientError> {
    let buckets = read(args.target.trim_end_matches('/'), context).await?;
    if buckets.iter().any(|usage| !usage.complete) {
        context.out.warning(
            "some buckets of an earlier release are not counted yet: finish the upgrade, and run this again",
        );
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
        row.extend(usage.recovery_window.as_ref().map(super::recovery_window::summary));
        row
    })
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
    let (mut buckets, mut query) = (Vec::new(), api::BucketUsageQuery::default());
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
