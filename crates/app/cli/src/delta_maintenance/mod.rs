//! `lakeport table optimize`, `checkpoint` and `vacuum`: maintenance of Delta tables, when their owner wants it.
//!
//! Each works as any engine would: over S3, with the rights of the user, on this machine. What becomes of
//! the table is decided in [`lakeport_table_write::DeltaMaintenance`]; here are the words, the questions and the answers.

mod job;
mod reading_time;
mod store_clock;

pub(crate) use job::format_duration;

use super::s3::RemoteTables;
use super::store::Store;
use super::target::check_word;
use super::{ClientError, Context, alias_of};
use clap::Args;
use job::{Job, Sweep, Work};
use lakeport_table_read::TableRef;
use reading_time::reading_time;
use std::sync::Arc;
use std::time::Duration;
use store_clock::{StoreClock, check_not_paused};

const TARGET_MB: u64 = 256;

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table optimize here/lake/sales/orders
  lakeport table optimize here/analytics/orders here/analytics/customers --target-file-size-mb 512
  lakeport table optimize here/analytics/orders --dry-run",
    after_help = "Earlier versions keep their files until `lakeport table vacuum` deletes them."
)]
pub(crate) struct OptimizeArgs {
    /// Tables by name or folder; Iceberg tables are compacted by their own settings and take no options
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
    /// Target file size in MiB
    #[arg(long, value_name = "MB", default_value_t = TARGET_MB, value_parser = clap::value_parser!(u64).range(1..=4_096))]
    target_file_size_mb: u64,
    /// Encrypt the new files with this KMS key (default: like the table's files)
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    kms_key: Option<String>,
    /// Count the files to compact without changing anything
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table checkpoint here/analytics/orders
  lakeport table checkpoint here/analytics/orders here/analytics/customers")]
pub(crate) struct CheckpointArgs {
    /// Delta tables, by name or folder
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
    /// Encrypt the new files with this KMS key (default: like the table's files)
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    kms_key: Option<String>,
}

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table vacuum here/analytics/orders --dry-run
  lakeport table vacuum here/analytics/orders --yes
  lakeport table vacuum here/analytics/orders --retain 2d",
    after_help = "Versions older than the retention can't be read afterwards.
Files that a running job has written but not yet committed look unreferenced. So files that no
version references are kept for a day, regardless of --retain and --force, unless you pass
--uncommitted."
)]
pub(crate) struct VacuumArgs {
    /// Delta tables, by name or folder
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
    /// Retention of removed files (default: the table's own, or 7d)
    #[arg(long, value_name = "DURATION", value_parser = lakeport_types::parse_duration)]
    retain: Option<Duration>,
    /// List the files without deleting them
    #[arg(long)]
    dry_run: bool,
    /// Also delete files that recipients may still be reading
    #[arg(long)]
    force: bool,
    /// Also delete uncommitted files younger than a day. This corrupts the table if a running job then commits them
    #[arg(long)]
    uncommitted: bool,
}

pub(crate) async fn optimize(args: OptimizeArgs, context: &Context) -> Result<(), ClientError> {
    let work =
        Work::Optimize { target_bytes: args.target_file_size_mb << 20, is_dry: args.dry_run };
    look_after(&args.tables, work, args.kms_key.as_deref(), context).await
}

pub(crate) async fn checkpoint(args: CheckpointArgs, context: &Context) -> Result<(), ClientError> {
    look_after(&args.tables, Work::Checkpoint, args.kms_key.as_deref(), context).await
}

pub(crate) async fn vacuum(args: VacuumArgs, context: &Context) -> Result<(), ClientError> {
    let work = Work::Vacuum(Sweep {
        retain: args.retain,
        at_least: None,
        is_dry: args.dry_run,
        is_agreed: context.change.yes,
        is_forced: args.force,
        takes_uncommitted: args.uncommitted,
    });
    look_after(&args.tables, work, None, context).await
}

/// The steps of an erasure that change a Delta table's data files. Returns what they have left.
pub(crate) async fn erase(
    alias: &str,
    folder: TableRef,
    word: &str,
    is_dry: bool,
    takes_uncommitted: bool,
    context: &Context,
) -> Result<Vec<String>, ClientError> {
    let table = Named { alias: alias.to_owned(), table: folder, full_path: word.to_owned() };
    look_after_one(table, Work::Erase { is_dry, takes_uncommitted }, None, context).await
}

/// Does the work on one table after the other. What is wrong with one is no reason to leave the others.
async fn look_after(
    words: &[String],
    work: Work,
    kms_key: Option<&str>,
    context: &Context,
) -> Result<(), ClientError> {
    words.iter().try_for_each(|word| parse_table(word).map(drop))?;
    let mut failed: Option<ClientError> = None;
    for word in words {
        let done = async {
            look_after_one(find_table(word, context).await?, work, kms_key, context).await
        };
        let done = match done.await {
            Err(error) if error.exit_code() == 5 => {
                Box::pin(as_iceberg(word, work, kms_key, error, context)).await
            }
            done => done.map(drop),
        };
        if let Err(error) = done {
            // The last one is told by who ran the command.
            if let Some(earlier) = failed.replace(error) {
                context.out.error(&earlier);
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

/// For a path without a Delta table. The server maintains an Iceberg table, by that table's own settings.
async fn as_iceberg(
    word: &str,
    work: Work,
    kms_key: Option<&str>,
    not_found: ClientError,
    context: &Context,
) -> Result<(), ClientError> {
    let Some(lakeport_admin_api::TableRef::Uniform { .. }) =
        crate::table_path::existing(word, context).await?
    else {
        return Err(not_found);
    };
    let remedy = match work {
        Work::Optimize { target_bytes, is_dry: false } if target_bytes == TARGET_MB << 20 && kms_key.is_none() => {
            return crate::catalog::compact(word, context).await;
        }
        Work::Optimize { .. } => "leave out the options: `lakeport table maintenance set` and `table encrypt set` configure it".to_owned(),
        Work::Checkpoint => "leave it out: Iceberg has no checkpoints".to_owned(),
        Work::Vacuum(_) | Work::Erase { .. } => format!("run `lakeport table maintenance run {} --type snapshots`, and then `--type files`", lakeport_diagnostics::shell_word(word)),
    };
    Err(ClientError::refused(404, not_found.code(), &format!("'{word}' is an Iceberg table"))
        .with_remedy(&remedy))
}

async fn look_after_one(
    named: Named,
    mut work: Work,
    kms_key: Option<&str>,
    context: &Context,
) -> Result<Vec<String>, ClientError> {
    if matches!(
        work,
        Work::Checkpoint | Work::Erase { .. } | Work::Vacuum(Sweep { is_dry: false, .. })
    ) {
        check_not_paused(&named.alias, context).await?;
    }
    if let Work::Vacuum(sweep) = &mut work
        && !sweep.is_forced
    {
        sweep.at_least = Some(reading_time(&named.alias, context).await?);
    }
    let store = Store::new(alias_of(&named.alias)?, &context.trust)?;
    let clock = match work {
        Work::Vacuum(_) | Work::Erase { .. } => {
            StoreClock::read(&named.alias, &store, context).await?
        }
        Work::Optimize { .. } | Work::Checkpoint => StoreClock::local(),
    };
    let word = named.full_path.clone();
    let job = Job {
        store: Arc::new(RemoteTables::new(store, kms_key.map(str::to_owned))),
        table: named.table,
        clock: Arc::new(clock),
        name: named.full_path,
        scratch: std::env::temp_dir(),
        out: context.out,
    };
    // On its own thread, so that Ctrl-C still ends the command.
    let (done, finished) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || done.send(job.run(work)).is_ok());
    let panicked = |_| ClientError::local(word, std::io::Error::other("internal error"));
    finished.await.map_err(panicked)?
}

/// A table as users write it.
#[derive(Debug, PartialEq, Eq)]
struct Named {
    alias: String,
    table: TableRef,
    full_path: String,
}

/// Finds the folder of a Delta table by its name in the catalog, or else by its path.
async fn find_table(word: &str, context: &Context) -> Result<Named, ClientError> {
    let mut named = parse_table(word)?;
    if crate::catalog::parse_entry(&[word.to_owned()], "").is_ok()
        && let Some(table) = crate::table_path::delta_entry(word, context).await?
        && let Some(folder) = table.folder()
    {
        named.table = folder;
    }
    Ok(named)
}

/// Reads `ALIAS/BUCKET/PATH`. A table may fill its bucket.
fn parse_table(word: &str) -> Result<Named, ClientError> {
    let path = crate::table_path::with_alias(word)?;
    let full_path = path.trim_end_matches('/');
    let mut parts = full_path.splitn(3, '/');
    let (Some(alias), Some(bucket)) = (parts.next(), parts.next()) else {
        let what = format!("'{word}' is not a table path in a bucket");
        return Err(ClientError::usage(what, "write ALIAS/BUCKET/PATH"));
    };
    check_word("alias", alias)?;
    check_word("bucket", bucket)?;
    let path = parts.next().unwrap_or_default();
    if !path.is_empty() {
        path.split('/').try_for_each(|part| check_word("folder", part))?;
    }
    Ok(Named {
        alias: alias.to_owned(),
        table: TableRef::new(bucket, path),
        full_path: full_path.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_of_buckets() {
        let check = |word: &str, expected: Option<(&str, &str, &str)>| {
            let named = parse_table(word).ok();
            let named = named.map(|named| (named.alias, named.table.bucket, named.table.prefix));
            let expected = expected.map(|(a, b, p)| (a.to_owned(), b.to_owned(), p.to_owned()));
            assert_eq!(named, expected, "{word}");
        };
        check("here/lake/hr/people/", Some(("here", "lake", "hr/people")));
        check("here/lake", Some(("here", "lake", "")));
        for bad in ["", "here", "here//x", "here/lake/../x", "here/lake/a//b"] {
            check(bad, None);
        }
    }
}
