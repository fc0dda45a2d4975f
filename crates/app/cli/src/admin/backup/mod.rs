//! `lakeport admin backup`: backups of the metadata, and their restore.

mod archive;
mod online;
mod restore;

use super::{read_input, read_secret};
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_backup::restore::Restorer;
use lakeport_backup::{BackupKey, S3Options};

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport admin backup configure here /mnt/backup --key-file backup.key
  lakeport admin backup create here
  lakeport admin backup verify here --key-file backup.key
  lakeport admin backup restore /mnt/backup /mnt/d{1...4} --key-file backup.key",
    after_help = "A backup has all metadata, including objects of up to 16 KiB. Larger objects stay on the drives. \
                  See docs/operations/backup.md."
)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Set the location, key, schedule and retention of backups
    Configure(online::ConfigureArgs),
    /// Stop making backups; existing ones stay
    #[command(before_help = "Examples:\n  lakeport admin backup disable here")]
    Disable(AliasArg),
    /// Show the configuration and the latest results
    #[command(before_help = "Examples:\n  lakeport admin backup status here")]
    Status(AliasArg),
    /// Make a backup now, and wait for it
    #[command(before_help = "Examples:\n  lakeport admin backup create here")]
    Create(AliasArg),
    /// List backups
    #[command(
        visible_alias = "ls",
        before_help = "Examples:\n  lakeport admin backup list here\n  lakeport admin backup list /mnt/backup"
    )]
    List(archive::Source),
    /// Delete the backups of an earlier key, which retention never deletes
    Delete(online::DeleteArgs),
    /// Read and authenticate a whole backup with its key
    Verify(archive::VerifyArgs),
    /// Describe the drives of a stopped node, for the restore of a cluster
    #[command(
        before_help = "Examples:\n  lakeport admin backup survey /mnt/d{1...4} > $(hostname).json"
    )]
    Survey(restore::NodeArgs),
    /// Show the plan for restoring a stopped node; with --yes, apply it
    Restore(restore::RestoreArgs),
    /// List the objects whose shards or master key are gone, and the tables that lack a file
    #[command(before_help = "Examples:\n  lakeport admin backup check here")]
    Check(AliasArg),
    /// Accept a restore, so that the data written after its backup is deleted
    #[command(before_help = "Examples:\n  lakeport admin backup confirm here --yes")]
    Confirm(AliasArg),
}

#[derive(Args)]
struct KeyArgs {
    /// File with the backup key, or - for standard input; create one with `openssl rand -hex 32`
    #[arg(long, value_name = "FILE")]
    key_file: String,
}

#[derive(Args)]
struct S3Args {
    /// Endpoint of an s3:// location, such as https://backup.example.net
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of an s3:// location (default: us-east-1)
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// Access key ID for an s3:// location
    #[arg(long, value_name = "ID")]
    access_key: Option<String>,
    /// File with its secret key, or - for standard input
    #[arg(long, value_name = "FILE")]
    secret_file: Option<String>,
}

pub(super) async fn run(
    args: BackupArgs,
    context: &Context,
    restorer: &dyn Restorer,
) -> Result<(), ClientError> {
    let open = |store: AliasArg| context.api(&store.alias);
    match args.verb {
        Verb::Configure(args) => online::configure(args, context).await,
        Verb::Disable(alias) => online::disable(&open(alias)?, context).await,
        Verb::Status(alias) => online::status(&open(alias)?, context).await,
        Verb::Create(alias) => online::create(&open(alias)?, context).await,
        Verb::List(source) => archive::list(source, context).await,
        Verb::Delete(args) => online::delete(args, context).await,
        Verb::Verify(args) => archive::verify(args, context).await,
        Verb::Survey(node) => restore::survey(node, context, restorer).await,
        Verb::Restore(args) => restore::restore(args, context, restorer).await,
        Verb::Check(alias) => online::check(&open(alias)?, context).await,
        Verb::Confirm(alias) => online::confirm_restore(&open(alias)?, context).await,
    }
}

impl KeyArgs {
    fn read(&self) -> Result<BackupKey, ClientError> {
        let key = BackupKey::parse(&read_input(&self.key_file)?);
        key.map_err(|error| ClientError::malformed(&self.key_file, error))
    }
}

impl S3Args {
    fn read(self) -> Result<S3Options, ClientError> {
        Ok(S3Options {
            endpoint: self.endpoint,
            region: self.region,
            access_key: self.access_key,
            secret_key: read_secret(self.secret_file.as_deref())?,
        })
    }
}
