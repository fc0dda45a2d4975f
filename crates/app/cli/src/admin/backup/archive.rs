//! Lists and verifies backups, through a store or directly at their location. The key stays on this machine.

use super::online::{coverage_lines, warn};
use super::{KeyArgs, S3Args};
use crate::admin::human_bytes;
use crate::api::Api;
use crate::local_time::local;
use crate::{ClientError, Context};
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use lakeport_admin_api as api;
use lakeport_backup::{BackupId, Error, Files, Listed, Location, Repository};
use lakeport_diagnostics::Advice;
use parking_lot::Mutex;

#[derive(Args)]
pub(super) struct Source {
    /// Alias of a running store; or, without a store, the location: /PATH, ./PATH or s3://BUCKET/PREFIX
    #[arg(value_name = "ALIAS|LOCATION")]
    source: String,
    #[command(flatten)]
    s3: S3Args,
}

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin backup verify here --key-file backup.key
  lakeport admin backup verify /mnt/backup --key-file backup.key --id 20260301T120000.000Z-1a2b3c4d-9f00")]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    key: KeyArgs,
    /// Backup ID (default: the newest)
    #[arg(long)]
    id: Option<String>,
}

enum Opened {
    Store(Box<ThroughStore>),
    Location(Repository),
}

/// Reads the files of backups through the admin API.
struct ThroughStore {
    api: Api,
    /// Why a request failed, with its exit code.
    failure: Mutex<Option<ClientError>>,
}

impl Source {
    fn open(self, context: &Context) -> Result<Opened, ClientError> {
        if self.source.starts_with(['/', '.']) || self.source.contains("://") {
            return open_location(&self.source, self.s3, context).map(Opened::Location);
        }
        Ok(Opened::Store(Box::new(ThroughStore {
            api: context.api(&self.source)?,
            failure: Mutex::default(),
        })))
    }
}

/// A folder of this machine, or an S3 location.
pub(super) fn open_location(
    text: &str,
    s3: S3Args,
    context: &Context,
) -> Result<Repository, ClientError> {
    let text = if text.contains("://") {
        text.to_owned()
    } else {
        let path = std::fs::canonicalize(text).map_err(|error| ClientError::local(text, error))?;
        path.display().to_string()
    };
    let authorities = lakeport_http::read_authorities(context.trust.ca_file.as_deref())?;
    let location = Location::parse(&text, s3.read()?)?;
    Ok(Repository::open(&location, &authorities)?)
}

impl Opened {
    async fn list(&self) -> Result<Vec<api::Backup>, ClientError> {
        Ok(match self {
            Self::Store(store) => store.api.get(&api::LIST_BACKUPS, []).await?.backups,
            Self::Location(repository) => repository.list().await?.iter().map(Into::into).collect(),
        })
    }
}

#[async_trait]
impl Files for ThroughStore {
    async fn read(&self, id: &BackupId, part: Option<u64>) -> Result<Option<Bytes>, Error> {
        let id = id.to_string();
        let number = part.map(|number| number.to_string());
        let file = match &number {
            None => self.api.get(&api::GET_BACKUP_MANIFEST, [&id]).await,
            Some(number) => self.api.get(&api::GET_BACKUP_PART, [&id, number]).await,
        };
        let file = file.map_err(|error| Error::failed(self.failure.lock().insert(error)))?;
        let bytes = file.content.map(|text| STANDARD.decode(text).map(Bytes::from));
        bytes.transpose().map_err(Error::failed)
    }
}

pub(super) async fn list(source: Source, context: &Context) -> Result<(), ClientError> {
    let source = source.open(context)?;
    let backups = source.list().await?;
    if let Opened::Store(store) = &source {
        let status = store.api.get(&api::GET_BACKUP_STATUS, []).await?;
        for line in coverage_lines(&status).iter().filter(|_| !context.out.json) {
            context.out.note(line);
        }
        warn(&status, context);
    }
    for error in backups.iter().filter_map(|backup| backup.error.as_ref()) {
        context.out.warn(Advice::PartialResult, error);
    }
    let headings = ["ID", "CREATED", "OBJECTS", "SIZE", "KEY ID"];
    context.out.list("Backup", &backups, &headings, |backup| match backup.error {
        Some(_) => vec![backup.id.clone(), "unreadable".to_owned()],
        None => vec![
            backup.id.clone(),
            local(&backup.created_at),
            backup.objects.to_string(),
            human_bytes(backup.bytes),
            backup.key_id.clone(),
        ],
    })
}

pub(super) async fn verify(args: VerifyArgs, context: &Context) -> Result<(), ClientError> {
    let key = args.key.read()?;
    let source = args.source.open(context)?;
    let id = match args.id {
        Some(id) => Some(id),
        None => source.list().await?.pop().map(|newest| newest.id),
    };
    let id = BackupId::parse(&id.ok_or_else(|| Error::NotFound("there is no backup".to_owned()))?)?;
    let summary = match &source {
        Opened::Location(repository) => lakeport_backup::verify(repository, &id, &key).await?,
        Opened::Store(store) => {
            let verified = lakeport_backup::verify(store.as_ref(), &id, &key).await;
            verified.map_err(|error| store.failure.lock().take().unwrap_or_else(|| error.into()))?
        }
    };
    let objects = summary.objects;
    let size = human_bytes(summary.bytes);
    let text = format!("Backup {id} is complete and authentic: {objects} object versions, {size}.");
    let summary = Ok(summary);
    context.out.done("BackupVerified", &api::Backup::from(&Listed { id, summary }), &text)
}
