use super::create::{Begun, busy};
use super::handle::BucketHandle;
use super::lookup::no_such_bucket;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::MAX_PAGE;
use crate::multipart::{ListUploads, UploadEntry};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use lakeport_metadata::ranges::{self, RangeMap};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::{control, index};
use lakeport_types::{BucketId, BucketName, IndexGroupId, ObjectKey};

/// Uploads given up at once: they share Raft entries, and don't fill the queue of the group.
pub(super) const GIVE_UP_AT_ONCE: usize = 32;

impl Engine {
    /// Deletes an empty bucket, with its retained objects and incomplete uploads. Its id is never
    /// used again. One with a recovery window stays out of sight until that ends.
    ///
    /// The bucket is sealed before anything of it goes: a deletion that is refused has changed
    /// nothing, and one that is cut off behind the seal is carried to its end by whoever finds it.
    /// Fails with [`Error::BucketNotEmpty`] while it holds a version or a delete marker.
    ///
    /// # Durability
    /// When `Ok`, the bucket is gone from its group and its name is free.
    pub fn delete_bucket<'a>(&'a self, name: &'a BucketName) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.require_writable(name).await?;
            self.delete_replica_bucket(name).await
        })
    }

    /// As [`Self::delete_bucket`], also on a standby.
    pub fn delete_replica_bucket<'a>(
        &'a self,
        name: &'a BucketName,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let view = self.metadata().control(Freshness::Linearizable).await?;
            let found = view.bucket(name.as_str()).map_err(MetadataError::from)?;
            let bucket = found.filter(|b| b.is_visible()).ok_or_else(|| no_such_bucket(name))?;
            let id = bucket.id;
            let group = bucket.index_group;
            let attempt = self.claim_delete(name, id).await?;
            if let Some(map) = self.ranges_of_claimed(name, id).await? {
                return Box::pin(self.delete_ranged(name, &map, attempt)).await;
            }
            let close = index::command::Kind::CloseBucket(index::CloseBucket { bucket_id: id.0 });
            match self.change_group(name, group, close).await {
                Ok(()) => self.end_delete(name, id, &[group]).await,
                // Nothing is sealed, so the next attempt need not wait for this one to grow old.
                Err(
                    error @ (Error::BucketNotEmpty { .. }
                    | Error::Unavailable { .. }
                    | Error::OutOfSpace),
                ) => {
                    self.cancel_delete(name, id, attempt).await?;
                    Err(error)
                }
                Err(error) => Err(error),
            }
        })
    }

    /// The map of a bucket that is being deleted, if it has one. No move begins in that state.
    async fn ranges_of_claimed(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<Option<RangeMap>, Error> {
        let view = self.metadata().control(Freshness::Linearizable).await?;
        let found = view.bucket(name.as_str()).map_err(MetadataError::from)?;
        let Some(bucket) = found.filter(|bucket| bucket.id == id) else {
            return Ok(None);
        };
        let map = view.range_map(&bucket).map_err(MetadataError::from)?;
        self.ranges().learn(map.clone());
        Ok(Some(map).filter(|map| !map.is_single()))
    }

    /// Seals all ranges or none. If a group does not respond, the intent stays, so that [`Self::settle_delete`] reopens them.
    async fn delete_ranged(
        &self,
        name: &BucketName,
        map: &RangeMap,
        attempt: u64,
    ) -> Result<(), Error> {
        let closed = ranges::close_bucket(self.metadata(), map, attempt).await;
        if closed.is_err() && ranges::reopen_bucket(self.metadata(), map, attempt).await == Ok(true)
        {
            self.cancel_delete(name, map.bucket_id, attempt).await?;
        }
        if closed.map_err(|error| Error::OutcomeUnknown { what: error.to_string() })? {
            return self.end_delete(name, map.bucket_id, map.hosts()).await;
        }
        self.cancel_delete(name, map.bucket_id, attempt).await?;
        Err(Error::BucketNotEmpty { bucket: name.to_string() })
    }

    /// Settles a deletion that somebody began and left. It goes on only when the bucket is sealed or
    /// gone in its group. Otherwise nobody was told that it happened, and settings and uploads may
    /// have been acknowledged since: then it is called off.
    ///
    /// Should its owner wake up later and seal the bucket after all, it is theirs to end; if they
    /// die at that very moment, the next deletion of the bucket does.
    pub(super) async fn settle_delete(
        &self,
        name: &BucketName,
        id: BucketId,
        group: IndexGroupId,
    ) -> Result<(), Error> {
        let attempt = self.claim_delete(name, id).await?;
        if let Some(map) = self.ranges_of_claimed(name, id).await? {
            let reopen = Box::pin(ranges::reopen_bucket(self.metadata(), &map, attempt));
            return if reopen.await? {
                self.cancel_delete(name, id, attempt).await
            } else {
                self.end_delete(name, id, map.hosts()).await
            };
        }
        let ask = index::query::Kind::GetBucket(index::GetBucket { bucket_id: id.0 });
        match self.metadata().query_index(group, ask).await? {
            index::answer::Kind::Bucket(row) if !row.sealed => {
                tracing::info!(bucket = %name, "cancelled an interrupted bucket deletion");
                self.cancel_delete(name, id, attempt).await
            }
            index::answer::Kind::Bucket(_) | index::answer::Kind::Missing(_) => {
                self.end_delete(name, id, &[group]).await
            }
            other => Err(Error::unexpected("Bucket", &other)),
        }
    }

    /// Puts the intent to delete into control, or takes over one that has grown old. Returns the
    /// number of the attempt.
    async fn claim_delete(&self, name: &BucketName, id: BucketId) -> Result<u64, Error> {
        let begin = control::command::Kind::BeginDeleteBucket(control::BeginDeleteBucket {
            name: name.as_str().to_owned(),
            bucket_id: id.0,
        });
        match self.propose_bucket_change(begin).await? {
            Begun::Bucket(row) => Ok(row.revision),
            Begun::Busy | Begun::Exists => Err(busy(name)),
            Begun::Gone => Err(no_such_bucket(name)),
        }
    }

    /// What is left to do once a bucket is sealed. Nothing comes into it any more, so this ends;
    /// several may be at it at once. The first of the `hosts` is the home group.
    async fn end_delete(
        &self,
        name: &BucketName,
        id: BucketId,
        hosts: &[IndexGroupId],
    ) -> Result<(), Error> {
        match self.give_up_uploads(name, id, hosts[0]).await {
            // Another who is at it has dropped the bucket.
            Ok(()) | Err(Error::NoSuchBucket { .. }) => {}
            Err(error) => return Err(error),
        }
        let row = self.home_row(id, hosts[0]).await?;
        let stays = row.is_some_and(|row| row.is_deleted() || row.recovery_period_ms() > 0);
        self.remove_sealed(name, id, hosts, stays).await
    }

    /// Frees the name of a sealed bucket without uploads. Its rows go, unless it `stays` for its recovery window.
    pub(crate) async fn remove_sealed(
        &self,
        name: &BucketName,
        id: BucketId,
        hosts: &[IndexGroupId],
        stays: bool,
    ) -> Result<(), Error> {
        let bucket_id = id.0;
        let named = control::FinishDeleteBucket { name: name.as_str().to_owned(), bucket_id };
        let (command, finish) = if stays {
            let kind = Some(index::window_command::Kind::Hide(index::Done {}));
            let hide = index::command::Kind::Window(index::WindowCommand { bucket_id, kind });
            (hide, control::command::Kind::HideBucket(named))
        } else {
            let drop = index::command::Kind::DropBucket(index::DropBucket { bucket_id });
            (drop, control::command::Kind::FinishDeleteBucket(named))
        };
        for group in hosts.iter().rev() {
            self.change_group(name, *group, command.clone()).await?;
        }
        self.bucket_cache().forget(id);
        match self.propose_bucket_change(finish).await? {
            // Gone: another who took the intent over has finished it.
            Begun::Bucket(_) | Begun::Gone => Ok(()),
            Begun::Busy | Begun::Exists => Err(busy(name)),
        }
    }

    async fn change_group(
        &self,
        name: &BucketName,
        group: IndexGroupId,
        command: index::command::Kind,
    ) -> Result<(), Error> {
        let outcome = loop {
            match self.metadata().propose_index(group, command.clone()).await? {
                // A drop first releases the retained objects, a page at a time.
                index::outcome::Kind::Retained(_) => crate::progress::advance(),
                outcome => break outcome,
            }
        };
        match outcome {
            index::outcome::Kind::Done(_) | index::outcome::Kind::Bucket(_) => Ok(()),
            // Dropped before, by a try that did not come to its end, or never made.
            index::outcome::Kind::Refused(refused)
                if refused.reason() == index::Reason::NoSuchBucket =>
            {
                Ok(())
            }
            index::outcome::Kind::Refused(refused) => {
                Err(Error::of_refusal(&refused, name.as_str()))
            }
            other => Err(Error::unexpected("Done", &other)),
        }
    }

    /// Aborts the uploads of a sealed bucket, or of a standby's: nobody can complete them any more.
    pub async fn give_up_uploads(
        &self,
        name: &BucketName,
        id: BucketId,
        group: IndexGroupId,
    ) -> Result<(), Error> {
        let Some(bucket) = self.handle_of(name, id, group).await? else {
            return Ok(());
        };
        let mut n_aborted = 0_usize;
        let mut marker = (String::new(), None);
        loop {
            let uploads = ListUploads {
                bucket: &bucket,
                prefix: String::new(),
                delimiter: String::new(),
                key_marker: marker.0,
                upload_marker: marker.1,
                max_uploads: MAX_PAGE,
            };
            let page = self.list_uploads(&uploads).await?;
            n_aborted += page.uploads.len();
            futures::stream::iter(page.uploads)
                .map(|upload| self.give_up(&bucket, upload))
                .buffer_unordered(GIVE_UP_AT_ONCE)
                .try_collect::<()>()
                .await?;
            match page.next {
                Some(next) => marker = next,
                None => break,
            }
        }
        if n_aborted > 0 {
            tracing::info!(bucket = %name, n_aborted, "aborted multipart uploads that can't be completed");
        }
        Ok(())
    }

    pub(super) async fn give_up(
        &self,
        bucket: &BucketHandle,
        upload: UploadEntry,
    ) -> Result<(), Error> {
        let key = ObjectKey::new(&upload.key).map_err(|_| Error::Corrupt {
            what: format!("the key of an upload in bucket '{}'", bucket.name),
        })?;
        match self.abort_upload(bucket, &key, upload.upload).await {
            Ok(()) | Err(Error::NoSuchUpload) => {
                crate::progress::advance();
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    async fn cancel_delete(
        &self,
        name: &BucketName,
        id: BucketId,
        attempt_revision: u64,
    ) -> Result<(), Error> {
        let cancel = control::command::Kind::CancelDeleteBucket(control::CancelDeleteBucket {
            name: name.as_str().to_owned(),
            bucket_id: id.0,
            attempt_revision,
        });
        // When another has taken the deletion over, it is theirs to cancel.
        self.propose_bucket_change(cancel).await.map(drop)
    }
}
