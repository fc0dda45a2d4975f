//! Decides which retained files a recipient's grant opens, and records what its downloads reveal.

use crate::published::delayed_until;
use crate::reads::{Reader, Reads};
use crate::retention::chains::{Chains, has_own_snapshots};
use crate::retention::error::not_now;
use crate::retention::needs::PromisedFiles;
use crate::versions::Versions;
use async_trait::async_trait;
use lakeport_gateway::{CONVERTED_FOLDER, Grant, RetainedFiles};
use lakeport_metadata::control::{ControlView, SharedTable, TableSource};
use lakeport_object::{ObjectInfo, ReadView};
use lakeport_table_read::{
    At, Error, LogLife, ObjectFacts, PublishedFiles, StoreError, TableReader,
};
use lakeport_table_store::CatalogTable;
use lakeport_types::{ErrorClass, HasClass, TimestampMs};
use std::sync::Arc;

/// No object has this commit order.
const NO_OBJECT: u64 = u64::MAX;

/// A scan reads the manifest list of the current snapshot within this time after its load.
const SCAN_PLANNED_WITHIN_MS: i64 = 60_000;

/// When the recipient of a URL or of credentials got its share.
pub fn granted_at(view: &ControlView, grant: &Grant) -> Result<TimestampMs, Error> {
    let Some(token) = view.token(grant.token_id)? else {
        return Ok(TimestampMs(u64::MAX));
    };
    Ok(TimestampMs(view.granted_ms(token.recipient, grant.share_id)?.unwrap_or(u64::MAX)))
}

fn reader_of(view: &ControlView, grant: &Grant) -> Result<Option<Reader>, Error> {
    let Some(token) = view.token(grant.token_id)? else { return Ok(None) };
    Ok(Some(Reader::find(view, grant.share_id, token.recipient)?.of_streams()))
}

/// An object that may be the published one of its key.
struct Candidate {
    order: u64,
    written: TimestampMs,
    /// Whether its key is known to have had no other object.
    is_first: bool,
}

impl Candidate {
    fn of_live(key: &str, info: &ObjectInfo) -> Self {
        let is_first = PublishedFiles::is_first_object(key, &info.contents);
        Self { order: info.commit_order, written: info.modified, is_first }
    }

    fn of_found(found: &ObjectFacts) -> Self {
        Self { order: found.identity, written: found.modified, is_first: false }
    }
}

/// Tells the gateway which object a recipient gets under a key, and records what its downloads reveal.
pub(crate) struct RetainedDownloads {
    pub(crate) reader: Arc<TableReader>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) promised: Arc<PromisedFiles>,
    pub(crate) chains: Arc<Chains>,
}

impl RetainedDownloads {
    /// Manifests still name erased files and those from before a grant, so only a download shows that a reader has to reload.
    async fn note_missing_file(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        bucket: &str,
        key: &str,
    ) -> Result<(), Error> {
        let Some(reader) = reader_of(view, grant)? else { return Ok(()) };
        let is_own_file = matches!(table.source, TableSource::Uniform(_))
            && !table.is_filtered()
            && !key.contains("/metadata/");
        if is_own_file
            && table.timeline.erased_below > 0
            && self
                .versions
                .find_object(ReadView::WITH_RETAINED, table.source.bucket(), key)
                .await?
                .is_none()
        {
            return self.reads.drop_erased_links(table, reader).await;
        }
        let granted = granted_at(view, grant)?;
        Box::pin(self.chains.drop_unreadable_links(view, table, reader, granted, bucket, key)).await
    }

    /// Refuses the download of a past manifest or manifest list that has an overwritten file. The download of that file itself does not
    /// tell which snapshot is read.
    async fn check_manifest(
        &self,
        view: &ControlView,
        table: &SharedTable,
        key: &str,
    ) -> Result<(), lakeport_object::Error> {
        let is_manifest = key.ends_with(".avro") && key.contains("/metadata/");
        let (TableSource::Uniform(source), true) = (&table.source, is_manifest) else {
            return Ok(());
        };
        if !has_own_snapshots(view, table) {
            return Ok(());
        }
        let check = async {
            let Some(found) = CatalogTable::find_published(view, source)? else {
                return Ok(false);
            };
            let head = self.versions.head(view, table).await?;
            let latest = found.with_head(head.as_ref()).state(At::Latest)?;
            let is_list = key.contains("/snap-");
            self.reader.lists_overwritten(latest, head.as_deref(), key.to_owned(), is_list).await
        };
        match check.await {
            Ok(true) => {
                tracing::warn!(table = %table.name, key, "refused a manifest whose data file was overwritten");
                Err(lakeport_object::Error::InvalidRequest {
                    what: "a data file of this snapshot was overwritten under its name, so its rows are lost: read the \
                           current snapshot, and start streams after it",
                })
            }
            Err(error)
                if matches!(error.class(), ErrorClass::Unavailable | ErrorClass::Throttled) =>
            {
                Err(not_now(error))
            }
            // Whether a manifest is valid is for its client to decide.
            _ => Ok(()),
        }
    }

    /// Records that a recipient follows an Iceberg table, if it downloads the manifest list of an earlier snapshot.
    async fn note_download(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        key: &str,
    ) -> Result<(), Error> {
        let id = key
            .rsplit_once("/snap-")
            .and_then(|(_, name)| name.split('-').next()?.parse::<i64>().ok());
        if let (Some(id), TableSource::Uniform(source)) = (id, &table.source)
            && has_own_snapshots(view, table)
            && let Some(reader) = reader_of(view, grant)?
            && let Some(found) = CatalogTable::find(view, source)?
        {
            if reader.row(view, table)?.chain_read_ms > 0 {
                return Ok(());
            }
            let now_ms = view.clock().running_time().0;
            let first =
                found.committed_by(now_ms.cast_signed() - SCAN_PLANNED_WITHIN_MS)?.unwrap_or(0);
            if found.versions_from(first)?.iter().all(|row| row.snapshot_id != Some(id)) {
                self.reads.update_reader(table, reader, |row| row.chain_read_ms = now_ms).await?;
            }
        }
        Ok(())
    }

    /// Whether an object may be another than the published one.
    async fn may_be_unpublished(
        &self,
        view: &ControlView,
        table: &SharedTable,
        bucket: &str,
        key: &str,
        candidate: Candidate,
    ) -> Result<bool, Error> {
        let Candidate { order, written, is_first } = candidate;
        if let Some(pin) = &table.published {
            let files = PublishedFiles::of_pin(table.source.bucket(), pin, LogLife::default());
            return Ok(files
                .order_in(bucket)
                .map_or(written > files.time.to, |bound| order > bound));
        }
        let Some(until) = delayed_until(view, table) else {
            return Ok(false);
        };
        if written > until || is_first {
            return Ok(written > until);
        }
        let before =
            ReadView::UpTo { order: order.saturating_sub(1), removed_after: TimestampMs(0) };
        let earlier = self.versions.find_object(before, bucket, key).await?;
        Ok(earlier.is_some_and(|found| found.identity < order))
    }
}

#[async_trait]
impl RetainedFiles for RetainedDownloads {
    async fn promised_object(
        &self,
        view: &ControlView,
        table: &SharedTable,
        grant: &Grant,
        bucket: &str,
        key: &str,
        live: Option<&ObjectInfo>,
    ) -> Result<Option<u64>, lakeport_object::Error> {
        // The manifests of a Delta table are generated after its publication, and no version of its log has them.
        if live.is_some()
            && matches!(table.source, TableSource::Delta { .. })
            && key.ends_with(".avro")
            && key.split('/').any(|part| part == CONVERTED_FOLDER)
        {
            return Ok(None);
        }
        if let Err(error) = self.note_download(view, table, grant, key).await {
            tracing::warn!(%error, "failed to record a stream of a shared table");
        }
        self.check_manifest(view, table, key).await?;
        let find = async {
            if let Some(live) = live.map(|info| Candidate::of_live(key, info))
                && !self.may_be_unpublished(view, table, bucket, key, live).await?
            {
                return Ok(None);
            }
            // The catalog writes metadata for recipients after the publication.
            let is_promised = self
                .promised
                .is_promised(view, table, bucket, key, granted_at(view, grant)?)
                .await?;
            if !is_promised
                && (live.is_none() || [".json", ".avro"].iter().any(|end| key.ends_with(end)))
            {
                return Ok(None);
            }
            let last = self.versions.find_object(ReadView::WITH_RETAINED, bucket, key).await?;
            // Only a name that several files may have had is worth reading the log for.
            if let Some(last) = &last
                && self
                    .may_be_unpublished(view, table, bucket, key, Candidate::of_found(last))
                    .await?
                && let Some(files) =
                    self.versions.head(view, table).await?.and_then(|head| head.files.clone())
            {
                return match files.find(self.reader.table_store(), bucket, key).await {
                    // An erasure has replaced the published manifest by one without some bounds, which has its time.
                    Err(StoreError::NotFound { .. })
                        if key.rsplit('.').next() == Some("avro")
                            && last.modified <= files.time.to =>
                    {
                        Ok(None)
                    }
                    Err(StoreError::NotFound { .. }) => Ok(Some(NO_OBJECT)),
                    found => Ok(Some(found?.identity)),
                };
            }
            Ok::<_, Error>(last.map(|found| found.identity))
        };
        let found = find.await.map_err(not_now)?;
        if live.is_none()
            && found.is_none()
            && let Err(error) = self.note_missing_file(view, table, grant, bucket, key).await
        {
            tracing::warn!(%error, "failed to drop the unreadable snapshots of a shared table");
        }
        Ok(found)
    }
}
