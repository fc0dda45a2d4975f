//! Applies one item to a standby.

use super::Standby;
use super::resume::tag_of;
use crate::error::{Error, Result};
use crate::node::Replication;
use crate::target::REFUSED;
use crate::versions::{Loaded, UNREADABLE_DIGEST};
use crate::wire::{Action, Item, Probe};
use bytes::Bytes;
use lakeport_env::Mutant;
use lakeport_metadata::index::limits::INITIAL_RANGE_EPOCH;
use lakeport_object::{BodyStream, BucketHandle, StoredBody};
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::replicate_change::Kind as Change;
use lakeport_proto::index::{
    Body, CommitVersion, CompleteUpload, Exemption, NamedPart, ObjectVersion, Origin, Part,
    ReplicateChange, RetentionMode, body, part,
};

const LOCK_REMEDY: &str = "check the clocks of both sites; a former primary needs empty drives";

/// One version on its way into a bucket. Its commands name the first range epoch, since no setting of the bucket decides
/// about a replica.
pub(super) struct Write<'a> {
    pub(super) node: &'a Replication,
    pub(super) bucket: BucketHandle,
    pub(super) key: String,
    origin: Option<Origin>,
    resume_at: Option<u64>,
}

/// The body of an object, or of one of its parts.
struct Incoming {
    /// 0 for an object.
    number: u32,
    body: part::Body,
    bytes: Option<BodyStream>,
    /// Of the plaintext.
    crc64nvme: Option<u64>,
    /// Where `bytes` begin, if the transfer can be resumed.
    from: Option<u64>,
}

/// Marks the errors that are about one version, and not about the store.
pub(super) fn refusal(error: lakeport_object::Error) -> Error {
    use lakeport_object::Error::{DigestMismatch, Internal, InvalidRequest, Locked, Parts};
    match error {
        Locked { .. } => Error::new(
            REFUSED,
            format!(
                "the primary does not have this version, and the standby may not delete it: {error}"
            ),
            LOCK_REMEDY,
        ),
        DigestMismatch { .. } | Internal { .. } | InvalidRequest { .. } | Parts(_) => {
            Error::new(REFUSED, error, "")
        }
        error => error.into(),
    }
}

impl Standby<'_> {
    pub(super) async fn write(&self, item: &Item, origin: Option<Origin>) -> Result<Write<'_>> {
        let bucket = self.handle(&item.bucket).await?;
        let key = item.key.clone();
        Ok(Write { node: self.node, bucket, key, origin, resume_at: item.resume_at })
    }

    /// Whatever the primary sends, bytes under compliance retention are replaced only if they can't be read.
    async fn check_rewrite(&self, item: &Item) -> Result<()> {
        let items = vec![Item { object: None, parts: Vec::new(), ..item.clone() }];
        let lock = self.node.find(&items).await?.pop().and_then(|found| found.object?.lock);
        let is_locked = lock.is_some_and(|lock| {
            lock.mode() == RetentionMode::Compliance && lock.retain_until_ms > self.node.now_ms()
        });
        let probe = Probe { items, with_data: true };
        if is_locked && self.node.probe(probe).await?.digests != [UNREADABLE_DIGEST] {
            let message = "the standby has a different version under compliance retention";
            return Err(Error::new(REFUSED, message, LOCK_REMEDY));
        }
        Ok(())
    }

    pub(super) async fn apply_one(
        &self,
        session: u64,
        Loaded { item, mut bodies }: Loaded,
    ) -> Result<()> {
        let action = Action::try_from(item.action).map_err(|_| Error::malformed("an item"))?;
        let is_retained = item.is_retained();
        let origin = Origin {
            session,
            replaces_null: action == Action::Repair,
            removed_ms: item.removed_ms,
            replaces_version: item.rewrites,
            ..Origin::default()
        };
        if item.rewrites {
            Box::pin(self.check_rewrite(&item)).await?;
        }
        let write = self.write(&item, Some(origin)).await?;
        let Item { commit_order, object, parts, .. } = item;
        let mut object = match (action, object) {
            (Action::Remove, _) if Mutant::IgnoredDeletes.is_on() => return Ok(()),
            (Action::Remove, _) if is_retained => {
                return write.change(Change::Release(commit_order)).await;
            }
            (Action::Remove | Action::Replaced, _) => {
                return write.change(Change::Remove(commit_order)).await;
            }
            (Action::Update, Some(object)) => return write.change(Change::Update(object)).await,
            (_, object) => object.ok_or_else(|| Error::malformed("an item"))?,
        };
        match object.body.take().and_then(|body| body.kind) {
            None => write.change(Change::Marker(object)).await,
            Some(body::Kind::Inline(bytes)) => {
                write.single(&object, part::Body::Inline(bytes), None).await
            }
            Some(body::Kind::Striped(striped)) => {
                write.single(&object, part::Body::Striped(striped), bodies.pop()).await
            }
            Some(body::Kind::Multipart(_)) => {
                let tag = tag_of(&object, None);
                let found = match write.resume_at {
                    Some(_) => write.find_upload(tag).await?,
                    None => None,
                };
                let upload_id = match found {
                    Some(id) => id,
                    None => write.create_upload(tag, object.clone()).await?,
                };
                let result = write.multipart(&upload_id, object, parts, bodies).await;
                let is_final = |error: &Error| write.resume_at.is_none() || error.code == REFUSED;
                if result.as_ref().is_err_and(is_final) {
                    write.abort(upload_id).await;
                }
                result
            }
        }
    }
}

impl Write<'_> {
    pub(super) async fn commit(&self, command: Command) -> Result<()> {
        self.node.deps.engine.commit_replica(&self.bucket, command).await.map_err(refusal)
    }

    async fn change(&self, change: Change) -> Result<()> {
        let command = ReplicateChange {
            bucket_id: self.bucket.id.0,
            range_epoch: INITIAL_RANGE_EPOCH,
            key: self.key.clone(),
            origin: self.origin.clone(),
            kind: Some(change),
        };
        self.commit(Command::ReplicateChange(command)).await
    }

    async fn store(
        &self,
        object: &ObjectVersion,
        Incoming { number, body, bytes, crc64nvme, from }: Incoming,
        make: &(dyn Fn(part::Body) -> Command + Sync),
    ) -> Result<()> {
        match (body, bytes) {
            (inline @ part::Body::Inline(_), _) => self.commit(make(inline)).await,
            (part::Body::Striped(write), Some(bytes)) => {
                let crc64nvme = crc64nvme.filter(|_| object.encryption.is_none());
                let body = StoredBody {
                    key: &self.key,
                    storage_class: &object.storage_class,
                    size: write.size,
                    crc64nvme,
                    bytes,
                };
                let Some(from) = from else {
                    let engine = &self.node.deps.engine;
                    return engine.commit_stored(&self.bucket, body, make).await.map_err(refusal);
                };
                Box::pin(self.store_from(tag_of(object, Some(number)), from, body, make)).await
            }
            _ => Err(Error::malformed("an item")),
        }
    }

    async fn single(
        &self,
        object: &ObjectVersion,
        body: part::Body,
        bytes: Option<BodyStream>,
    ) -> Result<()> {
        let make = |stored| {
            let kind = Some(match stored {
                part::Body::Inline(bytes) => body::Kind::Inline(bytes),
                part::Body::Striped(write) => body::Kind::Striped(write),
            });
            Command::CommitVersion(CommitVersion {
                bucket_id: self.bucket.id.0,
                range_epoch: INITIAL_RANGE_EPOCH,
                key: self.key.clone(),
                object: Some(ObjectVersion { body: Some(Body { kind }), ..object.clone() }),
                exemption: Exemption::Quota.into(),
                origin: self.origin.clone(),
                ..CommitVersion::default()
            })
        };
        let crc64nvme = object.has_crc64nvme.then_some(object.crc64nvme);
        let from = self.resume_at;
        self.store(object, Incoming { number: 0, body, bytes, crc64nvme, from }, &make).await
    }

    async fn multipart(
        &self,
        upload_id: &Bytes,
        object: ObjectVersion,
        parts: Vec<Part>,
        mut bodies: Vec<BodyStream>,
    ) -> Result<()> {
        let bucket_id = self.bucket.id.0;
        let range_epoch = INITIAL_RANGE_EPOCH;
        let mut named = Vec::with_capacity(parts.len());
        let mut skipped = self.resume_at;
        let mut n_stored = 0;
        if skipped > Some(0) {
            let engine = &self.node.deps.engine;
            n_stored = engine.stored_parts(&self.bucket, &self.key, upload_id).await?.len();
        }
        bodies.reverse();
        for mut part in parts {
            let body = part.body.take().ok_or_else(|| Error::malformed("a part"))?;
            let (size, bytes) = match &body {
                part::Body::Striped(write) => (write.size, bodies.pop()),
                part::Body::Inline(_) => (0, None),
            };
            let from = skipped.map(|skipped| skipped.min(size));
            skipped = skipped.map(|skipped| skipped.saturating_sub(size));
            // Parts are stored in their order.
            if from != Some(size) || named.len() >= n_stored {
                let make = |stored| {
                    self.part_command(upload_id, Part { body: Some(stored), ..part.clone() })
                };
                let number = part.number;
                let crc64nvme = part.has_crc64nvme.then_some(part.crc64nvme);
                self.store(&object, Incoming { number, body, bytes, crc64nvme, from }, &make)
                    .await?;
            }
            named.push(NamedPart { number: part.number, etag: part.etag, checksums: Vec::new() });
        }
        self.commit(Command::CompleteUpload(CompleteUpload {
            bucket_id,
            range_epoch,
            key: self.key.clone(),
            upload_id: upload_id.clone(),
            parts: named,
            expected_size: object.size,
            has_expected_size: true,
            origin: self.origin.clone(),
            ..CompleteUpload::default()
        }))
        .await
    }
}
