//! Compares a mirrored Delta table with its source, by the table's id and its latest version.

use super::Standing;
use crate::migrate::plan::Bucket;
use crate::migrate::{Migration, optional};
use lakeport_client::ClientError;
use lakeport_client::s3::{RemoteTables, Request, S3};
use lakeport_s3_format::import::MIRROR_MARK;
use lakeport_table_read::{At, Error, Settings, TableReader, TableRef, commit_path};
use percent_encoding::percent_decode_str;
use reqwest::Method;
use reqwest::header::HeaderMap;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use url::Url;

/// The readers of both stores.
pub(super) struct Logs {
    source: Arc<TableReader>,
    target: Arc<TableReader>,
}

struct Latest {
    id: String,
    version: u64,
}

/// Returns `None` if there is no table.
async fn latest(reader: &TableReader, table: &TableRef) -> Result<Option<Latest>, ClientError> {
    match reader.open(table, At::Latest).await {
        Ok(found) => Ok(Some(Latest { id: found.metadata.id.clone(), version: found.version })),
        Err(Error::NotATable { .. }) => Ok(None),
        Err(error) => {
            Err(ClientError::job_failed(format!("reading the log of {table}"), error.to_string()))
        }
    }
}

async fn head(s3: &S3, table: &TableRef, version: u64) -> Result<Option<HeaderMap>, ClientError> {
    let path = format!("{}/{}", table.bucket, table.key(&commit_path(version)));
    let response = optional(s3.send(&Request::new(Method::HEAD, &path)).await)?;
    Ok(response.map(|found| found.headers().clone()))
}

impl Logs {
    pub(super) fn new(run: &Migration) -> Result<Self, ClientError> {
        let open = |s3: &S3| {
            let tables = Arc::new(RemoteTables::of(s3.clone()));
            TableReader::new(tables, Settings::default(), tokio::runtime::Handle::current())
                .map_err(|error| ClientError::local("the reader of Delta logs", error))
        };
        Ok(Self { source: open(&run.source.s3)?, target: open(&run.target.s3)? })
    }

    pub(super) async fn compare(
        &self,
        run: &Migration,
        source: &TableRef,
        copy: &TableRef,
    ) -> Result<Standing, ClientError> {
        let (theirs, ours) =
            futures::try_join!(latest(&self.source, source), latest(&self.target, copy))?;
        let Some(ours) = ours else {
            return Ok(Standing::Behind("its first copy is incomplete".to_owned()));
        };
        let Some(Latest { version, .. }) = theirs.filter(|theirs| theirs.id == ours.id) else {
            return Ok(if source == copy { Standing::Occupied } else { Standing::Unrelated });
        };
        if ours.version < version {
            let why = format!("it is at version {}, and MinIO at {version}", ours.version);
            return Ok(Standing::Behind(why));
        }
        // Writers may have switched to the copy while others still wrote to MinIO.
        if let Some(commit) = head(&run.target.s3, copy, version).await?
            && !commit.contains_key(MIRROR_MARK)
            && let Some(wanted) = head(&run.source.s3, source, version).await?
            && wanted.get("etag") != commit.get("etag")
        {
            return Ok(Standing::Behind(format!("its version {version} is not that of MinIO")));
        }
        Ok(Standing::Current)
    }
}

/// Finds the sources of mirrors among MinIO's tables.
pub(super) struct Finder<'a> {
    logs: &'a Logs,
    /// The Delta tables that are migrated as objects.
    tables: Vec<TableRef>,
    /// The ids of those that were read, by their index.
    ids: RefCell<HashMap<usize, Option<String>>>,
}

impl<'a> Finder<'a> {
    pub(super) fn new(logs: &'a Logs, buckets: &[Bucket]) -> Self {
        let tables = buckets.iter().flat_map(|bucket| {
            let folders = bucket.inventory.delta_tables.iter();
            folders.map(|folder| TableRef::new(&bucket.listing.bucket, folder))
        });
        Self { logs, tables: tables.collect(), ids: RefCell::default() }
    }

    /// Finds the table with the id of `copy`: at the path of the URL that its mirror has reported, or else anywhere.
    pub(super) async fn source_of(
        &self,
        copy: &TableRef,
        reported: Option<&String>,
    ) -> Result<Option<TableRef>, ClientError> {
        let Some(Latest { id, .. }) = latest(&self.logs.target, copy).await? else {
            return Ok(None);
        };
        if let Some(source) = reported.and_then(|url| location_in(url)) {
            let theirs = latest(&self.logs.source, &source).await?;
            return Ok(theirs.is_some_and(|theirs| theirs.id == id).then_some(source));
        }
        let mut candidates: Vec<_> = self.tables.iter().enumerate().collect();
        candidates.sort_by_cached_key(|(_, table)| {
            let levels = table.prefix.rsplit('/').zip(copy.prefix.rsplit('/'));
            std::cmp::Reverse(levels.take_while(|(theirs, ours)| theirs == ours).count())
        });
        let mut failure = None;
        for (at, table) in candidates {
            if !self.ids.borrow().contains_key(&at) {
                match latest(&self.logs.source, table).await {
                    Ok(found) => drop(self.ids.borrow_mut().insert(at, found.map(|one| one.id))),
                    Err(error) => failure = Some(error),
                }
            }
            if self.ids.borrow().get(&at).is_some_and(|found| found.as_ref() == Some(&id)) {
                return Ok(Some(table.clone()));
            }
        }
        failure.map_or(Ok(None), Err)
    }
}

fn location_in(url: &str) -> Option<TableRef> {
    let url = Url::parse(url).ok()?;
    let path = percent_decode_str(url.path().strip_prefix('/')?).decode_utf8().ok()?;
    let (bucket, prefix) = path.split_once('/').unwrap_or((&path, ""));
    Some(TableRef::new(bucket, prefix))
}
