//! Applies one item to a standby.

use super::Standby;
use crate::error::{Error, Result};
use crate::versions::Loaded;
use crate::wire::{Action, Item};
use bytes::Bytes;
use lakeport_metadata::index::limits::INITIAL_RANGE_EPOCH;
use lakeport_object::{BodyStream, BucketHandle, Engine, StoredBody};
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::replicate_change::Kind as Change;
use lakeport_proto::index::{
    AbortUpload, Body, CommitPart, CommitVersion, CompleteUpload, CreateUpload, Exemption,
    NamedPart, ObjectVersion, Origin, Part, ReplicateChange, body, part,
};

/// One version on its way into a bucket. Its commands name the first range epoch, since no setting of the bucket decides
/// about a replica.
struct Write<'a> {
    engine: &'a Engine,
    bucket: BucketHandle,
    key: String,
    origin: Option<Origin>,
}

impl Standby<'_> {
    pub(super) async fn apply_one(
        &self,
        session: u64,
        Loaded { item, mut bodies }: Loaded,
    ) -> Result<()> {
        let action = Action::try_from(item.action).map_err(|_| Error::malformed("an item"))?;
        let is_retained = item.is_retained();
        if is_retained && !self.node.deps.engine.can_retain().await? {
            return Err(Error::cannot_retain());
        }
        let Item { bucket, key, commit_order, object, parts, .. } = item;
        let origin =
            Some(Origin { session, replaces_null: action == Action::Repair, ..Origin::default() });
        let write = Write {
            engine: &self.node.deps.engine,
            bucket: self.handle(&bucket).await?,
            key,
            origin,
        };
        let mut object = match (action, object) {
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
                let upload_id = Bytes::copy_from_slice(&self.node.random::<16>());
                let result = write.multipart(&upload_id, object, parts, bodies).await;
                if result.is_err() {
                    let abort = AbortUpload {
                        bucket_id: write.bucket.id.0,
                        key: write.key.clone(),
                        upload_id,
                    };
                    // If this fails too, the next session aborts it.
                    let _ = write.commit(Command::AbortUpload(abort)).await;
                }
                result
            }
        }
    }
}

impl Write<'_> {
    async fn commit(&self, command: Command) -> Result<()> {
        self.engine.commit_replica(&self.bucket, command).await.map_err(|error| match error {
            lakeport_object::Error::Locked { .. } => Error::conflict(format!("the primary does not have this version, and the standby may not delete it: {error}"), "check the clocks of both sites; a former primary needs empty drives"),
            error => error.into(),
        })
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

    /// `crc64nvme` is that of the plaintext.
    async fn store(
        &self,
        object: &ObjectVersion,
        crc64nvme: Option<u64>,
        body: (part::Body, Option<BodyStream>),
        make: &(dyn Fn(part::Body) -> Command + Sync),
    ) -> Result<()> {
        match body {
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
                Ok(self.engine.commit_stored(&self.bucket, body, make).await?)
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
        self.store(object, object.has_crc64nvme.then_some(object.crc64nvme), (body, bytes), &make)
            .await
    }

    async fn multipart(
        &self,
        upload_id: &Bytes,
        object: ObjectVersion,
        parts: Vec<Part>,
        mut bodies: Vec<BodyStream>,
    ) -> Result<()> {
        let (bucket_id, range_epoch) = (self.bucket.id.0, INITIAL_RANGE_EPOCH);
        let create = CreateUpload {
            bucket_id,
            range_epoch,
            key: self.key.clone(),
            upload_id: upload_id.clone(),
            object: Some(object.clone()),
            ..CreateUpload::default()
        };
        self.commit(Command::CreateUpload(create)).await?;
        let mut named = Vec::with_capacity(parts.len());
        bodies.reverse();
        for mut part in parts {
            let body = part.body.take().ok_or_else(|| Error::malformed("a part"))?;
            let bytes = if matches!(body, part::Body::Striped(_)) { bodies.pop() } else { None };
            let make = |stored| {
                let part = Some(Part { body: Some(stored), ..part.clone() });
                Command::CommitPart(CommitPart {
                    bucket_id,
                    range_epoch,
                    key: self.key.clone(),
                    upload_id: upload_id.clone(),
                    part,
                })
            };
            self.store(&object, part.has_crc64nvme.then_some(part.crc64nvme), (body, bytes), &make)
                .await?;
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
