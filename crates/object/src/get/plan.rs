//! From a record and a range to the pieces to be read.

use super::target::Target;
use crate::bucket::BucketHandle;
use crate::cluster_map::Group;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::PARTS_PER_PAGE;
use crate::stripes::Stripes;
use bytes::Bytes;
use lakeport_metadata::Freshness;
use lakeport_proto::index::{self, answer, body, part, query};
use lakeport_types::{ByteRange, PlacementGroupId};
use std::collections::HashMap;
use std::sync::Arc;

/// Bytes that lie together.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) bytes: PieceBytes,
    /// The bytes wanted, counted from the piece's own beginning. Never empty.
    pub(crate) range: ByteRange,
}

impl Piece {
    /// How many cells it may have if they are small, and so are best fetched all at once; else 0.
    pub(crate) fn n_small_cells(&self) -> usize {
        match &self.bytes {
            PieceBytes::Striped(target) if target.stripes.layout.has_small_cells() => {
                target.stripes.layout.geometry.k()
            }
            _ => 0,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum PieceBytes {
    Inline(Bytes),
    Striped(Target),
}

/// Placement groups met while planning, so that ten thousand parts share one.
type Groups = HashMap<PlacementGroupId, Arc<Group>>;

impl Engine {
    /// The pieces that hold `range` of an object, in order. `None` when the parts of the record are
    /// not there any more: the object was replaced since it was looked up.
    pub(crate) async fn plan(
        &self,
        bucket: &BucketHandle,
        record: &index::ObjectVersion,
        range: ByteRange,
    ) -> Result<Option<Vec<Piece>>, Error> {
        if range.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let mut groups = Groups::new();
        let kind = record.body.as_ref().and_then(|b| b.kind.as_ref());
        let piece = match kind {
            Some(body::Kind::Inline(bytes)) => inline(bytes, record.size, range)?,
            Some(body::Kind::Striped(striped)) => {
                self.striped(striped, record.size, range, &mut groups)
                    .await?
            }
            Some(body::Kind::Multipart(parts)) => {
                return self.plan_parts(bucket, parts, range, &mut groups).await;
            }
            None => return Err(nonsense("a record has no body")),
        };
        Ok(Some(vec![piece]))
    }

    async fn plan_parts(
        &self,
        bucket: &BucketHandle,
        parts: &index::Multipart,
        range: ByteRange,
        groups: &mut Groups,
    ) -> Result<Option<Vec<Piece>>, Error> {
        let mut pieces = Vec::new();
        let mut at = range.start;
        while at < range.end {
            let ask = query::Kind::PartsOfRange(index::PartsOfRange {
                bucket_id: bucket.id.0,
                upload_id: parts.upload_id.clone(),
                start: at,
                end: range.end,
                max_parts: PARTS_PER_PAGE,
                part_number: 0,
            });
            let answer = self.metadata().query_index(bucket.group, ask).await?;
            let page = match answer {
                answer::Kind::Parts(page) => page.parts,
                answer::Kind::Missing(_) => return Ok(None),
                other => return Err(Error::unexpected("Parts", &other)),
            };
            let before = at;
            for part in page.iter().filter(|p| p.size > 0) {
                let end = part.start.saturating_add(part.size);
                if part.start > at || end <= at {
                    return Err(nonsense("the parts of an object leave a gap"));
                }
                let within = ByteRange {
                    start: at - part.start,
                    end: end.min(range.end) - part.start,
                };
                pieces.push(self.part_piece(part, within, groups).await?);
                at = end.min(range.end);
                if at == range.end {
                    break;
                }
            }
            if at == before {
                return Err(nonsense("the parts of an object end early"));
            }
        }
        Ok(Some(pieces))
    }

    async fn part_piece(
        &self,
        part: &index::Part,
        range: ByteRange,
        groups: &mut Groups,
    ) -> Result<Piece, Error> {
        match &part.body {
            Some(part::Body::Inline(bytes)) => inline(bytes, part.size, range),
            Some(part::Body::Striped(striped)) => {
                self.striped(striped, part.size, range, groups).await
            }
            None => Err(nonsense("a part has no body")),
        }
    }

    async fn striped(
        &self,
        record: &index::Striped,
        size: u64,
        range: ByteRange,
        groups: &mut Groups,
    ) -> Result<Piece, Error> {
        let stripes = Stripes::parse(record)?;
        if stripes.layout.size != size {
            return Err(nonsense("a record and its stripes differ in size"));
        }
        let group = match groups.get(&stripes.group) {
            Some(group) => Arc::clone(group),
            None => {
                let group = self.placement(stripes.group, Freshness::Confirmed).await?;
                groups.insert(stripes.group, Arc::clone(&group));
                group
            }
        };
        if group.geometry != stripes.layout.geometry {
            return Err(nonsense(
                "a record and its placement group differ in geometry",
            ));
        }
        let target = Target {
            stripes: Arc::new(stripes),
            group,
        };
        Ok(Piece {
            bytes: PieceBytes::Striped(target),
            range,
        })
    }
}

fn inline(bytes: &Bytes, size: u64, range: ByteRange) -> Result<Piece, Error> {
    if bytes.len() as u64 != size {
        return Err(nonsense("a record and its inline bytes differ in size"));
    }
    Ok(Piece {
        bytes: PieceBytes::Inline(bytes.clone()),
        range,
    })
}

fn nonsense(what: &str) -> Error {
    Error::Corrupt {
        what: what.to_owned(),
    }
}
