//! `lakeport admin recovery-window` and `lakeport admin erase`.

use super::{human_bytes, open_bucket};
use crate::output::escaped;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api as api;
use lakeport_settings::changes::in_words;
use std::time::Duration;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_millis(250);

#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin recovery-window set here/sales 7d\n  lakeport admin recovery-window info here"
)]
pub(crate) struct WindowArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Set or end the recovery window of a bucket or warehouse
    #[command(before_help = "Examples:\n  lakeport admin recovery-window set here/sales 7d")]
    Set {
        /// The bucket or warehouse
        #[arg(value_name = "ALIAS/BUCKET")]
        bucket: String,
        /// Such as 12h or 7d, up to 365d; or off
        #[arg(value_parser = parse_period)]
        period: u64,
    },
    /// Show recovery windows and what they hold, also those of deleted buckets
    #[command(before_help = "Examples:\n  lakeport admin recovery-window info here/sales", visible_aliases = ["get", "list", "describe"])]
    Info {
        /// ALIAS for all buckets, or ALIAS/BUCKET
        #[arg(value_name = "ALIAS[/BUCKET]")]
        target: String,
    },
}

#[derive(Args)]
#[command(
    before_help = "Examples:\n  lakeport admin erase here/sales/customers/17/ --wait 5m\n  lakeport admin erase here/sales --deleted\n  lakeport admin erase here --list"
)]
pub(crate) struct EraseArgs {
    /// A bucket, a key, or a prefix that ends with a slash. Only what is already deleted or overwritten is erased
    #[arg(value_name = "ALIAS/BUCKET[/KEY|/PREFIX/]")]
    target: String,
    /// Only in deleted buckets of this name, also those that only replicas have
    #[arg(long)]
    deleted: bool,
    /// Wait this long for all replicas, and fail if one has not erased by then
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    wait: Option<u64>,
    /// Erase nothing: list the erasures of ALIAS[/BUCKET], and who still has to do them
    #[arg(long, conflicts_with_all = ["deleted", "wait"])]
    list: bool,
}

fn parse_period(text: &str) -> Result<u64, String> {
    match text {
        "off" => Ok(0),
        _ => Ok(lakeport_types::parse_duration(text).map_err(|error| error.to_string())?.as_secs()),
    }
}

/// For the info of a bucket or warehouse.
pub(crate) fn summary(window: &api::RecoveryWindow) -> String {
    format!("{}, holding {}", period(window.seconds), human_bytes(window.held_bytes))
}

fn period(seconds: u64) -> String {
    match seconds {
        0 => "off".to_owned(),
        _ => crate::delta_maintenance::format_duration(Duration::from_secs(seconds)),
    }
}

pub(super) async fn run(args: WindowArgs, context: &Context) -> Result<(), ClientError> {
    let (target, seconds) = match args.verb {
        Verb::Info { target } => return info(target.trim_end_matches('/'), context).await,
        Verb::Set { bucket, period } => (bucket, period),
    };
    let (client, bucket) = open_bucket(&target, context)?;
    let before = client.get(&api::GET_RECOVERY_WINDOW, [&bucket]).await?;
    let [old, new] = [before.seconds, seconds].map(|seconds| in_words(&period(seconds)));
    let spec = api::RecoveryWindowSpec { seconds };
    let window = client.call(&api::PUT_RECOVERY_WINDOW, [&bucket], &spec).await?;
    let text = match &window.complete_from {
        Some(from) => format!(
            "Bucket '{bucket}' has a recovery window of {new}, complete from {from}. It was {old}."
        ),
        None => format!("Bucket '{bucket}' has no recovery window. It was {old}."),
    };
    context.out.done("RecoveryWindow", &window, &text)
}

async fn info(target: &str, context: &Context) -> Result<(), ClientError> {
    let windows = if target.contains('/') {
        let (client, bucket) = open_bucket(target, context)?;
        match client.get(&api::GET_RECOVERY_WINDOW, [&bucket]).await {
            Err(missing) if missing.code() == "NoSuchBucket" => {
                let mut all = client.get(&api::LIST_RECOVERY_WINDOWS, []).await?.windows;
                all.retain(|window| window.bucket == bucket);
                Some(all).filter(|all| !all.is_empty()).ok_or(missing)?
            }
            found => vec![found?],
        }
    } else {
        context.api(target)?.get(&api::LIST_RECOVERY_WINDOWS, []).await?.windows
    };
    let headings = ["BUCKET", "WINDOW", "COMPLETE FROM", "HELD", "VERSIONS", "NOTES"];
    context.out.list("RecoveryWindow", &windows, &headings, |window| {
        let mut notes: Vec<_> =
            window.deleted_at.iter().map(|at| format!("deleted at {at}")).collect();
        notes.extend(
            window.gave_way_at.iter().map(|at| format!("gave way for lack of space at {at}")),
        );
        notes.extend(
            window.gaps.iter().map(|gap| format!("incomplete from {} to {}", gap.from, gap.to)),
        );
        vec![
            window.bucket.clone(),
            period(window.seconds),
            window.complete_from.clone().unwrap_or_else(|| "-".to_owned()),
            human_bytes(window.held_bytes),
            window.held_versions.to_string(),
            notes.join("; "),
        ]
    })
}

fn path_of(erasure: &api::Erasure) -> String {
    let rest = erasure.key.as_deref().or(erasure.prefix.as_deref()).unwrap_or_default();
    format!("{}/{}", erasure.bucket, escaped(rest, &[]))
}

/// Who still has to do an erasure.
fn pending(erasure: &api::Erasure) -> String {
    let here = (!erasure.done_here).then(|| "this store".to_owned());
    let replicas = erasure.pending_replicas.iter().map(|name| format!("replica {name}"));
    here.into_iter().chain(replicas).collect::<Vec<_>>().join(", ")
}

/// One line for each holder that still has bytes of an erasure.
pub(crate) fn remains(erasure: &api::Erasure) -> String {
    erasure.remains.iter().flat_map(|one| ["\n  - ", &one.reason]).collect()
}

pub(crate) fn erasure_text(erasure: &api::Erasure, alias: &str) -> String {
    let what = if erasure.key.is_some() { "of the key" } else { "under" };
    let mut text = format!("Erasure of the retained versions {what} {}", path_of(erasure));
    if let Some((n, bytes)) = erasure.erased_versions.zip(erasure.erased_bytes) {
        text = format!("{text}: {n} erased in this store ({})", human_bytes(bytes));
    }
    if !erasure.complete {
        format!(
            "{text}.\nStill to do it: {}. See `lakeport admin erase {alias} --list`.",
            pending(erasure)
        )
    } else if erasure.remains.is_empty() {
        format!("{text}. It is complete.")
    } else {
        format!(
            "{text}.\nNobody can read them now. Their bytes remain in:{}\nSee `lakeport admin erase {alias} --list`.",
            remains(erasure)
        )
    }
}

pub(super) async fn erase(args: EraseArgs, context: &Context) -> Result<(), ClientError> {
    let mut parts = args.target.splitn(3, '/');
    let [alias, bucket, rest] = [(); 3].map(|()| parts.next().unwrap_or_default());
    if args.list {
        let mut all = context.api(alias)?.get(&api::LIST_ERASURES, []).await?.erasures;
        all.retain(|erasure| bucket.is_empty() || erasure.bucket == bucket);
        return context.out.list("Erasure", &all, &["TIME", "PATH", "STATE"], |one| {
            let state = if one.complete {
                let more = if one.remains.len() > 1 {
                    format!(" (and {} more; see --json)", one.remains.len() - 1)
                } else {
                    String::new()
                };
                one.remains.first().map_or_else(
                    || "complete".to_owned(),
                    |first| format!("bytes remain in {}{more}", first.reason),
                )
            } else {
                format!("waits for {}", pending(one))
            };
            vec![one.at.clone(), path_of(one), state]
        });
    }
    let (client, bucket) = open_bucket(&format!("{alias}/{bucket}"), context)?;
    let is_prefix = rest.is_empty() || rest.ends_with('/');
    let spec = api::ErasureSpec {
        key: (!is_prefix).then(|| rest.to_owned()),
        prefix: is_prefix.then(|| rest.to_owned()),
        only_deleted: args.deleted,
    };
    let mut erasure = client.call(&api::CREATE_ERASURE, [&bucket], &spec).await?;
    erasure.warnings.iter().for_each(|warning| context.out.warning(warning));
    if !is_prefix && erasure.erased_versions == Some(0) {
        context.out.note("This store retained nothing of that key. To erase a folder, end its path with a slash.");
    }
    let began = Instant::now();
    while !erasure.complete && args.wait.is_some_and(|wait| began.elapsed().as_secs() < wait) {
        tokio::time::sleep(POLL_EVERY).await;
        let all = client.get(&api::LIST_ERASURES, []).await?.erasures;
        if let Some(now) = all.into_iter().find(|one| one.id == erasure.id) {
            let api::Erasure { done_here, pending_replicas, complete, remains, .. } = now;
            erasure = api::Erasure { done_here, pending_replicas, complete, remains, ..erasure };
        }
    }
    context.out.done("Erasure", &erasure, &erasure_text(&erasure, alias))?;
    if erasure.complete || erasure.done_here && args.wait.is_none() {
        return Ok(());
    }
    let message = format!("it is recorded, and still waits for {}", pending(&erasure));
    Err(ClientError::job_failed("the erasure", message))
}
