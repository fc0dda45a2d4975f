use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::{LOOKUP_ATTEMPTS, MAX_PAGE, PARTS_PER_PAGE};
use crate::multipart::PartEntry;
use crate::multipart::part_entry;
use crate::object_info::ObjectInfo;
use futures::future::BoxFuture;
use lakeport_metadata::ranges::set_home;
use lakeport_proto::index::{self, answer, body, query};
use lakeport_types::ObjectKey;

#[derive(Clone, Debug)]
pub struct AttributesRequest<'a> {
    pub bucket: &'a BucketHandle,
    pub key: ObjectKey,
    /// Which version; the current one when none is named.
    pub version_id: Option<String>,
    /// Only parts with higher numbers.
    pub parts_after: u32,
    /// At most so many parts; never more than 1,000. With 0 no part is looked up.
    pub max_parts: u32,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Attributes {
    pub info: ObjectInfo,
    /// Its parts, when it was completed from some.
    pub parts: Vec<PartEntry>,
    /// The number behind which the next page begins; `None` when there are no more.
    pub next_after: Option<u32>,
}

impl Engine {
    /// Looks an object up with a page of its parts. Linearizable.
    pub fn attributes<'a>(
        &'a self,
        request: &'a AttributesRequest<'a>,
    ) -> BoxFuture<'a, Result<Attributes, Error>> {
        Box::pin(async move {
            for _ in 0..LOOKUP_ATTEMPTS {
                let version = request.version_id.as_deref();
                let record = self.lookup(request.bucket, &request.key, version).await?;
                let kind = record.body.as_ref().and_then(|b| b.kind.as_ref());
                let found = match kind {
                    Some(body::Kind::Multipart(parts)) if request.max_parts > 0 => {
                        self.parts_behind(request, parts, record.size).await?
                    }
                    _ => Some((Vec::new(), None)),
                };
                if let Some((parts, next_after)) = found {
                    return Ok(Attributes {
                        info: ObjectInfo::of(request.key.as_str(), record),
                        parts,
                        next_after,
                    });
                }
            }
            Err(Error::Unavailable {
                what: "the object was overwritten repeatedly during the read; retry".to_owned(),
            })
        })
    }

    /// `None` when the parts are gone: the object was replaced.
    async fn parts_behind(
        &self,
        request: &AttributesRequest<'_>,
        multipart: &index::Multipart,
        size: u64,
    ) -> Result<Option<(Vec<PartEntry>, Option<u32>)>, Error> {
        let max = request.max_parts.min(MAX_PAGE) as usize;
        let mut found: Vec<PartEntry> = Vec::new();
        let mut start = 0;
        while start < size {
            let ask = query::Kind::PartsOfRange(index::PartsOfRange {
                bucket_id: request.bucket.id.0,
                upload_id: multipart.upload_id.clone(),
                start,
                end: size,
                max_parts: PARTS_PER_PAGE,
                part_number: 0,
            });
            let group = set_home(multipart, request.bucket.group);
            let page = match self.metadata().query_index(group, ask).await? {
                answer::Kind::Parts(page) => page,
                answer::Kind::Missing(_) => return Ok(None),
                other => return Err(Error::unexpected("Parts", &other)),
            };
            let Some(last) = page.parts.last() else {
                break;
            };
            let end = last.start.saturating_add(last.size);
            let behind = page.parts.into_iter().filter(|p| p.number > request.parts_after);
            for part in behind {
                if found.len() == max {
                    let next = found.last().map(|p| p.number);
                    return Ok(Some((found, next)));
                }
                found.push(part_entry(part));
            }
            if end <= start {
                break;
            }
            start = end;
        }
        Ok(Some((found, None)))
    }
}
