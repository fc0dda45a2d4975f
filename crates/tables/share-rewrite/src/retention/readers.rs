//! What a recipient's grant and its downloads mean for retention.

use super::not_now;
use crate::iceberg::SnapshotChain;
use crate::reads::Reader;
use crate::rewriter::Rewriter;
use crate::rules::ResolvedTable;
use lakeport_gateway::Grant;
use lakeport_metadata::control::{ControlView, ReadError, SharedTable, TableSource};
use lakeport_object::ReadView;
use lakeport_table_read::{At, CatalogTable, Error};
use lakeport_types::{ErrorClass, HasClass, TimestampMs};

/// A scan reads the manifest list of the current snapshot within this time after its load.
const SCAN_PLANNED_WITHIN_MS: i64 = 60_000;

/// When the recipient of a URL or of credentials got its share.
pub(crate) fn granted_at(view: &ControlView, grant: &Grant) -> Result<TimestampMs, Error> {
    let Some(token) = view.token(grant.token_id)? else {
        return Ok(TimestampMs(u64::MAX));
    };
    Ok(TimestampMs(view.granted_ms(token.recipient, grant.share_id)?.unwrap_or(u64::MAX)))
}

fn reader_of(view: &ControlView, grant: &Grant) -> Result<Option<Reader>, Error> {
    let Some(token) = view.token(grant.token_id)? else { return Ok(None) };
    Ok(Some(Reader::find(view, grant.share_id, token.recipient)?.of_streams()))
}

impl ResolvedTable {
    /// Hides the files that were deleted before a reader's grant. The versions of a pinned or delayed table may need
    /// them, so there each download is checked instead.
    pub fn limit_to_grant(&mut self, view: &ControlView, reader: Reader) -> Result<(), ReadError> {
        if !self.rules.promised.is_empty() && !self.is_held_back() {
            let granted_ms = view.granted_ms(reader.recipient, reader.share)?.unwrap_or(u64::MAX);
            // Nothing that old is retained, and recipients without a limit share their cached versions.
            let is_recent =
                granted_ms.saturating_add(view.history_window_ms()) > view.clock().running_time().0;
            self.rules.promised.deleted_after_ms = if is_recent { granted_ms } else { 0 };
        }
        Ok(())
    }
}

impl Rewriter {
    /// Manifests still name erased files and those from before a grant, so only a download shows that a reader has to reload.
    pub(super) async fn note_missing_file(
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
                .find_object(ReadView::WITH_RETAINED, table.source.bucket(), key)
                .await?
                .is_none()
        {
            return self.drop_erased_links(table, reader).await;
        }
        let granted = granted_at(view, grant)?;
        Box::pin(self.drop_unreadable_links(view, table, reader, granted, bucket, key)).await
    }

    /// Refuses the download of a past manifest or manifest list that has an overwritten file. The download of that file itself does not
    /// tell which snapshot is read.
    pub(super) async fn check_manifest(
        &self,
        view: &ControlView,
        table: &SharedTable,
        key: &str,
    ) -> Result<(), lakeport_object::Error> {
        let is_manifest = key.ends_with(".avro") && key.contains("/metadata/");
        let (TableSource::Uniform(source), true) = (&table.source, is_manifest) else {
            return Ok(());
        };
        if !SnapshotChain::has_own_snapshots(view, table) {
            return Ok(());
        }
        let check = async {
            let Some(found) = CatalogTable::find_published(view, source)? else {
                return Ok(false);
            };
            let head = self.head(view, table).await?;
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
    pub(super) async fn note_download(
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
            && SnapshotChain::has_own_snapshots(view, table)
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
                self.update_reader(table, reader, |row| row.chain_read_ms = now_ms).await?;
            }
        }
        Ok(())
    }
}
