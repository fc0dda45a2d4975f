//! Buckets on which control state and an index group disagree, because a recovery rolled one of them back.
//!
//! If control state lists a bucket as deleted, all its versions were deleted on request, so the group repeats that. If it
//! does not list the bucket at all, it may just as well have lost the creation, so only an erasure removes such an *orphan*.

use super::erase::erase_command;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::MAX_PAGE;
use futures::future::{BoxFuture, try_join_all};
use lakeport_metadata::control::Bucket;
use lakeport_metadata::index::{EVERY_BUCKET, IndexMachine};
use lakeport_metadata::ranges::RangeMap;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::control::ErasureRow;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::list_range::Kind as Listing;
use lakeport_proto::index::window_command::Kind;
use lakeport_proto::index::{
    self, BucketRow, KeySpan, LegalHold, ListedObject, MoveStepKind, Reason, Retained,
    TransferPhase, answer, outcome, query, range_command, range_query,
};
use lakeport_types::{BucketId, BucketName, IndexGroupId};

/// Versions removed at once: they share Raft entries, and don't fill the queue of the group.
const REMOVED_AT_ONCE: u32 = 64;

fn range(kind: range_command::Kind) -> Command {
    Command::Range(index::RangeCommand { kind: Some(kind) })
}

impl Engine {
    /// Repeats a bucket's deletion and its erasures in the groups that have lost them, and returns what it has erased.
    /// The other versions enter the recovery window.
    ///
    /// A standby can get a deleted bucket again, and its control state can lose that. So unless `is_forced`, a version
    /// from after the deletion fails this with [`Error::BucketNotEmpty`], before anything has changed.
    pub(super) fn repeat_deletion<'a>(
        &'a self,
        bucket: &'a Bucket,
        map: &'a RangeMap,
        is_forced: bool,
    ) -> BoxFuture<'a, Result<Retained, Error>> {
        Box::pin(async move {
            let mut behind = Vec::new();
            let mut erased = Retained::default();
            let Some(deleted) = &bucket.deleted else { return Ok(erased) };
            for &group in map.hosts() {
                if let Some(row) = self.home_row(bucket.id, group).await?
                    && !(row.sealed && row.is_deleted())
                {
                    let rows = Rows { engine: self, group, row, was_deleted: true };
                    if !is_forced {
                        rows.check_unchanged_since(deleted.deleted_ms).await?;
                    }
                    behind.push(rows);
                }
            }
            for rows in behind {
                // A standby must not claim to have the states that it has lost.
                if rows.session().await?.is_some() {
                    let all = index::WindowGap { from_ms: 0, to_ms: deleted.deleted_ms };
                    self.change_window(bucket.id, bucket.index_group, Kind::Gap(all)).await?;
                }
                // Its copy of the settings may be from before the window.
                if rows.group != bucket.index_group
                    && let Some(mut home) = self.home_row(bucket.id, bucket.index_group).await?
                {
                    home.window.get_or_insert_default().is_deleted = false;
                    rows.propose(range(range_command::Kind::SyncBucket(home))).await?;
                }
                rows.empty_and_seal().await?;
                let view = self.metadata().control(Freshness::Linearizable).await?;
                let offset = view.site().map_err(MetadataError::from)?.bucket_offset;
                for erasure in view.erasures(0).map_err(MetadataError::from)? {
                    if erasure.bucket == deleted.name
                        && let Some(erase) = erase_command(&erasure, bucket, offset)
                    {
                        erased += self.change_window(bucket.id, rows.group, erase).await?;
                    }
                }
                // Last, because it marks the group as done.
                let bucket_id = bucket.id.0;
                let kind = Some(Kind::Hide(index::Done {}));
                rows.propose(Command::Window(index::WindowCommand { bucket_id, kind })).await?;
                tracing::info!(bucket = deleted.name, group = %rows.group, "repeated the deletion of a bucket");
            }
            Ok(erased)
        })
    }

    /// The buckets that index groups have and control state does not list. No request can read them.
    pub fn orphaned_buckets(&self) -> BoxFuture<'_, Result<Vec<(IndexGroupId, BucketRow)>, Error>> {
        Box::pin(async move {
            let map = self.map(Freshness::Confirmed).await?;
            let groups: Vec<IndexGroupId> = map.index_groups.keys().copied().collect();
            let asking: Vec<_> =
                groups.iter().map(|id| self.measure_windows(*id, EVERY_BUCKET, 0)).collect();
            let found = try_join_all(asking).await?;
            // Read between two looks at the groups: a bucket is listed before they get it, and until they have dropped it.
            let listed = self.buckets_by_id().await?;
            let mut orphans = Vec::new();
            for (group, usage) in groups.into_iter().zip(found) {
                for one in usage.buckets {
                    if !listed.contains_key(&one.bucket_id)
                        && let Some(row) = self.home_row(BucketId(one.bucket_id), group).await?
                        && !BucketName::is_internal(&row.name)
                    {
                        orphans.push((group, row));
                    }
                }
            }
            Ok(orphans)
        })
    }

    /// Removes the orphans that an erasure of whole deleted buckets names.
    pub(super) async fn erase_orphans(
        &self,
        erasure: &ErasureRow,
        offset: u64,
    ) -> Result<(), Error> {
        for (group, row) in self.orphaned_buckets().await? {
            let id = BucketId(row.bucket_id);
            if row.name == erasure.bucket
                && row.created_ms <= erasure.at_ms
                && id.0.wrapping_sub(offset) != erasure.live_bucket_id
            {
                let rows = Rows { engine: self, group, row, was_deleted: false };
                rows.empty_and_seal().await?;
                rows.propose(Command::DropBucket(index::DropBucket { bucket_id: id.0 })).await?;
            }
        }
        Ok(())
    }
}

/// What one group has of a bucket. The range map may be from another time, so nothing is routed by it.
struct Rows<'a> {
    engine: &'a Engine,
    group: IndexGroupId,
    row: BucketRow,
    /// Control state has the deletion, so legal holds and governance retentions were lifted before it.
    was_deleted: bool,
}

impl Rows<'_> {
    /// On a standby, the session under which it may change objects. Fails if the bucket is in use again.
    async fn session(&self) -> Result<Option<u64>, Error> {
        let view = self.engine.metadata().control(Freshness::Linearizable).await?;
        let live = view.bucket(&self.row.name).map_err(MetadataError::from)?;
        if live.is_some_and(|live| live.id.0 == self.row.bucket_id) {
            let what = format!("bucket '{}' is in use again", self.row.name);
            return Err(Error::Unavailable { what });
        }
        let site = view.site().map_err(MetadataError::from)?;
        let session = site.catalog.as_ref().map_or(0, |lane| lane.session).max(site.revision);
        Ok(view.is_read_only().then_some(session))
    }

    async fn check_unchanged_since(&self, at_ms: u64) -> Result<(), Error> {
        for span in self.spans().await? {
            let mut page = index::VersionPage { truncated: true, ..Default::default() };
            while page.truncated {
                page = self.versions_after(&span, page, MAX_PAGE).await?;
                if page.versions.iter().flat_map(|one| &one.object).any(|v| v.modified_ms > at_ms) {
                    return Err(Error::BucketNotEmpty { bucket: self.row.name.clone() });
                }
            }
        }
        Ok(())
    }

    async fn empty_and_seal(&self) -> Result<(), Error> {
        let bucket_id = self.row.bucket_id;
        let spans = self.spans().await?;
        // The group may be back in a move that nobody drives any more.
        while let Some(hosted) = self.hosted().await?
            && let Some(transfer) = hosted.transfer
        {
            let kind = i32::from(match transfer.phase() {
                TransferPhase::Dropping | TransferPhase::Unmarking => MoveStepKind::DropRows,
                _ => MoveStepKind::AbortMove,
            });
            let move_id = hosted.last_move_id;
            let step = index::MoveStep { bucket_id, move_id, kind, ..Default::default() };
            self.propose(range(range_command::Kind::Step(step))).await?;
        }
        for span in &spans {
            let mut page = index::VersionPage { truncated: true, ..Default::default() };
            while page.truncated {
                page = self.versions_after(span, page, REMOVED_AT_ONCE).await?;
                let session = self.session().await?;
                let removing: Vec<_> =
                    page.versions.iter().map(|one| self.remove(one, session)).collect();
                try_join_all(removing).await?;
            }
        }
        if self.hosted().await?.is_some_and(|hosted| !hosted.is_copy) {
            let close = index::CloseRanges { bucket_id, attempt: u64::MAX, reopen: false };
            self.propose(range(range_command::Kind::Close(close))).await?;
        }
        self.propose(Command::CloseBucket(index::CloseBucket { bucket_id })).await?;
        let first = index::ListUploads { bucket_id, max_uploads: MAX_PAGE, ..Default::default() };
        for span in &spans {
            while let answer::Kind::Uploads(page) =
                self.list(span, Listing::Uploads(first.clone())).await?
                && !page.uploads.is_empty()
            {
                for index::Upload { key, upload_id, .. } in page.uploads {
                    let abort = index::AbortUpload { bucket_id, key, upload_id };
                    self.propose(Command::AbortUpload(abort)).await?;
                }
            }
        }
        Ok(())
    }

    async fn remove(&self, listed: &ListedObject, session: Option<u64>) -> Result<(), Error> {
        let bucket_id = self.row.bucket_id;
        let range_epoch = self.row.range_epoch;
        let key = listed.key.clone();
        let version_id = listed.version_id.clone();
        let Some(version) = &listed.object else { return Ok(()) };
        if let Some(session) = session {
            let origin = Some(index::Origin { session, ..Default::default() });
            let kind = Some(index::replicate_change::Kind::Remove(version.commit_order));
            let change = index::ReplicateChange { bucket_id, range_epoch, key, origin, kind };
            return self.propose(Command::ReplicateChange(change)).await;
        }
        if self.was_deleted && version.lock.is_some_and(|lock| lock.legal_hold() == LegalHold::On) {
            self.propose(Command::SetObjectLock(index::SetObjectLock {
                bucket_id,
                range_epoch,
                key: key.clone(),
                version_id: version_id.clone(),
                lock: Some(index::ObjectLock {
                    legal_hold: LegalHold::Off.into(),
                    ..Default::default()
                }),
                bypass_governance: false,
            }))
            .await?;
        }
        self.propose(Command::DeleteObject(index::DeleteObject {
            bucket_id,
            range_epoch,
            key,
            version_id,
            bypass_governance: self.was_deleted,
            ..Default::default()
        }))
        .await
    }

    async fn hosted(&self) -> Result<Option<index::HostedRanges>, Error> {
        Ok(self.engine.range_state(BucketId(self.row.bucket_id), self.group).await?.hosted)
    }

    async fn spans(&self) -> Result<Vec<KeySpan>, Error> {
        Ok(self.hosted().await?.map_or_else(|| vec![KeySpan::default()], |hosted| hosted.owned))
    }

    async fn versions_after(
        &self,
        span: &KeySpan,
        last: index::VersionPage,
        max_keys: u32,
    ) -> Result<index::VersionPage, Error> {
        let listing = Listing::Versions(index::ListVersions {
            bucket_id: self.row.bucket_id,
            key_marker: last.next_key_marker,
            version_id_marker: last.next_version_id_marker,
            max_keys,
            ..Default::default()
        });
        match self.list(span, listing).await? {
            answer::Kind::Versions(page) => Ok(page),
            other => Err(Error::unexpected("Versions", &other)),
        }
    }

    async fn list(&self, span: &KeySpan, listing: Listing) -> Result<answer::Kind, Error> {
        let list = index::ListRange { from: span.start.clone().into(), kind: Some(listing) };
        let ask =
            query::Kind::Range(index::RangeQuery { kind: Some(range_query::Kind::List(list)) });
        match self.engine.metadata().query_index(self.group, ask).await? {
            answer::Kind::RangePage(page) => IndexMachine::decode_answer(page.answer)
                .map_err(|error| Error::Corrupt { what: error.to_string() }),
            other => Err(Error::unexpected("RangePage", &other)),
        }
    }

    /// Repeats the command while it releases pages of retained objects. An erasure and the expiry may both be at work, so
    /// what is gone counts as done.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let gone = [Reason::NoSuchBucket, Reason::NoSuchVersion, Reason::NoSuchUpload];
            loop {
                crate::progress::advance();
                match self.engine.metadata().propose_index(self.group, command.clone()).await? {
                    outcome::Kind::Retained(_) => {}
                    outcome::Kind::Refused(no) if !gone.contains(&no.reason()) => {
                        return Err(Error::of_refusal(&no, &self.row.name));
                    }
                    _ => return Ok(()),
                }
            }
        })
    }
}
