//! Finds the tables whose latest version can't be read: first those of the catalog, then the other Delta tables in buckets.
//! It reads logs and manifests, but no data files.

use super::Backups;
use super::check::{CHECKS_AT_ONCE, Condition};
use super::state::internal;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join_all;
use lakeport_admin::AdminError;
use lakeport_admin_api::{ObjectCheckPage, TableProblem};
use lakeport_metadata::control::entry_path;
use lakeport_metadata::index::log_of_file;
use lakeport_metadata::ranges::set_home;
use lakeport_object::{BucketHandle, ListObjects};
use lakeport_proto::control::EntryKind;
use lakeport_proto::index::{PartsOfRange, answer, body, part, query};
use lakeport_table_read::{Error as TableError, ReadOnlyStore, StoreError, TableRef};
use lakeport_table_write::restore::{DeltaState, Failure, PastFiles};
use lakeport_types::{BucketName, ErrorClass, HasClass};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Begins the cursors of this part of a check. No bucket name begins with it.
pub(super) const TABLES_CURSOR: &str = "~tables/";

/// A page ends after the step that reaches this, which is well within the timeouts of load balancers.
const PAGE_TIME: Duration = Duration::from_secs(10);
const KEYS_PER_LISTING: u32 = 1_000;
/// The file names of a table that are held in memory. A larger table is read again for the next ones.
const FILES_PER_STEP: usize = 100_000;
/// The largest metadata file or manifest, which is held in memory.
const METADATA_BYTES_MAX: u64 = 256 << 20;
/// Readings of a table that each find another problem, because its files are being replaced.
const READINGS_MAX: usize = 5;

#[derive(Default, Serialize, Deserialize)]
struct Cursor {
    /// The least position in the catalog that is still to check.
    entry: Vec<u8>,
    /// After the catalog: the bucket that is searched for Delta logs, and the last key that is done.
    bucket: Option<String>,
    key: String,
    /// A table that is partly checked, and the last of its files that is done.
    partial: Option<(String, String)>,
}

struct Table {
    bucket: String,
    /// With its bucket or warehouse.
    name: String,
    source: Source,
}

enum Source {
    /// Its position in the catalog.
    Iceberg(Vec<u8>),
    Delta(TableRef),
}

#[derive(PartialEq)]
enum Finding {
    Valid,
    /// It is valid as far as it was checked.
    Unfinished,
    Dropped,
    Invalid(String),
    Unknown(String),
}

impl Backups {
    pub(super) async fn check_tables(&self, cursor: &str) -> Result<ObjectCheckPage, AdminError> {
        let parsed = match cursor {
            "" => Some(Cursor::default()),
            _ => hex::decode(cursor).ok().and_then(|json| serde_json::from_slice(&json).ok()),
        };
        let invalid =
            || AdminError::new(ErrorClass::InvalidInput, "InvalidArgument", "invalid cursor");
        let mut cursor = parsed.ok_or_else(invalid)?;
        let mut page = ObjectCheckPage::default();
        let started = Instant::now();
        while started.elapsed() < PAGE_TIME {
            let has_more = match cursor.bucket.clone() {
                None => self.step_in_catalog(&mut cursor, &mut page).await?,
                Some(name) => self.step_in_bucket(&name, &mut cursor, &mut page).await?,
            };
            if !has_more {
                let next = self.view().await?.buckets("", cursor.bucket.as_deref(), 1)?.pop();
                let Some(next) = next else {
                    return Ok(ObjectCheckPage { tables_complete: true, ..page });
                };
                cursor = Cursor { bucket: Some(next.name), ..Cursor::default() };
            }
        }
        let json = serde_json::to_vec(&cursor).map_err(|error| internal(error.to_string()))?;
        page.cursor = Some(format!("{TABLES_CURSOR}{}", hex::encode(json)));
        Ok(page)
    }

    /// Returns `false` at the end of the catalog.
    async fn step_in_catalog(
        &self,
        cursor: &mut Cursor,
        page: &mut ObjectCheckPage,
    ) -> Result<bool, AdminError> {
        let view = self.view().await?;
        let Some((position, row)) = view.entry_from(&cursor.entry)? else {
            return Ok(false);
        };
        let location = row.facts.as_ref().map_or("", |facts| &facts.location);
        let path = location.trim_start_matches("s3://");
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let next = [&position[..], &[0]].concat();
        let (warehouse, source) = if row.kind() == EntryKind::EntryDelta {
            let (warehouse, _) = view.delta_entry_at(location)?.unwrap_or_default();
            (warehouse.name, Source::Delta(TableRef::new(bucket, prefix)))
        } else {
            (bucket.to_owned(), Source::Iceberg(position))
        };
        drop(view);
        let table = Table { bucket: bucket.to_owned(), name: entry_path(&warehouse, &row), source };
        if self.check_table(table, cursor, page).await {
            cursor.entry = next;
        }
        Ok(true)
    }

    /// Returns `false` at the end of the bucket.
    async fn step_in_bucket(
        &self,
        name: &str,
        cursor: &mut Cursor,
        page: &mut ObjectCheckPage,
    ) -> Result<bool, AdminError> {
        let Some(bucket) = BucketName::new(name).ok().filter(|_| !BucketName::is_internal(name))
        else {
            return Ok(false);
        };
        let listing = async {
            let bucket = self.engine.bucket(&bucket).await?;
            let mut request = ListObjects::new(&bucket, String::new(), KEYS_PER_LISTING);
            request.after.clone_from(&cursor.key);
            self.engine.list_objects(&request).await
        };
        let listed = match listing.await {
            Err(error) if error.class() == ErrorClass::NotFound => return Ok(false),
            listed => listed?,
        };
        let Some(log) = listed.objects.iter().find_map(|object| log_of_file(&object.key)) else {
            cursor.key = listed.next_after.unwrap_or_default();
            return Ok(!cursor.key.is_empty());
        };
        let folder = TableRef::new(name, log.strip_suffix("_delta_log/").unwrap_or_default());
        let is_checked = self.is_registered(&folder).await?;
        let table = Table {
            bucket: name.to_owned(),
            name: folder.to_string(),
            source: Source::Delta(folder),
        };
        if is_checked || self.check_table(table, cursor, page).await {
            cursor.key = format!("{log}{}", char::MAX);
        }
        Ok(true)
    }

    /// Whether an entry of the catalog has exactly this folder.
    async fn is_registered(&self, folder: &TableRef) -> Result<bool, AdminError> {
        let url = format!("s3://{}/{}", folder.bucket, folder.prefix);
        let found = self.view().await?.delta_entry_at(&url)?.and_then(|(_, row)| row.facts);
        Ok(found
            .is_some_and(|facts| facts.location.trim_end_matches('/') == url.trim_end_matches('/')))
    }

    /// Checks the next files of a table, and returns whether it is done. A writer may delete the files of the version
    /// that was just read, so a problem counts only if the next reading finds it too.
    async fn check_table(
        &self,
        table: Table,
        cursor: &mut Cursor,
        page: &mut ObjectCheckPage,
    ) -> bool {
        let partial = cursor.partial.take().filter(|(name, _)| *name == table.name);
        let mut after = partial.unwrap_or_default().1;
        let mut finding =
            Finding::Unknown("its files were replaced during each reading".to_owned());
        let mut previous = None;
        for _ in 0..READINGS_MAX {
            let found = Box::pin(self.read_table(&table, &mut after)).await;
            let found =
                found.unwrap_or_else(|error| Finding::Unknown(error.body().message.clone()));
            if !matches!(found, Finding::Invalid(_) | Finding::Unknown(_))
                || previous.as_ref() == Some(&found)
            {
                finding = found;
                break;
            }
            previous = Some(found);
        }
        let format = match table.source {
            Source::Iceberg(_) => "iceberg",
            Source::Delta(_) => "delta",
        };
        let describe = |problem| TableProblem {
            table: table.name.clone(),
            format: format.to_owned(),
            problem,
        };
        match finding {
            Finding::Unfinished => {
                cursor.partial = Some((table.name.clone(), after));
                return false;
            }
            Finding::Dropped => return true,
            Finding::Valid => {}
            Finding::Invalid(why) => page.invalid_tables.push(describe(why)),
            Finding::Unknown(why) => page.unchecked_tables.push(describe(why)),
        }
        page.tables += 1;
        true
    }

    /// Checks the files of the latest version in key order, and moves `after` past those that are there.
    async fn read_table(&self, table: &Table, after: &mut String) -> Result<Finding, AdminError> {
        let files = Files {
            store: self.catalog.table_reader().table_store().clone(),
            bucket: table.bucket.clone(),
            after: after.clone(),
            keys: Mutex::default(),
            is_inconclusive: AtomicBool::new(false),
        };
        if let Some(finding) = self.collect_files(&table.source, &files).await? {
            return Ok(finding);
        }
        let name = BucketName::new(&table.bucket).map_err(|error| internal(error.to_string()))?;
        let bucket = self.engine.bucket(&name).await?;
        let keys = Vec::from_iter(files.keys.into_inner());
        let started = Instant::now();
        for keys in keys.chunks(CHECKS_AT_ONCE) {
            if started.elapsed() >= PAGE_TIME {
                return Ok(Finding::Unfinished);
            }
            let checks: Vec<_> = keys.iter().map(|key| self.file_problem(&bucket, key)).collect();
            let problems = try_join_all(checks).await?;
            for (key, problem) in keys.iter().zip(problems) {
                if let Some(problem) = problem {
                    return Ok(Finding::Invalid(format!("its file '{key}' is {problem}")));
                }
                after.clone_from(key);
            }
        }
        Ok(if keys.len() < FILES_PER_STEP { Finding::Valid } else { Finding::Unfinished })
    }

    /// Returns a finding if the table's metadata can't be read to its end.
    async fn collect_files(
        &self,
        source: &Source,
        files: &Files,
    ) -> Result<Option<Finding>, AdminError> {
        match source {
            Source::Iceberg(position) => {
                let entry = self.view().await?.entry_from(position)?;
                let Some((_, row)) = entry.filter(|(found, _)| found == position) else {
                    return Ok(Some(Finding::Dropped));
                };
                let failure = self.catalog.require_files(files, &row).await.err();
                Ok(failure.map(|error| {
                    if files.is_inconclusive.load(Ordering::Relaxed) {
                        Finding::Unknown(error.to_string())
                    } else {
                        Finding::Invalid(error.to_string())
                    }
                }))
            }
            Source::Delta(table) => {
                let failure = match DeltaState::open(self.catalog.table_reader(), table).await {
                    Ok(state) => state.require_files(files).await.err(),
                    Err(error) => Some(error.into()),
                };
                let is_registered = failure.is_some() && self.is_registered(table).await?;
                Ok(failure.map(|error| match error.downcast_ref::<TableError>() {
                    Some(TableError::NotATable { .. }) if is_registered => {
                        Finding::Invalid(format!("there is no Delta log in {table}"))
                    }
                    Some(TableError::NotATable { .. }) => Finding::Dropped,
                    Some(TableError::InvalidLog { .. }) => Finding::Invalid(error.to_string()),
                    Some(TableError::Store(cause)) if is_gone(cause) => {
                        Finding::Invalid(error.to_string())
                    }
                    _ => Finding::Unknown(error.to_string()),
                }))
            }
        }
    }

    /// `missing` if there is no such object, and `lost` if its shards are gone.
    async fn file_problem(
        &self,
        bucket: &BucketHandle,
        key: &str,
    ) -> Result<Option<&'static str>, AdminError> {
        use lakeport_object::Error::{IsDeleteMarker, NoSuchKey};
        let record = match self.engine.recovery_record(bucket, key).await {
            Err(NoSuchKey { .. } | IsDeleteMarker { .. }) => return Ok(Some("missing")),
            record => record?,
        };
        let mut writes = Vec::new();
        match record.body.and_then(|body| body.kind) {
            Some(body::Kind::Striped(write)) => writes.push(write),
            Some(body::Kind::Multipart(set)) => {
                let client = self.node.client();
                let mut next = Some(0);
                while let Some(start) = next {
                    let ask = query::Kind::PartsOfRange(PartsOfRange {
                        bucket_id: bucket.id.0,
                        upload_id: set.upload_id.clone(),
                        start,
                        end: u64::MAX,
                        ..PartsOfRange::default()
                    });
                    let answer::Kind::Parts(page) =
                        client.query_index(set_home(&set, bucket.group), ask).await?
                    else {
                        return Ok(Some("missing"));
                    };
                    next = page
                        .parts
                        .last()
                        .filter(|_| page.truncated)
                        .map(|last| last.start + last.size);
                    for part in page.parts {
                        if let Some(part::Body::Striped(write)) = part.body {
                            writes.push(write);
                        }
                    }
                }
            }
            _ => {}
        }
        for write in writes {
            if self.condition(key, write).await? == Condition::Lost {
                return Ok(Some("lost"));
            }
        }
        Ok(None)
    }
}

fn is_gone(error: &StoreError) -> bool {
    matches!(error, StoreError::NotFound { .. } | StoreError::Damaged { .. })
}

/// The present files of a bucket. It collects the first keys after `after` that a table requires.
struct Files {
    store: ReadOnlyStore,
    bucket: String,
    after: String,
    keys: Mutex<BTreeSet<String>>,
    /// Whether a read failed for a reason that says nothing about the table.
    is_inconclusive: AtomicBool,
}

#[async_trait]
impl PastFiles for Files {
    fn at_ms(&self) -> u64 {
        u64::MAX
    }

    async fn exists(&self, key: &str, _: u64) -> Result<bool, Failure> {
        match self.store.head(&self.bucket, key).await {
            Err(StoreError::NotFound { .. }) => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    async fn read(&self, key: &str, _: u64) -> Result<Bytes, Failure> {
        let read = self.store.read_all(&self.bucket, key, METADATA_BYTES_MAX).await;
        self.is_inconclusive
            .fetch_or(read.as_ref().is_err_and(|error| !is_gone(error)), Ordering::Relaxed);
        Ok(read?)
    }

    /// No earlier metadata file may stand in for the present one.
    async fn metadata_before(&self, _: &str) -> Result<Option<(String, u64)>, Failure> {
        Ok(None)
    }

    async fn require(&self, required: Vec<String>) -> Result<(), Failure> {
        let mut keys = self.keys.lock();
        for key in required.into_iter().filter(|key| *key > self.after) {
            keys.insert(key);
            if keys.len() > FILES_PER_STEP {
                keys.pop_last();
            }
        }
        Ok(())
    }
}
