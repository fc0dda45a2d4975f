//! Writes to a key where a file of a table may lie.
//!
//! Who may not delete the files of a table in the catalog may not write others over them either. Whether one is there
//! is checked when the write is committed, so that new files cost no look-up. Where one is, and has
//! the content that is written, the write is made once more, over just that object: clients send a
//! request again whose answer was lost, and some don't say so.
//!
//! The same holds for everybody at the keys that delete protection keeps, and at the young commits of shared Delta tables.

use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::names;
use crate::error::{from_denied, from_engine, from_protected, slow_down};
use crate::ops::buckets::object_resource;
use crate::ops::delta_commits::{self, CommitRules};
use crate::protection::Protected;
use futures::TryStreamExt;
use lakeport_checksum::s3::{Algorithm, Hasher, Md5, Md5Digest, multipart_etag};
use lakeport_object::{
    BodyStream, BucketHandle, Committed, CompleteUpload, Copied, CopyMetadata, CopyRequest,
    CopySource, CustomerKey, Error, EtagSet, GetRequest, NamedPart, ObjectInfo, ObjectMeta,
    Precondition, ReadConditions, Sse,
};
use lakeport_types::ObjectKey;
use s3s::{S3Error, S3Result};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A write, and what it may do to an object that is there.
pub(crate) struct Overwriting<'a> {
    api: &'a Operations,
    s3_caller: &'a S3Caller,
    bucket: &'a BucketHandle,
    key: ObjectKey,
    /// What the client itself asks for.
    own: Precondition,
    /// Whether the object has to keep its content.
    keeps: bool,
    is_young_commit: bool,
}

impl<'a> Overwriting<'a> {
    /// Asks what a write of this caller may do. That they may write there is known.
    pub(crate) async fn of(
        api: &'a Operations,
        s3_caller: &'a S3Caller,
        bucket: &'a BucketHandle,
        key: &str,
        mut own: Precondition,
    ) -> S3Result<Self> {
        let object = object_resource(bucket.name.as_str(), key);
        let keeps = api
            .gateway
            .must_keep(&s3_caller.principal, &object, &s3_caller.context)
            .await
            .map_err(from_denied)?;
        let key = names::key(key)?;
        let keeps = keeps || (!own.if_none_match_any && is_protected(api, bucket, &key).await?);
        let mut is_young_commit = false;
        if !own.if_none_match_any
            && lakeport_metadata::index::commit_of_file(key.as_str()).is_some()
        {
            let rules = Box::pin(CommitRules::of(api, bucket, key.as_str())).await?;
            // A writer that names the ETag knows what it replaces.
            (is_young_commit, own.keeps_time) =
                (rules.keeps_content && own.if_match.is_empty(), rules.keeps_time);
        }
        Ok(Self {
            api,
            s3_caller,
            bucket,
            key,
            own,
            keeps: keeps || is_young_commit,
            is_young_commit,
        })
    }

    /// What the first try is held to.
    pub(crate) fn precondition(&self) -> Precondition {
        let mut precondition = self.own.clone();
        precondition.if_none_match_any |= self.keeps;
        precondition
    }

    /// Whether a write that failed may have to be made once more.
    pub(crate) fn may_repeat(&self) -> bool {
        self.keeps && !self.own.if_none_match_any
    }

    /// The body of a PUT, whose content is noted as it passes if it may have to be compared.
    pub(crate) fn noted(&self, body: BodyStream) -> (BodyStream, Option<Content>) {
        if !self.may_repeat() {
            return (body, None);
        }
        let content = Content::new();
        let passing = content.clone();
        let body = body.inspect_ok(move |bytes| passing.add(bytes));
        (Box::pin(body), Some(content))
    }

    /// Makes a PUT once more that has failed with `error`. The object that is there has its bytes already, and is told
    /// what the request says about them.
    pub(crate) async fn put_again(
        &self,
        error: Error,
        content: Option<Content>,
        meta: ObjectMeta,
    ) -> S3Result<Committed> {
        let is_same = |there: &ObjectInfo| content.as_ref().is_some_and(|c| c.is_that_of(there));
        let precondition = self.over_same(error, is_same).await?;
        let request = CopyRequest {
            source: CopySource {
                bucket: self.bucket,
                key: self.key.clone(),
                version_id: None,
                conditions: just(
                    precondition.if_match.clone(),
                    match &meta.encryption {
                        Some(Sse::Customer(key)) => Some(key.clone()),
                        _ => None,
                    },
                ),
            },
            bucket: self.bucket,
            key: self.key.clone(),
            replace_metadata: Some(CopyMetadata {
                headers: meta.headers,
                user_metadata: meta.user_metadata,
            }),
            replace_tags: Some(meta.tags),
            owner: meta.owner,
            storage_class: meta.storage_class,
            encryption: meta.encryption,
            lock: meta.lock,
            checksum: None,
            precondition,
            retry: None,
        };
        let copied = self.api.engine.copy(&request).await;
        Ok(copied.map_err(from_second)?.committed)
    }

    /// The same for a copy.
    pub(crate) async fn copy_again(
        &self,
        error: Error,
        mut request: CopyRequest<'_>,
    ) -> S3Result<Copied> {
        if !self.is_in_the_way(&error) {
            return Err(from_engine(error));
        }
        let source = &request.source;
        let look = GetRequest {
            version_id: source.version_id.clone(),
            conditions: source.conditions.clone(),
            ..GetRequest::new(source.bucket, source.key.clone())
        };
        let source = match self.api.engine.head(&look).await {
            Ok(found) => found.info,
            // It was the source that did not meet its conditions.
            Err(Error::NotModified { .. }) => return Err(from_engine(error)),
            Err(error) => return Err(from_engine(error)),
        };
        let is_same = |there: &ObjectInfo| there.etag == source.etag && there.size == source.size;
        request.precondition = self.over_same(error, is_same).await?;
        request.source.conditions =
            just(vec![source.etag.clone()], request.source.conditions.customer_key.take());
        let copied = self.api.engine.copy(&request).await;
        copied.map_err(from_second)
    }

    /// The same for an upload in parts, which is still there. `request` may be left out where nothing is to be made once
    /// more.
    pub(crate) async fn complete_again(
        &self,
        error: Error,
        request: Option<CompleteUpload<'_>>,
    ) -> S3Result<Committed> {
        let Some(mut request) = request else {
            return Err(from_engine(error));
        };
        let etag = etag_of(&request.parts);
        let is_same = |there: &ObjectInfo| there.etag == etag;
        request.precondition = self.over_same(error, is_same).await?;
        let completed = self.api.engine.complete_upload(request).await;
        completed.map_err(from_second)
    }

    /// Whether a write has failed because an object is there that the client would have written over.
    fn is_in_the_way(&self, error: &Error) -> bool {
        self.may_repeat() && matches!(error, Error::PreconditionFailed)
    }

    /// What a write is held to that is made once more: that the object there is still the one that
    /// has the same content. If nothing is to be repeated, the error is what the client is told.
    async fn over_same(
        &self,
        error: Error,
        is_same: impl Fn(&ObjectInfo) -> bool,
    ) -> S3Result<Precondition> {
        if !self.is_in_the_way(&error) {
            return Err(from_engine(error));
        }
        let look = GetRequest::new(self.bucket, self.key.clone());
        let there = self.api.engine.head(&look).await;
        let there = there.map_err(from_second)?.info;
        let own = &self.own;
        let is_wanted =
            own.if_match.is_empty() || own.if_match_any || own.if_match.contains(&there.etag);
        if !is_wanted || own.if_none_match.contains(&there.etag) {
            return Err(from_engine(error));
        }
        if !is_same(&there) {
            return Err(self.refusal().await);
        }
        Ok(Precondition { if_match: vec![there.etag], if_match_any: false, ..own.clone() })
    }

    /// That the object has to stay; unless its table has gone a moment ago.
    async fn refusal(&self) -> S3Error {
        let protection = &self.api.protection;
        if let Err(protected) =
            protection.check_key(self.bucket.name.as_str(), self.key.as_str()).await
        {
            return from_protected(protected);
        }
        let s3_caller = self.s3_caller;
        let gateway = &self.api.gateway;
        let object = object_resource(self.bucket.name.as_str(), self.key.as_str());
        let requested =
            gateway.authorize_overwriting(&s3_caller.principal, &object, &s3_caller.context);
        requested.await.map_or_else(from_denied, |()| {
            if self.is_young_commit { delta_commits::refusal() } else { changed() }
        })
    }
}

/// Whether delete protection forbids replacing the object at a key. A key without an object counts as protected: that needs no
/// look at the log, and covers a file that is written and committed before this write ends.
async fn is_protected(api: &Operations, bucket: &BucketHandle, key: &ObjectKey) -> S3Result<bool> {
    let protection = &api.protection;
    let name = bucket.name.as_str();
    if !protection.covers(name, key.as_str()).await.map_err(from_protected)? {
        return Ok(false);
    }
    match api.engine.head(&GetRequest::new(bucket, key.clone())).await {
        Ok(_) => {}
        Err(Error::NoSuchKey { .. }) => return Ok(true),
        Err(error) => return Err(from_engine(error)),
    }
    match protection.check_key(name, key.as_str()).await {
        Err(Protected::Unavailable) => Err(from_protected(Protected::Unavailable)),
        checked => Ok(checked.is_err()),
    }
}

/// What has passed of a body: its length and its CRC64NVME, which the store keeps of every object. Nothing is written
/// over by force of it, so it need not withstand forgery.
#[derive(Clone)]
pub(crate) struct Content(Arc<Mutex<(u64, Hasher)>>);

impl Content {
    fn new() -> Self {
        let nothing = (0, Hasher::new(Algorithm::Crc64Nvme));
        Self(Arc::new(Mutex::new(nothing)))
    }

    fn passed(&self) -> MutexGuard<'_, (u64, Hasher)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, bytes: &[u8]) {
        let mut passed = self.passed();
        passed.0 += bytes.len() as u64;
        passed.1.update(bytes);
    }

    fn is_that_of(&self, object: &ObjectInfo) -> bool {
        let (size, hasher) = self.passed().clone();
        let crc = object.crc64nvme.map(u64::to_be_bytes);
        size == object.size && crc.is_some_and(|crc| hasher.finish() == crc)
    }
}

/// The ETag that an object of these parts has.
fn etag_of(parts: &[NamedPart]) -> String {
    let digest = |part: &NamedPart| {
        Md5Digest::parse_hex(&part.etag).unwrap_or_else(|_| Md5::digest(part.etag.as_bytes()))
    };
    multipart_etag(&parts.iter().map(digest).collect::<Vec<_>>())
}

fn just(etags: Vec<String>, customer_key: Option<CustomerKey>) -> ReadConditions {
    ReadConditions { customer_key, if_match: Some(EtagSet::Of(etags)), ..ReadConditions::default() }
}

/// The error of a second try, which rests on an object that was there a moment ago.
fn from_second(error: Error) -> S3Error {
    match error {
        Error::PreconditionFailed | Error::NoSuchKey { .. } => changed(),
        error => from_engine(error),
    }
}

fn changed() -> S3Error {
    slow_down("the object was modified concurrently, try again")
}
