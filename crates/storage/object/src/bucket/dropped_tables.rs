//! What a bucket's recovery window knows of dropped tables.
//!
//! The files of a dropped table are deleted into the window, and an undrop restores them from there. The catalog records
//! the drop of an Iceberg table in control state. The drop of a Delta table is recorded in the window itself, by an object
//! that is deleted as soon as it is written (`docs/internals/formats/dropped-tables.md`).
//!
//! **Invariant:** during the undrop period of a drop, its bucket has a window, and nothing that was removed since expires.

use super::{BucketHandle, SettingsChange};
use crate::body::body_of;
use crate::delete::{DeleteItem, DeleteRequest};
use crate::engine::Engine;
use crate::error::Error;
use crate::list::ListObjects;
use crate::put::PutRequest;
use futures::future::BoxFuture;
use lakeport_kms::SourceEncryption;
use lakeport_metadata::control::Bucket;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::index::{Exemption, ObjectVersion};
use lakeport_types::{BucketName, ObjectKey, ReadView, TimestampMs};
use std::time::Duration;

/// The window of a bucket that would have none but for an undrop period. Users set whole seconds, so it is never theirs.
const LEAST_WINDOW_MS: u64 = 999;
/// How far the clock that dates a drop may be ahead of those that date the removals after it.
const SKEW_MS: u64 = 60_000;
/// The owner of the records of drops. No principal has this name, so clients can't forge one.
const OWNER: &str = "/lakeport";
/// The keys or rows that are read at a time.
const PAGE: u16 = 1_000;

/// The record of a Delta table's drop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeltaDrop {
    /// The table's folder, without a slash at either end.
    pub folder: String,
    /// The ID in the table's metadata.
    pub table_id: String,
    pub version: u64,
    /// The name of a file of that version in the table's log.
    pub log_file: String,
    /// The commit order of that file. While the bucket has it, the drop has not happened.
    pub log_order: u64,
    /// The undrop period at the time of the drop.
    pub period_ms: u64,
    /// The last moment at which the table was whole, by the bucket's clock. It is set when the record is read.
    pub at: TimestampMs,
}

impl DeltaDrop {
    /// The folder of a bucket that has these records.
    pub const RECORDS: &'static str = ".lakeport-dropped";

    /// The key of [`Self::log_file`].
    pub fn log_key(&self) -> String {
        format!("{}_delta_log/{}", prefix_of(&self.folder), self.log_file)
    }

    fn key(&self) -> String {
        format!("{}/{}{}", Self::RECORDS, prefix_of(&self.folder), self.table_id)
    }

    fn fields(&self) -> Vec<(String, String)> {
        vec![
            ("version".to_owned(), self.version.to_string()),
            ("log-file".to_owned(), self.log_file.clone()),
            ("log-order".to_owned(), self.log_order.to_string()),
            ("period-ms".to_owned(), self.period_ms.to_string()),
        ]
    }

    /// Returns `None` for the object that ends a record, which has no fields, and for one that a client wrote.
    fn parse(key: &str, record: &ObjectVersion) -> Option<Self> {
        if record.owner != OWNER {
            return None;
        }
        let field = |name: &str| {
            record.user_metadata.iter().find(|field| field.name == name).map(|field| &field.value)
        };
        let (folder, table_id) = key.strip_prefix(Self::RECORDS)?.rsplit_once('/')?;
        Some(Self {
            folder: folder.strip_prefix('/').unwrap_or(folder).to_owned(),
            table_id: table_id.to_owned(),
            version: field("version")?.parse().ok()?,
            log_file: field("log-file")?.clone(),
            log_order: field("log-order")?.parse().ok()?,
            period_ms: field("period-ms")?.parse().ok()?,
            at: TimestampMs(record.modified_ms),
        })
    }
}

fn prefix_of(folder: &str) -> String {
    if folder.is_empty() { String::new() } else { format!("{folder}/") }
}

fn with_removed(bucket: &BucketHandle) -> BucketHandle {
    bucket.clone().with_view(ReadView::Newest { removed_after: TimestampMs(0) })
}

impl Engine {
    /// Gives a bucket that has no window the least one, for a drop with an undrop period. A drop calls this before and after
    /// it is recorded: the second call makes the expiry job fail if it is about to end that window.
    pub fn open_window_for_drop<'a>(
        &'a self,
        bucket: &'a BucketHandle,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let settings = self.bucket_settings(bucket).await?;
            if settings.recovery_period_ms > LEAST_WINDOW_MS {
                return Ok(());
            }
            let change = SettingsChange::RecoveryWindow(LEAST_WINDOW_MS);
            match self.set_bucket_settings(bucket, settings.revision, change).await {
                // Another drop or the bucket's owner was first.
                Err(_) if self.bucket_settings(bucket).await?.recovery_period_ms > 0 => Ok(()),
                result => result,
            }
        })
    }

    /// Makes sure that a bucket has a window if any of its dropped tables is within its undrop period. The server calls this
    /// before it deletes files there, because drops that an earlier release recorded have opened no window.
    pub fn keep_dropped_tables<'a>(
        &'a self,
        bucket: &'a BucketHandle,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let now = self.metadata().clock().running_time();
            if bucket.settings.recovery_period_ms == 0
                && self.first_held_drop(bucket, u64::MAX, now).await?.is_some()
            {
                self.open_window_for_drop(bucket).await?;
            }
            Ok(())
        })
    }

    /// Returns the window that a bucket gets when its owner asks for `period`.
    pub(crate) async fn window_for_dropped_tables(
        &self,
        bucket: &BucketHandle,
        period: Duration,
    ) -> Result<Duration, Error> {
        let now = self.metadata().clock().running_time();
        let is_held =
            period.is_zero() && self.first_held_drop(bucket, u64::MAX, now).await?.is_some();
        Ok(if is_held { Duration::from_millis(LEAST_WINDOW_MS) } else { period })
    }

    /// Returns up to when a bucket's removals may expire, which is `through_ms` unless an undrop period needs them. Ends the
    /// least window once none does.
    pub(crate) async fn spare_dropped_tables(
        &self,
        bucket: &Bucket,
        through_ms: u64,
        now: TimestampMs,
    ) -> Result<u64, Error> {
        let name = BucketName::new(bucket.name.as_str()).ok().filter(|_| bucket.is_visible());
        let Some(name) = name else {
            return Ok(through_ms);
        };
        let handle = self.bucket(&name).await?;
        let settings = self.bucket_settings(&handle).await?;
        let by_ms = through_ms.saturating_add(SKEW_MS);
        if let Some(dropped_ms) = self.first_held_drop(&handle, by_ms, now).await? {
            return Ok(through_ms.min(dropped_ms.saturating_sub(SKEW_MS)));
        }
        if settings.recovery_period_ms == LEAST_WINDOW_MS {
            let off = SettingsChange::RecoveryWindow(0);
            // A standby leaves this to its primary, and a drop may have changed the revision.
            if let Err(error) = self.set_bucket_settings(&handle, settings.revision, off).await {
                tracing::debug!(%error, bucket = bucket.name, "a window for dropped tables stays");
            }
        }
        Ok(through_ms)
    }

    /// Returns the time of the earliest drop up to `by_ms` whose undrop period has not ended.
    async fn first_held_drop(
        &self,
        bucket: &BucketHandle,
        by_ms: u64,
        now: TimestampMs,
    ) -> Result<Option<u64>, Error> {
        let view = self.metadata().control(Freshness::Linearizable).await?;
        let iceberg = view.first_held_drop(bucket.name.as_str(), now);
        let mut first = iceberg.map_err(MetadataError::from)?.filter(|ms| *ms <= by_ms);
        drop(view);
        let removed = with_removed(bucket);
        let mut list = ListObjects::new(&removed, format!("{}/", DeltaDrop::RECORDS), PAGE.into());
        loop {
            let page = self.list_objects(&list).await?;
            for object in page.objects {
                if object.modified.0 <= first.unwrap_or(by_ms)
                    && let Some(record) = self.delta_drop(&removed, &object.key).await?
                    && now.0 < record.at.0.saturating_add(record.period_ms)
                {
                    first = Some(record.at.0);
                }
            }
            match page.next_after {
                Some(after) => list.after = after,
                None => return Ok(first),
            }
        }
    }

    async fn delta_drop(
        &self,
        removed: &BucketHandle,
        key: &str,
    ) -> Result<Option<DeltaDrop>, Error> {
        match self.recovery_record(removed, key).await {
            Ok(record) => Ok(DeltaDrop::parse(key, &record)),
            Err(Error::NoSuchKey { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the latest `n_max` records of Delta drops in or below a folder, the latest first, and whether there may be more.
    pub fn delta_drops<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        folder: &'a str,
        n_max: usize,
    ) -> BoxFuture<'a, Result<(Vec<DeltaDrop>, bool), Error>> {
        Box::pin(async move {
            let removed = with_removed(bucket);
            let prefix = format!("{}/{}", DeltaDrop::RECORDS, prefix_of(folder));
            let mut list = ListObjects::new(&removed, prefix, PAGE.into());
            let mut latest = Vec::new();
            let mut is_truncated = false;
            loop {
                let page = self.list_objects(&list).await?;
                latest.extend(page.objects);
                latest.sort_by_key(|object| std::cmp::Reverse(object.modified));
                is_truncated |= latest.len() > n_max;
                latest.truncate(n_max);
                match page.next_after {
                    Some(after) => list.after = after,
                    None => break,
                }
            }
            let mut records = Vec::new();
            for object in latest {
                records.extend(self.delta_drop(&removed, &object.key).await?);
            }
            Ok((records, is_truncated))
        })
    }

    /// Records that a Delta table is about to be dropped, and returns the time of the record.
    pub fn record_delta_drop<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        record: &'a DeltaDrop,
    ) -> BoxFuture<'a, Result<TimestampMs, Error>> {
        Box::pin(async move {
            if record.period_ms > 0 {
                self.open_window_for_drop(bucket).await?;
            }
            let at = self.write_removed(bucket, record.key(), record.fields()).await?;
            if record.period_ms > 0 {
                self.open_window_for_drop(bucket).await?;
            }
            // A file that is deleted in the record's millisecond would count as deleted before.
            tokio::time::sleep(Duration::from_millis(2)).await;
            Ok(at)
        })
    }

    /// Ends the record of a Delta table's drop, and with it the undrop period.
    pub fn end_delta_drop<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        record: &'a DeltaDrop,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(
            async move { self.write_removed(bucket, record.key(), Vec::new()).await.map(drop) },
        )
    }

    /// Writes an empty object and deletes it, so that only the window has it.
    async fn write_removed(
        &self,
        bucket: &BucketHandle,
        key: String,
        fields: Vec<(String, String)>,
    ) -> Result<TimestampMs, Error> {
        let too_long = |_| Error::InvalidRequest { what: "the table's folder is too long" };
        let key = ObjectKey::new(key).map_err(too_long)?;
        let source = SourceEncryption::default();
        let mut put = PutRequest::new(bucket, key.clone(), OWNER, Some(0));
        put.meta.encryption = self.bookkeeping_encryption(bucket, key.as_str(), &source).await?;
        put.meta.user_metadata = fields;
        let written = self.put_exempt(put, body_of(""), Exemption::Bookkeeping).await?;
        let version = Some(written.version_id).filter(|id| !id.is_empty());
        let item = DeleteItem::new(key, version);
        self.delete(&DeleteRequest { bucket, item, owner: OWNER.to_owned(), retry: None }).await?;
        Ok(written.modified)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_proto::index::Header;

    /// Records that a released version wrote must stay readable.
    #[test]
    fn golden() {
        let fields =
            [("version", "3"), ("log-file", "3.json"), ("log-order", "9"), ("period-ms", "60")];
        let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let stored = ObjectVersion {
            modified_ms: 7,
            owner: "/lakeport".to_owned(),
            user_metadata: fields.clone().map(|(name, value)| Header { name, value }).into(),
            ..ObjectVersion::default()
        };
        for (key, folder) in [(".lakeport-dropped/a/b/id", "a/b"), (".lakeport-dropped/id", "")] {
            let record = DeltaDrop::parse(key, &stored).unwrap();
            let expected = DeltaDrop {
                folder: folder.to_owned(),
                table_id: "id".to_owned(),
                version: 3,
                log_file: "3.json".to_owned(),
                log_order: 9,
                period_ms: 60,
                at: TimestampMs(7),
            };
            assert_eq!(record, expected);
            assert_eq!((record.key().as_str(), record.fields()), (key, fields.to_vec()));
            let forged = ObjectVersion { owner: "anna".to_owned(), ..stored.clone() };
            assert_eq!(DeltaDrop::parse(key, &forged), None);
        }
    }
}
