//! Keeps what has arrived of a large version when its connection drops, so that any node can continue it.
//!
//! The finished parts of a multipart object stay in its upload. A body that ends early becomes a *piece*: a part of
//! another upload, which is never completed. When the last piece is there, they are joined into one body. So only an
//! interrupted body is written twice. The first half of an upload's id is a hash of the version's record.

use super::Standby;
use super::objects::{Write, refusal};
use crate::error::{Error, Result};
use crate::node::{Replication, run_all};
use crate::versions::{ITEMS_AT_ONCE, buckets_of, read};
use crate::wire::{Gap, Item};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use lakeport_metadata::index::limits::{INITIAL_RANGE_EPOCH, MAX_PARTS};
use lakeport_object::{BodyStream, ListUploads, StoredBody, body_of};
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::{AbortUpload, CommitPart, CreateUpload, ObjectVersion, Part, part};
use lakeport_types::{BucketName, TimestampMs};
use prost::Message;
use std::time::Duration;

/// Shorter than the time after which the primary gives up on a silent connection, and asks what has arrived.
const SILENCE_MAX: Duration = Duration::from_secs(40);
/// The unfinished versions of one key that are searched.
const UPLOADS_MAX: u32 = 256;

/// The first half of an upload's id.
pub(super) type Tag = [u8; 8];

/// `object` has no body. `part` is `None` for a multipart object's own upload, and 0 for the pieces of a single body.
pub(super) fn tag_of(object: &ObjectVersion, part: Option<u32>) -> Tag {
    let mut hasher = blake3::Hasher::new();
    let mut tag = Tag::default();
    hasher.update(&part.unwrap_or(u32::MAX).to_be_bytes()).update(&object.encode_to_vec());
    hasher.finalize_xof().fill(&mut tag);
    tag
}

/// The pieces that follow each other from the first byte on and begin before `end`, and their size. A piece's ETag is its
/// offset, because a delayed request may have replaced the one before it.
fn chain(mut pieces: Vec<Part>, end: u64) -> (Vec<Part>, u64) {
    let mut n_pieces = 0;
    let mut size = 0;
    for piece in &pieces {
        if size >= end || piece.etag != size.to_string() {
            break;
        }
        (n_pieces, size) = (n_pieces + 1, size + piece.size);
    }
    pieces.truncate(n_pieces);
    (pieces, size)
}

fn until_interrupted(bytes: BodyStream) -> BodyStream {
    let pieces = stream::unfold(bytes, |mut bytes| async move {
        let next = tokio::time::timeout(SILENCE_MAX, bytes.next()).await.ok()??.ok()?;
        Some((Ok(next), bytes))
    });
    Box::pin(pieces.fuse())
}

/// After a recovery, control state may list a bucket that its index group lacks. A comparison creates or drops it.
fn unless_gone(result: Result<(), lakeport_object::Error>) -> Result<()> {
    match result {
        Err(lakeport_object::Error::NoSuchBucket { .. }) => Ok(()),
        result => Ok(result?),
    }
}

impl Replication {
    /// Aborts all uploads of a standby.
    pub(crate) async fn drop_unfinished(&self) -> Result<()> {
        let view = self.view().await?;
        for (_, bucket) in buckets_of(&view)? {
            let name = BucketName::new(bucket.name).map_err(Error::invalid)?;
            unless_gone(
                self.deps.engine.give_up_uploads(&name, bucket.id, bucket.index_group).await,
            )?;
        }
        Ok(())
    }
}

impl Standby<'_> {
    /// How many bytes of an item's bodies have arrived.
    pub(super) async fn resume_at(&self, item: Item) -> Result<u64> {
        let write = self.write(&item, None).await?;
        let object = ObjectVersion { body: None, ..item.object.unwrap_or_default() };
        let mut at = 0;
        let mut number = 0;
        if !item.parts.is_empty() {
            let mut there = write.parts(tag_of(&object, None)).await?.into_iter();
            for part in &item.parts {
                if there.next().is_none_or(|there| there.number != part.number) {
                    number = part.number;
                    break;
                }
                if let Some(part::Body::Striped(body)) = &part.body {
                    at += body.size;
                }
            }
        }
        Ok(at + chain(write.parts(tag_of(&object, Some(number))).await?, u64::MAX).1)
    }

    /// The recovery window outlasts the checkpoint, which ends with a promotion.
    pub(super) async fn note_gap(&self, gap: Gap) -> Result<()> {
        let from = TimestampMs(gap.from_ms);
        let to = TimestampMs(gap.to_ms);
        let mut work = Vec::new();
        for (bucket, _) in buckets_of(&self.node.view().await?)? {
            if gap.bucket.as_ref().is_none_or(|only| *only == bucket) {
                let note = async move {
                    let engine = &self.node.deps.engine;
                    let name = BucketName::new(bucket.name).map_err(Error::invalid)?;
                    let noted = async {
                        engine.note_window_gap(&engine.bucket(&name).await?, from, to).await
                    };
                    unless_gone(noted.await)
                };
                work.push(note.boxed());
            }
        }
        run_all(ITEMS_AT_ONCE, work).await.map(drop)
    }
}

impl Write<'_> {
    pub(super) async fn find_upload(&self, tag: Tag) -> Result<Option<Bytes>> {
        let request = ListUploads {
            bucket: &self.bucket,
            prefix: self.key.clone(),
            delimiter: String::new(),
            key_marker: String::new(),
            upload_marker: None,
            max_uploads: UPLOADS_MAX,
        };
        let uploads = self.node.deps.engine.list_uploads(&request).await?.uploads;
        let found =
            uploads.iter().find(|one| one.key == self.key && one.upload.0.starts_with(&tag));
        Ok(found.map(|one| Bytes::copy_from_slice(&one.upload.0)))
    }

    async fn parts(&self, tag: Tag) -> Result<Vec<Part>> {
        match self.find_upload(tag).await? {
            Some(id) => {
                Ok(self.node.deps.engine.stored_parts(&self.bucket, &self.key, &id).await?)
            }
            None => Ok(Vec::new()),
        }
    }

    pub(super) async fn create_upload(&self, tag: Tag, object: ObjectVersion) -> Result<Bytes> {
        let upload_id = Bytes::from([tag, self.node.random()].concat());
        let create = CreateUpload {
            bucket_id: self.bucket.id.0,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: self.key.clone(),
            upload_id: upload_id.clone(),
            object: Some(object),
            ..CreateUpload::default()
        };
        self.commit(Command::CreateUpload(create)).await.map(|()| upload_id)
    }

    pub(super) fn part_command(&self, upload_id: &Bytes, part: Part) -> Command {
        Command::CommitPart(CommitPart {
            bucket_id: self.bucket.id.0,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: self.key.clone(),
            upload_id: upload_id.clone(),
            part: Some(part),
        })
    }

    /// If this fails, [`Replication::drop_unfinished`] does it later.
    pub(super) async fn abort(&self, upload_id: Bytes) {
        let abort = AbortUpload { bucket_id: self.bucket.id.0, key: self.key.clone(), upload_id };
        let _ = self.commit(Command::AbortUpload(abort)).await;
    }

    /// Stores a body whose stream begins at the byte `from`, or keeps as much of it as arrives.
    pub(super) async fn store_from(
        &self,
        tag: Tag,
        from: u64,
        body: StoredBody<'_>,
        make: &(dyn Fn(part::Body) -> Command + Sync),
    ) -> Result<()> {
        let engine = &self.node.deps.engine;
        let StoredBody { key, storage_class, size, crc64nvme, bytes } = body;
        let with = |bytes| StoredBody { key, storage_class, size, crc64nvme, bytes };
        let rest = with(until_interrupted(bytes));
        let arrived = engine.receive_stored(&self.bucket, rest).await.map_err(refusal)?;
        let n_bytes = arrived.size();
        if n_bytes == size {
            return arrived.commit(engine, &self.bucket, make).await.map_err(refusal);
        }
        let upload_id = match self.find_upload(tag).await? {
            Some(id) => id,
            None => self.create_upload(tag, ObjectVersion::default()).await?,
        };
        let (before, end) = chain(engine.stored_parts(&self.bucket, key, &upload_id).await?, from);
        if end != from || before.len() >= MAX_PARTS {
            self.abort(upload_id).await;
            return Err(Error::failed("its transfer can't be resumed, and starts over"));
        }
        if n_bytes > 0 {
            let number = before.last().map_or(1, |piece| piece.number + 1);
            let piece = Part { number, size: n_bytes, etag: from.to_string(), ..Part::default() };
            let keep =
                |body| self.part_command(&upload_id, Part { body: Some(body), ..piece.clone() });
            arrived.commit(engine, &self.bucket, &keep).await?;
        }
        let (pieces, end) = chain(engine.stored_parts(&self.bucket, key, &upload_id).await?, size);
        if end < size {
            return Err(Error::failed("the primary stopped sending"));
        }
        let mut bodies = Vec::with_capacity(pieces.len());
        for piece in pieces {
            bodies.push(match piece.body.ok_or_else(|| Error::malformed("a piece"))? {
                part::Body::Inline(bytes) => body_of(bytes),
                part::Body::Striped(write) => read(engine.clone(), write, 0),
            });
        }
        let whole = with(Box::pin(stream::iter(bodies).flatten()));
        let result = engine.commit_stored(&self.bucket, whole, make).await;
        // Pieces that are damaged, or leave no room for the whole, would fail again.
        if !result.as_ref().is_err_and(is_transient) {
            self.abort(upload_id).await;
        }
        result.map_err(refusal)
    }
}

fn is_transient(error: &lakeport_object::Error) -> bool {
    use lakeport_object::Error::{Busy, OutcomeUnknown, Unavailable};
    matches!(error, Busy { .. } | OutcomeUnknown { .. } | Unavailable { .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pieces_that_follow_each_other_count() {
        let size_of = |pieces: &[(u64, u64)], end| {
            let piece = |&(from, size): &(u64, u64)| Part {
                etag: from.to_string(),
                size,
                ..Part::default()
            };
            chain(pieces.iter().map(piece).collect(), end).1
        };
        assert_eq!(size_of(&[(0, 5), (5, 3), (8, 1)], u64::MAX), 9);
        assert_eq!(size_of(&[(0, 5), (5, 3), (8, 1)], 5), 5);
        assert_eq!(size_of(&[(0, 4), (5, 3), (8, 1)], u64::MAX), 4);
        assert_eq!(size_of(&[(0, 6), (5, 3)], u64::MAX), 6);
        assert_eq!(size_of(&[(5, 3)], u64::MAX), 0);
    }
}
