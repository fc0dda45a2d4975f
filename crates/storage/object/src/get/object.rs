use super::body::ObjectBody;
use super::range::RangeSpec;
use super::read_ahead::ReadAhead;
use crate::bucket::BucketHandle;
use crate::conditions::ReadConditions;
use crate::encryption::Decryptor;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::LOOKUP_ATTEMPTS;
use crate::object_info::{ObjectChecksum, ObjectInfo, from_checksums};
use futures::future::BoxFuture;
use lakeport_metadata::ranges::set_home;
use lakeport_proto::index::{self, answer, body, query};
use lakeport_types::{ByteRange, ObjectKey};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct GetRequest<'a> {
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    /// Which version; the current one when none is named.
    pub version_id: Option<String>,
    /// Which bytes; all when none are named.
    pub range: Option<RangeSpec>,
    /// Which part instead of a range.
    pub part_number: Option<u32>,
    /// Evaluated before anything is read.
    pub conditions: ReadConditions,
}

impl<'a> GetRequest<'a> {
    /// All of the current version, without conditions.
    pub fn new(bucket: &'a BucketHandle, key: ObjectKey) -> Self {
        Self {
            bucket,
            key,
            version_id: None,
            range: None,
            part_number: None,
            conditions: ReadConditions::default(),
        }
    }

    pub fn with_range(mut self, range: RangeSpec) -> Self {
        self.range = Some(range);
        self
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartInfo {
    pub number: u32,
    pub n_parts: u32,
    /// Checksums of the part's bytes; an object of one piece has its own.
    pub checksums: Vec<ObjectChecksum>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct HeadAnswer {
    pub info: ObjectInfo,
    /// The bytes asked for.
    pub range: ByteRange,
    /// Whether they were asked for by range or part, so that the answer is partial content.
    pub is_partial: bool,
    pub part: Option<PartInfo>,
}

pub struct GetAnswer {
    pub info: ObjectInfo,
    /// The bytes that follow.
    pub range: ByteRange,
    /// Whether they were asked for by range or part.
    pub is_partial: bool,
    pub part: Option<PartInfo>,
    /// The bytes. An error in it means that the answer can't be finished: cut it off.
    pub body: ObjectBody,
}

/// The record of an object, for reading several of its ranges after one lookup.
#[derive(Clone)]
pub struct ObjectRecord(Arc<index::ObjectVersion>);

impl Engine {
    /// Looks an object up without reading its bytes. Linearizable.
    pub fn head<'a>(
        &'a self,
        request: &'a GetRequest<'a>,
    ) -> BoxFuture<'a, Result<HeadAnswer, Error>> {
        Box::pin(async move { self.describe(request, &self.find(request).await?).await })
    }

    /// Looks an object up for [`Self::get_from`]. Linearizable.
    pub fn record_of<'a>(
        &'a self,
        request: &'a GetRequest<'a>,
    ) -> BoxFuture<'a, Result<ObjectRecord, Error>> {
        Box::pin(async move { Ok(ObjectRecord(Arc::new(self.find(request).await?))) })
    }

    /// Works like a [`Self::get`] that began when the request's object had this record.
    pub fn get_from<'a>(
        &'a self,
        request: &'a GetRequest<'a>,
        record: &'a ObjectRecord,
    ) -> BoxFuture<'a, Result<GetAnswer, Error>> {
        Box::pin(async move {
            match self.try_get(request, &record.0).await? {
                Some(answer) => Ok(answer),
                None => self.get(request).await,
            }
        })
    }

    /// Reads an object. The record is read linearizably, conditions are evaluated against it, and
    /// when this returns the first bytes are there and verified: an object whose beginning can't be
    /// read is an error here, not a broken body.
    ///
    /// # Errors
    /// [`Error::PreconditionFailed`], [`Error::NotModified`] and [`Error::RangeNotSatisfiable`] as
    /// HTTP has them; [`Error::NoSuchKey`] is read at its source; [`Error::Corrupt`] when more than
    /// m shards are lost, [`Error::Unavailable`] when drives that may have them don't answer.
    pub fn get<'a>(
        &'a self,
        request: &'a GetRequest<'a>,
    ) -> BoxFuture<'a, Result<GetAnswer, Error>> {
        Box::pin(async move {
            for _ in 0..LOOKUP_ATTEMPTS {
                let record = self.find(request).await?;
                if let Some(answer) = self.try_get(request, &record).await? {
                    return Ok(answer);
                }
            }
            Err(Error::Unavailable {
                what: "the object was overwritten repeatedly during the read; retry".to_owned(),
            })
        })
    }

    /// Returns `None` if the object was replaced between the lookup of its record and that of its parts.
    async fn try_get(
        &self,
        request: &GetRequest<'_>,
        record: &index::ObjectVersion,
    ) -> Result<Option<GetAnswer>, Error> {
        let head = self.describe(request, record).await?;
        let Some(plan) = self.plan(request.bucket, record, head.range).await? else {
            return Ok(None);
        };
        let is_whole = head.range == ByteRange::all(record.size);
        let customer_key = request.conditions.customer_key.as_ref();
        let key = self.read_key(request.bucket, record.encryption.as_ref(), customer_key).await?;
        if plan.spans.len() != key.as_ref().map_or(0, |_| plan.pieces.len()) {
            return Err(Error::Corrupt { what: "an object is only partly encrypted".to_owned() });
        }
        // Decryption authenticates every block.
        let crc = (record.has_crc64nvme && is_whole && key.is_none()).then_some(record.crc64nvme);
        let decryptor = key.map(|key| Box::new(Decryptor::new(key, plan.spans)));
        let mut body = ObjectBody::new(self.clone(), plan.pieces, head.range.len(), crc, decryptor);
        body.read_ahead = ReadAhead::at_open(head.range, record.size, request.range.is_some());
        body.fetch_first().await?;
        Ok(Some(GetAnswer {
            info: head.info,
            range: head.range,
            is_partial: head.is_partial,
            part: head.part,
            body,
        }))
    }

    async fn find(&self, request: &GetRequest<'_>) -> Result<index::ObjectVersion, Error> {
        self.lookup(request.bucket, &request.key, request.version_id.as_deref()).await
    }

    /// Evaluates a request's conditions and range against a record.
    async fn describe(
        &self,
        request: &GetRequest<'_>,
        record: &index::ObjectVersion,
    ) -> Result<HeadAnswer, Error> {
        let mut for_info = record.clone();
        if let Some(index::Body { kind: Some(body::Kind::Inline(bytes)) }) = &mut for_info.body {
            bytes.clear();
        }
        let info = ObjectInfo::of(request.key.as_str(), for_info);
        request.conditions.evaluate(&info.etag, info.modified)?;
        let (range, part) = match (request.part_number, request.range) {
            (Some(number), _) => {
                let (range, mut part) = self.part_range(request.bucket, record, number).await?;
                if info.n_parts.is_none() {
                    part.checksums.clone_from(&info.checksums);
                }
                (range, Some(part))
            }
            (None, Some(spec)) => (spec.resolve(record.size)?, None),
            (None, None) => (ByteRange::all(record.size), None),
        };
        Ok(HeadAnswer { info, range, is_partial: request.range.is_some() || part.is_some(), part })
    }

    /// The bytes of one part. An object of one piece is its own part 1.
    async fn part_range(
        &self,
        bucket: &BucketHandle,
        record: &index::ObjectVersion,
        number: u32,
    ) -> Result<(ByteRange, PartInfo), Error> {
        let kind = record.body.as_ref().and_then(|b| b.kind.as_ref());
        let Some(body::Kind::Multipart(parts)) = kind else {
            return match number {
                1 => {
                    let part = PartInfo { number, n_parts: 1, checksums: Vec::new() };
                    Ok((ByteRange::all(record.size), part))
                }
                _ => Err(Error::NoSuchPart { number }),
            };
        };
        let ask = query::Kind::PartsOfRange(index::PartsOfRange {
            bucket_id: bucket.id.0,
            upload_id: parts.upload_id.clone(),
            start: 0,
            end: record.size,
            max_parts: 1,
            part_number: number,
        });
        let answer = self.metadata().query_index(set_home(parts, bucket.group), ask).await?;
        let found = match answer {
            answer::Kind::Parts(page) => page.parts.into_iter().find(|p| p.number == number),
            answer::Kind::Missing(_) => None,
            other => return Err(Error::unexpected("Parts", &other)),
        };
        let part = found.ok_or(Error::NoSuchPart { number })?;
        let end = part.start.checked_add(part.size).filter(|e| *e <= record.size);
        let range = end.and_then(|end| ByteRange::new(part.start, end));
        let range = range.ok_or_else(|| Error::Corrupt {
            what: format!("part {number} extends past the end of its object"),
        })?;
        let info =
            PartInfo { number, n_parts: parts.n_parts, checksums: from_checksums(part.checksums) };
        Ok((range, info))
    }
}
