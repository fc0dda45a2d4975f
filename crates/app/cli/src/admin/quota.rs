//! `lakeport admin quota`: limits on the size of buckets.

use super::{human_bytes, open_bucket};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;

/// Bucket quotas
#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin quota set here/sales 10TiB\n  lakeport admin quota get here/sales"
)]
pub(crate) struct QuotaArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin quota list here")]
    /// List the buckets that have a quota
    List(crate::target::AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin quota get here/sales")]
    /// Show a bucket's quota and usage
    #[command(visible_aliases = ["info", "describe"])]
    Get {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
    },
    #[command(before_help = "Examples:\n  lakeport admin quota set here/sales 10TiB")]
    /// Limit the bytes of all object versions in a bucket
    Set {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
        /// Such as 500GB or 10TiB, before erasure coding
        #[arg(value_parser = parse_quota)]
        size: u64,
    },
    #[command(before_help = "Examples:\n  lakeport admin quota clear here/sales")]
    /// Remove a bucket's quota
    Clear {
        /// The bucket
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
    },
}

fn parse_quota(text: &str) -> Result<u64, String> {
    match lakeport_types::parse_size(text).map_err(|error| error.to_string())? {
        0 => Err("expected a size above 0, such as 500GB or 10TiB".to_owned()),
        bytes => Ok(bytes),
    }
}

pub(super) async fn run(args: QuotaArgs, context: &Context) -> Result<(), ClientError> {
    let (bucket, bytes) = match args.verb {
        Verb::List(store) => return list(&store.alias, context).await,
        Verb::Get { bucket } => (bucket, None),
        Verb::Set { bucket, size } => (bucket, Some(size)),
        Verb::Clear { bucket } => (bucket, Some(0)),
    };
    let (client, bucket) = open_bucket(&bucket, context)?;
    match bytes {
        Some(bytes) => {
            let quota = client.call(&api::PUT_QUOTA, [&bucket], &api::QuotaSpec { bytes }).await?;
            context.out.done("Quota", &quota, &text(&quota))
        }
        None => {
            let quota = client.get(&api::GET_QUOTA, [&bucket]).await?;
            context.out.result("Quota", &quota, || text(&quota))
        }
    }
}

async fn list(alias: &str, context: &Context) -> Result<(), ClientError> {
    let client = context.api(alias)?;
    let mut quotas = Vec::new();
    for usage in super::usage::read(alias.trim_end_matches('/'), context).await? {
        quotas.push(client.get(&api::GET_QUOTA, [&usage.bucket]).await?);
    }
    quotas.retain(|quota| quota.bytes > 0);
    context.out.list("Quota", &quotas, &["BUCKET", "QUOTA", "USED"], |quota| {
        vec![
            quota.bucket.clone(),
            human_bytes(quota.bytes),
            quota.used_bytes.map_or_else(|| "-".to_owned(), human_bytes),
        ]
    })
}

fn text(quota: &api::Quota) -> String {
    let bucket = &quota.bucket;
    let limit = human_bytes(quota.bytes);
    match quota.used_bytes {
        _ if quota.bytes == 0 => format!("Bucket '{bucket}' has no quota."),
        Some(used) => {
            format!("Bucket '{bucket}' uses {} of its quota of {limit}.", human_bytes(used))
        }
        None => {
            format!("Bucket '{bucket}' has a quota of {limit}. Its usage is still being counted.")
        }
    }
}
