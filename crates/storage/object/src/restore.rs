//! Writes a past object of this or another store as a new one.
//!
//! It is decrypted with its former bucket's key, and encrypted as a derived object is. With SSE-C the ciphertext is kept.

use crate::body::{BodyError, BodyStream, body_of};
use crate::bucket::BucketHandle;
use crate::checks::BodyChecks;
use crate::conditions::ReadConditions;
use crate::copy::{CopyRequest, CopySource};
use crate::encryption::{Decryptor, Span, Sse};
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::MAX_PUT_BYTES;
use crate::put::{BodySpec, StoredBytes, new_nonce};
use crate::server_writes::ServerWriteError;
use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use futures::{StreamExt, TryStreamExt};
use lakeport_kms::Key;
use lakeport_kms::SourceEncryption;
use lakeport_metadata::index::limits::stored_size;
use lakeport_proto::index::command::Kind as Command;
use lakeport_proto::index::{self, Encryption, EncryptionMode, ObjectVersion, Part, body, part};
use lakeport_types::{ByteRange, HasClass, ObjectKey};
use std::sync::Weak;

/// An object as some store has stored it.
pub struct PastObject {
    pub record: ObjectVersion,
    /// Of a multipart object.
    pub parts: Vec<Part>,
    /// The stored bytes of each body that is not inline. They are read one after the other.
    pub bodies: Vec<BodyStream>,
    /// The bucket key that its record names.
    pub key: Option<Key>,
}

pub struct RestoreRequest<'a> {
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    pub owner: &'a str,
    /// What [`Engine::restored_encryption`] has returned.
    pub encryption: Option<Sse>,
    pub precondition: index::Precondition,
    /// If the object is in this store: a handle whose view selects it, and its key. Its bytes may then be shared.
    pub original: Option<(BucketHandle, ObjectKey)>,
}

/// An object of one piece, or a part: plaintext, or the ciphertext of SSE-C.
struct Piece {
    part: Part,
    bytes: BodyStream,
    is_sealed: bool,
}

fn has_customer_key(record: &ObjectVersion) -> bool {
    record.encryption.as_ref().is_some_and(|encryption| encryption.mode() == EncryptionMode::SseC)
}

fn incomplete() -> Error {
    Error::Corrupt { what: "the record of the object is incomplete".to_owned() }
}

fn decrypted(key: Key, part: &Part, bytes: BodyStream) -> BodyStream {
    let span = Span { salt: part.salt.clone(), size: part.size, range: ByteRange::all(part.size) };
    let mut decryptor = Decryptor::new(key, vec![span]);
    let plain = bytes.try_filter(|bytes| ready(!bytes.is_empty())).map(move |bytes| {
        let plain = decryptor.decrypt(&bytes?);
        plain.map_err(|error| BodyError::Source { class: error.class(), what: error.to_string() })
    });
    Box::pin(plain.try_filter(|bytes| ready(!bytes.is_empty())))
}

impl PastObject {
    fn pieces(self) -> Result<Vec<Piece>, Error> {
        let Self { mut record, parts, bodies, key } = self;
        let kind = record.body.take().and_then(|body| body.kind).ok_or_else(incomplete)?;
        let whole = |body| Part {
            size: record.size,
            crc64nvme: record.crc64nvme,
            has_crc64nvme: record.has_crc64nvme,
            salt: record.encryption.as_ref().map(|e| e.salt.clone()).unwrap_or_default(),
            body: Some(body),
            ..Part::default()
        };
        let parts = match kind {
            body::Kind::Inline(bytes) => vec![whole(part::Body::Inline(bytes))],
            body::Kind::Striped(write) => vec![whole(part::Body::Striped(write))],
            body::Kind::Multipart(set) if set.n_parts as usize == parts.len() => parts,
            body::Kind::Multipart(_) => return Err(incomplete()),
        };
        let mut bodies = bodies.into_iter();
        let mut pieces = Vec::new();
        let is_sealed = has_customer_key(&record);
        for mut part in parts {
            let mut bytes = match part.body.take().ok_or_else(incomplete)? {
                part::Body::Inline(bytes) => body_of(bytes),
                part::Body::Striped(_) => bodies.next().ok_or_else(incomplete)?,
            };
            if record.encryption.is_some() && !is_sealed {
                let what = "the source lacks the master key that the object is encrypted under";
                bytes = decrypted(key.clone().ok_or(Error::InvalidRequest { what })?, &part, bytes);
            }
            pieces.push(Piece { part, bytes, is_sealed });
        }
        Ok(pieces)
    }

    /// All its plaintext. The caller has checked its size.
    pub async fn into_plaintext(self) -> Result<Bytes, Error> {
        crate::encryption::check_customer_key(self.record.encryption.as_ref(), None)?;
        let mut all = Vec::new();
        for Piece { part, mut bytes, .. } in self.pieces()? {
            let expected = all.len() as u64 + part.size;
            while all.len() as u64 <= expected
                && let Some(next) = bytes.next().await
            {
                all.extend_from_slice(&next?);
            }
            if all.len() as u64 != expected {
                return Err(Error::WrongLength { expected, got: all.len() as u64 });
            }
        }
        Ok(all.into())
    }
}

impl Engine {
    /// The encryption that a past object gets at `key`, which is never weaker than the one it had. `None` is plaintext, or
    /// SSE-C as it was.
    pub async fn restored_encryption(
        &self,
        bucket: &BucketHandle,
        key: &str,
        record: &ObjectVersion,
    ) -> Result<Option<Sse>, ServerWriteError> {
        if !has_customer_key(record) {
            let source = SourceEncryption::of(record.encryption.as_ref());
            return self.server_encryption(bucket, key, &source).await;
        }
        let default = bucket.settings.default_encryption.as_ref();
        if default.is_some_and(|default| default.blocks_sse_c == Some(true))
            || self.required_key(bucket, key).await?.is_some()
        {
            let why = "it has SSE-C, which the destination does not take: choose another with --to";
            return Err(ServerWriteError::Refused(why.to_owned()));
        }
        if let Some(policy) = self.write_policy().get().and_then(Weak::upgrade) {
            policy.permit_customer_key(bucket.name.as_str(), key).await?;
        }
        Ok(None)
    }

    /// Writes a new object with the bytes, parts, ETag, checksums, headers, metadata and tags of a past one.
    ///
    /// # Durability
    /// As [`Engine::put`].
    pub fn restore<'a>(
        &'a self,
        request: &'a RestoreRequest<'a>,
        past: PastObject,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let bucket = request.bucket;
            let old = past.record.clone();
            self.require_writable(&bucket.name).await?;
            if let Some(copy) = request.as_copy(&old) {
                return self.copy(&copy).await.map(drop);
            }
            self.check_quota(bucket, &request.key, Some(old.size)).await?;
            let is_multipart = !past.parts.is_empty();
            let mut pieces = past.pieces()?;
            let (encryption, key) = if has_customer_key(&old) {
                (old.encryption.clone(), None)
            } else {
                let key = self.write_key(bucket, request.encryption.as_ref()).await?;
                key.map(|key| (key.record, key.key)).unzip()
            };
            let object = ObjectVersion {
                nonce: new_nonce(self.random()),
                owner: request.owner.to_owned(),
                encryption,
                size: old.size,
                etag: old.etag,
                headers: old.headers,
                user_metadata: old.user_metadata,
                tags: old.tags,
                checksums: old.checksums,
                crc64nvme: old.crc64nvme,
                has_crc64nvme: old.has_crc64nvme,
                storage_class: old.storage_class,
                ..ObjectVersion::default()
            };
            let writer = Writer { engine: self, request, object, key };
            if !is_multipart {
                return Box::pin(writer.single(pieces.pop().ok_or_else(incomplete)?)).await;
            }
            let upload_id = self.new_salt();
            let result = Box::pin(writer.multipart(&upload_id, pieces)).await;
            if result.is_err() {
                let (bucket_id, key) = writer.name();
                let abort = Command::AbortUpload(index::AbortUpload { bucket_id, key, upload_id });
                // If this fails too, the upload expires like a client's.
                let _ = self.commit_replica(bucket, abort).await;
            }
            result
        })
    }
}

impl RestoreRequest<'_> {
    /// Within a bucket, and with the same encryption, a copy needs no space.
    fn as_copy(&self, record: &ObjectVersion) -> Option<CopyRequest<'_>> {
        let (bucket, key) = self.original.as_ref()?;
        let can_share = bucket.id == self.bucket.id
            && record.size <= MAX_PUT_BYTES
            && !has_customer_key(record)
            && record.encryption.as_ref().and_then(Sse::of) == self.encryption;
        can_share.then(|| CopyRequest {
            source: CopySource {
                bucket,
                key: key.clone(),
                version_id: None,
                conditions: ReadConditions::default(),
            },
            bucket: self.bucket,
            key: self.key.clone(),
            replace_metadata: None,
            replace_tags: None,
            owner: self.owner.to_owned(),
            storage_class: record.storage_class.clone(),
            encryption: self.encryption.clone(),
            lock: None,
            checksum: None,
            precondition: self.precondition.clone(),
            retry: None,
        })
    }
}

struct Writer<'a> {
    engine: &'a Engine,
    request: &'a RestoreRequest<'a>,
    /// The new record, without its body and salt.
    object: ObjectVersion,
    key: Option<Key>,
}

impl Writer<'_> {
    fn name(&self) -> (u64, String) {
        (self.request.bucket.id.0, self.request.key.as_str().to_owned())
    }

    /// Stores a piece, and proposes what `make` builds of it and the range epoch.
    async fn store(
        &self,
        piece: Piece,
        make: &(dyn Fn(Part, u64) -> Command + Sync),
    ) -> Result<(), Error> {
        let Piece { mut part, bytes, is_sealed } = piece;
        let engine = self.engine;
        let bucket = self.request.bucket;
        let size = stored_size(part.size, is_sealed);
        let spec = BodySpec {
            home: engine.group_of(bucket, self.request.key.as_str()),
            size: Some(size),
            limit: size,
            storage_class: &self.object.storage_class,
            checks: BodyChecks::default(),
            key: self.key.clone(),
        };
        let received = engine.receive(spec, bytes).await?;
        if !is_sealed {
            if part.has_crc64nvme && part.crc64nvme != received.crc64nvme {
                return Err(Error::Corrupt { what: "its bytes fail their checksum".to_owned() });
            }
            part.salt = received.salt;
        }
        let (stored, hold) = match received.bytes {
            StoredBytes::Inline(bytes) => (part::Body::Inline(bytes), None),
            StoredBytes::Striped(mut stripes, hold) => {
                engine.recheck(&mut stripes, &hold).await?;
                (part::Body::Striped(stripes.to_record()), Some(hold))
            }
        };
        part.body = Some(stored);
        engine.commit(bucket, hold, |epoch| make(part.clone(), epoch)).await.map(drop)
    }

    async fn single(&self, piece: Piece) -> Result<(), Error> {
        let make = |Part { body, salt, .. }: Part, range_epoch: u64| {
            let kind = body.map(|stored| match stored {
                part::Body::Inline(bytes) => body::Kind::Inline(bytes),
                part::Body::Striped(write) => body::Kind::Striped(write),
            });
            let (bucket_id, key) = self.name();
            let mut object = self.object.clone();
            object.body = Some(index::Body { kind });
            object.encryption = object.encryption.map(|record| Encryption { salt, ..record });
            Command::CommitVersion(index::CommitVersion {
                bucket_id,
                range_epoch,
                key,
                precondition: Some(self.request.precondition.clone()),
                object: Some(object),
                ..Default::default()
            })
        };
        self.store(piece, &make).await
    }

    async fn multipart(&self, upload_id: &Bytes, pieces: Vec<Piece>) -> Result<(), Error> {
        let (bucket_id, key) = self.name();
        let checksum = self.object.checksums.first();
        let create = |range_epoch| {
            Command::CreateUpload(index::CreateUpload {
                bucket_id,
                range_epoch,
                key: key.clone(),
                upload_id: upload_id.clone(),
                object: Some(self.object.clone()),
                checksum_algorithm: checksum.map_or(0, |checksum| checksum.algorithm),
                checksum_full_object: checksum.is_some_and(|sum| sum.composite_parts == 0),
            })
        };
        self.engine.commit(self.request.bucket, None, create).await?;
        let commit_part = |part: Part, range_epoch: u64| {
            let key = key.clone();
            let upload_id = upload_id.clone();
            let part = Some(part);
            Command::CommitPart(index::CommitPart { bucket_id, range_epoch, key, upload_id, part })
        };
        let mut parts = Vec::new();
        for piece in pieces {
            let number = piece.part.number;
            let etag = piece.part.etag.clone();
            parts.push(index::NamedPart { number, etag, checksums: Vec::new() });
            self.store(piece, &commit_part).await?;
        }
        let complete = |range_epoch| {
            Command::CompleteUpload(index::CompleteUpload {
                bucket_id,
                range_epoch,
                key: key.clone(),
                upload_id: upload_id.clone(),
                parts: parts.clone(),
                precondition: Some(self.request.precondition.clone()),
                nonce: self.object.nonce.clone(),
                expected_size: self.object.size,
                has_expected_size: true,
                ..Default::default()
            })
        };
        self.engine.commit(self.request.bucket, None, complete).await.map(drop)
    }
}
